"""Create and inspect the scratch file into which a composite source (an HLS playlist or numbered frames) is assembled.

The container is NUT, which stores packets unchanged and keeps exact timestamps. Its metadata tags record the *identity*
of the input files (their total size and checksum), and the *gaps* where a segment or a frame is missing. A
playlist with no break and no separate audio does not need this container: its segments are simply concatenated.
"""

import re
import textwrap
from collections.abc import Iterable
from fractions import Fraction
from pathlib import Path

import av

from faceloom.video.containers import open_footage

_IDENTITY_TAG = "faceloom_identity"
_GAPS_TAG_PREFIX = "faceloom_gaps_"
_NUT_MAGIC = b"nut/multimedia container"
_MAX_TAG_CHARS = 1000
"""The list of gaps is spread over tags of at most this length, because FFmpeg truncates longer ones."""


def create_scratch_container(
    target: Path, identity: str, gaps: Iterable[tuple[Fraction, Fraction]]
) -> av.container.OutputContainer:
    """Open an empty NUT container for writing, with tags that describe the composite source.

    Args:
        target: The file to write.
        identity: The ``size:crc32c`` of the input files, which :func:`read_identity` will return.
        gaps: For each gap, the times in seconds of the frames before and after it, which :func:`read_gaps` will return.
    """
    container = av.open(str(target.absolute()), "w", format="nut", container_options={"fflags": "+bitexact"})
    lines = textwrap.wrap(
        " ".join(f"{float(before_s):.9f},{float(after_s):.9f}" for before_s, after_s in gaps), _MAX_TAG_CHARS
    )
    container.metadata.update(
        {_IDENTITY_TAG: identity} | {f"{_GAPS_TAG_PREFIX}{number}": line for number, line in enumerate(lines)}
    )
    return container


def read_identity(path: str) -> str | None:
    """Return the ``size:crc32c`` of the files from which a local file was assembled.

    Unlike the assembled bytes, this does not depend on the version of FFmpeg. Returns None for any other file, which is
    identified by its own bytes.
    """
    with Path(path).open("rb") as file:
        if file.read(len(_NUT_MAGIC)) != _NUT_MAGIC:
            return None
    try:
        with open_footage(path, decode=False) as container:
            return container.metadata.get(_IDENTITY_TAG)
    except av.FFmpegError:
        return None


def read_gaps(container: av.container.InputContainer) -> list[tuple[float, float]]:
    """Return the times in seconds of the last frame before each gap and the first frame after it, in ascending order."""
    text = " ".join(line for key, line in container.metadata.items() if key.startswith(_GAPS_TAG_PREFIX))
    return sorted((float(before), float(after)) for before, after in re.findall(r"(\d+\.\d+),(\d+\.\d+)", text))
