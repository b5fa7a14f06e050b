"""Make a video's source available as a local file, and detect whether it changes while it is read.

A local file is used in place. Remote files and members of archives are copied, and the files of a playlist or a series
of numbered frames are joined into one copy. A copy is kept only while it is needed.
"""

import hashlib
import os
import re
import stat
from contextlib import closing, suppress
from dataclasses import replace
from functools import lru_cache, partial
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import google_crc32c

from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.audio_files import is_named_after
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.folders.unsuffixed import read_head
from faceloom.runtime.failures import machine_is_at_fault
from faceloom.runtime.tasks import is_connected
from faceloom.shards.format.photos import is_photo
from faceloom.storage.archives.entries import ArchiveError
from faceloom.storage.file_kinds import VIDEO_HEADER_PATTERN, explain_placeholder_file
from faceloom.storage.location import location
from faceloom.storage.node_cache import PART_SUFFIX
from faceloom.storage.source_cache import SourceCache
from faceloom.storage.storage_errors import TooLarge, scrubbed
from faceloom.storage.transfers import Attempts, StorageConfig, download
from faceloom.storage.urls import is_remote, is_url
from faceloom.video.audio.audio_file import with_audio_file
from faceloom.video.errors import (
    FetchError,
    NotAFileError,
    SourceChangedError,
    TooLargeError,
    UnpairedError,
    UnreadableVideoError,
    VideoError,
)
from faceloom.video.photo_file import probe_photo
from faceloom.video.playlists.names import is_composite
from faceloom.video.playlists.scratch_container import read_identity
from faceloom.video.playlists.sources import assemble_composite
from faceloom.video.probe import Probe, probe

_SAFE_SUFFIX_PATTERN = re.compile(r"\.[A-Za-z0-9]{1,8}")
_READ_CHUNK_BYTES = 1 << 20
RESTORE = "restore that file, or run the build again"
"""The advice that ends the message about a source that is no longer the curated file."""


class _FileVersion(NamedTuple):
    """The file system's metadata of a file, which changes whenever its bytes do.

    Attributes:
        written_ns: The modification time (mtime).
        touched_ns: The status change time (ctime), or 0 for a read-only file.
    """

    path: str
    size: int
    written_ns: int
    inode: int
    touched_ns: int


