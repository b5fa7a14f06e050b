"""Adds the columns of a user's table to the ledger of a dataset."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.ledger import read_fragments
from faceloom.errors import UserError
from faceloom.inputs._caption_tables import choose_name_headings, list_names
from faceloom.inputs.tables import BadCell, Row, Table, plain
from faceloom.managing import _matching
from faceloom.managing._matching import (
    RowMatches,
    UnmatchedRow,
    UserTableRow,
    describe_unmatched_rows,
    match_rows,
    parse_clip_id,
)
from faceloom.managing.adding._columns.cells import MANGLED_ID_MESSAGE, is_mangled_id, parse_column, read_cell_text
from faceloom.managing.adding._columns.names import find_taken_columns, to_column_name
from faceloom.managing.adding._columns.rows import make_no_header_error, open_table
from faceloom.runtime._runner import make_write_error
from faceloom.shards._contents.clips import concat_ledger_rows
from faceloom.shards._side_tables.measures import (
    MEASURES_FOLDER,
    MeasureColumn,
    MeasureRecord,
    begin_measure,
    find_measure,
    measure_lease,
    read_measure_values,
    write_parts,
)
from faceloom.shards._side_tables.receipts import COLUMNS, kept_out
from faceloom.shards.dataset import DatasetRecord, ledger_path

_MOST_CATEGORIES = 100
"""A column with more different texts holds names or sentences."""


@dataclass(frozen=True)
class TableJoinResult:
    """What a table added. It reaches ``samples`` of the dataset's ``of_samples`` kept clips."""

    record: MeasureRecord
    samples: int
    of_samples: int
    not_kept: int
    """Rows that reach only clips without a sample."""
    notes: tuple[str, ...]
    has_changed: bool
    """Whether it replaces other values."""

    def format_lines(self, verb: str) -> Iterator[str]:
        """What the command prints."""
        columns = ", ".join(f"{column.name} ({column.kind})" for column in self.record.columns)
        yield f"{MEASURES_FOLDER}/{self.record.name}: {verb} {columns}"
        others = "; the others get null" * (self.samples < self.of_samples)
        yield f"samples with a row in the table: {self.samples:,} of {self.of_samples:,}{others}"
        if self.not_kept:
            yield f"rows about clips that were not kept: {self.not_kept:,}"
        yield from self.notes


