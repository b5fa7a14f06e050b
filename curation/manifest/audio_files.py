"""Pair videos with separate audio files, using only their names.

Two files can belong together if their paths have the same *base*, which is what remains after removing the suffix and
one of these markers:

- A *format* id that yt-dlp leaves on streams that it has not merged, as in ``talk.f137.mp4`` and ``talk.f140.m4a``.
- A *role* word, as in ``talk_video.mp4`` and ``talk_audio.wav``.

No file is opened here. The worker that processes the video checks whether the two files fit.
"""

import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path, PurePosixPath

from faceloom.curation.manifest.entries import Entry, Ignored, LeftOut, Notice

# fmt: off
AUDIO_SUFFIXES = frozenset({
    ".aac", ".ac3", ".aif", ".aifc", ".aiff", ".amr", ".bwf", ".caf", ".eac3", ".flac", ".m4a", ".mka", ".mp2", ".mp3",
    ".oga", ".ogg", ".opus", ".w64", ".wav", ".weba", ".wma",
})
"""The suffixes of audio files, in lower case."""
# fmt: on

UNMERGED_SUFFIX_PATTERN = re.compile(r"\.f(\d[\w-]*|(?:hls|dash|http|audio|video)[^/]*)$")
"""Matches the format id, such as ``.f137``, that yt-dlp appends to the stem of a stream that is still to be merged."""
_AUDIO_FORMAT_PATTERN = re.compile(
    r"(139|14[01]|17[12]|23[34]|249|25[0168]|32[578]|338|380|599|600|77[34])(-.*)?|\d+a|.*audio.*"
)
"""Matches the format ids of audio-only streams: YouTube's numbers, and the markers that other sites use."""
_ROLE_PATTERN = re.compile(r"(?<![a-z])(video|audio)(?:[ _-]?only)?(?![a-z])")
"""Matches the word ``video`` or ``audio`` in a stem, optionally followed by ``only``."""
_SEPARATORS = " _-.()[]"
_MAX_NAMED_VIDEOS = 3
"""How many videos are named in the notice about ambiguous audio files."""


@dataclass(frozen=True, slots=True)
class _ParsedName:
    """A file's path, split into the parts that matter for pairing. The file name is case-folded.

    Attributes:
        stem: The file name without its suffix.
        base: The folder and the stem, without the format id or role word.
        format: yt-dlp's format id, or "".
        role: "video", "audio" or "". It is "" if the name has a format id.
    """

    stem: str
    base: str
    format: str
    role: str

    @classmethod
    def from_path(cls, path: str) -> "_ParsedName":
        """Parse a path whose parts are separated by slashes."""
        folder, _, name = unicodedata.normalize("NFC", path).rpartition("/")
        stem = base = (name.rpartition(".")[0] if "." in name else name).casefold()
        format_match = UNMERGED_SUFFIX_PATTERN.search(stem)
        role_match = None
        if format_match:
            base = stem[: format_match.start()]
        elif role_matches := [*_ROLE_PATTERN.finditer(stem)]:
            role_match = role_matches[-1]
            base = stem[: role_match.start()].rstrip(_SEPARATORS) + stem[role_match.end() :].strip(_SEPARATORS)
        return cls(
            stem, f"{folder}/{base}", format_match[1] if format_match else "", role_match[1] if role_match else ""
        )

    @property
    def is_audio_format(self) -> bool:
        """Whether the format id is that of an audio-only stream."""
        return bool(_AUDIO_FORMAT_PATTERN.fullmatch(self.format))

    @property
    def says_audio(self) -> bool:
        """Whether the format id or the role word marks the file as audio."""
        return self.is_audio_format or self.role == "audio"

    def likeness(self, other: "_ParsedName") -> int:
        """Score how well another name with the same base matches this one.

        Returns:
            2 if the stems are equal, 1 if both names have the same kind of marker (format id, role word or none), and 0
            otherwise.
        """
        has_same_markers = (bool(self.format), bool(self.role)) == (bool(other.format), bool(other.role))
        return 2 if self.stem == other.stem else int(has_same_markers)


