"""Keeps small results of a build's summary in the catalogue, so that a run with nothing new reads no block for them."""

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar, cast

import faceloom
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.shards._format.catalogue import CATALOGUE_FOLDER, may_have_catalogue
from faceloom.shards._format.leases import writing
from faceloom.shards._format.record import SealedRecord
from faceloom.shards._format.storage import read_bytes
from faceloom.shards.dataset import DatasetRecord

_REVISION = 1
"""Raise it when a result gets another form or another value."""
_Json = TypeVar("_Json")


class _Remembered(SealedRecord):
    """``catalogue/NAME.json``. The ``result`` is JSON as text, because a record can hold no NaN."""

    stamp: str
    result: str


def remember(
    dataset: Path,
    name: str,
    compute: Callable[[], _Json],
    given: object = None,
    *,
    lasts: Callable[[_Json], bool] = lambda _: True,
) -> _Json:
    """The result of ``compute``, which depends only on the blocks of ``dataset`` and on ``given``. Both are JSON.

    It is stored if it ``lasts``, and if the dataset has a catalogue. The caller holds no lease.
    """
    if not may_have_catalogue(dataset):
        return compute()
    record, path = DatasetRecord.load(dataset), dataset / CATALOGUE_FOLDER / f"{name}.json"
    stamp = fingerprint(code=[faceloom.__version__, _REVISION], ledger=record.ledger, given=given)
    with suppress(OSError, UserError):
        if (found := _Remembered.from_bytes(read_bytes(path), path, "")).stamp == stamp:
            return cast(_Json, json.loads(found.result))
    result = compute()
    if record.complete and lasts(result):
        with suppress(OSError, UserError), writing(dataset, "build", "build"):
            # A result may name a sample that has been taken down meanwhile, or count blocks that are being added.
            if DatasetRecord.load(dataset).in_work(dataset).ledger == record.ledger:
                _Remembered(stamp=stamp, result=json.dumps(result)).write(path)
    return result
