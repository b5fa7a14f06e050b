"""What a training run had of a dataset, and what its folder still shows."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.managing._lineage.originals import list_state_ids
from faceloom.managing._lineage.uses import LINEAGE_FILE, SampleHashes, hash_samples, list_removed_hashes, read_uses
from faceloom.shards._reading.gaps import TakedownGaps
from faceloom.shards._side_tables.derivatives import DRIVEN_BY_SEPARATOR
from faceloom.shards._side_tables.receipts import Receipt
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import CLIP_ID
from faceloom.storage._whole_files import file_names, files_below, resolve


@dataclass(frozen=True)
class TrainingRunSamples:
    """The ``samples`` that a run had of a dataset, or None if they are unknown, and whether it ``validates`` on any."""

    samples: SampleHashes | None = None
    validates: bool = True
    is_stored: bool = False
    """Otherwise the samples were worked out today, and may include later ones."""

    def has_any(self, rows: pa.Table, blocks: int | None) -> bool:
        """Whether the run, which began with so many ``blocks``, had a sample of these ``rows`` of the ledger."""
        rows = rows if blocks is None or self.is_stored else rows.filter(pc.field("part") < blocks)
        ids = rows.filter(pc.field("outcome") == "kept")["clip_id"].to_pylist()
        return bool(ids if self.samples is None else np.isin(hash_samples(ids), self.samples).any())

    def had_removed(self, record: DatasetRecord, receipts: Sequence[Receipt]) -> bool:
        """Whether it is known to have had a sample that went from the dataset with one of these ``receipts``."""
        bases = {receipt.base for receipt in receipts}
        removed = list_removed_hashes(removal for removal in record.removals if removal.base in bases)
        return self.samples is not None and bool(np.isin(removed, self.samples).any())


def find_run_samples(run: Path, root: Path, record: DatasetRecord) -> TrainingRunSamples | None:
    """None if ``run`` has nothing of the dataset ``root``. Raises like :func:`read_uses`."""
    states = list_state_ids(record)
    # Data of which nothing is known may have been a repack of this dataset.
    uses = [
        use
        for use in read_uses(run, [root])
        if use.samples is None or states.intersection(use.states) or resolve(root) in use.places[:1]
    ]
    if not uses:
        return None
    known = [use.samples for use in uses if use.samples is not None]
    validates = not all(use.trains for use in uses)
    if len(known) < len(uses):
        return TrainingRunSamples(None, validates)
    return TrainingRunSamples(np.concatenate(known), validates, LINEAGE_FILE in file_names(run))


def list_removed_sample_files(folder: Path, record: DatasetRecord, going: pa.Table) -> list[Path]:
    """The files below ``folder`` that are named after a sample that is ``going``, or that ``record`` has lost before."""
    gone = TakedownGaps([each.model_copy(update={"doubtful": ()}) for each in record.removals])
    ids = set(going["clip_id"].to_pylist())

    def shows(names: list[str]) -> bool:
        return all(map(CLIP_ID.fullmatch, names)) and any(name in ids or gone.is_removed(name) for name in names)

    return [file for file in files_below(folder) if shows(file.stem.split(DRIVEN_BY_SEPARATOR))]
