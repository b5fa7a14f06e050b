"""``people.png``: the faces among which a photo could not decide."""

from collections.abc import Sequence
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from PIL import Image, ImageDraw, ImageFont, PngImagePlugin

from faceloom.audit.page._sources import explain_unreadable, format_error_note, read_in_subprocesses
from faceloom.building._request import BuildRequest
from faceloom.curation._pipeline.judged import COLUMNS, CuratedSource, SourceFinder
from faceloom.curation.footage.video import FrameReader
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.build_folder import (
    PEOPLE_SHEET_MARK,
    is_people_sheet,
)
from faceloom.storage._whole_files import write_atomic

if TYPE_CHECKING:
    from faceloom.managing._people.matching import PersonCandidate

_SIDE = 320
_LABEL_PX = 44
_AROUND = 1.6  # with hair and chin
_DEADLINE_S = 120.0


def write_people_sheet(request: BuildRequest, candidates: Sequence["PersonCandidate"]) -> str:
    """Write the faces of ``candidates`` side by side. Returns a sentence that says where they are, or why not."""
    path = request.people_sheet
    if path.exists() and not is_people_sheet(path):
        return f"there are no pictures, because {path} is another file"
    rows = [_read_row(request.dataset, each) for each in candidates]
    sources = SourceFinder(request.dataset).find(rows, [each.lane["part"] for each in candidates])
    asked = [
        (source, each.lane["best_s"], each.lane["best_box"]) for source, each in zip(sources, candidates, strict=True)
    ]
    faces = list(read_in_subprocesses(_face, asked, _DEADLINE_S))
    if all(isinstance(face, str) for face in faces):
        return f"there are no pictures: {faces[0]}"
    sheet = Image.new("RGB", (_SIDE * len(faces), _SIDE + _LABEL_PX), "white")
    for at, (face, each) in enumerate(zip(faces, candidates, strict=True)):
        if not isinstance(face, str):
            sheet.paste(Image.fromarray(face), (at * _SIDE, 0))
        middle = at * _SIDE + _SIDE // 2, _SIDE + _LABEL_PX // 2
        ImageDraw.Draw(sheet).text(middle, each.person, "black", ImageFont.load_default(28), "mm")
    mark = PngImagePlugin.PngInfo()
    data = BytesIO()
    mark.add_text("Software", PEOPLE_SHEET_MARK)
    sheet.save(data, "PNG", pnginfo=mark)
    write_atomic(path, data.getvalue())
    return f"pictures: {path}"


def remove_people_sheet(request: BuildRequest) -> None:
    """Delete the sheet of an earlier run."""
    if request.people_sheet.is_file() and is_people_sheet(request.people_sheet):
        request.people_sheet.unlink()


def _read_row(dataset: Path, candidate: "PersonCandidate") -> dict[str, Any]:
    clip = candidate.lane["clip_id"]
    return ClipTable(dataset, [candidate.lane["part"]]).find([clip], COLUMNS)[clip]


def _face(asked: tuple[CuratedSource, float, Sequence[float]]) -> np.ndarray | str:
    """A square around the box at that time of the source, uint8 RGB; or why there is none."""
    source, time_s, box = asked
    if why := explain_unreadable(source.clip.path):
        return why
    try:
        with source.open() as probed:
            (frame,) = FrameReader(probed).frames(np.abs(probed.pts_s - probed.pts_s[0] - time_s).argmin()[None])
    except Exception as error:  # the message then lacks only this picture
        return format_error_note(error)
    corners = np.reshape(box, (2, 2)) * frame.shape[1::-1]
    (x, y), half = corners.mean(axis=0), _AROUND * np.ptp(corners, axis=0).max() / 2
    return np.asarray(Image.fromarray(frame).crop((x - half, y - half, x + half, y + half)).resize((_SIDE, _SIDE)))
