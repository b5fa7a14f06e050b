"""Convert the fragments that earlier releases have written."""

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.exports.states import LOST, ClipExportState
from faceloom.shards.decisions.left_out import DROPPED_REASON, LEFT_OUT_REASONS, REPLACED_REASON


def read_with_states(file: pq.ParquetFile, columns: list[str] | None) -> pa.Table:
    """Read a fragment, with the state of every left-out clip in its ``stage``.

    Earlier releases stored most states only in the message.

    Args:
        columns: The columns to read, as far as the fragment has them. None reads all.
    """
    if columns is not None and "stage" not in columns:
        return file.read(columns, use_threads=False)
    extra_columns = [] if columns is None else [name for name in ("outcome", "message") if name not in columns]
    fragment = file.read(None if columns is None else columns + extra_columns, use_threads=False)

    lacks_state = pc.and_(pc.equal(fragment["outcome"], "left out"), fragment["stage"].is_null())
    if pc.any(lacks_state).as_py():
        cells = zip(
            lacks_state.to_pylist(), fragment["stage"].to_pylist(), fragment["message"].to_pylist(), strict=True
        )
        stages = [_infer_state(str(message)) if is_missing else stage for is_missing, stage, message in cells]
        fragment = fragment.set_column(fragment.column_names.index("stage"), "stage", pa.array(stages, pa.string()))
    return fragment.drop_columns(extra_columns)


def _infer_state(message: str) -> ClipExportState:
    """Return the state of a left-out clip that has this message."""
    # `LEFT_OUT_REASONS` begin the messages of samples that the dataset itself leaves out. The end is tested too,
    # because a worse copy of a dropped sample has a message such as "is a copy of ..., which was dropped ...".
    if message.startswith(LEFT_OUT_REASONS):
        is_dropped = message.endswith((DROPPED_REASON, REPLACED_REASON))
        return ClipExportState.DROPPED if is_dropped else ClipExportState.UNWANTED
    return ClipExportState.WAITING if message == LOST else ClipExportState.UNFIT


def list_clips_with_unknown_drivers(fragment: pa.Table) -> list[str]:
    """Return the ids of the clips whose drivers were not recorded, which earlier releases did for no clip."""
    return [] if b"drivers" in (fragment.schema.metadata or {}) else fragment["clip_id"].to_pylist()


def keep_drivers_unknown(old_fragment: pa.Table, new_fragment: pa.Table) -> pa.Table:
    """Return a fragment's new version without any drivers, if those of the clips in its old version are unknown.

    A takedown would otherwise take the drivers of the new clips for all that there are.
    """
    return new_fragment.replace_schema_metadata() if list_clips_with_unknown_drivers(old_fragment) else new_fragment
