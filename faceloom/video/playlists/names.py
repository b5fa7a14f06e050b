"""Recognise the paths of composite sources.

A manifest names an HLS playlist as ``talk.m3u8``, and numbered frames as ``folder/frame_{n}.png@25fps``.
"""

import re

FRAME_NUMBER_PLACEHOLDER = "{n}"
_IMAGE_SUFFIXES = (".png", ".jpg", ".jpeg", ".webp", ".bmp", ".tif", ".tiff")
_FRAME_SEQUENCE_PATH = re.compile(r"(.*\{n\}[^/]*)@([1-9][0-9]{0,3}(?:\.[0-9]+)?)fps", re.DOTALL)
"""Matches the path of numbered frames, and captures their pattern and their frame rate."""


def is_composite(path: str) -> bool:
    """Return whether a path names a playlist or a sequence of numbered frames."""
    return is_playlist(path) or split_fps_suffix(path) is not None


def is_playlist(name: str) -> bool:
    """Return whether a file name has the suffix of a playlist."""
    return name.lower().endswith((".m3u8", ".m3u"))


def has_image_suffix(name: str) -> bool:
    """Return whether a file name has one of the image suffixes that numbered frames may have."""
    return name.lower().endswith(_IMAGE_SUFFIXES)


def add_fps_suffix(pattern: str, fps: float) -> str:
    """Return the path that names a frame sequence, from its frame rate and its pattern, such as ``frame_{n}.png``."""
    return f"{pattern}@{fps:g}fps"


def split_fps_suffix(path: str) -> tuple[str, float] | None:
    """Split the path of a frame sequence into its pattern and its frame rate. Return None for any other path."""
    match = _FRAME_SEQUENCE_PATH.fullmatch(path) if path.endswith("fps") else None
    return (match[1], float(match[2])) if match else None
