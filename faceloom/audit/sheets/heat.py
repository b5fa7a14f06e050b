"""Draw heat maps over frames, and their colour legend.

A heat map shows one value for each cell of the latent grid, such as the magnitude of the optical flow.
"""

import cv2
import numpy as np

from faceloom.audit.sheets.layout import BACKGROUND, GAP, Picture, paste, write_text
from faceloom.shards.schema import WIDTH

LEGEND_HEIGHT = 32
FLOW_TITLE = "px per frame"
_MIN_COLOUR_LEVEL = 0.3
"""The position in the colour map, from 0 to 1, at which positive values begin. Lower colours are too dark to tell from 0.
"""
_LEGEND_FRACTIONS = (0, 0.05, 0.2, 0.5, 1)
"""The values that the legend shows, as fractions of the highest one."""
_TITLE_WIDTH = 160
_TEXT_SIZE = 20


def overlay_heatmap(frame: Picture, cells: np.ndarray, max_value: float) -> Picture:
    """Return a grey copy of an RGB frame with a heat map blended over it.

    Args:
        cells: The values, ``[h, w]``. They are stretched over the whole frame. Zero is dark, and positive values range
            from purple to yellow.
        max_value: The value that gets the brightest colour. Larger values are clipped.
    """
    # The square root keeps the slight motion of a talking face visible in a sample that also has one fast gesture.
    fractions = np.sqrt(np.clip(cells.astype(np.float32) / max_value, 0, 1))
    levels = (255 * np.where(cells > 0, _MIN_COLOUR_LEVEL + (1 - _MIN_COLOUR_LEVEL) * fractions, 0)).astype(np.uint8)
    frame_levels = cv2.resize(levels, frame.shape[1::-1], interpolation=cv2.INTER_NEAREST)
    colours = cv2.applyColorMap(frame_levels, cv2.COLORMAP_INFERNO)[..., ::-1]
    grey = cv2.cvtColor(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY), cv2.COLOR_GRAY2RGB)
    blended: Picture = cv2.addWeighted(grey, 0.4, np.ascontiguousarray(colours), 0.6, 0)
    return blended


def draw_legend(title: str, max_value: float) -> Picture:
    """Return the legend for :func:`overlay_heatmap` as RGB ``[32, 720, 3]``: five colours over middle grey, with their
    values.
    """
    legend: Picture = np.full((LEGEND_HEIGHT, WIDTH, 3), BACKGROUND, np.uint8)
    write_text(legend, GAP, 1, title, size=_TEXT_SIZE)
    grey = np.full((LEGEND_HEIGHT - GAP, LEGEND_HEIGHT, 3), 128, np.uint8)
    for index, fraction in enumerate(_LEGEND_FRACTIONS):
        x = _TITLE_WIDTH + index * (WIDTH - _TITLE_WIDTH) // len(_LEGEND_FRACTIONS)
        value = fraction * max_value
        paste(legend, x, GAP // 2, overlay_heatmap(grey, np.full((1, 1), value), max_value))
        label = f"{value:.2g}" if value < 10 else f"{value:.0f}"
        write_text(legend, x + LEGEND_HEIGHT + GAP, 1, label + "+" * (fraction == 1), size=_TEXT_SIZE)
    return legend
