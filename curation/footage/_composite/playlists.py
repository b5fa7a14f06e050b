"""Parses HLS playlists (RFC 8216). FFmpeg's own reader would follow them to any file or host."""

import os
import posixpath
import re
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import cache
from itertools import compress
from pathlib import Path
from urllib.parse import unquote

from faceloom.curation.footage._composite.reading import Unusable, is_file, read_ahead, read_file
from faceloom.storage.location import is_remote
from faceloom.storage.storage_errors import scrubbed

MAX_TEXT_BYTES = 16 << 20
MAX_SEGMENTS = 100_000
MAX_VARIANTS = 256
MAX_REPEATS = 100
MAX_SECONDS = 24 * 3600
_MAX_LETTERS = 4096
_ATTRIBUTE = re.compile(r'(?:^|,) ?([A-Za-z0-9-]+)=(?:"([^"]*)"|([^,]*))')
_ELSEWHERE = re.compile(r"/|\.\.(/|$)|[A-Za-z][A-Za-z0-9+.-]*:/|(?i:file|data|concat|crypto|subfile|pipe):")
_NO_PICTURES = (".aac", ".ac3", ".ec3", ".mp3", ".m4a", ".vtt", ".webvtt")
_AUDIO_CODECS = ("mp4a", "ac-3", "ec-3", "opus", "flac", "alac")


class NotVideo(Unusable):
    """A player's list of files, or a playlist of audio, subtitles or key frames."""


@dataclass(frozen=True, slots=True)
class FileExtent:
    """``size`` bytes of a file from ``start`` on, or all. ``name`` is relative to the folder of the source."""

    name: str
    start: int = 0
    size: int | None = None


@dataclass(frozen=True, slots=True)
class PlaylistSegment:
    """``media`` is None for a stated gap. ``period`` counts the discontinuities before it; each may start a new clock."""

    media: FileExtent | None
    header: FileExtent | None
    seconds: float
    period: int


@dataclass(frozen=True)
class PlaylistStream:
    """The segments to read, with ``audio`` if that has its own, and the names of the ``playlists`` that lead to them."""

    playlists: list[str]
    video: list[PlaylistSegment]
    audio: list[PlaylistSegment] = field(default_factory=list)

    @property
    def names(self) -> list[str]:
        """All its files, whether they are there or not."""
        extents = (extent for each in (*self.video, *self.audio) for extent in (each.header, each.media))
        return list(dict.fromkeys([*self.playlists, *(extent.name for extent in extents if extent)]))


