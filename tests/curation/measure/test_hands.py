"""Which of the hands that the networks find count as hands before the face."""

from types import SimpleNamespace

import numpy as np
import pytest

from faceloom.curation.measure.hands import Hands, is_hand_before_face
from faceloom.curation.measure.view import SourceWindow


@pytest.mark.parametrize(
    ("top", "bottom", "counts"),
    [
        (0.55, 0.95, True),
        (0.6, 0.8, False),  # too small: an ear
        (0.72, 1.12, False),  # below the face
        (0.32, 0.68, False),  # wholly on the face: a mouth that is wide open
    ],
)
def test_a_hand_counts_if_it_reaches_before_the_face_and_is_as_large_as_hands_are(top, bottom, counts):
    """The face is at 0.3 to 0.7 of the picture, in both directions."""
    face = np.random.default_rng(0).uniform(0.3, 0.7, (478, 3))
    face[:2, :2] = (0.3, 0.3), (0.7, 0.7)
    hand = np.column_stack([np.full(21, 0.5), np.linspace(top, bottom, 21)]) * 400
    finder = SimpleNamespace(hands=lambda *_: [hand])
    assert is_hand_before_face(np.zeros((400, 400, 3), np.uint8), face, finder) is counts


@pytest.mark.parametrize(
    ("skim", "with_hand", "searched", "share"),
    [
        (True, [], 4, 0),
        (True, [0, 6], 9, 2 / 9),
        (True, [42, 48], 9, 2 / 9),
        (True, [12], 4, 0),
        (False, [12], 9, 1 / 9),
    ],
)
def test_skimming_saves_searches_and_counts_every_hand_that_stays_for_two(
    monkeypatch, skim, with_hand, searched, share
):
    seen = []
    monkeypatch.setattr(
        "faceloom.curation.measure.hands.is_hand_before_face", lambda at, *_: seen.append(at) or at in with_hand
    )
    reader, record = SimpleNamespace(frames=lambda at, keep: at), SimpleNamespace(points=np.zeros((49, 478, 3)))
    window = SourceWindow(SimpleNamespace(fps=12.0), 0, reader, np.arange(49), record, None)
    assert Hands(skim=skim).using(object())(window) == {"hand_share": share}
    assert len(set(seen)) == len(seen) == searched
