"""List the videos whose outcome changes under other thresholds, and write them as JSON or CSV.

The old and new decisions of these moves come from :mod:`faceloom.audit.what_if`.
"""

import codecs
import csv
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
import pyarrow as pa

from faceloom.audit.what_if import WhatIf, WhatIfBatch
from faceloom.curation.rules.redecide import NO_RULE, OUTCOMES, Decisions
from faceloom.curation.rules.table import Rule, list_rules
from faceloom.runtime.failures import make_write_error
from faceloom.storage.overwrite_guard import begins_with, refuse_foreign
from faceloom.storage.whole_files import write_atomic
from faceloom.text.cells import guarded

_CSV_HEADER = (
    *("clip_id", "source", "start", "end"),
    *("outcome", "reason", "value", "threshold"),
    *("new_outcome", "new_reason", "new_value", "new_threshold"),
)
_is_moves_csv = begins_with(",".join(_CSV_HEADER).encode())
"""Recognises a file that :func:`write_moves_csv` has written, which may be overwritten."""
_ROWS_PER_BATCH = 4096
"""The maximum number of rows that are converted to Python objects at a time."""


@dataclass(frozen=True)
class Verdict:
    """A video's outcome. If a rule rejected the video, the other fields hold that rule's name, value and threshold."""

    outcome: str
    rule: str | None
    value: float | None
    threshold: float | None


@dataclass(frozen=True)
class Move:
    """A video whose outcome or rejecting rule changes.

    Attributes:
        source: The source key of the video.
        end_s: The end of the video within its source, or None if it lasts until the source ends.
    """

    clip_id: str
    source: str
    start_s: float
    end_s: float | None
    before: Verdict
    now: Verdict


def moves_of(ledger: pa.Table, result: WhatIf | WhatIfBatch) -> Iterator[Move]:
    """Yield the videos of the manifest whose outcome or rule changes, in the order of the ledger.

    Args:
        ledger: The rows from which ``result`` was computed.
    """
    before = result.before
    now = result.now
    rules = list_rules(result.config)

    # `result.clip` marks the videos' own rows, as opposed to those of further windows.
    moved_rows = np.flatnonzero(result.clip & ((before.outcome != now.outcome) | (before.rule != now.rule)))
    columns = ledger.select(["clip_id", "source_key", "t0_s", "t1_s"])
    for chunk in np.array_split(moved_rows, -(-len(moved_rows) // _ROWS_PER_BATCH) or 1):
        for row, video in zip(chunk.tolist(), columns.take(pa.array(chunk)).to_pylist(), strict=True):
            yield Move(
                video["clip_id"],
                video["source_key"],
                video["t0_s"],
                video["t1_s"],
                _get_verdict(before, row, rules),
                _get_verdict(now, row, rules),
            )


def write_moves_csv(moves: Iterable[Move], out: Path) -> int:
    """Write moves to a CSV file, and return their number.

    Raises:
        UserError: If ``out`` cannot be written, or is an existing file of another kind.
    """
    refuse_foreign(out, _is_moves_csv)
    num_moves = 0

    def write(stream: BinaryIO) -> None:
        nonlocal num_moves
        writer = csv.writer(codecs.getwriter("utf-8")(stream))
        writer.writerow(_CSV_HEADER)
        for move in moves:
            # `guarded` escapes text that a spreadsheet would run as a formula.
            video_cells = (move.clip_id, guarded(move.source), move.start_s, move.end_s)
            writer.writerow([*video_cells, *vars(move.before).values(), *vars(move.now).values()])
            num_moves += 1

    try:
        write_atomic(out.absolute(), write)
    except OSError as error:
        raise make_write_error(out, error, "choose another --out") from None
    return num_moves


def move_to_json(move: Move) -> Mapping[str, Any]:
    """Return a move as a JSON object, with its old and new verdict under ``from`` and ``to``."""
    video_fields = {name: value for name, value in vars(move).items() if name not in ("before", "now")}
    return {**video_fields, "from": vars(move.before), "to": vars(move.now)}


def _get_verdict(decisions: Decisions, row: int, rules: Sequence[Rule]) -> Verdict:
    """Return the verdict of one row of ``decisions``, whose rule indices refer to ``rules``."""
    rule_index = int(decisions.rule[row])
    outcome = OUTCOMES[decisions.outcome[row]]
    if rule_index == NO_RULE:
        return Verdict(outcome, None, None, None)
    return Verdict(outcome, rules[rule_index].name, float(decisions.value[row]), float(decisions.threshold[row]))
