"""Assign each sample of a repack, a training run or an export to the training side or the held-out side, and remember
the assignment.

Whole people are held out if there are several. With one person, whole sources are held out, and failing that the end of
a video. The sides are stored in the dataset's ``sides.parquet``, under *keys* that are hashes of ids, so that later
splits keep them.

In :class:`IdentityGroups`, ``group`` and ``person`` have one value per sample, and ``chosen`` marks the samples of the
people whom the user wants to train on. ``doubts`` lists the pairs of groups that may be one person. In
``sides.parquet``, ``held`` is True for the held-out side.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.duplicates.groups import read_relations
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.plan import permutation
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.relations import add_relation_columns
from faceloom.shards.side_tables.sides import add_split_sides, hash_ids
from faceloom.splits.earlier_sides import find_earlier_sides, make_side_rows, name_split
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE, draw_sides
from faceloom.splits.stretches import hold_out_stretch
from faceloom.splits.ties import IdentityGroups, find_footage_groups, find_identity_groups, name_original_sources

_REDRAWN_WARNING = (
    "warning: the earlier split would leave one side empty, so the people were split again at random; a model that "
    "was trained on the earlier split may have seen the held-out faces"
)
_BY_SOURCES_NOTE = (
    "note: the samples seem to show one person, so whole videos are held out; they cannot show how well a model "
    "generalises to other faces"
)
_BY_STRETCH_NOTE = (
    "note: the samples seem to show one person, so the end of a video is held out, {} s or more from the rest; it "
    "cannot show how well a model generalises to other faces, lighting, clothes or rooms"
)
_SEEN_FOOTAGE_WARNING = (
    "warning: a model that was trained on the earlier split may have seen the footage that is now held out"
)


@dataclass(frozen=True)
class HoldOutSplit:
    """The result of :func:`split_people`.

    Attributes:
        side: For each sample, ``TRAINING_SIDE``, ``HELD_OUT_SIDE``, or ``NO_SIDE`` if neither side gets it.
        groups: The number of held-out groups of people. It is 1 if the samples show only one person.
        notes: Messages for the user.
        rows: The rows to add to ``sides.parquet``.
    """

    side: Ints
    groups: int
    notes: tuple[str, ...]
    rows: pa.Table
    by: str = "people"
    """What was held out: ``"people"``, ``"sources"``, or ``"stretches"`` for the end of a video."""

    def store(self, root: Path, command: str = "shards repack") -> tuple[str, ...]:
        """Store the sides in the dataset ``root``. Return a note for the user if that fails, and otherwise an empty
        tuple.

        Args:
            command: The name of the running command, for the lock file and the note's advice.
        """
        try:
            add_split_sides(root, self.rows, command)
        except UserError, OSError, NotImplementedError, ValueError:
            # Read-only storages raise the last two of these errors.
            advice = {
                "train": "start the next run --from this one",
                "export": "update this export instead of making a new one",
            }.get(command, "write the next split to the same parent folder as this one")
            return (f"note: cannot save in {root} who is held out; to keep the same split, {advice}",)
        return ()


def split_people(
    root: Path,
    record: DatasetRecord,
    rows: pa.Table,
    out: Path,
    fraction: float,
    seed: int,
    known_sides: Ints | None = None,
    *,
    is_counted: NDArray[np.bool_] | None = None,
    keep_sides: bool = False,
    earlier_by: str | None = None,
) -> HoldOutSplit:
    """Hold out about ``fraction`` of the samples in ``rows``, which are ledger rows of the dataset ``root``.

    If they show only one person, whole sources are held out, or else the end of a video.

    Args:
        out: The folder of the repack or run. Earlier repacks beside it are searched for the sides that people had.
        known_sides: The side that each row had in an earlier run, if there was one.
        is_counted: A mask of the rows that count towards the fraction, or None for all. The others only get a side.
        keep_sides: Return a split with an empty side, instead of drawing again or refusing too little footage.
        earlier_by: The ``by`` of a split that this one continues. Whole people or sources are then held out again, even
            if only one is left.

    Raises:
        UserError: If the dataset's people and copies are not known, or if there is too little footage.
    """
    identities = _find_groups(root, record, rows)
    if is_counted is not None:
        identities = replace(identities, chosen=identities.chosen & is_counted)
    split_name = name_split(fraction, seed)
    earlier_rows, uncertain_keys = find_earlier_sides(root, out, split_name)
    old_sides = np.full(len(rows), NO_SIDE) if known_sides is None else known_sides
    if earlier_by == "people" or len(np.unique(identities.group[identities.chosen])) > 1:
        return _split_groups(identities, rows, earlier_rows, uncertain_keys, old_sides, fraction, seed, keep_sides)

    # There is only one person. Split by source, unless there is only one, or an earlier split has divided a source.
    footage = find_footage_groups(root, rows)
    sources = name_original_sources(rows).combine_chunks()
    # Here, the sides are stored per sample. A track has the id of its first sample, so the prefix keeps that sample's
    # key apart from the track's.
    keys = hash_ids(pc.binary_join_element_wise("sample", rows["clip_id"].combine_chunks(), " "))
    was_held_out, was_trained = _look_up_earlier_sides(keys, earlier_rows, old_sides)
    old_sides = np.select([was_trained, was_held_out], [TRAINING_SIDE, HELD_OUT_SIDE], NO_SIDE)
    has_divided_source = np.isin(
        footage.source[old_sides == HELD_OUT_SIDE], footage.source[old_sides == TRAINING_SIDE]
    ).any()

    # ``footage.group`` joins the sources that share copied footage. These groups take the place of people, without
    # lookalikes.
    if earlier_by == "sources" or (len(np.unique(footage.group[identities.chosen])) > 1 and not has_divided_source):
        source_groups = IdentityGroups(footage.group, sources, identities.chosen, identities.doubts[:0])
        split = _split_groups(source_groups, rows, earlier_rows, uncertain_keys, old_sides, fraction, seed, keep_sides)
        split = replace(
            split, notes=(_BY_SOURCES_NOTE, *[_SEEN_FOOTAGE_WARNING] * (_REDRAWN_WARNING in split.notes)), by="sources"
        )
    else:
        side, gap_s = hold_out_stretch(
            root, rows, footage, identities.chosen, old_sides, fraction, needs_training=not keep_sides
        )

        # Warn if a newly held-out sample belongs to a track that an earlier split trained on.
        is_seen = (
            _look_up_earlier_sides(hash_ids(get_track_ids(rows)), earlier_rows, old_sides)[1]
            & (side == HELD_OUT_SIDE)
            & (old_sides != HELD_OUT_SIDE)
        ).any()
        side_rows = make_side_rows(split_name, keys.filter(side != NO_SIDE), side[side != NO_SIDE] == HELD_OUT_SIDE)
        split = HoldOutSplit(
            side, 1, (_BY_STRETCH_NOTE.format(gap_s), *[_SEEN_FOOTAGE_WARNING] * bool(is_seen)), side_rows, "stretches"
        )
    # Record this person as trained on, so that they are not held out once the dataset has more people.
    trained_ids = pa.concat_arrays(
        [
            id_column.filter(split.side == TRAINING_SIDE)
            for id_column in (identities.person, get_track_ids(rows), sources)
        ]
    )
    trained_rows = make_side_rows(split_name, hash_ids(trained_ids), np.zeros(len(trained_ids), bool))
    return replace(split, groups=1, rows=pa.concat_tables([split.rows, trained_rows]))


def _look_up_earlier_sides(keys: pa.Array, earlier_rows: pa.Table, known_sides: Ints) -> list[NDArray[np.bool_]]:
    """Return a mask of the keys that were held out, and a mask of those that were trained on. A key may be in both.

    Args:
        earlier_rows: Rows in the format of ``sides.parquet``.
        known_sides: The side of each key in an earlier run, which also counts.
    """
    return [
        np.asarray(pc.is_in(keys, earlier_rows["key"].filter(pc.equal(earlier_rows["held"], side == HELD_OUT_SIDE))))
        | (known_sides == side)
        for side in (HELD_OUT_SIDE, TRAINING_SIDE)
    ]


def _split_groups(
    identities: IdentityGroups,
    rows: pa.Table,
    earlier_rows: pa.Table,
    uncertain_keys: pa.Array,
    known_sides: Ints,
    fraction: float,
    seed: int,
    keep_sides: bool,
) -> HoldOutSplit:
    """Hold out whole groups, keeping their earlier sides unless that would leave one side empty.

    Args:
        earlier_rows: The sides of earlier splits, in the format of ``sides.parquet``.
        uncertain_keys: The keys that were trained on, but whose videos have since been overwritten.
        known_sides: The side of each row in an earlier run.
        keep_sides: Keep the earlier sides even if one is then empty.
    """
    split_name = name_split(fraction, seed)
    # Count only the samples of chosen people, because training would skip the others.
    sizes = np.bincount(identities.group, identities.chosen).astype(np.int64)
    # Use two keys per sample: a person's id survives when the footage is divided into other samples, and a track's id
    # when people are merged.
    keys = pa.concat_arrays([hash_ids(get_track_ids(rows)), hash_ids(identities.person)])
    group_of_key = np.tile(identities.group, 2)
    was_held, was_trained = (
        np.bincount(group_of_key, key_mask) > 0
        for key_mask in _look_up_earlier_sides(keys, earlier_rows, np.tile(known_sides, 2))
    )
    # A video that was overwritten, for example with a trimmed version, must not bring a trained face into the held-out
    # half.
    was_trained |= (np.bincount(group_of_key, np.asarray(pc.is_in(keys, uncertain_keys))) > 0) & ~was_held
    # Shuffle the groups, starting from the order of their first samples. Changing this order would change the
    # split that a dataset and a seed give.
    order = pa.array(identities.group[identities.chosen]).unique().to_numpy()
    order = order[permutation(len(order), "hold out", seed)]

    # A group that was on both sides counts as trained on, because `np.select` takes the first condition that holds.
    side = draw_sides(
        sizes,
        identities.doubts,
        order,
        fraction,
        np.select([was_trained, was_held], [TRAINING_SIDE, HELD_OUT_SIDE], NO_SIDE),
    )

    notes = []
    if not keep_sides and not (sizes[side == HELD_OUT_SIDE].any() and sizes[side == TRAINING_SIDE].any()):
        side = draw_sides(sizes, identities.doubts, order, fraction)
        notes = [_REDRAWN_WARNING]
    elif num_on_both_sides := np.count_nonzero(was_held & was_trained):
        people_text = pluralize(int(num_on_both_sides), "person was", "people were", grouped=True)
        notes = [f"note: {people_text} on both sides of the earlier split, and will no longer be held out"]
    side_rows = make_side_rows(
        split_name,
        keys.filter(has_side := side[group_of_key] != NO_SIDE),
        side[group_of_key[has_side]] == HELD_OUT_SIDE,
    )
    return HoldOutSplit(
        side[identities.group],
        int(np.count_nonzero(side == HELD_OUT_SIDE)),
        (*notes, *_iter_lookalike_notes(identities, side)),
        side_rows,
    )


def _find_groups(root: Path, record: DatasetRecord, rows: pa.Table) -> IdentityGroups:
    """Group the samples by person, using ``people.parquet`` or, without it, the ``person_group`` from
    ``faceloom copies``.
    """
    if has_people(root):
        return find_identity_groups(root, rows)

    # ``person_group`` joins the tracks that may show one person. It gives no person ids and no lookalikes, and
    # everybody counts as chosen.
    group = factorize(add_relation_columns(rows, read_relations(root, record))["person_group"])
    return IdentityGroups(group, pa.nulls(len(rows), pa.string()), np.ones(len(rows), bool), np.zeros((0, 2), np.int64))


def _iter_lookalike_notes(identities: IdentityGroups, group_sides: Ints) -> Iterator[str]:
    """Yield notes on the lookalikes that neither side gets, and on pairs of lookalikes that are on opposite sides."""
    if num_lost_samples := np.count_nonzero(group_sides[identities.group] == NO_SIDE):
        people_text = pluralize(int(np.count_nonzero(group_sides == NO_SIDE)), "person", "people", grouped=True)
        yield (
            f"excluded from both sets: {pluralize(int(num_lost_samples), 'sample', grouped=True)} of {people_text} "
            "who may be the same as a held-out person"
        )
    if num_split_pairs := np.count_nonzero(
        (np.sort(group_sides[identities.doubts]) == (TRAINING_SIDE, HELD_OUT_SIDE)).all(axis=1)
    ):
        pairs_text = pluralize(int(num_split_pairs), "pair of lookalikes is", "pairs of lookalikes are")
        yield (
            f"note: {pairs_text} split between the training and held-out sets, because otherwise nothing would be "
            "left for training; check in `faceloom review` whether they are the same person"
        )
