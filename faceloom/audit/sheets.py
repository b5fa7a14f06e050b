"""The parts that all contact sheets share: their sizes, text, statistics, and files."""

import io
import re
import unicodedata
from collections.abc import Mapping
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageDraw, ImageFont, PngImagePlugin

from faceloom.curation.rules.statistics import STATISTICS
from faceloom.storage._whole_files import make_folder, write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwriting import begins_with, refuse_foreign

Picture = NDArray[np.uint8]

THUMB_HEIGHT = 176
THUMB_WIDTH = 264
GAP = 8
LINE = 20
THUMBS = 7
SHEET_WIDTH = GAP + THUMBS * (THUMB_WIDTH + GAP)
BACKGROUND = (250, 250, 248)
INK = (25, 25, 25)
FAINT = (120, 120, 120)
_COLUMNS = 3
STATISTICS_HEIGHT = LINE * (1 - len(STATISTICS) // -_COLUMNS)

is_sheet = begins_with(re.escape(b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR" + SHEET_WIDTH.to_bytes(4, "big")))
"""Recognises a PNG with the width of a sheet. That proves enough if its name is a clip id."""
_CLIP = "clip_id"
_REFUSED = re.compile(r'[\x00-\x1f\x7f<>:"/\\|?*%]')
"""What some file system or shell does not take in a name."""
_RESERVED = re.compile(r"(con|prn|aux|nul|com\d|lpt\d)(\.|$)", re.IGNORECASE)
_MOST_BYTES = 180


def sheet_name(source_key: str, t0_s: float, t1_s: float | None) -> str:
    """A file name without suffix for a clip, after its source and span, that every file system takes."""
    name = _REFUSED.sub("_", unicodedata.normalize("NFC", source_key.lstrip("/"))).strip(" .") or "clip"
    name = f"_{name}" if _RESERVED.match(name) or name.startswith("-") else name
    while len(name.encode()) > _MOST_BYTES:
        name = name[1:]  # the end tells more files apart than the folders before it
    return name if not t0_s and t1_s is None else f"{name} {t0_s:.6g}-{'end' if t1_s is None else f'{t1_s:.6g}'}s"


def free_path(out: AnyPath, name: str, clip_id: str) -> Path:
    """Where to write the sheet of a clip: ``name``, with a number if another clip's sheet has that name.

    Raises :class:`UserError` if another file does.
    """
    out = location(out)
    number = 1
    while True:
        path = out / (f"{name}.png" if number == 1 else f"{name} ({number}).png")
        refuse_foreign(path, lambda found: _clip_of(found) != "")
        if not path.is_file() or path.stat().st_size == 0 or _clip_of(path) == clip_id:
            return path
        number += 1


def _clip_of(path: Path) -> str:
    """The clip that a sheet is about; "" for any other picture. Raises ``OSError`` if it is no picture."""
    with Image.open(path) as sheet:
        return str(sheet.info.get(_CLIP, ""))


def write_sheet(path: AnyPath, sheet: Picture, clip_id: str) -> None:
    """Write the picture as a PNG that also names its clip. Raises ``OSError``."""
    path = location(path)
    texts = PngImagePlugin.PngInfo()
    texts.add_text(_CLIP, clip_id)
    data = io.BytesIO()
    Image.fromarray(sheet).save(data, "png", pnginfo=texts, compress_level=3)
    make_folder(path.parent.absolute())
    write_atomic(path, data.getvalue())


def draw_statistics(sheet: Picture, x: int, y: int, values: Mapping[str, float]) -> None:
    """Write every statistic, its value and its unit, in columns from ``x, y`` to the right edge."""
    rows = -(len(STATISTICS) // -_COLUMNS)
    pitch = (sheet.shape[1] - x) // _COLUMNS
    for i, statistic in enumerate(STATISTICS.values()):
        left = x + i // rows * pitch
        line = y + i % rows * LINE
        value = values.get(statistic.name)
        write_text(sheet, left, line, statistic.name)
        write_text(sheet, left + 180, line, "-" if value is None else f"{value:.4g}")
        write_text(sheet, left + 235, line, statistic.unit, FAINT)


def resized(image: Picture, height: int, width: int) -> Picture:
    """The picture in another size."""
    small: Picture = cv2.resize(image, (width, height), interpolation=cv2.INTER_AREA)
    return small


def paste(sheet: Picture, x: int, y: int, image: Picture) -> None:
    """Put ``image`` on the sheet with its top left corner at ``x, y``."""
    sheet[y : y + image.shape[0], x : x + image.shape[1]] = image


def write_text(
    sheet: Picture, x: int, y: int, text: str, colour: tuple[int, int, int] = INK, size: int = 13, bold: bool = False
) -> None:
    """Write one line of text, in any script, with its top left corner at ``x, y``."""
    if hasattr(cv2, "FontFace"):
        cv2.putText(sheet, text, (x, y + size + 2), colour, cv2.FontFace("sans"), size, 600 if bold else 400)
        return
    image = Image.fromarray(sheet)  # OpenCV 4 writes only ASCII
    ImageDraw.Draw(image).text((x, y), text, colour, ImageFont.load_default(size))
    sheet[:] = np.asarray(image)
