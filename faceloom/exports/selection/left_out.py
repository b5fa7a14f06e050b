"""Hold the samples that an export leaves out, such as dropped ones and near-duplicates, each with its reason.

There may be millions, so they are stored in Arrow columns.
"""

from collections.abc import Iterator, Mapping
from functools import cache, cached_property

import numpy as np
import pyarrow as pa

from faceloom.exports.states import ClipExportState, ExportExclusionReason

SCHEMA = pa.schema({"clip_id": pa.string(), "part": pa.int32(), "state": pa.string(), "message": pa.large_string()})


class ExportExclusions(Mapping[str, ExportExclusionReason]):
    """A mapping from the id of each left-out sample to its reason.

    The first look-up or iteration creates Python objects for all samples, so prefer :meth:`get_block_reasons`.

    Args:
        rows: A table with :data:`SCHEMA`, or None for no samples.
    """

    def __init__(self, rows: pa.Table | None = None) -> None:
        self.rows = SCHEMA.empty_table() if rows is None else rows.combine_chunks().sort_by("part")
        self._blocks = np.asarray(self.rows["part"], np.int64)

    def get_block_reasons(self, block: int) -> dict[str, ExportExclusionReason]:
        """Return the reason for each left-out sample of one block, by clip id."""
        start, stop = self._blocks.searchsorted([block, block + 1])
        return _build_reason_dict(self.rows[start:stop]) if start < stop else {}

    def __getitem__(self, clip_id: str) -> ExportExclusionReason:
        return self._reasons_by_id[clip_id]

    def __iter__(self) -> Iterator[str]:
        return iter(self._reasons_by_id)

    def __len__(self) -> int:
        return len(self.rows)

    @cached_property
    def _reasons_by_id(self) -> dict[str, ExportExclusionReason]:
        """The reasons of all samples, as a dictionary."""
        return _build_reason_dict(self.rows)


def _build_reason_dict(rows: pa.Table) -> dict[str, ExportExclusionReason]:
    """Convert rows of :data:`SCHEMA` to a dictionary by clip id. Equal reasons share one object, to save memory."""
    get_shared_reason = cache(lambda state, message: ExportExclusionReason(ClipExportState(state), message))
    return {
        clip_id: get_shared_reason(state, message)
        for batch in rows.to_batches(65_536)
        for clip_id, _, state, message in zip(*batch.to_pydict().values(), strict=True)
    }
