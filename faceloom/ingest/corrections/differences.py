"""Compare the rows of a dataset's ledger with the manifest entries that the user lists now. Nothing is written.

A revision processes entries again under new ids, and their old rows are then *replaced*. A listed row is *absent* if
its file is missing. An entry may have a ``box`` around the intended face, and each segment of a long video is an entry
of its own.
"""

import json
import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.id_index import IdIndex
from faceloom.arrow.nulls import null_unless
from faceloom.curation.card.card import ADDRESS_LABEL
from faceloom.errors import UserError
from faceloom.record_types import RowDict
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.decisions.replaced import list_replaced_ids
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.side_tables.sources import MovedSources, hash_sources, hash_texts

LABEL_COLUMNS = ("licence", "person_id", "may_show", "labels")
"""The ledger columns that can be corrected without processing an entry again."""
CLIPS = pa.schema(
    {
        **dict.fromkeys(("clip_id", "dataset", "source_key", "path", *LABEL_COLUMNS), pa.string()),
        **dict.fromkeys(("t0_s", "t1_s"), pa.float64()),
        "box": pa.list_(pa.float64()),
    }
)
"""The columns by which entries are compared."""
_LARGE_CLIPS_SCHEMA = CLIPS.set(CLIPS.get_field_index("labels"), pa.field("labels", pa.large_string()))
""":data:`CLIPS` with a large string column, because the captions of millions of rows exceed the 2 GiB of a plain one."""
_LEDGER_SCHEMA = pa.schema(
    [*CLIPS, *((name, pa.string()) for name in ("of_clip", "file_checksum", "duplicate_of")), ("part", pa.int32())]
)
"""The ledger columns that are read, followed by the number of the block."""
_CLIP_COLUMNS = ["clip_id", "part", "dataset", "source_key", "path", "duplicate_of"]
_CLIP_START_COLUMNS = ["dataset", "source_key", "t0_s"]
"""The columns that identify where an entry starts, whatever its id."""
_UNKNOWN_LICENCE = "unknown"


@dataclass
class Difference:
    """The result of :func:`compare_rows`.

    Attributes:
        clips: The ledger's entries that no revision has replaced, with the hash of their ``source``. ``listed`` says
            whether an entry is still listed, and ``moved`` whether it only overlaps a listed entry.
    """

    clips: pa.Table
    revised: pa.Array
    """The source hashes of the replaced entries that are still listed, under new ids."""
    labels: dict[int, dict[str, RowDict]] = field(default_factory=dict)
    """The new values of :data:`LABEL_COLUMNS` for the entries whose labels differ, by block and entry id."""


def compare_rows(
    root: Path,
    record: DatasetRecord,
    listed: pa.Table,
    absent: pa.Table,
    retired: pa.ChunkedArray,
    *,
    may_overwrite: bool,
) -> Difference:
    """Find which entries of a dataset are still listed, and which of them have new labels.

    Args:
        listed: The listed entries, with long ones split into segments, in the format of :data:`CLIPS`.
        absent: The rows of a list whose files are missing, in the same format.
        retired: The hashes of the sources that are missing and belong to no list. An absent file with such a name may
            be another video.
        may_overwrite: Whether the listing may change and remove labels. Otherwise it only sets a known licence and adds
            missing labels, because a folder cannot say that a video has none. Entries are then also matched only by id,
            and not by their time spans.
    """
    # Look up the absent rows by id too. Most have the ids of the ledger, and this is far cheaper than comparing time
    # spans.
    known_clips = pa.concat_tables([listed, absent]).cast(_LARGE_CLIPS_SCHEMA).combine_chunks()
    index = IdIndex(known_clips["clip_id"])
    replaced = IdIndex(list_replaced_ids(record.revisions))
    moved_sources = MovedSources(root) if len(absent) else None
    clip_batches = []
    unmatched_batches = []
    replaced_starts = []
    labels = defaultdict[int, dict[str, RowDict]](dict)

    # Match the ledger's current entries by their ids.
    for batch in _iter_ledger_batches(root):
        is_clip = batch["of_clip"].is_null()
        is_current = replaced.find(batch["clip_id"]).is_null()
        rows = batch.filter(pc.and_(is_clip, is_current))
        replaced_starts.append(batch.select(_CLIP_START_COLUMNS).filter(pc.and_not(is_clip, is_current)))

        positions = index.find(rows["clip_id"])
        if moved_sources is not None:
            # The id of an absent row counts only if it stands for the same file. Listed entries precede the absent rows.
            is_same_file = _flag_same_files(rows, known_clips["path"].take(positions), moved_sources, retired)
            positions = null_unless(pc.or_(pc.less(positions, len(listed)), is_same_file), positions)
        listed_rows = known_clips.take(positions).cast(CLIPS)

        clip_batches.append(with_columns(rows.select(_CLIP_COLUMNS), listed=listed_rows["clip_id"].is_valid()))
        unmatched_batches.append(
            rows.filter(listed_rows["clip_id"].is_null()) if may_overwrite else rows.schema.empty_table()
        )
        for row, clip in _pair_possibly_relabelled(rows, listed_rows):
            if new_labels := _compute_new_labels(row, clip, erases=may_overwrite):
                labels[row["part"]][row["clip_id"]] = new_labels

    # Match the remaining rows by their time spans.
    found_ids = list[str]()
    moved_ids = list[str]()
    unmatched_rows = pa.concat_tables(unmatched_batches)
    is_retired = np.isin(hash_sources(unmatched_rows), retired)
    for row, enclosing_clip in _match_spans(root, unmatched_rows.filter(~is_retired), listed, absent):
        if not enclosing_clip:
            moved_ids.append(row["clip_id"])
            continue
        found_ids.append(row["clip_id"])
        if new_labels := _compute_new_labels(row, enclosing_clip, erases=may_overwrite):
            labels[row["part"]][row["clip_id"]] = new_labels

    clips = _add_span_matches(pa.concat_tables(clip_batches), found_ids, moved_ids)
    revised = _hash_revised_sources(pa.concat_tables(replaced_starts), listed)
    return Difference(clips, revised, dict(labels))


