"""Track one person's skeleton from frame to frame, starting from their face.

Three models contribute. The face mesh gives the head's points, the body model gives the other joints, and the hand
model gives the fingers. The result has the 62 points of Wan-Animate's skeleton (see ``skeleton.py``). It is not
smoothed here; ``smoothing.py`` does that.

Lengths are measured in *face sizes*: the longer side of the face's box, about the distance from forehead to chin. A
``side`` is 0 for the person's left and 1 for their right.

The body and hand models see a rotated *square* of the frame. Each of their results has a ``square`` that fits its
landmarks, which guides the next frame. A body's ``visibility`` is the probability that each landmark is visible. A hand
has ``presence``, the probability that it is a hand at all, ``right``, the probability that it is a right hand, and
``seen_in``, the square on which it was found. Its first point is the wrist.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.exports.body.networks import BodyLandmarks, BodyModels, HandLandmarks, ImagePyramid, RotatedSquare
from faceloom.exports.body.skeleton import BODY, HANDS, HEAD, MIN_CONFIDENCE, POINTS, WRISTS
from faceloom.landmarks.landmarker import Box, Landmarker
from faceloom.landmarks.runs import find_runs
from faceloom.landmarks.topology import (
    LEFT_EAR,
    LEFT_EYE_INNER_CORNER,
    LEFT_EYE_OUTER_CORNER,
    NOSE_TIP,
    RIGHT_EAR,
    RIGHT_EYE_INNER_CORNER,
    RIGHT_EYE_OUTER_CORNER,
)

_BODY_LANDMARK_INDICES = [0, 0, 12, 14, 16, 11, 13, 15, 24, 26, 28, 23, 25, 27, 5, 2, 8, 7, 31, 32]
"""MediaPipe's body landmark for each of Wan's 20 body points. The neck is later computed from the shoulders."""
_BODY_FACE_INDICES = [0, 2, 5, 9, 10]
"""The body model's landmarks of the nose, the eyes and the mouth."""
_BODY_HAND_INDICES = ([15, 17, 19], [16, 18, 20])
"""The body model's landmarks of the wrist, the little finger and the index finger, for the left and the right hand."""
_HEAD_MESH_PAIRS = [
    [NOSE_TIP, NOSE_TIP],
    [RIGHT_EYE_OUTER_CORNER, RIGHT_EYE_INNER_CORNER],
    [LEFT_EYE_OUTER_CORNER, LEFT_EYE_INNER_CORNER],
    [RIGHT_EAR, RIGHT_EAR],
    [LEFT_EAR, LEFT_EAR],
]
"""For each point of ``HEAD``, the two face mesh landmarks between which it lies."""

_MIN_FACE_PX = 128
"""The frame is downscaled for the face mesh only as far as the face keeps this size."""
_EAR_HIDDEN_SINE = 0.7
"""The sine of the head's yaw at which the far ear disappears."""

_HIPS_BELOW = 3.2
"""How far below the face's centre the first guess places the hips, in face sizes."""
_BODY_RADIUS = 5.2
"""Half the side of the square in which a body is first searched, in face sizes."""
_MAX_FACE_DISTANCE = 0.5
"""A body whose face is further than this from the tracked face is somebody else's. In face sizes."""
_MAX_WRIST_DISTANCE = 0.8
"""The largest distance between a hand's wrist and the body's wrist, in face sizes."""
_MAX_HAND_DISTANCE = 1.2
"""If the body's wrist is not visible, the largest distance of a hand from the face or the guessed wrist, in face sizes."""
_PALM_SEARCH_SIDE = 3.0
"""The side of the square that is searched for palms, in face sizes."""

_MIN_WRIST_VISIBILITY = 0.3
"""A hand is searched at a wrist only if one of the body model's points of that hand is visible with this probability."""
_MIN_HAND_PRESENCE = 0.6
"""The probability that the hand model must report for a hand to be accepted."""
_BODY_SLACK = 0.06
"""How far the body's square may lag behind the square that fits best, as a fraction of its side."""
_HAND_SLACK = 0.03
"""How far a hand's square may lag behind the square that fits best, as a fraction of its side."""
_SAME_HAND_DISTANCE = 0.12
"""Two hands are the same if their landmarks are closer than this on average, as a fraction of the side of the hand's
square.
"""
_SAME_PALM_DISTANCE = 0.35
"""A palm belongs to a known hand if their squares' centres are this close, as a fraction of the side of the palm's
square.
"""
_FACE_SEARCH_EVERY = 2
"""Missing hands are searched around the face once in this many tracked frames."""

