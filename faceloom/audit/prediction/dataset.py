"""Select the windows of a whole dataset again under other settings, and add up the results.

The work is divided by blocks, and runs in several processes if there is enough of it. For a large dataset, a random
subset of the videos stands for all.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from faceloom.audit.prediction.block import ReselectionBlock, reselect_block
from faceloom.audit.prediction.query import ReselectionQuery
from faceloom.audit.prediction.random_subset import pick_random_videos, sum_video_seconds
from faceloom.audit.prediction.records import PredictedSample, ReselectionTotals
from faceloom.curation.ledger import find_committed_blocks
from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.runtime.subprocesses import map_in_subprocesses
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.analysis import list_analysed_blocks
from faceloom.shards.side_tables.receipts import TakedownKeys, read_takedown_keys
from faceloom.storage.location import location

_FOOTAGE_PER_PROCESS_S = 600.0
"""The seconds of footage whose selection takes about as long as starting a process."""
Answers = list[tuple[ReselectionTotals, list[PredictedSample]]]
"""The totals and the predicted samples of one block, for each query."""


@dataclass(frozen=True)
class ReselectionResult:
    """The result of :func:`reselect_dataset`.

    Attributes:
        outlooks: The totals of the videos that were selected again, for each query.
        blocks: The number of blocks from which these videos come.
        of_blocks: The number of finished blocks in the dataset.
    """

    outlooks: list[ReselectionTotals]
    blocks: int
    of_blocks: int
    scale: float
    """The factor that turns the totals into estimates for the whole dataset. It is 1 if they are exact."""


def reselect_dataset(
    dataset: Path,
    queries: Sequence[ReselectionQuery],
    max_footage_s: float = math.inf,
    on_samples: Callable[[Sequence[PredictedSample]], object] = lambda _: None,
) -> ReselectionResult:
    """Predict the samples of a dataset under the settings of each query.

    Args:
        max_footage_s: Use about this many seconds of footage. If the dataset has more, videos are drawn from all over
            it.
        on_samples: Called for each block with its predicted samples under the first query.

    Raises:
        UserError: If the dataset's ledger cannot be read, or if a process dies.
    """
    block_numbers = sorted(find_committed_blocks(dataset, DatasetRecord.load(dataset).manifest.blocks))
    videos_by_block, scale = pick_random_videos(dataset, block_numbers, max_footage_s)
    seconds = sum(map(sum_video_seconds, videos_by_block.values()))
    totals_per_query = [ReselectionTotals() for _ in queries]
    analysed_blocks = set(list_analysed_blocks(dataset))
    blocks = [
        ReselectionBlock(block, videos_by_block[block], block in analysed_blocks) for block in sorted(videos_by_block)
    ]
    num_workers = min(machine.cores(), len(videos_by_block), int(seconds // _FOOTAGE_PER_PROCESS_S))

    for block_results in iter_with_progress(
        _iter_block_results(dataset, blocks, queries, num_workers), len(blocks), "block"
    ):
        on_samples(block_results[0][1])
        for totals, (block_totals, _) in zip(totals_per_query, block_results, strict=True):
            totals.add(block_totals)
    return ReselectionResult(totals_per_query, len(videos_by_block), len(block_numbers), scale)


def _iter_block_results(
    dataset: Path, blocks: Sequence[ReselectionBlock], queries: Sequence[ReselectionQuery], num_workers: int
) -> Iterator[Answers]:
    """Yield the results of each block in order. They are computed in subprocesses if there are at least two workers."""
    # This is the footage that was removed by a takedown, and that a new run would skip.
    taken_down = read_takedown_keys(dataset)
    if num_workers < 2:
        yield from (reselect_block(dataset, block, queries, taken_down) for block in blocks)
        return
    work = partial(_reselect_in_subprocess, str(dataset), queries, taken_down)

    # The work runs without a deadline. A result of None means that its process died, and a string is an error message.
    for block, result in zip(blocks, map_in_subprocesses(work, blocks, num_workers, math.inf), strict=True):
        if not isinstance(result, list):
            raise UserError(
                result or f"a worker process died at block {block.number} of {dataset}; free some memory, and try again"
            )
        yield result


def _reselect_in_subprocess(
    dataset: str, queries: Sequence[ReselectionQuery], taken_down: TakedownKeys, block: ReselectionBlock
) -> Answers | str:
    """Run :func:`reselect_block`, and return the message of a :class:`UserError`, since a subprocess's task must not
    raise.
    """
    try:
        return reselect_block(location(dataset), block, queries, taken_down)
    except UserError as error:
        return str(error)
