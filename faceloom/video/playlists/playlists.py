"""Parse HLS playlists (RFC 8216), allowing only files inside the playlist's folder.

FFmpeg's own HLS reader is not used, because it would follow a playlist to any file or host.

A *media playlist* lists *segments*, the files that hold a few seconds each. A *master playlist* lists *variants*, which
are media playlists of the same video in different qualities, and *renditions*, of which only the separate audio tracks
are read here.
"""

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

from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.urls import is_remote
from faceloom.text.encoding import detect_encoding
from faceloom.video.playlists.file_reader import Unusable, is_file, read_ahead, read_file

MAX_TEXT_BYTES = 16 << 20
"""The limit on the total size of a playlist and the playlists that it names."""
MAX_SEGMENTS = 100_000
MAX_VARIANTS = 256
"""The limit on the number of variants and audio tracks in a master playlist."""
MAX_REPEATS = 100
"""The limit on how often a playlist may list the same segment."""
MAX_SECONDS = 24 * 3600
_MAX_URI_CHARS = 4096
_ATTRIBUTE = re.compile(r'(?:^|,) ?([A-Za-z0-9-]+)=(?:"([^"]*)"|([^,]*))')
_OUTSIDE_FOLDER = re.compile(r"/|\.\.(/|$)|[A-Za-z][A-Za-z0-9+.-]*:/|(?i:file|data|concat|crypto|subfile|pipe):")
"""Matches the start of a name that leads outside the folder: an absolute path, ``..``, a URL or an FFmpeg protocol."""
_NON_VIDEO_SUFFIXES = (".aac", ".ac3", ".ec3", ".mp3", ".m4a", ".vtt", ".webvtt")
_AUDIO_CODECS = ("mp4a", "ac-3", "ec-3", "opus", "flac", "alac")


class NotVideo(Unusable):
    """The playlist is not a video, but a player's list of separate files, or a playlist of audio, subtitles or previews."""


@dataclass(frozen=True, slots=True)
class FileExtent:
    """A file, or a byte range of it.

    Attributes:
        name: The file's path relative to the folder of the source.
        start: The offset of the first byte.
        size: The number of bytes, or None for the whole file.
    """

    name: str
    start: int = 0
    size: int | None = None


@dataclass(frozen=True, slots=True)
class PlaylistSegment:
    """One segment of a media playlist.

    Attributes:
        media: Where its data is, or None if the playlist marks it as a gap.
        header: Where its initialisation section (``EXT-X-MAP``) is, if it has one.
        seconds: Its duration according to the playlist.
        period: The number of discontinuities before it. Each may start a new clock.
    """

    media: FileExtent | None
    header: FileExtent | None
    seconds: float
    period: int


@dataclass(frozen=True)
class PlaylistStream:
    """The segments that make up one video.

    Attributes:
        playlists: The names of the playlists that lead to the segments.
        video: The video segments, which may also hold audio.
        audio: The segments of a separate audio track, if there is one.
    """

    playlists: list[str]
    video: list[PlaylistSegment]
    audio: list[PlaylistSegment] = field(default_factory=list)

    @property
    def names(self) -> list[str]:
        """The names of all its playlists, headers and segments, whether or not these files exist."""
        extents = (extent for segment in (*self.video, *self.audio) for extent in (segment.header, segment.media))
        return list(dict.fromkeys([*self.playlists, *(extent.name for extent in extents if extent)]))


