"""Finds one person's skeleton in frame after frame, starting from their face. Nothing is smoothed here."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.landmarks._body_networks import BodyLandmarks, BodyModels, HandLandmarks, ImagePyramid, RotatedSquare
from faceloom.landmarks._skeleton import BODY, HANDS, HEAD, MIN_CONFIDENCE, POINTS, WRISTS
from faceloom.landmarks._steadying import find_true_runs
from faceloom.landmarks.landmarker import Box, Landmarker

# MediaPipe's point for each of Wan's 20. The neck is made of the shoulders later.
_FROM_BODY = [0, 0, 12, 14, 16, 11, 13, 15, 24, 26, 28, 23, 25, 27, 5, 2, 8, 7, 31, 32]
_BODY_FACE = [0, 2, 5, 9, 10]  # nose, eyes and mouth
_BODY_HANDS = ([15, 17, 19], [16, 18, 20])  # wrist, little finger and index finger; left and right
_FROM_MESH = [[4, 4], [33, 133], [263, 362], [234, 234], [454, 454]]  # each point of HEAD lies between two of the mesh

_FACE_PX = 128  # a face is shrunk to no less than this
_EAR_HIDDEN = 0.7  # sine of the head's turn at which the far ear is gone

# Lengths are in faces, from forehead to chin.
_HIPS_BELOW, _BODY_RADIUS = 3.2, 5.2  # of a first guess
_MAX_FACE_DISTANCE = 0.5  # further off, the body is somebody else's
_MAX_WRIST_DISTANCE = 0.8
_MAX_HAND_DISTANCE = 1.2
_PALM_SEARCH = 3.0  # the side of the square that is searched

_MIN_WRIST, _MIN_HAND = 0.3, 0.6  # probabilities: to search at a wrist, and to accept a hand
_BODY_SLACK, _HAND_SLACK = 0.06, 0.03  # in sides of their squares
_SAME_HAND, _SAME_PALM = 0.12, 0.35  # distances of points and of centres, in sides of the hand's square
_FACE_SEARCH_EVERY = 2  # looks

_WRONG_SIDE = 0.8  # mean probability of the other side at which a hand on a wrist is taken for a neighbour's
_BARE_WRIST_POWER = 3  # the network gives up to 0.8 to wrists that it guesses; cubed, that is 0.5


@dataclass(frozen=True)
class SkeletonObservation:
    """What was found in one frame: ``body[20, 3]``, and the left and the right hand."""

    body: np.ndarray
    hands: list[HandLandmarks | None]


class SkeletonTracker:
    """Follows one person. It keeps where their face, body and hands were, but no frame."""

    def __init__(self, networks: BodyModels, faces: Landmarker) -> None:
        self._networks = networks
        self._faces = faces
        self._face: Box | None = None
        self._square: RotatedSquare | None = None
        self._looks: list[SkeletonObservation] = []

    def track_frame(self, pixels: np.ndarray, expected: Box) -> None:
        """Find the person whose face is near ``expected`` in the next frame, uint8 RGB ``[H, W, 3]``."""
        frame = ImagePyramid(pixels)
        points = np.zeros((BODY.stop, 3))
        head = self._find_head(frame, expected)
        face = self._face or expected
        body = self._find_body(frame, face)
        if body is not None:
            points[:] = np.column_stack([body.points, body.seen])[_FROM_BODY]
        if head is not None:
            points[HEAD] = head
        self._looks.append(SkeletonObservation(points, self._both_hands(frame, body, face)))

    def build_skeletons(self) -> np.ndarray:
        """``[N, 62, 3]``, one for each look. What was not found has a confidence of 0. Points may lie outside the frame."""
        return assemble_skeletons(self._looks)

    def _find_head(self, frame: ImagePyramid, expected: Box) -> np.ndarray | None:
        """Nose, eyes and ears ``[5, 3]`` from the face mesh, which places them far better than the body's network."""
        picture, factor = frame.downscale(_size(expected) / _FACE_PX)
        boxes = [expected, self._face]
        self._face = None
        for box in filter(None, boxes):
            if face := self._faces.follow(picture, _scaled(box, 1 / factor)):
                self._face = _scaled(face.box, factor)
                height, width = picture.shape[:2]
                head = face.points[_FROM_MESH].mean(axis=1) * np.array([width, height, width]) * factor
                across = head[4] - head[3]
                turn = across[2] / np.linalg.norm(across)  # positive if the left ear is the far one
                head[:, 2] = 1
                head[3:, 2] = np.clip(0.5 + 2 * (_EAR_HIDDEN - np.array([-turn, turn])), 0, 1)
                return np.asarray(head)
        return None

    def _find_body(self, frame: ImagePyramid, face: Box) -> BodyLandmarks | None:
        square = self._square
        body = self._body_in(frame, square, face) if square else None
        if body is None:
            # An upright body below the face is near enough for the network to say where it really is.
            size = _size(face)
            square = RotatedSquare(np.add(face.centre, (0, _HIPS_BELOW * size)), np.array([0, -_BODY_RADIUS * size]))
            body = self._body_in(frame, square, face)
            if body and (better := self._body_in(frame, body.square, face)):
                square = body.square
                body = better
        self._square = _dragged(square, body.square, _BODY_SLACK) if square and body else None
        return body

    def _body_in(self, frame: ImagePyramid, square: RotatedSquare, face: Box) -> BodyLandmarks | None:
        body = self._networks.detect_body(frame, square)
        if body is None:
            return None
        distance = np.hypot(*(body.points[_BODY_FACE].mean(axis=0) - face.centre))
        return body if distance <= _MAX_FACE_DISTANCE * _size(face) else None

    def _both_hands(self, frame: ImagePyramid, body: BodyLandmarks | None, face: Box) -> list[HandLandmarks | None]:
        hands: list[HandLandmarks | None] = []
        for side, last in enumerate(self._looks[-1].hands if self._looks else [None, None]):
            hand = self._networks.detect_hand(frame, _dragged(last.seen_in, last.square, _HAND_SLACK)) if last else None
            if hand is None or not _belongs(hand, side, body, face):
                hand = self._hand_at_wrist(frame, side, body, face) if body else None
            hands.append(hand)
        # In a close-up, the body's network misses a hand whose arm is outside the picture.
        lost = [side for side in (0, 1) if hands[side] is None and not _wrist_seen(body, side)]
        if lost and len(self._looks) % _FACE_SEARCH_EVERY == 0:
            for palm in self._networks.detect_palms(frame, np.array(face.centre), _PALM_SEARCH * _size(face))[:2]:
                if all(
                    math.dist(palm.centre, known.square.centre) > _SAME_PALM * palm.side for known in hands if known
                ):
                    hand = self._networks.detect_hand(frame, palm)
                    if hand.side in lost and hands[hand.side] is None and _belongs(hand, hand.side, body, face):
                        hands[hand.side] = hand
        left, right = hands
        if left and right and _same(left, right):
            hands[int(left.right + right.right < 1)] = None
        return hands

    def _hand_at_wrist(self, frame: ImagePyramid, side: int, body: BodyLandmarks, face: Box) -> HandLandmarks | None:
        centre = body.points[_BODY_HANDS[side][1:]].mean(axis=0)
        size = _size(face)
        inside = (centre > -0.2 * size).all() and (centre < frame.size + 0.2 * size).all()
        if body.seen[_BODY_HANDS[side]].max() < _MIN_WRIST or not inside:
            return None
        palms = self._networks.detect_palms(frame, centre, _PALM_SEARCH * size)
        if not palms:
            return None
        hand = self._networks.detect_hand(frame, min(palms, key=lambda palm: math.dist(palm.centre, centre)))
        return hand if _belongs(hand, side, body, face) else None


