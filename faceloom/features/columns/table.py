"""Add the columns of a user's table to a dataset, for ``faceloom measure --table``.

Each row of the table names a sample, a segment or a video, and is matched with the rows of the ledger. The values are
stored in ``measures/NAME``, like those of a measure, and queries see them as columns of the ledger. A *bare list* has
only names, and adds one boolean column.

``table.other_headings`` has all headings, except those of row numbers. In the result of :class:`RowMatcher`,
``entry_of`` is the index of each ledger row's entry or -1, and ``missed`` lists the unused entries. Their ``hint`` says
what a name nearly matches, if anything. A stored record without a ``declaration`` is an imported table, and one with it
a measure.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.curation.ledger import read_fragments
from faceloom.errors import UserError
from faceloom.features.columns.cells import MANGLED_ID_MESSAGE, is_mangled_id, parse_column, read_cell_text
from faceloom.features.columns.hidden_names import refuse_videos_in_labels, refuse_videos_in_unknown_names
from faceloom.features.columns.names import find_taken_columns, to_column_name
from faceloom.features.columns.rows import NEEDLESS_IN_MIX, make_no_header_error, read_entries, split_off_labels
from faceloom.features.joins.matching import (
    RowMatcher,
    RowMatches,
    describe_unmatched_rows,
    list_ledger_columns,
    refuse_foreign_datasets,
)
from faceloom.ingest.joins.entries import UnmatchedRow, UserTableRow
from faceloom.ingest.joins.lookup import parse_clip_id
from faceloom.runtime.failures import make_write_error
from faceloom.shards.contents.ledger_table import concat_ledger_rows
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.side_tables.measures import (
    MEASURES_FOLDER,
    MeasureColumn,
    MeasureRecord,
    begin_measure,
    find_measure,
    measure_lease,
    read_measure_values,
    write_blocks,
)
from faceloom.shards.side_tables.receipts import COLUMNS, read_takedown_keys
from faceloom.shards.side_tables.table_uses import TableUse
from faceloom.tables.caption_tables import choose_name_headings
from faceloom.tables.tables import BadCell, Row, Table
from faceloom.text.cells import plain

_MAX_CATEGORIES = 100
"""A column with more different texts than this holds names or sentences, so its spellings are not compared."""


@dataclass(frozen=True)
class TableJoinResult:
    """What a user's table has added to a dataset, or would add.

    Attributes:
        record: The record that declares the added columns.
        samples: The number of samples that have a row in the table.
        of_samples: The number of samples in the dataset.
        notes: Further messages for the user.
    """

    record: MeasureRecord
    samples: int
    of_samples: int
    not_kept: int
    """The number of the table's rows that match only videos without a sample."""
    notes: tuple[str, ...]
    has_changed: bool
    """Whether the table replaces different or damaged values that were stored under its name."""

    def format_lines(self, verb: str) -> Iterator[str]:
        """Yield the lines that the command prints. ``verb`` says what happened, such as ``added`` or ``would add``."""
        columns = ", ".join(f"{column.name} ({column.kind})" for column in self.record.columns)
        yield f"{MEASURES_FOLDER}/{self.record.name}: {verb} {columns}"
        null_remark = "; the others get null" * (self.samples < self.of_samples)
        yield f"samples with a row in the table: {self.samples:,} of {self.of_samples:,}{null_remark}"
        if self.not_kept:
            yield f"rows for videos that have no samples: {self.not_kept:,}"
        yield from self.notes


