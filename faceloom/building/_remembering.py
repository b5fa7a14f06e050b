"""Keeps small results of a build's summary in the catalogue, so that a run with nothing new reads no block for them."""

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar, cast

import pyarrow as pa

import faceloom
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.shards._format.catalogue import may_have_catalogue
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.memos import read_memo, write_memo
from faceloom.shards.dataset import DatasetRecord

_REVISION = 3
"""Raise it when a result gets another form or another value."""
_Json = TypeVar("_Json")


def memoise_in_catalogue(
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
    record = DatasetRecord.load(dataset)
    (memo, notes) = read_memo(dataset, name)
    stamp = fingerprint(
        code=[faceloom.__version__, _REVISION],
        ledger=record.ledger,
        revisions=len(record.revisions) + len(record.history),
        given=given,
    )
    if notes.get("stamp") == stamp:
        return cast(_Json, json.loads(memo[0][0].as_py()))
    result = compute()
    if record.complete and lasts(result):
        with suppress(OSError, UserError), lease_for_writing(dataset, "build", "build"):
            # A result may name a sample that has been taken down meanwhile, or count blocks that are being added.
            if DatasetRecord.load(dataset).in_work(dataset).ledger == record.ledger:
                write_memo(dataset, name, pa.table({"result": [json.dumps(result)]}), {"stamp": stamp})
    return result
