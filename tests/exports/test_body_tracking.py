"""Which side a hand is given, when single looks disagree."""

import numpy as np

from faceloom.exports.body.networks import HandLandmarks, RotatedSquare
from faceloom.exports.body.skeleton import HANDS, WRISTS
from faceloom.exports.body.tracking import SkeletonObservation, assemble_skeletons


def sides(rights, wrist):
    """Whether the left and the right hand are shown, for a hand that was followed as the left one."""
    body = np.zeros((20, 3))
    body[WRISTS[0], 2] = wrist
    square = RotatedSquare(np.zeros(2), np.ones(2))
    points = assemble_skeletons(
        [SkeletonObservation(body, [HandLandmarks(np.ones((21, 2)), 0.9, right, square), None]) for right in rights]
    )
    return [bool(points[:, hand, 2].any()) for hand in HANDS]


def test_a_hand_without_an_arm_takes_the_side_of_most_looks():
    assert sides([0.2, 0.9, 0.9, 0.8], wrist=0) == [False, True]
    assert sides([0.2, 0.9, 0.1, 0.1], wrist=0) == [True, False]


def test_a_hand_stays_on_its_wrist_unless_it_is_clearly_of_the_other_side():
    assert sides([0.2, 0.9, 0.9, 0.8], wrist=1) == [True, False]
    assert sides([0.9, 0.9, 1.0, 0.8], wrist=1) == [False, False]
