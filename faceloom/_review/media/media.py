"""The videos and stills of the review page. They are made in other processes when they are first asked for."""

import asyncio
import json
import shutil
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, get_args

from faceloom._review.media.cache import MediaCache
from faceloom._review.media.jobs import Kind, MediaFile, MediaRequest, OverlaySignal
from faceloom._review.media.jobs import MediaItem as MediaItem
from faceloom._review.media.worker import MediaWorker
from faceloom.errors import UserError
from faceloom.host.machine import cores

_FEWEST_WORKERS, _MOST_WORKERS = 2, 4  # with one, a file that hangs would stop the page
_CLOSED = "the review has ended"

_Key = tuple[Kind, MediaItem]


@dataclass
class _Order:
    """A file that ``waiting`` requests ask for."""

    waiting: int = 0
    started: bool = False
    done: asyncio.Event = field(default_factory=asyncio.Event)
    result: MediaFile | str = _CLOSED


class MediaService:
    """Shows the items of ``dataset``, and its samples as ``export`` has them. Use it in one event loop, and close it.

    Nothing starts before the first request, or :meth:`start`. Videos are made before pictures, and a request that is
    cancelled before its turn costs nothing. Requests raise :class:`UserError` with the reason why an item cannot be
    shown.
    """

    def __init__(self, dataset: Path, export: Path | None) -> None:
        self._dataset = dataset.absolute()
        self._export = export and export.absolute()
        self._cache: MediaCache | None = None
        self._orders: dict[_Key, _Order] = {}
        self._workers = [MediaWorker() for _ in range(min(_MOST_WORKERS, max(_FEWEST_WORKERS, cores())))]
        self._busy: dict[MediaWorker, asyncio.Task[None]] = {}
        self._closed = False

    def start(self) -> None:
        """Start the processes now, because they need seconds for their imports."""
        for worker in self._workers:
            worker.start()

    async def get_video(self, item: MediaItem, signal: OverlaySignal | None = None) -> Path:
        """An MP4 that browsers play and seek, with sound if there is any. Open it soon, because it may be temporary.

        A stretch shows the whole frame with a box round its face; of a long one, the middle. A sample may have a ``signal``.
        """
        return await self._get_file(signal or "video", item)

    async def get_thumbnail(self, item: MediaItem) -> bytes:
        """A JPEG of at most 400 px from :meth:`get_video`: the first frame of a sample, the middle one of a stretch."""
        return (await self._get_file("still", item)).read_bytes()

    async def get_portrait(self, item: MediaItem) -> bytes:
        """A JPEG of 160×160 px of the item's face: where the stored analysis saw it best, or in the middle of its time.

        If the source cannot be shown, the face of a sample stands in.
        """
        return (await self._get_file("portrait", item)).read_bytes()

    async def get_image(self, item: MediaItem, size: Literal["small", "large"]) -> bytes:
        """A JPEG of the item's file, or else of the photo that is its source."""
        return (await self._get_file(size, item)).read_bytes()

    async def get_editor_video(self, item: MediaItem) -> Path:
        """As :meth:`get_video` of a stretch, but to cut a clip from: larger and smoother."""
        return await self._get_file("footage", item)

    async def get_scene(self, item: MediaItem) -> dict[str, Any]:
        """What :meth:`get_editor_video` shows: the time ``shown_s``, the size ``source_wh``, and the length of a frame, ``frame_s``.

        If the item's row is a sample, ``clip`` has the ``start`` of its exported clip, the ``seconds`` from there to
        the last frame that it may have, and its ``crop``: x, y, width and height in pixels, or None.
        """
        return dict(json.loads((await self._get_file("scene", item)).read_bytes()))

    async def close(self) -> None:
        """End the processes and remove the temporary files. Requests that still wait fail."""
        self._closed = True
        tasks = list(self._busy.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for order in self._orders.values():
            order.done.set()
        await asyncio.gather(*(worker.close() for worker in self._workers))
        if self._cache is not None:
            self._cache.close()
            self._cache = None

    async def _get_file(self, kind: Kind, item: MediaItem) -> Path:
        key = kind, item
        if (known := self._cached(key)) is not None:
            is_current = await asyncio.to_thread(known.is_current)
            if is_current and self._cached(key) is known:  # it may have had to go meanwhile
                return known.path
        if self._closed:
            raise UserError(_CLOSED)
        cache = self._cache = self._cache or MediaCache()
        order = self._orders.setdefault(key, _Order())
        if not order.waiting and (idle := next((each for each in self._workers if each not in self._busy), None)):
            self._busy[idle] = asyncio.create_task(self._process_queue(idle, cache))
        order.waiting += 1
        try:
            await order.done.wait()
        finally:
            order.waiting -= 1
            if not order.waiting and not order.started:
                del self._orders[key]
        if isinstance(order.result, str):
            raise UserError(order.result)
        return order.result.path

    def _cached(self, key: _Key) -> MediaFile | None:
        return None if self._cache is None else self._cache.get(key)

    async def _process_queue(self, worker: MediaWorker, cache: MediaCache) -> None:
        while queue := [key for key, order in self._orders.items() if not order.started]:
            key = min(queue, key=lambda each: each[0] not in ("video", "footage", "scene", *get_args(OverlaySignal)))
            order = self._orders[key]
            order.started = True
            try:
                order.result = await self._make_and_cache(worker, cache, key)
            except Exception as error:  # such as a full disk; other requests wait for this worker
                order.result = f"this machine cannot prepare it ({error})"
            finally:
                del self._orders[key]
                order.done.set()
        del self._busy[worker]

    async def _make_and_cache(self, worker: MediaWorker, cache: MediaCache, key: _Key) -> MediaFile | str:
        folder = cache.new_folder()
        result = await worker.run_request(MediaRequest(self._dataset, self._export, *key, folder))
        if isinstance(result, MediaFile):
            cache.put(key, result, folder)
        else:
            shutil.rmtree(folder, ignore_errors=True)
        return result
