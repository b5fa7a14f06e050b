"""Give renamed or moved sources the names under which a dataset knows them.

Ids, review decisions and takedowns all depend on a source's name, so it must survive when a file is renamed.

Listed sources are matched to curated ones by several kinds of evidence, strongest first. A *namesake* is a new source
whose name is already taken; it gets a numbered key. The tables come from :func:`list_sources`,
:func:`read_curated_sources` and ``sources.parquet``. These of their columns matter here:

- ``whole`` (listed): The key stands for a whole file, and not for one time span of it.
- ``failed`` (curated): All entries of the source have failed.
- ``missing`` (last listing): The file was found to be gone.
- ``taken_down`` (last listing): Null unless footage of the source was taken down. It then holds the known checksums of
  its files, separated by spaces, and is empty if none is known.
"""

from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Flags
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.flags import to_numpy_mask
from faceloom.arrow.nulls import null_unless, null_where
from faceloom.curation.manifest.clips import SCHEMA, Manifest, with_ids, write_batches
from faceloom.curation.manifest.migrations.former_names import respell_paths
from faceloom.curation.manifest.survey import UNKNOWN
from faceloom.curation.pipeline.aliases import find_aliases
from faceloom.curation.pipeline.contents import SourceChecksumReader
from faceloom.ingest.changes.tables import (
    SOURCE_NAME_COLUMNS,
    get_latest_paths,
    hash_originals,
    is_in_array,
    keep_rows,
    look_up_sources,
    parse_sizes,
    take_rows,
)
from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.shards.side_tables.receipts import Receipt, TakedownKeys, file_key
from faceloom.shards.side_tables.sources import hash_sources, hash_texts, look_up_sorted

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
"""The sets of columns whose equality makes two sources the same, strongest first. Only a checksum requires reading."""


def restore_known_names(
    listed: pa.Table, curated: pa.Table, last_listing: pa.Table, checksum_reader: SourceChecksumReader
) -> pa.Table:
    """Return ``listed`` with the names and hashes that its sources have in a dataset, and with the flag ``namesake``.

    Args:
        listed: The sources in the current listing.
        curated: The sources that the dataset has curated.
        last_listing: The dataset's ``sources.parquet``.
    """
    last_seen = look_up_sources(last_listing, curated["source"])
    curated = with_columns(curated, path=respell_paths(get_latest_paths(curated, last_seen)), stamp=last_seen["stamp"])
    # A source may release its name to other footage only if it has a checksum and did not fail. One with a takedown
    # never does, because the removed footage is kept out by that name, even if it is downloaded again.
    can_release_name = (
        to_numpy_mask(curated["checksum"].is_valid())
        & ~to_numpy_mask(curated["failed"])
        & to_numpy_mask(last_seen["taken_down"].is_null())
    )
    curated = with_columns(curated, missing=to_numpy_mask(last_seen["missing"]), free=can_release_name)
    matches = _match_sources(listed, curated, checksum_reader)
    if old_dataset_names := _find_renamed_datasets(listed, curated, matches):
        # New, changed and taken-down files of a renamed folder must get its old name, too.
        old_datasets = pa.array(list(old_dataset_names.values())).take(
            pc.index_in(listed["dataset"], pa.array(list(old_dataset_names)))
        )
        listed = with_columns(listed, dataset=pc.coalesce(old_datasets, listed["dataset"]))
        listed = with_columns(listed, source=hash_sources(listed))
        matches = _match_sources(listed, curated, checksum_reader)

    known_names = take_rows(curated.select([*SOURCE_NAME_COLUMNS, "source"]), matches)
    if to_numpy_mask(pc.not_equal(known_names["source"], listed["source"])).any():
        listed = with_columns(
            listed, **{name: pc.coalesce(known_names[name], listed[name]) for name in known_names.column_names}
        )
    return _number_namesakes(listed, matches < 0, curated, last_listing)


