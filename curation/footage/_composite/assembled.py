"""The scratch file that a composite source becomes. Its tags say what it was made of, and where something is missing.

The container is NUT, which takes packets as they are and keeps exact times.
"""

import re
import textwrap
from collections.abc import Iterable
from fractions import Fraction
from pathlib import Path

import av

from faceloom.curation.footage.containers import open_footage

_IDENTITY = "faceloom_identity"
_GAPS = "faceloom_gaps_"
_MAGIC = b"nut/multimedia container"
_TAG_LETTERS = 1000  # FFmpeg cuts off longer tags


def create_scratch_container(
    target: Path, identity: str, gaps: Iterable[tuple[Fraction, Fraction]]
) -> av.container.OutputContainer:
    """An empty container in ``target``, with what :func:`read_identity` and :func:`read_gaps` will return."""
    container = av.open(str(target.absolute()), "w", format="nut", container_options={"fflags": "+bitexact"})
    lines = textwrap.wrap(" ".join(f"{float(before):.9f},{float(after):.9f}" for before, after in gaps), _TAG_LETTERS)
    container.metadata.update({_IDENTITY: identity} | {f"{_GAPS}{number}": line for number, line in enumerate(lines)})
    return container


def read_identity(path: str) -> str | None:
    """``size:crc32c`` of what the local file was made of, whichever FFmpeg wrote it. None if its own bytes count."""
    with Path(path).open("rb") as file:
        if file.read(len(_MAGIC)) != _MAGIC:
            return None
    try:
        with open_footage(path, decode=False) as container:
            return container.metadata.get(_IDENTITY)
    except av.FFmpegError:
        return None


def read_gaps(container: av.container.InputContainer) -> list[tuple[float, float]]:
    """For each gap, the times in seconds of the last frame before it and of the first behind it."""
    text = " ".join(line for key, line in container.metadata.items() if key.startswith(_GAPS))
    return sorted((float(before), float(after)) for before, after in re.findall(r"(\d+\.\d+),(\d+\.\d+)", text))