def join_table(
    root: Path,
    path: Path,
    *,
    name: str | None = None,
    columns: Sequence[str] = (),
    texts: Collection[str] = (),
    skip_unknown: bool = False,
    allow_empty: bool = False,
    replace: bool = False,
    plan: bool = False,
) -> TableJoinResult:
    """Store the columns of the user's table ``path`` in ``measures/NAME`` of the dataset ``root``.

    A list of names without values gives one column with the table's name, which is true for the listed footage.

    Args:
        name: The name under which the table is stored. The default is the stem of its file name.
        columns: The columns to add, each as ``HEADING`` or ``HEADING=NAME``. The default is all that do not name the
            rows.
        texts: The headings of the columns that stay text, whatever they look like.
        skip_unknown: Ignore the rows whose names match nothing in the dataset, not even nearly.
        allow_empty: Accept that all rows are ignored, which records for a mix that the table lists nothing here.
        replace: Overwrite other values that are stored under this name. It is not needed to add the values of new
            videos.
        plan: Only check the table, and store nothing.

    Raises:
        UserError: If a cell or column is invalid, in which case the message names it, or if other values are stored
            under this name and are not to be replaced.
    """
    name = to_column_name(path.stem if name is None else name)
    if not 0 < len(name.encode()) <= 100:
        raise UserError("the table needs a short name with letters or digits; pass one with --name")

    # Check this first, so that no lease (lock file) is written into a folder that is not a dataset.
    DatasetRecord.load_complete(root)
    with measure_lease(root, name) as lease:
        base = DatasetRecord.load_complete(root)
        table, entries, context_columns, has_labels = read_entries(path, name)

        # Read the ledger block by block, without the rows that were taken down, which must get no values. *Retrimmed* rows
        # were replaced by rows with other ids, to apply a reviewer's trim.
        replaced = ReplacedRows(root, base)
        ledger_columns = list_ledger_columns(entries, has_retrimmed_rows=len(replaced.retrimmed_ids) > 0)
        fragments = read_fragments(
            [ledger_path(root, block) for block in range(base.manifest.blocks)], sorted({*COLUMNS, *ledger_columns})
        )
        remaining_fragments = list(map(read_takedown_keys(root).without, fragments))
        ledger = concat_ledger_rows(
            remaining_fragments or [pa.schema(dict.fromkeys(ledger_columns, pa.string())).empty_table()]
        )
        is_retrimmed = np.asarray(pc.is_in(ledger["clip_id"], replaced.retrimmed_ids))

        # Assign the entries twice. The first pass ignores the values, because only matching shows which columns hold
        # names. The second pass compares rows by the values of the other columns.
        matcher = RowMatcher(path, entries, ledger, context_columns, is_retrimmed)
        matches = matcher.assign([()] * len(entries))

        # If no line of a bare list even resembles a name, its lines may end with labels. Failing that, the file is
        # probably a table without a header.
        if table is None and _resembles_nothing(matches):
            labelled = split_off_labels(path, name, entries)
            labelled_matcher = RowMatcher(path, labelled.entries, ledger, is_retrimmed=is_retrimmed)
            if not _resembles_nothing(labelled_matches := labelled_matcher.assign([()] * len(entries))):
                table, entries, _, has_labels = labelled
                matcher = labelled_matcher
                matches = labelled_matches
            elif not allow_empty:
                raise make_no_header_error(path)
        if has_labels:
            refuse_videos_in_labels(path, entries, ledger)
        refuse_foreign_datasets(path, matches)
        _refuse_unmatched_rows(root, path, matches, ledger["clip_id"], skip=skip_unknown, allow_empty=allow_empty)
        refuse_videos_in_unknown_names(path, matches.missed, ledger)

        # A table with columns of values adds these. One that has only names adds a single column that is true for them.
        owner_by_column = find_taken_columns(root, base, name)
        if table and (heading_by_name := _choose_columns(table, columns, owner_by_column, matcher)):
            added_columns, column_values = _parse_columns(
                table, entries, heading_by_name, {_find_heading(table, "--text", text) for text in texts}
            )
            matches = matcher.assign(list(zip(*column_values, strict=True)))
            _refuse_unmatched_rows(root, path, matches, ledger["clip_id"], skip=skip_unknown, allow_empty=allow_empty)
        elif name in owner_by_column or columns or texts:
            cause = (
                f"{name!r} is a column of {owner_by_column[name]}"
                if name in owner_by_column
                else "it has no columns to choose"
            )
            raise UserError(
                f"{path} contains only names, and {cause}; use --name to name the single column that it adds"
            )
        else:
            added_columns = (MeasureColumn(name=name, kind="boolean"),)
            column_values = [[True] * len(entries)]

        # Give each matched ledger row the values of its entry.
        record = MeasureRecord(
            name=name, columns=added_columns, base=base.checksum, has_skipped_rows=bool(matches.missed)
        )
        has_row = matches.entry_of >= 0
        matched_values = pa.table(column_values, schema=record.arrow_schema.remove(0)).take(matches.entry_of[has_row])
        values = pa.table(
            [ledger["clip_id"].filter(pa.array(has_row)), *matched_values.columns], schema=record.arrow_schema
        )
        has_changed = _has_other_values(root, base, record, values, replace=replace)
        if not plan:
            lease.check()
            try:
                begin_measure(root, record, keep=False)
                options = (
                    *(word for column in columns for word in ("--column", column)),
                    *(word for text in texts for word in ("--text", text)),
                    *["--skip-unknown"] * skip_unknown,
                    *["--allow-empty"] * allow_empty,
                )
                TableUse(
                    command="measure",
                    path=str(path.absolute()),
                    blocks=base.manifest.blocks,
                    name=name,
                    options=options,
                ).save(root)
                record = write_blocks(
                    root, base, record, values, [rows["clip_id"].combine_chunks() for rows in remaining_fragments]
                )
            except OSError as error:
                raise make_write_error(root, error) from None

    is_kept = np.asarray(pc.equal(ledger["outcome"], "kept"))
    num_not_kept = len(np.setdiff1d(matches.entry_of[has_row], matches.entry_of[is_kept]))
    notes = (
        *describe_unmatched_rows(matches.missed),
        *matches.notes,
        *_describe_replaced_rows(entries, matches.entry_of, replaced.is_replaced(ledger)),
        *_describe_spellings(values),
    )
    return TableJoinResult(record, int((has_row & is_kept).sum()), int(is_kept.sum()), num_not_kept, notes, has_changed)


