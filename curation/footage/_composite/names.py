"""How a manifest names a composite source: ``talk.m3u8``, or ``folder/frame_{n}.png@25fps``."""

import re

FRAME_NUMBER_PLACEHOLDER = "{n}"
_PICTURES = (".png", ".jpg", ".jpeg", ".webp", ".bmp", ".tif", ".tiff")
_FRAMES = re.compile(r"(.*\{n\}[^/]*)@([1-9][0-9]{0,3}(?:\.[0-9]+)?)fps", re.DOTALL)


def is_composite(path: str) -> bool:
    """Whether ``path`` names a playlist or numbered frames."""
    return is_playlist(path) or split_fps_suffix(path) is not None


def is_playlist(name: str) -> bool:
    """Whether it has the suffix of a playlist."""
    return name.lower().endswith((".m3u8", ".m3u"))


def has_image_suffix(name: str) -> bool:
    """Whether it has a suffix that frames may have."""
    return name.lower().endswith(_PICTURES)


def add_fps_suffix(pattern: str, fps: float) -> str:
    """The path of the frames whose names are ``pattern`` with a number for :data:`FRAME_NUMBER_PLACEHOLDER`."""
    return f"{pattern}@{fps:g}fps"


def split_fps_suffix(path: str) -> tuple[str, float] | None:
    """The reverse of :func:`add_fps_suffix`; None for any other path."""
    found = _FRAMES.fullmatch(path) if path.endswith("fps") else None
    return (found[1], float(found[2])) if found else None
