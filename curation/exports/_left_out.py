"""Keeps out of an export what its dataset leaves out, and lets it back in when that changes."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.exports._aside import follow_drops
from faceloom.curation.exports._clip_files import remove_files
from faceloom.curation.exports._references.losing import LOST
from faceloom.curation.exports.outcomes import (
    _read_fragments,
    fragment_path,
    is_drop,
    is_left_out_by_dataset,
    is_set_aside,
    without_files,
)
from faceloom.curation.exports.targets import Target
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.left_out import despite, reasons_of
from faceloom.shards._format.storage import write_table
from faceloom.storage.location import is_remote

STATE = ["clip_id", "outcome", "message"]
"""The columns that say whether a clip is settled."""
_Row = dict[str, Any]


@dataclass(frozen=True)
class Changes:
    """What an export must change. ``reasons`` has all samples that it leaves out, by clip id.

    The parts ``outdated`` do not say so yet, or have clips that are no longer ``chosen``. The parts ``lacking`` are without
    a clip that is needed now.
    """

    reasons: Mapping[str, str]
    outdated: frozenset[int]
    lacking: frozenset[int]
    chosen: frozenset[str] | None = None

    def __bool__(self) -> bool:
        return bool(self.outdated or self.lacking)

    def apply(self, out: Path, target: Target, parts: Iterable[int]) -> None:
        """Change ``out``, whose lease the caller holds, whose record says that it is incomplete, and which has ``parts``."""
        if not (self or self.reasons or self.chosen):
            return
        follow_drops(out, target, parts, self.reasons)  # a reviewer may be at work during the run
        # Also of clips that a killed run has cut, but not committed. Rows come last, so that a kill here is made up for.
        if self.outdated or not is_remote(out):
            remove_files(out, target, self._goes, packed=bool(self.outdated))
        for part, fragment in _read_fragments(out, sorted(self.outdated)):
            rows = _updated(fragment.to_pylist(), self.reasons, self.chosen)
            write_table(fragment_path(out, part), pa.Table.from_pylist(rows, fragment.schema))

    def _goes(self, clip: str) -> bool:
        return (clip in self.reasons and not is_drop(self.reasons[clip])) or (
            self.chosen is not None and clip not in self.chosen
        )


def find_changes(
    dataset: Path, out: Path, done: Collection[int], chosen: Sequence[Collection[str]] | None = None
) -> Changes:
    """Compare the parts ``done`` of the export ``out`` with what ``dataset`` leaves out, and with the clips ``chosen``.

    A copy takes the place of a better clip that is not chosen, has failed or is left out. Raises :class:`UserError` if a
    table cannot be read.
    """
    left_out = SampleTable(dataset).left_out()
    wanted = None if chosen is None else frozenset[str]().union(*chosen)
    missing = set()
    if better := set(left_out["instead"].combine_chunks().flatten().to_pylist()):
        missing = set() if wanted is None else better - wanted
        for _, fragment in _read_fragments(out, done, STATE):
            rows = (row for row in _unexported(fragment) if row["clip_id"] in better)
            missing |= {row["clip_id"] for row in rows if not is_left_out_by_dataset(row)}
    reasons = reasons_of(despite(left_out, pa.array(missing, pa.string())))
    outdated, lacking = set(), set()
    for part, fragment in _read_fragments(out, done):
        ids = fragment["clip_id"].to_pylist()
        named = [at for at, clip in enumerate(ids) if clip in reasons or (wanted is not None and clip not in wanted)]
        had = fragment.take(named).to_pylist() if named else []
        if _updated(had, reasons, wanted) != had:
            outdated.add(part)
        is_back = any(_is_back(row, reasons) for row in _unexported(fragment))
        if is_back or (chosen is not None and not set(ids).issuperset(chosen[part])):
            lacking.add(part)
    return Changes(reasons, frozenset(outdated), frozenset(lacking), wanted)


def settled(fragment: pa.Table, reasons: Mapping[str, str]) -> set[str]:
    """The clips whose rows stay if others of their part are cut. The export leaves out those with ``reasons``."""
    again = {row["clip_id"] for row in _unexported(fragment) if row["message"] == LOST or _is_back(row, reasons)}
    return set(fragment["clip_id"].to_pylist()) - again


def _unexported(fragment: pa.Table) -> list[_Row]:
    return list(fragment.select(STATE).filter(pc.not_equal(fragment["outcome"], "exported")).to_pylist())


def _is_back(row: _Row, reasons: Mapping[str, str]) -> bool:
    return is_left_out_by_dataset(row) and row["clip_id"] not in reasons


def _updated(rows: Iterable[_Row], reasons: Mapping[str, str], chosen: Collection[str] | None) -> list[_Row]:
    return [_with_reason(row, reasons) for row in rows if chosen is None or row["clip_id"] in chosen]


def _with_reason(row: _Row, reasons: Mapping[str, str]) -> _Row:
    """The row of a fragment as it is if ``reasons`` name its clip. One that the export itself has left out stays."""
    reason = reasons.get(str(row["clip_id"]))
    if reason is None or (row["outcome"] == "left out" and not is_left_out_by_dataset(row)):
        return row
    return row if is_drop(reason) and is_set_aside(row) else without_files(row, reason)
