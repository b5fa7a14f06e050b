"""One training run, as the user requests it."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.host._launchers import RankLauncher
from faceloom.shards._format.finding import find_dataset
from faceloom.storage.location import AnyPath, location
from faceloom.training.config import TrainConfig


@dataclass(frozen=True, init=False)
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
    start: Path | None = None
    """A checkpoint of another run, whose weights, optimizer and step this run starts with."""
    hold_out_people: float | None = None
    """Share of the first dataset to validate on, in place of ``held_out``. None: as in the run that this one continues."""
    _launcher: RankLauncher | None = None
    """Set where Faceloom starts the ranks on Ray, which they cannot tell."""

    def __init__(
        self,
        config: TrainConfig,
        data: Sequence[AnyPath],
        out: AnyPath,
        held_out: AnyPath | None = None,
        resume: bool = False,
        rehearsal: bool = False,
        start: AnyPath | None = None,
        hold_out_people: float | None = None,
        _launcher: RankLauncher | None = None,
    ) -> None:
        vars(self).update(
            config=config,
            data=tuple(map(find_dataset, data)),
            out=location(out),
            held_out=None if held_out is None else find_dataset(held_out),
            resume=resume,
            rehearsal=rehearsal,
            start=None if start is None else location(start),
            hold_out_people=hold_out_people,
            _launcher=_launcher,
        )
