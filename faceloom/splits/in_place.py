"""Split a dataset into training and validation samples without copying it.

Each side is described by the list of the samples that its reader skips. The result is the same as that of a *repack*,
which copies the two sides into new datasets.

Such a skip list maps a dataset's checksum, and then the number of a *part* (block of clips), to space-separated sample
ids. The checksum changes when the dataset grows or loses footage, and ``record.continues`` has the earlier ones. A
*track* is one face, tracked through one shot, that has samples. Its *signature* is a fingerprint for finding copies of
the same footage. A sample with ``NO_SIDE`` is used for neither training nor validation.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.duplicates.copies import find_links
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import group_ids_by_part
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.reading.skipped import SkippedSamples, serialise_skipped
from faceloom.shards.side_tables.people import COLUMNS as OF_PEOPLE
from faceloom.shards.side_tables.signatures import gathered
from faceloom.splits.drawing import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE
from faceloom.splits.split import HoldOutSplit, split_people
from faceloom.splits.ties import name_sources

_SAMPLE_COLUMNS = (
    *("clip_id", "part", "track", "of_clip", "dataset", "source_key", "duplicate_of"),
    *("person_id", "may_show", *OF_PEOPLE),
)
"""The columns that a split reads, as far as a dataset has them."""


@dataclass(frozen=True)
class InPlaceSplit:
    """The result of :func:`split_in_place`.

    Attributes:
        data: The samples that training skips.
        held_out: The samples that validation skips.
        split: The side of each sample, which the caller can store.
        notes: Messages for the user.
    """

    data: SkippedSamples
    held_out: SkippedSamples
    split: HoldOutSplit
    notes: tuple[str, ...]


def split_in_place(
    root: Path,
    others: Sequence[Path],
    out: Path,
    fraction: float,
    before: tuple[SkippedSamples, SkippedSamples] = ({}, {}),
) -> InPlaceSplit:
    """Split the dataset ``root`` as a repack to ``out`` with ``--scope training --shuffle 0`` would. Nothing is written.

    Args:
        others: Further training datasets. Training skips what they share with the held-out samples.
        fraction: The approximate fraction of the samples to hold out.
        before: The ``data`` and ``held_out`` of an earlier :class:`InPlaceSplit` that this one continues.

    Raises:
        UserError: If the dataset cannot be split.
    """
    table, rows = _read_training_samples(root)

    # Recover the earlier sides: a sample that only one reader skipped was on the other reader's side.
    training_skipped, validation_skipped = (
        np.asarray(pc.is_in(rows["clip_id"], _list_skipped_ids(skipped, table.record))) for skipped in before
    )
    known_sides = np.select(
        [validation_skipped & ~training_skipped, training_skipped & ~validation_skipped],
        [TRAINING_SIDE, HELD_OUT_SIDE],
        NO_SIDE,
    )
    split = split_people(root, table.record, rows, out, fraction, 0, known_sides)
    training_skips = _build_skip_list(table, rows.filter(split.side != TRAINING_SIDE))
    held_out_rows = rows.filter(split.side == HELD_OUT_SIDE)
    people_text = f", with {pluralize(split.groups, 'person', 'people', grouped=True)}" if split.by == "people" else ""
    notes = [f"held out of {root}: {len(held_out_rows):,} of {len(rows):,} samples{people_text}", *split.notes]

    # Give each further dataset a skip list, unless it is one that already has one. ``split.by`` is ``people`` unless
    # the samples show one person, in which case sources or the end of a video are held out.
    for other_root in others:
        if DatasetRecord.load(other_root).checksum not in training_skips:
            other_table, other_rows = _read_training_samples(other_root)
            shared_rows = other_rows.filter(
                _find_shared_rows(root, held_out_rows, other_root, other_rows, split.by == "people")
            )
            training_skips |= _build_skip_list(other_table, shared_rows)
            lost_text = pluralize(len(shared_rows), "sample", grouped=True)
            notes.append(
                f"excluded from {other_root}: {lost_text} whose footage, id or name matches the held-out set; faces "
                "were not compared"
            )
    return InPlaceSplit(
        training_skips, _build_skip_list(table, rows.filter(split.side != HELD_OUT_SIDE)), split, tuple(notes)
    )


def _read_training_samples(root: Path) -> tuple[SampleTable, pa.Table]:
    """Return a dataset's sample table, and the rows of the samples that training may use. Raise :class:`UserError` if
    there are none.
    """
    table = SampleTable(root, DatasetRecord.load_complete(root))
    rows = table.read([name for name in _SAMPLE_COLUMNS if name in table.schema.names])
    if not len(rows):
        raise UserError(f"{root} has no samples to train on; add more footage to it, or train without this dataset")
    return table, rows


def _list_skipped_ids(skipped: SkippedSamples, record: DatasetRecord) -> pa.Array:
    """Return the sample ids in ``skipped`` that belong to the dataset ``record``, or to an earlier state that it
    continues.
    """
    id_lists = (
        id_list for checksum in (record.checksum, *record.continues) for id_list in skipped.get(checksum, {}).values()
    )
    return pa.array(" ".join(id_lists).split(), pa.string())


def _build_skip_list(table: SampleTable, rows: pa.Table) -> SkippedSamples:
    """Return a skip list with the samples in ``rows``, and those that training leaves out anyway."""
    skipped_rows = pa.concat_tables(samples.select(["part", "clip_id"]) for samples in (table.read_left_out(), rows))
    return serialise_skipped(table.record.checksum, group_ids_by_part(skipped_rows))


def _find_shared_rows(
    root: Path, held_out_rows: pa.Table, other_root: Path, other_rows: pa.Table, by_people: bool
) -> NDArray[np.bool_]:
    """Return a mask of the samples of another dataset that share a source or copied footage with the held-out samples
    of ``root``.

    Args:
        by_people: Also mark the samples that share a person's id or name. Faces are not compared.
    """
    held_out_tracks = get_track_ids(held_out_rows).unique()
    other_tracks = get_track_ids(other_rows).unique()

    # ``order`` gives each signature's position among the held-out tracks followed by the other tracks. Passing it as
    # the source numbers lets all tracks be compared, and the mask keeps only pairs with one track from each dataset.
    # The larger position of a pair is then the other dataset's.
    with gathered([root, other_root], [held_out_tracks, other_tracks]) as (signatures, order):
        links = find_links(signatures, order, order < len(held_out_tracks))
    copied_tracks = other_tracks.take(
        np.array([max(order[link.a], order[link.b]) - len(held_out_tracks) for link in links], np.int64)
    )

    # Each pair is a column of the other samples, and the values of it that belong to the held-out side.
    pairs = [(get_track_ids(other_rows), copied_tracks), (name_sources(other_rows), name_sources(held_out_rows))]
    if by_people:
        person_columns = {"person_id", *OF_PEOPLE}.intersection(held_out_rows.column_names, other_rows.column_names)
        pairs += [
            (other_rows[name], held_out_rows[name].filter(pc.not_equal(held_out_rows[name], "")))
            for name in person_columns
        ]
    return np.asarray(
        np.any([np.asarray(pc.is_in(values, held_out_values)) for values, held_out_values in pairs], axis=0)
    )
