"""Reads the table of ``captions --table``, and tells which of its rows do not reach training."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._text.captions import SEVERAL_CAPTIONS_NOTE, find_captions
from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize
from faceloom.inputs._caption_tables import CaptionTable
from faceloom.managing._matching import COLUMNS, UserTableRow, describe_unmatched_rows, match_rows
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.left_out import COPY_REASON_PREFIX
from faceloom.shards._decisions.sample_captions import CAPTION_FROM_REVIEW
from faceloom.shards._side_tables.captions import StoredCaptions
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class CaptionTableMatch:
    """The row of a table for each sample of ``dataset`` that has one, and the captions that these had ``before``."""

    dataset: Path
    entries: dict[str, UserTableRow]
    before: dict[str, str]
    notes: list[str]

    @property
    def texts(self) -> dict[str, str]:
        """The captions by clip id."""
        return {clip: str(entry.value) for clip, entry in self.entries.items()}

    def summarise_effect(self) -> tuple[int, list[str]]:
        """After the captions are stored: how many samples have a new one, and notes on all rows without effect."""
        changed = 0
        trained = set[int]()
        outranked = dict[tuple[str, int], None]()
        unseen: dict[int, str] = {}
        columns = ["clip_id", "source_key", "caption", "caption_from", "left_out"]
        for rows in SampleTable(self.dataset).iter_batches(columns, "stored"):
            for clip, key, text, source, left_out in zip(*rows.to_pydict().values(), strict=True):
                if (entry := self.entries.get(clip)) is None:
                    continue
                if source != "table" and text != entry.value:
                    outranked[source, entry.line] = None
                    continue
                changed += source == "table" and text != self.before.get(clip)
                if left_out:
                    way = "; name that video instead" * left_out.startswith(COPY_REASON_PREFIX)
                    unseen.setdefault(entry.line, f"{key!r} {left_out}{way}")
                else:
                    trained.add(entry.line)
        notes = [*self.notes, *self._describe_outranked(Counter(source for source, _ in outranked))]
        if whys := [why for line, why in unseen.items() if line not in trained]:
            notes.append(f"stored, but left out of training: {_rows(len(whys))}; for example, {whys[0]}")
        return changed, notes

    def _describe_outranked(self, rows: Counter[str]) -> Iterator[str]:
        for source, count in rows.items():
            way = f"the caption of {source} stays; to replace it, add --replace"
            if source == CAPTION_FROM_REVIEW:
                way = f"a reviewer's caption wins; change or undo it in: {format_command('review', self.dataset)}"
            yield f"not used: {_rows(count)} where {way}"


def read_caption_table(path: Path) -> tuple[list[UserTableRow], list[str]]:
    """The rows that have a caption, and notes on what is not used. Raises :class:`UserError`."""
    table = CaptionTable(path, given=True)
    entries = list[UserTableRow]()
    empty = 0
    notes = {f"not used: the column {each!r}" for each in table.passed_over if each != table.captions[0]}
    said: dict[tuple[str, ...], UserTableRow] = {}
    for row in table.rows:
        if not (names := dict(table.list_names(row))):
            raise row.bad(table.captions[0], "belongs to no clip; fill in clip_id or source")
        if not (texts := find_captions(row.cells, table.captions)):
            empty += 1
            continue
        notes.update([SEVERAL_CAPTIONS_NOTE] * (len(texts) > 1))
        entries.append(UserTableRow(row.line, names, texts[0]))
        if (first := said.setdefault((*names, *names.values()), entries[-1])).value != texts[0]:
            reason = (
                f"differs from that of an earlier row about the same clip, in line {first.line}; remove one of them"
            )
            raise row.bad(table.captions[0], reason)
    return entries, [*sorted(notes), *[f"{_rows(empty)} without a caption; an empty cell removes none"] * bool(empty)]


def match_caption_table(
    path: Path, dataset: Path, read: tuple[list[UserTableRow], list[str]] | None = None
) -> CaptionTableMatch:
    """Match the table to the complete ``dataset``. It may be ``read`` already. Raises :class:`UserError`."""
    parts = range(DatasetRecord.load_complete(dataset).manifest.blocks)
    (entries, notes), ledger = read or read_caption_table(path), ClipTable(dataset, parts).read(COLUMNS[1:])
    matches = match_rows(path, entries, ledger, "caption")
    has_row = matches.entry_of >= 0
    reached = has_row & np.asarray(pc.equal(ledger["outcome"], "kept"))
    notes = [*notes, *describe_unmatched_rows(matches.missed), *matches.notes]
    if len(idle := np.setdiff1d(matches.entry_of[has_row], matches.entry_of[reached])):
        name = ledger["clip_id"][int(np.argmax(matches.entry_of == idle[0]))].as_py()
        notes.append(
            f"not used: {_rows(len(idle))} for footage without samples, such as line {entries[idle[0]].line}; see why: "
            + format_command("explain", dataset, name)
        )
    ids = ledger["clip_id"].filter(pa.array(reached)).to_pylist()
    found = {clip: entries[at] for clip, at in zip(ids, matches.entry_of[reached].tolist(), strict=True)}
    stored = (table.to_pydict() for table in StoredCaptions(dataset).read(parts) if table is not None)
    pairs = (pair for table in stored for pair in zip(table["clip_id"], table["caption"], strict=True))
    return CaptionTableMatch(dataset, found, {clip: text for clip, text in pairs if clip in found}, notes)


def _rows(count: int) -> str:
    return pluralize(count, "row", grouped=True)
