"""Find the faults of a video's audio for ``--check``, for trainers that learn video and audio together.

The ``Loader`` describes the trainer: ``on_missing_audio`` and ``short_sound`` say what it does with missing and with
short audio, and ``ignores_start`` that it reads a track from its first sample, whenever the frames start. ``sidecars``
are the extensions of the audio files that it prefers to the video's own track, if they have the video's name.
"""

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from faceloom.exports.checks.audio_levels import measure_audio_levels
from faceloom.exports.targets.loader import AT_START, Loader
from faceloom.exports.targets.rows import Fault
from faceloom.video.audio.sound import list_audio_tracks
from faceloom.video.containers import open_footage

_MAX_MISSING_AUDIO_S = 0.025
"""How much audio may be missing at the end. musubi-tuner, which is the strictest, allows 800 samples at 32 kHz."""
_MAX_START_OFFSET_S = 0.04
"""How far the start of the audio may be from the first frame, for a trainer that ignores that offset."""

VoiceFaultFinder = Callable[[Path, str, float], Iterable[Fault]]
"""A function that returns the faults of the speech in a file, given its path, its name in messages, and the seconds to
examine.
"""


def find_audio_track_faults(
    video: Path,
    listed_audio: Path | None,
    start_s: float,
    seconds: float,
    loader: Loader,
    check_voice: VoiceFaultFinder,
) -> Iterator[Fault]:
    """Yield the faults of the audio that a trainer uses for a video.

    That is the file that the row names, or else an audio file with the video's name, or else the video's own track.

    Args:
        listed_audio: The audio file that the video's row names, if any.
        start_s: The time of the video's first frame.
        seconds: The duration of the video that is trained on.

    Raises:
        NotAFileError: If the audio file does not exist.
        UserError: If it has no audio that can be read.
    """
    source = listed_audio or video
    if listed_audio is None:
        with open_footage(str(video)) as container:
            has_track = bool(list_audio_tracks(container))
        sidecars = _find_sidecar_audio(video, loader)
        if sidecars[1:]:
            yield Fault(
                f"{' and '.join(path.name for path in sidecars)} are both next to it",
                AT_START,
                "keep at most one of them",
            )
            return
        if sidecars and has_track:
            problem = f"{sidecars[0].name} is next to it"
            yield Fault(problem, "uses that file instead of the video's own audio", "move it to another folder")
            return
        if not sidecars and not has_track:
            yield Fault("video has no audio", loader.on_missing_audio, "add its audio, or remove the video")
            return
        source = sidecars[0] if sidecars else video

    levels = measure_audio_levels(source)
    name = "its audio" if source == video else source.name
    if source == video and loader.ignores_start and abs(offset_s := levels.start_s - start_s) > _MAX_START_OFFSET_S:
        problem = f"{name} starts {abs(offset_s):.2f} s {'after' if offset_s > 0 else 'before'} its first frame"
        yield Fault(
            problem,
            "ignores the offset, so the audio is out of sync",
            "re-encode the video so that audio and frames start together",
        )
    elif levels.seconds < seconds - _MAX_MISSING_AUDIO_S:
        problem = f"{name} lasts {levels.seconds:.2f} s, but needs {seconds:.2f} s"
        yield Fault(problem, loader.short_sound, "make the audio as long as the video")
    if fault := levels.find_level_fault(name):
        yield fault
    else:
        yield from check_voice(source, name, seconds)


def _find_sidecar_audio(video: Path, loader: Loader) -> list[Path]:
    """Return the audio files with the video's name that the trainer would use, trying upper-case and lower-case
    extensions.

    On a case-insensitive file system, both spellings are the same file, which is returned once.
    """
    candidate_paths = (
        video.with_suffix(spelling)
        for extension in sorted(loader.sidecars)
        for spelling in (extension.upper(), extension)
    )
    return list({path.stat().st_ino: path for path in candidate_paths if path.is_file()}.values())
