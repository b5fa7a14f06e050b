"""Where a build keeps its parts."""

from faceloom.storage.overwriting import begins_with

DATASET_FOLDER = "dataset"
EXPORT_FOLDER = "export"
MANIFEST_NAME = "manifest.parquet"
AUDIT_NAME = "audit.html"
SHEET_NAME = "people.png"
SHEET_MARK = "faceloom people"
is_sheet = begins_with(rb"\x89PNG.*tEXtSoftware\x00" + SHEET_MARK.encode())
