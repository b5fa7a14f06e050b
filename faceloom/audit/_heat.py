"""Colours a frame by a value per latent cell, such as its flow, and draws the legend of these colours."""

import cv2
import numpy as np

from faceloom.audit.sheets import BACKGROUND, GAP, Picture, paste, write_text
from faceloom.shards.schema import WIDTH

LEGEND_HEIGHT = 32
FLOW_TITLE = "px per frame"
_LOWEST = 0.3
"""Where in the colour map values above 0 begin. Below that, it is too dark to tell from 0."""
_SHARES = (0, 0.05, 0.2, 0.5, 1)
_TITLE_WIDTH = 160
_TEXT_SIZE = 20


def overlay_heatmap(frame: Picture, cells: np.ndarray, highest: float) -> Picture:
    """Turn a frame grey, and lay ``cells`` [h, w] over it: dark at 0, and above that from purple to yellow at ``highest``."""
    # The root keeps a talking face visible in a clip with one fast gesture.
    shares = np.sqrt(np.clip(cells.astype(np.float32) / highest, 0, 1))
    levels = (255 * np.where(cells > 0, _LOWEST + (1 - _LOWEST) * shares, 0)).astype(np.uint8)
    full = cv2.resize(levels, frame.shape[1::-1], interpolation=cv2.INTER_NEAREST)
    colours = cv2.applyColorMap(full, cv2.COLORMAP_INFERNO)[..., ::-1]
    grey = cv2.cvtColor(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY), cv2.COLOR_GRAY2RGB)
    mixed: Picture = cv2.addWeighted(grey, 0.4, np.ascontiguousarray(colours), 0.6, 0)
    return mixed


def draw_legend(title: str, highest: float) -> Picture:
    """Draw five colours of :func:`overlay_heatmap` over middle grey, each with its value: RGB [32, 720, 3]."""
    legend: Picture = np.full((LEGEND_HEIGHT, WIDTH, 3), BACKGROUND, np.uint8)
    write_text(legend, GAP, 1, title, size=_TEXT_SIZE)
    grey = np.full((LEGEND_HEIGHT - GAP, LEGEND_HEIGHT, 3), 128, np.uint8)
    for at, share in enumerate(_SHARES):
        x = _TITLE_WIDTH + at * (WIDTH - _TITLE_WIDTH) // len(_SHARES)
        value = share * highest
        paste(legend, x, GAP // 2, overlay_heatmap(grey, np.full((1, 1), value), highest))
        label = f"{value:.2g}" if value < 10 else f"{value:.0f}"
        write_text(legend, x + LEGEND_HEIGHT + GAP, 1, label + "+" * (share == 1), size=_TEXT_SIZE)
    return legend
