"""Gives renamed sources the names under which a dataset knows them. Ids, decisions and receipts all depend on these."""

from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.nulls import null_unless, null_where
from faceloom.building._sources.tables import (
    SOURCE_NAME_COLUMNS,
    Flags,
    get_latest_paths,
    hash_originals,
    is_in_array,
    keep_rows,
    look_up_sources,
    parse_sizes,
    take_rows,
    to_bool_mask,
)
from faceloom.curation._pipeline.aliases import find_aliases
from faceloom.curation._pipeline.contents import SourceChecksumReader
from faceloom.curation.manifest._stamps import UNKNOWN
from faceloom.curation.manifest.clips import SCHEMA, Manifest, _with_ids, write_batches
from faceloom.shards._side_tables.receipts import KeptOut, Receipt, file_key
from faceloom.shards._side_tables.sources import hash_sources, hash_texts, look_up_sorted, strip_audio_checksums

_EVIDENCE = (
    *(
        ["stamp", "path"],
        ["stamp", "source_key"],
        ["checksum", *SOURCE_NAME_COLUMNS],
        ["checksum", "source_key"],
        ["checksum"],
    ),
    *(["path", *SOURCE_NAME_COLUMNS], ["path", "source_key"], ["path"], SOURCE_NAME_COLUMNS, ["stamp"]),
)
"""What makes two sources the same, strongest first. Only a checksum needs the file to be read."""


def restore_known_names(listed: pa.Table, judged: pa.Table, seen: pa.Table, contents: SourceChecksumReader) -> pa.Table:
    """``listed`` with the names and hashes that its sources have in ``judged``. ``seen`` is that dataset's last listing."""
    last = look_up_sources(seen, judged["source"])
    judged = with_columns(judged, path=get_latest_paths(judged, last), stamp=last["stamp"])
    # What was taken down from a source stays out by its name, also of another download.
    is_free = (
        to_bool_mask(judged["checksum"].is_valid())
        & ~to_bool_mask(judged["failed"])
        & to_bool_mask(last["taken_down"].is_null())
    )
    judged = with_columns(judged, missing=to_bool_mask(last["missing"]), free=is_free)
    found = _match(listed, judged, contents)
    if renamed := _find_renamed_datasets(listed, judged, found):
        # New, changed and taken-down files of a renamed folder must get its old name, too.
        old = pa.array(list(renamed.values())).take(pc.index_in(listed["dataset"], pa.array(list(renamed))))
        listed = with_columns(listed, dataset=pc.coalesce(old, listed["dataset"]))
        listed = with_columns(listed, source=hash_sources(listed))
        found = _match(listed, judged, contents)
    known = take_rows(judged.select([*SOURCE_NAME_COLUMNS, "source"]), found)
    if to_bool_mask(pc.not_equal(known["source"], listed["source"])).any():
        listed = with_columns(listed, **{name: pc.coalesce(known[name], listed[name]) for name in known.column_names})
    return _number_namesakes(listed, found < 0, judged, seen)


def _match(listed: pa.Table, judged: pa.Table, contents: SourceChecksumReader) -> NDArray[np.int64]:
    """The row of ``judged`` for each row of ``listed``, or -1. No row is used twice. Content counts before names."""
    by_name = np.asarray(pc.index_in(listed["source"], judged["source"]).fill_null(-1), np.int64)
    named = take_rows(judged.select(["path", "stamp"]), by_name)
    is_whole = to_bool_mask(listed["whole"])
    is_same = to_bool_mask(pc.and_(pc.equal(listed["path"], named["path"]), pc.equal(listed["stamp"], named["stamp"])))
    # A list of clips may give one file many names, each for another span.
    found = np.where(is_same | ~is_whole | to_bool_mask(listed["path"].is_null()), by_name, -1)
    for columns in _EVIDENCE:
        new = np.flatnonzero((found < 0) & (is_whole | ("source_key" in columns)))
        old = np.flatnonzero(~np.isin(np.arange(len(judged)), found))
        if not len(new) or not len(old):
            continue
        ours = keep_rows(listed, new)
        theirs = keep_rows(judged, old)
        if columns[0] == "checksum":
            theirs = with_columns(theirs, checksum=strip_audio_checksums(theirs["checksum"]))
            ours = with_columns(ours, checksum=_read_if_alike(ours, theirs["checksum"], contents))
        elif columns == ["stamp"]:  # among a million files called 00001.mp4, some share size and date
            theirs = with_columns(theirs, stamp=null_unless(theirs["checksum"].is_null(), theirs["stamp"]))
        elif columns[0] == "path":
            theirs = with_columns(theirs, path=null_where(pc.and_(theirs["missing"], theirs["free"]), theirs["path"]))
        at, other = _pair(ours.select(columns), theirs.select(columns), unique=columns[0] == "stamp")
        holds = (
            ~_has_left(ours.take(at), theirs.take(other)) if columns == SOURCE_NAME_COLUMNS else np.ones(len(at), bool)
        )
        found[new[at[holds]]] = old[other[holds]]
    return found


