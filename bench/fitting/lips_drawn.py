"""Redraw the mouth of a sharp portrait and film it badly, so that the true gap between its lips is known.

A portrait gets fuller or thinner lips, another gap, another skin colour, and lips of two tones. These choices are
independent of each other, so neither colour nor shape tells whether the lips meet. Only the seam does.

Coordinates are continuous px of the portrait: pixel i covers [i, i + 1).
"""

from dataclasses import dataclass
from fractions import Fraction
from functools import cache

import av
import cv2
import numpy as np

from faceloom.landmarks import topology

SIDE_PX = 160
"""The side of a portrait, which shows only the lower half of the face."""
PUPILS_PX = 80
"""The distance between the pupils."""
MOUTH_AT = (80, 72)
"""The position of the middle of the upper lip's inner edge."""
CLOSED_PX = 0.4
"""The gap that the mesh gives to closed lips in sharp photos."""
UPPER = [upper for upper, _ in topology.INNER_LIP_PAIRS]
LOWER = [lower for _, lower in topology.INNER_LIP_PAIRS]

_MAX_LIPS_PX = 42
"""The thickness of both lips together, up to which they are enlarged."""
_X = np.arange(SIDE_PX, dtype=np.float32) + 0.5
_Y = _X[:, None]


@dataclass(frozen=True)
class Portrait:
    """The lower half of an upright face.

    Attributes:
        pixels: uint8 RGB ``[160, 160, 3]``.
        points: Its true landmarks, ``[478, 2]``.
        skin: The colour of its cheeks.
    """

    pixels: np.ndarray
    points: np.ndarray
    skin: np.ndarray

    @property
    def gap_px(self) -> float:
        """The gap between the middles of the lips."""
        upper, lower = self.points[list(topology.INNER_LIP_MIDDLES), 1]
        return float(lower - upper)

    @property
    def is_closed(self) -> bool:
        """Whether the lips meet."""
        return self.gap_px < 2 * CLOSED_PX

    @property
    def lips_px(self) -> float:
        """The thickness of both lips together."""
        upper, lower = self.points[list(topology.OUTER_LIP_MIDDLES), 1]
        return float(lower - upper) - self.gap_px

    @property
    def middle_and_half_width(self) -> tuple[float, float]:
        """The x of the mouth's middle, and half the distance between its corners."""
        right, left = self.points[list(topology.MOUTH_CORNERS), 0]
        return float(left + right) / 2, float(left - right) / 2

    def trace_lips(self) -> np.ndarray:
        """Return the y of the four edges of the lips, from the top down, in each column, ``[4, 160]``."""
        right, left = topology.MOUTH_CORNERS
        rows = topology.OUTER_UPPER_LIP, UPPER, LOWER, topology.OUTER_LOWER_LIP
        edges = [self.points[[right, *row, left]] for row in rows]
        traced = np.array([np.interp(_X, np.maximum.accumulate(edge[:, 0]), edge[:, 1]) for edge in edges], np.float32)
        return np.maximum.accumulate(cv2.blur(traced, (5, 1)))


def redraw(
    portrait: Portrait, smile: Portrait, skin: np.ndarray, random: np.random.Generator
) -> tuple[np.ndarray, np.ndarray]:
    """Return the pixels of a portrait with another mouth, and the y of the middles of its two inner lips.

    Args:
        smile: Supplies the teeth if closed lips are parted.
        skin: The colour that the skin may get.
    """
    middle, half_width = portrait.middle_and_half_width
    across = (_X - middle) / half_width
    edges = portrait.trace_lips()
    moved = _move_edges(portrait, edges, across, random)

    # Stretch the skin above and below the lips, so that the jaw drops as far as they have grown.
    growth = (moved[3] - moved[0] - edges[3] + edges[0]).max()
    nose, chin = portrait.points[[topology.NOSE_BASE, topology.CHIN], 1]
    drop = growth * random.uniform(0.2, 0.8) * np.exp(-(((_X - middle) / 75) ** 4))
    nose_row, chin_row, neck_row = (np.full_like(_X, y) for y in (nose - 6, chin, chin + 45))
    above = _warp(portrait.pixels, [nose_row, *moved[:3]], [nose_row, *edges[:2], edges[1] + moved[2] - moved[1]])
    below = _warp(portrait.pixels, [*moved[2:], chin_row + drop, neck_row], [*edges[2:], chin_row, neck_row])
    face = _mix(above, below, _step(_Y - moved[2], 1))

    # Recolour the skin and the lips, but not what is between the lips.
    gain = np.float32(skin / portrait.skin if random.random() < 0.55 else np.ones(3))
    face *= gain
    if random.random() < 0.55:
        face = _tint_lips(face, moved, across, portrait.skin * gain, random)

    if portrait.is_closed:
        inside = _paint_inside(smile, across, moved[1], random)
    else:
        inside = above * np.float32(min(1, random.uniform(0.4, 1.3)))
    softness = random.uniform(1, 3)
    opening = _step(_Y - moved[1], softness) * _step(moved[2] - _Y, softness)
    opening *= np.clip(moved[2] - moved[1] - 2 * CLOSED_PX, 0, 1)
    pixels = _mix(face, inside, opening).clip(0, 255).astype(np.uint8)
    return pixels, np.array([np.interp(MOUTH_AT[0], _X, edge) for edge in moved[1:3]])


