"""The file of a clip on this machine: the file itself, or a copy that is kept while it is needed.

Remote files and members of archives are copied. The files of a playlist, or numbered frames, are joined into one copy.
"""

import hashlib
import os
import re
import secrets
import stat
from contextlib import closing, suppress
from dataclasses import replace
from functools import lru_cache, partial
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import google_crc32c

from faceloom.curation._clock import StepClock
from faceloom.curation.footage._composite.assembled import read_identity
from faceloom.curation.footage._composite.names import is_composite
from faceloom.curation.footage._composite.sources import assemble_composite
from faceloom.curation.footage._photo_file import probe_photo
from faceloom.curation.footage._soundtrack.audio_file import UnpairedError, with_audio_file
from faceloom.curation.footage.video import NotAFileError, Probe, UnreadableVideoError, VideoError, probe
from faceloom.curation.manifest._finding.unsuffixed import read_head
from faceloom.curation.manifest.clips import Clip
from faceloom.runtime._tasks import is_connected
from faceloom.runtime.failures import machine_is_at_fault
from faceloom.shards._format.photos import is_photo
from faceloom.storage._archives.entries import ArchiveError
from faceloom.storage._file_kinds import VIDEO_HEADER_PATTERN, explain_placeholder_file
from faceloom.storage._shared_copies import ensure_shared_copy
from faceloom.storage.location import _is_url, is_remote, location
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.transfers import Attempts, StorageConfig, TooLarge, download

_SUFFIX = re.compile(r"\.[A-Za-z0-9]{1,8}")
_BLOCK_BYTES = 1 << 20
RESTORE = "restore that file, or run the build again"


class FetchError(Exception):
    """The storage did not deliver a source. The source itself may be fine."""


class TooLargeError(VideoError):
    """A remote file is larger than ``storage.source_mib``."""


class SourceChangedError(VideoError):
    """The file is not the one that was judged, or has changed while it was read."""


class _Version(NamedTuple):
    """What the file system knows of a file. It changes whenever the bytes do."""

    path: str
    size: int
    written_ns: int
    inode: int
    touched_ns: int


class LocalSource:
    """The file of ``clip`` on this machine.

    The workers of a run on one node share a copy. :meth:`close` removes it, unless another still needs it. The copy of a
    killed worker is removed by the next worker.
    """

    def __init__(self, clip: Clip, config: StorageConfig) -> None:
        self.clip = clip
        self._attempts = Attempts(config)
        self._copy: Path | None = None
        self._error: Exception | None = None
        self._seen: tuple[_Version, str] | None = None

    @property
    def retries(self) -> int:
        """How often fetching the file was retried."""
        return self._attempts.retries

    def path(self, clock: StepClock) -> str:
        """Where the file lies on this machine. The first call fetches a remote file, and the time counts as step ``fetch``.

        Raises :class:`VideoError` if the file is missing or too large, :class:`FetchError` if the storage refuses or all
        tries have failed, and ``OSError`` if this machine has no room. Further calls raise the same error at once.
        """
        if self._copy is not None:
            return str(self._copy)
        where = location(self.clip.path)
        if not is_remote(where) and not is_composite(self.clip.path):
            return self.clip.path
        with clock.step("fetch"):
            if self._error is not None:
                raise self._error
            try:
                self._copy = self._fetch(where)
            except Exception as error:
                self._error = error
                raise
            if is_connected():
                from faceloom.runtime._keepers import offer_to_node_cache

                offer_to_node_cache(self.clip.path, self._copy)
        return str(self._copy)

    def read_checksum(self, clock: StepClock) -> str:
        """``size:crc32c`` of the file: enough to notice a change, and as fast as reading. Raises like :meth:`path`."""
        self._seen = _read_version_and_checksum(self.path(clock))
        return self._seen[1]

    def refuse_changed(self) -> None:
        """Raise :class:`SourceChangedError` if the file was written since :meth:`read_checksum`."""
        if self._seen is None or self._copy is not None:
            return
        then, checksum = self._seen
        now = _version(then.path)
        with suppress(FileNotFoundError, PermissionError):
            if now is not None and now.written_ns == then.written_ns and _sum_up(now) == checksum:
                return
        raise SourceChangedError(
            f"{self.clip.path} has changed while it was read; run the build again once the file is complete"
        )

    def told(self, text: str) -> str:
        """``text`` with the name of the file instead of that of its copy, and without secrets."""
        if self._copy is not None:
            text = text.replace(str(self._copy), self.clip.path)
        return scrubbed(text)

    def close(self) -> None:
        """Remove the copy."""
        self._attempts.close()

    def _fetch(self, where: Path) -> Path:
        is_joined = is_composite(self.clip.path)
        write = partial(assemble_composite, self.clip.path) if is_joined else partial(download, where)
        suffix = "" if is_joined else PurePosixPath(where.name).suffix  # demuxers and error messages use it
        name = _name_in_run(self.clip.path) + (suffix if _SUFFIX.fullmatch(suffix) else "")
        limit_mib = self._attempts.config.source_mib
        try:
            with self._attempts.in_use():
                return ensure_shared_copy(self._attempts.scratch, name, lambda copy: write(copy, limit_mib << 20))
        except FileNotFoundError:
            raise NotAFileError(f"{where} does not exist; restore the file or remove it from the manifest") from None
        except TooLarge:
            raise TooLargeError(
                f"{where} is larger than storage.source_mib, {limit_mib}; raise that or remove the file from the manifest"
            ) from None
        except ArchiveError as error:
            raise UnreadableVideoError(str(error)) from None
        except OSError as error:
            if machine_is_at_fault(error):
                raise
            raise FetchError(f"{where} cannot be fetched: {error.strerror or error}") from error