def _match_sources(listed: pa.Table, curated: pa.Table, checksum_reader: SourceChecksumReader) -> NDArray[np.int64]:
    """Return the matching row of ``curated`` for each row of ``listed``, or -1.

    No row is used twice. A source that is unchanged, has no path, or is only a span of a file is matched by name first.
    For the others, content counts before names.

    Args:
        curated: The curated sources with their latest ``path`` and ``stamp``, and two flags: whether the file is
            ``missing``, and whether the source is ``free`` to give up its name to other footage.
    """
    rows_by_name = np.asarray(pc.index_in(listed["source"], curated["source"]).fill_null(-1), np.int64)
    same_name_rows = take_rows(curated.select(["path", "stamp"]), rows_by_name)
    is_whole = to_numpy_mask(listed["whole"])
    is_unchanged = to_numpy_mask(
        pc.and_(pc.equal(listed["path"], same_name_rows["path"]), pc.equal(listed["stamp"], same_name_rows["stamp"]))
    )
    # A list of videos may give one file many names, each for another span. Such sources are matched by name first.
    matches = np.where(is_unchanged | ~is_whole | to_numpy_mask(listed["path"].is_null()), rows_by_name, -1)

    for columns in _EVIDENCE:
        # A source that is only a span of a file can be matched only by evidence that includes its key.
        unmatched_listed = np.flatnonzero((matches < 0) & (is_whole | ("source_key" in columns)))
        unmatched_curated = np.flatnonzero(~np.isin(np.arange(len(curated)), matches))
        if not len(unmatched_listed) or not len(unmatched_curated):
            continue
        listed_rows = keep_rows(listed, unmatched_listed)
        curated_rows = keep_rows(curated, unmatched_curated)
        if columns[0] == "checksum":
            curated_rows = with_columns(curated_rows, checksum=strip_audio_checksums(curated_rows["checksum"]))
            listed_rows = with_columns(
                listed_rows,
                checksum=_read_checksums_if_size_matches(listed_rows, curated_rows["checksum"], checksum_reader),
            )
        elif columns == ["stamp"]:  # Among a million files called 00001.mp4, some share size and date.
            # So a stamp alone counts only for a source that has no checksum to compare.
            curated_rows = with_columns(
                curated_rows, stamp=null_unless(curated_rows["checksum"].is_null(), curated_rows["stamp"])
            )
        elif columns[0] == "path":
            # A file that appears at the path of a missing source may be other footage, so that path is no evidence.
            curated_rows = with_columns(
                curated_rows,
                path=null_where(pc.and_(curated_rows["missing"], curated_rows["free"]), curated_rows["path"]),
            )
        listed_indices, curated_indices = _pair_equal_rows(
            listed_rows.select(columns), curated_rows.select(columns), unique=columns[0] == "stamp"
        )

        # An equal name is no evidence if the curated source has given it up.
        is_valid_match = (
            ~_has_released_name(listed_rows.take(listed_indices), curated_rows.take(curated_indices))
            if columns == SOURCE_NAME_COLUMNS
            else np.ones(len(listed_indices), bool)
        )
        matches[unmatched_listed[listed_indices[is_valid_match]]] = unmatched_curated[curated_indices[is_valid_match]]
    return matches


def _has_released_name(listed: pa.Table, curated: pa.Table) -> Flags:
    """Return a mask of the curated sources that have given up their names, by being renamed or by going missing.

    Row ``i`` of ``listed`` is the file that now has the name of row ``i`` of ``curated``.
    """
    columns = listed["path"], listed["source_key"], curated["path"]
    file_names, key_names, last_file_names = (pc.replace_substring_regex(column, "(?s)^.*/", "") for column in columns)

    # The listed file is called as the key says, whereas the curated source was last seen under another file name.
    was_renamed = to_numpy_mask(pc.and_(pc.equal(file_names, key_names), pc.not_equal(file_names, last_file_names)))
    return (
        to_numpy_mask(listed["stamp"].is_valid())
        & to_numpy_mask(curated["free"])
        & (to_numpy_mask(curated["missing"]) | was_renamed)
    )


def _number_namesakes(listed: pa.Table, is_new: Flags, curated: pa.Table, last_listing: pa.Table) -> pa.Table:
    """Give each new source whose key is taken a numbered key such as ``talk~2.mp4``, and flag it as ``namesake``.

    Args:
        is_new: For each listed source, whether it matches no curated source.
    """
    # The dataset may have lost the rows of a missing file, while its review decisions remain. So its name counts as
    # taken.
    last_seen = look_up_sources(last_listing, listed["source"])
    was_other_file = (
        to_numpy_mask(last_seen["missing"])
        & to_numpy_mask(last_seen["taken_down"].is_null())
        & to_numpy_mask(pc.not_equal(last_seen["size"], listed["size"]))
    )
    is_namesake = is_new & (is_in_array(listed["source"], curated["source"]) | was_other_file)
    listed = with_columns(listed, namesake=is_namesake)

    retired_sources = last_listing["source"].filter(
        to_numpy_mask(last_listing["missing"]) | to_numpy_mask(last_listing["taken_down"].is_valid())
    )

    # Try ``~2``, ``~3`` and so on before the extension, until each namesake has a key that no source has or had.
    keys = listed["source_key"]
    needs_key = is_namesake
    number = 1
    while needs_key.any():
        number += 1
        numbered_keys = pc.replace_substring_regex(keys, r"(?s)^(.*?)(\.[^./]*)?$", rf"\1~{number}\2")
        sources = pa.array(hash_texts(listed["dataset"], numbered_keys))
        is_key_free = needs_key & ~np.any(
            [
                is_in_array(sources, used_sources)
                for used_sources in (curated["source"], listed["source"], retired_sources)
            ],
            axis=0,
        )
        new_columns = {"source_key": numbered_keys, "source": sources}
        listed = with_columns(
            listed, **{name: pc.if_else(is_key_free, values, listed[name]) for name, values in new_columns.items()}
        )
        needs_key = needs_key & ~is_key_free
    return listed