def _move_edges(portrait: Portrait, edges: np.ndarray, across: np.ndarray, random: np.random.Generator) -> np.ndarray:
    """Return new edges of the lips ``[4, 160]``. ``across`` runs from -1 to 1 between the mouth's corners."""
    # Closed lips may part, and an open mouth may narrow.
    old_gap = gap = edges[2] - edges[1]
    if portrait.is_closed and random.random() < 0.4:
        arch = np.clip(1 - (across / random.uniform(0.5, 1)) ** 2, 0, 1) ** random.uniform(0.6, 1.3)
        gap = gap + arch * np.exp(random.uniform(np.log(2), np.log(18)))
    elif portrait.gap_px > 6 and random.random() < 0.5:
        gap = gap * random.uniform(3, min(portrait.gap_px, 12)) / portrait.gap_px

    max_fullness = np.clip(_MAX_LIPS_PX / portrait.lips_px, 1, 2.2)
    fullness = random.uniform(0.9, max_fullness) if random.random() < 0.75 else 1
    upper, lower = (edges[[1, 3]] - edges[[0, 2]]) * fullness * random.uniform(0.85, 1.2, (2, 1))

    # The mouth also moves down as a whole, to leave room below the nose.
    growth = (upper + gap + lower - edges[3] + edges[0]).max()
    bend = random.normal(0, 1.5) * np.clip(1 - across**2, 0, 1)
    shift = (bend + 0.25 * growth) * np.exp(-((across / 1.8) ** 4))
    inner = edges[1] - random.uniform(0.1, 0.4) * (gap - old_gap) + shift
    return np.array([inner - upper, inner, inner + gap, inner + gap + lower], np.float32)


def _step(distance: np.ndarray, width: float) -> np.ndarray:
    """Return a ramp that rises from 0 to 1 over ``width``, around a distance of 0."""
    return np.asarray(np.clip(distance / width + 0.5, 0, 1), np.float32)


def _mix(first: np.ndarray, second: np.ndarray, weight: np.ndarray) -> np.ndarray:
    """Blend two float32 images, with ``weight`` ``[H, W]`` for the second."""
    weight = np.asarray(weight, np.float32)
    return np.asarray(cv2.blendLinear(first, second, 1 - weight, weight))


def _warp(pixels: np.ndarray, targets: list[np.ndarray], sources: list[np.ndarray]) -> np.ndarray:
    """Stretch each column of an image so that the curves ``sources`` land on ``targets``."""
    rows = np.array(targets, np.float32)
    shifts = np.array(sources, np.float32) - rows
    y = _Y + shifts[0]
    for index in range(len(rows) - 1):
        progress = (_Y - rows[index]) / np.maximum(rows[index + 1] - rows[index], 0.5)
        y = y + (shifts[index + 1] - shifts[index]) * progress.clip(0, 1)
    return _sample(pixels, _X, y)


def _sample(pixels: np.ndarray, x: np.ndarray, y: np.ndarray) -> np.ndarray:
    """Return the float32 colours at the columns ``x`` ``[W]`` and the rows ``y`` ``[H, W]``."""
    columns, rows = (np.ascontiguousarray(np.broadcast_to(axis - 0.5, y.shape), np.float32) for axis in (x, y))
    return cv2.remap(pixels, columns, rows, cv2.INTER_CUBIC, borderMode=cv2.BORDER_REPLICATE).astype(np.float32)


def _paint_inside(smile: Portrait, across: np.ndarray, upper: np.ndarray, random: np.random.Generator) -> np.ndarray:
    """Paint what parted lips show: darkness or a tongue, and mostly the teeth of ``smile`` in shade."""
    middle, half_width = smile.middle_and_half_width
    depth = _Y - upper
    x = middle + across * half_width * random.uniform(0.6, 0.9)
    top = np.interp(x, _X, smile.trace_lips()[1])
    teeth = _sample(smile.pixels, x, top + np.clip(depth + random.uniform(1, 5), 0, smile.gap_px - 1))
    shade = random.uniform(0.25, 1) * np.clip(1.1 - across**2 * random.uniform(0.3, 1.5), 0.1, 1)
    teeth *= shade[:, None].astype(np.float32)
    cavity = random.uniform(12, 75) * np.array([1, *random.uniform(0.4, 0.7) * np.ones(2)])

    # The teeth begin behind the upper lip, or further down, or do not show at all.
    start = random.choice([-5, -5, random.uniform(1, 8), 100])
    shown = _step(depth - start, 2) * _step(max(start, 0) + random.uniform(2, 12) - depth, 2)
    return _mix(np.full_like(teeth, cavity), teeth, shown)