def _describe_replaced_rows(
    entries: Sequence[UserTableRow], entry_of: NDArray[np.int64], is_replaced: NDArray[np.bool_]
) -> Iterator[str]:
    """Yield a note if some entries reach only ledger rows that no longer count, as ids do after their file has changed."""
    if len(stranded_entries := np.setdiff1d(entry_of[is_replaced], [-1, *np.unique(entry_of[~is_replaced])])):
        yield (
            f"rows for videos that have been replaced or removed from their list: {len(stranded_entries):,}, such as "
            f"line {entries[stranded_entries[0]].line}; to match a video's current samples, use the video's name "
            "instead of an id"
        )


def _resembles_nothing(matches: RowMatches) -> bool:
    """Return whether no entry matches anything in the ledger, even nearly."""
    return bool((matches.entry_of < 0).all()) and not any(miss.hint for miss in matches.missed)


def _find_heading(table: Table, option: str, requested: str) -> str:
    """Return the table's heading that equals ``requested``, or else the first that gives the same column name.

    Raise :class:`UserError`, which names the command-line ``option``, if there is none.
    """
    matching_headings = [heading for heading in table.other_headings if heading == requested]
    matching_headings = matching_headings or [
        heading for heading in table.other_headings if to_column_name(heading) == to_column_name(requested)
    ]
    if not matching_headings:
        raise UserError(
            f"{option} {requested}: {table.path} has no such column; it has: {', '.join(table.other_headings)}"
        )
    return matching_headings[0]