def join_table(
    root: Path,
    path: Path,
    *,
    name: str | None = None,
    columns: Sequence[str] = (),
    texts: Collection[str] = (),
    skip_unknown: bool = False,
    replace: bool = False,
    plan: bool = False,
) -> TableJoinResult:
    """Store the columns of the table ``path`` as ``measures/name`` of ``root``; with ``plan``, only check them.

    A list of names without values gives one column, ``name``, which is true for them.
    ``columns`` chooses some, each as ``HEADING`` or ``HEADING=NAME``. ``texts`` are the headings of those that stay text,
    whatever they look like. Raises :class:`UserError` that names the cell or column at fault, and if ``name`` holds other
    values already, unless they are to be replaced.
    """
    name = to_column_name(path.stem if name is None else name)
    if not 0 < len(name.encode()) <= 100:
        raise UserError("the table needs a short name with letters or digits; give one with --name")
    DatasetRecord.load_complete(root)  # no lease is written into a folder that is not a dataset
    with measure_lease(root, name) as lease:
        base = DatasetRecord.load_complete(root)
        table, entries = _read(path)
        fragments = read_fragments(
            [ledger_path(root, part) for part in range(base.manifest.blocks)], sorted({*COLUMNS, *_matching.COLUMNS})
        )
        ledgers = list(map(kept_out(root).without, fragments))
        ledger = concat_ledger_rows(ledgers or [pa.schema(dict.fromkeys(_matching.COLUMNS, pa.string())).empty_table()])
        # Which columns hold names shows only by matching, and rows are compared by the others.
        matches = match_rows(path, [each._replace(value=()) for each in entries], ledger)
        if table is None and (matches.entry_of < 0).all() and not any(each.doubt for each in matches.missed):
            raise make_no_header_error(path)
        _refuse_missed(root, path, matches, ledger["clip_id"], skip=skip_unknown)
        taken = find_taken_columns(root, base, name)
        if table and (names := _names(table, columns, taken, matches.headings)):
            added, cells = _type(table, entries, names, {_heading(table, "--text", text) for text in texts})
            rows = zip(entries, zip(*cells, strict=True), strict=True)
            matches = match_rows(path, [each._replace(value=value) for each, value in rows], ledger)
            _refuse_missed(root, path, matches, ledger["clip_id"], skip=skip_unknown)
        elif name in taken or columns or texts:
            cause = f"{name!r} is a column of {taken[name]}" if name in taken else "it has no columns to choose"
            raise UserError(f"{path} has only names, and {cause}; name the one column that it adds with --name")
        else:
            added, cells = (MeasureColumn(name=name, kind="boolean"),), [[True] * len(entries)]
        record, has_row = MeasureRecord(name=name, columns=added, base=base.checksum), matches.entry_of >= 0
        of_rows = pa.table(cells, schema=record.arrow_schema.remove(0)).take(matches.entry_of[has_row])
        values = pa.table([ledger["clip_id"].filter(pa.array(has_row)), *of_rows.columns], schema=record.arrow_schema)
        has_changed = _differs(root, record, values, replace=replace)
        if not plan:
            lease.check()
            try:
                begin_measure(root, record, keep=False)
                record = write_parts(root, base, record, values, [rows["clip_id"].combine_chunks() for rows in ledgers])
            except OSError as error:
                raise make_write_error(root, error) from None
    is_kept = np.asarray(pc.equal(ledger["outcome"], "kept"))
    not_kept = len(np.setdiff1d(matches.entry_of[has_row], matches.entry_of[is_kept]))
    notes = (*describe_unmatched_rows(matches.missed), *matches.notes, *_describe_spellings(values))
    return TableJoinResult(record, int((has_row & is_kept).sum()), int(is_kept.sum()), not_kept, notes, has_changed)


def _read(path: Path) -> tuple[Table | None, list[UserTableRow]]:
    """The table, unless it is a bare list, and its rows. The value of each has its cells."""
    if isinstance(table := open_table(path), list):
        return None, table
    if not (headings := choose_name_headings(table.others)):
        raise make_no_header_error(path)
    entries = []
    for row in table:
        if not (names := dict(list_names(row, headings))):
            raise row.bad(
                headings[0], "is empty or a list; fill in one clip's id or one video's name, or remove the row"
            )
        entries.append(UserTableRow(row.line, names, tuple(map(row.cells.get, table.others))))
    if not entries:
        raise UserError(f"{path} has no rows")
    return table, entries


def _heading(table: Table, option: str, given: str) -> str:
    found = [heading for heading in table.others if heading == given]
    found = found or [heading for heading in table.others if to_column_name(heading) == to_column_name(given)]
    if not found:
        raise UserError(f"{option} {given}: {table.path} has no such column; it has: {', '.join(table.others)}")
    return found[0]


def _names(table: Table, chosen: Sequence[str], taken: Mapping[str, str], used: Collection[str]) -> dict[str, str]:
    """The heading of each column to add, by its name in the ledger. The headings ``used`` have named the rows."""
    naming = {
        *used,
        *(each for each in choose_name_headings(table.others) if taken.get(to_column_name(each)) == "the ledger"),
    }
    pairs = [(heading, heading) for heading in table.others if not chosen and heading not in naming]
    for choice in chosen:
        heading, _, name = (
            choice.rpartition("=") if "=" in choice and choice not in table.others else (choice, "", choice)
        )
        pairs.append((_heading(table, "--column", heading), name))
    names: dict[str, str] = {}
    for heading, given in pairs:
        name = to_column_name(given)
        if name in names or table.others.count(heading) > 1 or not name:
            raise UserError(f"{table.path}: the column {heading!r} needs a name of its own; rename it")
        names[name] = heading
    if clashes := [f"{heading!r} is a column of {taken[name]}" for name, heading in names.items() if name in taken]:
        raise UserError(
            f"{table.path}: {', '.join(clashes)}; choose the columns to add with --column HEADING, or rename one with "
            "--column HEADING=NAME"
        )
    return names


