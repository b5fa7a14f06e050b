"""Read the table of ``faceloom captions --table``, match it to a dataset, and report the rows that have no effect.

An *entry* is a row of the table that has a caption. It names a sample, a segment or a whole video, and is matched
against the dataset's ledger. An entry's ``value`` is its caption, and ``line`` its line in the file. It is *outranked*
for a sample that keeps a caption from another source, such as a model or a reviewer.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.features.joins.context import ContextColumns
from faceloom.features.joins.matching import (
    describe_unmatched_rows,
    format_row_count,
    list_ledger_columns,
    match_rows,
    refuse_foreign_datasets,
)
from faceloom.host.messages.commands import format_command
from faceloom.ingest.joins.entries import UserTableRow
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import COPY_REASON_PREFIX
from faceloom.shards.decisions.sample_captions import CAPTION_FROM_REVIEW
from faceloom.shards.side_tables.captions import StoredCaptions
from faceloom.shards.side_tables.table_uses import TableUse
from faceloom.tables.caption_tables import CaptionTable
from faceloom.text.captions import SEVERAL_CAPTIONS_NOTE, find_captions


@dataclass(frozen=True)
class CaptionTableMatch:
    """A table of captions that was matched to the samples of a dataset.

    Attributes:
        entries: The table's row for each sample that has one, by sample id.
        stored_captions: The captions that were stored for those samples at the time of matching, by sample id.
        notes: Notes for the user on the rows and columns that are not used.
        use: The record to save once the captions are stored. It has the table's path, so that a build that adds samples
            can tell the user to apply the table again.
    """

    dataset: Path
    entries: dict[str, UserTableRow]
    stored_captions: dict[str, str]
    notes: list[str]
    use: TableUse

    @property
    def texts(self) -> dict[str, str]:
        """The table's captions by sample id."""
        return {clip_id: str(entry.value) for clip_id, entry in self.entries.items()}

    def summarise_effect(self) -> tuple[int, list[str]]:
        """Check what the table has achieved. Call this after its captions are stored.

        Returns:
            The number of samples that have a new caption, and notes on all rows that have no effect on training.
        """
        num_changed = 0
        trained_lines = set[int]()
        outranked_lines = dict[tuple[str, int], None]()
        left_out_by_line: dict[int, str] = {}
        columns = ["clip_id", "source_key", "caption", "caption_from", "left_out"]

        # The scope "stored" includes the samples that training does not get, and `left_out` then gives the reason.
        # `caption_from` names the source of the caption that is in effect.
        for rows in SampleTable(self.dataset).iter_batches(columns, "stored"):
            for clip_id, source_key, text, caption_source, left_out in zip(*rows.to_pydict().values(), strict=True):
                if (entry := self.entries.get(clip_id)) is None:
                    continue
                if caption_source != "table" and text != entry.value:
                    outranked_lines[caption_source, entry.line] = None
                    continue
                num_changed += caption_source == "table" and text != self.stored_captions.get(clip_id)
                if left_out:
                    # If the sample is left out as a worse copy, the reason names the video with the better one.
                    advice = "; use that video's name instead" * left_out.startswith(COPY_REASON_PREFIX)
                    left_out_by_line.setdefault(entry.line, f"{source_key!r} {left_out}{advice}")
                else:
                    trained_lines.add(entry.line)

        notes = [
            *self.notes,
            *self._describe_outranked(Counter(caption_source for caption_source, _ in outranked_lines)),
        ]
        if left_out_reasons := [reason for line, reason in left_out_by_line.items() if line not in trained_lines]:
            notes.append(
                f"stored, but excluded from training: {format_row_count(len(left_out_reasons))}; for example, "
                f"{left_out_reasons[0]}"
            )
        return num_changed, notes

    def _describe_outranked(self, num_rows_by_source: Counter[str]) -> Iterator[str]:
        """Yield a note for each source whose captions took precedence over rows of the table, with how to override it."""
        for source, num_rows in num_rows_by_source.items():
            explanation = f"the existing caption from {source} was kept; to replace it, add --replace"
            if source == CAPTION_FROM_REVIEW:
                explanation = (
                    "a reviewer's caption takes precedence; to change or undo it, run: "
                    f"{format_command('review', self.dataset)}"
                )
            yield f"not used: {format_row_count(num_rows)} where {explanation}"


class ParsedCaptionTable(NamedTuple):
    """The content of a table of captions.

    Attributes:
        entries: The rows that have a caption.
        notes: Notes on the rows and columns that are not used.
        columns: The columns that say which footage a row means, besides its name: a dataset, folder, person or time
            span.
    """

    entries: list[UserTableRow]
    notes: list[str]
    columns: ContextColumns


