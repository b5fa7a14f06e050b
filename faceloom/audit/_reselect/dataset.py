"""Selects the windows of a dataset again: block by block, in parallel, and in a large one only in some clips."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from faceloom.audit._reselect.block import ReselectionBlock, ReselectionQuery, reselect_block
from faceloom.audit._reselect.drawing import pick_random_clips, sum_clip_seconds
from faceloom.audit._reselect.outlook import PredictedSample, ReselectionTotals
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import committed
from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host._counting import iter_with_progress
from faceloom.runtime.subprocesses import apart
from faceloom.shards._side_tables.analysis import list_analysed_parts
from faceloom.shards._side_tables.receipts import KeptOut, kept_out
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import location

_WORTH_A_PROCESS_S = 600.0
"""Seconds of footage that take about as long as starting a process."""
Answers = list[tuple[ReselectionTotals, list[PredictedSample]]]


@dataclass(frozen=True)
class ReselectionResult:
    """An outlook for each question, from ``blocks`` of the dataset's ``of_blocks``."""

    outlooks: list[ReselectionTotals]
    blocks: int
    of_blocks: int
    scale: float
    """What turns the figures into estimates for the whole dataset; 1 if they are exact."""


def can_reselect(dataset: Path, was: CurationConfig) -> bool:
    """Whether a dataset that was built with ``was`` has an analysis, and has tried every second."""
    return was._fills_shots and bool(list_analysed_parts(dataset))


def reselect_dataset(
    dataset: Path,
    questions: Sequence[ReselectionQuery],
    most_s: float = math.inf,
    name: Callable[[Sequence[PredictedSample]], object] = lambda _: None,
) -> ReselectionResult:
    """Answer the ``questions`` from about ``most_s`` of footage, drawn from all over the dataset if there is more.

    ``name`` gets the samples of each block under the first question. Raises :class:`UserError` if the ledger cannot be read.
    """
    parts = sorted(committed(dataset, DatasetRecord.load(dataset).manifest.blocks))
    drawn, scale = pick_random_clips(dataset, parts, most_s)
    seconds = sum(map(sum_clip_seconds, drawn.values()))
    outlooks = [ReselectionTotals() for _ in questions]
    analysed = set(list_analysed_parts(dataset))
    blocks = [ReselectionBlock(part, drawn[part], part in analysed) for part in sorted(drawn)]
    workers = min(machine.cores(), len(drawn), int(seconds // _WORTH_A_PROCESS_S))
    for answers in iter_with_progress(_answers(dataset, blocks, questions, workers), len(blocks), "block"):
        name(answers[0][1])
        for total, (outlook, _) in zip(outlooks, answers, strict=True):
            total.add(outlook)
    return ReselectionResult(outlooks, len(drawn), len(parts), scale)


def _answers(
    dataset: Path, blocks: Sequence[ReselectionBlock], questions: Sequence[ReselectionQuery], workers: int
) -> Iterator[Answers]:
    taken_down = kept_out(dataset)
    if workers < 2:
        yield from (reselect_block(dataset, block, questions, taken_down) for block in blocks)
        return
    work = partial(_apart, str(dataset), questions, taken_down)
    for block, answers in zip(blocks, apart(work, blocks, workers, math.inf), strict=True):
        if not isinstance(answers, list):
            raise UserError(
                answers or f"a process died at block {block.part} of {dataset}; free some memory, and try again"
            )
        yield answers


def _apart(
    dataset: str, questions: Sequence[ReselectionQuery], taken_down: KeptOut, block: ReselectionBlock
) -> Answers | str:
    try:
        return reselect_block(location(dataset), block, questions, taken_down)
    except UserError as error:
        return str(error)
