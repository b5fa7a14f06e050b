"""A second opinion on cuts and transitions, from the optical flow: what a camera or an encoder does is no edit."""

from dataclasses import dataclass
from functools import cached_property

import cv2
import numpy as np

from faceloom.curation._frames.changes import FrameChanges, to_grey_levels
from faceloom.curation._frames.spans import runs_of
from faceloom.curation._shots.edits import (
    EditConfig,
    _count_neighbour_frames,
    _detect_bursts,
    _detect_wipes,
    _mark_frames_after_edits,
    compute_jump_scores,
)
from faceloom.curation._shots.jumps import MIN_JUMP_LOG_ODDS, fit_camera, predict_jump_log_odds
from faceloom.curation._shots.repeats import FrameRepeats, estimate_unique_fps
from faceloom.curation._shots.steps import DETAIL_CHANNEL, LIGHT_CHANNEL, RESIDUAL_CHANNEL, FrameStepMaps
from faceloom.landmarks.landmarker import Box, Region
from faceloom.weights._own import WeightsConfig

_LEAST_CUT = 12.0  # levels
_MOST_REST = 0.3  # share of the detail
_MOST_LIGHT, _MOST_ZOOM, _MOST_PAN = 7.0, 0.02, 1.2
"""What a camera does in a frame at 30 fps: in levels, as a share, and in cells."""
_PLAINLY = 1.5  # so many times that light or zoom is an effect, even without a burst
_SURE_ODDS = 1.5  # a brisk nod stays below
_AROUND_S = 1.0
_LEAST_NEW = 0.85  # the share of the frames that are new pictures, without a stutter
_PATCH = 7  # cells