@dataclass
class AudioFilePairs:
    """The result of :func:`pair_audio_files`.

    Attributes:
        audio: Maps each paired video to its audio file.
        ambiguous: Maps each video with several equally good audio files to those files. Such a video stays unpaired.
    """

    audio: dict[str, str] = field(default_factory=dict)
    ambiguous: dict[str, list[str]] = field(default_factory=dict)

    @property
    def audio_only_files(self) -> set[str]:
        """The paired audio files whose suffix or format id shows that they have no video stream.

        A role word is not enough, because ``talk_audio.mp4`` may also be a video with audio.
        """
        return {path for path in self.audio.values() if is_audio(path) or _ParsedName.from_path(path).is_audio_format}

    def adjust_report(self, passed_over: Iterable[LeftOut | Ignored]) -> Iterator[Entry]:
        """Yield a folder's report entries, with the paired audio files subtracted from the counts of ignored files.

        A notice follows if some videos have several possible audio files.

        Args:
            passed_over: The entries for the files that were left out or ignored.
        """
        paired_by_suffix = Counter(
            PurePosixPath(path).suffix.lower() for path in {*self.audio.values()} if is_audio(path)
        )
        for entry in passed_over:
            if not isinstance(entry, Ignored):
                yield entry
            elif entry.count > paired_by_suffix[entry.suffix]:
                yield replace(entry, count=entry.count - paired_by_suffix[entry.suffix])
        if self.ambiguous:
            examples = islice(self.ambiguous.items(), _MAX_NAMED_VIDEOS)
            examples_text = ", ".join(f"{video!r} ({' or '.join(map(repr, files))})" for video, files in examples)
            total_text = f", … {len(self.ambiguous)} in all" if len(self.ambiguous) > _MAX_NAMED_VIDEOS else ""
            yield Notice(
                f"several audio files could belong to {examples_text}{total_text}, so none is used; keep only one "
                "next to each video, or specify it in the column audio of a video list"
            )


def is_audio(name: str) -> bool:
    """Return whether a file name has an audio suffix, in any letter case."""
    return f".{name.rpartition('.')[2].lower()}" in AUDIO_SUFFIXES and "." in name


def is_named_after(audio_path: str, video_path: str) -> bool:
    """Return whether an audio file lies in a video's folder, with a name by which the two are paired."""
    return _ParsedName.from_path(audio_path).base == _ParsedName.from_path(video_path).base


def find_sidecar_audio(video: Path) -> tuple[str, ...]:
    """Return the names of the files in a video's folder that may hold its audio, or () if the folder cannot be listed."""
    base = _ParsedName.from_path(video.name).base
    try:
        names = [path.name for path in video.parent.iterdir() if _ParsedName.from_path(path.name).base == base]
    except OSError, NotImplementedError:  # A web server need not list its files.
        return ()
    return tuple(
        name
        for name in names
        if is_audio(name) or (name.lower().endswith((".webm", ".mp4")) and _is_marked_as_audio(name))
    )


def _is_marked_as_audio(path: str) -> bool:
    """Return whether the format id or the role word in a file's name marks it as audio."""
    # Parsing a name is slow and few names have such a marker, so test for substrings first.
    folded_path = path.casefold()
    return (".f" in folded_path or "audio" in folded_path) and _ParsedName.from_path(path).says_audio


def pair_audio_files(videos: Sequence[str], audio_files: Iterable[str]) -> AudioFilePairs:
    """Pair each video with the audio file whose name matches best, if there is exactly one.

    Args:
        videos: The relative paths of the videos. One whose name marks it as audio, such as ``talk.f251.webm``, is also
            a candidate audio file for the others.
        audio_files: The relative paths of the files with an audio suffix.
    """
    audio_by_base: defaultdict[str, list[tuple[str, _ParsedName]]] = defaultdict(list)
    marked_as_audio = {video for video in videos if _is_marked_as_audio(video)}
    for path in sorted({*audio_files, *marked_as_audio}):
        name = _ParsedName.from_path(path)
        audio_by_base[name.base].append((path, name))

    # Without any audio file, skip the loop, because parsing every video's name is slow.
    pairs = AudioFilePairs()
    for video in videos if audio_by_base else ():
        name = _ParsedName.from_path(video)

        # A video that is itself marked as audio can only be paired with an audio file of the same stem.
        scores = {
            path: name.likeness(audio_name)
            for path, audio_name in audio_by_base.get(name.base, ())
            if video not in marked_as_audio or (name.stem == audio_name.stem and is_audio(path))
        }
        best_score = max(scores.values(), default=0)
        best_files = [path for path, score in scores.items() if score == best_score]
        if len(best_files) == 1:
            pairs.audio[video] = best_files[0]
        elif best_files:
            pairs.ambiguous[video] = best_files
    return pairs
