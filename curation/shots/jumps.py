"""Classify sudden changes between frames with a small trained model, to find the jump cuts among them.

The alternatives are a jolt of the camera, a dropped frame, a key frame, a caption or a change of light. A *suspect* is
a step that is sudden enough to be examined. The features come from the step's maps (see :class:`FrameStepMaps`).

A step has six maps: the flow in x and y, in cells, and then the *change*, the *residual* (the change that the flow does
not explain), the *detail* and the change of the light, in grey levels. Each row of ``steps.suspects`` has the indices of
a suspect and of one step on each side of it, and ``steps.keys`` marks the steps that lead to a key frame.
"""

import json
from functools import cache
from pathlib import Path

import numpy as np

from faceloom.curation.frames.changes import FrameChanges
from faceloom.curation.shots.edits import BODY_MARGINS, count_neighbour_frames, iter_excess_surprise
from faceloom.curation.shots.steps import CHANGE_CHANNEL, DETAIL_CHANNEL, FLOW, RESIDUAL_CHANNEL, FrameStepMaps
from faceloom.landmarks.landmarker import Box

MIN_JUMP_LOG_ODDS = -1.0
"""The log odds above which a step counts as a jump cut. They are negative because a missed cut spoils a sample, whereas
a false one only loses some footage.
"""
_END_PENALTY = 4.0
"""The most that is subtracted from the log odds near the first and last frame. One side has no neighbours there, so
ordinary motion looks sudden.
"""
_KEY_FRAME_PENALTY = 2.0
"""What is subtracted from the log odds at a key frame, where a low-bitrate stream catches up on the detail that it left
out.
"""
_FACE_MARGINS = np.array([0, -0.1, 0, -0.1])
"""The offsets added to a face box ``(x0, y0, x1, y1)``, in face widths and heights. The box moves up because captions
often touch the chin.
"""
_MIN_DETAIL_LEVELS = 1.5
"""The detail, in grey levels, that a cell needs for its optical flow to be reliable."""


def predict_jump_log_odds(
    changes: FrameChanges, steps: FrameStepMaps, faces: np.ndarray, weights_file: Path
) -> np.ndarray:
    """Return the log odds that each source frame follows a jump cut, ``[N]``.

    They are minus infinity for a frame that is not a suspect or has no face.

    Args:
        faces: The face box in each source frame, ``[N, 4]``, in source pixels. NaN if there is none.
        weights_file: The model's weights, as fitted by ``bench/fitting/jump_cuts.py``.
    """
    log_odds = np.full(len(faces), -np.inf)
    for frame, features in extract_jump_features(changes, steps, faces).items():
        # This is the fraction of the neighbouring frames that are missing on the side of the nearer end.
        missing_fraction = max(0, 1 - min(frame - 1, len(faces) - 1 - frame) / count_neighbour_frames(changes))
        is_key = steps.keys[steps.times_s.searchsorted(changes.times_s[frame])]
        log_odds[frame] = (
            run_jump_model(features, _load_weights(weights_file))
            - _END_PENALTY * missing_fraction
            - _KEY_FRAME_PENALTY * is_key
        )
    return log_odds


def run_jump_model(features: np.ndarray, weights: list[np.ndarray]) -> np.ndarray:
    """Return the log odds of a jump cut, ``[...]``, for features ``[..., F]``. The model is an MLP with one hidden layer."""
    hidden_weight, hidden_bias, output_weight, output_bias = weights
    return np.asarray(np.tanh(features @ hidden_weight + hidden_bias) @ output_weight + output_bias)


def extract_jump_features(changes: FrameChanges, steps: FrameStepMaps, faces: np.ndarray) -> dict[int, np.ndarray]:
    """Return the model's features ``[F]`` for each suspect frame that has a face, by its index in ``changes``.

    Args:
        faces: The face box in each source frame, ``[N, 4]``, in source pixels. NaN if there is none.
    """
    suspects_by_time = dict(zip(steps.times_s[steps.suspects[:, 0]], steps.suspects, strict=True))
    features_by_frame = {}
    for chunk, chunk_excess in iter_excess_surprise(changes):
        for frame, excess in enumerate(chunk_excess, chunk.start):
            if frame and changes.times_s[frame] in suspects_by_time and np.isfinite(face := faces[frame]).all():
                face_size = np.tile(face[2:] - face[:2], 2)
                regions = [
                    changes.box_to_cells(Box(*(face + face_size * margins)))
                    for margins in (_FACE_MARGINS, BODY_MARGINS)
                ]
                maps = steps.maps[suspects_by_time[changes.times_s[frame]]].astype(np.float64)
                features_by_frame[frame] = _compute_step_features(
                    maps, excess, regions, face_size[1] / changes.cell_px[1]
                )
    return features_by_frame


