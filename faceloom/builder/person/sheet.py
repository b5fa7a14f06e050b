"""Write ``people.png``, a contact sheet of the candidates for a ``--person`` photo that matched nobody clearly.

A *candidate* is a person of the dataset who resembles the photo. Their ``face_track`` is the row of the table of people
that shows them best. It has the id of its manifest entry (``clip_id``), the number of that entry's block (``part``),
and the time and the box of the best view (``best_s``, ``best_box``). The faces are cropped from the original footage.
"""

from collections.abc import Sequence
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from PIL import Image, ImageDraw, ImageFont, PngImagePlugin

from faceloom.audit.sources import explain_unreadable, format_error_note, read_in_subprocesses
from faceloom.builder.request import BuildRequest
from faceloom.curation.pipeline.curated_source import COLUMNS, CuratedSource, SourceFinder
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.format.build_folder import (
    PEOPLE_SHEET_MARK,
    is_people_sheet,
)
from faceloom.storage.whole_files import write_atomic
from faceloom.video.frame_reader import FrameReader

if TYPE_CHECKING:
    from faceloom.people.matching import PersonCandidate

_FACE_SIZE_PX = 320
_LABEL_HEIGHT_PX = 44
_CROP_SCALE = 1.6
"""The side of the crop relative to the longer side of the face box. It leaves room for hair and chin."""
_DEADLINE_S = 120.0
"""The time limit for reading one face."""


def write_people_sheet(request: BuildRequest, candidates: Sequence["PersonCandidate"]) -> str:
    """Write the candidates' faces side by side, each labelled with its person id.

    A file at that path that Faceloom did not write is not replaced.

    Returns:
        A line for the user that gives the sheet's path, or says why there is none.
    """
    path = request.people_sheet
    if path.exists() and not is_people_sheet(path):
        return f"the faces were not saved, because {path} already exists and was not written by Faceloom"
    rows = [_read_ledger_row(request.dataset, candidate) for candidate in candidates]
    sources = SourceFinder(request.dataset).find(rows, [candidate.face_track["part"] for candidate in candidates])
    face_requests = [
        (source, candidate.face_track["best_s"], candidate.face_track["best_box"])
        for source, candidate in zip(sources, candidates, strict=True)
    ]

    # Decode in other processes, because a decoder may crash or hang. A face that cannot be read comes back as a
    # message, and its tile stays white.
    faces = list(read_in_subprocesses(_read_face_crop, face_requests, _DEADLINE_S))
    if all(isinstance(face, str) for face in faces):
        return f"the faces could not be saved: {faces[0]}"

    sheet = Image.new("RGB", (_FACE_SIZE_PX * len(faces), _FACE_SIZE_PX + _LABEL_HEIGHT_PX), "white")
    for index, (face, candidate) in enumerate(zip(faces, candidates, strict=True)):
        if not isinstance(face, str):
            sheet.paste(Image.fromarray(face), (index * _FACE_SIZE_PX, 0))
        label_centre = index * _FACE_SIZE_PX + _FACE_SIZE_PX // 2, _FACE_SIZE_PX + _LABEL_HEIGHT_PX // 2
        ImageDraw.Draw(sheet).text(label_centre, candidate.person, "black", ImageFont.load_default(28), "mm")

    # The mark lets a later run recognise the file as its own.
    png_info = PngImagePlugin.PngInfo()
    data = BytesIO()
    png_info.add_text("Software", PEOPLE_SHEET_MARK)
    sheet.save(data, "PNG", pnginfo=png_info)
    write_atomic(path, data.getvalue())
    return f"their faces are shown in {path}"


def remove_people_sheet(request: BuildRequest) -> None:
    """Delete the contact sheet if an earlier run wrote one."""
    if request.people_sheet.is_file() and is_people_sheet(request.people_sheet):
        request.people_sheet.unlink()


def _read_ledger_row(dataset: Path, candidate: "PersonCandidate") -> dict[str, Any]:
    """Read the ledger row of the entry in which a candidate is seen best, with the columns needed to open its source."""
    clip_id = candidate.face_track["clip_id"]
    return LedgerTable(dataset, [candidate.face_track["part"]]).find([clip_id], COLUMNS)[clip_id]


def _read_face_crop(face_request: tuple[CuratedSource, float, Sequence[float]]) -> np.ndarray | str:
    """Return a square crop around a face as a uint8 RGB image, or a message that says why it cannot be read.

    Args:
        face_request: The source, the time in seconds from its first frame, and the box ``(x0, y0, x1, y1)`` as
            fractions of the frame.
    """
    source, time_s, box = face_request
    if reason := explain_unreadable(source.clip.path):
        return reason
    try:
        # Decode only the frame whose timestamp is nearest to the time.
        with source.open() as probed:
            (frame,) = FrameReader(probed).frames(np.abs(probed.pts_s - probed.pts_s[0] - time_s).argmin()[None])
    except Exception as error:  # Whatever goes wrong, the user should still get the message, without this image.
        return format_error_note(error)
    corners = np.reshape(box, (2, 2)) * frame.shape[1::-1]
    x, y = corners.mean(axis=0)
    half_side = _CROP_SCALE * np.ptp(corners, axis=0).max() / 2
    return np.asarray(
        Image.fromarray(frame)
        .crop((x - half_side, y - half_side, x + half_side, y + half_side))
        .resize((_FACE_SIZE_PX, _FACE_SIZE_PX))
    )
