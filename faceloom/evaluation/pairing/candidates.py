"""Read the input table of ``faceloom pairs``, in which each row names two videos that may show the same motion."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.tables import tables
from faceloom.tables.cell_values import local_file

_COLUMN_ALIASES: tables.Columns = {
    "video": ("target", "target_video", "result", "generated", "video_file"),
    "driving": ("driving_video", "driver", "other", "reference_video"),
    "name": (),
}
"""The other headers that are accepted for each column."""


class Candidate(NamedTuple):
    """Two videos that may show the same motion."""

    video: Path
    driving: Path


def read_candidates(table: AnyPath, say: Callable[[str], None] = lambda _note: None) -> list[Candidate]:
    """Read the candidates of a table with the columns ``video`` and ``driving``. A pair that is listed twice counts once.

    Paths are relative to the table's folder, and the files need not exist. If there is no column ``video``, as in the
    table of results that ``faceloom animate --batch`` writes, each video is ``NAME.mp4``, from the column ``name``.

    Args:
        say: Receives a note about columns that are not used.

    Raises:
        UserError: If the table is empty or invalid. The message names the bad line and the remedy.
    """
    table = location(table)

    # Only ``driving`` is required, because the other video may come from either of two columns.
    input_table = tables.Table(table, _COLUMN_ALIASES, ("driving",), "TABLE", in_memory=True, require_all_cells=True)
    video_column = "video" if "video" in input_table.heading_by_column else "name"
    if video_column not in input_table.heading_by_column:
        raise UserError(
            f"{table} has no column video; name the two videos of each pair in the columns video and driving"
        )
    if video_column == "video" and input_table.other_headings:
        say(f"{table}: ignored columns: {', '.join(input_table.other_headings)}")

    folder = table.absolute().parent
    candidates = []
    for row in input_table:
        driving = row.read("driving", lambda text: local_file(text, folder))
        if video_column == "video":
            video = row.read("video", lambda text: local_file(text, folder))
        else:
            video = row.read("name", lambda text: local_file(f"{text}.mp4", folder))
        if video is None or driving is None:
            raise row.bad(video_column if video is None else "driving", "is empty; enter the path of a video")
        candidates.append(Candidate(video, driving))
    if not candidates:
        raise UserError(f"{table} has no pairs; add one line per pair below the header video,driving")
    return list(dict.fromkeys(candidates))