class Playlist:
    """An HLS playlist, from which :meth:`choose_stream` selects the segments to read.

    Args:
        path: The playlist file.
        has_file: Returns whether a file exists, given its path relative to the playlist's folder. By default, the
            storage is queried.
    """

    def __init__(self, path: Path, has_file: Callable[[str], bool] | None = None) -> None:
        self.folder = path.parent
        self._name = path.name
        self.has = cache(has_file or (lambda name: is_file(path.parent / name)))
        """A cached function that returns whether a file exists, given its path relative to the playlist's folder."""
        self.named: set[str] = set()
        """The names of the files of all variants and audio tracks that :meth:`choose_stream` has parsed."""
        self.lacks_audio = False
        """Whether the chosen variant names audio tracks, but none of them can be read."""
        self._real_folder = None if is_remote(path) else os.path.realpath(self.folder)
        self._bytes_left = MAX_TEXT_BYTES

    def choose_stream(self) -> PlaylistStream:
        """Return the playlist's segments or, for a master playlist, those of the best variant whose files exist.

        Raises:
            Unusable: If the playlist is malformed, unsafe, too large or not a video, or if its segments are missing.
            OSError: If a playlist file cannot be read.
        """
        lines = self._read_lines(self._name)
        if any(tag == "#EXT-X-STREAM-INF" for tag, _ in lines):
            return self._choose_variant(lines)
        return PlaylistStream([self._name], _require_video(self._parse_segments(self._name, lines)))

    def has_segment_files(self, segment: PlaylistSegment) -> bool:
        """Return whether a segment's media file and header exist. A segment that is marked as a gap has none."""
        return bool(segment.media) and all(
            self.has(extent.name) for extent in (segment.header, segment.media) if extent
        )

    def _choose_variant(self, lines: list[tuple[str, str]]) -> PlaylistStream:
        """Choose a variant from the lines of a master playlist, and combine it with its default audio track.

        Variants are preferred by their width, and then by their bandwidth, provided that their segments exist.
        """
        variants: list[tuple[dict[str, str], PlaylistStream]] = []
        renditions: list[tuple[dict[str, str], PlaylistStream]] = []
        errors: list[Unusable] = []
        entries = list(_parse_entries(lines))
        if len(entries) > MAX_VARIANTS:
            raise Unusable(f"has more than {MAX_VARIANTS} variants and audio tracks")

        # Parse each entry whose playlist exists. Audio tracks have a `TYPE`, and variants do not. A faulty entry is
        # skipped, and its error is raised only if no variant remains.
        for entry in entries:
            try:
                if "URI" not in entry:  # the audio is in the variant's own segments
                    renditions.append((entry, PlaylistStream([], [])))
                elif self.has(name := self._resolve_uri(self._name, entry["URI"])):
                    segments = self._parse_segments(name, self._read_lines(name))
                    if "TYPE" in entry:
                        renditions.append((entry, PlaylistStream([name], [], segments)))
                    else:
                        variants.append(
                            (entry, PlaylistStream([name], _require_video(segments, entry.get("CODECS", ""))))
                        )
            except Unusable as error:
                errors.append(error)

        # Report a real error in preference to the finding that an entry is not a video.
        if not variants:
            errors.sort(key=lambda error: isinstance(error, NotVideo))
            raise errors[0] if errors else Unusable("refers to no variant that exists in its folder; download one")
        best_attributes, video_stream = self._choose_complete_variant(
            sorted(variants, key=lambda variant: _rank_variant(variant[0]), reverse=True)
        )

        # A variant's `AUDIO` attribute names the group of its audio tracks. Prefer the one that is marked as the
        # default.
        audio_tracks = [
            rendition for rendition in renditions if rendition[0].get("GROUP-ID") == best_attributes.get("AUDIO")
        ]
        audio_tracks.sort(key=lambda rendition: rendition[0].get("DEFAULT") != "YES")
        self.lacks_audio = "AUDIO" in best_attributes and not audio_tracks
        audio_stream = audio_tracks[0][1] if audio_tracks else PlaylistStream([], [])
        return PlaylistStream(
            [self._name, *video_stream.playlists, *audio_stream.playlists], video_stream.video, audio_stream.audio
        )

    def _choose_complete_variant(
        self, variants: list[tuple[dict[str, str], PlaylistStream]]
    ) -> tuple[dict[str, str], PlaylistStream]:
        """Return the first variant whose existing segments cover 90% of the longest playlist, or else the most complete
        one.

        This matters for a player's cache, which holds a few segments of many variants.

        Args:
            variants: The attributes and the segments of each variant, best first.
        """
        if len(variants) == 1:
            return variants[0]
        available_s = []
        longest_s = max(sum(segment.seconds for segment in stream.video) for _, stream in variants)
        for _, stream in variants:
            is_present = read_ahead(self.folder, self.has_segment_files, stream.video)
            available_s.append(sum(segment.seconds for segment in compress(stream.video, is_present)))
            if available_s[-1] >= 0.9 * longest_s:
                break
        return variants[available_s.index(max(available_s))]

    def _read_lines(self, name: str) -> list[tuple[str, str]]:
        """Read a playlist file, and return ``(tag, value)`` for each non-empty line. A line that names a file has an
        empty tag.

        Raises:
            NotVideo: If the file is missing or lacks the tags of an HLS playlist.
            Unusable: If it has too many lines, or if the playlists read so far exceed :data:`MAX_TEXT_BYTES`.
        """
        data = read_file(self.folder / name, max_bytes=MAX_TEXT_BYTES)
        self._bytes_left -= len(data)
        if self._bytes_left < 0:
            raise Unusable(f"has more than {MAX_TEXT_BYTES >> 20} MiB of playlists")
        text = data.decode(detect_encoding(data), "replace")
        if not re.search(r"(?i)#EXT-X-(TARGETDURATION|STREAM-INF|MEDIA-SEQUENCE|ENDLIST)", text):
            raise NotVideo("is not a video file but a playlist of separate files; list those files instead")
        lines = []
        for match in re.finditer(r"\S[^\r\n]*", text):
            tag, _, value = (line := match[0].rstrip()).partition(":")
            lines.append((tag.upper(), value.strip()) if line.startswith("#") else ("", line))
            if len(lines) > 5 * MAX_SEGMENTS:
                raise Unusable(f"has more than {5 * MAX_SEGMENTS} lines; split it")
        return lines

    def _parse_segments(self, name: str, lines: list[tuple[str, str]]) -> list[PlaylistSegment]:
        """Parse and check the segments in the lines of the media playlist ``name``, and add its files to :attr:`named`."""
        segments: list[PlaylistSegment] = []
        header = None
        period = 0
        previous_end_byte = 0
        segment_tags: dict[str, str] = {}
        for tag, value in lines:
            _check_tag(tag, value)
            if tag == "#EXT-X-MAP":
                attributes = _parse_attributes(value)
                header = _parse_extent(
                    self._resolve_uri(name, attributes.get("URI", "")), attributes.get("BYTERANGE"), 0
                )
            elif tag == "#EXT-X-DISCONTINUITY":
                period += 1
            elif tag == "#EXT-X-DISCONTINUITY-SEQUENCE":
                period = int(_parse_number(value))
            elif tag:
                segment_tags[tag] = value
            else:
                if len(segments) == MAX_SEGMENTS:
                    raise Unusable(f"has more than {MAX_SEGMENTS} segments; split it")
                media = _parse_extent(
                    self._resolve_uri(name, value), segment_tags.get("#EXT-X-BYTERANGE"), previous_end_byte
                )
                if "#EXTINF" not in segment_tags:
                    raise Unusable(f"states no duration for {value[:80]!r}; download it again")
                seconds = _parse_number(segment_tags["#EXTINF"])
                segments.append(
                    PlaylistSegment(None if "#EXT-X-GAP" in segment_tags else media, header, seconds, period)
                )
                previous_end_byte = media.start + (media.size or 0)
                segment_tags = {}
        self.named.update(PlaylistStream([name], segments).names)
        self._check_segments(segments)
        return segments

    def _check_segments(self, segments: list[PlaylistSegment]) -> None:
        """Raise :class:`Unusable` if the segments are too long in total or repeat too often, or if none of them has its
        files.
        """
        if sum(segment.seconds for segment in segments) > MAX_SECONDS:
            raise Unusable(f"is longer than {MAX_SECONDS // 3600} hours; split it")
        if max(Counter(segment.media for segment in segments if segment.media).values(), default=0) > MAX_REPEATS:
            raise Unusable(f"repeats a segment more than {MAX_REPEATS} times")
        if not any(segment.header is None or self.has(segment.header.name) for segment in segments) and segments:
            raise Unusable("is missing the file that its EXT-X-MAP refers to; download it")
        if not any(map(self.has_segment_files, segments)):
            raise Unusable("refers to no segment that exists in its folder; download the segments")

    def _resolve_uri(self, playlist_name: str, uri: str) -> str:
        """Return the file that a URI in a playlist refers to, relative to the source's folder.

        Only some download tools decode names and drop queries when saving, so several spellings are tried.

        Raises:
            Unusable: If the URI leads outside the folder.
        """
        bare_uri = re.split("[?#]", uri)[0]
        query = uri[len(bare_uri) :].replace("/", "%2F")  # as wget saves it
        spellings = dict.fromkeys(
            spelling.replace("\\", "/") for spelling in (unquote(bare_uri), bare_uri, bare_uri + query)
        )
        names = [
            posixpath.normpath(posixpath.join(posixpath.dirname(playlist_name), spelling)) for spelling in spellings
        ]

        # A leading `..` is allowed here, because a playlist in a subfolder may point to a sibling. It is checked below,
        # once the name has been joined and normalised.
        is_absolute = any(_OUTSIDE_FOLDER.match(spelling) and not spelling.startswith("..") for spelling in spellings)
        # A web server would decode the name once more, so that form must stay inside the folder too.
        decoded_names = (posixpath.normpath(unquote(name.partition("?")[0])) for name in names)
        if (
            not is_absolute
            and len(uri) <= _MAX_URI_CHARS
            and not any(map(_OUTSIDE_FOLDER.match, [*names, *decoded_names]))
        ):
            name = names[0] if len(names) == 1 else next(filter(self.has, names), names[0])

            # fsspec would read `::` as a chain of URLs.
            if "\0" not in name and "::" not in name and not self._links_outside(name):
                return name
        raise Unusable(
            f"is a playlist that refers to a file outside its folder, {scrubbed(bare_uri)[:80]!r}; put its files into "
            "that folder, and refer to them by relative paths"
        )

    def _links_outside(self, name: str) -> bool:
        """Return whether a local file lies outside the playlist's folder once symbolic links are resolved."""
        real_folder = self._real_folder
        return real_folder is not None and not Path(os.path.realpath(self.folder / name)).is_relative_to(real_folder)


