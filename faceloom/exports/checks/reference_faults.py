"""Find faults in a clip's references for ``--check``: in a voice reference, and in the ``references`` column of
musubi-tuner's list for MiniMax-H3.

The parameter ``check_voice`` is a function that finds the faults of the speech in an audio file.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.exports.checks.audio_levels import measure_audio_levels
from faceloom.exports.checks.tracks import VoiceFaultFinder
from faceloom.exports.targets.loader import AT_START
from faceloom.exports.targets.rows import Fault
from faceloom.video.errors import VideoError
from faceloom.video.files.given_files import image_size
from faceloom.video.probe import skim

_MAX_REFERENCES_BY_TYPE = {"image": 9, "video": 3, "audio": 3}
_MAX_REFERENCES = 12
_VIDEO_RANGE_S = 2.0, 15.0
"""The minimum and the maximum duration of a reference video."""
_MIN_VOICE_S = 1.0
_TYPE_BY_LABEL = {"Picture": "image", "Video": "video", "Audio": "audio"}
"""Maps the word by which a prompt refers to a reference, as in ``<Picture 1>``, to the reference's type."""
_IGNORES_REFERENCE_EFFECT = "learns to ignore the reference"


def find_voice_reference_faults(
    path: Path, name: str, video: Path | None, check_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Yield the faults of a voice reference.

    Args:
        path: The audio file.
        name: What messages call the file.
        video: The clip that the reference belongs to, if it is known.

    Raises:
        NotAFileError: If the file does not exist.
        UserError: If it has no audio that can be read.
    """
    levels = measure_audio_levels(path)
    if video is not None and video.exists() and path.samefile(video):
        yield Fault(f"{name} is the video itself", "learns to copy it", "use a voice from another clip")
    elif levels.seconds < _MIN_VOICE_S:
        yield Fault(
            f"{name} lasts only {levels.seconds:.2f} s", _IGNORES_REFERENCE_EFFECT, "use a few seconds of speech"
        )
    else:
        level_fault = levels.find_level_fault(name)
        yield from (
            replace(fault, effect=_IGNORES_REFERENCE_EFFECT)
            for fault in ([level_fault] if level_fault else check_voice(path, name, levels.seconds))
        )


def find_mixed_reference_fault(
    cells: Mapping[str, Any], name: str, first_row_names: dict[bool, str]
) -> Iterator[Fault]:
    """Yield a fault if this row has references and the first row has none, or the other way round.

    Args:
        name: What messages call this row.
        first_row_names: The name of the first row with references (True) and of the first without (False). Pass the
            same dictionary for all rows; this function fills it.
    """
    has_references = bool(cells.get("references"))
    first_row_names.setdefault(has_references, name)
    if has_references != next(iter(first_row_names)):
        problem = (
            f"has {'references' if has_references else 'no references'}, unlike {first_row_names[not has_references]}"
        )
        yield Fault(problem, f"{AT_START} with any --task", "add references to all rows, or remove them from all")


def find_reference_list_faults(
    cells: Mapping[str, Any], folder: Path, video: Path | None, check_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Yield the faults of a row's ``references``, and of the mentions of them in its caption.

    Args:
        folder: The list's folder, to which the references' paths are relative.
        video: The row's video, if it is known.
    """
    if not (references := cells.get("references")):
        return
    if not isinstance(references, list) or not all(map(_is_reference, references)):
        remedy = 'write [{"type": "image", "path": …}, …], with the types image, video or audio'
        yield Fault("references is not a list of types and paths", AT_START, remedy)
        return

    counts = Counter(reference["type"] for reference in references)
    if len(references) > _MAX_REFERENCES or any(
        counts[kind] > limit for kind, limit in _MAX_REFERENCES_BY_TYPE.items()
    ):
        limits = ", ".join(f"{limit} of type {kind}" for kind, limit in _MAX_REFERENCES_BY_TYPE.items())
        yield Fault("has too many references", AT_START, f"keep at most {limits}, and {_MAX_REFERENCES} in total")
    if counts.keys() == {"audio"}:
        yield Fault("references has only audio", AT_START, "add an image of the person")

    counts["audio"] += counts["video"]  # A video's audio track may have an <Audio> label too.
    for label, number in dict.fromkeys(re.findall(r"<(Picture|Video|Audio) (\d{1,3})>", str(cells.get("caption")))):
        if int(number) > counts[_TYPE_BY_LABEL[label]]:
            yield Fault(
                f"caption mentions <{label} {number}>, which is not in references",
                _IGNORES_REFERENCE_EFFECT,
                "add that reference, or remove the mention",
            )

    # An error's message may end with its own remedy after a semicolon, which the fault replaces.
    for number, reference in enumerate(references, 1):
        name = f"reference {number}"
        try:
            yield from _find_file_faults(reference["type"], folder / reference["path"], name, video, check_voice)
        except (VideoError, UserError, ValueError) as error:
            yield Fault(f"{name}: {str(error).rpartition(';')[0] or error}", AT_START, "restore the file, or remove it")


def _is_reference(item: object) -> bool:
    """Return whether an item of ``references`` is a dictionary with a known ``type`` and a ``path``."""
    return (
        isinstance(item, dict)
        and item.get("type") in tuple(_MAX_REFERENCES_BY_TYPE)
        and isinstance(item.get("path"), str)
    )


def _find_file_faults(
    kind: str, path: Path, name: str, video: Path | None, check_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Yield the faults of one reference file. An unreadable file raises an error, which the caller turns into a fault."""
    if kind == "audio":
        yield from find_voice_reference_faults(path, name, video, check_voice)
    elif kind == "image":
        # This only checks that the image can be read.
        image_size(path)
    else:
        # `skim` gives the frame times without decoding. The duration includes that of the last frame.
        times_s = skim(str(path))[2]
        seconds = round(float(times_s[-1] - times_s[0]) * len(times_s) / max(len(times_s) - 1, 1), 2)
        if not _VIDEO_RANGE_S[0] <= seconds <= _VIDEO_RANGE_S[1]:
            yield Fault(
                f"{name} lasts {seconds:g} s", AT_START, "use a video of {:g} to {:g} s".format(*_VIDEO_RANGE_S)
            )
