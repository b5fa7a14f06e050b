"""Find out which samples of a dataset a training run has used, and which of its files still show removed samples.

A takedown reports the runs that used the removed samples, and deletes the validation videos of these samples.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.lineage.uses import LINEAGE_FILE, SampleHashes, hash_samples, list_removed_hashes, read_uses_of_dataset
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reading.gaps import TakedownGaps
from faceloom.shards.schema import CLIP_ID
from faceloom.shards.side_tables.derivatives import DRIVEN_BY_SEPARATOR
from faceloom.shards.side_tables.receipts import Receipt
from faceloom.storage.whole_files import file_names, files_below, is_temporary


@dataclass(frozen=True)
class TrainingRunSamples:
    """The samples of one dataset that a training run has used.

    Attributes:
        samples: The hashes of their ids, or None if they are unknown.
        validates: Whether the run may have used any of them for validation.
    """

    samples: SampleHashes | None = None
    validates: bool = True
    is_stored: bool = False
    """Whether the run has stored its list of samples. Otherwise the list was reconstructed today, and may include
    samples that were added after the run began.
    """

    def has_any(self, rows: pa.Table, blocks: int | None) -> bool:
        """Return whether the run has used a sample of these ledger rows. If its samples are unknown, any sample counts.

        Args:
            blocks: The number of blocks that the dataset had when the run began, if it is known. Later blocks are
                ignored unless the run has stored its samples.
        """
        rows = rows if blocks is None or self.is_stored else rows.filter(pc.field("part") < blocks)
        sample_ids = rows.filter(pc.field("outcome") == "kept")["clip_id"].to_pylist()
        return bool(sample_ids if self.samples is None else np.isin(hash_samples(sample_ids), self.samples).any())

    def had_removed(self, record: DatasetRecord, receipts: Sequence[Receipt]) -> bool:
        """Return whether the run is known to have used a sample that the takedown of one of ``receipts`` has removed."""
        # Each takedown changes the dataset's checksum. Its receipt and its entry in ``record.removals``, which lists
        # the removed samples, both have the checksum from before it in ``base``.
        base_checksums = {receipt.base for receipt in receipts}
        removed_hashes = list_removed_hashes(removal for removal in record.removals if removal.base in base_checksums)
        return self.samples is not None and bool(np.isin(removed_hashes, self.samples).any())


def find_run_samples(run: Path, root: Path, record: DatasetRecord) -> TrainingRunSamples | None:
    """Return the samples of the dataset ``root`` that the run in the folder ``run`` has used, or None if it has used
    none.

    Errors from :func:`read_uses_of_dataset` are passed on if the run's records cannot be read.
    """
    uses = read_uses_of_dataset(run, root, record)
    if not uses:
        return None
    known_samples = [use.samples for use in uses if use.samples is not None]
    validates = not all(use.is_training for use in uses)
    if len(known_samples) < len(uses):
        return TrainingRunSamples(None, validates)
    return TrainingRunSamples(np.concatenate(known_samples), validates, LINEAGE_FILE in file_names(run))


def list_removed_sample_files(folder: Path, record: DatasetRecord, removed_rows: pa.Table) -> list[Path]:
    """Return the files below ``folder`` that are named after a sample which is removed now, or was removed before.

    A name that joins two sample ids, as that of a validation video may, counts if either sample is removed.

    Args:
        record: The dataset's record, which lists the earlier removals.
        removed_rows: The ledger rows that are removed now.
    """
    # ``is_removed`` would also be true of the doubtful samples, which stay in the dataset but may show the removed
    # person, so leave those out.
    earlier_removals = TakedownGaps([removal.model_copy(update={"doubtful": ()}) for removal in record.removals])
    removed_ids = set(removed_rows["clip_id"].to_pylist())

    def names_removed_sample(names: list[str]) -> bool:
        return all(map(CLIP_ID.fullmatch, names)) and any(
            name in removed_ids or earlier_removals.is_removed(name) for name in names
        )

    def get_stem(file: Path) -> str:
        # A killed writer leaves `.NAME.SUFFIX.TOKEN.faceloom-tmp`.
        return file.name[1:].rsplit(".", 3)[0] if is_temporary(file) else file.stem

    return [file for file in files_below(folder) if names_removed_sample(get_stem(file).split(DRIVEN_BY_SEPARATOR))]
