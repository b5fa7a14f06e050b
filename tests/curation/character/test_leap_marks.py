"""The few frames that earlier releases stored must answer as all frames would: the reference looks at every one."""

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from faceloom.curation.character.config import ContinuityConfig
from faceloom.curation.character.continuity import VIEW_SHAPE, at_breaks, break_ratios, find_large_movements
from faceloom.curation.character.migrations import shots_differ

DEFAULT = ContinuityConfig()
CHOICES = {
    "max_turn_deg": [12.0, 20.0, 25.0, 40.0, 300.0],
    "max_expression_ratio": [3.0, 6.0, 12.0],
    "min_expression_leap": [4.0, 8.0, 16.0],
    "max_shape_leap_cm": [0.3, 0.45, 1.0],
    "min_sudden_ratio": [1.5, 2.5, 4.0],
    "min_lasting_ratio": [1.2, 2.0, 3.0],
}
CUTS = [20, 45]
configs = st.builds(ContinuityConfig, **{name: st.sampled_from(values) for name, values in CHOICES.items()})


def clip(seed: int) -> dict[str, np.ndarray]:
    """A clip of 60 frames in which face and picture jump now and then, with two cuts."""
    rng = np.random.default_rng(seed)
    jumps = rng.random(60) < 0.3
    moved = rng.uniform(0, 1, (60, 4)) * [60, 15, 20, 1.5] * jumps[:, None]
    moved[0] = 0
    change = rng.uniform(2, 6, 60) * np.where(rng.random(60) < 0.3, rng.uniform(1, 20, 60), 1)
    views = np.cumsum(rng.normal(0, 6, (60, *VIEW_SHAPE)), axis=0) + 128
    views = np.clip(views, 0, 255).astype(np.uint8)
    return {"moved": moved, "change": change, "views": views, "ends": np.isin(np.arange(60), CUTS)}


def shot_ends(of: dict[str, np.ndarray], config: ContinuityConfig) -> np.ndarray:
    leapt = at_breaks(find_large_movements(of["moved"], config), of["change"], of["views"], CUTS, config)
    return np.asarray(leapt | of["ends"])


def _find_strongest(marks: np.ndarray) -> np.ndarray:
    """Return the Pareto front of ``marks`` ``[N, 6]``: the marks that no other exceeds in one value and reaches in all.

    Equal marks are returned once.
    """
    front = np.empty((0, 6))
    for mark in marks[np.argsort(-marks.sum(axis=1), kind="stable")]:  # a mark cannot dominate an earlier one
        if not (front >= mark).all(axis=1).any():
            front = np.concatenate([front, mark[None]])
    return front


def marks_of(of: dict[str, np.ndarray], config: ContinuityConfig) -> list[float]:
    """Return the marks as releases up to 0.7.0 stored them: the strongest frames that are no leaps, and the weakest leaps."""
    limits = np.array([getattr(config, name) for name in CHOICES])
    floors = np.minimum((10.0, 3.0, 4.0, 0.25, 1.5, 1.2), limits)
    lenient = config.model_copy(update=dict(zip(CHOICES, floors.tolist(), strict=True)))
    frames = np.flatnonzero(find_large_movements(of["moved"], lenient) & ~of["ends"])
    marks = np.reshape(
        [[*of["moved"][at], *break_ratios(at, of["change"], of["views"], CUTS)] for at in frames], (-1, 6)
    )
    marks = np.where(marks > floors, marks, 0.0)
    marks = marks[marks[:, 4:].any(axis=1)]
    is_leap = find_large_movements(marks[:, :4], config) & (marks[:, 4:] > limits[4:]).any(axis=1)
    return np.concatenate([_find_strongest(marks[~is_leap]), -_find_strongest(-marks[is_leap])]).ravel().tolist()


@settings(max_examples=50, deadline=None)
@given(st.integers(0, 10**6), configs, configs)
def test_the_marks_answer_as_all_frames_would(seed: int, was: ContinuityConfig, now: ContinuityConfig) -> None:
    of = clip(seed)
    marks = marks_of(of, was)
    assert len(marks) <= 6 * np.count_nonzero(of["moved"].any(axis=1))
    differs = not np.array_equal(shot_ends(of, was), shot_ends(of, now))
    column = pa.chunked_array([pa.array([[]], pa.list_(pa.float64())), pa.array([marks], pa.list_(pa.float64()))])
    assert shots_differ(column, was, now).tolist() == [False, differs]


def test_what_cannot_be_told_counts_as_different() -> None:
    column = pa.chunked_array([pa.array([None, []], pa.list_(pa.float64()))])
    assert shots_differ(column, DEFAULT, ContinuityConfig(max_turn_deg=30)).tolist() == [True, False]
    assert shots_differ(column, DEFAULT, ContinuityConfig(max_turn_deg=9)).tolist() == [True, True]


@pytest.mark.parametrize("ratio", [0.0, 1.0])
def test_a_dataset_with_lower_limits_than_usual_is_answered_too(ratio: float) -> None:
    was = ContinuityConfig(min_sudden_ratio=ratio)
    of = clip(1)
    column = pa.chunked_array([pa.array([marks_of(of, was)], pa.list_(pa.float64()))])
    assert not shots_differ(column, was, was).any()
    assert shots_differ(column, was, ContinuityConfig(min_sudden_ratio=4.0)).all()
