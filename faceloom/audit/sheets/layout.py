"""The layout, drawing helpers and file names that all contact sheets share.

All sizes and positions are in pixels, and colours are RGB.
"""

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
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import begins_with, refuse_foreign
from faceloom.storage.whole_files import make_folder, write_atomic

Picture = NDArray[np.uint8]
"""An RGB image, ``[H, W, 3]``."""

THUMB_HEIGHT = 176
THUMB_WIDTH = 264
GAP = 8
"""The margin of a sheet, and the space between its images."""
LINE = 20
"""The height of a line of text."""
THUMBS = 7
"""The number of thumbnails in a row."""
SHEET_WIDTH = GAP + THUMBS * (THUMB_WIDTH + GAP)
BACKGROUND = (250, 250, 248)
INK = (25, 25, 25)
"""The colour of normal text."""
FAINT = (120, 120, 120)
"""The colour of captions and units."""
_NUM_STATISTIC_COLUMNS = 3
STATISTICS_HEIGHT = LINE * (1 - len(STATISTICS) // -_NUM_STATISTIC_COLUMNS)
"""The height of the table that :func:`draw_statistics` draws, plus one spare line."""

is_sheet = begins_with(re.escape(b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR" + SHEET_WIDTH.to_bytes(4, "big")))
"""Recognises a PNG with the width of a sheet. If the file is named after a ``clip_id``, that is enough to overwrite it."""
_CLIP_ID_KEY = "clip_id"
"""The key of the PNG text entry that holds the id of what a sheet shows."""
_UNSAFE_CHARACTERS = re.compile(r'[\x00-\x1f\x7f<>:"/\\|?*%]')
"""The characters that some file system or shell does not accept in a name."""
_RESERVED_NAMES = re.compile(r"(con|prn|aux|nul|com\d|lpt\d)(\.|$)", re.IGNORECASE)
"""The device names that Windows does not accept as file names."""
_MAX_NAME_BYTES = 180
"""The maximum length of the source's share of a file name, in UTF-8."""


def sheet_name(source_key: str, t0_s: float, t1_s: float | None) -> str:
    """Return a portable file name without a suffix, made of a source key and, unless it is the whole file, a time span."""
    name = _UNSAFE_CHARACTERS.sub("_", unicodedata.normalize("NFC", source_key.lstrip("/"))).strip(" .") or "clip"
    name = f"_{name}" if _RESERVED_NAMES.match(name) or name.startswith("-") else name
    while len(name.encode()) > _MAX_NAME_BYTES:
        name = name[1:]  # Keep the end, which tells files apart better than their folders do.
    return name if not t0_s and t1_s is None else f"{name} {t0_s:.6g}-{'end' if t1_s is None else f'{t1_s:.6g}'}s"


def free_path(out: AnyPath, name: str, clip_id: str) -> Path:
    """Return the path for the sheet of ``clip_id`` in the folder ``out``.

    This is ``<name>.png``, with a number added if the sheet of another id has that name. An earlier sheet of the same
    id is reused.

    Raises:
        UserError: If a file that is not a sheet has the name.
    """
    out = location(out)
    number = 1
    while True:
        path = out / (f"{name}.png" if number == 1 else f"{name} ({number}).png")
        refuse_foreign(path, lambda existing_path: _read_sheet_clip_id(existing_path) != "")
        if not path.is_file() or path.stat().st_size == 0 or _read_sheet_clip_id(path) == clip_id:
            return path
        number += 1


def _read_sheet_clip_id(path: Path) -> str:
    """Return the id that is stored in a sheet, or "" for any other image. Raise ``OSError`` if the file is no image."""
    with Image.open(path) as sheet:
        return str(sheet.info.get(_CLIP_ID_KEY, ""))


def write_sheet(path: AnyPath, sheet: Picture, clip_id: str) -> None:
    """Write a sheet as a PNG, with ``clip_id`` in its metadata. Raise ``OSError`` if it cannot be written."""
    path = location(path)
    png_info = PngImagePlugin.PngInfo()
    png_info.add_text(_CLIP_ID_KEY, clip_id)
    buffer = io.BytesIO()
    Image.fromarray(sheet).save(buffer, "png", pnginfo=png_info, compress_level=3)
    make_folder(path.parent.absolute())
    write_atomic(path, buffer.getvalue())


def draw_statistics(sheet: Picture, x: int, y: int, values: Mapping[str, float]) -> None:
    """Draw the name, value and unit of every built-in statistic, in columns from ``x, y`` to the sheet's right edge.

    A statistic that is missing from ``values`` is shown with a dash.
    """
    num_rows = -(len(STATISTICS) // -_NUM_STATISTIC_COLUMNS)
    column_width = (sheet.shape[1] - x) // _NUM_STATISTIC_COLUMNS
    for i, statistic in enumerate(STATISTICS.values()):
        left = x + i // num_rows * column_width
        top = y + i % num_rows * LINE
        value = values.get(statistic.name)
        write_text(sheet, left, top, statistic.name)
        write_text(sheet, left + 180, top, "-" if value is None else f"{value:.4g}")
        write_text(sheet, left + 235, top, statistic.unit, FAINT)


def resized(image: Picture, height: int, width: int) -> Picture:
    """Return the image resized with area interpolation."""
    resized_image: Picture = cv2.resize(image, (width, height), interpolation=cv2.INTER_AREA)
    return resized_image


def paste(sheet: Picture, x: int, y: int, image: Picture) -> None:
    """Copy an image onto the sheet, with its top left corner at ``x, y``."""
    sheet[y : y + image.shape[0], x : x + image.shape[1]] = image


def write_text(
    sheet: Picture, x: int, y: int, text: str, colour: tuple[int, int, int] = INK, size: int = 13, bold: bool = False
) -> None:
    """Draw one line of text onto the sheet, with its top left corner at ``x, y``. The text need not be ASCII."""
    if hasattr(cv2, "FontFace"):
        cv2.putText(sheet, text, (x, y + size + 2), colour, cv2.FontFace("sans"), size, 600 if bold else 400)
        return
    image = Image.fromarray(sheet)  # OpenCV 4 draws only ASCII, so use Pillow.
    ImageDraw.Draw(image).text((x, y), text, colour, ImageFont.load_default(size))
    sheet[:] = np.asarray(image)