class Playlist:
    """The playlist ``path``. ``has`` says whether a file below its folder exists; by default the storage is asked."""

    def __init__(self, path: Path, has: Callable[[str], bool] | None = None) -> None:
        self.folder = path.parent
        self._name = path.name
        self.has = cache(has or (lambda name: is_file(path.parent / name)))
        self.named: set[str] = set()
        """The files of all variants and renditions, after :meth:`choose_stream`."""
        self.lacks_audio = False
        """Whether the chosen variant names audio tracks, of which none can be read."""
        self._real_folder = None if is_remote(path) else os.path.realpath(self.folder)
        self._bytes_left = MAX_TEXT_BYTES

    def choose_stream(self) -> PlaylistStream:
        """Its segments; of a master playlist, the best variant that is there. Raises :class:`Unusable` and ``OSError``."""
        lines = self._read_lines(self._name)
        if any(tag == "#EXT-X-STREAM-INF" for tag, _ in lines):
            return self._choose_variant(lines)
        return PlaylistStream([self._name], _require_pictures(self._parse_segments(self._name, lines)))

    def has_segment_files(self, segment: PlaylistSegment) -> bool:
        """Whether the files of ``segment`` exist."""
        return bool(segment.media) and all(self.has(each.name) for each in (segment.header, segment.media) if each)

    def _choose_variant(self, lines: list[tuple[str, str]]) -> PlaylistStream:
        variants: list[tuple[dict[str, str], PlaylistStream]] = []
        renditions: list[tuple[dict[str, str], PlaylistStream]] = []
        faults: list[Unusable] = []
        entries = list(_parse_entries(lines))
        if len(entries) > MAX_VARIANTS:
            raise Unusable(f"has more than {MAX_VARIANTS} variants and audio tracks")
        for entry in entries:
            try:
                if "URI" not in entry:  # the audio is in the variant's own segments
                    renditions.append((entry, PlaylistStream([], [])))
                elif self.has(name := self._resolve(self._name, entry["URI"])):
                    segments = self._parse_segments(name, self._read_lines(name))
                    if "TYPE" in entry:
                        renditions.append((entry, PlaylistStream([name], [], segments)))
                    else:
                        variants.append(
                            (entry, PlaylistStream([name], _require_pictures(segments, entry.get("CODECS", ""))))
                        )
            except Unusable as fault:
                faults.append(fault)
        if not variants:
            faults.sort(key=lambda fault: isinstance(fault, NotVideo))
            raise faults[0] if faults else Unusable("names no variant that is in its folder; download one")
        best, video = self._choose_whole(sorted(variants, key=lambda each: _rank(each[0]), reverse=True))
        tracks = [each for each in renditions if each[0].get("GROUP-ID") == best.get("AUDIO")]
        tracks.sort(key=lambda each: each[0].get("DEFAULT") != "YES")
        self.lacks_audio = "AUDIO" in best and not tracks
        audio = tracks[0][1] if tracks else PlaylistStream([], [])
        return PlaylistStream([self._name, *video.playlists, *audio.playlists], video.video, audio.audio)

    def _choose_whole(
        self, variants: list[tuple[dict[str, str], PlaylistStream]]
    ) -> tuple[dict[str, str], PlaylistStream]:
        """The first that has nearly as much as the fullest. A player's cache holds a few segments of many variants."""
        if len(variants) == 1:
            return variants[0]
        seconds = []
        longest_s = max(sum(each.seconds for each in stream.video) for _, stream in variants)
        for _, stream in variants:
            there = read_ahead(self.folder, self.has_segment_files, stream.video)
            seconds.append(sum(each.seconds for each in compress(stream.video, there)))
            if seconds[-1] >= 0.9 * longest_s:
                break
        return variants[seconds.index(max(seconds))]

    def _read_lines(self, name: str) -> list[tuple[str, str]]:
        """Each tag with its value. The tag of a file's name is empty."""
        data = read_file(self.folder / name, most=MAX_TEXT_BYTES)
        self._bytes_left -= len(data)
        if self._bytes_left < 0:
            raise Unusable(f"has more than {MAX_TEXT_BYTES >> 20} MiB of playlists")
        is_wide = data.startswith((b"\xff\xfe", b"\xfe\xff"))  # as PowerShell saves text
        text = data.decode("utf-16" if is_wide else "utf-8-sig", "replace")
        if not re.search(r"(?i)#EXT-X-(TARGETDURATION|STREAM-INF|MEDIA-SEQUENCE|ENDLIST)", text):
            raise NotVideo("is not a video file but a playlist of separate files; list these themselves")
        lines = []
        for found in re.finditer(r"\S[^\r\n]*", text):
            tag, _, value = (line := found[0].rstrip()).partition(":")
            lines.append((tag.upper(), value.strip()) if line.startswith("#") else ("", line))
            if len(lines) > 5 * MAX_SEGMENTS:
                raise Unusable(f"has more than {5 * MAX_SEGMENTS} lines; split it")
        return lines

    def _parse_segments(self, name: str, lines: list[tuple[str, str]]) -> list[PlaylistSegment]:
        segments: list[PlaylistSegment] = []
        header = None
        period = 0
        end = 0
        stated: dict[str, str] = {}
        for tag, value in lines:
            _refuse_tag(tag, value)
            if tag == "#EXT-X-MAP":
                found = _parse_attributes(value)
                header = _parse_extent(self._resolve(name, found.get("URI", "")), found.get("BYTERANGE"), 0)
            elif tag == "#EXT-X-DISCONTINUITY":
                period += 1
            elif tag == "#EXT-X-DISCONTINUITY-SEQUENCE":
                period = int(_parse_number(value))
            elif tag:
                stated[tag] = value
            else:
                if len(segments) == MAX_SEGMENTS:
                    raise Unusable(f"has more than {MAX_SEGMENTS} segments; split it")
                media = _parse_extent(self._resolve(name, value), stated.get("#EXT-X-BYTERANGE"), end)
                if "#EXTINF" not in stated:
                    raise Unusable(f"states no duration for {value[:80]!r}; download it again")
                seconds = _parse_number(stated["#EXTINF"])
                segments.append(PlaylistSegment(None if "#EXT-X-GAP" in stated else media, header, seconds, period))
                end = media.start + (media.size or 0)
                stated = {}
        self.named.update(PlaylistStream([name], segments).names)
        self._check_segments(segments)
        return segments

    def _check_segments(self, segments: list[PlaylistSegment]) -> None:
        if sum(each.seconds for each in segments) > MAX_SECONDS:
            raise Unusable(f"is longer than {MAX_SECONDS // 3600} hours; split it")
        if max(Counter(each.media for each in segments if each.media).values(), default=0) > MAX_REPEATS:
            raise Unusable(f"repeats a segment more than {MAX_REPEATS} times")
        if not any(each.header is None or self.has(each.header.name) for each in segments) and segments:
            raise Unusable("lacks the file that its EXT-X-MAP names; download it")
        if not any(map(self.has_segment_files, segments)):
            raise Unusable("names no segment that is in its folder; download the segments")

    def _resolve(self, playlist: str, uri: str) -> str:
        """The file that ``uri`` means in ``playlist``. Only some tools decode names and drop queries when saving."""
        bare = re.split("[?#]", uri)[0]
        query = uri[len(bare) :].replace("/", "%2F")  # as wget saves it
        forms = dict.fromkeys(form.replace("\\", "/") for form in (unquote(bare), bare, bare + query))
        names = [posixpath.normpath(posixpath.join(posixpath.dirname(playlist), form)) for form in forms]
        is_absolute = any(_ELSEWHERE.match(form) and not form.startswith("..") for form in forms)
        # A web server would decode the name once more.
        decoded = (posixpath.normpath(unquote(name.partition("?")[0])) for name in names)
        if not is_absolute and len(uri) <= _MAX_LETTERS and not any(map(_ELSEWHERE.match, [*names, *decoded])):
            name = names[0] if len(names) == 1 else next(filter(self.has, names), names[0])
            if "\0" not in name and "::" not in name and not self._links_outside(name):
                return name
        raise Unusable(
            f"is a playlist that leads outside its folder, to {scrubbed(bare)[:80]!r}; put its files into that folder, and "
            "name them by relative paths"
        )

    def _links_outside(self, name: str) -> bool:
        real = self._real_folder
        return real is not None and not Path(os.path.realpath(self.folder / name)).is_relative_to(real)


