"""Finds what an earlier build has stored of a clip."""

from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from faceloom.curation._analyse.store import results_in
from faceloom.curation._analyse.tables import PARTS
from faceloom.curation._reused import Reuse
from faceloom.curation.additions import _ids
from faceloom.curation.ledger import manifest_rows, read_fragments
from faceloom.shards._format.analysis import AnalysisError, BlockAnalysis, Tables, analysed_parts
from faceloom.shards._format.storage import file_names
from faceloom.shards.dataset import LEDGER_FOLDER, ledger_path
from faceloom.storage.location import location


@dataclass(frozen=True, eq=False)
class Earlier:
    """The dataset at ``root``, whose clips with the ascending ``ids[N]`` have their analysis in the blocks ``parts[N]``."""

    root: str
    ids: NDArray[np.uint64]
    parts: NDArray[np.int32]

    @classmethod
    def of(cls, dataset: Path) -> "Earlier":
        """Reads the ids in its ledger. Raises :class:`UserError` if a fragment cannot be read."""
        fragments = file_names(dataset / LEDGER_FOLDER)
        parts = [part for part in analysed_parts(dataset) if ledger_path(dataset, part).name in fragments]
        ledger = read_fragments([ledger_path(dataset, part) for part in parts], ["clip_id", "of_clip"])
        by_part = [_ids(manifest_rows(rows)["clip_id"].to_pylist()) for rows in ledger]
        ids = np.concatenate([np.empty(0, np.uint64), *by_part])
        order = np.argsort(ids)
        numbers = np.repeat(np.array(parts, np.int32), [*map(len, by_part)])
        return cls(str(dataset.absolute()), ids[order], numbers[order])

    def part_of(self, clip_id: str) -> int | None:
        """The block that has the clip; None if none with an analysis has."""
        wanted = _ids([clip_id])[0]
        at = int(np.searchsorted(self.ids, wanted))
        return int(self.parts[at]) if at < len(self.ids) and self.ids[at] == wanted else None

    def find(self, clip_id: str, source: str) -> tuple[Tables, Reuse]:
        """The analysis of a clip whose file has the identity ``source``. Without one, the second result may say why."""
        part = self.part_of(clip_id)
        try:
            tables = {} if part is None else _block(self, part).of_clip(clip_id)
        except AnalysisError as error:
            return {}, Reuse(damage=str(error))
        changed = any(was != source for was, _ in results_in(tables, PARTS))
        return {} if changed else tables, Reuse(changed=changed)


@lru_cache(maxsize=1)
def _block(earlier: Earlier, part: int) -> BlockAnalysis:
    """A worker's next clip is often of the same block."""
    return BlockAnalysis(location(earlier.root), part)
