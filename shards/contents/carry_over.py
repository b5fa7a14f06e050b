"""Carry a dataset's side tables over into a new dataset that is made from its samples, such as a repack.

Each function handles one kind of file, and is registered in ``kinds.py``.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.id_index import IdIndex
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions, write_decisions
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.side_tables.measures import read_measure_values, read_measures, read_vectors, write_blocks
from faceloom.shards.side_tables.people import read_people, write_people
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.prompts import PromptsRecord, read_prompts, write_prompts
from faceloom.shards.side_tables.receipts import read_receipts, write_receipt
from faceloom.shards.side_tables.reviewed_people import drop_review_columns
from faceloom.shards.side_tables.signatures import (
    ID_SEPARATOR,
    SIGNATURE_FOLDER,
    copy_block_signatures,
    copy_signatures,
)
from faceloom.shards.side_tables.worse_copies import drop_copy_rows, read_copies, write_copies
from faceloom.storage.whole_files import block_numbers


@dataclass(frozen=True)
class DerivedDataset:
    """A new dataset whose tars and ledger have been written, together with the dataset that it is made from.

    Attributes:
        source: The folder of the existing dataset.
        record: The record of the existing dataset.
        out: The folder into which the new dataset is written.
        new_record: The record of the new dataset.
        embeddings: Whether the new dataset may get face embeddings. A repack for training does not.
    """

    source: Path
    record: DatasetRecord
    out: Path
    new_record: DatasetRecord
    blocks: Sequence[pa.Table]
    """The rows of each new block, with ``clip_id``, ``track``, ``part``, ``kept``, and their number ``row`` in the
    source. ``kept`` says whether a row has a sample.
    """
    has_whole_ledger: bool
    """Whether the new dataset has the whole ledger. Only then can reviewers' decisions be applied again or undone."""
    embeddings: bool

    @cached_property
    def samples(self) -> pa.Table:
        """The kept rows of all new blocks, in the order of the source."""
        return pa.concat_tables(self.blocks).filter(pc.field("kept")).sort_by("row")


def carry_signatures(derived: DerivedDataset) -> None:
    """Copy the signatures (fingerprints) of the new dataset's tracks, with their face embeddings if it may get these.

    With the whole ledger, the faces without samples keep their signatures too, so that a takedown can compare them.
    """
    tracks = derived.samples["track"].combine_chunks()
    if not derived.has_whole_ledger or derived.record.repacked:  # A repack's signatures lie in other blocks.
        copy_signatures(derived.source, derived.out, tracks, with_embeddings=derived.embeddings)
        return
    track_index = IdIndex(tracks)
    blocks = [block for block in block_numbers(derived.source / SIGNATURE_FOLDER) if block < len(derived.blocks)]
    for block, rows in iter_ledger_fragments(derived.source, ["clip_id", "stretches"], blocks):
        copy_block_signatures(
            derived.source, derived.out, block, track_index, _locate_samples(rows), with_embeddings=derived.embeddings
        )


def _locate_samples(rows: pa.Table) -> dict[str, dict[str, Any]]:
    """Map each sample in a ledger fragment to the entry and the place of its face track, which consists of the
    consecutive stretches with the same ``lane`` and face box.
    """
    places: dict[str, dict[str, Any]] = {}
    for row in rows.to_pylist():
        for (lane, face), run in groupby(row.get("stretches") or (), lambda each: (each["lane"], each.get("face"))):
            stretches = list(run)
            span = {"t0_s": stretches[0]["t0_s"], "t1_s": stretches[-1]["t1_s"]}
            place = {"clip_id": row["clip_id"], "lane": lane, "face": face, **span}
            places |= {stretch["sample"]: place for stretch in stretches if stretch["sample"] and lane is not None}
    return places


def carry_copies(derived: DerivedDataset) -> None:
    """Copy the rows of ``copies.parquet`` (the near-duplicates) for the new dataset's samples, with their new blocks.

    A worse copy whose better sample stays behind is no longer left out. The rows of unsampled tracks are copied only
    with the whole ledger.
    """
    if not len(copies := read_copies(derived.source)):
        return
    copy_ids = copies["clip_id"].combine_chunks()
    sample_ids = derived.samples["clip_id"].combine_chunks()
    unsampled = copies.filter(pc.match_substring(copy_ids, ID_SEPARATOR))
    copies = drop_copy_rows(copies, copy_ids.filter(pc.invert(pc.is_in(copy_ids, sample_ids))))
    copies = with_columns(copies, part=derived.samples["part"].take(pc.index_in(copies["clip_id"], sample_ids)))
    if derived.has_whole_ledger and len(unsampled):
        copies = pa.concat_tables([copies.cast(unsampled.schema), unsampled]).sort_by("clip_id")
    write_copies(derived.out, copies)


def carry_people(derived: DerivedDataset) -> None:
    """Copy ``people.parquet``, and give each track the new block of one of its samples.

    The table has one row per face track. Face tracks without a sample in the new dataset are copied only with the whole
    ledger. So are the columns that keep the automatic result from before a review.
    """
    if not has_people(derived.source):
        return
    people = read_people(derived.source)

    # A face track without a sample in the new dataset gets a row of nulls here. It thereby loses its track, and keeps
    # its old block.
    track_samples = derived.samples.take(pc.index_in(people["track"], derived.samples["track"].combine_chunks()))
    people = with_columns(people, track=track_samples["track"], part=pc.coalesce(track_samples["part"], people["part"]))
    write_people(
        derived.out,
        people if derived.has_whole_ledger else drop_review_columns(people).filter(people["track"].is_valid()),
    )


def carry_decisions(derived: DerivedDataset) -> None:
    """Copy the reviewers' decisions if the new dataset has the whole ledger.

    A repack needs none, because it leaves the dropped samples behind and stores the reviewers' captions.
    """
    if derived.has_whole_ledger and (decisions := read_decisions(derived.source)):
        write_decisions(derived.out, decisions)


def carry_trigger(derived: DerivedDataset) -> None:
    """Copy the trigger word of ``prompts.json``. The file's other options only tell a build how to caption new samples."""
    if (record := read_prompts(derived.source)) is not None and record.trigger:
        write_prompts(derived.out, PromptsRecord(trigger=record.trigger))


def carry_receipts(derived: DerivedDataset) -> None:
    """Copy the receipts of takedowns, so that removed footage and people stay out of the new dataset too."""
    for receipt in read_receipts(derived.source):
        write_receipt(derived.out, receipt)


def carry_measures(derived: DerivedDataset) -> None:
    """Copy the added columns that are complete and usable, split into the new blocks.

    A measure has values only for samples, but an imported table may describe any ledger row.
    """
    for measure in read_measures(derived.source):
        # A measure is unusable if it is unfinished, or does not match the dataset's present samples. Only an imported
        # table has no `declaration`.
        if not measure.explain_unusable(derived.record):
            blocks = (rows if measure.declaration is None else rows.filter(rows["kept"]) for rows in derived.blocks)
            ids_by_block = [rows["clip_id"].combine_chunks() for rows in blocks]

            # The vectors for searching are not among a measure's ordinary columns, and have their own reader.
            if measure.has_vectors:
                tables = (rows.drop_columns("part") for rows in read_vectors(derived.source, measure))
                values = pa.concat_tables([measure.file_schema.empty_table(), *tables])
            else:
                values = read_measure_values(derived.source, measure)
            write_blocks(derived.out, derived.new_record, measure, values, ids_by_block)