def remote_source(clip: Clip) -> str | None:
    """The path that is copied for ``clip``, for ``PoolSpec.source``; None for a local file or archive."""
    return clip.path if ("://" in clip.path and _is_url(clip.path)) or is_composite(clip.path) else None


def list_files(clip: Clip) -> list[str]:
    """The video and the audio file, for the check of a node."""
    return [*filter(None, (clip.path, clip.audio_path))]


def read_checksum(clip: Clip, storage: StorageConfig) -> str:
    """The ``file_checksum`` that a worker would record for ``clip`` now. Raises the errors of :meth:`LocalSource.path`."""
    with closing(_LastSourceCache(storage)) as sources:
        return sources.add_audio_checksum(clip, sources.open(clip).read_checksum(StepClock()), StepClock())


def _name_in_run(url: str) -> str:
    """A name for the copy of ``url`` that only this run uses, because the file may change before the next."""
    if not is_connected():
        return secrets.token_hex(16)
    import ray  # not at the top, because the readers of pages have no other use for it

    run = ray.get_runtime_context()
    return hashlib.blake2b(f"{run.get_node_id()}\0{run.get_job_id()}\0{url}".encode(), digest_size=16).hexdigest()


class _LastSourceCache:
    """The source that a worker used last. Its next clip is often of the same one, and needs no copy and no probe then."""

    def __init__(self, config: StorageConfig) -> None:
        self._config = config
        self._last: LocalSource | None = None
        self._probed: tuple[tuple[_Version, bool], Probe] | None = None
        self._audio: LocalSource | None = None
        self._paired: tuple[Probe, object, Probe] | None = None
        self.judged_audio: str | None = None
        """The checksum that the audio file of the open clip must have, if that is known."""

    def open(self, clip: Clip) -> LocalSource:
        """The source of ``clip``. It is valid until the next call."""
        last = self._last
        self.judged_audio = None
        if last is not None and last.clip.path == clip.path and last._copy is not None and last._copy.exists():
            last.clip = clip
            last._attempts.retries = 0
            if self._audio is not None and self._audio._copy is None:
                self._close_audio()
            return last
        self.close()
        self._last = LocalSource(clip, self._config)
        return self._last

    def probe(self, path: str, salvage: bool = False, *, photos: bool = True) -> Probe:
        """As :func:`faceloom.curation.footage.video.probe`, which reads the whole file. It may also take ``photos``."""
        version = _version(path)
        if version is None:
            return probe(path)  # names the cause
        if self._probed is None or self._probed[0] != (version, salvage):
            as_photo = (
                photos
                and is_photo(path)
                and not (VIDEO_HEADER_PATTERN.match(head := read_head(path)) or explain_placeholder_file(head))
            )
            self._probed = (version, salvage), probe_photo(path) if as_photo else probe(path, salvage=salvage)
        return self._probed[1]

    def with_audio(self, clip: Clip, probed: Probe, clock: StepClock) -> Probe:
        """``probed`` with the audio file of ``clip``, which is fetched like its video.

        Raises :class:`UnpairedError` if it is missing or unfit, :class:`SourceChangedError`, and :class:`FetchError`.
        """
        if clip.audio_path is None:
            return probed
        last = self._open_audio(clip, clip.audio_path)
        try:
            path = last.path(clock)
        except VideoError as error:
            raise UnpairedError(last.told(str(error))) from None
        version = _version(path)
        if version and self.judged_audio is not None and last.read_checksum(clock) != self.judged_audio:
            raise SourceChangedError(f"{clip.audio_path} is not the audio that was curated; {RESTORE}")
        if self._paired is None or self._paired[0] is not probed or self._paired[1] != version:
            is_beside = clip.path.rpartition(".")[0].casefold() == clip.audio_path.rpartition(".")[0].casefold()
            try:
                self._paired = probed, version, with_audio_file(probed, path, is_beside=is_beside)
            except UnpairedError as error:
                raise UnpairedError(f"{clip.audio_path} {error}") from None
        return self._paired[2]

    def add_audio_checksum(self, clip: Clip, checksum: str, clock: StepClock) -> str:
        """``checksum``, then ``+`` and the checksum of the clip's audio file if that exists, whether it fits or not."""
        if clip.audio_path is not None:
            with suppress(VideoError):
                return f"{checksum}+{self._open_audio(clip, clip.audio_path).read_checksum(clock)}"
        return checksum

    def get_combined_checksum(self, probed: Probe) -> str:
        """The checksums of the files that ``probed`` reads. An audio file that is not used is left out."""
        return "+".join(
            _read_version_and_checksum(file.path)[1] for file in (probed, probed._audio_file) if file is not None
        )

    def refuse_changed(self) -> None:
        """As :meth:`LocalSource.refuse_changed`, for the video and its audio file."""
        for source in filter(None, (self._last, self._audio)):
            source.refuse_changed()

    def scrub_message(self, text: str) -> str:
        """As :meth:`LocalSource.told`."""
        return scrubbed(text) if self._last is None else self._last.told(text)

    def close(self) -> None:
        """Remove the copies."""
        self._close_audio()
        if self._last is not None:
            self._last.close()
            self._last = None

    def _open_audio(self, clip: Clip, path: str) -> LocalSource:
        last = self._audio
        if last is None or last.clip.path != path or (last._copy is not None and not last._copy.exists()):
            self._close_audio()
            last = self._audio = LocalSource(replace(clip, path=path), self._config)
        return last

    def _close_audio(self) -> None:
        if self._audio is not None:
            self._audio.close()
            self._audio = None


