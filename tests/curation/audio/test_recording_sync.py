"""The shots of a video share their evidence on the lip sync. The talkers are made up, so their offsets are known."""

import numpy as np
import pytest

from faceloom.curation.audio.lip_sync import LipSync
from faceloom.curation.audio.recording_sync import SyncEvidence, decide_sync, measure_evidence
from tests.curation.talkers import talker

MODEL = LipSync.read()
DELAYS_MS = np.arange(-600, 601, 20)


def spoken(seconds, delay_ms=0, seed=0):
    someone = talker(seconds, delay_ms, seed)
    return measure_evidence(MODEL, someone.lips, someone.times_s, someone.sound[0])


def peaked(seconds, delay_ms, match):
    """A shot that matches at one delay. Real speech reaches about 2, and 5 s of another voice reach 1 by chance."""
    curve = match * np.exp(-(((DELAYS_MS - delay_ms) / 60) ** 2))
    return SyncEvidence(np.arange(seconds) + 0.5, np.tile(0.65 * curve, (seconds, 1)), np.full(seconds, 0.65))


def offsets(*shots):
    return [decision.get_offset_ms() for decision in decide_sync(shots)]


def mismatches(*shots):
    return [decision.get_gain() < 0.2 for decision in decide_sync(shots)]


@pytest.mark.parametrize("delay_ms", [-400, -200, 0, 200, 400])
def test_the_shots_of_a_recording_get_one_offset_with_its_sign(delay_ms):
    (offset_ms,) = {*offsets(*(spoken(4, delay_ms, seed) for seed in range(4)))}
    assert offset_ms == pytest.approx(delay_ms, abs=60)


def test_a_short_shot_that_matches_best_far_away_is_not_moved_there():
    odd = peaked(5, 560, 1.5)
    assert offsets(odd) == [None]
    assert offsets(peaked(8, 0, 2), odd, peaked(8, 0, 2)) == [0, 0, 0]
    assert offsets(peaked(8, 0, 2), odd)[1] in (0, None)


def test_a_larger_offset_needs_more_evidence():
    assert offsets(peaked(5, 100, 1.7)) == [pytest.approx(100, abs=15)]
    assert offsets(peaked(5, 400, 1.7)) == [None]
    assert offsets(*[peaked(5, 400, 1.7)] * 3) == [400] * 3


def test_a_weak_shot_borrows_the_offset_of_later_ones():
    weak = peaked(3, 200, 0.8)
    assert offsets(weak) == [None]
    assert offsets(weak, peaked(12, 200, 2)) == [pytest.approx(200, abs=10)] * 2


def test_spliced_recordings_get_their_own_offsets():
    found = offsets(*(spoken(5, delay_ms, seed) for seed, delay_ms in enumerate([0] * 3 + [300] * 3 + [0] * 3)))
    assert found == pytest.approx([0] * 3 + [300] * 3 + [0] * 3, abs=60)


def test_a_span_that_no_offset_dominates_gets_none():
    first, second = peaked(15, 0, 2.4), peaked(15, 300, 2.4)
    joined = SyncEvidence(np.arange(30) + 0.5, np.vstack([first.matches, second.matches]), np.full(30, 0.65))
    (decision,) = decide_sync([joined])
    assert [decision.get_offset_ms(*span) for span in ((0, 4), (13, 17), (26, 30))] == [0, None, 300]


def test_a_poor_match_is_another_voice_only_with_enough_evidence():
    poor = peaked(3, 0, 0.5)
    assert mismatches(poor) == [False]
    dubbed = [peaked(5, delay_ms, 0.9) for delay_ms in (-100, 240, -400, 80, 500)]
    assert (mismatches(*dubbed), offsets(*dubbed)) == ([True] * 5, [None] * 5)
    assert mismatches(spoken(8), dubbed[1], spoken(8, seed=2)) == [False, True, False]


def test_still_lips_and_a_lost_face_are_no_evidence_and_share_the_offset():
    someone = talker(8, 200)
    still = measure_evidence(MODEL, np.ones_like(someone.lips), someone.times_s, someone.sound[0])
    assert offsets(still) == [None]
    assert offsets(spoken(8, 200), still) == [pytest.approx(200, abs=60)] * 2
    someone.lips[24:72] = np.nan
    lost = measure_evidence(MODEL, someone.lips, someone.times_s, someone.sound[0])
    assert lost.weights_s[3:5].max() < 0.05 < lost.weights_s[0]


def test_a_shot_that_is_too_short_to_compare_has_no_result():
    (decision,) = decide_sync([spoken(1)])
    assert (decision.get_offset_ms(), decision.get_gain()) == (None, None)
