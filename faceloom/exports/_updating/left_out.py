"""The samples that an export leaves out for its dataset's sake. There may be millions, so they stay in columns."""

from collections.abc import Iterator, Mapping
from functools import cache, cached_property

import numpy as np
import pyarrow as pa

from faceloom.exports._states import ClipExportState, ExportExclusionReason

SCHEMA = pa.schema({"clip_id": pa.string(), "part": pa.int32(), "state": pa.string(), "message": pa.large_string()})


class ExportExclusions(Mapping[str, ExportExclusionReason]):
    """The reason by clip id, for ``rows`` of :data:`SCHEMA`. A look-up makes objects of all: prefer :meth:`get_part_reasons`."""

    def __init__(self, rows: pa.Table | None = None) -> None:
        self.rows = SCHEMA.empty_table() if rows is None else rows.combine_chunks().sort_by("part")
        self._parts = np.asarray(self.rows["part"], np.int64)

    def get_part_reasons(self, part: int) -> dict[str, ExportExclusionReason]:
        """The same for the samples of one part."""
        first, stop = self._parts.searchsorted([part, part + 1])
        return _list_reasons(self.rows[first:stop]) if first < stop else {}

    def __getitem__(self, clip: str) -> ExportExclusionReason:
        return self._all[clip]

    def __iter__(self) -> Iterator[str]:
        return iter(self._all)

    def __len__(self) -> int:
        return len(self.rows)

    @cached_property
    def _all(self) -> dict[str, ExportExclusionReason]:
        return _list_reasons(self.rows)


def _list_reasons(rows: pa.Table) -> dict[str, ExportExclusionReason]:
    share = cache(lambda state, message: ExportExclusionReason(ClipExportState(state), message))
    return {
        clip: share(state, message)
        for batch in rows.to_batches(65_536)
        for clip, _, state, message in zip(*batch.to_pydict().values(), strict=True)
    }