class LocalSource:
    """A video's source as a file on this machine, which is fetched on demand.

    The workers of a run on one node share a copy. :meth:`close` removes it, unless another worker still needs it. The
    copy of a killed worker is removed by the next worker.
    """

    def __init__(self, clip: Clip, config: StorageConfig) -> None:
        self.clip = clip

        self.attempts = Attempts(config)
        self._cache: SourceCache | None = None
        self.copy: Path | None = None
        self._error: Exception | None = None
        self._version_and_checksum: tuple[_FileVersion, str] | None = None
        """The state of the file at the last call of :meth:`read_checksum`."""

    @property
    def retries(self) -> int:
        """How often fetching the file was retried."""
        return self.attempts.retries

    def path(self, clock: StepClock) -> str:
        """Return the path of the file on this machine.

        The first call fetches the file if it needs a copy, which is timed as the step ``fetch``. If that fails, later
        calls raise the same error at once.

        Raises:
            VideoError: If the file to fetch is missing, too large or in an unreadable archive.
            FetchError: If the storage refuses the request, or all attempts have failed.
            OSError: If this machine is at fault, for example because it has no room.
        """
        if self.copy is not None:
            return str(self.copy)
        origin = location(self.clip.path)
        if not is_remote(origin) and not is_composite(self.clip.path):
            return self.clip.path
        with clock.step("fetch"):
            if self._error is not None:
                raise self._error
            try:
                self.copy = self._fetch(origin)
            except Exception as error:
                self._error = error
                raise
        return str(self.copy)

    def read_checksum(self, clock: StepClock) -> str:
        """Return the file's checksum ``size:crc32c``, and remember it for :meth:`refuse_changed`.

        A CRC is enough to notice a change, and is as fast as reading. The errors of :meth:`path` are passed on.
        """
        self._version_and_checksum = read_version_and_checksum(self.path(clock))
        return self._version_and_checksum[1]

    def refuse_changed(self) -> None:
        """Raise :class:`SourceChangedError` if the file was written since :meth:`read_checksum`.

        A fetched copy is not checked.
        """
        if self._version_and_checksum is None or self.copy is not None:
            return
        old_version, checksum = self._version_and_checksum
        new_version = _stat_version(old_version.path)

        # The file is unchanged if it has the same modification time and checksum. Checksums are cached by version, so
        # the file is normally read again only if its metadata differs.
        with suppress(FileNotFoundError, PermissionError):
            if (
                new_version is not None
                and new_version.written_ns == old_version.written_ns
                and _compute_checksum(new_version) == checksum
            ):
                return
        raise SourceChangedError(
            f"{self.clip.path} changed while it was being read; run the build again once the file is complete"
        )

    def clean_message(self, text: str) -> str:
        """Prepare a message for the user: replace the copy's path with the source's, and remove secrets."""
        if self.copy is not None:
            text = text.replace(str(self.copy), self.clip.path)
        return scrubbed(text)

    def close(self) -> None:
        """Release the copy, if there is one. It is removed unless another worker still needs it."""
        self.attempts.close()
        if self._cache is not None:
            self._cache.close()
            self._cache = None

    def _fetch(self, origin: Path) -> Path:
        """Download or assemble the source, or share another worker's copy, and return the copy's path."""
        is_joined = is_composite(self.clip.path)
        write = partial(assemble_composite, self.clip.path) if is_joined else partial(download, origin)
        # Keep the suffix, because demuxers and error messages use it.
        suffix = "" if is_joined else PurePosixPath(origin.name).suffix
        name = hashlib.blake2b(self.clip.path.encode(), digest_size=16).hexdigest()
        name += suffix if _SAFE_SUFFIX_PATTERN.fullmatch(suffix) and suffix != PART_SUFFIX else ""
        keep_as = self.clip.path if "://" in self.clip.path else None  # A local archive is as quick to read as a copy.
        limit_mib = self.attempts.config.source_mib
        try:
            self._cache = SourceCache(self.attempts.config.scratch, _get_cache_name())
            with self.attempts.in_use():
                return self._cache.fetch(name, lambda copy: write(copy, limit_mib << 20), keep_as)
        except FileNotFoundError:
            raise NotAFileError(f"{origin} does not exist; restore the file or remove it from the manifest") from None
        except TooLarge:
            raise TooLargeError(
                f"{origin} is larger than storage.source_mib ({limit_mib} MiB); raise that setting, or remove the "
                "file from the manifest"
            ) from None
        except ArchiveError as error:
            raise UnreadableVideoError(str(error)) from None
        except OSError as error:
            if machine_is_at_fault(error):
                raise
            raise FetchError(f"{origin} cannot be fetched: {error.strerror or error}") from error


def remote_source(clip: Clip) -> str | None:
    """Return the video's path if it is a URL or must be assembled from several files.

    Return None for a local file or archive. A worker pool prefers to send entries with the same result to the same
    node, so that they share one copy.
    """
    return clip.path if ("://" in clip.path and is_url(clip.path)) or is_composite(clip.path) else None


def list_files(clip: Clip) -> list[str]:
    """Return the paths of the entry's video file and of its audio file, if any, to check that a node can read them."""
    return [*filter(None, (clip.path, clip.audio_path))]


def read_checksum(clip: Clip, storage: StorageConfig) -> str:
    """Return the ``file_checksum`` that a worker would record for ``clip`` now, which also covers its audio file.

    The errors of :meth:`LocalSource.path` are passed on.
    """
    with closing(LastSourceCache(storage)) as sources:
        return sources.add_audio_checksum(clip, sources.open(clip).read_checksum(StepClock()), StepClock())


