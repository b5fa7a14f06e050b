"""The columns that the files beside the ledger add to the table of samples. A file is read when its columns are."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.id_index import IdIndex
from faceloom.shards._decisions.left_out import explain_replaced, read_barred, read_left_out
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._decisions.sample_captions import SampleCaptions
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables import captions, people, relations
from faceloom.shards._side_tables.measures import MeasureRecord, read_measure_values, read_measures
from faceloom.shards._side_tables.trigger import add_trigger_word
from faceloom.shards._side_tables.worse_copies import read_copies
from faceloom.shards.dataset import DatasetRecord

LEFT_OUT_COLUMN = "left_out"
PROMPT = "prompt"
JOIN_KEY_COLUMNS = ("clip_id", "of_clip", "track", "outcome", "labels")
"""The columns of the ledger by which the others are joined."""


@dataclass(frozen=True)
class SideTableCache:
    """The files of the dataset ``root`` with these ``parts``, each read once. Decisions count if it is ``reviewed``."""

    root: Path
    record: DatasetRecord
    parts: Sequence[int]
    reviewed: bool

    @cached_property
    def captions(self) -> SampleCaptions:
        """Reads them part by part."""
        return SampleCaptions(self.root, reviewed=self.reviewed)

    @cached_property
    def people(self) -> pa.Table:
        """The person of each ``track``."""
        lanes = people.read_people(self.root, ["track", *people.COLUMNS])
        return lanes.filter(lanes["track"].is_valid()).combine_chunks()

    @cached_property
    def tracks(self) -> IdIndex:
        """Finds the rows of :attr:`people`."""
        return IdIndex(self.people["track"])

    @cached_property
    def worse_copies(self) -> pa.Table:
        """What a build has found, with the columns of the relations, by sample."""
        worse = read_copies(self.root).filter(pc.list_value_length(pc.field("better_samples")) > 0)
        better = pc.list_element(worse["better_samples"], 0)
        return pa.table([worse["clip_id"], better, pa.nulls(len(worse), pa.string())], relations.SCHEMA.names)

    @cached_property
    def relations(self) -> pa.Table | None:
        """None if nobody has looked for copies."""
        return relations.read_relations_table(self.root)

    @cached_property
    def measures(self) -> list[MeasureRecord]:
        """Complete or not."""
        try:
            return read_measures(self.root)
        except PermissionError:  # the user may not list the storage; asking for such a column is an error then
            return []

    @cached_property
    def replaced(self) -> ReplacedRows:
        """By the record."""
        return ReplacedRows(self.root, self.record)

    @cached_property
    def barred(self) -> pa.Table:
        """See :func:`read_barred`."""
        return read_barred(self.root, self.parts, self.replaced, reviewed=self.reviewed)

    @property
    def dropped(self) -> pa.Table:
        """The rows of :attr:`barred` that a review has caused."""
        return self.replaced.drop_replaced(self.barred)

    @cached_property
    def left_out(self) -> pa.Table:
        """See :func:`read_left_out`."""
        return read_left_out(self.root, self.parts, self.barred, self.replaced)


@dataclass(frozen=True, eq=False)
class ColumnGroup:
    """``read`` gets rows of the ledger, with ``part`` and the :data:`JOIN_KEY_COLUMNS`, and returns the ``fields`` of each.

    Only the columns that a user has added ``override`` others of the same name.
    """

    fields: Sequence[pa.Field]
    read: Callable[[pa.Table], pa.Table]
    override: bool = False


def iter_caption_columns(sources: SideTableCache) -> Iterator[ColumnGroup]:
    """``prompt`` is the caption with the build's trigger."""
    yield ColumnGroup(_texts(*captions.COLUMNS, PROMPT), partial(_read_captions, sources))


def iter_people_columns(sources: SideTableCache) -> Iterator[ColumnGroup]:
    """Null where the person is not known."""
    yield ColumnGroup(_texts(*people.COLUMNS), partial(_read_people, sources))


def iter_relation_columns(sources: SideTableCache) -> Iterator[ColumnGroup]:
    """Until ``faceloom copies`` has run, ``copy_of`` has a build's copies, and ``person_group`` is null."""
    yield ColumnGroup(_texts(*relations.COLUMNS), partial(_read_relations, sources))


def iter_left_out_columns(sources: SideTableCache) -> Iterator[ColumnGroup]:
    """Why training leaves a sample out: for a decision, for its person, or as a copy. It also marks every replaced row."""
    yield ColumnGroup(_texts(LEFT_OUT_COLUMN), partial(_read_left_out, sources))


def iter_measure_columns(sources: SideTableCache) -> Iterator[ColumnGroup]:
    """The columns of each complete measure."""
    for measure in sources.measures:
        if not measure.explain_unusable(sources.record):
            yield ColumnGroup(
                list(measure.arrow_schema)[1:], partial(_read_measure, sources.root, measure), override=True
            )


def _read_captions(sources: SideTableCache, rows: pa.Table) -> pa.Table:
    labelled = []
    reader = sources.captions
    if "labels" in rows.column_names:
        wanted = (pc.field("outcome") == "kept") & pc.match_substring(pc.field("labels").cast(pa.string()), "caption")
        labelled = rows.select(["clip_id", "outcome", "labels"]).filter(wanted).to_pylist()
    known = reader.read_table(rows["part"].unique().to_pylist(), labelled)
    texts = pc.dictionary_encode(known["caption"].combine_chunks())
    prompts = pa.array([add_trigger_word(text, reader.trigger) for text in texts.dictionary.to_pylist()], pa.string())
    return _look_up_rows(rows["clip_id"], known.append_column(PROMPT, prompts.take(texts.indices)))


def _read_people(sources: SideTableCache, rows: pa.Table) -> pa.Table:
    return sources.people.take(sources.tracks.find(get_track_ids(rows)))


def _read_relations(sources: SideTableCache, rows: pa.Table) -> pa.Table:
    if sources.relations is None:
        return _look_up_rows(rows["clip_id"], sources.worse_copies)
    return _look_up_rows(get_track_ids(rows), sources.relations)


def _read_left_out(sources: SideTableCache, rows: pa.Table) -> pa.Table:
    reasons = _look_up_rows(rows["clip_id"], sources.left_out.select(["clip_id", "reason"]))["reason"]
    return pa.table(
        {
            LEFT_OUT_COLUMN: pc.if_else(
                sources.replaced.is_replaced(rows), explain_replaced(rows, sources.replaced), reasons
            )
        }
    )


def _read_measure(root: Path, measure: MeasureRecord, rows: pa.Table) -> pa.Table:
    return _look_up_rows(rows["clip_id"], read_measure_values(root, measure, rows["part"].unique().to_pylist()))


def _look_up_rows(keys: pa.Array | pa.ChunkedArray, table: pa.Table) -> pa.Table:
    """For each key, the row of ``table`` that has it in its first column, or nulls."""
    table = table.filter(pc.is_in(table[0], keys))  # so that no hash table is larger than the batch
    return table.take(pc.index_in(keys, table[0]))


def _texts(*names: str) -> list[pa.Field]:
    return [pa.field(name, pa.string()) for name in names]