def fit_camera(step: np.ndarray) -> tuple[np.ndarray, float]:
    """Fit the camera motion (shift, rotation and zoom) that explains the flow of most cells.

    Args:
        step: The maps of one step, ``[6, R, C]``.

    Returns:
        The flow that the camera causes, ``[2, R, C]`` in cells, and the absolute relative change of scale.
    """
    # Positions and flow vectors are complex numbers, so that one complex factor describes both rotation and zoom.
    y, x = np.indices(step.shape[1:])
    position = x + 1j * y
    flow = step[0] + 1j * step[1]

    # Cells without detail get almost no weight, but not zero, so that the fit also works on a blank image.
    weights = reliability = (step[DETAIL_CHANNEL] > _MIN_DETAIL_LEVELS) + 1e-3

    # Iteratively reweighted least squares makes the fit robust against cells that move on their own.
    for _ in range(6):
        total_weight = weights.sum()
        centred_position = position - (weights * position).sum() / total_weight
        factor = (weights * flow * centred_position.conj()).sum() / (
            (weights * np.abs(centred_position) ** 2).sum() + 1e-9
        )
        camera = (weights * flow).sum() / total_weight + factor * centred_position
        weights = reliability / (np.abs(flow - camera) + 0.01)
    return np.stack([camera.real, camera.imag]), abs(abs(1 + factor) - 1)


def _compute_step_features(
    maps: np.ndarray, excess: np.ndarray, regions: list[tuple[slice, slice]], face_cells: float
) -> np.ndarray:
    """Return the logarithmic features ``[F]`` of one suspect step.

    Grey levels are divided by the local detail, so that the features do not depend on the skin tone.

    Args:
        maps: The maps ``[3, 6, R, C]`` of the step, and of one step shortly before and one shortly after it.
        excess: How much more abruptly each cell changes than in the neighbouring frames, ``[R, C]``.
        regions: The rows and columns of the cells of the face, and of the body.
        face_cells: The height of the face, in cells.
    """
    # The small constants that are added throughout keep logarithms and quotients finite. They, and the order of the
    # features, are part of the trained model.
    camera, zoom = fit_camera(maps[0])
    features = [zoom + 0.005, face_cells, np.hypot(*camera).mean() + 0.02]

    # A key frame changes every cell a little, but moves none.
    is_detailed = maps[0, DETAIL_CHANNEL] >= np.median(maps[0, DETAIL_CHANNEL])
    features += [
        *np.median(
            (maps[0, [CHANGE_CHANNEL, RESIDUAL_CHANNEL]] / (maps[0, DETAIL_CHANNEL] + 0.1))[:, is_detailed], axis=1
        )
        + 0.01
    ]

    for cells in regions:
        region_maps = maps[:, :, *cells]
        detail = region_maps[0, DETAIL_CHANNEL] + 0.1
        weights = detail / detail.sum()
        features += [excess[cells].mean() + 0.05, np.median(excess[cells]) + 0.05]

        # Compare the step with its two neighbours. Squaring the mean of square roots keeps a few extreme cells from
        # dominating.
        for channel in (CHANGE_CHANNEL, RESIDUAL_CHANNEL):
            now, *neighbour_values = np.sqrt(region_maps[:, channel]).mean(axis=(1, 2)) ** 2 / detail.mean() + 0.01
            features += [now, *sorted(neighbour_values)]
        now, before, after = region_maps[:, FLOW]
        usual_flow = (before + after) / 2
        # Across dropped frames, the motion continues as before and after, only further. Estimate how much further.
        num_elapsed_frames = np.clip(
            (weights * now * usual_flow).sum() / ((weights * usual_flow**2).sum() + 1e-9), 0, 4
        )

        # Measure the flow itself, what the camera does not explain, what dropped frames do not explain, the usual flow,
        # and how the flow changes from before to after.
        for flow in (now, now - camera[:, *cells], now - num_elapsed_frames * usual_flow, usual_flow, after - before):
            features.append((weights * np.sqrt(np.hypot(*flow))).sum() ** 2 + 0.01)
    return np.log(features)


@cache
def _load_weights(file: Path) -> list[np.ndarray]:
    """Load the model's weight and bias arrays from a JSON file."""
    return [np.array(values) for values in json.loads(file.read_text())]