def _has_left(listed: pa.Table, judged: pa.Table) -> Flags:
    """Whether each ``judged`` source has given up its name, by a rename or by going missing. A ``listed`` file has it now."""
    columns = listed["path"], listed["source_key"], judged["path"]
    name, key, last = (pc.replace_substring_regex(each, "(?s)^.*/", "") for each in columns)
    was_renamed = to_bool_mask(pc.and_(pc.equal(name, key), pc.not_equal(name, last)))
    return (
        to_bool_mask(listed["stamp"].is_valid())
        & to_bool_mask(judged["free"])
        & (to_bool_mask(judged["missing"]) | was_renamed)
    )


def _number_namesakes(listed: pa.Table, is_new: Flags, judged: pa.Table, seen: pa.Table) -> pa.Table:
    """``listed``, in which a new source whose key is taken is a ``namesake``, with a key such as ``talk~2.mp4``."""
    # The rows of a missing file may be lost, while its decisions remain.
    last = look_up_sources(seen, listed["source"])
    was_other = (
        to_bool_mask(last["missing"])
        & to_bool_mask(last["taken_down"].is_null())
        & to_bool_mask(pc.not_equal(last["size"], listed["size"]))
    )
    is_namesake = is_new & (is_in_array(listed["source"], judged["source"]) | was_other)
    listed = with_columns(listed, namesake=is_namesake)
    retired = seen["source"].filter(to_bool_mask(seen["missing"]) | to_bool_mask(seen["taken_down"].is_valid()))
    keys = listed["source_key"]
    wanting = is_namesake
    number = 1
    while wanting.any():
        number += 1
        numbered = pc.replace_substring_regex(keys, r"(?s)^(.*?)(\.[^./]*)?$", rf"\1~{number}\2")
        sources = pa.array(hash_texts(listed["dataset"], numbered))
        fits = wanting & ~np.any(
            [is_in_array(sources, each) for each in (judged["source"], listed["source"], retired)], axis=0
        )
        new = {"source_key": numbered, "source": sources}
        listed = with_columns(listed, **{name: pc.if_else(fits, values, listed[name]) for name, values in new.items()})
        wanting = wanting & ~fits
    return listed


def _read_if_alike(listed: pa.Table, checksums: pa.ChunkedArray, contents: SourceChecksumReader) -> pa.Array:
    """The checksums of the videos that may have one of ``checksums``, going by their size; null for the others."""
    sizes = parse_sizes(checksums).drop_null()
    may_be = is_in_array(listed["size"], sizes) | (to_bool_mask(pc.equal(listed["size"], UNKNOWN)) & bool(len(sizes)))
    may_be &= to_bool_mask(listed["stamp"].is_valid())
    return pc.replace_with_mask(
        pa.nulls(len(listed), pa.string()),
        pa.array(may_be),
        strip_audio_checksums(contents.read(listed.filter(may_be))),
    )


def _pair(ours: pa.Table, theirs: pa.Table, *, unique: bool) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    """The numbers of equal rows without a null. Rows that repeat are paired in order, unless they must be ``unique``."""
    rows = []
    keys = []
    for table in (ours, theirs):
        valid = np.flatnonzero(to_bool_mask(table[0].is_valid()))
        hashes = hash_texts(*table.take(valid).columns)
        order = np.argsort(hashes, kind="stable")
        hashes = hashes[order]
        first = np.searchsorted(hashes, hashes)
        stop = np.searchsorted(hashes, hashes, "right")
        counts = (stop - first == 1) | (not unique)
        rows.append(valid[order][counts])
        keys.append((hashes + (np.arange(len(hashes)) - first).astype(np.uint64))[counts])
    _, at, other = np.intersect1d(keys[0], keys[1], return_indices=True)
    return rows[0][at], rows[1][other]


