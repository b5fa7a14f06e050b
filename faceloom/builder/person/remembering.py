"""Cache the report of a ``--person`` choice, so that repeating a command reads neither per-clip results nor embeddings.

``build --person`` marks some of a dataset's people as chosen in its table of people, and prints a report on them. The
report is cached as a *memo*, a small Parquet file in the dataset's *catalogue*, which is its folder of cached tables. A
small local dataset has no catalogue, so nothing is cached for it.
"""

import hashlib
import os
from collections.abc import Sequence

import pyarrow as pa

import faceloom
from faceloom.builder.person.wanted import PersonQuery
from faceloom.builder.request import BuildRequest
from faceloom.fingerprint import fingerprint
from faceloom.shards.catalogue.memos import read_memo, write_memo
from faceloom.shards.catalogue.tables import may_have_catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.inventory import read_dataset_file
from faceloom.shards.side_tables.people import PEOPLE_NAME

_MEMO_NAME = "choice"
"""The name of the cache file in the dataset's catalogue (its folder of cached tables)."""
_REVISION = 2
"""Increase this when the way of choosing or the wording of the report changes."""


def recall_choice(request: BuildRequest, query: PersonQuery) -> list[str]:
    """Return the lines of the last choice if the request and the dataset are unchanged, otherwise an empty list."""
    # Both are empty if the memo is missing or damaged.
    memo, metadata = read_memo(request.dataset, _MEMO_NAME)
    is_same = bool(metadata) and metadata.get("key") == _make_cache_key(request, query)
    return list(map(os.fsdecode, memo.column(0).to_pylist())) if is_same else []


def remember_choice(request: BuildRequest, query: PersonQuery, lines: Sequence[str]) -> None:
    """Cache the lines that report a choice, if the dataset may have a catalogue.

    Call this after the choice has been stored, while still holding the same lease (write lock).
    """
    if may_have_catalogue(request.dataset):
        # The lines are stored as bytes, because a path in them need not be UTF-8.
        line_table = pa.table({"line": list(map(os.fsencode, lines))})
        write_memo(request.dataset, _MEMO_NAME, line_table, {"key": _make_cache_key(request, query)})


def _make_cache_key(request: BuildRequest, query: PersonQuery) -> str:
    """Return a fingerprint of the dataset, its table of people, and the people who are asked for.

    The dataset's checksum changes when clips are added or removed. It does not cover the table of people, which holds
    the choice, so that file is hashed too. ``request.person`` has the option's raw values, and ``query`` what they
    resolved to: ids, names from the list of clips, names that a reviewer has ``given``, and photos.
    """
    photos = [
        (photo_path, [(photo.path, photo.sha256) for photo in embedded_photos])
        for photo_path, embedded_photos in query.photos.items()
    ]
    return fingerprint(
        code=[faceloom.__version__, _REVISION],
        dataset=DatasetRecord.load(request.dataset).checksum,
        people=hashlib.sha256(read_dataset_file(request.dataset, PEOPLE_NAME) or b"").hexdigest(),
        asked=ascii([str(request.out), request.person, query.ids, query.names, query.given, photos]),
    )
