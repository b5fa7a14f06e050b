"""Create the clips of ``faceloom ingest demo-man``, which are variations of one video of a man.

His face is too small for the default thresholds, so curate these clips with the packaged config ``demo``.
"""

from dataclasses import dataclass
from functools import cache

import numpy as np

from faceloom.curation.footage.sample_video import SampleVideoConfig, encode_sample
from faceloom.curation.footage.video import FrameReader, probe
from faceloom.curation.manifest.clips import Clip
from faceloom.storage._whole_files import make_folder, write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.weights import models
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
        held_out: Whether the clip is kept out of training.
    """

    start_s: float
    stop_s: float
    speed: float
    mirrored: bool = False
    backwards: bool = False
    held_out: bool = False

    @property
    def name(self) -> str:
        """The name of the video file."""
        modifiers = "_mirrored" * self.mirrored + "_backwards" * self.backwards
        return f"man{modifiers}_from_{self.stop_s if self.backwards else self.start_s:.1f}s.mp4"

    def encoded(self) -> bytes:
        """Encode this variation, and return the bytes of the MP4 file."""
        frames, fps = man()
        clip_frames = frames[round(self.start_s * fps) : round(self.stop_s * fps), *CLOSE_UP]
        if self.mirrored:
            clip_frames = clip_frames[:, :, ::-1]
        if self.backwards:
            clip_frames = clip_frames[::-1]
        return encode_sample(clip_frames, fps * self.speed, None, SampleVideoConfig())


VARIATIONS = (
    # He looks to the left as often as to the right, so a model must look at its input to know which.
    Variation(0.0, 2.0, 0.50),
    Variation(0.0, 2.0, 0.50, mirrored=True),
    Variation(0.0, 2.0, 0.50, mirrored=True, backwards=True),
    Variation(1.0, 3.0, 0.50, mirrored=True),
    Variation(1.0, 3.0, 0.50, backwards=True),
    Variation(2.0, 4.0, 0.50),
    Variation(2.0, 4.0, 0.50, mirrored=True, backwards=True),
    Variation(0.3, 3.0, 0.67),
    Variation(0.7, 3.7, 0.75, mirrored=True, backwards=True),
    # The held-out clips are mirrored or reversed cuts of the same seconds. They show whether training runs, not how
    # well a model does on new footage.
    Variation(2.2, 4.0, 0.45, mirrored=True, held_out=True),
    Variation(0.0, 2.0, 0.50, backwards=True, held_out=True),
    Variation(1.0, 3.0, 0.50, mirrored=True, backwards=True, held_out=True),
)
"""The variations that :func:`man_clips` writes."""


def held_out_keys() -> tuple[str, ...]:
    """Return the ``source_key`` of each clip that is kept out of training."""
    return tuple(variation.name for variation in VARIATIONS if variation.held_out)


@cache
def man() -> tuple[np.ndarray, float]:
    """Decode the man's video, and return its frames (uint8, ``[T, H, W, 3]``) and its frame rate.

    Raises:
        UserError: If the footage is not available.
    """
    source = probe(str(bring_to_node({MAN: "faceloom ingest demo-man"})[MAN]))
    frames = np.stack(list(FrameReader(source).frames(range(len(source.pts_s)))))
    return frames[:, :, : frames.shape[2] // 2 * 2], source.fps  # H.264 with 4:2:0 chroma needs an even width


def man_clips(folder: AnyPath) -> list[Clip]:
    """Write the man's video and its :data:`VARIATIONS` into ``folder``, and return their clips.

    On one machine, the files have the same bytes every time.
    """
    folder = location(folder)
    folder = folder.absolute()
    make_folder(folder)
    original_video = bring_to_node({MAN: "faceloom ingest demo-man"})[MAN].read_bytes()
    videos = {"talking_man.mp4": original_video} | {variation.name: variation.encoded() for variation in VARIATIONS}
    for name, video in videos.items():
        write_atomic(folder / name, video)
    licence = models.files()[MAN].licence
    return [Clip("demo", name, str(folder / name), licence=licence) for name in videos]
