"""Reads the stretches of a dataset, a few thousand rows of its ledger at a time."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._time.spans import Ints
from faceloom.curation._time.table import COLUMNS, Spans, conformed, stretch_table
from faceloom.curation.ledger import read_fragments
from faceloom.shards.dataset import LEDGER_FOLDER, DatasetRecord, index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import FRAMES, decode_field

LOOKED_UP = 200
"""For so many clips without ``stretches``, the place of the first sample is read from its shard."""
_BATCH_ROWS = 16_384


def stretch_batches(dataset: Path) -> Iterator[pa.Table]:
    """All stretches of ``dataset``, in tables that each have whole sources; see :func:`stretch_table`.

    Memory holds a batch, the rows of sources that continue in a later one, and a few numbers per source. Raises
    :class:`UserError` if the ledger cannot be read.
    """
    frames = window_frames(DatasetRecord.load(dataset))
    paths = sorted((dataset / LEDGER_FOLDER).glob("part-*.parquet"))
    sources, last = _last_batches(paths)
    waiting: defaultdict[int, list[pa.Table]] = defaultdict(list)
    placed: dict[str, tuple[float, float]] = {}
    tried = 0

    def fragments() -> Iterator[pa.Table]:
        nonlocal tried
        for path, fragment in zip(paths, read_fragments(paths, COLUMNS), strict=True):
            if tried < LOOKED_UP:
                clips = unplaced(fragment)[: LOOKED_UP - tried]
                placed.update(first_windows(dataset, int(path.stem.removeprefix("part-")), fragment, clips, frames))
                tried += len(clips)
            yield fragment

    for number, batch in enumerate(_batches(fragments())):
        due = last[np.searchsorted(sources, _hashes(batch))]
        for later in np.unique(due).tolist():
            waiting[later].append(batch.filter(due == later))
        if rows := waiting.pop(number, None):
            yield stretch_table(pa.concat_tables(rows, promote_options="permissive"), frames, placed)


def window_frames(record: DatasetRecord) -> int:
    """The frames of a whole window in the dataset of ``record``."""
    return int(record.config.get("window", {}).get("frames", FRAMES))


def unplaced(ledger: pa.Table) -> list[str]:
    """The ids of the kept clips for which ``ledger`` does not say where their first sample lies."""
    rows = conformed(ledger)
    own = pc.and_(pc.is_null(rows["of_clip"]), pc.is_null(rows["stretches"]))
    return list(rows["clip_id"].filter(pc.and_(own, pc.equal(rows["outcome"], "kept"))).to_pylist())


def first_windows(dataset: Path, part: int, ledger: pa.Table, clips: Sequence[str], frames: int) -> Spans:
    """The spans of the samples ``clips`` of ``part``, as far as its shard can be read. A whole window has ``frames``.

    A sample has the times of its container, which need not begin at 0. A further window in ``ledger`` tells the difference.
    """
    spans: dict[str, tuple[float, float]] = {}
    if not clips:
        return spans
    rows = conformed(ledger).select(["clip_id", "of_clip", "outcome", "t0_s"])
    rows = rows.filter(pc.and_(pc.is_in(rows["of_clip"], pa.array(clips)), pc.equal(rows["outcome"], "kept")))
    further = {row["of_clip"]: row for row in rows.to_pylist()}
    # After damage, the other spans are marked as estimates; `faceloom verify` names it.
    with suppress(DamageError, OSError, KeyError, ValueError):
        index = read_index(index_path(dataset, part))

        def meta_of(clip_id: str) -> Any:
            return decode_field("meta.json", read_field(tar_path(dataset, part), index.entry(clip_id, "meta.json")))

        for clip_id in clips:
            meta, other = meta_of(clip_id), further.get(clip_id)
            start_s = meta["pts_s"][0] - (meta_of(other["clip_id"])["pts_s"][0] - other["t0_s"] if other else 0)
            spans[clip_id] = start_s, start_s + (frames if meta["n_valid"] == FRAMES else meta["n_valid"]) / meta["fps"]
    return spans


def _last_batches(paths: Sequence[Path]) -> tuple[Ints, Ints]:
    """The hashes of all sources, ascending, and the last batch that has a row of each."""
    found = [np.unique(_hashes(batch)) for batch in _batches(read_fragments(paths, ["dataset", "source_key"]))]
    numbers = np.repeat(np.arange(len(found)), [len(hashes) for hashes in found]) if found else np.zeros(0, np.int64)
    sources, at = np.unique(np.concatenate([np.zeros(0, np.int64), *found])[::-1], return_index=True)
    return sources, numbers[::-1][at]


def _batches(fragments: Iterable[pa.Table]) -> Iterator[pa.Table]:
    held: list[pa.Table] = []
    rows = 0
    for fragment in fragments:
        held.append(fragment)
        rows += len(fragment)
        if rows >= _BATCH_ROWS:
            yield pa.concat_tables(held, promote_options="permissive").combine_chunks()
            held, rows = [], 0
    if rows:
        yield pa.concat_tables(held, promote_options="permissive").combine_chunks()


def _hashes(rows: pa.Table) -> Ints:
    """One per row, of its source key. Sources with the same hash only wait for each other."""
    keys = rows["source_key"].combine_chunks().dictionary_encode()
    return np.asarray(np.array([hash(key) for key in keys.dictionary.to_pylist()], np.int64)[keys.indices.to_numpy()])
