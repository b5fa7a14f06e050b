"""Where a build keeps its parts."""

from faceloom.storage.overwriting import begins_with

DATASET_FOLDER = "dataset"
EXPORT_FOLDER = "export"
MANIFEST_NAME = "manifest.parquet"
AUDIT_NAME = "audit.html"
PEOPLE_SHEET_NAME = "people.png"
PEOPLE_SHEET_MARK = "faceloom people"
is_people_sheet = begins_with(rb"\x89PNG.*tEXtSoftware\x00" + PEOPLE_SHEET_MARK.encode())
