"""Verify cuts and transitions with optical flow, so that camera motion and encoder artefacts do not count as edits.

A step's *maps* hold its flow, change, residual, detail and light in each cell (see :class:`FrameStepMaps`). The
*residual* is the change that the flow does not explain. :class:`FrameRepeats` has, for each frame, whether it is new
(``is_new``), the frame that first showed its image (``first``), and the fraction of new frames around it
(``new_share``).

The *jump-cut model* is a small classifier of sudden steps. The *plain jump score* needs no model, and measures how
abruptly the head and body change.
"""

from dataclasses import dataclass
from functools import cached_property

import cv2
import numpy as np

from faceloom.curation.frames.changes import FrameChanges, to_grey_levels
from faceloom.curation.shots.config import EditConfig
from faceloom.curation.shots.edits import (
    compute_jump_scores,
    count_neighbour_frames,
    detect_bursts,
    detect_wipes,
    mark_frames_after_edits,
)
from faceloom.curation.shots.jumps import MIN_JUMP_LOG_ODDS, fit_camera, predict_jump_log_odds
from faceloom.curation.shots.repeats import FrameRepeats, estimate_unique_fps
from faceloom.curation.shots.steps import DETAIL_CHANNEL, LIGHT_CHANNEL, RESIDUAL_CHANNEL, FrameStepMaps
from faceloom.landmarks.landmarker import Box, Region
from faceloom.landmarks.runs import find_runs
from faceloom.weights.own import WeightsConfig

_MIN_CUT_LEVELS = 12.0
"""The change beyond the usual, in grey levels, that a cut must cause in part of the image."""
_MAX_RESIDUAL_FRACTION = 0.3
"""The largest residual that camera motion leaves, as a fraction of the detail."""
_MAX_CAMERA_LIGHT_LEVELS = 7.0
"""The largest change of brightness that a camera causes per frame at 30 fps, in grey levels."""
_MAX_CAMERA_ZOOM = 0.02
"""The largest relative change of scale that a camera causes per frame at 30 fps."""
_MAX_CAMERA_PAN_CELLS = 1.2
"""The largest motion that a camera causes per frame at 30 fps, in cells."""
_EFFECT_FACTOR = 1.5
"""A change of light or zoom above this multiple of the camera's limit is an editing effect, even without a burst."""
_CONFIDENT_LOG_ODDS = 1.5
"""The log odds from which the jump-cut model is trusted by itself. A brisk nod stays below them."""
_CONTEXT_S = 1.0
"""How much time before and after a possible edit is used to judge it."""
_MIN_DISTINCT_FRACTION = 0.85
"""A video stutters if less than this fraction of its frames are distinct."""
_PATCH_CELLS = 7
"""The side length of the square that stands in for the face before any face is known."""