def _read_checksums_if_size_matches(
    listed: pa.Table, checksums: pa.ChunkedArray, checksum_reader: SourceChecksumReader
) -> pa.Array:
    """Return the video checksum of each listed file that, judging by its size, may have one of ``checksums``.

    The other files are not read, and get null.
    """
    sizes = parse_sizes(checksums).drop_null()
    is_candidate = is_in_array(listed["size"], sizes) | (
        to_numpy_mask(pc.equal(listed["size"], UNKNOWN)) & bool(len(sizes))
    )
    is_candidate &= to_numpy_mask(listed["stamp"].is_valid())
    return pc.replace_with_mask(
        pa.nulls(len(listed), pa.string()),
        pa.array(is_candidate),
        strip_audio_checksums(checksum_reader.read(listed.filter(is_candidate))),
    )


def _pair_equal_rows(left: pa.Table, right: pa.Table, *, unique: bool) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    """Pair the equal rows of two tables, and return their indices in each. Rows whose first column is null are skipped.

    Args:
        unique: Skip rows that repeat within their table. Otherwise, repeated rows are paired in order.
    """
    rows = []
    keys = []
    for table in (left, right):
        valid_rows = np.flatnonzero(to_numpy_mask(table[0].is_valid()))
        hashes = hash_texts(*table.take(valid_rows).columns)
        order = np.argsort(hashes, kind="stable")
        hashes = hashes[order]
        run_start = np.searchsorted(hashes, hashes)
        run_stop = np.searchsorted(hashes, hashes, "right")
        is_usable = (run_stop - run_start == 1) | (not unique)
        rows.append(valid_rows[order][is_usable])

        # Add each row's rank among its repeats to the hash, so that the n-th repeats in both tables get the same key.
        keys.append((hashes + (np.arange(len(hashes)) - run_start).astype(np.uint64))[is_usable])
    _, left_indices, right_indices = np.intersect1d(keys[0], keys[1], return_indices=True)
    return rows[0][left_indices], rows[1][right_indices]


def _find_renamed_datasets(listed: pa.Table, curated: pa.Table, matches: NDArray[np.int64]) -> dict[str, str]:
    """Find the corpora that were renamed as a whole, and return a mapping from their new names to the old ones.

    At least half of the keys that both corpora have must be the same files, because unrelated folders may share an intro.

    Args:
        matches: The row of ``curated`` for each row of ``listed``, or -1.
    """
    is_in_new_dataset = ~is_in_array(listed["dataset"], curated["dataset"]) & (matches >= 0)
    listed_names = listed.select(SOURCE_NAME_COLUMNS).filter(is_in_new_dataset)
    curated_names = take_rows(curated.select(SOURCE_NAME_COLUMNS), matches[is_in_new_dataset])
    has_same_key = pc.equal(listed_names["source_key"], curated_names["source_key"])
    votes = Counter(
        zip(
            *(table["dataset"].filter(has_same_key).to_pylist() for table in (listed_names, curated_names)), strict=True
        )
    )
    old_names = dict[str, str]()
    used_names = set(listed["dataset"].unique().to_pylist())
    for (new_name, old_name), count in votes.most_common():
        keys = [
            rows["source_key"].filter(pc.equal(rows["dataset"], name))
            for rows, name in ((listed, new_name), (curated, old_name))
        ]
        if new_name not in old_names and old_name not in used_names and 2 * count >= is_in_array(*keys).sum():
            old_names[new_name] = old_name
            used_names.add(old_name)
    return old_names


