"""Keep the voices of held-out people out of training, for the splits whose samples are used with their audio.

The turns say when somebody else is heard in a sample, but not who. That may be anybody who is seen in the same video,
also at another time, because interviews cut between speaker and listener.
"""

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.audio.roles import LISTENING_COLUMN, MAX_LISTENING_S, OVERLAP_COLUMN, describe_other_voice
from faceloom.curation.audio.stored_turns import OTHER_VOICE, TURNS_MARGIN_S, StoredTurns
from faceloom.host.messages.plural import pluralize
from faceloom.record_types import Row
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.format.ledger_columns import TURNS_COLUMN
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE
from faceloom.splits.split import HoldOutSplit
from faceloom.splits.ties import name_original_sources

_PLACE_COLUMNS = ("clip_id", "part", "dataset", "source_key", "duplicate_of", "person")
_VOICE_COLUMNS = ("clip_id", "t0_s", "t1_s", TURNS_COLUMN, LISTENING_COLUMN, OVERLAP_COLUMN)


def exclude_held_out_voices(table: SampleTable, sample_ids: pa.ChunkedArray, split: HoldOutSplit) -> HoldOutSplit:
    """Return the split without the training samples that have another voice, in a video that shows a held-out person.

    Args:
        sample_ids: The samples to which the split's sides refer.
    """
    if split.by != "people":
        return split

    # All samples tell who is in a video, including those that a condition or a review has left out of the split.
    samples = table.read([name for name in _PLACE_COLUMNS if name in table.schema.names], "stored")
    is_held_out = pc.is_in(samples["clip_id"], sample_ids.filter(split.side == HELD_OUT_SIDE).combine_chunks())
    if "person" in samples.column_names:
        held_out_people = samples["person"].filter(is_held_out).drop_null().unique()
        is_held_out = pc.or_(is_held_out, pc.is_in(samples["person"], held_out_people))
    sources = name_original_sources(samples)
    suspects = samples.filter(pc.and_not(pc.is_in(sources, sources.filter(is_held_out).unique()), is_held_out))
    suspect_ids = suspects["clip_id"].combine_chunks()

    columns = [name for name in _VOICE_COLUMNS if name in table.schema.names]
    voices = table.read(columns, "stored", sorted(suspects["part"].unique().to_pylist()))
    rows = voices.filter(pc.is_in(voices["clip_id"], suspect_ids)).to_pylist()
    leaking_ids = pa.array([row["clip_id"] for row in rows if _has_other_voice(row)], pa.string())
    is_leaking = np.asarray(pc.is_in(sample_ids, leaking_ids)) & (split.side == TRAINING_SIDE)
    if not is_leaking.any():
        return split
    count_text = pluralize(int(is_leaking.sum()), "sample", grouped=True)
    note = f"excluded from both sets: {count_text} in which a held-out person may be heard"
    return replace(split, side=np.where(is_leaking, NO_SIDE, split.side), notes=(*split.notes, note))


def _has_other_voice(row: Row) -> bool:
    """Return whether more of another voice than a short "yes" is heard in a sample, or in a longer clip of it."""
    if (turns := StoredTurns.from_cell(row.get(TURNS_COLUMN))) is None:
        return describe_other_voice(row) is not None

    # With `window.longer_s`, the turns cover a longer window, all of which an export may extract.
    start_s = min(0.0, turns.turns[0].start_s + TURNS_MARGIN_S)
    duration_s = 0.0 if row["t1_s"] is None else row["t1_s"] - (row["t0_s"] or 0.0)
    end_s = max(duration_s, turns.turns[-1].end_s - TURNS_MARGIN_S)
    return turns.delay(-start_s).sum_duration_s(OTHER_VOICE, end_s - start_s) > MAX_LISTENING_S
