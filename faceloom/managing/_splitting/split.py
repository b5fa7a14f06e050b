"""Gives each sample of a repack or a run its side, and remembers that."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.codes import factorize
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.managing._people.index import Ints
from faceloom.managing._splitting.drawing import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE, draw_sides
from faceloom.managing._splitting.earlier import find_earlier_sides, make_side_rows, name_split
from faceloom.managing._splitting.stretches import hold_out_stretch
from faceloom.managing._splitting.ties import IdentityGroups, find_footage_groups, find_identity_groups, name_sources
from faceloom.managing.relations import read_relations
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.people_of_samples import has_people
from faceloom.shards._side_tables.relations import related
from faceloom.shards._side_tables.sides import add_split_sides, hash_ids
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.plan import permutation

_REDRAWN = (
    "warning: the earlier split leaves nobody on one side, so people were drawn anew; a model that was trained on the "
    "earlier split may know the held-out faces"
)
_SOURCES = (
    "note: the samples seem to show one person, so whole sources are held out; they cannot show how a model does on "
    "other faces"
)
_STRETCH = (
    "note: the samples seem to show one person, so the end of a video is held out, {} s or more from the rest; it cannot "
    "show how a model does on other faces, or in other light, clothes or rooms"
)
_SEEN = "warning: a model that was trained on the earlier split may know the footage that is now held out"


@dataclass(frozen=True)
class HoldOutSplit:
    """The ``side`` of each of N samples, the number of held-out ``groups``, and the ``rows`` for ``sides.parquet``."""

    side: Ints
    groups: int
    notes: tuple[str, ...]
    rows: pa.Table
    by: str = "people"
    """Or "sources", or "stretches"."""

    def store(self, root: Path, command: str = "shards repack") -> tuple[str, ...]:
        """Let the dataset ``root`` remember the sides. Returns a note if it cannot."""
        try:
            add_split_sides(root, self.rows, command)
        except (UserError, OSError, NotImplementedError, ValueError):  # the last two from storages that only read
            how = "start the next run --from this one" if command == "train" else "put the next split beside this one"
            return (f"note: cannot store the sides in {root}; to keep them, {how}",)
        return ()


def split_people(
    root: Path, record: DatasetRecord, rows: pa.Table, out: Path, share: float, seed: int, known: Ints | None = None
) -> HoldOutSplit:
    """Hold about ``share`` of these ``rows`` of the ledger of ``root`` out of the repack or run ``out``.

    ``known`` has the side that each row had in an earlier run. Of one person, whole sources are held out, or else a stretch.
    Raises :class:`UserError` if people and copies are not known, or if there is too little footage.
    """
    ties = _find_groups(root, record, rows)
    name = name_split(share, seed)
    earlier, unsure = find_earlier_sides(root, out, name)
    was = np.full(len(rows), NO_SIDE) if known is None else known
    if len(np.unique(ties.group[ties.chosen])) > 1:
        return _split_groups(ties, rows, earlier, unsure, was, share, seed)

    footage = find_footage_groups(root, rows)
    sources = name_sources(rows).combine_chunks()
    # A track has the id of its first sample, so samples need keys of their own.
    keys = hash_ids(pc.binary_join_element_wise("sample", rows["clip_id"].combine_chunks(), " "))
    held, trained = _recall(keys, earlier, was)
    was = np.select([trained, held], [TRAINING_SIDE, HELD_OUT_SIDE], NO_SIDE)
    is_cut = np.isin(footage.source[was == HELD_OUT_SIDE], footage.source[was == TRAINING_SIDE]).any()
    if len(np.unique(footage.group[ties.chosen])) > 1 and not is_cut:
        by_source = IdentityGroups(footage.group, sources, ties.chosen, ties.doubts[:0])
        split = _split_groups(by_source, rows, earlier, unsure, was, share, seed)
        split = replace(split, notes=(_SOURCES, *[_SEEN] * (_REDRAWN in split.notes)), by="sources")
    else:
        side, gap_s = hold_out_stretch(root, rows, footage, ties.chosen, was, share)
        is_seen = (
            _recall(hash_ids(get_track_ids(rows)), earlier, was)[1] & (side == HELD_OUT_SIDE) & (was != HELD_OUT_SIDE)
        ).any()
        stored = make_side_rows(name, keys.filter(side != NO_SIDE), side[side != NO_SIDE] == HELD_OUT_SIDE)
        split = HoldOutSplit(side, 1, (_STRETCH.format(gap_s), *[_SEEN] * bool(is_seen)), stored, "stretches")
    # Once there are more people, this one must not be held out.
    ids = pa.concat_arrays(
        [each.filter(split.side == TRAINING_SIDE) for each in (ties.person, get_track_ids(rows), sources)]
    )
    seen = make_side_rows(name, hash_ids(ids), np.zeros(len(ids), bool))
    return replace(split, groups=1, rows=pa.concat_tables([split.rows, seen]))


def _recall(keys: pa.Array, earlier: pa.Table, known: Ints) -> list[NDArray[np.bool_]]:
    """Which ``keys`` were held out, and which were trained on."""
    return [
        np.asarray(pc.is_in(keys, earlier["key"].filter(pc.equal(earlier["held"], side == HELD_OUT_SIDE))))
        | (known == side)
        for side in (HELD_OUT_SIDE, TRAINING_SIDE)
    ]


def _split_groups(
    ties: IdentityGroups, rows: pa.Table, earlier: pa.Table, unsure: pa.Array, known: Ints, share: float, seed: int
) -> HoldOutSplit:
    name = name_split(share, seed)
    sizes = np.bincount(ties.group, ties.chosen).astype(np.int64)  # training would skip the others
    # An id outlasts another cut, and a track outlasts a merge.
    keys = pa.concat_arrays([hash_ids(get_track_ids(rows)), hash_ids(ties.person)])
    group = np.tile(ties.group, 2)
    was_held, was_trained = (np.bincount(group, each) > 0 for each in _recall(keys, earlier, np.tile(known, 2)))
    # A trimmed video must not bring a trained face into the held-out half.
    was_trained |= (np.bincount(group, np.asarray(pc.is_in(keys, unsure))) > 0) & ~was_held
    # The order of released versions: where nobody looks alike, the same dataset and seed give the same split.
    order = pa.array(ties.group[ties.chosen]).unique().to_numpy()
    order = order[permutation(len(order), "hold out", seed)]
    side = draw_sides(
        sizes, ties.doubts, order, share, np.select([was_trained, was_held], [TRAINING_SIDE, HELD_OUT_SIDE], NO_SIDE)
    )
    notes = []
    if not (sizes[side == HELD_OUT_SIDE].any() and sizes[side == TRAINING_SIDE].any()):
        side = draw_sides(sizes, ties.doubts, order, share)
        notes = [_REDRAWN]
    elif both := np.count_nonzero(was_held & was_trained):
        people = pluralize(int(both), "person was", "people were", grouped=True)
        notes = [f"note: {people} on both sides of the earlier split, and will no longer be held out"]
    stored = make_side_rows(name, keys.filter(used := side[group] != NO_SIDE), side[group[used]] == HELD_OUT_SIDE)
    return HoldOutSplit(
        side[ties.group], int(np.count_nonzero(side == HELD_OUT_SIDE)), (*notes, *_tell_of_doubts(ties, side)), stored
    )


def _find_groups(root: Path, record: DatasetRecord, rows: pa.Table) -> IdentityGroups:
    if has_people(root):
        return find_identity_groups(root, rows)
    group = factorize(related(rows, read_relations(root, record))["person_group"])
    return IdentityGroups(group, pa.nulls(len(rows), pa.string()), np.ones(len(rows), bool), np.zeros((0, 2), np.int64))


def _tell_of_doubts(ties: IdentityGroups, side: Ints) -> Iterator[str]:
    if lost := np.count_nonzero(side[ties.group] == NO_SIDE):
        people = pluralize(int(np.count_nonzero(side == NO_SIDE)), "person", "people", grouped=True)
        yield f"left out of both: {pluralize(int(lost), 'sample', grouped=True)} of {people} who may be somebody held out"
    if across := np.count_nonzero((np.sort(side[ties.doubts]) == (TRAINING_SIDE, HELD_OUT_SIDE)).all(axis=1)):
        pairs = pluralize(int(across), "pair of people who may be one is", "pairs of people who may be one are")
        yield f"note: {pairs} split, or nothing would be left for training; compare them with `faceloom review`"
