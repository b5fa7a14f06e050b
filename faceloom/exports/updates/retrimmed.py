"""Preserve exported clips and their edited captions when a reviewer's trim changes their ids.

A reviewer's trim gives new ids to all samples of its segment, the time range of the source that was processed as a unit.
A clip that is otherwise unchanged keeps its files under its old id, and its new sample is called its *twin*. The other
clips of the segment are extracted again. If the user has edited the caption file of such a clip, the file is backed up, and
later moved to the new clip that succeeds it. If there is no successor, the backup stays.

The dataset still stores the samples with the old ids, and marks them as *replaced*. In :class:`ReplacedRows`,
``retrimmed_ids`` are those that a trim has replaced, and ``retrimmed_blocks`` are their blocks.
"""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.exports.outcomes import committed_blocks, read_outcome_fragments
from faceloom.exports.storage import find_files
from faceloom.exports.targets.target import Target
from faceloom.exports.updates.edits import EDITED_BACKUP_GLOB, back_up_edited_texts, is_edited
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.decisions.origins import MIN_SAME_SAMPLE_OVERLAP, get_sample_place
from faceloom.shards.decisions.places import FaceSpanIndex
from faceloom.shards.decisions.replaced import ReplacedRows, list_retrimmed_ids, read_replaced
from faceloom.shards.decisions.sample_places import iter_sample_spans
from faceloom.shards.decisions.trims import find_renamed_samples, read_made_trims
from faceloom.shards.decisions.verdicts import DecisionResolver
from faceloom.storage.whole_files import move_file


def find_exported_twins(dataset: Path, out: Path) -> dict[str, dict[str, Any]]:
    """Return the samples that the export has under an earlier id.

    Returns:
        A mapping from each current id to the old sample's row, with its ``clip_id`` and ``part``. The added entry
        ``current_block`` is the block of the current sample.
    """
    if not (twins := find_renamed_samples(dataset, replaced := read_replaced(dataset))):
        return {}
    blocks = replaced.retrimmed_blocks.intersection(committed_blocks(out, max(replaced.retrimmed_blocks) + 1))
    exported_ids = {row["clip_id"] for row in _iter_exported_rows(out, blocks, replaced.retrimmed_ids)}
    return {
        new_sample["clip_id"]: old_sample | {"current_block": new_sample["part"]}
        for old_sample, new_sample in twins
        if old_sample["clip_id"] in exported_ids
    }


def back_up_retrimmed_texts(
    replaced: ReplacedRows, out: Path, target: Target, changing_ids: Mapping[int, Iterable[str]]
) -> list[Path]:
    """Back up the edited caption files of the exported clips that a trim has replaced, and return the backups' paths.

    Args:
        changing_ids: The ids of the clips that the update is about to change, by block. Only these are considered.
    """
    if not (affected_blocks := replaced.retrimmed_blocks.intersection(changing_ids)):
        return []
    ids = pa.array([clip_id for block in affected_blocks for clip_id in changing_ids[block]], pa.string())
    rows = _iter_exported_rows(out, affected_blocks, ids.filter(pc.is_in(ids, replaced.retrimmed_ids)))
    return back_up_edited_texts(out, target, {row["clip_id"]: row["caption"] for row in rows})


def restore_retrimmed_texts(dataset: Path, out: Path, target: Target) -> None:
    """Move each backed-up caption of a replaced clip to its sample's present clip, wherever trims have moved that.

    A clip whose own caption file is edited does not receive one.
    """
    # Only text files are moved. A JSON file also describes its video, so it does not fit another clip.
    backup_by_id = {
        path.name.partition(".")[0]: path for path in find_files(out, EDITED_BACKUP_GLOB) if ".txt" in path.suffixes
    }
    if not backup_by_id:
        return
    replaced = read_replaced(dataset)
    if not (retrimmed_ids := list_retrimmed_ids(replaced.read_samples()).intersection(backup_by_id)):
        return

    samples = pa.concat_tables(iter_sample_spans(dataset, None))
    old_samples = samples.filter(pc.field("clip_id").isin(retrimmed_ids))
    source_samples = samples.filter(pc.is_in(samples["source_key"], old_samples["source_key"]))
    current_samples = replaced.drop_replaced(source_samples)
    trims = read_made_trims(dataset, source_samples, read_decisions(dataset))
    resolver = DecisionResolver(current_samples, None, trims=trims)
    span_index = FaceSpanIndex(current_samples)
    ids_without_origin = {clip_id for clip_id, trim in trims.items() if not trim.places[0].origin_s}
    for old_sample in reversed(old_samples.to_pylist()):
        # A sample's place is its video, time span and face. The resolver finds the rows of `current_samples` that the
        # sample has become, by following its origin: its time span before any trim. Not every trim stores an origin. So
        # if the resolver finds nothing, and the old or the new sample comes from such a trim, match them by time.
        place = get_sample_place(old_sample, trims)
        rows = resolver.find_sample(place) or [
            row
            for row in span_index.find_overlapping(place, MIN_SAME_SAMPLE_OVERLAP).tolist()
            if ids_without_origin & {old_sample["clip_id"], current_samples["clip_id"][row].as_py()}
        ]
        successors = current_samples.take(pa.array(rows, pa.int64()))
        for row in _iter_exported_rows(out, set(successors["part"].to_pylist()), successors["clip_id"]):
            if not is_edited(file := out / target.file("caption", row["clip_id"]), row["caption"]):
                move_file(backup_by_id[old_sample["clip_id"]], file)
                break


def _iter_exported_rows(out: Path, blocks: set[int], ids: pa.Array | pa.ChunkedArray) -> Iterator[dict[str, Any]]:
    """Yield the ``clip_id``, ``outcome`` and ``caption`` of each exported clip in ``blocks`` whose id is among ``ids``."""
    for _, rows in read_outcome_fragments(out, sorted(blocks), ["clip_id", "outcome", "caption"]):
        yield from rows.filter(pc.is_in(rows["clip_id"], ids)).filter(pc.field("outcome") == "exported").to_pylist()
