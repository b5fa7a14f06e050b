"""Compares the rows of a ledger with the clips that are listed now. Writes nothing."""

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

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.id_index import IdIndex
from faceloom._arrow.nulls import null_unless
from faceloom.curation._card.card import ADDRESS_LABEL
from faceloom.errors import UserError
from faceloom.shards._decisions.places import iter_ledger_fragments
from faceloom.shards._decisions.replaced import list_replaced_ids
from faceloom.shards._format.catalogue import VOLUME_BLOCKS
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards._side_tables.sources import MovedSources, hash_sources, hash_texts
from faceloom.shards.dataset import DatasetRecord

Row = dict[str, Any]
LABEL_COLUMNS = ("licence", "person_id", "may_show", "labels")
CLIPS = pa.schema(
    {
        **dict.fromkeys(("clip_id", "dataset", "source_key", "path", *LABEL_COLUMNS), pa.string()),
        **dict.fromkeys(("t0_s", "t1_s"), pa.float64()),
        "box": pa.list_(pa.float64()),
    }
)
_MANY_CLIPS = CLIPS.set(CLIPS.get_field_index("labels"), pa.field("labels", pa.large_string()))
"""The captions of millions of rows have more than the 2 GiB of a plain column."""
_OF_LEDGER = pa.schema(
    [*CLIPS, *((name, pa.string()) for name in ("of_clip", "file_checksum", "duplicate_of")), ("part", pa.int32())]
)
_OF_CLIP = ["clip_id", "part", "dataset", "source_key", "path", "duplicate_of"]
_START = ["dataset", "source_key", "t0_s"]
_UNKNOWN = "unknown"


@dataclass
class Difference:
    """``clips`` has the ledger's clips, their ``source``, and whether each is ``listed``, or has ``moved`` in time."""

    clips: pa.Table
    revised: pa.Array
    """The sources of the replaced clips that are still listed, under new ids."""
    labels: dict[int, dict[str, Row]] = field(default_factory=dict)
    """By part and id, the new :data:`LABEL_COLUMNS` of the clips that differ."""


def compare_rows(
    root: Path, record: DatasetRecord, listed: pa.Table, absent: pa.Table, retired: pa.ChunkedArray, *, erases: bool
) -> Difference:
    """Compare with the ``listed`` pieces, and with the rows of a list whose files are ``absent``. Both are :data:`CLIPS`.

    ``retired`` sources are missing and belong to no list, so an absent file of their name may be another one.
    Unless the listing ``erases``, it only adds a licence and labels: a folder cannot say that a video has none.
    """
    # Most absent rows have the ids of the ledger, which is far cheaper than comparing spans.
    known = pa.concat_tables([listed, absent]).cast(_MANY_CLIPS).combine_chunks()
    index = IdIndex(known["clip_id"])
    replaced = IdIndex(list_replaced_ids(record.revisions))
    moves = MovedSources(root) if len(absent) else None
    tables = []
    lost = []
    former = []
    labels = defaultdict[int, dict[str, Row]](dict)
    for batch in _read_rows(root):
        is_clip = batch["of_clip"].is_null()
        counts = replaced.find(batch["clip_id"]).is_null()
        rows = batch.filter(pc.and_(is_clip, counts))
        former.append(batch.select(_START).filter(pc.and_not(is_clip, counts)))
        at = index.find(rows["clip_id"])
        if moves is not None:
            is_same = pc.equal(moves.update_paths(rows)["path"], known["path"].take(at))
            at = null_unless(
                pc.or_(pc.less(at, len(listed)), pc.and_not(is_same, np.isin(hash_sources(rows), retired))), at
            )
        now = known.take(at).cast(CLIPS)
        tables.append(with_columns(rows.select(_OF_CLIP), listed=now["clip_id"].is_valid()))
        lost.append(rows.filter(now["clip_id"].is_null()) if erases else rows.schema.empty_table())
        is_doubted = pc.and_(rows["person_id"].is_valid(), now["person_id"].is_null())
        differs = pc.or_(is_doubted, pc.not_equal(_join_labels(rows), _join_labels(now)))
        differs = pc.and_(differs, now["clip_id"].is_valid())
        for row, clip in zip(rows.filter(differs).to_pylist(), now.filter(differs).to_pylist(), strict=True):
            if new := _find_labels(row, clip, erases=erases):
                labels[row["part"]][row["clip_id"]] = new
    found = list[str]()
    moved = list[str]()
    rest = pa.concat_tables(lost)
    for row, clip in _match_spans(root, rest.filter(~np.isin(hash_sources(rest), retired)), listed, absent):
        (found if clip else moved).append(row["clip_id"])
        if clip and (new := _find_labels(row, clip, erases=erases)):
            labels[row["part"]][row["clip_id"]] = new
    clips = pa.concat_tables(tables)
    is_found, has_moved = (pc.is_in(clips["clip_id"], pa.array(ids, pa.string())) for ids in (found, moved))
    clips = with_columns(clips, source=hash_sources(clips), listed=pc.or_(clips["listed"], is_found), moved=has_moved)
    old = pa.concat_tables(former)
    near = listed.select(_START).filter(pc.is_in(listed["source_key"], old["source_key"]))
    revised = old.filter(np.isin(hash_texts(*old.columns), hash_texts(*near.columns)))
    return Difference(clips, pa.array(hash_sources(revised)), dict(labels))


