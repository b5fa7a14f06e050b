"""Remembers what was told of a choice, so that the same command with nothing new reads neither ledger nor faces."""

import hashlib
import os
from collections.abc import Sequence

import pyarrow as pa

import faceloom
from faceloom.building._person.wanted import PersonQuery
from faceloom.building._request import BuildRequest
from faceloom.fingerprint import fingerprint
from faceloom.shards._format.catalogue import may_have_catalogue
from faceloom.shards._format.inventory import read_dataset_file
from faceloom.shards._format.memos import read_memo, write_memo
from faceloom.shards._side_tables.people import PEOPLE_NAME
from faceloom.shards.dataset import DatasetRecord

_MEMO, _REVISION = "choice", 1
"""Raise the revision when a choice or its lines change."""


def recall_choice(request: BuildRequest, wanted: PersonQuery) -> list[str]:
    """The lines of the last choice, if it was the same and nothing has changed since."""
    memo, notes = read_memo(request.dataset, _MEMO)
    is_same = bool(notes) and notes.get("key") == _hash(request, wanted)
    return list(map(os.fsdecode, memo.column(0).to_pylist())) if is_same else []


def remember_choice(request: BuildRequest, wanted: PersonQuery, lines: Sequence[str]) -> None:
    """Call it after the choice is stored, under the same lease."""
    if may_have_catalogue(request.dataset):
        told = pa.table({"line": list(map(os.fsencode, lines))})  # a path in them need not be UTF-8
        write_memo(request.dataset, _MEMO, told, {"key": _hash(request, wanted)})


def _hash(request: BuildRequest, wanted: PersonQuery) -> str:
    photos = [(given, [(photo.path, photo.sha256) for photo in some]) for given, some in wanted.photos.items()]
    return fingerprint(
        code=[faceloom.__version__, _REVISION],
        dataset=DatasetRecord.load(request.dataset).checksum,
        people=hashlib.sha256(read_dataset_file(request.dataset, PEOPLE_NAME) or b"").hexdigest(),
        asked=ascii([str(request.out), request.person, wanted.ids, wanted.names, wanted.given, photos]),
    )
