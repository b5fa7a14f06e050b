"""Find the samples of a mix whose footage also occurs in another of its members.

Samples of identical files are compared by their *place*, which is their video, time span and face box. Those of
different files are compared by their signatures. All masks are over the stored samples of a member's dataset.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags, Ints
from faceloom.arrow.id_index import is_among
from faceloom.duplicates.equal_files import mask_shared_places, read_places
from faceloom.shards.decisions import left_out
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.splits.sample_set import are_related
from faceloom.usable.comparison import Comparison

if TYPE_CHECKING:
    from faceloom.usable.samples import UsableSamples

_COPY_REASON = f"{left_out.COPY_REASON_PREFIX}a sample in another dataset of the mix"
_DROPPED_REASON = f"{_COPY_REASON}, which {left_out.DROPPED_REASON}"
_MIN_COPY_FRACTION = 0.5
"""A sample is needless if other members supply more than this fraction of it."""
_SHAPE_BASES = (1 << 40, 1 << 20, 1)
"""The factors that turn the frames, the height and the width of a clip into one number."""


class SharedSamples:
    """The footage that the members of a mix share.

    Args:
        members: The members of the mix. Each method sees what has been excluded from them so far.
        comparisons: The comparison of each pair of members that share footage, by their indices.
    """

    def __init__(self, members: Sequence["UsableSamples"], comparisons: Mapping[tuple[int, int], Comparison]) -> None:
        self._comparisons = {**comparisons, **{(b, a): shared.turned() for (a, b), shared in comparisons.items()}}
        self._members = {index: _Member(members[index]) for index in sorted({index for index, _ in self._comparisons})}

    def iter_dropped(self) -> Iterator[tuple[int, pa.Table]]:
        """Yield each member's index, with left-out rows for its samples that overlap one that another has dropped."""
        dropped = {index: member.mask_dropped() for index, member in self._members.items()}
        for index, member in self._members.items():
            is_barred = np.zeros(len(member.samples), bool)
            for other_index, comparison in self._iter_comparisons(index):
                if not (is_dropped := dropped[other_index]).any():
                    continue
                if comparison.shares_files:
                    is_barred |= mask_shared_places(member.places, self._members[other_index].places.filter(is_dropped))
                rows, other_rows, overlaps = (
                    np.asarray(comparison.pairs[name]) for name in ("row", "other_row", "overlaps")
                )
                is_barred[rows[overlaps & is_dropped[other_rows]]] = True
            yield index, left_out.make_left_out_rows(member.samples.filter(is_barred), _DROPPED_REASON)

    def iter_needless(self) -> Iterator[tuple[int, pa.Table]]:
        """Yield each member's index, with left-out rows for its samples that other members supply in the same shape.

        Of identical files, the first member that serves a place keeps it. Of other copies, the better one is kept.
        """
        served = {index: member.mask_served() for index, member in self._members.items()}
        first: dict[int, Flags] = {}
        for index, is_served in served.items():
            first[index] = is_served & ~self._mask_supplied_earlier(index, first)

        # A copy is needless only for better ones that stay. Each round settles the next worse version of the footage.
        kept = first
        while True:
            previous = kept
            kept = {index: is_first & ~self._mask_supplied_better(index, previous) for index, is_first in first.items()}
            if all(np.array_equal(kept[index], previous[index]) for index in kept):
                break
        for index, member in self._members.items():
            yield index, left_out.make_left_out_rows(member.samples.filter(served[index] & ~kept[index]), _COPY_REASON)

    def _mask_supplied_earlier(self, index: int, kept: Mapping[int, Flags]) -> Flags:
        """Return a mask of a member's samples whose place the kept samples of the earlier members supply."""
        member = self._members[index]
        is_supplied = np.zeros(len(member.samples), bool)
        earlier = [
            (self._members[other_index], kept[other_index])
            for other_index, comparison in self._iter_comparisons(index)
            if other_index < index and comparison.shares_files
        ]
        for shape in np.unique(member.shapes) if earlier else ():
            has_shape = member.shapes == shape
            places = pa.concat_tables(
                other.places.filter(is_kept & (other.shapes == shape)) for other, is_kept in earlier
            )
            is_supplied[has_shape] = mask_shared_places(member.places.filter(has_shape), places, _MIN_COPY_FRACTION)
        return is_supplied

    def _mask_supplied_better(self, index: int, kept: Mapping[int, Flags]) -> Flags:
        """Return a mask of a member's samples that the kept samples of other members show in better quality."""
        member = self._members[index]
        total_covered = np.zeros(len(member.samples))
        for other_index, comparison in self._iter_comparisons(index):
            # A build has already chosen among its own copies, or was told to keep them all.
            other = self._members[other_index]
            if len(comparison.pairs) and not are_related(member.table.record, other.table.record):
                rows, other_rows, covered = (
                    np.asarray(comparison.pairs[name]) for name in ("row", "other_row", "covered")
                )
                counts = kept[other_index][other_rows] & (member.shapes[rows] == other.shapes[other_rows])
                total_covered += np.bincount(rows, covered * counts, len(total_covered))
        return total_covered > _MIN_COPY_FRACTION

    def _iter_comparisons(self, index: int) -> Iterator[tuple[int, Comparison]]:
        """Yield the index of each member that shares footage with this one, with their comparison from its side."""
        return ((b, comparison) for (a, b), comparison in self._comparisons.items() if a == index)


class _Member:
    """A member of the mix that shares footage with another.

    Attributes:
        samples: The ``clip_id`` and ``part`` of the stored samples of its dataset.
    """

    def __init__(self, usable: "UsableSamples") -> None:
        self._usable = usable
        self.table = usable.table
        self.samples = self.table.read(["clip_id", "part"], "stored")

    @cached_property
    def places(self) -> pa.Table:
        """The place of each sample."""
        return read_places(self.table)

    @cached_property
    def shapes(self) -> Ints:
        """A number for the shape in which each sample is served, which is 0 for one that an export lacks."""
        if self._usable.export is None:
            return np.full(len(self.samples), np.dot((FRAMES, HEIGHT, WIDTH), _SHAPE_BASES))
        clips = self._usable.export.read_clips()
        clips = clips.take(pc.index_in(self.samples["clip_id"], clips["clip_id"]))
        sizes = np.column_stack([clips[name].fill_null(0) for name in ("frames", "height", "width")])
        return np.asarray(sizes @ _SHAPE_BASES, np.int64)

    def mask(self, clip_ids: pa.Array | pa.ChunkedArray) -> Flags:
        """Return a mask of the samples with the given ids."""
        return np.asarray(is_among(self.samples["clip_id"], clip_ids), bool)

    def mask_dropped(self) -> Flags:
        """Return a mask of the samples that were dropped in review, and of their worse copies."""
        barred = self.table.read_left_out("not_dropped")
        return self.mask(barred["clip_id"].filter(pc.ends_with(barred["reason"], left_out.DROPPED_REASON)))

    def mask_served(self) -> Flags:
        """Return a mask of the samples that the member would serve for training."""
        if self._usable.export is None:
            return ~self.mask(self.table.read_left_out()["clip_id"])
        return (self.shapes > 0) & ~self.mask(self._usable.excluded_by_others)
