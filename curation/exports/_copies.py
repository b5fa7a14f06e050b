"""Keeps the worse copies of a dataset out of an export, as long as the export has the better ones."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa

from faceloom.curation.exports._takedown import remove_files
from faceloom.curation.exports.outcomes import IS_COPY, fragment_path, is_copy, read_fragment
from faceloom.curation.exports.targets import Target
from faceloom.shards._format.storage import write_table
from faceloom.shards._format.worse_copies import left_out, read_copies


@dataclass(frozen=True)
class Changes:
    """What an export must change. ``reasons`` has all copies that it leaves out, by clip id.

    The parts ``outdated`` do not say so yet. The parts ``lacking`` have left out a copy that is needed now.
    """

    reasons: Mapping[str, str]
    outdated: frozenset[int]
    lacking: frozenset[int]

    def __bool__(self) -> bool:
        return bool(self.outdated or self.lacking)

    def apply(self, out: Path, target: Target) -> None:
        """Change the export ``out``, whose lease the caller holds, and whose record says that it is incomplete."""
        if not (self or self.reasons):
            return
        # Also of clips that a killed run has cut, but not committed. Rows come last, so that a kill here is made up for.
        remove_files(out, target, self.reasons.__contains__, packed=bool(self.outdated))
        for part in self.lacking:
            fragment_path(out, part).unlink()
        for part in self.outdated - self.lacking:
            fragment = read_fragment(out, part)
            rows = [_as_copy(row, self.reasons) for row in fragment.to_pylist()]
            write_table(fragment_path(out, part), pa.Table.from_pylist(rows, fragment.schema))


def better_samples(dataset: Path) -> dict[str, list[str]]:
    """For each worse copy in ``dataset``, the samples that stand for it."""
    worse = left_out(read_copies(dataset))
    return dict(zip(worse["clip_id"].to_pylist(), worse["better_samples"].to_pylist(), strict=True))


def find_changes(
    dataset: Path, out: Path, done: Iterable[int], chosen: Sequence[Collection[str]] | None = None
) -> Changes:
    """Compare the parts ``done`` of the export ``out`` with the copies of ``dataset``.

    A copy takes the place of a better clip that is not ``chosen``, has failed or is left out. Raises :class:`UserError` if a
    table cannot be read.
    """
    copies = read_copies(dataset)
    if not len(copies):
        return Changes({}, frozenset(), frozenset())
    concerned = set(copies["clip_id"].to_pylist())
    rows = [(part, row) for part in done for row in read_fragment(out, part).to_pylist() if row["clip_id"] in concerned]
    missing = {row["clip_id"] for _, row in rows if row["outcome"] != "exported" and not is_copy(row)}
    if chosen is not None:
        missing |= concerned.difference(*chosen)
    reasons = {
        row["clip_id"]: IS_COPY + row["better_source"]
        for row in left_out(copies).to_pylist()
        if missing.isdisjoint(row["better_samples"])
    }
    return Changes(
        reasons,
        outdated=frozenset(part for part, row in rows if _as_copy(row, reasons) != row),
        lacking=frozenset(part for part, row in rows if is_copy(row) and row["clip_id"] not in reasons),
    )


def _as_copy(row: dict[str, object], reasons: Mapping[str, str]) -> dict[str, object]:
    """The row of a fragment as it is if ``reasons`` name its clip. One that is left out for another reason stays."""
    reason = reasons.get(str(row["clip_id"]))
    if reason is None or (row["outcome"] == "left out" and not is_copy(row)):
        return row
    same = {name: row[name] for name in ("clip_id", "source_key", "caption")}
    return dict.fromkeys(row) | same | {"outcome": "left out", "message": reason}
