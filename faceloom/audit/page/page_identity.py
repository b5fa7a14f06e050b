"""Recognise an audit page by its content, and tell which dataset it describes."""

from faceloom.html.page import is_page
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import read_bytes

PAGE_TITLE = "Faceloom audit"
is_audit_page = is_page(PAGE_TITLE)
"""Returns whether the file at a path is an audit page."""


def is_page_of(path: AnyPath, name: str, record: DatasetRecord) -> bool:
    """Return whether a file is the audit page of a dataset with the folder name ``name`` and the settings of ``record``.

    The name must be plain, without characters that the page's JSON would escape.
    """
    path = location(path)
    page = read_bytes(path) if is_audit_page(path) else b""
    return f'{{"name":"{name}","command":'.encode() in page and record.config_fingerprint.encode() in page
