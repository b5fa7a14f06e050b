"""Which kept samples a page may picture: none that was dropped, and only exported ones if there are any."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._batches import PART
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.left_out import dropped_ids


@dataclass(frozen=True)
class Export:
    """An export of the dataset. ``prompts`` gives those of a part's exported clips by id; ``video`` finds the file of one."""

    prompts: Callable[[int], Mapping[str, str]]
    video: Callable[[str], Path | None]


class Shown:
    """Learns that from the batches of the ledger of ``dataset``. ``dropped`` has the ids of the dropped samples."""

    def __init__(self, dataset: Path, export: Export | None) -> None:
        self.dropped: set[str] = dropped_ids(SampleTable(dataset).left_out("not_dropped"))
        self._export = export
        self._staying: list[npt.NDArray[np.bool_]] = []
        self._exported: list[npt.NDArray[np.bool_]] = []

    def add(self, batch: pa.Table) -> None:
        """Note the next batch."""
        ids = batch["clip_id"].to_pylist() if self.dropped or self._export else None
        staying = pc.equal(batch["outcome"], "kept").to_numpy()
        if ids and self.dropped:
            staying = staying & np.array([clip not in self.dropped for clip in ids], bool)
        self._staying.append(staying)
        if ids and self._export:
            parts = pc.unique(batch[PART].filter(staying)).to_pylist()
            exported = {clip for part in parts for clip in self._export.prompts(part)}
            self._exported.append(staying & np.array([clip in exported for clip in ids], bool))

    @property
    def exported(self) -> int:
        """How many samples are exported, and not dropped."""
        return sum(int(rows.sum()) for rows in self._exported)

    def rows(self) -> npt.NDArray[np.bool_]:
        """For each row of the ledger, whether it is a sample that may be pictured."""
        return np.concatenate(self._exported if self.exported else self._staying)
