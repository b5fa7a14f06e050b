"""Lists the clips whose outcome other thresholds change: for a screen, for programs, and as a table for spreadsheets."""

import codecs
import csv
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
import pyarrow as pa

from faceloom.audit.what_if import WhatIf, _WhatIfBatch
from faceloom.curation.rules.redecide import NO_RULE, OUTCOMES, Decisions
from faceloom.curation.rules.table import Rule, rules_under
from faceloom.errors import UserError
from faceloom.inputs.cell_values import guarded
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.overwriting import begins_with, refuse_foreign

_HEADER = (
    *("clip_id", "source", "start", "end"),
    *("outcome", "reason", "value", "threshold"),
    *("new_outcome", "new_reason", "new_value", "new_threshold"),
)
_is_list = begins_with(",".join(_HEADER).encode())
_ROWS = 4096


@dataclass(frozen=True)
class Verdict:
    """An outcome and, where a rule decided, the rule with what it compared."""

    outcome: str
    rule: str | None
    value: float | None
    threshold: float | None


@dataclass(frozen=True)
class Move:
    """A clip whose outcome or rule changes. ``end_s`` is None at the end of the source."""

    clip_id: str
    source: str
    start_s: float
    end_s: float | None
    before: Verdict
    now: Verdict


def moves_of(ledger: pa.Table, result: WhatIf | _WhatIfBatch) -> Iterator[Move]:
    """The clips of the manifest that move, in the order of ``ledger``, of which ``result`` was computed."""
    before = result.before
    now = result.now
    rules = rules_under(result.config)
    rows = np.flatnonzero(result.clip & ((before.outcome != now.outcome) | (before.rule != now.rule)))
    columns = ledger.select(["clip_id", "source_key", "t0_s", "t1_s"])
    for part in np.array_split(rows, -(-len(rows) // _ROWS) or 1):
        for row, clip in zip(part.tolist(), columns.take(pa.array(part)).to_pylist(), strict=True):
            span = clip["clip_id"], clip["source_key"], clip["t0_s"], clip["t1_s"]
            yield Move(*span, _verdict(before, row, rules), _verdict(now, row, rules))


def _write_moves_csv(moves: Iterable[Move], out: Path) -> int:
    refuse_foreign(out, _is_list)
    count = 0

    def write(stream: BinaryIO) -> None:
        nonlocal count
        table = csv.writer(codecs.getwriter("utf-8")(stream))
        table.writerow(_HEADER)
        for move in moves:
            clip = (move.clip_id, guarded(move.source), move.start_s, move.end_s)
            table.writerow([*clip, *vars(move.before).values(), *vars(move.now).values()])
            count += 1

    try:
        write_atomic(out.absolute(), write)
    except OSError as error:
        raise UserError(f"cannot write {out}: {error.strerror}; choose another --out") from None
    return count


def _move_to_json(move: Move) -> Mapping[str, Any]:
    clip = {name: value for name, value in vars(move).items() if name not in ("before", "now")}
    return {**clip, "from": vars(move.before), "to": vars(move.now)}


def _verdict(decisions: Decisions, row: int, rules: Sequence[Rule]) -> Verdict:
    rule = int(decisions.rule[row])
    outcome = OUTCOMES[decisions.outcome[row]]
    if rule == NO_RULE:
        return Verdict(outcome, None, None, None)
    return Verdict(outcome, rules[rule].name, float(decisions.value[row]), float(decisions.threshold[row]))
