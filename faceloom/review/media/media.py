"""Provide the videos and images of the review page, which worker processes make when they are first requested.

Results are cached until a file that they depend on changes, and simultaneous requests for the same file share one job.
"""

import asyncio
import json
import shutil
from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, get_args

from faceloom.errors import UserError
from faceloom.host.machine import cores
from faceloom.review.media.jobs import Kind, MediaFile, MediaItem, MediaRequest, OverlaySignal
from faceloom.review.media.worker import MediaWorker
from faceloom.storage.scratch import Scratch

_MIN_WORKERS = 2
"""The minimum number of worker processes. With a single one, a file that hangs its decoder would stall the page."""
_MAX_WORKERS = 4
"""The maximum number of worker processes, however many cores there are."""
_CLOSED_MESSAGE = "the review has ended"

_FileKey = tuple[Kind, MediaItem]

MAX_CACHE_BYTES = 512 << 20
"""The size limit of the cache. The newest entry is kept even if it alone exceeds this."""
_ENTRY_OVERHEAD_BYTES = 16 << 10
"""Added to each entry's size for its folder. It also limits the number of entries that have no files of their own."""


class MediaCache:
    """A cache of media files that evicts the least recently used ones when it exceeds :data:`MAX_CACHE_BYTES`.

    Each entry has a folder of its own. Creating the cache raises :class:`UserError` if no temporary folder can be made.
    """

    def __init__(self) -> None:
        self._scratch = Scratch(None)
        self._entries: OrderedDict[Hashable, tuple[MediaFile, Path, int]] = OrderedDict()
        """The result, its folder and its size in bytes for each key, with the most recently used last."""
        self._total_bytes = 0

    def new_folder(self) -> Path:
        """Create and return an empty folder for one result. The caller must pass it to :meth:`put`, or remove it."""
        folder = self._scratch.file()
        folder.mkdir(0o700, parents=True)  # The system may clear temporary files while the page is open.
        return folder

    def get(self, key: Hashable) -> MediaFile | None:
        """Return the result for ``key`` and mark it as recently used, or return None. The result may be out of date."""
        if key not in self._entries:
            return None
        self._entries.move_to_end(key)
        return self._entries[key][0]

    def put(self, key: Hashable, result: MediaFile, folder: Path) -> None:
        """Store a result and take over its folder, replacing any earlier result for ``key``. Evict old entries if
        necessary.
        """
        if key in self._entries:
            self._remove_entry(key)
        num_bytes = _ENTRY_OVERHEAD_BYTES + sum(file.stat().st_size for file in folder.iterdir())
        self._entries[key] = result, folder, num_bytes
        self._total_bytes += num_bytes
        while self._total_bytes > MAX_CACHE_BYTES and len(self._entries) > 1:
            self._remove_entry(next(iter(self._entries)))

    def close(self) -> None:
        """Remove the temporary folder with all cached files."""
        self._scratch.close()

    def _remove_entry(self, key: Hashable) -> None:
        """Remove an entry, and delete its folder."""
        _, folder, num_bytes = self._entries.pop(key)
        self._total_bytes -= num_bytes
        shutil.rmtree(folder, ignore_errors=True)


@dataclass
class _PendingFile:
    """A file that is queued or is being made.

    Attributes:
        waiting: The number of requests that wait for it.
        started: Whether a worker has taken it.
        done: Is set when the job has ended, or the service is closed.
        result: The file, or the reason why there is none.
    """

    waiting: int = 0
    started: bool = False
    done: asyncio.Event = field(default_factory=asyncio.Event)
    result: MediaFile | str = _CLOSED_MESSAGE


