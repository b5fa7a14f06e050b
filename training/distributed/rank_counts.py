"""Check whether a run's batch and model can be divided among a given number of ranks, without importing torch."""

from itertools import accumulate

from faceloom.errors import UserError
from faceloom.host.launchers import list_usable_ranks
from faceloom.host.messages.plural import pluralize
from faceloom.training.config import TrainConfig


def check_batch(config: TrainConfig, ranks: int) -> None:
    """Raise :class:`UserError` unless the batch size gives every rank the same whole number of micro-batches."""
    batch_size = config.batch.size
    samples_per_pass = config.batch.micro * ranks
    if batch_size % samples_per_pass:
        smaller_size = batch_size // samples_per_pass * samples_per_pass
        valid_sizes = " or ".join(str(size) for size in (smaller_size, smaller_size + samples_per_pass) if size)
        valid_rank_counts = list_rank_counts(config, ranks)
        alternative = f"use {pluralize(valid_rank_counts[-1], 'rank')}" if valid_rank_counts else "change batch.micro"
        raise UserError(
            f"batch.size {batch_size} is not a multiple of batch.micro {config.batch.micro} × {ranks} ranks; "
            f"set it to {valid_sizes}, or {alternative}"
        )


def check_replicas(replicas: int, ranks: int) -> None:
    """Raise :class:`UserError` unless the number of ranks is a multiple of the number of FSDP replicas."""
    if ranks % replicas:
        raise UserError(
            f"parallel.replicas is {replicas}, which does not divide {pluralize(ranks, 'rank')}; "
            "set it to 1 or to the number of nodes"
        )


def check_rank_count(config: TrainConfig, ranks: int, num_done_steps: int = 0) -> None:
    """Raise :class:`UserError` if the ranks cannot divide the batch, or the replicas of an unfinished FSDP stage."""
    check_batch(config, ranks)
    if any(stage.strategy == "fsdp" for stage in config.stages[count_done_stages(config, num_done_steps) :]):
        check_replicas(config.parallel.replicas, ranks)


def count_done_stages(config: TrainConfig, num_done_steps: int) -> int:
    """Return how many stages are complete after the given number of optimizer steps."""
    stage_ends = accumulate(stage.steps for stage in config.stages)
    return sum(end <= num_done_steps for end in stage_ends)


def list_rank_counts(config: TrainConfig, max_ranks: int) -> list[int]:
    """Return the rank counts up to ``max_ranks`` with which all stages can run, in ascending order."""
    replicas = config.parallel.replicas if any(stage.strategy == "fsdp" for stage in config.stages) else 1
    return list_usable_ranks(max_ranks, config.batch.size, config.batch.micro, replicas)


def advise_workers(config: TrainConfig, max_workers: int) -> str:
    """Return the end of an error message that suggests the largest usable ``--workers``, or ``""`` if none is usable."""
    rank_counts = list_rank_counts(config, max_workers)
    return f", or set --workers {rank_counts[-1]}" if rank_counts else ""
