"""What an export holds, as its configurations and its README need to know it."""

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from faceloom.exports._targets.frames import Lengths
from faceloom.exports._targets.sizes import Size

EXPORT_REVISION = 2
"""Of new exports; see ``ExportRecord.revision``."""


@dataclass(frozen=True)
class ExportContents:
    """What an export holds."""

    out: Path
    """As the trainer sees it."""
    videos: Path
    lengths: Lengths
    fps: int
    sizes: tuple[Size, ...]
    """At least one."""
    family: tuple[Size, ...]
    """The model's own three sizes if ``sizes`` are among them, or else ``sizes``."""
    multiple: int
    """Of the sides of the trainer's buckets."""
    voices: bool = False
    """Whether clips come with their person's voice from another clip."""
    buckets: Collection[tuple[Size, int]] = ()
    """The sizes and frames that clips have."""
    subfolders: bool = False
    stills: Collection[Size] = ()
    """The sizes that stills have."""
    has_clips: bool = True
    """False if there are only stills. Trainers stop at an empty folder of videos."""
    voice: str | None = None
    """The file of one voice, within the export."""
    control: bool = False
    masks: bool = False
    """Whether clips come with a video of their landmarks, and with a mask of the face."""
    samples: int = 0
    """Clips and stills."""
    revision: int = EXPORT_REVISION

    @property
    def steps(self) -> int:
        """Of a first training, with one sample in each: 16 epochs within 500 to 4000 steps, but at least one epoch."""
        return math.ceil(max(500, min(16 * self.samples, 4000), self.samples) / 100) * 100

    @property
    def epochs(self) -> int:
        """For a trainer that cannot stop within one."""
        return max(1, round(self.steps / max(1, self.samples)))

    @property
    def save_steps(self) -> int:
        """From one checkpoint to the next. A long training saves less often, or it would fill the disk."""
        return min(1000, math.ceil(self.steps / 4000) * 100)

    @property
    def num_checkpoints(self) -> int:
        """The checkpoints of a training, with the last."""
        return math.ceil(self.steps / self.save_steps)

    @property
    def frames(self) -> int:
        """Of the longest clips."""
        return self.lengths[-1]


SizeArguments = Callable[[ExportContents], str]
TrainerConfigFn = Callable[[ExportContents], Mapping[str, str]]
"""Gives the text of each configuration file by its name."""
ReadmeGuide = str | Callable[[ExportContents], str]
"""Commands for the README. ``PRINTED`` stands for the export's arguments."""

README = "README.md"
DATASET_TOML = "dataset.toml"
TRAIN_TOML = "train.toml"
TRAIN_YAML = "train.yaml"


class TrainerListEntry(NamedTuple):
    """A clip in a list. ``size`` and ``frames`` are None where the export records none."""

    clip_id: str
    prompt: str
    size: Size | None
    frames: int | None
    voiced: bool
