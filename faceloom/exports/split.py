"""Divide an export's clips between training and validation, for ``--hold-out-people``.

The people are split as for a repack or a training run (``faceloom/splits/``), and the dataset remembers their sides.
The export records each clip's side in the column ``side`` of its fragments, from which its lists and tars are written.
A clip without a side is in none of them.

In this module's tables, as in the dataset's, the column ``part`` holds the number of a sample's block.
"""

from collections.abc import Collection, Iterator
from functools import cached_property, partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.curation.audio.other_voices import find_other_voices
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.exports.outcomes import SIDE_COLUMN, committed_blocks, read_outcome_fragments
from faceloom.exports.record import ExportRecord
from faceloom.exports.references.samples import ChosenClipsByBlock, is_among, is_chosen
from faceloom.exports.selection.audio_rules import find_unfit_audio
from faceloom.exports.states import ExportSide
from faceloom.exports.targets.target import Target
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.left_out import filter_still_left_out, get_always_left_out_ids
from faceloom.shards.decisions.trims import find_renamed_samples
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE
from faceloom.splits.people_needed import MAX_HELD_OUT_FRACTION
from faceloom.splits.sample_set import SampleSet
from faceloom.splits.split import HoldOutSplit, split_people
from faceloom.splits.voices import exclude_held_out_voices

_SIDE_NAMES = {TRAINING_SIDE: ExportSide.TRAINING, HELD_OUT_SIDE: ExportSide.VALIDATION}
_SCHEMA = pa.schema({"clip_id": pa.string(), "part": pa.int32(), "side": pa.int8()})


class ExportSplit:
    """The side of each sample that an export may contain.

    Args:
        rows: The ``clip_id``, ``part`` and ``side`` of each sample. Sides are those of
            :mod:`faceloom.splits.held_out_groups`.
        people: The split that the dataset is to remember, or None if there are no samples.
        usable_sides: The sides that have a sample which the trainer can use.
    """

    def __init__(self, rows: pa.Table, people: HoldOutSplit | None, usable_sides: Collection[int] = ()) -> None:
        self._usable_sides = usable_sides
        self._rows = rows.combine_chunks().sort_by("part")
        self._blocks = np.asarray(self._rows["part"], np.int64)
        self._people = people

    @cached_property
    def held_out_ids(self) -> frozenset[str]:
        """The ids of the samples for validation."""
        return frozenset(self._rows.filter(pc.field("side") == HELD_OUT_SIDE)["clip_id"].to_pylist())

    @cached_property
    def excluded(self) -> pa.Table:
        """The ``clip_id`` and ``part`` of the samples that neither side gets, because they are too close to held-out ones."""
        return self._rows.filter(pc.field("side") == NO_SIDE).select(["clip_id", "part"])

    def get_block_sides(self, block: int) -> dict[str, ExportSide]:
        """Return the side of each of a block's samples that has one, by id."""
        start, stop = self._blocks.searchsorted([block, block + 1])
        rows = self._rows[start:stop]
        pairs = zip(rows["clip_id"].to_pylist(), rows["side"].to_pylist(), strict=True)
        return {clip_id: _SIDE_NAMES[side] for clip_id, side in pairs if side != NO_SIDE}

    def look_up(self, clip_ids: pa.ChunkedArray) -> NDArray[np.int64]:
        """Return the side of each sample, with ``NO_SIDE`` for those that the export may not contain."""
        return _look_up_sides(clip_ids, self._rows)

    def can_be_reference(self, reference_id: str, clip_id: str) -> bool:
        """Return whether a sample is on the side of a clip, so that it may provide that clip's reference image or voice."""
        is_same_side = (reference_id in self.held_out_ids) == (clip_id in self.held_out_ids)
        return is_same_side and reference_id not in self._excluded_ids

    def update_record(self, record: ExportRecord) -> ExportRecord:
        """Return the record with the kind of split that was made, which later updates continue."""
        return record.model_copy(update={"held_out_by": self._people.by}) if self._people else record

    def refuse_empty_side(self, dataset: Path) -> None:
        """Raise :class:`UserError` if there are samples, but one side has none that the trainer can use."""
        if self._people is None or (side := self._find_empty_side()) is None:
            return
        cause = (
            f"the samples of {dataset} show only one person, and there is too little footage to split; add another "
            "video, or remove the option"
            if self._people.by == "stretches"
            else f"no sample that this trainer can use is left for {side}, because too few people have one, or because "
            f"people keep their sides from an earlier split of {dataset} with this fraction; pass another fraction to "
            "make a new split, add footage of other people, or remove the option"
        )
        raise UserError(f"--hold-out-people: {cause}")

    def store(self, dataset: Path) -> list[str]:
        """Save the sides in the dataset, and return the notes on the split for the user."""
        if self._people is None:
            return []
        notes = [*self._people.notes, *self._people.store(dataset, "export")]
        if side := self._find_empty_side():
            notes.append(
                f"note: no sample is left for {side}, because people keep their sides; add footage of other people, or "
                f"make a new export with another --hold-out-people fraction"
            )
        return notes

    @cached_property
    def _excluded_ids(self) -> frozenset[str]:
        """The ids of the samples that neither side gets."""
        return frozenset(self.excluded["clip_id"].to_pylist())

    def _find_empty_side(self) -> ExportSide | None:
        """Return a side that has no usable samples, or None if both have some."""
        return next((name for side, name in _SIDE_NAMES.items() if side not in self._usable_sides), None)


