"""Define the columns that a dataset's side tables add to the table of samples. A file is read only when it is needed.

``kinds.py`` registers the ``iter_*_columns`` functions, and ``table.py`` joins their columns to the ledger.

Two files describe near-duplicates. A build lists the worse copies by sample in ``copies.parquet``.
``relations.parquet`` comes from ``faceloom copies``, and has a row per track. Its ``copy_of`` names a better track with
the same footage, and its ``person_group`` is equal for tracks that may show the same person or share a source.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import IdIndex
from faceloom.shards.contents.sample_times import TIME_FIELDS, TIME_LEDGER_COLUMNS, read_sample_times
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import SCHEMA as LEFT_OUT_SCHEMA
from faceloom.shards.decisions.left_out import (
    TAKEN_DOWN_REASON,
    explain_replaced,
    make_left_out_rows,
    merge_left_out,
    read_barred,
    read_left_out,
)
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.decisions.sample_captions import SampleCaptions
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables import captions, people, relations
from faceloom.shards.side_tables.measures import MeasureRecord, read_measure_values, read_measures
from faceloom.shards.side_tables.receipts import COLUMNS as RECEIPT_COLUMNS
from faceloom.shards.side_tables.receipts import Receipt, TakedownKeys, read_receipts
from faceloom.shards.side_tables.trigger import add_trigger_word
from faceloom.shards.side_tables.worse_copies import read_copies
from faceloom.storage.atomic_replace import RECEIPTS_FOLDER
from faceloom.storage.urls import is_remote

LEFT_OUT_COLUMN = "left_out"
PROMPT = "prompt"
JOIN_KEY_COLUMNS = ("clip_id", "of_clip", "track", "outcome", "labels")
"""The columns of the ledger that are needed to join the other columns."""


@dataclass(frozen=True)
class SideTableCache:
    """The side tables of a dataset, each of which is loaded on first use and then kept.

    Attributes:
        parts: The numbers of the blocks to consider.
        reviewed: Whether the reviewers' drops and captions count, and the receipts of samples that are still stored.
    """

    root: Path
    record: DatasetRecord
    parts: Sequence[int]
    reviewed: bool

    @cached_property
    def captions(self) -> SampleCaptions:
        """The reader of the captions, which loads them block by block."""
        return SampleCaptions(self.root, reviewed=self.reviewed)

    @cached_property
    def people(self) -> pa.Table:
        """A table with the ``person`` and ``person_name`` of each ``track``."""
        face_tracks = people.read_people(self.root, ["track", *people.COLUMNS])
        return face_tracks.filter(face_tracks["track"].is_valid()).combine_chunks()

    @cached_property
    def tracks(self) -> IdIndex:
        """The index that finds a track's row in :attr:`people`."""
        return IdIndex(self.people["track"])

    @cached_property
    def worse_copies(self) -> pa.Table:
        """The worse copies that a build has found, one row per sample, with the columns of ``relations.parquet``.

        ``copy_of`` is the first of the better samples, and ``person_group`` is null.
        """
        worse_copies = read_copies(self.root).filter(pc.list_value_length(pc.field("better_samples")) > 0)
        better_samples = pc.list_element(worse_copies["better_samples"], 0)
        return pa.table(
            [worse_copies["clip_id"], better_samples, pa.nulls(len(worse_copies), pa.string())], relations.SCHEMA.names
        )

    @cached_property
    def relations(self) -> pa.Table | None:
        """The content of ``relations.parquet``, or None if ``faceloom copies`` has not run."""
        return relations.read_relations_table(self.root)

    @cached_property
    def measures(self) -> list[MeasureRecord]:
        """The records of all measures and imported tables, complete or not."""
        try:
            return read_measures(self.root)
        except PermissionError:  # The user may not list the storage. Asking for such a column is then an error.
            return []

    @cached_property
    def replaced(self) -> ReplacedRows:
        """The replaced rows of the ledger, according to ``record``."""
        return ReplacedRows(self.root, self.record)

    @cached_property
    def receipts(self) -> list[Receipt]:
        """The receipts of the dataset's takedowns."""
        return read_receipts(self.root)

    @cached_property
    def barred(self) -> pa.Table:
        """The samples that were replaced, dropped or taken down, and the worse copies of the dropped ones."""
        return merge_left_out(self._decided, self._put_back)

    @property
    def dropped(self) -> pa.Table:
        """The rows of :attr:`barred` that a review has caused."""
        return self.replaced.drop_replaced(self.barred)

    @cached_property
    def left_out(self) -> pa.Table:
        """All samples that exports and training leave out, with their reasons. See :func:`read_left_out`."""
        return merge_left_out(read_left_out(self.root, self.parts, self._decided, self.replaced), self._put_back)

    @cached_property
    def _decided(self) -> pa.Table:
        """The rows of :func:`read_barred`."""
        return read_barred(self.root, self.parts, self.replaced, reviewed=self.reviewed)

    @cached_property
    def _put_back(self) -> pa.Table:
        """The samples that were taken down from a local dataset, and that a backup has restored.

        The ledger is read only if the dataset has returned to a state from before one of its receipts. A remote dataset
        is not checked, because finding a receipt that the restored inventory lacks takes a listing.
        """
        record = self.record
        if self.reviewed and record.complete and not is_remote(self.root) and (self.root / RECEIPTS_FOLDER).is_dir():
            untouched_states = {record.checksum, *record.continues} - {removal.base for removal in record.removals}
            if any(receipt.samples and receipt.base in untouched_states for receipt in self.receipts):
                return self.find_taken_down()
        return LEFT_OUT_SCHEMA.empty_table()

    def find_taken_down(self) -> pa.Table:
        """Return a left-out row for each stored sample that matches a receipt. This reads the ledger if there is one."""
        taken_down = TakedownKeys.of(self.receipts)
        tables = [LEFT_OUT_SCHEMA.empty_table()]
        for block, rows in iter_ledger_fragments(
            self.root, [*RECEIPT_COLUMNS, "outcome"], self.parts if taken_down else ()
        ):
            samples = rows.filter(pc.equal(rows["outcome"], "kept"))
            samples = samples.filter(taken_down.rows(samples))
            samples = samples.append_column("part", pa.repeat(pa.scalar(block, pa.int32()), len(samples)))
            tables.append(make_left_out_rows(samples, TAKEN_DOWN_REASON))
        return pa.concat_tables(tables)

    def exclude(self, rows: pa.Table, *, is_barred: bool) -> int:
        """Add rows to :attr:`left_out`, and return how many samples were not in it yet.

        Args:
            is_barred: Whether to add them to :attr:`barred` too.
        """
        if not len(rows):
            return 0

        # Overwrite the values of the cached properties, so that every query of the table obeys them.
        num_before = len(self.left_out)
        vars(self)["left_out"] = merge_left_out(self.left_out, rows)
        if is_barred:
            vars(self)["barred"] = merge_left_out(self.barred, rows)
        return len(self.left_out) - num_before