def _get_cache_name() -> str | None:
    """Return the name under which the workers of this run share copies on this node, or None without a cluster."""
    if not is_connected():
        return None

    # This imports Ray, for which code that reads sources for HTML pages has no other use.
    from faceloom.runtime.pools.keepers import make_source_cache_name

    return make_source_cache_name()


class LastSourceCache:
    """Keeps the source that a worker used last, with its probe and its audio file.

    The worker's next entry often comes from the same source, which then need not be copied or probed again.
    """

    def __init__(self, config: StorageConfig) -> None:
        self._config = config
        self._last: LocalSource | None = None
        self._probed: tuple[tuple[_FileVersion, bool], Probe] | None = None
        self._audio: LocalSource | None = None
        self._probe_with_audio: tuple[Probe, object, Probe] | None = None
        """The last input probe of :meth:`with_audio`, the version and rank of the audio file, and the result."""
        self.judged_audio: str | None = None
        """The checksum that the open video's audio file had when it was curated. The caller sets it after :meth:`open`.

        It is empty if there was no such file then, and None if it is unknown, in which case any file is accepted.
        """

    def open(self, clip: Clip) -> LocalSource:
        """Return the source of ``clip``, reusing the last copy if possible. It is valid until the next call."""
        last_source = self._last
        self.judged_audio = None

        # Only a fetched copy is worth keeping. Its count of retries starts again, because it is reported per video.
        if (
            last_source is not None
            and last_source.clip.path == clip.path
            and last_source.copy is not None
            and last_source.copy.exists()
        ):
            last_source.clip = clip
            last_source.attempts.retries = 0
            if self._audio is not None and self._audio.copy is None:
                self._close_audio()
            return last_source
        self.close()
        self._last = LocalSource(clip, self._config)
        return self._last

    def probe(self, path: str, *, salvage: bool = True, photos: bool = True) -> Probe:
        """Return the probe of a local file. The last one is cached, because probing reads the whole file.

        Args:
            salvage: Accept a damaged video, and read past its damage, as curation does.
            photos: Accept a photo as well as a video.
        """
        version = _stat_version(path)
        if version is None:
            return probe(path)  # This raises an error that names the cause.
        if self._probed is None or self._probed[0] != (version, salvage):
            # The suffix may be wrong. A file that begins like a video, or that is only a placeholder for the real file,
            # is probed as a video.
            as_photo = (
                photos
                and is_photo(path)
                and not (VIDEO_HEADER_PATTERN.match(head := read_head(path)) or explain_placeholder_file(head))
            )
            self._probed = (version, salvage), probe_photo(path) if as_photo else probe(path, salvage=salvage)
        return self._probed[1]

    def with_audio(self, clip: Clip, probed: Probe, clock: StepClock) -> Probe:
        """Return ``probed`` with the video's separate audio file attached, if it has one.

        That file is fetched like the video.

        Raises:
            UnpairedError: If the audio file is missing or does not fit the video.
            SourceChangedError: If its checksum differs from :attr:`judged_audio`.
            FetchError: If the storage does not deliver it.
        """
        if clip.audio_path is None:
            return probed
        audio_source = self._open_audio(clip, clip.audio_path)
        try:
            path = audio_source.path(clock)
        except VideoError as error:
            raise UnpairedError(audio_source.clean_message(str(error))) from None
        version = _stat_version(path)
        if version and self.judged_audio is not None and audio_source.read_checksum(clock) != self.judged_audio:
            raise SourceChangedError(f"{clip.audio_path} is not the audio that was curated; {RESTORE}")
        is_preferred = clip.prefer_audio_file or not is_named_after(clip.audio_path, clip.path)
        key = version, is_preferred
        if (
            self._probe_with_audio is None
            or self._probe_with_audio[0] is not probed
            or self._probe_with_audio[1] != key
        ):
            try:
                self._probe_with_audio = probed, key, with_audio_file(probed, path, is_preferred=is_preferred)
            except UnpairedError as error:
                raise UnpairedError(f"{clip.audio_path} {error}") from None
        return self._probe_with_audio[2]

    def add_audio_checksum(self, clip: Clip, checksum: str, clock: StepClock) -> str:
        """Return ``checksum``, followed by ``+`` and the checksum of the video's audio file if that file exists.

        It does not matter whether the audio fits the video.
        """
        if clip.audio_path is not None:
            with suppress(VideoError):
                return f"{checksum}+{self._open_audio(clip, clip.audio_path).read_checksum(clock)}"
        return checksum

    def get_combined_checksum(self, probed: Probe) -> str:
        """Return the checksums of the files that ``probed`` reads, joined by ``+``. An unused audio file is left out."""
        return "+".join(
            read_version_and_checksum(file.path)[1] for file in (probed, probed.audio_file) if file is not None
        )

    def refuse_changed(self) -> None:
        """Raise :class:`SourceChangedError` if the video or its audio file was written since its checksum was read."""
        for source in filter(None, (self._last, self._audio)):
            source.refuse_changed()

    def scrub_message(self, text: str) -> str:
        """Prepare a message for the user: replace the path of the video's copy with the source's, and remove secrets."""
        return scrubbed(text) if self._last is None else self._last.clean_message(text)

    def close(self) -> None:
        """Release the copies of the video and of its audio file."""
        self._close_audio()
        if self._last is not None:
            self._last.close()
            self._last = None

    def _open_audio(self, clip: Clip, path: str) -> LocalSource:
        """Return the source for the audio file at ``path``, reusing the last one if it is still valid."""
        audio_source = self._audio
        if (
            audio_source is None
            or audio_source.clip.path != path
            or (audio_source.copy is not None and not audio_source.copy.exists())
        ):
            self._close_audio()
            audio_source = self._audio = LocalSource(replace(clip, path=path), self._config)
        return audio_source

    def _close_audio(self) -> None:
        """Release the copy of the audio file."""
        if self._audio is not None:
            self._audio.close()
            self._audio = None


