"""Finds a person's panel in a split screen or a video call, by straight edges that stand still."""

from collections.abc import Sequence

import numpy as np

from faceloom.curation._overlays.insets import _MIN_EDGE_FRAME_FRACTION, InsetFinder
from faceloom.landmarks.landmarker import Box, Region

# Shares of a line's length along which it must be visible to be a seam. Between two faces one is likely.
# Elsewhere, a door frame or a shelf must not cut the picture.
_BETWEEN = 0.45
_ELSEWHERE = 0.85
_NEAR = 12
"""Between faces that are more than so many of their sizes apart, as on a stage, a seam is likely only in the middle half."""
_GUTTER = 0.03
"""Widest border between two panels, as a share of the frame's width. Its near edge may be faint."""
_FLAT = 1.5  # largest deviation along a line of a border, in levels
_RIM = 2  # lines of the shrunk picture that a seam smears


def find_panel(edges: InsetFinder, face: Box, others: Sequence[Box], content: Region) -> Region:
    """The part of ``content`` around ``face`` that no seam crosses. ``others`` are the other faces. All are in source px.

    The picture is cut along the clearest seam, then the remaining part, until there is none.
    """
    if edges._across is None or edges._along is None or edges._grey is None:
        return content
    scale = edges._scale
    # Row i of each says where line i is visible: columns first, then rows.
    lines = [(steps >= _MIN_EDGE_FRAME_FRACTION * edges._looks) for steps in (edges._across.T, edges._along)]
    lines = [seen | np.roll(seen, 1, axis=0) for seen in lines]
    own = np.array([[face.x0, face.x1], [face.y0, face.y1]]) * scale
    centres = np.array([box.centre for box in others]).reshape(-1, 2) * scale
    whole = np.array([[content[0], content[0] + content[2]], [content[1], content[1] + content[3]]])
    start = np.round(whole * scale).astype(int)
    bounds = start.copy()
    first = np.full((2, 2), np.nan)
    while seam := _clearest(lines, bounds, first, own, centres):
        axis, at = seam
        side = int(at > own[axis].mean())
        first[axis, side] = np.nan_to_num(first[axis, side], nan=at)
        # Beside a dark panel, only the far edge of a black border is seen.
        across = (edges._grey.T if axis == 0 else edges._grey)[:, slice(*bounds[1 - axis])]
        inwards = across[at - _RIM - 1 :: -1] if side else across[at + _RIM - 1 :]
        border = int(np.cumprod(inwards[: int(_GUTTER * len(lines[0]))].std(axis=1) < _FLAT).sum())
        border = min(border, int(np.abs(own[axis] - at).min()) - _RIM - 1)
        bounds[axis, side] = at - _RIM - 1 - border if side else at + _RIM + border
    (x0, x1), (y0, y1) = np.where(bounds == start, whole, np.round(bounds / scale)).astype(int).tolist()
    return x0, y0, x1 - x0, y1 - y0


def _clearest(
    lines: list[np.ndarray], bounds: np.ndarray, first: np.ndarray, own: np.ndarray, centres: np.ndarray
) -> tuple[int, int] | None:
    """Axis and position of the clearest seam within ``bounds[2, 2]``. ``first`` has the first cut on each side, or NaN."""
    inside = centres[((bounds[:, 0] < centres) & (centres < bounds[:, 1])).all(axis=1)]
    gutter = _GUTTER * len(lines[0])
    found = []
    for axis in (0, 1):
        at = np.arange(bounds[axis, 0] + _RIM, min(bounds[axis, 1] - _RIM, len(lines[axis])))
        at = at[(at < own[axis, 0] - _RIM) | (at > own[axis, 1] + _RIM + 1)]
        if not len(at):
            continue
        support = lines[axis][at, slice(*bounds[1 - axis])].mean(axis=1)
        ahead = at[:, None] - own[axis].mean()
        apart = inside[:, axis] - own[axis].mean()
        reach = np.where(np.abs(apart) > _NEAR * np.ptp(own[axis]), 0.25, 0.5) * np.abs(apart)
        likely = (np.abs(ahead - apart / 2) < reach).any(axis=1)
        for cut in first[axis]:
            likely |= np.abs(at - cut) <= gutter
        support[support < np.where(likely, _BETWEEN, _ELSEWHERE)] = 0
        found.append((float(support.max()), axis, int(at[support.argmax()])))
    support_, axis, position = max(found, default=(0.0, 0, 0))
    return (axis, position) if support_ else None
