"""Commits a part of an export, on any node."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.exports._cutting.checksums import ExportChecksums
from faceloom.exports._record import ExportRecord
from faceloom.exports._updating.clip_files import remove_stale_attempt_files, remove_superseded_files
from faceloom.exports.cutting import Cut
from faceloom.exports.outcomes import _find_fragment, write_fragment
from faceloom.storage.transfers import StorageConfig, attempts


@dataclass(frozen=True)
class PartCommitResult:
    """So many clips of the part were ``copied`` from an earlier build."""

    copied: int


@dataclass(frozen=True)
class ExportPartCommitter:
    """For the export ``out``. The checksums of its videos go into ``dataset``, if that is given."""

    out: Path
    record: ExportRecord
    dataset: Path | None
    storage: StorageConfig

    def commit(self, part: int, cuts: Sequence[Cut]) -> PartCommitResult:
        """Write the part's checksums, and then its fragment. This may be repeated."""
        record = self.record
        target = self.record.target
        with attempts(self.storage):
            if self.dataset is not None:
                ExportChecksums.load(self.dataset).write(
                    part, cuts, _find_fragment(self.out, part)["clip_id"].to_pylist()
                )
            remove_stale_attempt_files(self.out, target, cuts)
            columns = record.crops is not None, bool(record.shorter), record.references, target.speech is not None
            write_fragment(self.out, part, cuts, *columns, silence=record.silent_share is not None)
            remove_superseded_files(self.out, target, cuts)
        return PartCommitResult(sum(cut._written.copied for cut in cuts if cut._written))