_MAX_WRONG_SIDE_PROBABILITY = 0.8
"""A hand that cannot move to the other side is dropped, as probably a neighbour's, if its mean probability of being the
opposite hand exceeds this.
"""
_BARE_WRIST_POWER = 3
"""The confidence of a wrist without a hand is raised to this power. The body model reports up to 0.8 for wrists that it
only guesses, and that becomes 0.5 when cubed.
"""


@dataclass(frozen=True)
class SkeletonObservation:
    """The body and the hands that were found in one frame.

    Attributes:
        body: Wan's body points, ``[20, 3]``: x and y in px, and a confidence.
        hands: The left and the right hand, each None if it was not found.
    """

    body: np.ndarray
    hands: list[HandLandmarks | None]


class SkeletonTracker:
    """Tracks one person. It remembers where their face, body and hands were, but stores no frame."""

    def __init__(self, networks: BodyModels, faces: Landmarker) -> None:
        self._networks = networks
        self._faces = faces
        self._face: Box | None = None
        self._body_square: RotatedSquare | None = None
        self._observations: list[SkeletonObservation] = []

    def track_frame(self, pixels: np.ndarray, expected: Box) -> None:
        """Find the person in the next frame, and record the result.

        Args:
            pixels: The frame, uint8 RGB ``[H, W, 3]``.
            expected: The approximate box of the person's face.
        """
        frame = ImagePyramid(pixels)
        points = np.zeros((BODY.stop, 3))
        head = self._find_head(frame, expected)
        face = self._face or expected
        body = self._find_body(frame, face)
        if body is not None:
            points[:] = np.column_stack([body.points, body.visibility])[_BODY_LANDMARK_INDICES]
        if head is not None:
            points[HEAD] = head
        self._observations.append(SkeletonObservation(points, self._find_hands(frame, body, face)))

    def build_skeletons(self) -> np.ndarray:
        """Return the skeleton of each tracked frame, ``[N, 62, 3]``: x and y in px, and a confidence.

        Points that were not found have a confidence of 0. Points may lie outside the frame.
        """
        return assemble_skeletons(self._observations)

    def _find_head(self, frame: ImagePyramid, expected: Box) -> np.ndarray | None:
        """Locate the nose, eyes and ears with the face mesh, which places them far better than the body model.

        The face is searched at ``expected``, and then at its position in the previous frame. Its new box is remembered.

        Returns:
            The points of ``HEAD``, ``[5, 3]`` (x and y in px, and a confidence), or None if no face was found.
        """
        image, factor = frame.downscale(_get_face_size(expected) / _MIN_FACE_PX)
        boxes = [expected, self._face]
        self._face = None
        for box in filter(None, boxes):
            if face := self._faces.follow(image, _scale_box(box, 1 / factor)):
                self._face = _scale_box(face.box, factor)

                # The mesh is normalised to the image, with depth in units of the width. Rows 3 and 4 of ``head`` are
                # the right and the left ear.
                height, width = image.shape[:2]
                head = face.points[_HEAD_MESH_PAIRS].mean(axis=1) * np.array([width, height, width]) * factor
                ear_to_ear = head[4] - head[3]
                # This is positive if the left ear is the far one.
                yaw_sine = ear_to_ear[2] / np.linalg.norm(ear_to_ear)

                # Replace depth with confidence. An ear's confidence falls as the head turns it away.
                head[:, 2] = 1
                head[3:, 2] = np.clip(0.5 + 2 * (_EAR_HIDDEN_SINE - np.array([-yaw_sine, yaw_sine])), 0, 1)
                return np.asarray(head)
        return None

    def _find_body(self, frame: ImagePyramid, face: Box) -> BodyLandmarks | None:
        """Return the body that belongs to ``face``, or None, and remember its square for the next frame."""
        square = self._body_square
        body = self._detect_matching_body(frame, square, face) if square else None
        if body is None:
            # Start again with an upright body below the face. That guess is close enough for the model to say where the
            # body really is.
            face_size = _get_face_size(face)
            square = RotatedSquare(
                np.add(face.centre, (0, _HIPS_BELOW * face_size)), np.array([0, -_BODY_RADIUS * face_size])
            )
            body = self._detect_matching_body(frame, square, face)
            if body and (refined_body := self._detect_matching_body(frame, body.square, face)):
                square = body.square
                body = refined_body
        self._body_square = _drag_square(square, body.square, _BODY_SLACK) if square and body else None
        return body

    def _detect_matching_body(self, frame: ImagePyramid, square: RotatedSquare, face: Box) -> BodyLandmarks | None:
        """Return the body in ``square``, or None if there is none or if its head is not at ``face``."""
        body = self._networks.detect_body(frame, square)
        if body is None:
            return None
        distance = np.hypot(*(body.points[_BODY_FACE_INDICES].mean(axis=0) - face.centre))
        return body if distance <= _MAX_FACE_DISTANCE * _get_face_size(face) else None

    def _find_hands(self, frame: ImagePyramid, body: BodyLandmarks | None, face: Box) -> list[HandLandmarks | None]:
        """Return the person's left and right hand, each None if it was not found.

        A hand is searched at its previous position, then at the body's wrist. If the wrist is not visible, it is also
        searched around the face in some frames.
        """
        hands: list[HandLandmarks | None] = []
        for side, previous_hand in enumerate(self._observations[-1].hands if self._observations else [None, None]):
            hand = (
                self._networks.detect_hand(
                    frame, _drag_square(previous_hand.seen_in, previous_hand.square, _HAND_SLACK)
                )
                if previous_hand
                else None
            )
            if hand is None or not _is_hand_of_person(hand, side, body, face):
                hand = self._find_hand_at_wrist(frame, side, body, face) if body else None
            hands.append(hand)
        # In a close-up, the body model misses a hand whose arm is outside the frame.
        lost_sides = [side for side in (0, 1) if hands[side] is None and not _is_wrist_visible(body, side)]
        if lost_sides and len(self._observations) % _FACE_SEARCH_EVERY == 0:
            for palm in self._networks.detect_palms(
                frame, np.array(face.centre), _PALM_SEARCH_SIDE * _get_face_size(face)
            )[:2]:
                if all(
                    math.dist(palm.centre, known_hand.square.centre) > _SAME_PALM_DISTANCE * palm.side
                    for known_hand in hands
                    if known_hand
                ):
                    hand = self._networks.detect_hand(frame, palm)
                    if (
                        hand.side in lost_sides
                        and hands[hand.side] is None
                        and _is_hand_of_person(hand, hand.side, body, face)
                    ):
                        hands[hand.side] = hand

        # If one hand was found twice, keep it on the side that its two handedness predictions favour.
        left, right = hands
        if left and right and _is_same_hand(left, right):
            hands[int(left.right + right.right < 1)] = None
        return hands

    def _find_hand_at_wrist(
        self, frame: ImagePyramid, side: int, body: BodyLandmarks, face: Box
    ) -> HandLandmarks | None:
        """Search for a hand where the body model places the left (0) or right (1) one. Return None if there is none."""
        centre = body.points[_BODY_HAND_INDICES[side][1:]].mean(axis=0)
        face_size = _get_face_size(face)
        is_near_frame = (centre > -0.2 * face_size).all() and (centre < frame.size + 0.2 * face_size).all()
        if body.visibility[_BODY_HAND_INDICES[side]].max() < _MIN_WRIST_VISIBILITY or not is_near_frame:
            return None
        palms = self._networks.detect_palms(frame, centre, _PALM_SEARCH_SIDE * face_size)
        if not palms:
            return None
        hand = self._networks.detect_hand(frame, min(palms, key=lambda palm: math.dist(palm.centre, centre)))
        return hand if _is_hand_of_person(hand, side, body, face) else None