def _require_video(segments: list[PlaylistSegment], codecs: str = "") -> list[PlaylistSegment]:
    """Return the segments unchanged, or raise :class:`NotVideo` if their codecs or file suffixes show that they hold no
    video.
    """
    is_audio = all(codec.strip().startswith(_AUDIO_CODECS) for codec in codecs.lower().split(","))
    if is_audio or all(
        segment.media.name.lower().endswith(_NON_VIDEO_SUFFIXES) for segment in segments if segment.media
    ):
        raise NotVideo("is a playlist of audio or subtitles; list its master playlist")
    return segments


def _check_tag(tag: str, value: str) -> None:
    """Raise :class:`Unusable` if a tag of a media playlist marks it as encrypted, as a master playlist, or as previews."""
    if tag == "#EXT-X-KEY" and _parse_attributes(value).get("METHOD", "").upper() != "NONE":
        raise Unusable("is encrypted; save it without encryption")
    if tag == "#EXT-X-STREAM-INF":
        raise Unusable("refers to another master playlist, which HLS does not allow")
    if tag in ("#EXT-X-I-FRAMES-ONLY", "#EXT-X-IMAGES-ONLY"):
        raise NotVideo("is a playlist of previews; list its master playlist")


def _parse_entries(lines: list[tuple[str, str]]) -> Iterator[dict[str, str]]:
    """Yield the attributes of a master playlist's variants and audio tracks. Only the tracks have a ``TYPE``."""
    variant: dict[str, str] = {}
    for tag, value in lines:
        if tag == "#EXT-X-STREAM-INF":
            variant = _parse_attributes(value)
        elif tag == "#EXT-X-MEDIA" and (track := _parse_attributes(value)).get("TYPE") == "AUDIO":
            yield track
        elif not tag:
            yield variant | {"URI": value}
            variant = {}


