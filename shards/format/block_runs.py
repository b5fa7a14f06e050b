"""Read which run has written each block of a dataset. A block's ledger fragment names its run by a fingerprint."""

from collections.abc import Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.storage.whole_files import parquet_sources


class BlockRuns:
    """Tells which run has written each block of the dataset ``root``. No ledger fragment is read twice."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._fingerprints: dict[int, str] = {}

    def read(self, blocks: Sequence[int]) -> list[str]:
        """Return the run's fingerprint for each of these blocks. Raise :class:`UserError` if a fragment is unreadable."""
        unread_blocks = [block for block in blocks if block not in self._fingerprints]
        sources = parquet_sources([ledger_path(self.root, block) for block in unread_blocks])
        for (fragment, source), block in zip(
            iter_with_progress(sources, len(unread_blocks), "block"), unread_blocks, strict=True
        ):
            try:
                metadata = pq.read_schema(source).metadata or {}
            except (pa.ArrowException, OSError) as error:
                reason = str(error).splitlines()[0]
                raise UserError(
                    f"{fragment} cannot be read ({reason}); delete it and run the same command, which processes its "
                    "videos again"
                ) from None
            self._fingerprints[block] = metadata.get(b"run", b"").decode()
        return [self._fingerprints[block] for block in blocks]

    def refuse_foreign(self, blocks: Sequence[int], record: DatasetRecord) -> None:
        """Raise :class:`UserError` if one of these blocks is unreadable, or is from no run that ``record`` lists."""
        known_fingerprints = {record.config_fingerprint, *(run.config_fingerprint for run in record.runs)}
        for block, run_fingerprint in zip(blocks, self.read(blocks), strict=True):
            if run_fingerprint not in known_fingerprints:
                raise UserError(
                    f"{ledger_path(self.root, block)} was written by a run with another configuration "
                    f"({run_fingerprint[:12]}, this run has {record.config_fingerprint[:12]}); choose another --out"
                )
