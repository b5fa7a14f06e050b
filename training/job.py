"""One training run, as the user requests it."""

from dataclasses import dataclass
from pathlib import Path

from faceloom.shards._format.finding import find_dataset
from faceloom.training.config import TrainConfig


@dataclass(frozen=True)
class Job:
    """What to train, on which data, and where to write it."""

    config: TrainConfig
    data: tuple[Path, ...]
    """Datasets with a layer of latents. Here and in ``held_out``, a build stands for its dataset."""
    out: Path
    """Folder of the run, which all ranks must see."""
    held_out: Path | None = None
    resume: bool = False
    rehearsal: bool = False
    """Only try every stage, and keep no checkpoint."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "data", tuple(map(find_dataset, self.data)))
        object.__setattr__(self, "held_out", None if self.held_out is None else find_dataset(self.held_out))
