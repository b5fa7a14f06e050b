"""Splits a dataset without copying it: each side is the list of the samples that its reader skips."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.managing._copies.copies import find_links
from faceloom.managing._splitting.drawing import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE
from faceloom.managing._splitting.split import HoldOutSplit, split_people
from faceloom.managing._splitting.ties import name_sources
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.left_out import group_ids_by_part
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._reading.skipped import SkippedSamples, serialise_skipped
from faceloom.shards._side_tables.people import COLUMNS as OF_PEOPLE
from faceloom.shards._side_tables.signatures import gathered
from faceloom.shards.dataset import DatasetRecord

_COLUMNS = (
    *("clip_id", "part", "track", "of_clip", "dataset", "source_key", "duplicate_of"),
    *("person_id", "may_show", *OF_PEOPLE),
)


@dataclass(frozen=True)
class InPlaceSplit:
    """``data`` is what training skips, and ``held_out`` what validation skips."""

    data: SkippedSamples
    held_out: SkippedSamples
    split: HoldOutSplit
    notes: tuple[str, ...]


def split_in_place(
    root: Path,
    others: Sequence[Path],
    out: Path,
    share: float,
    before: tuple[SkippedSamples, SkippedSamples] = ({}, {}),
) -> InPlaceSplit:
    """Split ``root`` as a repack to ``out`` would with ``--scope training --shuffle 0``. Nothing is written.

    The ``others`` are trained on too, and lose what they share with the held-out samples. ``before`` is ``data`` and
    ``held_out`` of a split to continue. Raises :class:`UserError` if the dataset cannot be split.
    """
    table, rows = _read(root)
    untrained, unheld = (np.asarray(pc.is_in(rows["clip_id"], _list_ids(each, table.record))) for each in before)
    known = np.select([unheld & ~untrained, untrained & ~unheld], [TRAINING_SIDE, HELD_OUT_SIDE], NO_SIDE)
    split = split_people(root, table.record, rows, out, share, 0, known)
    data = _skip(table, rows.filter(split.side != TRAINING_SIDE))
    held = rows.filter(split.side == HELD_OUT_SIDE)
    who = f", with {pluralize(split.groups, 'person', 'people', grouped=True)}" if split.by == "people" else ""
    notes = [f"held out of {root}: {len(held):,} of {len(rows):,} samples{who}", *split.notes]
    for other in others:
        if DatasetRecord.load(other).checksum not in data:
            its_table, its_rows = _read(other)
            shared = its_rows.filter(_find_shared(root, held, other, its_rows, split.by == "people"))
            data |= _skip(its_table, shared)
            lost = pluralize(len(shared), "sample", grouped=True)
            notes.append(f"left out of {other}: {lost} with held-out footage, ids or names; faces were not compared")
    return InPlaceSplit(data, _skip(table, rows.filter(split.side != HELD_OUT_SIDE)), split, tuple(notes))


def _read(root: Path) -> tuple[SampleTable, pa.Table]:
    table = SampleTable(root, DatasetRecord.load_complete(root))
    rows = table.read([name for name in _COLUMNS if name in table.schema.names])
    if not len(rows):
        raise UserError(f"{root} holds no samples to train on; curate more footage, or leave this dataset out")
    return table, rows


def _list_ids(skipped: SkippedSamples, record: DatasetRecord) -> pa.Array:
    parts = (part for state in (record.checksum, *record.continues) for part in skipped.get(state, {}).values())
    return pa.array(" ".join(parts).split(), pa.string())


def _skip(table: SampleTable, rows: pa.Table) -> SkippedSamples:
    """List ``rows``, and what training leaves out anyway."""
    both = pa.concat_tables(each.select(["part", "clip_id"]) for each in (table.read_left_out(), rows))
    return serialise_skipped(table.record.checksum, group_ids_by_part(both))


def _find_shared(root: Path, held: pa.Table, other: Path, rows: pa.Table, by_people: bool) -> NDArray[np.bool_]:
    """Which ``rows`` of ``other`` share a source or footage with the rows ``held`` of ``root``, or else a person."""
    ours = get_track_ids(held).unique()
    theirs = get_track_ids(rows).unique()
    with gathered([root, other], [ours, theirs]) as (signatures, order):
        links = find_links(signatures, order, order < len(ours))
    copies = theirs.take(np.array([max(order[link.a], order[link.b]) - len(ours) for link in links], np.int64))
    pairs = [(get_track_ids(rows), copies), (name_sources(rows), name_sources(held))]
    if by_people:
        names = {"person_id", *OF_PEOPLE}.intersection(held.column_names, rows.column_names)
        pairs += [(rows[name], held[name].filter(pc.not_equal(held[name], ""))) for name in names]
    return np.asarray(np.any([np.asarray(pc.is_in(values, among)) for values, among in pairs], axis=0))