@dataclass(frozen=True)
class EditVerifier:
    """Judges the ``picture`` (source px) of the frames that have these ``changes`` and ``steps``.

    If it is ``paced``, speeds and usual changes are those of new pictures, so that repeated frames make no cut.
    """

    changes: FrameChanges
    steps: FrameStepMaps
    picture: Region
    weights: WeightsConfig
    paced: bool = False

    def confirms_cut(self, before_s: float, after_s: float) -> bool:
        """Whether there may be a cut between two analysed frames whose colours differ. No face is known yet."""
        changes = self.changes.between(before_s, after_s)
        around = self.changes.between(before_s - _AROUND_S, after_s + _AROUND_S)
        pace = self._measure_pace(around)
        unusual = np.maximum(changes.change - np.median(around.change[pace.is_new], axis=0), 0)
        change = np.linalg.norm(to_grey_levels(unusual[:, *self._cells]), axis=0)
        # Somewhere in a third of the rows, because a person is taller than a caption.
        if np.quantile(np.quantile(change, 0.9, axis=1), 2 / 3) < _LEAST_CUT:
            return False
        maps = self.steps.get_maps_between(changes.times_s[1], after_s)
        if self._exceeds_camera(maps, pace.new_share[around.times_s.searchsorted(changes.times_s[1])]):
            return True
        # What the flow explains least stands in for the face.
        rest = cv2.blur(maps[:, RESIDUAL_CHANNEL].max(axis=0), (_PATCH, _PATCH))
        row, column = np.unravel_index(rest.argmax(), rest.shape)
        patch = (np.array([column, row] * 2) + 0.5 + _PATCH / 2 * np.array([-1, -1, 1, 1])) * np.tile(
            changes.cell_px, 2
        )
        faces = np.where(np.isin(around.times_s, changes.times_s[1:])[:, None], patch, np.nan)
        return bool(
            predict_jump_log_odds(around, self.steps, faces, self.weights.locate("jumps")).max() > MIN_JUMP_LOG_ODDS
        )

    def find_edits(self, times_s: np.ndarray, faces: np.ndarray, config: EditConfig) -> np.ndarray:
        """As :func:`faceloom.curation._shots.edits.find_edits`."""
        changes = self.changes.between(times_s[0], times_s[-1])
        faces = faces[times_s.searchsorted(changes.times_s)]

        def read_maps(start: int, stop: int) -> np.ndarray:
            near_s = changes.times_s[
                max(1, start - _count_neighbour_frames(changes)) : stop + _count_neighbour_frames(changes)
            ]
            return self.steps.get_maps_between(near_s[0], near_s[-1])

        odds = predict_jump_log_odds(changes, self.steps, faces, self.weights.locate("jumps"))
        found = odds > MIN_JUMP_LOG_ODDS
        # The first opinion must agree where the model is unsure, and between repeats, where any step looks sudden to it.
        unsure = [
            at
            for at in np.flatnonzero(found)
            if odds[at] < _SURE_ODDS or _stutters(changes, Box(*faces[at]), changes.times_s[at])
        ]
        if unsure:
            found[unsure] = (
                compute_jump_scores(changes, np.where(found[:, None], faces, np.nan))[unsure] >= config.min_jump
            )
        pace = self._measure_pace(changes)
        effects = self._find_effects(changes, pace)
        for start, stop in runs_of(_detect_bursts(changes, self.picture, config, pace)):
            effects[start:stop] |= self._exceeds_camera(read_maps(start, stop), pace.new_share[start])
        found |= effects & pace.is_new
        for start, stop in runs_of(_detect_wipes(changes, faces, config)):
            found[start:stop] |= _is_replaced(read_maps(start, stop)[:, :, *changes.box_to_cells(Box(*faces[start]))])
        return _mark_frames_after_edits(changes.times_s[found], times_s)

    @cached_property
    def _haste(self) -> float:
        return self.changes.fps / 30

    @cached_property
    def _cells(self) -> tuple[slice, slice]:
        x, y, width, height = self.picture
        return self.changes.box_to_cells(Box(x, y, x + width, y + height))

    def _measure_pace(self, changes: FrameChanges) -> FrameRepeats:
        return FrameRepeats.measure(changes, self.picture) if self.paced else FrameRepeats.assume_new(changes)

    def _exceeds_camera(self, maps: np.ndarray, new_share: float) -> bool:
        """Whether any of the steps ``maps[k, 6, R, C]`` is more than a camera does. True without any."""
        return not len(maps) or any(self._compare_with_camera(step, new_share).max() > 1 for step in maps)

    def _find_effects(self, changes: FrameChanges, pace: FrameRepeats) -> np.ndarray:
        """The frames ``[N]`` of flashes and zooms. Before a plain wall, or with a shaky camera, they are no bursts."""
        mean = changes.change.mean(axis=(1, 2))[pace.first]
        near = _count_neighbour_frames(changes)
        found = np.zeros(len(mean), bool)
        is_new = pace.is_new
        for at in 1 + np.flatnonzero(np.isin(changes.times_s[1:], self.steps.times_s)):
            (step,) = self.steps.get_maps_between(changes.times_s[at], changes.times_s[at])
            if self._compare_with_camera(step, pace.new_share[at])[:2].max() > _PLAINLY:
                first = max(0, int(at) - near)
                for start, stop in runs_of(mean[first : at + near + 1] >= mean[at] / 2):
                    # A flash has a second half, but a single lively frame nearby is no part of it.
                    run = slice(first + start, first + stop)
                    found[run] |= is_new[run].sum() > 1 or run.start == at
        return found

    def _compare_with_camera(self, step: np.ndarray, new_share: float) -> np.ndarray:
        """Light, zoom, pan and rest of a ``step[6, R, C]``, as multiples of the most that a camera does in a new picture."""
        step = step[:, *self._cells]
        camera, zoom = fit_camera(step)
        speeds = (
            np.array([abs(np.median(step[LIGHT_CHANNEL])), zoom, np.hypot(*camera).mean()]) * self._haste * new_share
        )
        rest = step[RESIDUAL_CHANNEL].mean() / (step[DETAIL_CHANNEL].mean() + 1e-6)
        return np.asarray(np.array([*speeds, rest]) / [_MOST_LIGHT, _MOST_ZOOM, _MOST_PAN, _MOST_REST])


def _stutters(changes: FrameChanges, face: Box, time_s: float) -> bool:
    return estimate_unique_fps(changes, face, (time_s - _AROUND_S, time_s + _AROUND_S)) < _LEAST_NEW * changes.fps


def _is_replaced(maps: np.ndarray) -> bool:
    """Whether most cells of ``maps[k, 6, r, c]`` get another content in one of these steps, as under a wipe."""
    return bool((maps[:, RESIDUAL_CHANNEL] > _MOST_REST * maps[:, DETAIL_CHANNEL]).any(axis=0).mean() > 0.5)