def _flag_same_files(
    rows: pa.Table, listed_paths: pa.ChunkedArray, moved_sources: MovedSources, retired: pa.ChunkedArray
) -> pa.ChunkedArray:
    """Return a mask of the ledger rows whose file has the listed path, after any recorded move.

    Args:
        listed_paths: One path for each row. Where it is null, so is the mask.
        retired: The hashes of the sources that never match.
    """
    has_same_path = pc.equal(moved_sources.update_paths(rows)["path"], listed_paths)
    return pc.and_not(has_same_path, np.isin(hash_sources(rows), retired))


def _pair_possibly_relabelled(rows: pa.Table, listed_rows: pa.Table) -> Iterator[tuple[RowDict, RowDict]]:
    """Return the pairs of a ledger row and its listed entry whose labels may differ, judging by a quick comparison.

    Args:
        listed_rows: The listed entry of each ledger row. Where it is null, the row is skipped.
    """
    # The joined labels do not show that the list has moved a name from ``person_id`` to ``may_show``, so test for that
    # separately.
    has_lost_name = pc.and_(rows["person_id"].is_valid(), listed_rows["person_id"].is_null())
    may_differ = pc.or_(has_lost_name, pc.not_equal(_join_labels(rows), _join_labels(listed_rows)))
    is_candidate = pc.and_(may_differ, listed_rows["clip_id"].is_valid())
    return zip(rows.filter(is_candidate).to_pylist(), listed_rows.filter(is_candidate).to_pylist(), strict=True)


def _add_span_matches(clips: pa.Table, found_ids: list[str], moved_ids: list[str]) -> pa.Table:
    """Return the entries with the columns ``source``, ``listed`` and ``moved`` that :class:`Difference` describes.

    Args:
        clips: The ledger's entries. Their column ``listed`` says whether they were matched by id.
        found_ids: The entries that are listed under another id.
        moved_ids: The entries that only overlap a listed entry.
    """
    is_found, has_moved = (pc.is_in(clips["clip_id"], pa.array(ids, pa.string())) for ids in (found_ids, moved_ids))
    return with_columns(clips, source=hash_sources(clips), listed=pc.or_(clips["listed"], is_found), moved=has_moved)


def _hash_revised_sources(replaced_starts: pa.Table, listed: pa.Table) -> pa.Array:
    """Return the source hash of each replaced entry that starts where a listed entry does.

    Args:
        replaced_starts: The :data:`_CLIP_START_COLUMNS` of the replaced entries.
    """
    has_replaced_clips = pc.is_in(listed["source_key"], replaced_starts["source_key"])
    listed_starts = listed.select(_CLIP_START_COLUMNS).filter(has_replaced_clips)
    is_still_listed = np.isin(hash_texts(*replaced_starts.columns), hash_texts(*listed_starts.columns))
    return pa.array(hash_sources(replaced_starts.filter(is_still_listed)))