def _version(path: str) -> _Version | None:
    """None unless it is a regular file."""
    try:
        status = os.stat(path)  # noqa: PTH116
    except (OSError, ValueError):
        return None
    if not stat.S_ISREG(status.st_mode):
        return None
    # Only ctime shows a write that restores the date. But shared copies, which are read-only, get a new one with each link.
    touched_ns = status.st_ctime_ns if status.st_mode & stat.S_IWUSR else 0
    return _Version(path, status.st_size, status.st_mtime_ns, status.st_ino, touched_ns)


def _read_version_and_checksum(path: str) -> tuple[_Version, str]:
    """The version and the checksum of a local file. Raises :class:`NotAFileError`."""
    with suppress(FileNotFoundError, PermissionError):
        if version := _version(path):
            return version, _sum_up(version)
    probe(path)  # names the cause
    raise NotAFileError(f"{path} was missing for a moment; try it again")


@lru_cache(maxsize=1024)
def _sum_up(version: _Version) -> str:
    if of_inputs := read_identity(version.path):
        return of_inputs
    checksum = google_crc32c.Checksum()
    size = 0
    with Path(version.path).open("rb") as file:
        while block := file.read(_BLOCK_BYTES):
            checksum.update(block)
            size += len(block)
    return f"{size}:{checksum.digest().hex()}"