@dataclass(frozen=True, eq=False)
class ColumnGroup:
    """Some added columns that are read together.

    Attributes:
        fields: The names and types of the columns.
        read: Takes ledger rows with ``part`` and the :data:`JOIN_KEY_COLUMNS`, and returns a table that has the columns
            for each of these rows.
        override: Whether the columns replace others of the same name. Only the samples' times and the columns that a
            user has added do.
        ledger_columns: Further columns of the ledger that ``read`` needs, as far as the ledger has them.
    """

    fields: Sequence[pa.Field]
    read: Callable[[pa.Table], pa.Table]
    override: bool = False
    ledger_columns: Sequence[str] = ()


def iter_time_columns(side_tables: SideTableCache) -> Iterator[ColumnGroup]:
    """Yield the group of ``t0_s`` and ``t1_s``, because a manifest entry's own row has the times of the whole entry,
    and not those of its first sample.
    """
    read = partial(read_sample_times, side_tables.root, side_tables.record)
    yield ColumnGroup(TIME_FIELDS, read, override=True, ledger_columns=TIME_LEDGER_COLUMNS)


def iter_caption_columns(side_tables: SideTableCache) -> Iterator[ColumnGroup]:
    """Yield the group of ``caption``, ``caption_from`` and ``prompt``, which is the caption with the build's trigger
    word.
    """
    yield ColumnGroup(_make_string_fields(*captions.COLUMNS, PROMPT), partial(_read_captions, side_tables))


def iter_people_columns(side_tables: SideTableCache) -> Iterator[ColumnGroup]:
    """Yield the group of ``person`` and ``person_name``, which are null where the person is not known."""
    yield ColumnGroup(_make_string_fields(*people.COLUMNS), partial(_read_people, side_tables))


