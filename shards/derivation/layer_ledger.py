"""Write and read the ledger of a derived layer, which says for each sample whether it was encoded, skipped or failed.

The ledger has one Parquet fragment per block, with the samples in the order of the base.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.runtime.failures import Failure
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.layers import LayerRecord, layer_ledger_path
from faceloom.storage.whole_files import parquet_source, write_table

SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("outcome", pa.string(), nullable=False),  # encoded, skipped, failed
        pa.field("stage", pa.string()),
        pa.field("error", pa.string()),
        pa.field("message", pa.string()),
        pa.field("shard_sample", pa.int32()),  # position in the layer's tar
    ]
)
"""One row per sample. ``stage``, ``error`` and ``message`` describe a failure, and are null otherwise."""


@dataclass(frozen=True)
class SampleOutcome:
    """The outcome of one sample. It is in the new layer unless ``failure`` is set or it was skipped."""

    clip_id: str
    failure: Failure | None = None
    needs_recycling: bool = False
    """Whether the worker uses so much memory that it should be replaced."""
    is_skipped: bool = False
    """Whether a user's layer has returned nothing for the sample."""

    @property
    def outcome(self) -> str:
        """The sample's outcome in the layer's ledger."""
        return "failed" if self.failure else "skipped" if self.is_skipped else "encoded"


def write_fragment(root: Path, layer: str, block: int, results: Sequence[SampleOutcome], run: str) -> None:
    """Write the ledger fragment of a block atomically, which commits the block.

    Args:
        run: Identifies the settings of the run and the base that it read. A resumed run refuses fragments with another
            value.
    """
    positions = iter(range(len(results)))
    rows = []
    for result in results:
        failure = result.failure
        rows.append(
            {
                "clip_id": result.clip_id,
                "outcome": result.outcome,
                "stage": failure.stage if failure else None,
                "error": failure.error if failure else None,
                "message": failure.message if failure else None,
                "shard_sample": next(positions) if result.outcome == "encoded" else None,
            }
        )
    table = pa.Table.from_pylist(rows, SCHEMA.with_metadata({"rows": str(len(rows)), "run": run}))
    write_table(layer_ledger_path(root, layer, block), table)


def fragment_run(root: Path, layer: str, block: int) -> str:
    """Return the ``run`` id that the fragment of ``block`` records, or "" if it has none. See :func:`write_fragment`.

    Raises:
        UserError: If the fragment cannot be read.
    """
    path = layer_ledger_path(root, layer, block)
    try:
        metadata = pq.read_schema(parquet_source(path)).metadata or {}
    except (pa.ArrowException, OSError) as error:
        raise UserError(_describe_unreadable(path, error)) from None
    return str(metadata.get(b"run", b"").decode())


def read_outcomes(root: Path, layer: str, num_blocks: int) -> pa.Table:
    """Return the layer's whole ledger as one table.

    Args:
        num_blocks: The number of blocks.

    Raises:
        UserError: If a fragment is missing or cannot be read.
    """
    return pa.concat_tables([SCHEMA.empty_table(), *(read_fragment(root, layer, block) for block in range(num_blocks))])


def collect_outcomes(root: Path, layer: str) -> pa.Table:
    """Return the id, the outcome and the failure of each sample of a complete layer, in the order of the base.

    Only the fragments of blocks that lack samples are read. The ids of the others come from the dataset's table of
    samples, which needs no request per block.
    """
    table = SampleTable(root)
    record = LayerRecord.load(root, layer, table.record)
    partial_blocks = [file.part for file in record.shards if file.samples < table.record.shards[file.part].samples]
    fragments = pa.concat_tables(
        [SCHEMA.empty_table(), *(read_fragment(root, layer, block) for block in partial_blocks)]
    )

    clip_ids = table.read(["clip_id"], "stored")["clip_id"]
    rows = fragments.take(pc.index_in(clip_ids, fragments["clip_id"].combine_chunks()))
    columns = {"clip_id": clip_ids, "outcome": rows["outcome"].fill_null("encoded")}
    return pa.table(columns | {"error": rows["error"], "message": rows["message"]})


def read_fragment(root: Path, layer: str, block: int) -> pa.Table:
    """Read the ledger fragment of a block. Raise :class:`UserError` if it is missing or cannot be read."""
    path = layer_ledger_path(root, layer, block)
    try:
        return pq.read_table(parquet_source(path))
    except (pa.ArrowException, OSError) as error:
        raise UserError(_describe_unreadable(path, error)) from None


def _describe_unreadable(path: Path, error: Exception) -> str:
    """Return the message for a fragment that cannot be read."""
    reason = (str(error).splitlines() or [type(error).__name__])[0]
    return f"{path} cannot be read ({reason}); delete it and run the same command again to encode its block again"