def assemble_skeletons(looks: Sequence[SkeletonObservation]) -> np.ndarray:
    """The skeletons ``[N, 62, 3]`` of consecutive looks.

    One look often mistakes a left hand for a right one, so all looks at a hand decide together. A hand of the other side
    changes sides if no wrist holds it, and is dropped if one does.
    """
    points = np.zeros((len(looks), POINTS, 3))
    for row, look in zip(points, looks, strict=True):
        row[BODY] = look.body
    held = points[:, WRISTS, 2] >= MIN_CONFIDENCE
    points[:, WRISTS, 2] **= _BARE_WRIST_POWER
    found = np.array([[hand is not None for hand in look.hands] for look in looks]).reshape(-1, 2)
    for side in (0, 1):
        for first, end in find_true_runs(found[:, side]):
            hands = [hand for look in looks[first:end] if (hand := look.hands[side])]
            other = abs(np.mean([hand.right for hand in hands]) - side)
            free = held[first:end, side].mean() <= 0.5 and not (found | held)[first:end, 1 - side].any()
            to = 1 - side if free and other > 0.5 else side
            if to != side or other <= _WRONG_SIDE:
                points[first:end, HANDS[to], :2] = [hand.points for hand in hands]
                points[first:end, HANDS[to], 2] = [[hand.presence] for hand in hands]
                points[first:end, WRISTS[to]] = points[first:end, HANDS[to].start]
    return points


def _dragged(square: RotatedSquare, wanted: RotatedSquare, slack: float) -> RotatedSquare:
    """Move ``square`` only as far as it takes to be within ``slack`` sides of ``wanted``.

    The points depend on the square, and the square on the points. If it followed freely, a still body would shake.
    """
    distance = max(math.dist(square.centre, wanted.centre), math.dist(square.up, wanted.up))
    share = 1 - slack * square.side / max(distance, slack * square.side)
    return RotatedSquare(
        square.centre + share * (wanted.centre - square.centre), square.up + share * (wanted.up - square.up)
    )


def _belongs(hand: HandLandmarks, side: int, body: BodyLandmarks | None, face: Box) -> bool:
    """Whether this is the person's left (0) or right (1) hand: at that wrist, or near the face if the wrist is not seen."""
    if hand.presence < _MIN_HAND:
        return False
    if body and _wrist_seen(body, side):
        return math.dist(hand.points[0], body.points[_BODY_HANDS[side][0]]) <= _MAX_WRIST_DISTANCE * _size(face)
    places = [face.centre, body.points[_BODY_HANDS[side][0]]] if body else [face.centre]
    distance = min(math.dist(hand.points.mean(axis=0), place) for place in places)
    return distance <= _MAX_HAND_DISTANCE * _size(face)


def _wrist_seen(body: BodyLandmarks | None, side: int) -> bool:
    return body is not None and bool(body.seen[_BODY_HANDS[side][0]] >= MIN_CONFIDENCE)


def _same(hand: HandLandmarks, other: HandLandmarks) -> bool:
    """Whether one hand was found twice."""
    return bool(np.linalg.norm(hand.points - other.points, axis=1).mean() < _SAME_HAND * hand.square.side)


def _size(face: Box) -> float:
    return max(face.width, face.height, 1.0)


def _scaled(box: Box, factor: float) -> Box:
    return Box(box.x0 * factor, box.y0 * factor, box.x1 * factor, box.y1 * factor)
