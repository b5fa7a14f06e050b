"""What the review learns of a cut before it is saved."""

import pytest

from faceloom.curation.selection.trim_bounds import find_trim_bounds, fit_crop, snap_trim
from faceloom.errors import UserError
from faceloom.shards.decisions.decisions import ReviewDecision, read_decisions
from faceloom.shards.decisions.places import get_face_span, read_sample_spans
from faceloom.shards.decisions.trims import read_trims
from faceloom.takedown.findings import Request
from tests.lean import lean
from tests.shards.casts import Role, cast, scene
from tests.shards.decided import saved
from tests.takedown.datasets import take

SIZES = (832, 480), (480, 832), (624, 624)


def with_lengths(*frames):
    config = lean()
    return config.model_copy(update={"export": config.export.model_copy(update={"frames": frames, "fps": 16})})


@pytest.fixture
def samples(tmp_path):
    """Anna is seen for 12 s, and Bo beside her for 4 s."""
    cast(tmp_path, scene("a", Role("anna", 0, samples=3), Role("bo", 0, lane=1)))
    return read_sample_spans(tmp_path).to_pylist()


def cut(row, t0_s, t1_s, **more):
    return ReviewDecision(
        action="cut", of="stretch", places=(get_face_span(row | {"t0_s": t0_s, "t1_s": t1_s}),), **more
    )


@pytest.mark.parametrize(("given", "snapped"), [((1, 5), (1, 4)), ((1, 11), (1, 6)), ((11, 12), (9, 12))])
def test_a_cut_gets_a_length_of_the_trainer_within_its_face_track(tmp_path, samples, given, snapped):
    wish = cut(samples[0], *given)
    assert snap_trim(wish, find_trim_bounds(tmp_path, wish.places[0], with_lengths(48, 80))).places[0].span_s == snapped


@pytest.mark.parametrize(("span", "reason"), [((0, 4), "too short for a sample of 80"), ((6, 11), "not found")])
def test_what_cannot_be_cut_is_refused(tmp_path, samples, span, reason):
    with pytest.raises(UserError, match=reason):
        find_trim_bounds(tmp_path, cut(samples[-1], *span).places[0], with_lengths(80))


def test_a_takedown_erases_cuts_and_bars_the_video(tmp_path, samples):
    other = saved(tmp_path, cut(samples[0], 0, 3))
    saved(tmp_path, cut(samples[-1], 0, 3))
    saved(tmp_path, cut(samples[-1] | {"face": None}, 0, 3))
    assert len(read_trims(tmp_path, read_decisions(tmp_path)).waiting) == 3
    take([tmp_path], Request(tracks=[samples[-1]["clip_id"]]))
    assert read_decisions(tmp_path) == [other]
    cuts = read_trims(tmp_path, [other])
    assert not cuts.outdated
    assert "taken down" in cuts.refused[other.id]


@pytest.mark.parametrize(
    ("shares", "expected"),
    [((0.1, 0.2, 0.35, 0.7), (200, 200, 500, 500, SIZES[2])), ((0, 0, 1, 1), (133, 0, 1734, 1000, SIZES[0]))],
)
def test_a_crop_gets_the_nearest_shape_and_shows_nothing_more(shares, expected):
    crop = fit_crop(shares, (2000, 1000), SIZES)
    assert (crop.x, crop.y, crop.w, crop.h, crop.size) == expected


@pytest.mark.parametrize("crop", [(0, 0, 640, 480), (0.5, 0, 0.5, 1), (float("nan"), 0, 1, 1)])
def test_a_crop_is_in_shares(crop):
    with pytest.raises(ValueError, match="fractions of the frame"):
        cut({"dataset": "d", "source_key": "a", "face": None}, 0, 3, crop=crop)
