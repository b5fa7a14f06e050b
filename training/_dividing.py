"""Which numbers of ranks can share the batch and the model of a run. This needs no torch."""

from itertools import accumulate

from faceloom.errors import UserError
from faceloom.host._launchers import list_usable_ranks
from faceloom.host._plural import pluralize
from faceloom.training.config import TrainConfig


def check_batch(config: TrainConfig, ranks: int) -> None:
    """Raise :class:`UserError` unless all ``ranks`` get the same number of micro-batches."""
    size = config.batch.size
    at_once = config.batch.micro * ranks
    if size % at_once:
        below = size // at_once * at_once
        sizes = " or ".join(str(each) for each in (below, below + at_once) if each)
        fewer = list_rank_counts(config, ranks)
        other = f"use {pluralize(fewer[-1], 'rank')}" if fewer else "change batch.micro"
        raise UserError(
            f"batch.size {size} is not a multiple of batch.micro {config.batch.micro} × {ranks} ranks; set it to {sizes}, "
            f"or {other}"
        )


def check_replicas(replicas: int, ranks: int) -> None:
    """Raise :class:`UserError` unless FSDP can divide ``ranks`` into ``replicas``."""
    if ranks % replicas:
        raise UserError(
            f"parallel.replicas is {replicas}, which does not divide {pluralize(ranks, 'rank')}; set it to 1 or to the number "
            "of nodes"
        )


def check_rank_count(config: TrainConfig, ranks: int, done: int = 0) -> None:
    """Raise :class:`UserError` if ``ranks`` cannot share the batch, or the model of a stage after step ``done``."""
    check_batch(config, ranks)
    if any(stage.strategy == "fsdp" for stage in config.stages[count_done_stages(config, done) :]):
        check_replicas(config.parallel.replicas, ranks)


def count_done_stages(config: TrainConfig, done: int) -> int:
    """Count the stages that are over after ``done`` steps."""
    ends = accumulate(stage.steps for stage in config.stages)
    return sum(end <= done for end in ends)


def list_rank_counts(config: TrainConfig, most: int) -> list[int]:
    """List the numbers of ranks up to ``most`` that every stage accepts, in ascending order."""
    replicas = config.parallel.replicas if any(stage.strategy == "fsdp" for stage in config.stages) else 1
    return list_usable_ranks(most, config.batch.size, config.batch.micro, replicas)


def advise_workers(config: TrainConfig, most: int) -> str:
    """The end of a message that offers as many of ``most`` workers as the run accepts; empty if it accepts none."""
    counts = list_rank_counts(config, most)
    return f", or set --workers {counts[-1]}" if counts else ""
