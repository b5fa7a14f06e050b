"""Brings ``copies.parquet`` up to date.

Tracks that copies and seams connect are a family, and so are those of a source that repeats itself. Each family is decided by
itself, and again only if it gets a new track, or has a replaced one.
"""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import scipy

from faceloom._arrow.codes import factorize
from faceloom.managing._copies.choice import iter_copy_rows
from faceloom.managing._copies.copies import Alignment, Ints
from faceloom.managing._copies.recurrences import leave_out_repeats
from faceloom.managing._copies.search import MAX_TASKS, CopySearch
from faceloom.managing._copies.tracks import factorize_sources, join_signatures, parse_tracks
from faceloom.shards._format.inventory import LostFile
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.signatures import LOOKS_PER_S
from faceloom.shards._side_tables.worse_copies import SCHEMA, get_base_checksum, read_copies, write_copies
from faceloom.shards.dataset import DatasetRecord

_IN_TASK = 2048
"""A task decides about so many tracks, or more if there would be too many tasks."""


def choose_best_copies(root: Path, command: str) -> pa.Table:
    """Bring ``copies.parquet`` of the complete dataset ``root`` up to date, as ``command``, and return it.

    Nothing is searched unless the dataset has ``copies.keep=best``. A repacked one keeps what it has got from its original.
    Raises :class:`UserError` if the dataset is damaged or in use.
    """
    record = DatasetRecord.load_complete(root)
    try:
        copies = read_copies(root)
    except LostFile:
        if record.repacked:
            raise
        copies = SCHEMA.empty_table()
    if (
        record.config.get("copies", {}).get("keep") != "best"
        or record.repacked
        or get_base_checksum(copies) == record.checksum
    ):
        return copies
    with lease_for_writing(root, command, command):
        record = DatasetRecord.load_complete(root)
        if any(each.cause in ("rows", "labels") for each in record.history[-1:]):  # old tracks may count again
            copies = SCHEMA.empty_table()
        copies = _update(CopySearch(root, record), copies)
        write_copies(root, copies, record.checksum)
    return copies


def _update(search: CopySearch, before: pa.Table) -> pa.Table:
    found = search.find()
    if not len(found.alignments):
        return SCHEMA.empty_table()
    known = found.known if found.base and found.base == get_base_checksum(before) else 0
    # Only the sources with an alignment can have families.
    sources = search.tracks["source"]
    numbers = np.flatnonzero(pc.is_in(sources, sources.take(found.alignments[:, :2].ravel())))
    tracks = search.tracks.take(numbers)
    pairs = numbers.searchsorted(found.alignments[:, :2])
    family = _find_families(tracks, pairs)
    replaced = tracks["replaced"].to_numpy()
    changed = np.isin(family, family[(numbers >= known) | replaced]) & np.isin(family, family[pairs])
    tables = [SCHEMA.empty_table()]
    if changed.any():
        task = np.full(len(family), -1)
        size = max(_IN_TASK, changed.sum() // MAX_TASKS + 1)
        task[changed] = np.bincount(family[changed]).cumsum()[family[changed]] // size
        wanted = pa.table({"number": numbers, "replaced": replaced, "task": task})
        of_pairs = task[pairs[:, 0]]
        alignments = {each: found.alignments[of_pairs == each] for each in np.unique(task[changed]).tolist()}
        tables += search.map_tracks(_decide, wanted.filter(changed), alignments)
    if known:
        tables.append(before.filter(pc.invert(pc.is_in(before["track"], pa.concat_tables(tables)["track"]))))
    return _join(tables)


def _find_families(tracks: pa.Table, pairs: Ints) -> Ints:
    """A number for each of ``tracks``. A sample may reach into the next piece of a better source, so that belongs to it."""
    start_s = tracks["start_s"].to_numpy()
    clips = tracks["clip"].to_numpy()
    timed = np.flatnonzero(~np.isnan(start_s))
    starts = (factorize(tracks["source"])[timed] << 32) + np.round(start_s[timed] * LOOKS_PER_S).astype(np.int64)
    ends = starts + tracks["looks"].to_numpy()[timed]
    order = np.argsort(starts)
    first, stop = starts[order].searchsorted([ends - 1, ends + 2])
    edges = [pairs]
    aligned = np.isin(np.arange(len(tracks)), pairs)
    sources = factorize(tracks["source"])
    recurring = np.flatnonzero(np.isin(sources, sources[pairs[pairs[:, 0] == pairs[:, 1], 0]]))
    edges.append(np.column_stack([recurring, np.unique(sources, return_index=True)[1][sources[recurring]]]))
    for step in range((stop - first).max(initial=0)):
        more = first + step < stop
        a = timed[more]
        b = timed[order[first[more] + step]]
        edges.append(np.column_stack([a, b])[(clips[a] != clips[b]) & (aligned[a] | aligned[b])])
    a, b = np.concatenate(edges).T
    graph = scipy.sparse.coo_array((np.ones(len(a), bool), (a, b)), (len(tracks),) * 2)
    return np.asarray(scipy.sparse.csgraph.connected_components(graph, directed=False)[1], np.int64)


def _decide(tracks: pa.Table, found: Ints) -> pa.Table:
    """The rows for ``tracks``, which are whole families with the alignments ``found``."""
    own = np.column_stack([tracks["number"].to_numpy().searchsorted(found[:, :2]), found[:, 2:]])
    alignments = [Alignment(a, b, bool(mirrored), offset) for a, b, mirrored, offset in own.tolist() if a != b]
    replaced = set(np.flatnonzero(tracks["replaced"]).tolist())
    parsed = dict(enumerate(parse_tracks(tracks)))
    rows = list(iter_copy_rows(join_signatures(tracks), alignments, parsed, replaced)) if alignments else []
    if len(marked := own[own[:, 0] == own[:, 1], 0]):
        sources = factorize_sources(tracks)
        rows = leave_out_repeats(tracks.filter(np.isin(sources, sources[marked])), rows)
    return pa.Table.from_pylist(rows, SCHEMA)


def _join(tables: list[pa.Table]) -> pa.Table:
    """Each of ``tables`` has its own numbers for ``footage``. The new ones follow the ids of the tracks."""
    own = np.concatenate([table["footage"].to_numpy() * len(tables) + at for at, table in enumerate(tables)])
    copies = pa.concat_tables(tables)
    order = pc.sort_indices(copies["track"]).to_numpy()
    own[order] = factorize(pa.array(own[order]))
    copies = copies.set_column(SCHEMA.get_field_index("footage"), SCHEMA.field("footage"), [own])
    return copies.sort_by("clip_id").combine_chunks()
