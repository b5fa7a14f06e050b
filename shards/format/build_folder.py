"""The names of the files and folders in the output folder of ``faceloom build``."""

from faceloom.storage.overwrite_guard import begins_with

DATASET_FOLDER = "dataset"
EXPORT_FOLDER = "export"
EXPORT_RECORD_NAME = "export.json"
MANIFEST_NAME = "manifest.parquet"
AUDIT_NAME = "audit.html"
PEOPLE_SHEET_NAME = "people.png"
"""The contact sheet that shows the people in the footage."""
PEOPLE_SHEET_MARK = "faceloom people"
"""The value of the PNG's ``Software`` text, by which a contact sheet is recognised as Faceloom's own."""
is_people_sheet = begins_with(rb"\x89PNG.*tEXtSoftware\x00" + PEOPLE_SHEET_MARK.encode())
"""A function that returns whether the file at a path is a contact sheet that Faceloom wrote."""