def _tint_lips(
    face: np.ndarray, edges: np.ndarray, across: np.ndarray, skin: np.ndarray, random: np.random.Generator
) -> np.ndarray:
    """Give the lips the pigment of the skin, darker in the upper one, and the lower one a pink or shiny middle."""
    upper = _step(_Y - edges[0], 3) * _step(edges[1] - _Y, 1)
    lower = _step(_Y - edges[2], 1) * _step(edges[3] - _Y, 4)
    ends = _step(1 - np.abs(across), 0.2)
    for mask, darkest, lightest in ((upper * ends, 0.5, 1.0), (lower * ends, 0.7, 1.15)):
        colour = np.array(cv2.mean(face, (mask > 0.4).astype(np.uint8))[:3]) + 5
        hue = np.array([1, random.uniform(0.85, 1), random.uniform(0.95, 1.2)])
        gain = np.clip(skin * random.uniform(darkest, lightest) * hue / colour, 0.4, 1.4) ** random.uniform(0.5, 1)
        face = _mix(face, cv2.transform(face, np.diag(gain)), mask)

    down = (_Y - edges[2]) / np.maximum(edges[3] - edges[2], 2)
    spot = np.exp(-np.minimum(((down - random.uniform(0.15, 0.55)) / random.uniform(0.15, 0.45)) ** 2, 20))
    spot = spot * np.exp(-np.minimum((across / random.uniform(0.3, 0.75)) ** 4, 20))
    pink = np.array([1, random.uniform(0.4, 1), random.uniform(0.55, 1)]) * random.uniform(0, 75)
    return _mix(face, cv2.transform(face, np.column_stack([np.eye(3), pink])), spot * lower)


@cache
def _open_codec(side: int, quantiser: int) -> tuple[av.CodecContext, av.CodecContext]:
    """Return an H.264 encoder that codes each frame on its own, and its decoder."""
    encoder = av.CodecContext.create("libx264", "w")
    encoder.width = encoder.height = side
    encoder.pix_fmt = "yuv420p"
    encoder.time_base = Fraction(1, 12)
    encoder.options = {"qp": str(quantiser), "g": "1", "preset": "veryfast", "tune": "zerolatency", "threads": "1"}
    decoder = av.CodecContext.create("h264", "r")
    decoder.thread_count = 1
    return encoder, decoder


def film(pixels: np.ndarray, random: np.random.Generator) -> tuple[np.ndarray, np.ndarray]:
    """Return a small, dim, noisy, compressed view of a portrait, and the affine map ``[2, 3]`` into that view."""
    side = int(random.choice([48, 56, 64, 72, 80, 96, 128, 160]))
    small = cv2.resize(pixels, (side, side), interpolation=cv2.INTER_AREA)
    slant = np.array([[random.uniform(0.85, 1.05), 0], [random.normal(0, 0.03), random.uniform(0.92, 1.05)]])
    axes = cv2.getRotationMatrix2D((0, 0), random.normal(0, 5), 1)[:, :2] @ slant
    shift = side / 2 - axes @ np.full(2, side / 2) + random.uniform(-4, 4, 2)

    # OpenCV maps the centres of pixels.
    to_view = np.column_stack([axes, shift + axes.sum(axis=1) / 2 - 0.5])
    seen = cv2.warpAffine(small, to_view, (side, side), flags=cv2.INTER_CUBIC, borderMode=cv2.BORDER_REPLICATE)
    seen = seen.astype(np.float32)
    if random.random() < 0.35:
        seen = cv2.GaussianBlur(seen, (0, 0), random.uniform(0.3, 1.1) * max(1, side / 96))
    light = random.uniform(0.5, 1.25) if random.random() < 0.5 else 1
    slope = 1 + random.normal(0, 0.15) * np.linspace(-1, 1, side).reshape(-1, 1)
    seen *= (slope * light * random.normal(1, 0.05, 3)).astype(np.float32)
    seen += random.uniform(0, 4) * random.standard_normal((side, side, 1), np.float32)

    encoder, decoder = _open_codec(side, int(random.choice([22, 27, 30, 33, 36])))
    # OpenCV converts the colours, because PyAV would set up a converter for each frame.
    planes = cv2.cvtColor(seen.clip(0, 255).astype(np.uint8), cv2.COLOR_RGB2YUV_I420)
    (packet,) = encoder.encode(av.VideoFrame.from_ndarray(planes, format="yuv420p"))
    (frame,) = decoder.decode(packet)
    return cv2.cvtColor(frame.to_ndarray(), cv2.COLOR_YUV2RGB_I420), np.column_stack([axes * side / SIDE_PX, shift])
