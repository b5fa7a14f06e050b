"""Decode the demo's video of a man in a car, and make variations of it.

His face is too small for the default thresholds, so curate these clips with the packaged config ``demo``.
"""

from dataclasses import dataclass
from functools import cache

import numpy as np

from faceloom.video.config import SampleVideoConfig
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample
from faceloom.weights.node_models import bring_to_node

MAN = "demo/carphone_pristine.mp4"
"""The name of the man's video in ``models.toml``."""

CLOSE_UP = (slice(16, 112), slice(8, 152))
"""The rows and columns of the man's video that always contain his face, with no more margin than 3:2 requires.

In frames of 192×144 px his face is 57 px high. With this crop it fills 0.6 of a sample's height, so that his lips are
visible in a thumbnail.
"""


@dataclass(frozen=True)
class Variation:
    """A close-up clip of about four seconds, made by slowing down the man's video between two times.

    Each variation leads to a different sequence of sampled frames.

    Attributes:
        speed: The playback speed, relative to the original.
    """

    start_s: float
    stop_s: float
    speed: float

    def encoded(self) -> bytes:
        """Encode this variation, and return the bytes of the MP4 file."""
        frames, fps = man()
        clip_frames = frames[round(self.start_s * fps) : round(self.stop_s * fps), *CLOSE_UP]
        return encode_sample(clip_frames, fps * self.speed, None, SampleVideoConfig())


@cache
def man() -> tuple[np.ndarray, float]:
    """Decode the man's video, and return its frames (uint8, ``[T, H, W, 3]``) and its frame rate.

    Raises:
        UserError: If the footage is not available.
    """
    source = probe(str(bring_to_node({MAN: "the tests"})[MAN]))
    frames = np.stack(list(FrameReader(source).frames(range(len(source.pts_s)))))
    return frames[:, :, : frames.shape[2] // 2 * 2], source.fps  # H.264 with 4:2:0 chroma needs an even width
