"""Finds where a face's motion comes again within one shot: backwards in a boomerang, forwards in a short loop.

A nod also retraces itself. So three things must agree: where the pixels change, how the picture moves, and how the face does.
"""

from collections.abc import Iterator

import cv2
import numpy as np

from faceloom.curation._frames.changes import FrameChanges
from faceloom.curation._frames.spans import runs_of
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.record import LandmarkRecord

_TURNS = (2.0, 0.58), (1.0, 0.68), (0.5, 0.8)
"""Seconds on each side of a turn, and their least likeness."""
_FURTHER = 0.85  # this share of it is enough once a turn is sure, because a calm moment shows little but noise
_LOOP_S = 2.0
_LOOP = 0.76
_PERIODS_S = 0.4, 8.0  # what comes again later is in another clip, and is found as a copy
_GOES_ON = 0.3  # a replay lasts until a second has less likeness
_STEP_S = 0.16
_USUAL_S = 0.6
_BODY = np.array([-0.5, -0.4, 0.5, 0.8])  # beyond the face's box, in its widths and heights
_NOISE = 0.003


def find_replays(
    changes: FrameChanges, times_s: np.ndarray, record: LandmarkRecord, faces: np.ndarray, views: np.ndarray
) -> np.ndarray:
    """When each frame at ``times_s[T]`` was last shown: ``[T]``, -inf if never, and inf from the turn of a boomerang on.

    ``faces[T, 4]`` are the boxes of the face of ``record`` in source px, and ``views[T, h, w]`` are tiny grey pictures.
    """
    changes = changes.between(times_s[0], times_s[-1])
    found = record.found
    fps = changes.fps
    count = len(changes.times_s)
    if found.sum() < 2 or fps * _STEP_S < 1:
        return np.full(len(times_s), -np.inf)
    between_s = changes.times_s - 0.5 / fps
    state = np.hstack([np.sqrt(record.blendshapes), np.tile(record.pose[:, :3, 2:].reshape(-1, 6), 3)])
    face, picture = (_differentiate(each[found], times_s[found], between_s) for each in (state, views))
    moves = np.hstack([_normalise(face / (np.abs(face).mean(axis=0) + _NOISE)), _normalise(picture)])
    places = _locate_change(changes, np.median(faces[found], axis=0))
    forth = np.hstack([places, moves])
    back = np.hstack([places, -moves])
    shown_s = np.full(count, -np.inf)
    second = round(fps)
    step = round(_STEP_S * fps)  # frames in between have much the same vectors
    length = round(_LOOP_S * fps / step)
    for lag in reversed(range(round(_PERIODS_S[0] * fps), min(round(_PERIODS_S[1] * fps), count))):
        for start, stop in runs_of(_average(_compare(forth[lag::step], forth[::step]), length) >= _LOOP):
            again = slice(start * step, (stop + length - 1) * step)
            shown_s[lag:][again] = changes.times_s[:-lag][again]
    turned = np.zeros(count, bool)
    is_boomerang = any(_find_turns(forth, back, fps))
    for before, after in set(_find_turns(forth, back, fps, _FURTHER)) if is_boomerang else ():
        likeness = _compare(forth[after:], back[before::-1])
        ends = np.flatnonzero(_average(likeness, second) < _GOES_ON)
        turned[after : after + (ends[0] + second // 2 if len(ends) else len(likeness))] = True
    return np.where(turned, np.inf, shown_s)[changes.times_s.searchsorted(times_s)]


def _find_turns(forth: np.ndarray, back: np.ndarray, fps: float, share: float = 1.0) -> Iterator[tuple[int, int]]:
    """The frames before and after each turn. They are one if the last picture is shown twice."""
    for reach_s, least in _TURNS:
        reach = round(reach_s * fps)
        for gap in (0, 1) if (count := len(forth) - 2 * reach) > 0 else ():
            steps = range(round(_STEP_S * fps), reach, max(1, round(fps / 15)))
            pairs = [_compare(forth[reach + gap + step :][:count], back[reach - step :]) for step in steps]
            yield from (
                (at, at + gap) for at in (reach + np.flatnonzero(np.mean(pairs, axis=0) >= share * least)).tolist()
            )


def _locate_change(changes: FrameChanges, face: np.ndarray) -> np.ndarray:
    """Which cells around ``face[4]`` change more than they usually do, as unit vectors ``[N, cells]``."""
    cells = changes.change[:, *changes.box_to_cells(Box(*face + np.tile(face[2:] - face[:2], 2) * _BODY))]
    # An encoder gives frames more or fewer bits in a cycle, which is no loop.
    spread = _normalise(cv2.blur(np.sqrt(cells.reshape(len(cells), -1), dtype=np.float32), (1, 3)), 1.0)
    return _normalise(spread - cv2.blur(spread, (1, int(_USUAL_S * changes.fps) | 1)))


def _differentiate(values: np.ndarray, times_s: np.ndarray, at_s: np.ndarray) -> np.ndarray:
    """How ``values[T, ...]`` at ``times_s[T]`` change around ``at_s[N]``: ``[N, D]``."""
    values = values.reshape(len(values), -1).astype(np.float32)
    places = np.interp([at_s - _STEP_S / 2, at_s + _STEP_S / 2], times_s, np.arange(len(values)))
    whole = np.minimum(places.astype(int), len(values) - 2)
    before, after = values[whole] + (places - whole).astype(np.float32)[..., None] * np.diff(values, axis=0)[whole]
    return np.asarray(after - before)


def _normalise(rows: np.ndarray, noise: float = _NOISE) -> np.ndarray:
    return np.asarray(rows / (np.linalg.norm(rows, axis=1, keepdims=True) + noise))


def _compare(a: np.ndarray, b: np.ndarray) -> np.ndarray:
    """The likeness, -1 to 1, of the rows that both have. Each is three unit vectors."""
    return np.asarray(np.einsum("ij,ij->i", a[: len(b)], b[: len(a)]) / 3)


def _average(values: np.ndarray, length: int) -> np.ndarray:
    sums = np.concatenate([np.zeros(1), values], dtype=np.float64).cumsum()
    return np.asarray((sums[length:] - sums[:-length]) / length)
