"""Cache small results of a build's summary, so that a run without new footage need not read any block for them.

The results are stored as *memos* in the dataset's catalogue.
"""

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import cast

import pyarrow as pa

from faceloom.errors import UserError
from faceloom.shards.catalogue.memos import Memo
from faceloom.shards.catalogue.tables import may_have_catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.leases import lease_for_writing


def memoise[JsonT](
    dataset: Path,
    name: str,
    compute: Callable[[], JsonT],
    dependencies: object = None,
    *,
    is_cacheable: Callable[[JsonT], bool] = lambda _: True,
    is_costly: bool = False,
) -> JsonT:
    """Return the result of ``compute``, from its memo if that is still valid.

    A new result is stored only if the dataset is complete, and has a catalogue or the result is costly. A failure to
    store it is ignored. The caller must hold no write lease on the dataset.

    Args:
        name: The name under which the result is cached.
        compute: Returns a JSON value that depends only on the dataset's blocks and on ``dependencies``.
        dependencies: A JSON value of whatever else the result depends on.
        is_cacheable: Returns whether a result may be cached.
        is_costly: See :class:`Memo`.
    """
    if not (is_costly or may_have_catalogue(dataset)):
        return compute()
    record = DatasetRecord.load(dataset)

    # `record.ledger` has the checksum of each block's ledger fragment. `revisions` (entries that were processed again)
    # and `history` (all changes to the complete dataset) can alter which rows count, so their lengths are part of the
    # key.
    memo = Memo(
        dataset, name, [record.ledger, len(record.revisions) + len(record.history), dependencies], is_costly=is_costly
    )

    # The memo is a table with a single cell, which holds the result as JSON.
    if (table := memo.read()) is not None:
        return cast(JsonT, json.loads(table[0][0].as_py()))

    result = compute()
    if record.complete and is_cacheable(result):
        with suppress(OSError, UserError), lease_for_writing(dataset, "build", "build"):
            # Check that the dataset has not changed meanwhile. The result could name a sample that has been taken down,
            # or count blocks that are being added. `in_work` returns the record of a run that adds blocks, if any.
            if DatasetRecord.load(dataset).in_work(dataset).ledger == record.ledger:
                memo.write(pa.table({"result": [json.dumps(result)]}))
    return result