def _rank_variant(variant: dict[str, str]) -> tuple[float, float]:
    """Return the key by which variants are ranked: their width in pixels, and then their bandwidth."""
    return _parse_number(variant.get("RESOLUTION", "0")), _parse_number(variant.get("BANDWIDTH", "0"))


def _parse_attributes(text: str) -> dict[str, str]:
    """Parse a tag's attribute list into a dict with upper-case keys and unquoted values."""
    return {key.upper(): quoted or bare.strip() for key, quoted, bare in _ATTRIBUTE.findall(text)}


def _parse_number(text: str) -> float:
    """Return the number with which a text begins, or raise :class:`Unusable` if there is none."""
    if (match := re.match(r"[0-9]{1,18}(\.[0-9]+)?|\.[0-9]+", text)) is None:
        raise Unusable(f"has {text[:40]!r} where a number is expected; download it again")
    return float(match[0])


def _parse_extent(name: str, byte_range: str | None, previous_end_byte: int) -> FileExtent:
    """Return the part of a file that a byte range, ``size[@start]``, selects, or the whole file if there is no range.

    A range without a start begins at ``previous_end_byte``.
    """
    if byte_range is None:
        return FileExtent(name)
    size, _, start = byte_range.partition("@")
    return FileExtent(name, int(_parse_number(start)) if start else previous_end_byte, int(_parse_number(size)))
