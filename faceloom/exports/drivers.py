"""Cuts the other video of a pair for the same time as a clip, so that both show one motion from frame to frame."""

import os
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from faceloom.curation._pipeline.fetch import SourceChangedError
from faceloom.curation.crop._crop import CropWindow
from faceloom.curation.footage.video import Probe
from faceloom.errors import UserError
from faceloom.exports.pairs import BOX_FPS, SIDES, _split_state, read_pairs
from faceloom.fingerprint import fingerprint
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, location

_FACE_Y = 0.42
"""Where the middle of the face lies in the crop, as in that of a sample."""


@dataclass(frozen=True, eq=False)
class Driver:
    """A video that shows the motion of another from beginning to end: ``seconds`` of it were compared.

    ``boxes[T, 4]`` are those of the face, three a second, in px (x0, y0, x1, y1); NaN where there is none. ``size`` is that
    of the file in bytes.
    """

    path: str
    size: int
    seconds: float
    boxes: NDArray[np.float32]
    _compared: tuple[str, str] | None = None
    """The checksums of this file and of its partner when they were compared. Older ledgers have only the sizes."""

    def _verify_checksums(self, checksum: str, partner: str, partners_checksum: str) -> None:
        """Raise :class:`SourceChangedError` unless the files that have these checksums now were compared."""
        files = (self.path, checksum), (partner, partners_checksum)
        for (path, now), then in zip(files, self._compared or [str(self.size)], strict=False):
            if then not in (now, now.partition(":")[0]):
                raise SourceChangedError(f"{path} has changed since it was compared; run `faceloom pairs` again")


class Drivers:
    """The kept pairs of a ledger, by the files of both videos. Raises :class:`UserError` if there are none."""

    def __init__(self, ledger: AnyPath) -> None:
        ledger = location(ledger)
        kept = [row for row in read_pairs(ledger) if row["outcome"] == "kept"]
        if not kept:
            raise UserError(f"{ledger} has no kept pair; compare other videos with `faceloom pairs`")
        self.fingerprint = fingerprint(
            pairs=[[each for side in SIDES for each in (row[side], _split_state(row, side)[0])] for row in kept]
        )
        self._drivers: dict[str, list[Driver]] = {}
        for row in kept:
            for one, other in (SIDES, SIDES[::-1]):
                boxes = np.reshape(np.array(row[f"{other}_boxes"], np.float32), (-1, 4))
                size = int(row[f"{other}_state"].split()[0])
                driver = Driver(
                    row[other], size, row["seconds"], boxes, (_split_state(row, other)[1], _split_state(row, one)[1])
                )
                self._drivers.setdefault(os.path.realpath(row[one]), []).append(driver)

    def of(self, path: str, number: int, barred: Callable[[str], bool] = lambda _: False) -> Driver | None:
        """The driver of clip ``number`` of a video, whose clips take all its drivers in turn. None if it is in no pair.

        Drivers whose path is ``barred`` do not count.
        """
        found = [driver for driver in self._drivers.get(os.path.realpath(path), ()) if not barred(driver.path)]
        return found[number % len(found)] if found else None


def same_moments(driver: Probe, source: Probe, shown: NDArray[np.int64], fps: int) -> NDArray[np.int64]:
    """The driver's frames nearest to the instants of a video at ``fps`` that begins with frame ``shown[0]`` of ``source``.

    The two videos begin at the same time, whatever their clocks say.
    """
    instants = source.pts_s[shown[0]] - source.pts_s[0] + np.arange(len(shown)) / fps
    times = driver.pts_s - driver.pts_s[0]
    right = np.clip(np.searchsorted(times, instants), 1, len(times) - 1)
    return np.asarray(np.where(instants - times[right - 1] <= times[right] - instants, right - 1, right))


def window_around(
    driver: Driver, begin_s: float, end_s: float, size: tuple[int, int], shape: tuple[int, int] = (WIDTH, HEIGHT)
) -> CropWindow | None:
    """The largest crop that fits into the picture, with the face between two times of the driver as in a sample.

    ``size`` is that of the picture, and ``shape`` that of the exported video. None if no face was seen then.
    """
    boxes = driver.boxes[int(begin_s * BOX_FPS) : int(np.ceil(end_s * BOX_FPS)) + 1]
    boxes = boxes[np.isfinite(boxes).all(axis=1)]
    if not len(boxes):
        return None
    width, height = size
    # Multiples of 4, so that 3:2 is exact.
    tall = int(min(height, width * shape[1] / shape[0]) // 4 * 4)
    wide = min(width, round(tall * shape[0] / shape[1]))
    x, y = np.median(boxes.reshape(-1, 2, 2).mean(axis=1), axis=0) - [wide / 2, _FACE_Y * tall]
    x = int(np.clip(x, 0, width - wide))
    y = int(np.clip(y, 0, height - tall))
    return CropWindow(x, y, wide, tall, "wide", (0, width), shape)
