"""Reads the table of a batch, which pairs portraits with driving videos."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.animation.animate import Pair
from faceloom.animation.result_names import Asked, name_all
from faceloom.errors import UserError
from faceloom.inputs import tables
from faceloom.inputs.cell_values import local_file, whole
from faceloom.storage.location import AnyPath, location

COLUMNS = ("portrait", "driving")
OPTIONAL = ("name", "seed")
_KNOWN: tables.Columns = {
    "portrait": ("image", "source_image", "reference"),
    "driving": ("driving_video", "driver"),
    "name": (),
    "seed": (),
}
_MAX_SEED = 2**63


@dataclass(frozen=True)
class Row:
    """A row of the table. The result is ``NAME.mp4`` in the folder of the batch."""

    name: str
    portrait: Path
    driving: Path
    seed: int
    _is_sample: bool = False
    """Whether it gets the timing of a held-out sample (:mod:`faceloom.animation.windows`)."""

    def pair(self, folder: AnyPath) -> Pair:
        """The pair, with its result in ``folder``."""
        folder = location(folder)
        return Pair(self.portrait, self.driving, folder / f"{self.name}.mp4")


def read_pairs(table: AnyPath, seed: int, say: Callable[[str], None] = lambda _note: None) -> list[Row]:
    """Read the rows of ``table``: columns portrait and driving, and optionally name and seed.

    Paths are relative to the table's folder. A row without a name is named after its two files, and a row without a seed
    gets ``seed``. ``say`` receives a note about columns that are not used. Raises :class:`UserError` that names the line and
    the remedy. Does not check that the files exist.
    """
    table = location(table)
    opened = tables.Table(table, _KNOWN, COLUMNS, "--batch", held=True, full=True)
    if opened.others:
        say(f"{table}: not used: {', '.join(opened.others)}")
    folder = table.absolute().parent
    asked = [_read(row, folder, seed) for row in opened]
    if not asked:
        raise UserError(f"{table} has no pairs; add one line per pair below the header {','.join(COLUMNS)}")
    names = name_all(asked)
    return [Row(name, one.portrait, one.driving, one.seed) for name, one in zip(names, asked, strict=True)]


def refuse_absent(rows: Sequence[Row], table: AnyPath) -> None:
    """Raise :class:`UserError` if no row has both its files, as when the table has been moved."""
    table = location(table)
    for row in rows:
        if os.path.exists(row.portrait) and os.path.exists(row.driving):  # noqa: PTH110 - raises nothing on a closed folder
            return
    absent = next(path for path in (rows[0].portrait, rows[0].driving) if not os.path.exists(path))  # noqa: PTH110
    raise UserError(
        f"{table}: no pair has both its files, for example {absent} does not exist; paths are relative to the table's folder"
    )


def _read(row: tables.Row, folder: Path, seed: int) -> Asked:
    portrait, driving = (row.read(column, lambda text: local_file(text, folder)) for column in COLUMNS)
    if portrait is None or driving is None:
        raise row.bad("portrait" if portrait is None else "driving", "is empty; name the file")
    given = row.read("seed", _seed)
    return Asked(row, row.text("name"), portrait, driving, seed if given is None else given)


def _seed(text: str) -> int:
    seed = whole(text)
    if seed >= _MAX_SEED:
        raise ValueError(f"is not a whole number from 0 to {_MAX_SEED - 1}")
    return seed
