"""Finds one person's skeleton in frame after frame, starting from their face. Nothing is smoothed here."""

import numpy as np

from faceloom.landmarks._body_networks import Body, BodyNetworks, Hand, Pyramid, Square
from faceloom.landmarks._skeleton import BODY, HANDS, HEAD, POINTS, WRISTS
from faceloom.landmarks.landmarker import Box, Landmarker

# MediaPipe's point for each of Wan's 20. The neck is made of the shoulders later.
_FROM_BODY = [0, 0, 12, 14, 16, 11, 13, 15, 24, 26, 28, 23, 25, 27, 5, 2, 8, 7, 31, 32]
_BODY_FACE = [0, 2, 5, 9, 10]  # nose, eyes and mouth
_BODY_HANDS = ([15, 17, 19], [16, 18, 20])  # wrist, little finger and index finger; left and right
_FROM_MESH = [[4, 4], [33, 133], [263, 362], [234, 234], [454, 454]]  # each point of HEAD lies between two of the mesh

_FACE_PX = 128  # a face is shrunk to no less than this
_EAR_HIDDEN = 0.7  # sine of the head's turn at which the far ear is gone

# Lengths are in faces, from forehead to chin.
_HIPS_BELOW, _BODY_RADIUS = 3.2, 5.2
_MAX_FACE_DISTANCE = 0.5
_MAX_WRIST_DISTANCE = 0.8
_PALM_SEARCH = 3.0

_MIN_WRIST = 0.3
_MIN_HAND = 0.6


class Tracker:
    """Follows one person. It keeps where their face, body and hands were, but no frame."""

    def __init__(self, networks: BodyNetworks, faces: Landmarker) -> None:
        self._networks, self._faces = networks, faces
        self._face: Box | None = None
        self._square: Square | None = None
        self._hands: list[Hand | None] = [None, None]

    def look(self, pixels: np.ndarray, expected: Box) -> np.ndarray:
        """The skeleton ``[62, 3]`` in ``pixels`` (uint8 RGB ``[H, W, 3]``) of the person whose face is near ``expected``.

        What was not found has a confidence of 0. Points may lie outside the frame.
        """
        frame, points = Pyramid(pixels), np.zeros((POINTS, 3))
        head = self._head(frame, expected)
        face = self._face or expected
        body = self._body(frame, face)
        if body is not None:
            points[BODY] = np.column_stack([body.points, body.seen])[_FROM_BODY]
        if head is not None:
            points[HEAD] = head
        self._hands = [None, None] if body is None else self._both_hands(frame, body, _size(face))
        for hand, rows, wrist in zip(self._hands, HANDS, WRISTS, strict=True):
            if hand is not None:
                points[rows, :2], points[rows, 2] = hand.points, hand.presence
                points[wrist] = points[rows][0]
        return points

    def _head(self, frame: Pyramid, expected: Box) -> np.ndarray | None:
        """Nose, eyes and ears ``[5, 3]`` from the face mesh, which places them far better than the body's network."""
        picture, factor = frame.shrunk(_size(expected) / _FACE_PX)
        boxes, self._face = [expected, self._face], None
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

    def _body(self, frame: Pyramid, face: Box) -> Body | None:
        body = self._body_in(frame, self._square, face) if self._square else None
        if body is None:
            # An upright body below the face is near enough for the network to say where it really is.
            size = _size(face)
            below = Square(np.add(face.centre, (0, _HIPS_BELOW * size)), np.array([0, -_BODY_RADIUS * size]))
            first = self._body_in(frame, below, face)
            body = first and (self._body_in(frame, first.square, face) or first)
        self._square = body.square if body else None
        return body

    def _body_in(self, frame: Pyramid, square: Square, face: Box) -> Body | None:
        body = self._networks.body(frame, square)
        if body is None:
            return None
        distance = np.hypot(*(body.points[_BODY_FACE].mean(axis=0) - face.centre))
        return body if distance <= _MAX_FACE_DISTANCE * _size(face) else None

    def _both_hands(self, frame: Pyramid, body: Body, size: float) -> list[Hand | None]:
        hands = [self._hand(frame, body, side, size) for side in (0, 1)]
        left, right = hands
        if left and right and np.linalg.norm(left.points - right.points, axis=1).mean() < 0.12 * left.square.side:
            hands[int(left.right + right.right < 1)] = None  # one hand was found twice
        return hands

    def _hand(self, frame: Pyramid, body: Body, side: int, size: float) -> Hand | None:
        wrist, *fingers = body.points[_BODY_HANDS[side]]
        centre = np.mean(fingers, axis=0)

        def fitted(square: Square) -> Hand | None:
            if np.hypot(*(square.centre - centre)) > 2 * _MAX_WRIST_DISTANCE * size:
                return None
            hand = self._networks.hand(frame, square)
            near = np.hypot(*(hand.points[0] - wrist)) <= _MAX_WRIST_DISTANCE * size
            return hand if near and hand.presence >= _MIN_HAND else None

        last = self._hands[side]
        if last and (hand := fitted(last.square)):
            return hand
        inside = (centre > -0.2 * size).all() and (centre < frame.size + 0.2 * size).all()
        if body.seen[_BODY_HANDS[side]].max() < _MIN_WRIST or not inside:
            return None
        palms = self._networks.palms(frame, centre, _PALM_SEARCH * size)
        return fitted(min(palms, key=lambda palm: np.hypot(*(palm.centre - centre)))) if palms else None


def _size(face: Box) -> float:
    return max(face.width, face.height, 1.0)


def _scaled(box: Box, factor: float) -> Box:
    return Box(box.x0 * factor, box.y0 * factor, box.x1 * factor, box.y1 * factor)
