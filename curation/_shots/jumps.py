"""Tells a jump cut from a jolt, a lost frame, a key frame, a caption or a change of the light, by a small fitted model."""

import json
from functools import cache
from pathlib import Path

import numpy as np

from faceloom.curation._frames.changes import FrameChanges
from faceloom.curation._shots.edits import _BODY_MARGINS, _count_neighbour_frames, iter_excess_surprise
from faceloom.curation._shots.steps import CHANGE_CHANNEL, DETAIL_CHANNEL, FLOW, RESIDUAL_CHANNEL, FrameStepMaps
from faceloom.landmarks.landmarker import Box

MIN_JUMP_LOG_ODDS = -1.0  # their logarithm; a missed cut spoils a clip, and a false one only costs time
_AT_END = 4.0  # so much more at the ends, where one side is missing and ordinary motion looks sudden
_AT_KEY = 2.0  # and at a key frame, where a thin stream catches up with what it left out
_FACE = np.array([0, -0.1, 0, -0.1])  # captions often touch the chin
_LEAST_DETAIL = 1.5  # levels; the flow of a plainer cell is a guess


def predict_jump_log_odds(changes: FrameChanges, steps: FrameStepMaps, faces: np.ndarray, fitted: Path) -> np.ndarray:
    """The log odds ``[N]`` that a frame follows a jump cut, by the weights that ``bench.jump_cuts`` has ``fitted``.

    The other arguments are as for :func:`extract_jump_features`.
    """
    odds = np.full(len(faces), -np.inf)
    for at, features in extract_jump_features(changes, steps, faces).items():
        missing = max(0, 1 - min(at - 1, len(faces) - 1 - at) / _count_neighbour_frames(changes))
        is_key = steps.keys[steps.times_s.searchsorted(changes.times_s[at])]
        odds[at] = run_jump_model(features, _load_weights(fitted)) - _AT_END * missing - _AT_KEY * is_key
    return odds


def run_jump_model(features: np.ndarray, weights: list[np.ndarray]) -> np.ndarray:
    """The log odds ``[...]`` of a jump cut, from ``features[..., F]``, by a network with one hidden layer."""
    first, first_bias, second, second_bias = weights
    return np.asarray(np.tanh(features @ first + first_bias) @ second + second_bias)


def extract_jump_features(changes: FrameChanges, steps: FrameStepMaps, faces: np.ndarray) -> dict[int, np.ndarray]:
    """The features ``[F]`` of each suspect frame of ``changes`` that has one of ``faces[N, 4]`` (source px, or NaN)."""
    suspects = dict(zip(steps.times_s[steps.suspects[:, 0]], steps.suspects, strict=True))
    found = {}
    for part, block in iter_excess_surprise(changes):
        for at, sudden in enumerate(block, part.start):
            if at and changes.times_s[at] in suspects and np.isfinite(face := faces[at]).all():
                size = np.tile(face[2:] - face[:2], 2)
                regions = [changes.box_to_cells(Box(*(face + size * reach))) for reach in (_FACE, _BODY_MARGINS)]
                maps = steps.maps[suspects[changes.times_s[at]]].astype(np.float64)
                found[at] = _describe(maps, sudden, regions, size[1] / changes.cell_px[1])
    return found


def fit_camera(step: np.ndarray) -> tuple[np.ndarray, float]:
    """The shift, turn and zoom that most cells of a ``step[6, R, C]`` have: as a flow ``[2, R, C]``, and the zoom alone."""
    y, x = np.indices(step.shape[1:])
    place = x + 1j * y
    flow = step[0] + 1j * step[1]
    weights = trust = (step[DETAIL_CHANNEL] > _LEAST_DETAIL) + 1e-3
    for _ in range(6):
        total = weights.sum()
        centred = place - (weights * place).sum() / total
        factor = (weights * flow * centred.conj()).sum() / ((weights * np.abs(centred) ** 2).sum() + 1e-9)
        camera = (weights * flow).sum() / total + factor * centred
        weights = trust / (np.abs(flow - camera) + 0.01)
    return np.stack([camera.real, camera.imag]), abs(abs(1 + factor) - 1)


def _describe(
    maps: np.ndarray, sudden: np.ndarray, regions: list[tuple[slice, slice]], face_cells: float
) -> np.ndarray:
    """``maps[3, 6, R, C]`` are of a step and the two beside it. Levels count as shares of the detail, whatever the skin."""
    camera, zoom = fit_camera(maps[0])
    features = [zoom + 0.005, face_cells, np.hypot(*camera).mean() + 0.02]
    # A key frame changes every cell a little, and moves none.
    detailed = maps[0, DETAIL_CHANNEL] >= np.median(maps[0, DETAIL_CHANNEL])
    features += [
        *np.median((maps[0, [CHANGE_CHANNEL, RESIDUAL_CHANNEL]] / (maps[0, DETAIL_CHANNEL] + 0.1))[:, detailed], axis=1)
        + 0.01
    ]
    for cells in regions:
        part = maps[:, :, *cells]
        detail = part[0, DETAIL_CHANNEL] + 0.1
        weights = detail / detail.sum()
        features += [sudden[cells].mean() + 0.05, np.median(sudden[cells]) + 0.05]
        for name in (CHANGE_CHANNEL, RESIDUAL_CHANNEL):
            now, *beside = np.sqrt(part[:, name]).mean(axis=(1, 2)) ** 2 / detail.mean() + 0.01
            features += [now, *sorted(beside)]
        now, before, after = part[:, FLOW]
        usual = (before + after) / 2
        # Across lost frames, all goes on as before and after, only further.
        frames = np.clip((weights * now * usual).sum() / ((weights * usual**2).sum() + 1e-9), 0, 4)
        for flow in (now, now - camera[:, *cells], now - frames * usual, usual, after - before):
            features.append((weights * np.sqrt(np.hypot(*flow))).sum() ** 2 + 0.01)
    return np.log(features)


@cache
def _load_weights(file: Path) -> list[np.ndarray]:
    return [np.array(each) for each in json.loads(file.read_text())]