def find_restored(root: Path, record: DatasetRecord, keys: Collection[str]) -> tuple[str, ...]:
    """Return the sorted ids of the rows of overwritten videos that are to count again.

    These are the rows that the record has already restored, and those of the source ``keys``. A video's rows are left
    out if that same video is in the dataset again. If it was overwritten several times, only its latest rows count.

    Raises:
        UserError: If the file of one of ``keys`` was never overwritten.
    """
    if not keys and not record.restored:
        return ()
    rows = pa.concat_tables(batch.select([*_CLIP_COLUMNS, "file_checksum"]) for batch in _iter_ledger_batches(root))
    is_restored = pc.is_in(rows["clip_id"], pa.array(record.restored, pa.string()))
    rows = rows.filter(pc.field("source_key").isin([*keys, *rows["source_key"].filter(is_restored).to_pylist(), ""]))

    # A revision's ``replaced`` has the ids of the rows that it replaced, and its ``sources`` the hexadecimal hashes of
    # the videos that it processed again as a whole. A row in both belongs to an overwritten file.
    revision_by_row = {row: index for index, revision in enumerate(record.revisions) for row in revision.replaced}
    overwritten = {
        (index, int(source, 16)) for index, revision in enumerate(record.revisions) for source in revision.sources
    }

    # Group the rows by video, and then by the revision that replaced them. Infinity stands for the current rows.
    versions = defaultdict[object, dict[float, list[RowDict]]](lambda: defaultdict(list))
    overwritten_keys = set()
    for source, row in zip(hash_sources(rows).tolist(), rows.to_pylist(), strict=True):
        revision_number = revision_by_row.get(row["clip_id"], math.inf)

        # The part after ``+`` is the checksum of a separate audio file.
        checksum = (row["file_checksum"] or "").partition("+")[0]
        if (revision_number, source) in overwritten:
            overwritten_keys.add(row["source_key"])
        if (revision_number, source) in overwritten or (revision_number == math.inf and checksum):
            versions[source, checksum][revision_number].append(row)
    if unknown_keys := sorted(set(keys) - overwritten_keys):
        raise UserError(
            f"--restore {unknown_keys[0]}: {root} has no samples from an overwritten file with this source key"
        )
    restorable_rows = (
        row
        for rows_by_revision in versions.values()
        if math.inf not in rows_by_revision
        for row in rows_by_revision[max(rows_by_revision)]
    )
    restored_before = set(record.restored)
    return tuple(
        sorted(
            row["clip_id"] for row in restorable_rows if row["source_key"] in keys or row["clip_id"] in restored_before
        )
    )


def _iter_ledger_batches(root: Path) -> Iterator[pa.Table]:
    """Yield an empty table with :data:`_LEDGER_SCHEMA`, and then the ledger's rows, a few blocks at a time."""
    yield (empty := _LEDGER_SCHEMA.empty_table())
    fragments = iter_ledger_fragments(root, _LEDGER_SCHEMA.names[:-1])
    blocks = (
        rows.append_column("part", pa.repeat(pa.scalar(block, pa.int32()), len(rows))) for block, rows in fragments
    )
    while batch := list(islice(blocks, VOLUME_BLOCKS)):
        yield pa.concat_tables([empty, *batch], promote_options="permissive").combine_chunks()


def _join_labels(rows: pa.Table) -> pa.ChunkedArray:
    """Join each row's labels into one string for a quick comparison.

    A single name gives the same string in ``person_id`` as in ``may_show``.
    """
    name = pc.coalesce(rows["person_id"], rows["may_show"])
    may_show = pc.coalesce(rows["may_show"], name)
    return pc.binary_join_element_wise(rows["licence"], rows["labels"], name, may_show, "\0", null_handling="replace")


