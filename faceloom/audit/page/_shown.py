"""Which kept samples a page may picture: none that was dropped, and only exported ones if there are any."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.exports._updating.differences import compare_counts
from faceloom.shards._contents.clips import PART_COLUMN
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.left_out import get_dropped_ids


@dataclass(frozen=True)
class ExportLookup:
    """An export of the dataset. ``prompts`` gives those of a part's exported clips by id; ``video`` finds the file of one."""

    prompts: Callable[[int], Mapping[str, str]]
    video: Callable[[str, int], Path | None]
    """By id and part."""
    clips: Callable[[Sequence[int]], pa.ChunkedArray]
    """The ids of the exported clips of some parts."""


class DisplayableSamples:
    """Learns that from the batches of the ledger of ``dataset``. ``dropped`` has the ids of the dropped samples."""

    def __init__(self, dataset: Path, export: ExportLookup | None) -> None:
        table = SampleTable(dataset)
        self.dropped: set[str] = get_dropped_ids(table.read_left_out("not_dropped"))
        self._note = table.describe_training_subset()
        self._training = table.count() if export else 0
        self._clips = None if export is None else export.clips
        self._staying: list[npt.NDArray[np.bool_]] = []
        self._exported: list[npt.NDArray[np.bool_]] = []

    def add(self, batch: pa.Table) -> None:
        """Note the next batch."""
        staying = pc.equal(batch["outcome"], "kept").to_numpy()
        if self.dropped:
            staying = staying & np.array([clip not in self.dropped for clip in batch["clip_id"].to_pylist()], bool)
        self._staying.append(staying)
        if self._clips is not None:
            exported = self._clips(pc.unique(batch[PART_COLUMN].filter(staying)).to_pylist())
            self._exported.append(staying & pc.is_in(batch["clip_id"], exported).to_numpy())

    @property
    def num_exported(self) -> int:
        """How many samples are exported, and not dropped."""
        return sum(int(rows.sum()) for rows in self._exported)

    def describe_training(self, exported: int) -> list[str]:
        """The summary's sentences on what training gets; none if it gets every sample, and the export too."""
        note = self._note and self._note.capitalize()
        return [*filter(None, [note, compare_counts(self._training, exported if self._clips else None)])]

    def get_row_mask(self) -> npt.NDArray[np.bool_]:
        """For each row of the ledger, whether it is a sample that may be pictured."""
        return np.concatenate(self._exported if self.num_exported else self._staying)
