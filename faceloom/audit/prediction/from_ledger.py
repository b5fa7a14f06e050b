"""Compute what ``faceloom what-if`` can tell from the ledger.

One pass over the ledger applies the new thresholds and lists the moves. A second pass computes the change in kept
footage.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path

from faceloom.audit.prediction.moves import Move, moves_of, write_moves_csv
from faceloom.audit.prediction.what_if_time import KeptTimeAccumulator, KeptTimeChange
from faceloom.audit.what_if import WhatIf, WhatIfEvaluator, iter_ledger_batches
from faceloom.curation.accounting.sources import SOURCE_KEY_COLUMNS
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.stored_settings import has_only_best_windows, recorded_config
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class WhatIfReport:
    """The result of :func:`make_what_if_report`.

    Attributes:
        result: The old and new decisions. To save memory, their ``value`` and ``threshold`` arrays are empty.
        first: The first few moves, in the order of the ledger.
        time: The change in samples and kept footage. It is None if the dataset has only the best windows of each video,
            because not every second was tried then.
        first_datasets: The dataset of each video in ``first``, by ``clip_id``. It is empty if the ledger has only one
            dataset.
    """

    result: WhatIf
    first: list[Move]
    time: KeptTimeChange | None
    first_datasets: dict[str, str]

    def list_printed_moves(self) -> list[Move]:
        """Return the first moves, with ``dataset/key`` as their source if the ledger has several datasets.

        Finding out which keys are really ambiguous would take another pass over the ledger.
        """
        datasets = self.first_datasets
        return [
            replace(move, source=f"{datasets[move.clip_id]}/{move.source}") if datasets else move for move in self.first
        ]


def make_what_if_report(
    dataset: Path, source: str | None, overrides: Sequence[str], limit: int, out: Path | None
) -> WhatIfReport:
    """Apply other settings to a dataset's ledger, and report what would change.

    Args:
        source: The configuration to start from, or None for the dataset's own.
        overrides: Changes to it, in the format of ``--set``.
        limit: The maximum number of moves in the report.
        out: A CSV file to which all moves are written, or None.

    Raises:
        UserError: If the dataset or the configuration is missing or invalid, or if ``out`` cannot be written.
    """
    record = DatasetRecord.load(dataset)
    old_config = recorded_config(record.config)
    config = reconfigured(old_config, source, overrides)
    ledger_table = LedgerTable(dataset)

    # The evaluator reads these batches only if a rule was switched on, to learn whether its statistics were ever
    # measured. `values=False` drops each row's value and threshold from the final result.
    evaluator = WhatIfEvaluator(
        old_config,
        config,
        iter_ledger_batches(ledger_table, old_config),
        values=False,
        has_former_angles=record.has_former_angles,
    )

    kept_time = None if has_only_best_windows(record.config) else KeptTimeAccumulator(old_config, config)
    first_moves: list[Move] = []
    first_datasets: dict[str, str] = {}
    dataset_names: set[str] = set()

    def evaluate_batches() -> Iterator[Iterator[Move]]:
        """Evaluate the ledger batch by batch, and yield the moves of each batch."""
        for batch in iter_ledger_batches(ledger_table, old_config, *SOURCE_KEY_COLUMNS, "t0_s", "t1_s"):
            batch_result = evaluator.add(batch)
            for move in islice(moves_of(batch, batch_result), limit - len(first_moves)):
                first_moves.append(move)
                first_datasets[move.clip_id] = batch["dataset"][batch["clip_id"].index(move.clip_id).as_py()].as_py()
            dataset_names.update(batch["dataset"].unique().to_pylist())
            if kept_time:
                kept_time.add(batch)
            yield moves_of(batch, batch_result)

    # Run the generator to its end in either case, because it also feeds the evaluator and `kept_time`.
    if out is None:
        for _ in evaluate_batches():
            pass
    else:
        write_moves_csv((move for moves in evaluate_batches() for move in moves), out)
    result = evaluator.finish()
    time_change = kept_time.compute_change(ledger_table, result) if kept_time else None
    return WhatIfReport(result, first_moves, time_change, first_datasets if len(dataset_names) > 1 else {})
