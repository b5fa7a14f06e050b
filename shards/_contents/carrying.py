"""What a dataset that is made of another one's samples gets of the files beside the ledger."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom.shards._decisions.decisions import read_decisions, write_decisions
from faceloom.shards._side_tables.measures import read_measure_values, read_measures, read_vectors, write_parts
from faceloom.shards._side_tables.people import read_people, write_people
from faceloom.shards._side_tables.people_of_samples import has_people
from faceloom.shards._side_tables.prompts import PromptsRecord, read_prompts, write_prompts
from faceloom.shards._side_tables.receipts import read_receipts, write_receipt
from faceloom.shards._side_tables.reviewed_people import drop_review_columns
from faceloom.shards._side_tables.signatures import copy_signatures
from faceloom.shards._side_tables.worse_copies import drop_copy_rows, read_copies, write_copies
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class DerivedDataset:
    """The dataset ``out`` with the record ``new``, made of ``source`` with ``record``."""

    source: Path
    record: DatasetRecord
    out: Path
    new: DatasetRecord
    parts: Sequence[pa.Table]
    """The rows of each new part: ``clip_id``, ``track``, ``part``, ``kept``, and their ``row`` in the source."""
    whole: bool
    """Whether ``out`` has the whole ledger. Only then can decisions be applied again or undone."""
    embeddings: bool

    @cached_property
    def samples(self) -> pa.Table:
        """The kept rows, in the order of the source."""
        return pa.concat_tables(self.parts).filter(pc.field("kept")).sort_by("row")


def carry_signatures(made: DerivedDataset) -> None:
    """A signature describes a face, and may hold its embedding."""
    if made.embeddings:
        copy_signatures(made.source, made.out, made.samples["track"].combine_chunks())


def carry_copies(made: DerivedDataset) -> None:
    """A copy whose better sample stays behind is no longer left out."""
    if not len(copies := read_copies(made.source)):
        return
    ids = copies["clip_id"].combine_chunks()
    staying = made.samples["clip_id"].combine_chunks()
    copies = drop_copy_rows(copies, ids.filter(pc.invert(pc.is_in(ids, staying))))
    write_copies(
        made.out, with_columns(copies, part=made.samples["part"].take(pc.index_in(copies["clip_id"], staying)))
    )


def carry_people(made: DerivedDataset) -> None:
    """Lanes without a sample come along only with the whole ledger. A track gets the part of one of its samples."""
    if not has_people(made.source):
        return
    people = read_people(made.source)
    found = made.samples.take(pc.index_in(people["track"], made.samples["track"].combine_chunks()))
    people = with_columns(people, track=found["track"], part=pc.coalesce(found["part"], people["part"]))
    write_people(made.out, people if made.whole else drop_review_columns(people).filter(people["track"].is_valid()))


def carry_decisions(made: DerivedDataset) -> None:
    """A repack needs none: it leaves the dropped samples behind, and stores the reviewers' captions."""
    if made.whole and (decisions := read_decisions(made.source)):
        write_decisions(made.out, decisions)


def carry_trigger(made: DerivedDataset) -> None:
    """The other options only tell a build how to describe new samples."""
    if (record := read_prompts(made.source)) is not None and record.trigger:
        write_prompts(made.out, PromptsRecord(trigger=record.trigger))


def carry_receipts(made: DerivedDataset) -> None:
    """What was taken down stays out of the new dataset, too."""
    for receipt in read_receipts(made.source):
        write_receipt(made.out, receipt)


def carry_measures(made: DerivedDataset) -> None:
    """Only complete ones. A measure has values of samples; a table may describe any clip."""
    for measure in read_measures(made.source):
        if not measure.explain_unusable(made.record):
            parts = (rows if measure.declaration is None else rows.filter(rows["kept"]) for rows in made.parts)
            clips = [rows["clip_id"].combine_chunks() for rows in parts]
            if measure.has_vectors:
                tables = (rows.drop_columns("part") for rows in read_vectors(made.source, measure))
                values = pa.concat_tables([measure.file_schema.empty_table(), *tables])
            else:
                values = read_measure_values(made.source, measure)
            write_parts(made.out, made.new, measure, values, clips)