def _stat_version(path: str) -> _FileVersion | None:
    """Return the current version of a file, or None unless it is an accessible regular file."""
    try:
        status = os.stat(path)  # noqa: PTH116
    except OSError, ValueError:
        return None
    if not stat.S_ISREG(status.st_mode):
        return None
    # Only ctime reveals a write that restores the modification time. But shared copies get a new ctime with each hard
    # link, so it is ignored for read-only files, which they are.
    touched_ns = status.st_ctime_ns if status.st_mode & stat.S_IWUSR else 0
    return _FileVersion(path, status.st_size, status.st_mtime_ns, status.st_ino, touched_ns)


def read_version_and_checksum(path: str) -> tuple[_FileVersion, str]:
    """Return the version and the checksum of a local file.

    Raises:
        VideoError: If the file is missing or unreadable; usually a :class:`NotAFileError`.
    """
    with suppress(FileNotFoundError, PermissionError):
        if version := _stat_version(path):
            return version, _compute_checksum(version)
    probe(path)  # This raises an error that names the cause.
    raise NotAFileError(f"{path} was temporarily missing; try again")


@lru_cache(maxsize=1024)
def _compute_checksum(version: _FileVersion) -> str:
    """Return ``size:crc32c`` for this version of a file. An assembled file gets the checksum of what it was made from."""
    if inputs_checksum := read_identity(version.path):
        return inputs_checksum
    checksum = google_crc32c.Checksum()
    size = 0
    with Path(version.path).open("rb") as file:
        while chunk := file.read(_READ_CHUNK_BYTES):
            checksum.update(chunk)
            size += len(chunk)
    return f"{size}:{checksum.digest().hex()}"