def _require_pictures(segments: list[PlaylistSegment], codecs: str = "") -> list[PlaylistSegment]:
    is_audio = all(codec.strip().startswith(_AUDIO_CODECS) for codec in codecs.lower().split(","))
    if is_audio or all(each.media.name.lower().endswith(_NO_PICTURES) for each in segments if each.media):
        raise NotVideo("is a playlist of audio or subtitles; list its master playlist")
    return segments


def _refuse_tag(tag: str, value: str) -> None:
    if tag == "#EXT-X-KEY" and _parse_attributes(value).get("METHOD", "").upper() != "NONE":
        raise Unusable("is encrypted; save it without encryption")
    if tag == "#EXT-X-STREAM-INF":
        raise Unusable("names another master playlist, which HLS does not allow")
    if tag in ("#EXT-X-I-FRAMES-ONLY", "#EXT-X-IMAGES-ONLY"):
        raise NotVideo("is a playlist of previews; list its master playlist")


def _parse_entries(lines: list[tuple[str, str]]) -> Iterator[dict[str, str]]:
    """The attributes of a master playlist's variants and audio tracks. Only the tracks have a ``TYPE``."""
    variant: dict[str, str] = {}
    for tag, value in lines:
        if tag == "#EXT-X-STREAM-INF":
            variant = _parse_attributes(value)
        elif tag == "#EXT-X-MEDIA" and (track := _parse_attributes(value)).get("TYPE") == "AUDIO":
            yield track
        elif not tag:
            yield variant | {"URI": value}
            variant = {}


def _rank(variant: dict[str, str]) -> tuple[float, float]:
    return _parse_number(variant.get("RESOLUTION", "0")), _parse_number(variant.get("BANDWIDTH", "0"))


def _parse_attributes(text: str) -> dict[str, str]:
    return {key.upper(): quoted or bare.strip() for key, quoted, bare in _ATTRIBUTE.findall(text)}


def _parse_number(text: str) -> float:
    """The number that ``text`` begins with."""
    if (found := re.match(r"[0-9]{1,18}(\.[0-9]+)?|\.[0-9]+", text)) is None:
        raise Unusable(f"has {text[:40]!r} in place of a number; download it again")
    return float(found[0])


def _parse_extent(name: str, byte_range: str | None, end_before: int) -> FileExtent:
    if byte_range is None:
        return FileExtent(name)
    size, _, start = byte_range.partition("@")
    return FileExtent(name, int(_parse_number(start)) if start else end_before, int(_parse_number(size)))
