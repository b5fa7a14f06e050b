"""Read the input table of ``faceloom animate --batch``, in which each row pairs a portrait with a driving video."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.animation.animate import Pair
from faceloom.animation.batch.result_names import RequestedPair, name_all
from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.tables import tables
from faceloom.tables.cell_values import local_file, whole

COLUMNS = ("portrait", "driving")
"""The columns that the table must have."""
_COLUMN_ALIASES: tables.Columns = {
    "portrait": ("image", "source_image", "reference"),
    "driving": ("driving_video", "driver"),
    "name": (),
    "seed": (),
}
"""The other headers that are accepted for each column."""
_MAX_SEED = 2**63
"""The exclusive upper bound of a seed."""


@dataclass(frozen=True)
class Row:
    """One pair of a batch. Its result is written to ``NAME.mp4`` in the batch's output folder."""

    name: str
    portrait: Path
    driving: Path
    seed: int
    is_sample: bool = False
    """Whether the pair is an evaluation sample from a held-out dataset. As in training, the portrait then takes the
    place of driving frame 0, instead of preceding it (see :mod:`faceloom.animation.windows`).
    """

    def pair(self, folder: AnyPath) -> Pair:
        """Return this row as a :class:`Pair` whose result is written to ``folder``."""
        folder = location(folder)
        return Pair(self.portrait, self.driving, folder / f"{self.name}.mp4")


def read_pairs(table: AnyPath, seed: int, say: Callable[[str], None] = lambda _note: None) -> list[Row]:
    """Read the pairs of a table with the columns ``portrait`` and ``driving``, and optionally ``name`` and ``seed``.

    Paths are relative to the table's folder, and the files need not exist. A row without a name is named after its two
    files.

    Args:
        seed: The seed for rows that have none.
        say: Receives a note about columns that are not used.

    Raises:
        UserError: If the table is empty or invalid. The message names the bad line and the remedy.
    """
    table = location(table)

    # Require every line to have all cells, so that a stray comma in a path is noticed.
    input_table = tables.Table(table, _COLUMN_ALIASES, COLUMNS, "--batch", in_memory=True, require_all_cells=True)
    if input_table.other_headings:
        say(f"{table}: these columns are ignored: {', '.join(input_table.other_headings)}")
    folder = table.absolute().parent
    requests = [_parse_row(row, folder, seed) for row in input_table]
    if not requests:
        raise UserError(f"{table} has no pairs; add one line per pair below the header {','.join(COLUMNS)}")
    names = name_all(requests)
    return [
        Row(name, request.portrait, request.driving, request.seed)
        for name, request in zip(names, requests, strict=True)
    ]


def refuse_absent(rows: Sequence[Row], table: AnyPath) -> None:
    """Raise :class:`UserError` if no row has both of its files, as happens when the table has been moved."""
    table = location(table)
    for row in rows:
        if os.path.exists(row.portrait) and os.path.exists(row.driving):  # noqa: PTH110 - raises nothing on a closed folder
            return
    missing_path = next(path for path in (rows[0].portrait, rows[0].driving) if not os.path.exists(path))  # noqa: PTH110
    raise UserError(
        f"{table}: every pair has a missing file, such as {missing_path}; paths are relative to the table's folder"
    )


def _parse_row(row: tables.Row, folder: Path, default_seed: int) -> RequestedPair:
    """Parse one row of the table, and resolve its paths against ``folder``."""
    portrait, driving = (row.read(column, lambda text: local_file(text, folder)) for column in COLUMNS)
    if portrait is None or driving is None:
        raise row.bad("portrait" if portrait is None else "driving", "is empty; enter the path of the file")
    row_seed = row.read("seed", _parse_seed)
    return RequestedPair(row, row.text("name"), portrait, driving, default_seed if row_seed is None else row_seed)


def _parse_seed(text: str) -> int:
    """Parse a seed, or raise ``ValueError`` if it is not a whole number from 0 to 2**63 - 1."""
    seed = whole(text)
    if seed >= _MAX_SEED:
        raise ValueError(f"is not a whole number from 0 to {_MAX_SEED - 1}")
    return seed
