"""Finds the faults of a video's audio, for the trainers that learn picture and voice together."""

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from faceloom.curation.footage._soundtrack.sound import list_audio_tracks
from faceloom.curation.footage.containers import open_footage
from faceloom.exports._checking.listening import measure_audio_levels
from faceloom.exports._targets.loader import AT_START, Loader
from faceloom.exports.rows import Fault

_SHORT_S = 0.025
"""So much may be missing at the end. musubi-tuner, which is the strictest, allows 800 samples at 32 kHz."""
_LATE_S = 0.04

VoiceFaultFinder = Callable[[Path, str, float], Iterable[Fault]]
"""Gives the faults of the voice in a file, which has this name in messages, in so many seconds."""


def find_audio_track_faults(
    video: Path, listed: Path | None, start_s: float, seconds: float, loader: Loader, of_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Faults of the audio that ``loader`` takes for ``seconds`` of a video whose first frame has the time ``start_s``.

    ``listed`` is the audio file that its row names. Raises the errors of :func:`measure_audio_levels`.
    """
    source = listed or video
    if listed is None:
        with open_footage(str(video)) as container:
            has_track = bool(list_audio_tracks(container))
        beside = _beside(video, loader)
        if beside[1:]:
            yield Fault(f"{' and '.join(path.name for path in beside)} lie beside it", AT_START, "keep one at most")
            return
        if beside and has_track:
            what = f"{beside[0].name} lies beside it"
            yield Fault(what, "takes that file instead of the video's own audio", "move it to another folder")
            return
        if not beside and not has_track:
            yield Fault("video has no audio", loader.mute, "add its audio, or remove the video")
            return
        source = beside[0] if beside else video
    heard = measure_audio_levels(source)
    name = "its audio" if source == video else source.name
    if source == video and loader.ignores_start and abs(late := heard.start_s - start_s) > _LATE_S:
        what = f"{name} begins {abs(late):.2f} s {'after' if late > 0 else 'before'} its frames"
        yield Fault(what, "begins both together, out of sync", "encode the video again, so that they begin together")
    elif heard.seconds < seconds - _SHORT_S:
        what = f"{name} lasts {heard.seconds:.2f} s, not {seconds:.2f}"
        yield Fault(what, loader.short_sound, "make it as long as the frames")
    if fault := heard.find_level_fault(name):
        yield fault
    else:
        yield from of_voice(source, name, seconds)


def _beside(video: Path, loader: Loader) -> list[Path]:
    """The audio files that have the video's name. Where case does not count, two spellings are one file."""
    spellings = (video.with_suffix(spelt) for ending in sorted(loader.sidecars) for spelt in (ending.upper(), ending))
    return list({path.stat().st_ino: path for path in spellings if path.is_file()}.values())
