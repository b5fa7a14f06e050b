"""The description of one training run, as the user requests it."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.host.launchers import RankLauncher
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.storage.location import AnyPath, location
from faceloom.training.config import TrainConfig


@dataclass(frozen=True, init=False)
class Job:
    """What to train, on which data, and where to write it."""

    config: TrainConfig
    data: tuple[Path, ...]
    """The training datasets, with their latents encoded. Here and in ``held_out``, the output folder of
    ``faceloom build`` is resolved to the dataset inside it.
    """
    out: Path
    """The folder of the run, which all ranks must see."""
    held_out: Path | None = None
    """The validation dataset, if there is one."""
    resume: bool = False
    """Whether to continue the run that ``out`` already holds, if any."""
    rehearsal: bool = False
    """Whether to only try a few steps of every training stage, and keep no checkpoint."""
    start: Path | None = None
    """A checkpoint of another run, whose weights, optimizer and step this run starts with."""
    hold_out_people: float | None = None
    """The fraction of a training dataset to validate on, instead of ``held_out``. The first dataset is split, unless
    the run of ``start`` split another of them. With None, a resumed run keeps its split, and a new run without
    ``held_out`` inherits that of the run of ``start``, if there is one.
    """
    launcher: RankLauncher | None = None
    """How the ranks were started. It is set when Faceloom starts them on Ray, because they cannot detect that themselves.
    """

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
        launcher: RankLauncher | None = None,
    ) -> None:
        # The constructor is written by hand to convert the paths. It bypasses attribute assignment, which a frozen
        # dataclass forbids.
        vars(self).update(
            config=config,
            data=tuple(map(find_dataset, data)),
            out=location(out),
            held_out=None if held_out is None else find_dataset(held_out),
            resume=resume,
            rehearsal=rehearsal,
            start=None if start is None else location(start),
            hold_out_people=hold_out_people,
            launcher=launcher,
        )