def _compute_new_labels(row: RowDict, clip: RowDict, *, erases: bool) -> RowDict | None:
    """Return the labels that the ledger ``row`` should get from the listed ``clip``, or None if it already has them.

    Curation moves the name to ``may_show`` if it finds several faces, and the name then stays in that column. A
    downloaded video keeps its address if the new labels lack one, and then also its licence if the new one is unknown.

    Args:
        erases: Whether the listing may change and remove labels, and not only set a known licence and add missing labels.
    """
    old_labels, new_labels = ({name: labelled_row[name] for name in LABEL_COLUMNS} for labelled_row in (row, clip))
    licence = row["licence"] if clip["licence"] == _UNKNOWN_LICENCE else clip["licence"]

    # Without ``erases``, the names stay. With it, a name that curation had moved to ``may_show`` is corrected in that
    # column.
    if not erases:
        new_labels = old_labels | {"licence": licence, "labels": row["labels"] or clip["labels"]}
    elif row["may_show"] and not row["person_id"] and not clip["may_show"]:
        new_labels |= {"person_id": None, "may_show": clip["person_id"]}
    # Keep the web address and the licence of a downloaded video. They came from a sidecar such as its ``.info.json``,
    # which may have been deleted together with the video, so the listing's lack of them is no correction.
    with suppress(ValueError, TypeError, KeyError):
        address = json.loads(row["labels"])[ADDRESS_LABEL]
        cells = json.loads(new_labels["labels"] or "{}")
        if ADDRESS_LABEL not in cells:
            text = json.dumps(
                cells | {ADDRESS_LABEL: address}, ensure_ascii=False, sort_keys=True, separators=(",", ":")
            )
            new_labels |= {"licence": licence, "labels": text}
    return None if new_labels == old_labels else new_labels


def _match_spans(
    root: Path, rows: pa.Table, listed: pa.Table, absent: pa.Table
) -> Iterator[tuple[RowDict, RowDict | None]]:
    """Yield each ledger row that overlaps a listed or absent entry, with that entry if only their ids differ, else None.

    The ids of the same footage can differ in three cases. An absent file is listed whole, whereas the ledger has its
    segments. A takedown has touched the row's video, which ``taken_down.may_show`` tests. Or the row lacks the entry's
    box, see ``curation/manifest/migrations/unboxed.py``.
    """
    if not len(rows):
        return
    rows = MovedSources(root).update_paths(rows)
    taken_down = read_takedown_keys(root)
    clips = pa.concat_tables(
        [
            with_columns(clip_table, absent=pa.repeat(clip_table is absent, len(clip_table)))
            for clip_table in (listed, absent)
        ]
    )

    # Index the entries by their source's name, and absent entries also by their path.
    clips_by_source = defaultdict[object, list[RowDict]](list)
    for clip in _select_same_source(clips, rows):
        clips_by_source[clip["dataset"], clip["source_key"]].append(clip)
        if clip["absent"]:
            clips_by_source[clip["path"]].append(clip)
    for row in _select_same_source(rows, clips):
        start_s, end_s = _get_span(row)
        # Compare the file names too, because the key of a renamed file may now be another file's name.
        file_name = row["path"].rpartition("/")[2]
        candidates = [
            candidate
            for candidate in clips_by_source[row["dataset"], row["source_key"]]
            if not candidate["absent"] or candidate["path"].endswith(f"/{file_name}")
        ]
        candidates = candidates or clips_by_source[row["path"]]
        candidates = [clip for clip in candidates if _get_span(clip)[0] < end_s and start_s < _get_span(clip)[1]]

        # An overlapping entry is the same entry only if it encloses the row, and one of the three reasons for another
        # id applies.
        enclosing_clips = [
            clip
            for clip in candidates
            if _get_span(clip)[0] <= start_s and end_s <= _get_span(clip)[1]
            if clip["absent"] or taken_down.may_show(row) or (clip["box"] and not row["box"])
        ]
        if candidates:
            # Prefer an entry with the same box, and then the tightest one: the latest start and the earliest end.
            best_clip = min(
                enclosing_clips,
                key=lambda clip: (clip["box"] != row["box"], -clip["t0_s"], _get_span(clip)),
                default=None,
            )
            yield row, best_clip


def _select_same_source(rows: pa.Table, other_rows: pa.Table) -> Sequence[RowDict]:
    """Return, as dictionaries, the ``rows`` whose source key or path occurs in ``other_rows``."""
    return list(
        rows.filter(pc.or_(*(pc.is_in(rows[name], other_rows[name]) for name in ("source_key", "path")))).to_pylist()
    )


def _get_span(row: Mapping[str, Any]) -> tuple[float, float]:
    """Return an entry's start and end in seconds. An open end is infinity."""
    return row["t0_s"], row["t1_s"] or math.inf