def find_restored(root: Path, record: DatasetRecord, keys: Collection[str]) -> tuple[str, ...]:
    """The rows of overwritten files that count: the record's, and all of the sources ``keys``, unless the file is back.

    Raises :class:`UserError` for a key whose file was never overwritten.
    """
    if not keys and not record.restored:
        return ()
    rows = pa.concat_tables(batch.select([*_OF_CLIP, "file_checksum"]) for batch in _read_rows(root))
    is_restored = pc.is_in(rows["clip_id"], pa.array(record.restored, pa.string()))
    rows = rows.filter(pc.field("source_key").isin([*keys, *rows["source_key"].filter(is_restored).to_pylist(), ""]))
    numbers = {row: at for at, each in enumerate(record.revisions) for row in each.replaced}
    overwritten = {(at, int(source, 16)) for at, each in enumerate(record.revisions) for source in each.sources}
    versions = defaultdict[object, dict[float, list[Row]]](lambda: defaultdict(list))
    known = set()
    for source, row in zip(hash_sources(rows).tolist(), rows.to_pylist(), strict=True):
        number = numbers.get(row["clip_id"], math.inf)
        video = (row["file_checksum"] or "").partition("+")[0]
        if (number, source) in overwritten:
            known.add(row["source_key"])
        if (number, source) in overwritten or (number == math.inf and video):
            versions[source, video][number].append(row)
    if unknown := sorted(set(keys) - known):
        raise UserError(f"--restore {unknown[0]}: {root} has no samples of an earlier file with this source key")
    old = (row for each in versions.values() if math.inf not in each for row in each[max(each)])
    before = set(record.restored)
    return tuple(sorted(row["clip_id"] for row in old if row["source_key"] in keys or row["clip_id"] in before))


def _read_rows(root: Path) -> Iterator[pa.Table]:
    yield (empty := _OF_LEDGER.empty_table())
    stored = iter_ledger_fragments(root, _OF_LEDGER.names[:-1])
    blocks = (rows.append_column("part", pa.repeat(pa.scalar(part, pa.int32()), len(rows))) for part, rows in stored)
    while some := list(islice(blocks, VOLUME_BLOCKS)):
        yield pa.concat_tables([empty, *some], promote_options="permissive").combine_chunks()


def _join_labels(rows: pa.Table) -> pa.ChunkedArray:
    name = pc.coalesce(rows["person_id"], rows["may_show"])
    columns = rows["licence"], rows["labels"], name, pc.coalesce(rows["may_show"], name)
    return pc.binary_join_element_wise(*columns, "\0", null_handling="replace")


def _find_labels(row: Row, clip: Row, *, erases: bool) -> Row | None:
    """None if ``row`` has the labels of ``clip``. Curation moves the name to ``may_show`` if it finds several faces."""
    old, new = ({name: each[name] for name in LABEL_COLUMNS} for each in (row, clip))
    licence = row["licence"] if clip["licence"] == _UNKNOWN else clip["licence"]
    if not erases:
        new = old | {"licence": licence, "labels": row["labels"] or clip["labels"]}
    elif row["may_show"] and not row["person_id"] and not clip["may_show"]:
        new |= {"person_id": None, "may_show": clip["person_id"]}
    with suppress(ValueError, TypeError, KeyError):  # the details of a download are deleted with its video
        address = json.loads(row["labels"])[ADDRESS_LABEL]
        cells = json.loads(new["labels"] or "{}")
        if ADDRESS_LABEL not in cells:
            text = json.dumps(
                cells | {ADDRESS_LABEL: address}, ensure_ascii=False, sort_keys=True, separators=(",", ":")
            )
            new |= {"licence": licence, "labels": text}
    return None if new == old else new


def _match_spans(root: Path, rows: pa.Table, listed: pa.Table, absent: pa.Table) -> Iterator[tuple[Row, Row | None]]:
    """The ``rows`` that are listed under another id, each with its clip; and with None, the rows that overlap a clip.

    Absent files are not cut into pieces, a takedown changes ids, and released versions took boxes for labels.
    """
    if not len(rows):
        return
    rows = MovedSources(root).update_paths(rows)
    taken_down = kept_out(root)
    clips = pa.concat_tables(
        [with_columns(each, absent=pa.repeat(each is absent, len(each))) for each in (listed, absent)]
    )
    near = defaultdict[object, list[Row]](list)
    for clip in _select_near(clips, rows):
        near[clip["dataset"], clip["source_key"]].append(clip)
        if clip["absent"]:
            near[clip["path"]].append(clip)
    for row in _select_near(rows, clips):
        start_s, end_s = _span(row)
        name = row["path"].rpartition("/")[2]  # the key of a renamed file may be another file's name now
        own = [
            each
            for each in near[row["dataset"], row["source_key"]]
            if not each["absent"] or each["path"].endswith(f"/{name}")
        ]
        own = own or near[row["path"]]
        own = [clip for clip in own if _span(clip)[0] < end_s and start_s < _span(clip)[1]]
        around = [
            clip
            for clip in own
            if _span(clip)[0] <= start_s and end_s <= _span(clip)[1]
            if clip["absent"] or taken_down.may_show(row) or (clip["box"] and not row["box"])
        ]
        if own:
            nearest = min(
                around, key=lambda clip: (clip["box"] != row["box"], -clip["t0_s"], _span(clip)), default=None
            )
            yield row, nearest


def _select_near(rows: pa.Table, others: pa.Table) -> Sequence[Row]:
    return list(
        rows.filter(pc.or_(*(pc.is_in(rows[name], others[name]) for name in ("source_key", "path")))).to_pylist()
    )


def _span(row: Mapping[str, Any]) -> tuple[float, float]:
    return row["t0_s"], row["t1_s"] or math.inf