def iter_relation_columns(side_tables: SideTableCache) -> Iterator[ColumnGroup]:
    """Yield the group of ``copy_of`` and ``person_group``.

    Until ``faceloom copies`` has run, ``copy_of`` shows the copies that the build has found, and ``person_group`` is
    null.
    """
    yield ColumnGroup(_make_string_fields(*relations.COLUMNS), partial(_read_relations, side_tables))


def iter_left_out_columns(side_tables: SideTableCache) -> Iterator[ColumnGroup]:
    """Yield the column ``left_out``, which says why training leaves a sample out: for a decision, for its person, or as
    a copy.

    It also marks every replaced row, whether that is a sample or not.
    """
    yield ColumnGroup(_make_string_fields(LEFT_OUT_COLUMN), partial(_read_left_out, side_tables))


def iter_measure_columns(side_tables: SideTableCache) -> Iterator[ColumnGroup]:
    """Yield a group of columns for each measure or imported table that is complete and usable."""
    for measure in side_tables.measures:
        # A measure is unusable if it is unfinished, or does not match the dataset's present samples. The first field of
        # its schema is `clip_id`, which is not an added column.
        if not measure.explain_unusable(side_tables.record):
            yield ColumnGroup(
                list(measure.arrow_schema)[1:], partial(_read_measure, side_tables.root, measure), override=True
            )


def _read_captions(side_tables: SideTableCache, rows: pa.Table) -> pa.Table:
    """Return the caption, its origin and the prompt for each of the ledger ``rows``."""
    labelled_rows = []
    reader = side_tables.captions

    # `labels` is JSON from the manifest, and may supply a caption. A substring test avoids parsing all of it.
    if "labels" in rows.column_names:
        may_have_caption = (pc.field("outcome") == "kept") & pc.match_substring(
            pc.field("labels").cast(pa.string()), "caption"
        )
        labelled_rows = rows.select(["clip_id", "outcome", "labels"]).filter(may_have_caption).to_pylist()
    caption_table = reader.read_table(rows["part"].unique().to_pylist(), labelled_rows)

    # Add the trigger word only once for each distinct caption.
    texts = pc.dictionary_encode(caption_table["caption"].combine_chunks())
    prompts = pa.array([add_trigger_word(text, reader.trigger) for text in texts.dictionary.to_pylist()], pa.string())
    return look_up_rows(rows["clip_id"], caption_table.append_column(PROMPT, prompts.take(texts.indices)))


def _read_people(side_tables: SideTableCache, rows: pa.Table) -> pa.Table:
    """Return the person of each of the ledger ``rows``, looked up by its track."""
    return side_tables.people.take(side_tables.tracks.find(get_track_ids(rows)))


def _read_relations(side_tables: SideTableCache, rows: pa.Table) -> pa.Table:
    """Return ``copy_of`` and ``person_group`` for each of the ledger ``rows``, from the build's copies if there are no
    relations.
    """
    if side_tables.relations is None:
        return look_up_rows(rows["clip_id"], side_tables.worse_copies)
    return look_up_rows(get_track_ids(rows), side_tables.relations)


def _read_left_out(side_tables: SideTableCache, rows: pa.Table) -> pa.Table:
    """Return the column ``left_out``: for each of the ledger ``rows``, the reason why it is left out, or null."""
    reasons = look_up_rows(rows["clip_id"], side_tables.left_out.select(["clip_id", "reason"]))["reason"]
    return pa.table(
        {
            LEFT_OUT_COLUMN: pc.if_else(
                side_tables.replaced.is_replaced(rows), explain_replaced(rows, side_tables.replaced), reasons
            )
        }
    )


def _read_measure(root: Path, measure: MeasureRecord, rows: pa.Table) -> pa.Table:
    """Return the values of ``measure`` for each of the ledger ``rows``."""
    return look_up_rows(rows["clip_id"], read_measure_values(root, measure, rows["part"].unique().to_pylist()))


def look_up_rows(keys: pa.Array | pa.ChunkedArray, table: pa.Table) -> pa.Table:
    """Return, for each key, the row of ``table`` that has it in its first column, or a row of nulls."""
    # Filter first, so that no hash table is larger than the batch.
    table = table.filter(pc.is_in(table[0], keys))
    return table.take(pc.index_in(keys, table[0]))


def _make_string_fields(*names: str) -> list[pa.Field]:
    """Create a string field for each name."""
    return [pa.field(name, pa.string()) for name in names]