def resolve_held_out_fraction(fraction: float | None, trainer: str, target: Target) -> float | None:
    """Validate a value of ``--hold-out-people``, and return it as a record stores it, which is None for 0.

    Raises:
        UserError: If it is out of range, or if the trainer would see the held-out people anyway.
    """
    if fraction is None or fraction == 0:
        return None
    if not isinstance(fraction, int | float) or not 0 < fraction <= MAX_HELD_OUT_FRACTION:
        raise UserError(f"--hold-out-people {fraction}: pass a fraction from 0 to {MAX_HELD_OUT_FRACTION}, such as 0.1")
    if target.paired:
        raise UserError(
            f"--hold-out-people: {trainer} also trains on the driving videos of --pairs, which may show a held-out "
            "person; remove the option"
        )
    if not (target.packed or target.loader.lists or target.trainer.bucket_lists):
        raise UserError(
            f"--hold-out-people: --for {trainer} has no list of clips, so the trainer would read the whole folder, with "
            "the held-out people; use --for webdataset or a trainer that reads a list, or build without the option and "
            f"export the two datasets of: faceloom shards repack BUILD --out NEW --hold-out-people {fraction:g}"
        )
    return float(fraction)


def split_export(dataset: Path, out: Path, record: ExportRecord, chosen: ChosenClipsByBlock) -> ExportSplit | None:
    """Assign a side to each sample that the export ``out`` may contain, or return None if it holds nobody out.

    Nothing is written. People keep their earlier sides, even if that leaves a side empty.

    Args:
        chosen: The ids of the clips that the export's condition and selection include, or None for all.

    Raises:
        UserError: If the dataset's people are not known, or a table is damaged.
    """
    if record.hold_out_people is None:
        return None
    samples = SampleSet.from_dataset(dataset, "stored")
    table = samples.table
    left_out = table.read_left_out()
    is_wanted = is_chosen(samples.rows, chosen, get_always_left_out_ids(left_out))
    if not is_wanted.any():
        return ExportSplit(_SCHEMA.empty_table(), None)

    # A reviewer's trim may have given a sample a new id, while the export keeps the clip under the old one. The split is
    # made over the new ids, so copy each recorded side from the old id to the new one here, and copy the result back at
    # the end.
    sample_ids = samples.rows["clip_id"]
    twins = find_renamed_samples(dataset, table.sources.replaced)
    old_twins = pa.Table.from_pylist([old_sample for old_sample, _ in twins], _SCHEMA)
    new_twins = pa.Table.from_pylist([new_sample for _, new_sample in twins], _SCHEMA)
    recorded = pa.concat_tables([_SCHEMA.empty_table(), *_iter_recorded_sides(out, table.record.manifest.blocks)])
    recorded = pa.concat_tables([recorded, _with_sides(new_twins, _look_up_sides(old_twins["clip_id"], recorded))])
    known_sides = _look_up_sides(sample_ids, recorded)

    # A worse copy needs a side, because it is exported if the better clip fails. But it counts towards the fraction
    # only if that clip is not wanted.
    better_ids = left_out["instead"].combine_chunks().flatten()
    unwanted_better_ids = better_ids.filter(~is_among(better_ids, sample_ids.filter(is_wanted)))
    is_counted = is_wanted & ~is_among(sample_ids, filter_still_left_out(left_out, unwanted_better_ids)["clip_id"])

    # A held-out sample that a reviewer has dropped may come back. So it takes part in the split, which keeps the people
    # who look like its person out of training.
    is_in_split = is_wanted | ((known_sides == HELD_OUT_SIDE) & is_among(sample_ids, table.sources.dropped["clip_id"]))
    rows = samples.rows.filter(is_in_split)
    split = partial(
        split_people,
        dataset,
        table.record,
        rows,
        out,
        record.hold_out_people,
        0,
        known_sides[is_in_split],
        keep_sides=True,
    )

    # Only the samples that will become clips count, so that nobody is held out who has none. But all samples decide
    # whether whole people are held out, because the dataset's other splits share the sides.
    is_usable = is_counted & ~is_among(sample_ids, _find_unusable_ids(table, record))
    by = record.held_out_by
    if not is_usable.any():
        is_usable = is_counted
    elif by is None and (is_usable != is_counted).any() and split(is_counted=is_counted[is_in_split]).by == "people":
        by = "people"
    people = split(is_counted=is_usable[is_in_split], earlier_by=by)
    if record.target.carries_audio:
        people = exclude_held_out_voices(table, rows["clip_id"], people)

    sides = _with_sides(rows, people.side).filter(is_wanted[is_in_split])
    twin_sides = _with_sides(old_twins, _look_up_sides(new_twins["clip_id"], sides))
    usable_sides = np.unique(people.side[is_usable[is_in_split]]).tolist()
    return ExportSplit(pa.concat_tables([sides, twin_sides.filter(pc.field("side") != NO_SIDE)]), people, usable_sides)