class MediaService:
    """Makes and caches the videos and images of a dataset's items. Samples are shown as the export has them, if it does.

    Use it within one event loop, and close it. No process starts before the first request or :meth:`start`. Videos are
    made before images, and a request that is cancelled before its turn costs nothing. The ``get_`` methods raise
    :class:`UserError` with the reason if an item cannot be shown.

    Args:
        export: The folder of the dataset's export, or None.
    """

    def __init__(self, dataset: Path, export: Path | None) -> None:
        self._dataset = dataset.absolute()
        self._export = export and export.absolute()
        self._cache: MediaCache | None = None
        self._pending_files: dict[_FileKey, _PendingFile] = {}
        self._workers = [MediaWorker() for _ in range(min(_MAX_WORKERS, max(_MIN_WORKERS, cores())))]
        self._tasks_by_busy_worker: dict[MediaWorker, asyncio.Task[None]] = {}
        self._is_closed = False

    def start(self) -> None:
        """Start the worker processes ahead of the first request, because their imports take seconds."""
        for worker in self._workers:
            worker.start()

    async def get_video(self, item: MediaItem, signal: OverlaySignal | None = None) -> Path:
        """Return an MP4 file that browsers can play and seek in, with audio if there is any. Open it soon, as it may be
        temporary.

        The video of a stretch shows the whole frame with a box around its face. Of a long stretch, it shows only the
        middle.

        Args:
            signal: The overlay to draw on a sample's video, if any.
        """
        return await self._get_file(signal or "video", item)

    async def get_thumbnail(self, item: MediaItem) -> bytes:
        """Return a JPEG with sides of at most 400 px, which shows the first frame of a sample or the middle frame of a
        stretch.
        """
        return (await self._get_file("still", item)).read_bytes()

    async def get_portrait(self, item: MediaItem) -> bytes:
        """Return a 160×160 px JPEG of the item's face, from when curation saw it best, or else from the middle of its
        time span.

        If the source is remote or cannot be shown, the stored face of an overlapping sample is used where there is one.
        """
        return (await self._get_file("portrait", item)).read_bytes()

    async def get_image(self, item: MediaItem, size: Literal["small", "large"]) -> bytes:
        """Return a JPEG of the still that the item's ``file`` names or, without a file, of its source photo or frame."""
        return (await self._get_file(size, item)).read_bytes()

    async def get_editor_video(self, item: MediaItem) -> Path:
        """Return an MP4 file of a time span for the trim editor. It is larger and smoother than the video from
        :meth:`get_video`.
        """
        return await self._get_file("footage", item)

    async def get_scene(self, item: MediaItem) -> dict[str, Any]:
        """Return a description of the footage that :meth:`get_editor_video` shows for the item.

        Returns:
            The time span ``shown_s``, the frame size ``source_wh``, and the duration of a frame, ``frame_s``. If the
            item's ``clip_id`` names a sample, ``clip`` has the ``start`` of its exported clip, the ``seconds`` from
            there to the last frame that it may have, and its ``crop``: x, y, width and height in source pixels, or
            None.
        """
        return dict(json.loads((await self._get_file("scene", item)).read_bytes()))

    async def close(self) -> None:
        """Stop the worker processes, and remove the temporary files. Requests that are still waiting fail."""
        self._is_closed = True
        tasks = list(self._tasks_by_busy_worker.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for pending_file in self._pending_files.values():
            pending_file.done.set()
        await asyncio.gather(*(worker.close() for worker in self._workers))
        if self._cache is not None:
            self._cache.close()
            self._cache = None

    async def _get_file(self, kind: Kind, item: MediaItem) -> Path:
        """Return the cached file for an item if it is current. Otherwise queue it, and wait until a worker has made it.

        Raises:
            UserError: If the file cannot be made, or the service is closed.
        """
        key = kind, item
        if (cached_file := self._get_cached(key)) is not None:
            is_current = await asyncio.to_thread(cached_file.is_current)
            if is_current and self._get_cached(key) is cached_file:  # It may have been evicted during the check.
                return cached_file.path
        if self._is_closed:
            raise UserError(_CLOSED_MESSAGE)

        cache = self._cache = self._cache or MediaCache()
        pending_file = self._pending_files.setdefault(key, _PendingFile())

        # The first request for a file sets an idle worker going. If all are busy, one of them takes it from the queue
        # later.
        if not pending_file.waiting and (
            idle_worker := next((worker for worker in self._workers if worker not in self._tasks_by_busy_worker), None)
        ):
            self._tasks_by_busy_worker[idle_worker] = asyncio.create_task(self._process_queue(idle_worker, cache))
        pending_file.waiting += 1

        # If the last waiting request is cancelled before a worker has started, the file leaves the queue.
        try:
            await pending_file.done.wait()
        finally:
            pending_file.waiting -= 1
            if not pending_file.waiting and not pending_file.started:
                del self._pending_files[key]
        if isinstance(pending_file.result, str):
            raise UserError(pending_file.result)
        return pending_file.result.path

    def _get_cached(self, key: _FileKey) -> MediaFile | None:
        """Return the cached result for ``key``, which may be out of date, or None."""
        return None if self._cache is None else self._cache.get(key)

    async def _process_queue(self, worker: MediaWorker, cache: MediaCache) -> None:
        """Have one worker make queued files, images last, until the queue is empty. Then mark the worker as idle."""
        while queue := [key for key, pending_file in self._pending_files.items() if not pending_file.started]:
            # False sorts first, so this takes the oldest request that is not for an image, if there is one.
            key = min(
                queue,
                key=lambda queued_key: queued_key[0] not in ("video", "footage", "scene", *get_args(OverlaySignal)),
            )
            pending_file = self._pending_files[key]
            pending_file.started = True
            try:
                pending_file.result = await self._make_and_cache(worker, cache, key)
            except Exception as error:  # For example, a full disk. Go on, as other requests wait for this worker.
                pending_file.result = f"this machine cannot prepare the preview ({error})"
            finally:
                del self._pending_files[key]
                pending_file.done.set()
        del self._tasks_by_busy_worker[worker]

    async def _make_and_cache(self, worker: MediaWorker, cache: MediaCache, key: _FileKey) -> MediaFile | str:
        """Have a worker make one file in a new folder, and cache it. Return the file, or the reason why there is none."""
        folder = cache.new_folder()
        result = await worker.run_request(MediaRequest(self._dataset, self._export, *key, folder))
        if isinstance(result, MediaFile):
            cache.put(key, result, folder)
        else:
            shutil.rmtree(folder, ignore_errors=True)
        return result
