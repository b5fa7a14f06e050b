"""Finds the audio file of each video by their names. No file is opened: the worker checks whether the two fit."""

import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path, PurePosixPath

from faceloom.curation.manifest.adapters.entries import Entry, Ignored, LeftOut, Notice

# fmt: off
AUDIO_SUFFIXES = frozenset({
    ".aac", ".ac3", ".aif", ".aifc", ".aiff", ".amr", ".bwf", ".caf", ".eac3", ".flac", ".m4a", ".mka", ".mp2", ".mp3",
    ".oga", ".ogg", ".opus", ".w64", ".wav", ".weba", ".wma",
})
# fmt: on

UNMERGED_SUFFIX_PATTERN = re.compile(r"\.f(\d[\w-]*|(?:hls|dash|http|audio|video)[^/]*)$")
"""What yt-dlp puts before the suffix of a part that is still to be merged."""
# YouTube's numbers for formats without pictures, and how other sites mark theirs.
_AUDIO_FORMAT = re.compile(
    r"(139|14[01]|17[12]|23[34]|249|25[0168]|32[578]|338|380|599|600|77[34])(-.*)?|\d+a|.*audio.*"
)
_ROLE = re.compile(r"(?<![a-z])(video|audio)(?:[ _-]?only)?(?![a-z])")
_SEPARATORS = " _-.()[]"
_NAMED = 3


@dataclass(frozen=True, slots=True)
class _Name:
    """A path in lower case: its ``stem``, and the ``base`` that is left without ``format`` and ``role``."""

    stem: str
    base: str
    format: str
    role: str

    @classmethod
    def from_path(cls, path: str) -> "_Name":
        folder, _, name = unicodedata.normalize("NFC", path).rpartition("/")
        stem = base = (name.rpartition(".")[0] if "." in name else name).casefold()
        format_ = UNMERGED_SUFFIX_PATTERN.search(stem)
        role = None
        if format_:
            base = stem[: format_.start()]
        elif roles := [*_ROLE.finditer(stem)]:
            role = roles[-1]
            base = stem[: role.start()].rstrip(_SEPARATORS) + stem[role.end() :].strip(_SEPARATORS)
        return cls(stem, f"{folder}/{base}", format_[1] if format_ else "", role[1] if role else "")

    @property
    def is_audio_format(self) -> bool:
        return bool(_AUDIO_FORMAT.fullmatch(self.format))

    @property
    def says_audio(self) -> bool:
        return self.is_audio_format or self.role == "audio"

    def likeness(self, other: "_Name") -> int:
        """Of two names with one base: 2 for the same stem, 1 if they are marked in the same way."""
        alike = (bool(self.format), bool(self.role)) == (bool(other.format), bool(other.role))
        return 2 if self.stem == other.stem else int(alike)


@dataclass
class AudioFilePairs:
    """The ``audio`` file of each video that has one, and the files of those that have ``several``."""

    audio: dict[str, str] = field(default_factory=dict)
    several: dict[str, list[str]] = field(default_factory=dict)

    @property
    def audio_only_files(self) -> set[str]:
        """The paired files that surely have no pictures. ``talk_audio.mp4`` may also be a video with audio."""
        return {path for path in self.audio.values() if is_audio(path) or _Name.from_path(path).is_audio_format}

    def adjust_report(self, passed_over: Iterable[LeftOut | Ignored]) -> Iterator[Entry]:
        """``passed_over`` without the files that are paired, and a notice about the videos with several."""
        used = Counter(PurePosixPath(path).suffix.lower() for path in {*self.audio.values()} if is_audio(path))
        for entry in passed_over:
            if not isinstance(entry, Ignored):
                yield entry
            elif entry.count > used[entry.suffix]:
                yield replace(entry, count=entry.count - used[entry.suffix])
        if self.several:
            first = islice(self.several.items(), _NAMED)
            named = ", ".join(f"{video!r} ({' or '.join(map(repr, files))})" for video, files in first)
            more = f", … {len(self.several)} in all" if len(self.several) > _NAMED else ""
            yield Notice(
                f"several audio files could belong to {named}{more}, so none is used; keep one beside each video, or "
                "name it in the column audio of a list"
            )


def is_audio(name: str) -> bool:
    """Whether the suffix is one of audio files."""
    return f".{name.rpartition('.')[2].lower()}" in AUDIO_SUFFIXES and "." in name


def find_sidecar_audio(video: Path) -> tuple[str, ...]:
    """The names of the files in the folder of ``video`` that may be its audio; none if that cannot be listed."""
    base = _Name.from_path(video.name).base
    try:
        names = [path.name for path in video.parent.iterdir() if _Name.from_path(path.name).base == base]
    except (OSError, NotImplementedError):  # a web server need not list its files
        return ()
    return tuple(
        name for name in names if is_audio(name) or (name.lower().endswith((".webm", ".mp4")) and _says_audio(name))
    )


def _says_audio(path: str) -> bool:
    folded = path.casefold()  # few names have a format or this role, and taking one apart is slow
    return (".f" in folded or "audio" in folded) and _Name.from_path(path).says_audio


def pair_audio_files(videos: Sequence[str], audio_files: Iterable[str]) -> AudioFilePairs:
    """The pairs among these relative paths. A file with the suffix of a video is audio if the rest of its name says so."""
    by_base: defaultdict[str, list[tuple[str, _Name]]] = defaultdict(list)
    marked = {video for video in videos if _says_audio(video)}
    for path in sorted({*audio_files, *marked}):
        name = _Name.from_path(path)
        by_base[name.base].append((path, name))
    pairs = AudioFilePairs()
    for video in videos if by_base else ():
        name = _Name.from_path(video)
        found = {
            path: name.likeness(other)
            for path, other in by_base.get(name.base, ())
            if video not in marked or (name.stem == other.stem and is_audio(path))
        }
        best = max(found.values(), default=0)
        files = [path for path, likeness in found.items() if likeness == best]
        if len(files) == 1:
            pairs.audio[video] = files[0]
        elif files:
            pairs.several[video] = files
    return pairs