def _choose_columns(
    table: Table, choices: Sequence[str], owner_by_column: Mapping[str, str], matcher: RowMatcher
) -> dict[str, str]:
    """Return the heading of each column to add, by the name that it gets in the ledger.

    Args:
        choices: The values of ``--column``. If there are none, all columns are added except those that name the rows.
        owner_by_column: The column names that are taken, each with its owner.
        matcher: Says by which columns rows were matched.

    Raises:
        UserError: If a chosen column does not exist, or a name is empty, repeated or taken.
    """
    # By default, the columns that merely identify rows are not added. These are the columns by which rows were matched,
    # and other columns of names or context, such as `dataset`, if the ledger has a column of that name. If no row matches,
    # any column may have been meant to identify rows.
    context_headings = matcher.list_context_headings() if matcher.headings else table.other_headings
    name_headings = {
        *(matcher.headings or choose_name_headings(table.other_headings)),
        *(
            heading
            for heading in (*choose_name_headings(table.other_headings), *context_headings)
            if owner_by_column.get(to_column_name(heading)) == "the ledger"
        ),
    }
    pairs = [(heading, heading) for heading in table.other_headings if not choices and heading not in name_headings]
    for choice in choices:
        heading, _, name = (
            choice.rpartition("=") if "=" in choice and choice not in table.other_headings else (choice, "", choice)
        )
        pairs.append((_find_heading(table, "--column", heading), name))

    heading_by_name: dict[str, str] = {}
    for heading, requested_name in pairs:
        name = to_column_name(requested_name)
        if name in heading_by_name or table.other_headings.count(heading) > 1 or not name:
            raise UserError(f"{table.path}: the column {heading!r} needs a unique name; rename it")
        heading_by_name[name] = heading
    if clashes := [
        f"{heading!r} is a column of {owner_by_column[name]}"
        for name, heading in heading_by_name.items()
        if name in owner_by_column
    ]:
        raise UserError(
            f"{table.path}: {', '.join(clashes)}; choose the columns to add with --column HEADING, or rename one with "
            "--column HEADING=NAME"
        )
    return heading_by_name


def _parse_columns(
    table: Table, entries: Sequence[UserTableRow], heading_by_name: Mapping[str, str], text_headings: Collection[str]
) -> tuple[tuple[MeasureColumn, ...], list[list[Any]]]:
    """Parse the columns to add, and return their declarations and a list of values for each.

    Args:
        text_headings: The headings of the columns that stay text.
    """
    columns = []
    values = []
    lines = [entry.line for entry in entries]
    for name, heading in heading_by_name.items():
        cell_index = table.other_headings.index(heading)
        rows = (Row(table, entry.line, {heading: cast(tuple[Any, ...], entry.value)[cell_index]}) for entry in entries)
        kind, cells = parse_column(
            table, heading, [read_cell_text(row, heading) for row in rows], lines, as_text=heading in text_headings
        )
        columns.append(MeasureColumn(name=name, kind=kind))
        values.append(cells)
    return tuple(columns), values


def _describe_spellings(values: pa.Table) -> Iterator[str]:
    """Yield a note for each column of categories with two spellings that differ only in letter case or in final full
    stops.

    Such spellings are a trap, since a condition that excludes ``test`` would let ``Test`` through.
    """
    for name in values.column_names[1:]:
        if pa.types.is_string(values[name].type) and len(words := values[name].drop_null().unique()) <= _MAX_CATEGORIES:
            first_spellings: dict[str, str] = {}
            for word in words.to_pylist():
                if (other_spelling := first_spellings.setdefault(word.casefold().rstrip("."), word)) != word:
                    yield (
                        f"note: {name} has both {other_spelling!r} and {word!r}, which --where treats as "
                        "different values"
                    )
                    break