def _find_renamed_datasets(listed: pa.Table, judged: pa.Table, found: NDArray[np.int64]) -> dict[str, str]:
    """Old names by new ones. Half of the keys that both have must be the same files: two folders may share an intro."""
    is_new = ~is_in_array(listed["dataset"], judged["dataset"]) & (found >= 0)
    ours = listed.select(SOURCE_NAME_COLUMNS).filter(is_new)
    theirs = take_rows(judged.select(SOURCE_NAME_COLUMNS), found[is_new])
    same_key = pc.equal(ours["source_key"], theirs["source_key"])
    votes = Counter(zip(*(table["dataset"].filter(same_key).to_pylist() for table in (ours, theirs)), strict=True))
    renamed = dict[str, str]()
    taken = set(listed["dataset"].unique().to_pylist())
    for (new, old), count in votes.most_common():
        keys = [
            rows["source_key"].filter(pc.equal(rows["dataset"], name)) for rows, name in ((listed, new), (judged, old))
        ]
        if new not in renamed and old not in taken and 2 * count >= is_in_array(*keys).sum():
            renamed[new] = old
            taken.add(old)
    return renamed


def find_taken_down_files(
    listed: pa.Table,
    known: list[tuple[pa.Table, pa.Table]],
    receipts: Sequence[Receipt],
    contents: SourceChecksumReader,
) -> Flags:
    """Which new or changed files have lost clips in a takedown under another name.

    ``known`` has what each dataset has judged and seen. The last one has seen all takedowns. It has the checksums that the
    receipts of released versions lack.
    """
    lost = known[-1][1].filter(pc.field("taken_down").is_valid())
    taken_down = KeptOut.of(receipts)
    if not len(lost) and not taken_down:
        return np.zeros(len(listed), bool)
    checksums = strip_audio_checksums(pc.list_flatten(pc.split_pattern(lost["taken_down"], " ")))
    found = ~is_in_array(listed["source"], lost["source"])
    is_new = np.ones(len(listed), bool)
    for tables in known:
        judged, seen = (look_up_sources(table, listed["source"]) for table in tables)
        is_judged = to_bool_mask(judged["source"].is_valid())
        was_spared = is_in_array(strip_audio_checksums(judged["checksum"]), checksums)
        found &= ~(is_judged & (was_spared | to_bool_mask(pc.equal(listed["stamp"], seen["stamp"]))))
        is_new &= ~is_judged
    aliases = found.copy()
    aliases[found] = find_aliases(listed.filter(found), taken_down, contents)
    asked = listed.filter(found := found & to_bool_mask(listed["whole"]))
    same_bytes = is_in_array(_read_if_alike(asked, checksums, contents), checksums)
    same_stamp = is_in_array(asked["stamp"], lost["stamp"].filter(pc.equal(lost["taken_down"], "")))
    paths = taken_down.keys if len(lost) else _list_blind_keys(receipts)
    same_path = np.array([bool(paths and path) and file_key(path) in paths for path in asked["path"].to_pylist()], bool)
    names = pc.binary_join_element_wise(*asked.select(SOURCE_NAME_COLUMNS).filter(same_path).columns, "/")
    same_path[same_path.copy()] = ~np.any([taken_down.among(kind, names) for kind in ("source", "closed", "lost")], 0)
    found[found.copy()] = same_bytes | (is_new[found] & (same_stamp | same_path))
    return found | aliases


def _list_blind_keys(receipts: Sequence[Receipt]) -> frozenset[str]:
    """The keys of the receipts that know a video only by its path. With another licence, a video may come back."""
    return KeptOut.of(each for each in receipts if not any(map(KeptOut.of([each]).knows, ("size", "licence")))).keys


def write_renamed_manifest(manifest: Manifest, names: pa.Table, path: Path) -> None:
    """Write the clips whose ``source`` is in ``names`` to ``path``, with the dataset and the key that it has there."""
    find = partial(look_up_sorted, names.sort_by("source").combine_chunks())

    def rename(rows: pa.RecordBatch) -> pa.RecordBatch:
        own = find(hash_sources(rows))
        original = find(np.asarray(hash_originals(rows).fill_null(0)))
        copied = null_unless(pc.equal(own["dataset"], original["dataset"]), original["source_key"])
        table = with_columns(pa.table(rows), dataset=own["dataset"], source_key=own["source_key"], duplicate_of=copied)
        table = table.filter(own["source"].is_valid())
        return _with_ids({name: table[name].combine_chunks() for name in SCHEMA.names})

    write_batches((rename(rows) for _, rows in manifest._iter_row_batches()), path)
