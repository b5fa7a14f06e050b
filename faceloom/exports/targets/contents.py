"""A summary of an export, from which the trainer's configuration files and the README are generated."""

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from faceloom.exports.targets.frames import Lengths
from faceloom.record_types import Size


@dataclass(frozen=True)
class ExportContents:
    """The paths, sizes, lengths and number of samples of an export, and the training schedule that is suggested for it."""

    out: Path
    """The export's folder, as it is written in the trainer's configuration."""
    videos: Path
    """The folder of the videos, within ``out``."""
    lengths: Lengths
    """The frame counts on which the model is trained, in ascending order."""
    fps: int
    sizes: tuple[Size, ...]
    """The sizes of the clips, widest first. It is never empty: an export without clips lists the model's first size
    preset.
    """
    family: tuple[Size, ...]
    """All sizes of the model's preset (such as 480p) that contains ``sizes``, or ``sizes`` itself if no preset does."""
    multiple: int
    """The number of pixels of which the width and height of the trainer's buckets are multiples."""
    voices: bool = False
    """Whether clips come with a voice reference, which is the same person's speech from another clip."""
    buckets: Collection[tuple[Size, int]] = ()
    """The combinations of size and frame count that occur among the clips. It is empty if they are not known."""
    subfolders: bool = False
    """Whether the clips are spread over subfolders that are named after the first digits of their ids."""
    stills: Collection[Size] = ()
    """The sizes that occur among the stills."""
    has_clips: bool = True
    """False if the export has stills but no clips. The configuration must then omit the empty video folder, which stops
    trainers.
    """
    voice: str | None = None
    """The path of one voice reference, relative to the export, for use in validation samples."""
    control: bool = False
    """Whether each clip comes with a control video, in which its face landmarks are drawn."""
    masks: bool = False
    """Whether each clip comes with a ``keep_mask`` video, which is black on the face and white elsewhere."""
    samples: int = 0
    """The total number of clips and stills for training."""
    validation: str | None = None
    """The path of the list of the held-out clips, relative to the export, or None if nobody is held out."""

    @property
    def steps(self) -> int:
        """The suggested number of steps for a first training run at batch size 1.

        It is 16 epochs, clamped to between 500 and 4000 steps, but at least one epoch. It is rounded up to a multiple
        of 100.
        """
        return math.ceil(max(500, min(16 * self.samples, 4000), self.samples) / 100) * 100

    @property
    def epochs(self) -> int:
        """The suggested training length in whole epochs, for trainers that cannot stop in the middle of one."""
        return max(1, round(self.steps / max(1, self.samples)))

    @property
    def save_steps(self) -> int:
        """The number of steps between checkpoints: 100 for each 4000 steps of the run or part of them, but at most 1000.

        A long run saves less often, so that it does not fill the disk.
        """
        return min(1000, math.ceil(self.steps / 4000) * 100)

    @property
    def num_checkpoints(self) -> int:
        """The number of checkpoints that the suggested run saves, including the final one."""
        return math.ceil(self.steps / self.save_steps)

    @property
    def frames(self) -> int:
        """The frame count of the longest clips."""
        return self.lengths[-1]


SizeArguments = Callable[[ExportContents], str]
"""A function that returns the trainer's command-line arguments for the sizes of an export's clips."""
TrainerConfigFn = Callable[[ExportContents], Mapping[str, str]]
"""A function that returns the text of each of a trainer's configuration files, keyed by file name."""
ReadmeGuide = str | Callable[[ExportContents], str]
"""The README's training instructions, or a function that returns them. ``PRINTED`` is a placeholder for the trainer's
arguments.
"""

README = "README.md"
DATASET_TOML = "dataset.toml"
TRAIN_TOML = "train.toml"
TRAIN_YAML = "train.yaml"


class TrainerListEntry(NamedTuple):
    """One exported clip, as it is needed to write the trainer's list of clips.

    Attributes:
        size: The width and height, or None if the export does not record them.
        frames: The frame count, or None if the export does not record it.
        voiced: Whether the clip has a voice reference.
    """

    clip_id: str
    prompt: str
    size: Size | None
    frames: int | None
    voiced: bool