def _refuse_unmatched_rows(
    root: Path, path: Path, matches: RowMatches, clip_ids: pa.ChunkedArray, *, skip: bool, allow_empty: bool
) -> None:
    """Raise :class:`BadCell` for a row of the user's table that matches nothing or is ambiguous, unless it may be
    skipped.

    Args:
        clip_ids: The ids of all rows of the ledger.
        skip: Allow rows with unknown names, provided that some row matches. An ambiguous name, a near miss, or an id
            that a spreadsheet has mangled is never skipped, because it may mean something that the dataset has.
        allow_empty: Skip them even if no row matches.
    """

    def make_error(miss: UnmatchedRow, reason: str) -> BadCell:
        return BadCell(path, miss.line, miss.heading, miss.name, reason)

    if not (unmatched_rows := matches.missed):
        return

    # Spreadsheets keep 15 digits of a number, so an id of 16 decimal digits may come back rounded down or up.
    numeric_ids = clip_ids.filter(pc.utf8_is_digit(clip_ids)).to_pylist()
    rounded_ids = {f"{digits}0" for clip_id in numeric_ids for digits in (clip_id[:15], int(clip_id[:15]) + 1)}
    for miss in unmatched_rows:
        if miss.is_ambiguous:
            num_ambiguous = sum(unmatched.is_ambiguous for unmatched in unmatched_rows)
            raise make_error(miss, miss.hint + f" (rows with ambiguous names: {num_ambiguous:,})" * (num_ambiguous > 1))
        if parse_clip_id(miss.name) in rounded_ids or is_mangled_id(miss.name, is_id=plain(miss.heading) == "clipid"):
            raise make_error(miss, MANGLED_ID_MESSAGE)

    if near_misses := [miss for miss in unmatched_rows if miss.is_near_miss]:
        count_remark = f" (rows like this: {len(near_misses):,})" * (len(near_misses) > 1)
        reason = f"cannot be matched or skipped{count_remark}: it {near_misses[0].hint}; otherwise remove the row"
        raise make_error(near_misses[0], reason)

    is_wrongly_empty = not allow_empty and (matches.entry_of < 0).all()
    if not skip or is_wrongly_empty:
        miss = next((unmatched for unmatched in unmatched_rows if unmatched.hint), unmatched_rows[0])
        count_remark = f" (rows with such names: {len(unmatched_rows):,})" if len(unmatched_rows) > 1 else ""
        takedown_remark = ", or was taken down" if read_takedown_keys(root) else ""
        remedy = f"it {miss.hint}; " * bool(miss.hint)
        remedy += (
            f"no row matches this dataset; {NEEDLESS_IN_MIX}"
            if is_wrongly_empty
            else "to skip such rows, add --skip-unknown"
        )
        raise make_error(miss, f"is not a sample or video of {root}{takedown_remark}{count_remark}; {remedy}")


def _has_other_values(
    root: Path, base: DatasetRecord, record: MeasureRecord, values: pa.Table, *, replace: bool
) -> bool:
    """Return whether different or unreadable values are stored under the record's name. An unfinished import does not
    count.

    Without ``replace``, raise :class:`UserError` instead of returning True, except in one case. If the stored table is
    outdated, because the dataset may have new rows, it may gain values as long as all its stored ones stay the same.
    """
    try:
        stored_record = find_measure(root, record.name)
        if stored_record is None or (stored_record.declaration is None and not stored_record.complete):
            return False
        if stored_record.declaration is None and stored_record.columns == record.columns:
            stored_values = read_measure_values(root, stored_record).sort_by("clip_id")
            compared_values = values
            if stored_record.is_outdated_table(base):
                compared_values = values.filter(pc.is_in(values["clip_id"], stored_values["clip_id"]))
            if stored_values.equals(compared_values.sort_by("clip_id")):
                return len(values) > len(stored_values)
        raise UserError(
            f"{root} already has different values in {MEASURES_FOLDER}/{record.name} "
            f"({', '.join(column.name for column in stored_record.columns)}); add --replace, or choose another --name"
        )
    except UserError:
        if replace:  # Replacing also repairs damaged files.
            return True
        raise