def assemble_skeletons(observations: Sequence[SkeletonObservation]) -> np.ndarray:
    """Combine the observations of consecutive frames into skeletons ``[N, 62, 3]``: x and y in px, and a confidence.

    The hand model often mistakes left for right in one frame, so each unbroken run of a hand is judged as a whole. A
    hand that looks like the opposite one moves to that side if it is mostly without a visible wrist and that side is
    free. If it cannot move, it is dropped when the model is confident that it is the opposite hand.
    """
    points = np.zeros((len(observations), POINTS, 3))
    for skeleton, observation in zip(points, observations, strict=True):
        skeleton[BODY] = observation.body

    # Note which wrists the body model sees, and then lower their confidence. A wrist that has a hand is replaced below
    # by the hand's own first point.
    has_wrist = points[:, WRISTS, 2] >= MIN_CONFIDENCE
    points[:, WRISTS, 2] **= _BARE_WRIST_POWER
    has_hand = np.array([[hand is not None for hand in observation.hands] for observation in observations]).reshape(
        -1, 2
    )
    for side in (0, 1):
        for start, stop in find_runs(has_hand[:, side]):
            hands = [hand for observation in observations[start:stop] if (hand := observation.hands[side])]
            wrong_side_probability = abs(np.mean([hand.right for hand in hands]) - side)
            can_switch_side = (
                has_wrist[start:stop, side].mean() <= 0.5 and not (has_hand | has_wrist)[start:stop, 1 - side].any()
            )
            target_side = 1 - side if can_switch_side and wrong_side_probability > 0.5 else side
            if target_side != side or wrong_side_probability <= _MAX_WRONG_SIDE_PROBABILITY:
                points[start:stop, HANDS[target_side], :2] = [hand.points for hand in hands]
                points[start:stop, HANDS[target_side], 2] = [[hand.presence] for hand in hands]
                points[start:stop, WRISTS[target_side]] = points[start:stop, HANDS[target_side].start]
    return points