def _find_unusable_ids(table: SampleTable, record: ExportRecord) -> pa.Array:
    """Return the ids of the samples that the ledger shows to be too short for the trainer, or to have unfit audio.

    A sample may also turn out to be unfit when its clip is extracted, for example because its face is too small.
    """
    config = recorded_config(table.record.config)
    target = record.target
    ids: list[str] = []

    # With `window.longer_s`, a clip may outlast its sample, and the ledger does not say by how much.
    if not config.window.longer_s:
        times = table.read(["clip_id", "t0_s", "t1_s"], "stored")
        min_duration_s = (record.lengths[0] - 1) / target.fps
        ids += times.filter(pc.field("t1_s") - pc.field("t0_s") < min_duration_s)["clip_id"].to_pylist()

    # With --silent-share, the rules for audio do not apply to every sample.
    for block in range(table.record.manifest.blocks) if target.uses_audio and not record.silent_share else ():
        ids += find_unfit_audio(table.root, block, config)
        if not record.other_voices:
            ids += find_other_voices(table.root, block)
    return pa.array(ids, pa.string())


def _iter_recorded_sides(out: Path, num_blocks: int) -> Iterator[pa.Table]:
    """Yield the sides that the export's outcomes record, as tables of :data:`_SCHEMA`."""
    for block, rows in read_outcome_fragments(out, committed_blocks(out, num_blocks), ["clip_id", SIDE_COLUMN]):
        for side, name in _SIDE_NAMES.items() if SIDE_COLUMN in rows.column_names else ():
            clip_ids = rows["clip_id"].filter(pc.equal(rows[SIDE_COLUMN], name))
            yield pa.table([clip_ids, np.full(len(clip_ids), block), np.full(len(clip_ids), side)], schema=_SCHEMA)


def _with_sides(samples: pa.Table, sides: NDArray[np.int64]) -> pa.Table:
    """Return a table of :data:`_SCHEMA` with the ids and blocks of the samples, and these sides."""
    return pa.table([samples["clip_id"], samples["part"], sides], schema=_SCHEMA)


def _look_up_sides(clip_ids: pa.ChunkedArray, sides: pa.Table) -> NDArray[np.int64]:
    """Return the side of each id in a table of :data:`_SCHEMA`, or ``NO_SIDE`` if it has no row."""
    positions = pc.index_in(clip_ids, sides["clip_id"].combine_chunks())
    return np.asarray(sides["side"].take(positions).fill_null(NO_SIDE), np.int64)
