"""Cache the report of a ``--person`` choice, so that repeating a command reads neither per-clip results nor embeddings.

``build --person`` marks some of a dataset's people as chosen in its table of people, and prints a report on them. The
report is cached as a *memo*, a small Parquet file in the dataset's *catalogue*, which is its folder of cached tables. A
small local dataset has no catalogue, so nothing is cached for it.
"""

import hashlib
import os
from collections.abc import Sequence

import pyarrow as pa

from faceloom.builder.person.wanted import PersonQuery
from faceloom.builder.request import BuildRequest
from faceloom.shards.catalogue.memos import Memo
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.inventory import read_dataset_file
from faceloom.shards.side_tables.people import PEOPLE_NAME


def recall_choice(request: BuildRequest, query: PersonQuery) -> list[str]:
    """Return the lines of the last choice if the request and the dataset are unchanged, otherwise an empty list."""
    table = _make_memo(request, query).read()
    return [] if table is None else list(map(os.fsdecode, table.column(0).to_pylist()))


def remember_choice(request: BuildRequest, query: PersonQuery, lines: Sequence[str]) -> None:
    """Cache the lines that report a choice, if the dataset may have a catalogue.

    Call this after the choice has been stored, while still holding the same lease (write lock).
    """
    # The lines are stored as bytes, because a path in them need not be UTF-8.
    _make_memo(request, query).write(pa.table({"line": list(map(os.fsencode, lines))}))


def _make_memo(request: BuildRequest, query: PersonQuery) -> Memo:
    """Return the memo for the current state of the dataset, its table of people, and the people who are asked for.

    The dataset's checksum changes when clips are added or removed. It does not cover the table of people, which holds
    the choice, so that file is hashed too. ``request.person`` has the option's raw values, and ``query`` what they
    resolved to: ids, names from the list of clips, names that a reviewer has ``given``, and photos.
    """
    photos = [
        (photo_path, [(photo.path, photo.sha256) for photo in embedded_photos])
        for photo_path, embedded_photos in query.photos.items()
    ]
    inputs = {
        "dataset": DatasetRecord.load(request.dataset).checksum,
        "people": hashlib.sha256(read_dataset_file(request.dataset, PEOPLE_NAME) or b"").hexdigest(),
        "asked": ascii([str(request.out), request.person, query.ids, query.names, query.given, photos]),
    }
    return Memo(request.dataset, "choice", inputs)
