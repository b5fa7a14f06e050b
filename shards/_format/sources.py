"""What a build has last seen of each source: where it lies, and its stamp."""

from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc


class Moves:
    """Where the files of the dataset ``root`` lie that have moved since they were decided. Make one for each command."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._was = self._now = pa.array([], pa.string())

    def follow(self, rows: pa.Table) -> pa.Table:
        """``rows`` of the ledger with today's ``path`` and ``audio_path``. They need ``dataset`` and ``source_key``."""
        for name in {"path", "audio_path"}.intersection(rows.column_names):
            moved = self._now.take(pc.index_in(rows[name], self._was))
            rows = rows.set_column(rows.column_names.index(name), name, pc.coalesce(moved, rows[name]))
        return rows