def find_taken_down_files(
    listed: pa.Table,
    known: list[tuple[pa.Table, pa.Table]],
    receipts: Sequence[Receipt],
    checksum_reader: SourceChecksumReader,
) -> Flags:
    """Return a mask of the new or changed files from which footage was taken down under another name.

    Args:
        known: For each dataset, its curated sources and its ``sources.parquet``. The last dataset's ``sources.parquet``
            must record the takedowns of all the datasets. Its column ``taken_down`` provides the checksums where a
            receipt has none.
    """
    taken_down_sources = known[-1][1].filter(pc.field("taken_down").is_valid())
    taken_down = TakedownKeys.of(receipts)
    if not len(taken_down_sources) and not taken_down:
        return np.zeros(len(listed), bool)

    # Rule out the sources that have a takedown under their own name, and those that a dataset has unchanged or has
    # spared. A spared source has the bytes of a file that was taken down, but is itself still among the curated
    # sources.
    checksums = strip_audio_checksums(pc.list_flatten(pc.split_pattern(taken_down_sources["taken_down"], " ")))
    is_suspect = ~is_in_array(listed["source"], taken_down_sources["source"])
    is_new = np.ones(len(listed), bool)
    for tables in known:
        curated, last_seen = (look_up_sources(table, listed["source"]) for table in tables)
        is_curated = to_numpy_mask(curated["source"].is_valid())
        was_spared = is_in_array(strip_audio_checksums(curated["checksum"]), checksums)
        is_suspect &= ~(is_curated & (was_spared | to_numpy_mask(pc.equal(listed["stamp"], last_seen["stamp"]))))
        is_new &= ~is_curated

    # An alias is a file that the receipts themselves recognise by its size and checksum.
    is_alias = is_suspect.copy()
    is_alias[is_suspect] = find_aliases(listed.filter(is_suspect), taken_down, checksum_reader)

    # Among whole files, compare the bytes. A source that no dataset has curated is also recognised by its stamp or
    # path.
    suspects = listed.filter(is_suspect := is_suspect & to_numpy_mask(listed["whole"]))
    has_same_bytes = is_in_array(_read_checksums_if_size_matches(suspects, checksums, checksum_reader), checksums)
    has_same_stamp = is_in_array(
        suspects["stamp"], taken_down_sources["stamp"].filter(pc.equal(taken_down_sources["taken_down"], ""))
    )

    # Receipts store hashed *keys* of what was removed, including paths. If ``sources.parquet`` records no takedown, a
    # path counts only if its receipt has no checksum by which to recognise the video.
    path_keys = taken_down.keys if len(taken_down_sources) else _list_path_only_keys(receipts)
    has_same_path = np.array(
        [bool(path_keys and path) and file_key(path) in path_keys for path in suspects["path"].to_pylist()], bool
    )

    # A path does not count if the receipts know the source by this very name: as taken down (``source``), as giving no
    # new samples (``closed``), or as having lost some footage (``lost``).
    names = pc.binary_join_element_wise(*suspects.select(SOURCE_NAME_COLUMNS).filter(has_same_path).columns, "/")
    has_same_path[has_same_path.copy()] = ~np.any(
        [taken_down.among(kind, names) for kind in ("source", "closed", "lost")], 0
    )
    is_suspect[is_suspect.copy()] = has_same_bytes | (is_new[is_suspect] & (has_same_stamp | has_same_path))
    return is_suspect | is_alias


def _list_path_only_keys(receipts: Sequence[Receipt]) -> frozenset[str]:
    """Return the keys of the receipts that cannot recognise a video by its contents, but only by its path.

    A receipt has a key of the kind ``size`` for each video that it can recognise by its contents. Receipts with a key
    of the kind ``licence`` are excluded too, because such a video may come back with another licence.
    """
    return TakedownKeys.of(
        receipt for receipt in receipts if not any(map(TakedownKeys.of([receipt]).knows, ("size", "licence")))
    ).keys


def write_renamed_manifest(manifest: Manifest, names: pa.Table, path: Path) -> None:
    """Write a manifest to ``path`` with its sources renamed, and with new entry ids to match.

    Args:
        names: Maps each present ``source`` hash to the new ``dataset`` and ``source_key``. Entries whose source is not
            in it are dropped.
    """
    look_up_names = partial(look_up_sorted, names.sort_by("source").combine_chunks())

    def rename(rows: pa.RecordBatch) -> pa.RecordBatch:
        new_names = look_up_names(hash_sources(rows))

        # ``duplicate_of`` is the key of an identical file in the same corpus. Rename it too, and clear it if that file
        # was dropped or now belongs to another corpus.
        original_names = look_up_names(np.asarray(hash_originals(rows).fill_null(0)))
        duplicate_keys = null_unless(
            pc.equal(new_names["dataset"], original_names["dataset"]), original_names["source_key"]
        )
        table = with_columns(
            pa.table(rows),
            dataset=new_names["dataset"],
            source_key=new_names["source_key"],
            duplicate_of=duplicate_keys,
        )
        table = table.filter(new_names["source"].is_valid())
        return with_ids({name: table[name].combine_chunks() for name in SCHEMA.names})

    write_batches((rename(rows) for _, rows in manifest.iter_row_batches()), path)
