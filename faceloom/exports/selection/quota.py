"""Select an export's clips under the caps (``--max-per-person``, ``--max-per-source``) and ``--take``, and keep that
selection stable.

The same options would select other clips once footage is added or taken down, or once copies (near-duplicates) are
found. So the selection is stored in ``chosen.parquet`` before the first clip is extracted. Later runs follow these rules:

- A selected clip stays selected. Apart from the cases below, only blocks that are new to the export can add clips.
- The samples that were *unwanted* at the time, such as those of other people, are stored too. If selected clips become
  unwanted later, other clips take their place. If unwanted ones become wanted again, all clips are selected afresh,
  because there would otherwise be no room for them.
- A clip that a reviewer drops keeps its place in the selection. No other clip replaces it, and restoring it does not
  start a fresh selection, since the reviewer has seen the clips as they are.
- A clip that was dropped before the selection may take any remaining room once it is restored. So may a clip that comes
  to match ``--where``.
- A clip that a reviewer has trimmed by hand is selected regardless of the limits.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.array_types import Flags
from faceloom.curation.selection.clip_lengths import TIMESTAMP_ERROR_S
from faceloom.errors import UserError
from faceloom.exports.outcomes import read_outcome_fragments
from faceloom.exports.states import UNCHOSEN_MESSAGE
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import get_always_left_out_ids
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.decisions.trims import find_retrimmed_sample_ids, read_trimmed_samples
from faceloom.shards.query.composition import describe_selection
from faceloom.shards.query.quota import choose_samples
from faceloom.shards.query.selection import SampleQuota
from faceloom.shards.query.traits import SampleTraits, mask_matching_samples, read_traits
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.whole_files import parquet_source, write_table

CHOICE_NAME = "chosen.parquet"
"""The file in the export that stores the selection."""


@dataclass(frozen=True)
class ExportClipChoice:
    """The selection of an export's clips.

    Attributes:
        blocks: The ids of the selected clips, for each block of the dataset.
        notes: Lines that describe the selection to the user.
        unwanted: The ids of the samples that were unwanted when the selection was made.
        dropped: The ids of the unselected samples that were dropped or did not match ``--where``. They may be added
            later.
    """

    blocks: tuple[frozenset[str], ...]
    notes: tuple[str, ...]
    unwanted: tuple[str, ...] = ()
    dropped: tuple[str, ...] = ()

    def save(self, out: Path) -> None:
        """Write the selection into the export atomically.

        The column ``chosen`` is true for selected clips, false for unwanted ones and null for dropped ones. It is
        omitted if all would be true. The metadata key ``parts`` holds the number of blocks from which the selection was
        made.
        """
        chosen_ids = [clip_id for block_clip_ids in self.blocks for clip_id in sorted(block_clip_ids)]
        columns = {"clip_id": pa.array([*chosen_ids, *self.unwanted, *self.dropped], pa.string())}
        if self.unwanted or self.dropped:
            columns["chosen"] = pa.array(
                [True] * len(chosen_ids) + [False] * len(self.unwanted) + [None] * len(self.dropped), pa.bool_()
            )
        write_table(out / CHOICE_NAME, pa.table(columns, metadata={"parts": str(len(self.blocks))}))


@dataclass(frozen=True)
class _EarlierChoice:
    """The stored selection of earlier runs, as masks over the dataset's present samples.

    Attributes:
        num_blocks: The number of blocks that it was made from, or 0 if none is stored.
        was_dropped: The unselected samples that were dropped or did not match ``--where``.
    """

    num_blocks: int
    was_chosen: Flags
    was_unwanted: Flags
    was_dropped: Flags


def select_export_clips(
    dataset: Path,
    base: DatasetRecord,
    out: Path,
    selection: SampleQuota,
    where: str | None,
    seconds: Sequence[float],
    committed_blocks: Collection[int],
    *,
    is_saved: bool = False,
) -> ExportClipChoice:
    """Select the clips for an export, keeping the selection of earlier runs as the module's rules describe.

    Args:
        base: The dataset's record.
        out: The export's folder.
        selection: The caps and ``--take``.
        where: The SQL condition of ``--where``, if any.
        seconds: The durations that a clip may have, in ascending order. Each clip counts with the longest that fits
            into its sample.
        committed_blocks: The blocks that have already been extracted.
        is_saved: Whether the export has stored the condition, which may then name people who have left the dataset.

    Raises:
        UserError: If ``where`` is invalid, or matches nothing while no block is committed; if the dataset has no
            sample, or a limit is too small for any; if the stored selection cannot be read; or if none is stored and
            the committed blocks hold other clips. The result may be empty, for example if all samples are dropped.
    """
    # ``traits`` has the id, duration, person and source of each sample. All masks below are over its rows.
    traits = _use_clip_durations(read_traits(dataset, base), seconds)
    table = SampleTable(dataset, base)
    is_matching = mask_matching_samples(table, traits, where, may_be_none=bool(committed_blocks), is_saved=is_saved)
    ids_by_block = [
        rows["clip_id"].combine_chunks() for rows in LedgerTable(dataset, range(base.manifest.blocks)).iter_samples()
    ]
    earlier = _read_earlier_choice(out, traits)

    # Find what is unwanted now. ``left_out`` lists the samples that exports omit. Those that are dropped, replaced by a
    # newer version or of an unchosen person are *always* left out, whereas a worse copy is left out only while better
    # samples stand in for it. A drop does not change whether a sample counts as unwanted. If a reviewer's trim has
    # replaced a selected sample, its successor inherits the selection.
    left_out = table.read_left_out()
    is_dropped = traits.mask_samples(table.sources.dropped["clip_id"])
    is_always_left_out = traits.mask_samples(get_always_left_out_ids(left_out))
    is_unwanted = (is_always_left_out & ~is_dropped) | (is_dropped & earlier.was_unwanted)
    is_allowed = is_matching & ~is_unwanted
    is_available = is_allowed & ~is_dropped
    had_place = earlier.was_chosen | _mask_successors(dataset, traits, earlier.was_chosen & is_unwanted)

    # Determine the clips that are selected in any case, and the candidates for the remaining room. All available
    # samples are candidates if the selection starts afresh, or if a selected clip is no longer allowed. Otherwise only
    # those in new blocks are, and those that were dropped or did not match ``--where`` last time.
    starts_afresh = not earlier.num_blocks or np.any(earlier.was_unwanted & is_allowed)
    is_candidate = is_available.copy()
    if not starts_afresh and not np.any(had_place & ~is_allowed):
        in_new_block = traits.mask_samples(pa.chunked_array(ids_by_block[earlier.num_blocks :], pa.string()))
        is_candidate &= in_new_block | earlier.was_dropped
    stays_chosen = np.zeros(len(traits), bool) if starts_afresh else had_place & is_allowed
    is_trimmed_by_hand = traits.mask_samples(read_trimmed_samples(dataset, ReplacedRows(dataset, base))["clip_id"])
    stays_chosen |= is_available & is_trimmed_by_hand
    # A worse copy of other footage would use up some of the quota.
    is_candidate &= ~traits.mask_samples(left_out["clip_id"])

    # Select the clips. ``choose_samples`` raises "the dataset has no samples" if it has nothing to choose from. That is
    # true only in a first selection in which no sample is unwanted or dropped, so in the other cases it is not called
    # without candidates.
    is_taken = (
        choose_samples(traits, selection, is_candidate, stays_chosen)
        if is_candidate.any() or not (earlier.num_blocks or (is_unwanted | is_dropped).any())
        else stays_chosen
    )
    chosen_ids = frozenset(traits.clip_id.filter(is_taken).to_pylist())
    blocks = tuple(chosen_ids.intersection(block_ids.to_pylist()) for block_ids in ids_by_block)

    # If clips were already extracted but no selection is stored, as after the file was deleted, the new one must agree with
    # them.
    if not earlier.num_blocks and any(
        previous_ids != blocks[block] for block, previous_ids in read_previous_choice(out, committed_blocks).items()
    ):
        raise UserError(
            f"{selection} now selects different samples from those already exported to {out}; choose another --out"
        )

    notes = describe_selection(traits, selection, is_available, is_taken & ~is_dropped)

    # Keep only the first line, which says how much is selected.
    if not starts_afresh:
        # The caps need not be the reason for a shortfall, because clips that were taken down are not replaced.
        notes = (
            notes[0],
            (
                "note: the samples selected in earlier runs stay selected; to select from scratch, export to another "
                "folder"
            ),
        )

    # Remember the unselected samples that are dropped or fail ``--where``, so that a later run may add them.
    is_waiting = (is_dropped | ~is_allowed) & ~is_unwanted & ~is_taken
    unwanted_ids, waiting_ids = (tuple(traits.clip_id.filter(mask).to_pylist()) for mask in (is_unwanted, is_waiting))
    return ExportClipChoice(blocks, notes, unwanted_ids, waiting_ids)


def _use_clip_durations(traits: SampleTraits, seconds: Sequence[float]) -> SampleTraits:
    """Return the traits with each sample's duration replaced by that of the longest clip that fits into it.

    Args:
        seconds: The durations that a clip may have, in ascending order. The first is used if none fits.
    """
    # The tolerance keeps an error in the timestamps from ruling out a length that just fits.
    num_fitting_lengths = np.searchsorted(seconds, traits.seconds + TIMESTAMP_ERROR_S, "right")
    return replace(traits, seconds=np.array(seconds)[np.maximum(num_fitting_lengths - 1, 0)])


def _read_earlier_choice(out: Path, traits: SampleTraits) -> _EarlierChoice:
    """Read what earlier runs selected, and what was unwanted or dropped then. Without a stored selection, nothing was.

    Raises:
        UserError: If the stored selection is damaged or cannot be read.
    """
    stored_choice, num_stored_blocks = _read_stored_choice(out) or (pa.table({"clip_id": pa.array([], pa.string())}), 0)
    was_unwanted = was_dropped = np.zeros(len(traits), bool)
    if "chosen" in stored_choice.column_names:
        was_unwanted = traits.mask_samples(stored_choice["clip_id"].filter(pc.invert(stored_choice["chosen"])))
        was_dropped = traits.mask_samples(stored_choice["clip_id"].filter(pc.is_null(stored_choice["chosen"])))
    was_chosen = traits.mask_samples(stored_choice["clip_id"]) & ~was_unwanted & ~was_dropped
    return _EarlierChoice(num_stored_blocks, was_chosen, was_unwanted, was_dropped)


def _mask_successors(dataset: Path, traits: SampleTraits, samples: Flags) -> Flags:
    """Return a mask of the samples that have replaced those in the mask ``samples`` because of a reviewer's trim."""
    successor_ids = find_retrimmed_sample_ids(dataset, traits.clip_id.filter(samples).to_pylist())
    return traits.mask_samples(pa.array(successor_ids, pa.string()))


