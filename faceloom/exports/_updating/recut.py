"""A reviewer's cut gives all samples of its piece new ids. The unchanged clips keep their files, under their old ids.

The edited text of another clip waits among the copies of edited files until its successor is there. Else the copy stays.
"""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.exports._storage import find_files
from faceloom.exports._updating.edits import EDITED_BACKUP_GLOB, back_up_edited_texts, is_edited
from faceloom.exports.outcomes import _read_fragments, committed_parts
from faceloom.exports.targets import Target
from faceloom.shards._decisions.cuts import find_renamed_samples
from faceloom.shards._decisions.places import FaceSpanIndex, get_face_span
from faceloom.shards._decisions.replaced import ReplacedRows, list_recut_ids, read_replaced
from faceloom.shards._decisions.sample_places import iter_sample_spans
from faceloom.storage._whole_files import move_file


def find_exported_twins(dataset: Path, out: Path) -> dict[str, dict[str, Any]]:
    """For each sample that ``out`` has under an earlier id, that ``clip_id``, its ``part``, and the sample's ``own_part``."""
    if not (twins := find_renamed_samples(dataset, replaced := read_replaced(dataset))):
        return {}
    parts = replaced.recut_parts.intersection(committed_parts(out, max(replaced.recut_parts) + 1))
    exported = {row["clip_id"] for row in _read_exported(out, parts, replaced.recut_ids)}
    return {new["clip_id"]: old | {"own_part": new["part"]} for old, new in twins if old["clip_id"] in exported}


def back_up_recut_texts(
    replaced: ReplacedRows, out: Path, target: Target, changing: Mapping[int, Iterable[str]]
) -> list[Path]:
    """Copy the edited texts of the recut clips among the ``changing`` ones, which are by part. Returns the copies."""
    if not (affected := replaced.recut_parts.intersection(changing)):
        return []
    ids = pa.array([clip for part in affected for clip in changing[part]], pa.string())
    rows = _read_exported(out, affected, ids.filter(pc.is_in(ids, replaced.recut_ids)))
    return back_up_edited_texts(out, target, {row["clip_id"]: row["caption"] for row in rows})


def restore_recut_texts(dataset: Path, out: Path, target: Target) -> None:
    """Give each copy to a clip that lies mostly within the old one, unless that has an edited text of its own."""
    # A JSON file also describes its video, so it cannot be taken as it is.
    copies = {
        path.name.partition(".")[0]: path for path in find_files(out, EDITED_BACKUP_GLOB) if ".txt" in path.suffixes
    }
    if not copies:
        return
    replaced = read_replaced(dataset)
    if not (ids := list_recut_ids(replaced.read_samples()).intersection(copies)):
        return
    samples = pa.concat_tables(iter_sample_spans(dataset, None))
    old = samples.filter(pc.field("clip_id").isin(ids))
    now = replaced.drop_replaced(samples.filter(pc.is_in(samples["source_key"], old["source_key"])))
    places = FaceSpanIndex(now)
    for before in reversed(old.to_pylist()):
        heirs = now.take(places.find_overlapping(get_face_span(before, before["clip_id"]), 0.5))
        for row in _read_exported(out, set(heirs["part"].to_pylist()), heirs["clip_id"]):
            if not is_edited(file := out / target.file("caption", row["clip_id"]), row["caption"]):
                move_file(copies[before["clip_id"]], file)
                break


def _read_exported(out: Path, parts: set[int], ids: pa.Array | pa.ChunkedArray) -> Iterator[dict[str, Any]]:
    for _, rows in _read_fragments(out, sorted(parts), ["clip_id", "outcome", "caption"]):
        yield from rows.filter(pc.is_in(rows["clip_id"], ids)).filter(pc.field("outcome") == "exported").to_pylist()
