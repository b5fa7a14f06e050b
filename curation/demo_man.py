"""The clips of ``faceloom ingest demo-man``: variations of one man.

His face is too small for the default thresholds; the packaged config ``demo`` keeps him.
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
"""Its name in ``models.toml``."""

CLOSE_UP = (slice(16, 112), slice(8, 152))
"""Rows and columns of the man's video that always contain his face, and no more around it than 3:2 requires.

In frames of 192×144 px his face is 57 px high. Cropped like this, it fills 0.6 of a sample's height, so that his lips can be
made out in a thumbnail.
"""


@dataclass(frozen=True)
class Variation:
    """Four seconds of the man in close-up: the frames between two times, slowed down to ``speed``.

    Each variation has other frames of him sampled.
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
        manner = "_mirrored" * self.mirrored + "_backwards" * self.backwards
        return f"man{manner}_from_{self.stop_s if self.backwards else self.start_s:.1f}s.mp4"

    def encoded(self) -> bytes:
        """The video as MP4 bytes."""
        frames, fps = man()
        stretch = frames[round(self.start_s * fps) : round(self.stop_s * fps), *CLOSE_UP]
        if self.mirrored:
            stretch = stretch[:, :, ::-1]
        if self.backwards:
            stretch = stretch[::-1]
        return encode_sample(stretch, fps * self.speed, None, SampleVideoConfig())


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


def held_out_keys() -> tuple[str, ...]:
    """``source_key`` of each clip that is kept out of the training."""
    return tuple(clip.name for clip in VARIATIONS if clip.held_out)


@cache
def man() -> tuple[np.ndarray, float]:
    """The man's frames uint8 ``[T, H, W, 3]`` and their rate. Raises :class:`UserError` if the footage is not available."""
    source = probe(str(bring_to_node({MAN: "faceloom ingest demo-man"})[MAN]))
    frames = np.stack(list(FrameReader(source).frames(range(len(source.pts_s)))))
    return frames[:, :, : frames.shape[2] // 2 * 2], source.fps  # H.264 with 4:2:0 chroma needs an even width


def man_clips(folder: AnyPath) -> list[Clip]:
    """Write the man's video and :data:`VARIATIONS` of it into ``folder`` and return their clips; equal bytes every time."""
    folder = location(folder)
    folder = folder.absolute()
    make_folder(folder)
    whole = bring_to_node({MAN: "faceloom ingest demo-man"})[MAN].read_bytes()
    videos = {"talking_man.mp4": whole} | {clip.name: clip.encoded() for clip in VARIATIONS}
    for name, video in videos.items():
        write_atomic(folder / name, video)
    licence = models.files()[MAN].licence
    return [Clip("demo", name, str(folder / name), licence=licence) for name in videos]