def _type(
    table: Table, entries: Sequence[UserTableRow], names: Mapping[str, str], as_text: Collection[str]
) -> tuple[tuple[MeasureColumn, ...], list[list[Any]]]:
    """The columns, and the values of each."""
    columns = []
    values = []
    lines = [each.line for each in entries]
    for name, heading in names.items():
        at = table.others.index(heading)
        rows = (Row(table, each.line, {heading: cast(tuple[Any, ...], each.value)[at]}) for each in entries)
        kind, cells = parse_column(
            table, heading, [read_cell_text(row, heading) for row in rows], lines, as_text=heading in as_text
        )
        columns.append(MeasureColumn(name=name, kind=kind))
        values.append(cells)
    return tuple(columns), values


def _describe_spellings(values: pa.Table) -> Iterator[str]:
    """A condition on ``test`` would let ``Test`` through."""
    for name in values.column_names[1:]:
        if (
            pa.types.is_string(values[name].type)
            and len(words := values[name].drop_null().unique()) <= _MOST_CATEGORIES
        ):
            first: dict[str, str] = {}
            for word in words.to_pylist():
                if (other := first.setdefault(word.casefold().rstrip("."), word)) != word:
                    yield f"note: {name} has both {other!r} and {word!r}, which differ in --where"
                    break


def _refuse_missed(root: Path, path: Path, matches: RowMatches, clips: pa.ChunkedArray, *, skip: bool) -> None:
    """An ambiguous or mangled name is never skipped, because it may mean something that the dataset has."""

    def refuse(miss: UnmatchedRow, reason: str) -> BadCell:
        return BadCell(path, miss.line, miss.heading, miss.name, reason)

    if not (missed := matches.missed):
        return
    # Spreadsheets keep 15 digits of a number.
    numbers = clips.filter(pc.utf8_is_digit(clips)).to_pylist()
    rounded = {f"{digits}0" for clip in numbers for digits in (clip[:15], int(clip[:15]) + 1)}
    for miss in missed:
        if miss.is_ambiguous:
            count = sum(each.is_ambiguous for each in missed)
            raise refuse(miss, miss.doubt + f" (rows with ambiguous names: {count:,})" * (count > 1))
        if parse_clip_id(miss.name) in rounded or is_mangled_id(miss.name, is_id=plain(miss.heading) == "clipid"):
            raise refuse(miss, MANGLED_ID_MESSAGE)
    if not skip or (matches.entry_of < 0).all():
        miss = next((each for each in missed if each.doubt), missed[0])
        more = f" (rows with such names: {len(missed):,})" if len(missed) > 1 else ""
        since = ", or was taken down" if kept_out(root) else ""
        way = f"it {miss.doubt}; " * bool(miss.doubt)
        way += "no row fits this dataset" if (matches.entry_of < 0).all() else "to skip such rows, add --skip-unknown"
        raise refuse(miss, f"is not a clip or video of {root}{since}{more}; {way}")


def _differs(root: Path, record: MeasureRecord, values: pa.Table, *, replace: bool) -> bool:
    """Whether other values are stored under this name. Raises :class:`UserError` if so, unless they are to ``replace``."""
    try:
        before = find_measure(root, record.name)
        if before is None or (before.declaration is None and not before.complete):
            return False
        same = before.declaration is None and before.columns == record.columns
        if same and read_measure_values(root, before).sort_by("clip_id").equals(values.sort_by("clip_id")):
            return False
        raise UserError(
            f"{root} has other values in {MEASURES_FOLDER}/{record.name} "
            f"({', '.join(column.name for column in before.columns)}); add --replace, or choose another --name"
        )
    except UserError:
        if replace:  # it also repairs damage
            return True
        raise
