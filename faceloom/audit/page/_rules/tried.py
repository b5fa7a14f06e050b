"""The settings that a build has tried. It tries them after writing its page, and only that page stores them."""

import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NotRequired, TypedDict

from faceloom.fingerprint import fingerprint
from faceloom.page.html import _to_script_json
from faceloom.shards._format.build_folder import AUDIT_NAME, DATASET_FOLDER
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import read_bytes, write_atomic

# No text can imitate these, because its quotes are escaped. ``tried`` is the last key of the contents.
_START = b',"tried":'
_END = b"}</script>"


class TriedChange(TypedDict):
    """The ``options`` of ``what-if`` that reduce the losses to some ``rules``, and their ``result`` in words."""

    rules: list[str]
    options: str
    result: str
    is_sure: NotRequired[bool]
    """Whether the stored analysis shows a gain. Otherwise only a build can tell."""


def read_tried_changes(dataset: Path, record: DatasetRecord) -> dict[str, Any]:
    """What the page of the build has, if its ledger is still that of ``record``; else no ``changes``."""
    ledger = fingerprint(ledger=record.ledger, settings=record.config_fingerprint, revisions=len(record.revisions))
    if dataset.name == DATASET_FOLDER:
        with suppress(OSError, ValueError, KeyError, TypeError):  # no page, or not one of this version
            _, tried, _ = _split(read_bytes(dataset.parent / AUDIT_NAME))
            if tried["ledger"] == ledger:
                return tried
    return {"ledger": ledger, "changes": []}


def write_tried_changes(page: Path, changes: Sequence[TriedChange]) -> None:
    """Put ``changes`` into a current ``page``. Raises ``OSError``, or ``ValueError`` if it has no place for them."""
    before, tried, after = _split(read_bytes(page))
    if tried["changes"] != list(changes):
        write_atomic(page.absolute(), before + _to_script_json(tried | {"changes": changes}).encode() + after)


def _split(page: bytes) -> tuple[bytes, dict[str, Any], bytes]:
    start = page.rindex(_START) + len(_START)
    end = page.index(_END, start)
    return page[:start], json.loads(page[start:end]), page[end:]