def read_caption_table(path: Path) -> ParsedCaptionTable:
    """Read a table of captions.

    Raises:
        UserError: If the table cannot be read, if a row names no footage, or if two rows differ only in their captions.
    """
    # With `given`, a column whose heading suggests captions is used even if its texts do not look like them.
    # `table.captions` has the caption columns, best first, and `passed_over` the others that may hold captions.
    table = CaptionTable(path, given=True)
    other_headings = [heading for heading in table.headings if heading not in (*table.captions, *table.passed_over)]
    columns = ContextColumns(other_headings, table.rows)
    entries = list[UserTableRow]()
    empty_lines = list[int]()
    notes = {f"not used: the column {column!r}" for column in table.passed_over if column != table.captions[0]}
    entry_by_names: dict[tuple[object, ...], UserTableRow] = {}

    # `table.files` are the columns that may name a video. If there are further columns, such as times, two rows with
    # the same names may be about different footage, which only matching shows.
    has_only_names = set(other_headings) <= set(table.files)
    for row in columns.rows:
        if not (names := dict(table.list_names(row))):
            raise row.bad(table.captions[0], "does not belong to any video; fill in clip_id or source")
        if not (texts := find_captions(row.cells, table.captions)):
            empty_lines.append(row.line)
            continue
        notes.update([SEVERAL_CAPTIONS_NOTE] * (len(texts) > 1))
        entries.append(entry := UserTableRow(row.line, names, texts[0], columns.read(row)))
        if has_only_names and (first := entry_by_names.setdefault((*names, *names.values()), entry)).value != texts[0]:
            reason = (
                f"differs from the caption in an earlier row for the same footage, in line {first.line}; remove one "
                "of them"
            )
            raise row.bad(table.captions[0], reason)

    row_notes = []
    if empty_lines:
        row_count_text = format_row_count(len(empty_lines))
        row_notes.append(
            f"{row_count_text} without a caption, such as line {empty_lines[0]}; an empty cell does not remove an "
            "existing caption"
        )
    return ParsedCaptionTable(entries, [*sorted(notes), *row_notes], columns)


def match_caption_table(path: Path, dataset: Path, blocks: Sequence[int] | None = None) -> CaptionTableMatch:
    """Match the rows of a table of captions to the samples of a complete dataset.

    Args:
        blocks: The blocks to consider, or None for all.

    Raises:
        UserError: If the table is invalid or contradicts itself, or if the dataset is not complete.
    """
    num_blocks = DatasetRecord.load_complete(dataset).manifest.blocks
    blocks = range(num_blocks) if blocks is None else blocks
    entries, notes, columns = read_caption_table(path)

    # The first of the columns that matching needs is `clip_id`, which `read` adds itself. `entry_of` has, for each
    # ledger row, the index of its entry, or -1. A row is a sample if its outcome is "kept".
    ledger = LedgerTable(dataset, blocks).read(list_ledger_columns(entries)[1:])
    matches = match_rows(path, entries, ledger, "caption", columns)
    if len(blocks) == num_blocks:  # The rows of a table may all be about the blocks that were not read.
        refuse_foreign_datasets(path, matches)
    has_entry = matches.entry_of >= 0
    is_captioned_sample = has_entry & np.asarray(pc.equal(ledger["outcome"], "kept"))

    notes = [*notes, *describe_unmatched_rows(matches.missed), *matches.notes]
    if len(unused_entries := np.setdiff1d(matches.entry_of[has_entry], matches.entry_of[is_captioned_sample])):
        example_clip_id = ledger["clip_id"][int(np.argmax(matches.entry_of == unused_entries[0]))].as_py()
        notes.append(
            f"not used: {format_row_count(len(unused_entries))} for footage without samples, such as line "
            f"{entries[unused_entries[0]].line}; to see why, run: "
            + format_command("explain", dataset, example_clip_id)
        )

    clip_ids = ledger["clip_id"].filter(pa.array(is_captioned_sample)).to_pylist()
    entry_by_clip = {
        clip_id: entries[entry_index]
        for clip_id, entry_index in zip(clip_ids, matches.entry_of[is_captioned_sample].tolist(), strict=True)
    }
    stored_tables = (table.to_pydict() for table in StoredCaptions(dataset).read(blocks) if table is not None)
    stored_captions = (pair for table in stored_tables for pair in zip(table["clip_id"], table["caption"], strict=True))
    previous_captions = {clip_id: text for clip_id, text in stored_captions if clip_id in entry_by_clip}
    use = TableUse(command="captions", path=str(path.absolute()), blocks=num_blocks)
    return CaptionTableMatch(dataset, entry_by_clip, previous_captions, notes, use)
