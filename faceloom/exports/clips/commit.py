"""Commit one block of an export, on any node of the cluster.

If the export records the checksums of its clips' files, they are stored too. A later build uses them to copy the files
instead of extracting them again.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.exports.clip_files import remove_stale_attempt_files, remove_superseded_files
from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.clips.takes import Extraction
from faceloom.exports.outcomes import find_fragment, write_fragment
from faceloom.exports.record import ExportRecord
from faceloom.storage.transfers import StorageConfig, attempts


@dataclass(frozen=True)
class BlockCommitResult:
    """The result of committing a block.

    Attributes:
        copied: The number of clips whose files were copied from an earlier build's export.
    """

    copied: int


@dataclass(frozen=True)
class ExportBlockCommitter:
    """Commits the blocks of one export.

    Attributes:
        out: The export's folder.
        dataset: The dataset in which to store the checksums of the exported files, or None to store none.
    """

    out: Path
    record: ExportRecord
    dataset: Path | None
    storage: StorageConfig

    def commit(self, block: int, extractions: Sequence[Extraction]) -> BlockCommitResult:
        """Write a block's checksums and then its fragment, and delete its clips' outdated files. It is safe to repeat
        this.
        """
        record = self.record
        target = self.record.target

        # Within this context, failed transfers are retried.
        with attempts(self.storage):
            if self.dataset is not None:
                ExportChecksums.load(self.dataset).write(
                    block, extractions, find_fragment(self.out, block)["clip_id"].to_pylist()
                )

            # Delete what was written for clips that have failed or are left out, and voices that clips no longer
            # have.
            remove_stale_attempt_files(self.out, target, extractions)

            # The flags add columns to the fragment: each clip's size, its length, the origins of its reference image
            # and voice, the words that its prompt quotes, and whether the person is silent.
            write_fragment(
                self.out,
                block,
                extractions,
                with_sizes=record.crops is not None,
                with_lengths=bool(record.shorter),
                with_shifts=target.carries_audio,
                with_origins=record.references,
                with_speech=target.speech is not None,
                silence=record.silent_share is not None,
                with_roles=record.speech,
            )

            # A clip that was once left out may have old files in a separate folder. They can go once its new row is
            # stored.
            remove_superseded_files(self.out, target, extractions)
        return BlockCommitResult(sum(extraction.checksums.copied for extraction in extractions if extraction.checksums))
