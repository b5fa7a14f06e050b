"""Turn the results of a search for copies into the rows of ``copies.parquet``, family by family.

Tracks form a *family* if they are connected by alignments, or adjoin where a long source was split into segments. All
tracks of a source that repeats itself are also in one family. Each family is evaluated independently, and is evaluated
again only if it gets a new track or has a replaced one. That saving applies to large datasets, whose search remembers
its result. A small one is evaluated as a whole.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.duplicates.choice import iter_copy_rows
from faceloom.duplicates.components import label_components
from faceloom.duplicates.copies import Alignment
from faceloom.duplicates.recurrences import leave_out_repeats
from faceloom.duplicates.search import MAX_TASKS, CopySearch
from faceloom.duplicates.tracks import factorize_sources, join_signatures, parse_tracks
from faceloom.shards.side_tables.signatures import LOOKS_PER_S
from faceloom.shards.side_tables.worse_copies import SCHEMA, get_base_checksum

_TRACKS_PER_TASK = 2048
"""The approximate number of tracks that one task evaluates. It is raised if there would otherwise be too many tasks."""


def update_copy_rows(search: CopySearch, previous_rows: pa.Table) -> pa.Table:
    """Search for copies, and return the new table. The previous rows of unchanged families are reused if they are still
    valid.
    """
    result = search.find()
    if not len(result.alignments):
        return SCHEMA.empty_table()

    # An earlier search has covered the first `num_searched` tracks, when the dataset had the checksum `result.base`.
    # The previous rows can be reused only if they were made for that same state.
    num_known_tracks = result.num_searched if result.base and result.base == get_base_checksum(previous_rows) else 0
    # Only sources with an alignment can have families. `pairs` holds the aligned tracks as indices into `tracks`.
    sources = search.tracks["source"]
    track_numbers = np.flatnonzero(pc.is_in(sources, sources.take(result.alignments[:, :2].ravel())))
    tracks = search.tracks.take(track_numbers)
    pairs = track_numbers.searchsorted(result.alignments[:, :2])
    family = _find_families(tracks, pairs)
    is_replaced = tracks["replaced"].to_numpy()

    # Evaluate the families that have a new or a replaced track, and at least one alignment.
    needs_update = np.isin(family, family[(track_numbers >= num_known_tracks) | is_replaced]) & np.isin(
        family, family[pairs]
    )

    # Distribute the changed families over tasks, without splitting any family.
    tables = [SCHEMA.empty_table()]
    if needs_update.any():
        task = np.full(len(family), -1)
        task_size = max(_TRACKS_PER_TASK, int(needs_update.sum()) // MAX_TASKS + 1)
        task[needs_update] = np.bincount(family[needs_update]).cumsum()[family[needs_update]] // task_size
        requested_tracks = pa.table({"number": track_numbers, "replaced": is_replaced, "task": task})
        task_of_pair = task[pairs[:, 0]]
        alignments = {
            task_number: result.alignments[task_of_pair == task_number]
            for task_number in np.unique(task[needs_update]).tolist()
        }
        tables += search.map_tracks(_evaluate_families, requested_tracks.filter(needs_update), alignments)
    if num_known_tracks:
        tables.append(
            previous_rows.filter(pc.invert(pc.is_in(previous_rows["track"], pa.concat_tables(tables)["track"])))
        )
    return _merge_copy_tables(tables)


def _find_families(tracks: pa.Table, pairs: Ints) -> Ints:
    """Return a family number for each track.

    A sample may reach into the next segment of a better source, so a track that adjoins an aligned one joins its family.

    Args:
        tracks: Rows with hashes of the ``source`` and the ``clip`` (its manifest entry), the length in ``looks``, and
            ``start_s``, the start in the source, which is NaN if it is unknown.
        pairs: The indices of aligned tracks, ``[M, 2]``. A track that is paired with itself marks a source that repeats
            itself.
    """
    start_s = tracks["start_s"].to_numpy()
    entries = tracks["clip"].to_numpy()

    # Put the source into the high bits and the time in looks into the low bits. One binary search then finds the tracks
    # of the same source that start within one look of each track's end.
    timed_rows = np.flatnonzero(~np.isnan(start_s))
    starts = (factorize(tracks["source"])[timed_rows] << 32) + np.round(start_s[timed_rows] * LOOKS_PER_S).astype(
        np.int64
    )
    ends = starts + tracks["looks"].to_numpy()[timed_rows]
    order = np.argsort(starts)
    first, stop = starts[order].searchsorted([ends - 1, ends + 2])

    edges = [pairs]
    is_aligned = np.isin(np.arange(len(tracks)), pairs)
    sources = factorize(tracks["source"])

    # Link all tracks of a source that repeats itself to its first track.
    recurring_rows = np.flatnonzero(np.isin(sources, sources[pairs[pairs[:, 0] == pairs[:, 1], 0]]))
    edges.append(np.column_stack([recurring_rows, np.unique(sources, return_index=True)[1][sources[recurring_rows]]]))

    # Link each track to its first, second, ... successor, if that is in another segment and one of the two is aligned.
    for step in range((stop - first).max(initial=0)):
        has_neighbour = first + step < stop
        a = timed_rows[has_neighbour]
        b = timed_rows[order[first[has_neighbour] + step]]
        edges.append(np.column_stack([a, b])[(entries[a] != entries[b]) & (is_aligned[a] | is_aligned[b])])
    a, b = np.concatenate(edges).T
    return label_components(a, b, len(tracks))


def _evaluate_families(tracks: pa.Table, global_alignments: Ints) -> pa.Table:
    """Return the rows of ``copies.parquet`` for some whole families.

    Args:
        tracks: The families' tracks, with their signatures and the columns ``number`` and ``replaced``.
        global_alignments: The alignments among them, ``[N, 4]``, which refer to tracks by their ``number``. The columns
            are the two tracks, whether one is mirrored, and the offset in looks.
    """
    local_alignments = np.column_stack(
        [tracks["number"].to_numpy().searchsorted(global_alignments[:, :2]), global_alignments[:, 2:]]
    )
    alignments = [
        Alignment(a, b, bool(mirrored), offset) for a, b, mirrored, offset in local_alignments.tolist() if a != b
    ]
    replaced_rows = set(np.flatnonzero(tracks["replaced"]).tolist())
    parsed_tracks = dict(enumerate(parse_tracks(tracks)))
    rows = list(iter_copy_rows(join_signatures(tracks), alignments, parsed_tracks, replaced_rows)) if alignments else []

    # A track that is aligned with itself marks a source with loops or replays. Leave out the repeats within such
    # sources too.
    if len(recurring_rows := local_alignments[local_alignments[:, 0] == local_alignments[:, 1], 0]):
        sources = factorize_sources(tracks)
        rows = leave_out_repeats(tracks.filter(np.isin(sources, sources[recurring_rows])), rows)
    return pa.Table.from_pylist(rows, SCHEMA)


def _merge_copy_tables(tables: list[pa.Table]) -> pa.Table:
    """Concatenate tables of copy rows that each have their own numbering of ``footage``, and sort the result by sample
    id.

    The footage is numbered again, in the order of the track ids.
    """
    # Interleave the tables' numbers, so that no two tables share one.
    footage = np.concatenate(
        [table["footage"].to_numpy() * len(tables) + table_index for table_index, table in enumerate(tables)]
    )
    copies = pa.concat_tables(tables)
    order = pc.sort_indices(copies["track"]).to_numpy()
    footage[order] = factorize(pa.array(footage[order]))
    copies = copies.set_column(SCHEMA.get_field_index("footage"), SCHEMA.field("footage"), [footage])
    return copies.sort_by("clip_id").combine_chunks()
