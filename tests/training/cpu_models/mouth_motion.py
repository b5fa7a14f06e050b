"""Load an exported preview, and measure how well its mouth follows the driving video."""

import numpy as np

from bench.training.learning.scoring import measure_darkness, regress
from faceloom.animation.pipeline import PortraitAnimationPipeline
from faceloom.landmarks.drawing import draw_clip
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.training.export import export

FACE = np.zeros((512, 512, 3), np.uint8)


def load_export(run):
    return PortraitAnimationPipeline.from_pretrained(export(run, "diffusers", run.parent / "model", verify=True).path)


def follow(pipeline, frames, points_px):
    """The correlation of the animated mouth's darkness with the true one, and its amplitude."""
    made = np.stack([*pipeline(frames[0], FACE, draw_clip(points_px, HEIGHT, WIDTH))])
    return regress(measure_darkness(made, points_px), measure_darkness(frames, points_px))[:2]