def _drag_square(square: RotatedSquare, target: RotatedSquare, slack: float) -> RotatedSquare:
    """Return ``square`` moved just far enough to be within ``slack`` (a fraction of its side) of ``target``.

    The landmarks depend on the square, and the square on the landmarks. If it followed them freely, a still body would
    shake.
    """
    distance = max(math.dist(square.centre, target.centre), math.dist(square.up, target.up))
    fraction = 1 - slack * square.side / max(distance, slack * square.side)
    return RotatedSquare(
        square.centre + fraction * (target.centre - square.centre), square.up + fraction * (target.up - square.up)
    )


def _is_hand_of_person(hand: HandLandmarks, side: int, body: BodyLandmarks | None, face: Box) -> bool:
    """Return whether ``hand`` is confidently detected and is the person's left (``side`` 0) or right (1) hand.

    It must be at that wrist of the body. If the wrist is not visible, it must be near the face or near the body model's
    guess of the wrist.
    """
    if hand.presence < _MIN_HAND_PRESENCE:
        return False
    if body and _is_wrist_visible(body, side):
        return math.dist(
            hand.points[0], body.points[_BODY_HAND_INDICES[side][0]]
        ) <= _MAX_WRIST_DISTANCE * _get_face_size(face)
    anchors = [face.centre, body.points[_BODY_HAND_INDICES[side][0]]] if body else [face.centre]
    distance = min(math.dist(hand.points.mean(axis=0), anchor) for anchor in anchors)
    return distance <= _MAX_HAND_DISTANCE * _get_face_size(face)


def _is_wrist_visible(body: BodyLandmarks | None, side: int) -> bool:
    """Return whether there is a body, and its left (``side`` 0) or right (1) wrist is visible."""
    return body is not None and bool(body.visibility[_BODY_HAND_INDICES[side][0]] >= MIN_CONFIDENCE)


def _is_same_hand(hand: HandLandmarks, other: HandLandmarks) -> bool:
    """Return whether two detections are so close together that they show one hand."""
    return bool(np.linalg.norm(hand.points - other.points, axis=1).mean() < _SAME_HAND_DISTANCE * hand.square.side)


def _get_face_size(face: Box) -> float:
    """Return the longer side of a face's box in px, but at least 1."""
    return max(face.width, face.height, 1.0)


def _scale_box(box: Box, factor: float) -> Box:
    """Return ``box`` with its coordinates multiplied by ``factor``."""
    return Box(box.x0 * factor, box.y0 * factor, box.x1 * factor, box.y1 * factor)