def read_previous_choice(out: Path, blocks: Collection[int]) -> dict[int, frozenset[str]]:
    """Return the ids of the clips that were selected when each of these committed blocks was last updated, from the
    export's outcomes.

    A clip that has files but is no longer selected keeps its row, with ``UNCHOSEN_MESSAGE``.
    """
    return {
        block: frozenset(
            rows["clip_id"].filter(pc.not_equal(rows["message"].fill_null(""), UNCHOSEN_MESSAGE)).to_pylist()
        )
        for block, rows in read_outcome_fragments(out, blocks, ["clip_id", "message"])
    }


def forget_taken_down(dataset: Path, out: Path) -> None:
    """Remove from the export's stored selection, if it has one, the clips that were taken down or are otherwise gone."""
    if (stored_choice := _read_stored_choice(out)) is None:
        return
    stored_clips = stored_choice[0]
    taken_down = read_takedown_keys(dataset)
    remaining_ids = [rows["clip_id"].combine_chunks() for rows in LedgerTable(dataset).iter_samples((), taken_down)]
    write_table(
        out / CHOICE_NAME,
        stored_clips.filter(pc.is_in(stored_clips["clip_id"], pa.chunked_array(remaining_ids, pa.string()))),
    )


def _read_stored_choice(out: Path) -> tuple[pa.Table, int] | None:
    """Return the table of the stored selection and the number of blocks that it was made from, or None if there is none.

    Raises:
        UserError: If the file is damaged or cannot be read.
    """
    path = out / CHOICE_NAME
    try:
        table = pq.read_table(parquet_source(path), page_checksum_verification=True)
        return table.select(["clip_id", *{"chosen"}.intersection(table.column_names)]), int(
            (table.schema.metadata or {})[b"parts"]
        )
    except FileNotFoundError:
        return None
    except (pa.ArrowException, OSError, KeyError, ValueError) as error:
        reason = (str(error).splitlines() or [type(error).__name__])[0]
        raise UserError(f"{path} cannot be read ({reason}); delete it and run the same command again") from None
