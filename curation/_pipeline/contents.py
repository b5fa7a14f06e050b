"""Reads the checksums of sources about which the listing says too little."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import pyarrow as pa

from faceloom.curation._pipeline.fetch import FetchError, read_checksum
from faceloom.curation.footage.video import VideoError
from faceloom.curation.manifest._survey import get_listing_cache
from faceloom.curation.manifest.clips import Clip
from faceloom.host._counting import iter_with_progress
from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.storage.location import _is_url
from faceloom.storage.transfers import current

_Files = tuple[str, str | None]
_TASK_FILES = 16
_CLUSTER_FILES = 256


class SourceChecksumReader:
    """Reads each file once. For many files, it calls ``join`` to get the help of a running cluster."""

    def __init__(self, join: Callable[[], object] = lambda: None) -> None:
        self._join = join
        self._known = get_listing_cache().checksums

    def read(self, sources: pa.Table) -> pa.Array:
        """The checksums of the files at ``path`` and ``audio_path``; null if they cannot be read."""
        paths = zip(sources["path"].to_pylist(), sources["audio_path"].to_pylist(), strict=True)
        wanted = [(_absolute(video), audio and _absolute(audio)) for video, audio in paths]
        new = [files for files in dict.fromkeys(wanted) if files not in self._known]
        if len(new) >= _CLUSTER_FILES:
            self._join()
        batches = [new[at : at + _TASK_FILES] for at in range(0, len(new), _TASK_FILES)]
        found = (checksum for batch in map_tasks(_read_batch, batches, None) for checksum in batch)
        if len(batches) > 1 and is_connected():  # a node may lack a file, so the driver has the last word on a failure
            found = (checksum or _read(*files) for files, checksum in zip(new, found, strict=True))
        self._known.update(zip(new, iter_with_progress(found, len(new), "checksum"), strict=True))
        return pa.array([self._known[files] for files in wanted], pa.string())


def _absolute(path: str) -> str:
    return path if _is_url(path) or "://" in path else str(Path(path).absolute())


def _read_batch(batch: Sequence[_Files]) -> list[str | None]:
    return [_read(*files) for files in batch]


def _read(video: str, audio: str | None) -> str | None:
    with suppress(VideoError, FetchError):
        return read_checksum(Clip("", "", video, audio_path=audio), current().config)
    return None