@dataclass(frozen=True)
class EditVerifier:
    """Checks whether the changes between the frames of a video are real edits.

    Speeds and usual changes are measured between distinct frames only, so that repeats do not look like cuts.

    Attributes:
        changes: The changes of every source frame.
        steps: The maps of the steps that may be edits.
        picture: The region of the source that holds the image, in pixels.
        weights: Selects the version of the jump-cut model.
    """

    changes: FrameChanges
    steps: FrameStepMaps
    picture: Region
    weights: WeightsConfig

    def confirms_cut(self, before_s: float, after_s: float) -> bool:
        """Return whether there may really be a cut between the consecutive analysed frames at two times.

        The cut detector has reported one there because the colours of the two frames differ. This check uses no face
        boxes, because it may run before any face is known.
        """
        changes = self.changes.between(before_s, after_s)
        context = self.changes.between(before_s - _CONTEXT_S, after_s + _CONTEXT_S)
        repeats = FrameRepeats.measure(context, self.picture)

        # Subtract each cell's usual change, and combine the source frames between the two times into one map `[R, C]`.
        unusual_change = np.maximum(changes.change - np.median(context.change[repeats.is_new], axis=0), 0)
        change = np.linalg.norm(to_grey_levels(unusual_change[:, *self._cells]), axis=0)

        # A third of the rows must have a large change somewhere, because a person is taller than a caption.
        if np.quantile(np.quantile(change, 0.9, axis=1), 2 / 3) < _MIN_CUT_LEVELS:
            return False

        # The steps start at index 1, because frame 0 is the one before the possible cut.
        maps = self.steps.get_maps_between(changes.times_s[1], after_s)
        if self._exceeds_camera(maps, repeats.new_share[context.times_s.searchsorted(changes.times_s[1])]):
            return True

        # Ask the jump-cut model. The patch that the flow explains least stands in for the face.
        residual = cv2.blur(maps[:, RESIDUAL_CHANNEL].max(axis=0), (_PATCH_CELLS, _PATCH_CELLS))
        row, column = np.unravel_index(residual.argmax(), residual.shape)

        # Convert the patch to a box `(x0, y0, x1, y1)` in source pixels. It is the face only in the frames in question,
        # so that the model scores no others.
        patch = (np.array([column, row] * 2) + 0.5 + _PATCH_CELLS / 2 * np.array([-1, -1, 1, 1])) * np.tile(
            changes.cell_px, 2
        )
        faces = np.where(np.isin(context.times_s, changes.times_s[1:])[:, None], patch, np.nan)
        return bool(
            predict_jump_log_odds(context, self.steps, faces, self.weights.locate("jumps")).max() > MIN_JUMP_LOG_ODDS
        )

    def find_edits(self, times_s: np.ndarray, faces: np.ndarray, config: EditConfig) -> np.ndarray:
        """Return which analysed frames follow a jump cut, or a frame of a flash or transition, as bool ``[T]``.

        Args:
            times_s: The times of the analysed frames, ``[T]``.
            faces: The face box ``(x0, y0, x1, y1)`` in each analysed frame, ``[T, 4]``, in source pixels. NaN if there
                is none.
        """
        changes = self.changes.between(times_s[0], times_s[-1])

        # Give each source frame the box of the first analysed frame at or after it.
        faces = faces[times_s.searchsorted(changes.times_s)]

        def read_maps(start: int, stop: int) -> np.ndarray:
            """Return the maps of the steps in and near a range of source frames."""
            nearby_times_s = changes.times_s[
                max(1, start - count_neighbour_frames(changes)) : stop + count_neighbour_frames(changes)
            ]
            return self.steps.get_maps_between(nearby_times_s[0], nearby_times_s[-1])

        log_odds = predict_jump_log_odds(changes, self.steps, faces, self.weights.locate("jumps"))
        is_edit = log_odds > MIN_JUMP_LOG_ODDS
        # The plain jump score must agree where the model is unsure, and also between repeats, where every step looks
        # sudden to the model.
        unsure_frames = [
            frame
            for frame in np.flatnonzero(is_edit)
            if log_odds[frame] < _CONFIDENT_LOG_ODDS
            or _has_stutter(changes, Box(*faces[frame]), changes.times_s[frame])
        ]
        if unsure_frames:
            is_edit[unsure_frames] = (
                compute_jump_scores(changes, np.where(is_edit[:, None], faces, np.nan))[unsure_frames]
                >= config.min_jump
            )

        # A burst counts only if a camera could not have caused it.
        repeats = FrameRepeats.measure(changes, self.picture)
        is_effect = self._find_effects(changes, repeats)
        for start, stop in find_runs(detect_bursts(changes, self.picture, config, repeats)):
            is_effect[start:stop] |= self._exceeds_camera(read_maps(start, stop), repeats.new_share[start])
        is_edit |= is_effect & repeats.is_new

        # A wipe counts only if it replaces the content of the face's box.
        for start, stop in find_runs(detect_wipes(changes, faces, config)):
            is_edit[start:stop] |= _is_replaced(read_maps(start, stop)[:, :, *changes.box_to_cells(Box(*faces[start]))])
        return mark_frames_after_edits(changes.times_s[is_edit], times_s)

    @cached_property
    def _scale_to_30_fps(self) -> float:
        """The factor that converts a change per source frame into a change per frame at 30 fps."""
        return self.changes.fps / 30

    @cached_property
    def _cells(self) -> tuple[slice, slice]:
        """The rows and columns of the cells that cover ``picture``."""
        x, y, width, height = self.picture
        return self.changes.box_to_cells(Box(x, y, x + width, y + height))

    def _exceeds_camera(self, maps: np.ndarray, distinct_fraction: float) -> bool:
        """Return whether there are no steps ``[k, 6, R, C]``, or any of them changes more than a camera could cause."""
        return not len(maps) or any(self._compare_with_camera(step, distinct_fraction).max() > 1 for step in maps)

    def _find_effects(self, changes: FrameChanges, repeats: FrameRepeats) -> np.ndarray:
        """Return the source frames of flashes and zoom transitions, as bool ``[N]``.

        The burst detector misses these in front of a plain wall, or with a shaky camera.
        """
        mean_change = changes.change.mean(axis=(1, 2))[repeats.first]
        num_neighbours = count_neighbour_frames(changes)
        is_effect = np.zeros(len(mean_change), bool)
        is_new = repeats.is_new

        # Among the steps that have maps, find those whose light or zoom (the first two ratios) is far beyond a
        # camera's. Then mark the nearby runs of frames that change at least half as much.
        for frame in 1 + np.flatnonzero(np.isin(changes.times_s[1:], self.steps.times_s)):
            (step,) = self.steps.get_maps_between(changes.times_s[frame], changes.times_s[frame])
            if self._compare_with_camera(step, repeats.new_share[frame])[:2].max() > _EFFECT_FACTOR:
                search_start = max(0, int(frame) - num_neighbours)
                for start, stop in find_runs(
                    mean_change[search_start : frame + num_neighbours + 1] >= mean_change[frame] / 2
                ):
                    # Include the second half of a flash, but not a single frame nearby that happens to change a lot.
                    run = slice(search_start + start, search_start + stop)
                    is_effect[run] |= is_new[run].sum() > 1 or run.start == frame
        return is_effect

    def _compare_with_camera(self, step: np.ndarray, distinct_fraction: float) -> np.ndarray:
        """Return the light change, zoom, pan and residual of a step, ``[4]``, as multiples of a camera's limits.

        Args:
            step: The maps of the step, ``[6, R, C]``.
            distinct_fraction: The fraction of nearby frames that are not repeats. It converts the frame rate into the
                rate of distinct frames.
        """
        step = step[:, *self._cells]
        camera, zoom = fit_camera(step)
        speeds = (
            np.array([abs(np.median(step[LIGHT_CHANNEL])), zoom, np.hypot(*camera).mean()])
            * self._scale_to_30_fps
            * distinct_fraction
        )
        residual = step[RESIDUAL_CHANNEL].mean() / (step[DETAIL_CHANNEL].mean() + 1e-6)
        return np.asarray(
            np.array([*speeds, residual])
            / [_MAX_CAMERA_LIGHT_LEVELS, _MAX_CAMERA_ZOOM, _MAX_CAMERA_PAN_CELLS, _MAX_RESIDUAL_FRACTION]
        )


def _has_stutter(changes: FrameChanges, face: Box, time_s: float) -> bool:
    """Return whether the face's region has many repeated frames around ``time_s``."""
    return (
        estimate_unique_fps(changes, face, (time_s - _CONTEXT_S, time_s + _CONTEXT_S))
        < _MIN_DISTINCT_FRACTION * changes.fps
    )


def _is_replaced(maps: np.ndarray) -> bool:
    """Return whether most cells get new content in at least one of the steps ``[k, 6, r, c]``, as happens in a wipe."""
    return bool((maps[:, RESIDUAL_CHANNEL] > _MAX_RESIDUAL_FRACTION * maps[:, DETAIL_CHANNEL]).any(axis=0).mean() > 0.5)
