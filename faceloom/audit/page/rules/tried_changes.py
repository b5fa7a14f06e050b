"""Store and read the results of the alternative settings that a build has tried.

A build tries them after it has written its audit page, and they are stored nowhere but in that page's JSON. So this
module patches them into the HTML file, and reads them back when another page is written.
"""

import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NotRequired, TypedDict

from faceloom.fingerprint import fingerprint
from faceloom.html.page import to_script_json
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import AUDIT_NAME, DATASET_FOLDER
from faceloom.storage.whole_files import read_bytes, write_atomic

# These bytes enclose the value of "tried", which is the last key of the page's JSON. No text in the page can imitate
# the key, because quotes within JSON strings are escaped.
_START_MARKER = b',"tried":'
_END_MARKER = b"}</script>"


class TriedChange(TypedDict):
    """A change of settings that a build has tried, and its effect on the footage that was lost for one reason.

    Attributes:
        reason: The rule that rejected that footage, or the reason why it is unused.
        options: The change, as options of ``faceloom what-if``.
        result: How much of that footage it would add, in words.
    """

    reason: str
    options: str
    result: str
    is_sure: NotRequired[bool]
    """Whether the stored analysis of the footage shows a gain. Otherwise only another build can tell."""


def read_tried_changes(dataset: Path, record: DatasetRecord) -> dict[str, Any]:
    """Return the tried settings that are stored in the audit page of a dataset's build.

    Returns:
        A dictionary with the ``changes``, and a fingerprint of the dataset's results and settings under ``ledger``. The
        changes are empty if there is no such page, or if its fingerprint differs from that of ``record``.
    """
    ledger_fingerprint = fingerprint(
        ledger=record.ledger,
        settings=record.config_fingerprint,
        revisions=len(record.revisions),
        fields=list(TriedChange.__annotations__),
    )
    if dataset.name == DATASET_FOLDER:
        with suppress(OSError, ValueError, KeyError, TypeError):  # The page may be missing or damaged.
            _, tried, _ = _split_page(read_bytes(dataset.parent / AUDIT_NAME))
            if tried["ledger"] == ledger_fingerprint:
                return tried
    return {"ledger": ledger_fingerprint, "changes": []}


def write_tried_changes(page: Path, changes: Sequence[TriedChange]) -> None:
    """Replace the tried settings in an existing audit page, which must be up to date with its dataset.

    Raises:
        OSError: If the page cannot be read or written.
        ValueError: If the page has no place for them.
    """
    before, tried, after = _split_page(read_bytes(page))
    if tried["changes"] != list(changes):
        write_atomic(page.absolute(), before + to_script_json(tried | {"changes": changes}).encode() + after)


def _split_page(page: bytes) -> tuple[bytes, dict[str, Any], bytes]:
    """Split a page into the bytes before the value of ``tried``, that value parsed, and the bytes after it."""
    start = page.rindex(_START_MARKER) + len(_START_MARKER)
    end = page.index(_END_MARKER, start)
    return page[:start], json.loads(page[start:end]), page[end:]
