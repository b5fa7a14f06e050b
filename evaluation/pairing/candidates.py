"""Reads the table of candidates: two videos in each row."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from faceloom.errors import UserError
from faceloom.inputs import tables
from faceloom.inputs.cell_values import local_file
from faceloom.storage.location import AnyPath, location

_KNOWN: tables.Columns = {
    "video": ("target", "target_video", "result", "generated", "video_file"),
    "driving": ("driving_video", "driver", "other", "reference_video"),
    "name": (),
}


class Candidate(NamedTuple):
    """Two videos that may show the same motion."""

    video: Path
    driving: Path


def read_candidates(table: AnyPath, say: Callable[[str], None] = lambda _note: None) -> list[Candidate]:
    """The rows of ``table``, with columns video and driving; a pair that is listed twice counts once.

    Paths are relative to the table's folder. In the table of ``faceloom animate --batch``, which has no column video, the
    videos are found by their names. ``say`` receives a note about columns that are not used. Raises :class:`UserError` that
    names the line and the remedy. Does not check that the files exist.
    """
    table = location(table)
    opened = tables.Table(table, _KNOWN, ("driving",), "TABLE", held=True, full=True)
    column = "video" if "video" in opened.taken else "name"
    if column not in opened.taken:
        raise UserError(
            f"{table} has no column video; name the two videos of each pair in the columns video and driving"
        )
    if column == "video" and opened.others:
        say(f"{table}: not used: {', '.join(opened.others)}")
    folder = table.absolute().parent
    found = []
    for row in opened:
        driving = row.read("driving", lambda text: local_file(text, folder))
        if column == "video":
            video = row.read("video", lambda text: local_file(text, folder))
        else:
            video = row.read("name", lambda text: local_file(f"{text}.mp4", folder))
        if video is None or driving is None:
            raise row.bad(column if video is None else "driving", "is empty; name the file")
        found.append(Candidate(video, driving))
    if not found:
        raise UserError(f"{table} has no pairs; add one line per pair below the header video,driving")
    return list(dict.fromkeys(found))
