"""Finds the faults of a voice reference, and of the ``references`` in a row of musubi-tuner's list for MiniMax-H3."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.curation.footage.given_files import image_size
from faceloom.curation.footage.video import VideoError, skim
from faceloom.errors import UserError
from faceloom.exports._checking.listening import measure_audio_levels
from faceloom.exports._checking.tracks import VoiceFaultFinder
from faceloom.exports._targets.loader import AT_START
from faceloom.exports.rows import Fault

_MOST = {"image": 9, "video": 3, "audio": 3}
_MOST_IN_ALL = 12
_VIDEO_S = 2.0, 15.0
_LEAST_VOICE_S = 1.0
_LABELS = {"Picture": "image", "Video": "video", "Audio": "audio"}
_IGNORES = "learns to ignore the reference"


def find_voice_reference_faults(
    path: Path, name: str, video: Path | None, of_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Those of the voice in ``path`` for ``video``. Raises the errors of :func:`measure_audio_levels`."""
    heard = measure_audio_levels(path)
    if video is not None and video.exists() and path.samefile(video):
        yield Fault(f"{name} is the video itself", "learns to copy it", "take the voice from another clip")
    elif heard.seconds < _LEAST_VOICE_S:
        yield Fault(f"{name} lasts {heard.seconds:.2f} s", _IGNORES, "take a few seconds of speech")
    else:
        level = heard.find_level_fault(name)
        yield from (
            replace(each, effect=_IGNORES) for each in ([level] if level else of_voice(path, name, heard.seconds))
        )


def find_mixed_reference_fault(cells: Mapping[str, Any], name: str, first: dict[bool, str]) -> Iterator[Fault]:
    """The fault of a row that differs from the first in having references. ``first`` has the first row of each kind."""
    has = bool(cells.get("references"))
    first.setdefault(has, name)
    if has != next(iter(first)):
        what = f"has {'references' if has else 'no references'}, unlike {first[not has]}"
        yield Fault(what, f"{AT_START} with any --task", "give references to all rows, or to none")


def find_reference_list_faults(
    cells: Mapping[str, Any], folder: Path, video: Path | None, of_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Those of a row of the list in ``folder``, which its paths are relative to."""
    if not (references := cells.get("references")):
        return
    if not isinstance(references, list) or not all(map(_is_reference, references)):
        remedy = 'write [{"type": "image", "path": …}, …], with the types image, video or audio'
        yield Fault("references is not a list of types and paths", AT_START, remedy)
        return
    counts = Counter(each["type"] for each in references)
    if len(references) > _MOST_IN_ALL or any(counts[kind] > most for kind, most in _MOST.items()):
        limits = ", ".join(f"{most} of type {kind}" for kind, most in _MOST.items())
        yield Fault("has too many references", AT_START, f"keep at most {limits}, and {_MOST_IN_ALL} in all")
    if counts.keys() == {"audio"}:
        yield Fault("references has only audio", AT_START, "add an image of the person")
    counts["audio"] += counts["video"]  # its track may have a label
    for label, number in dict.fromkeys(re.findall(r"<(Picture|Video|Audio) (\d{1,3})>", str(cells.get("caption")))):
        if int(number) > counts[_LABELS[label]]:
            yield Fault(
                f"caption names <{label} {number}>, which references lacks", _IGNORES, "add it, or do not name it"
            )
    for number, each in enumerate(references, 1):
        name = f"reference {number}"
        try:
            yield from _of_file(each["type"], folder / each["path"], name, video, of_voice)
        except (VideoError, UserError, ValueError) as error:
            yield Fault(f"{name}: {str(error).rpartition(';')[0] or error}", AT_START, "restore the file, or remove it")


def _is_reference(each: object) -> bool:
    return isinstance(each, dict) and each.get("type") in tuple(_MOST) and isinstance(each.get("path"), str)


def _of_file(kind: str, path: Path, name: str, video: Path | None, of_voice: VoiceFaultFinder) -> Iterator[Fault]:
    if kind == "audio":
        yield from find_voice_reference_faults(path, name, video, of_voice)
    elif kind == "image":
        image_size(path)
    else:
        times_s = skim(str(path))[2]
        seconds = round(float(times_s[-1] - times_s[0]) * len(times_s) / max(len(times_s) - 1, 1), 2)
        if not _VIDEO_S[0] <= seconds <= _VIDEO_S[1]:
            yield Fault(f"{name} lasts {seconds:g} s", AT_START, "take a video of {:g} to {:g} s".format(*_VIDEO_S))
