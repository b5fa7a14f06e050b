"""All that ``faceloom what-if`` shows, from one reading of the ledger, and a second one for the time."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from faceloom.audit._what_if_time import KeptTimeAccumulator, KeptTimeChange
from faceloom.audit.moves import Move, _write_moves_csv, moves_of
from faceloom.audit.what_if import WhatIf, _iter_ledger_batches, _WhatIfEvaluator
from faceloom.curation._time.sources import SOURCE_KEY_COLUMNS
from faceloom.curation.config import reconfigured, recorded_config
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class WhatIfReport:
    """``result`` has no values and thresholds. ``first`` are the first clips that move.

    ``time`` is None unless every second was tried.
    """

    result: WhatIf
    first: list[Move]
    time: KeptTimeChange | None


def make_what_if_report(
    dataset: Path, source: str | None, overrides: Sequence[str], limit: int, out: Path | None
) -> WhatIfReport:
    """Like :func:`what_if_of`, with the first ``limit`` clips that move. All of them are written to ``out``, if it is given.

    Raises :class:`UserError` like :func:`what_if_of` and :func:`write_moves`.
    """
    was = recorded_config(DatasetRecord.load(dataset).config)
    config = reconfigured(was, source, overrides)
    clip_table = ClipTable(dataset)
    deciding = _WhatIfEvaluator(was, config, _iter_ledger_batches(clip_table, was), values=False)
    time = KeptTimeAccumulator(was, config) if was._fills_shots else None
    first: list[Move] = []

    def decide() -> Iterator[Iterator[Move]]:
        for batch in _iter_ledger_batches(clip_table, was, *SOURCE_KEY_COLUMNS, "t0_s", "t1_s"):
            decided = deciding.add(batch)
            first.extend(islice(moves_of(batch, decided), limit - len(first)))
            if time:
                time.add(batch)
            yield moves_of(batch, decided)

    if out is None:
        for _ in decide():
            pass
    else:
        _write_moves_csv((move for moves in decide() for move in moves), out)
    result = deciding.finish()
    return WhatIfReport(result, first, time.compute_change(clip_table, result) if time else None)
