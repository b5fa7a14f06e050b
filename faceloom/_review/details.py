"""What only cards show of a sample. It is read from the sample's block when it is first asked for."""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.storage._whole_files import map_parts

_REMEMBERED = 100_000


class SampleDetailCache:
    """``locate`` gives the part and the id of a sample, and ``read`` the table of a part in ``root``, with ``clip_id``."""

    def __init__(self, root: Path, locate: Callable[[int], tuple[int, str]], read: Callable[[int], pa.Table]) -> None:
        self._root = root
        self._locate = locate
        self._read = read
        self._known: dict[int, dict[str, Any]] = {}

    def fetch(self, rows: Iterable[int]) -> None:
        """Read the blocks of these samples together. Raises :class:`UserError` for damage."""
        if len(self._known) > _REMEMBERED:
            self._known.clear()
        wanted: dict[int, dict[str, int]] = {}
        for row in (row for row in rows if row not in self._known):
            part, clip = self._locate(row)
            wanted.setdefault(part, {})[clip] = row

        def read(part: int) -> dict[int, dict[str, Any]]:
            table = self._read(part)
            own = table.filter(pc.is_in(table["clip_id"], pa.array(list(wanted[part]))))
            found = {each["clip_id"]: each for each in own.to_pylist()}
            return {row: found.get(clip, {}) for clip, row in wanted[part].items()}

        for found in map_parts(self._root, read, wanted):
            self._known |= found

    def __getitem__(self, row: int) -> dict[str, Any]:
        """The row that its block has of this sample; empty if it has none."""
        if row not in self._known:
            self.fetch([row])
        return self._known[row]
