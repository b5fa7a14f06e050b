"""Finds the clips of an export whose reference image or voice is from a sample that it may no longer show.

Such a clip loses its files at once, and its row says why. The next run cuts its part again.
"""

from collections.abc import Collection
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom.curation.exports._references.origins import KINDS, has_origins
from faceloom.curation.exports._references.samples import Chosen, is_among, is_chosen, kept_samples
from faceloom.curation.exports.outcomes import _read_fragments, committed_parts
from faceloom.shards._format.left_out import read_left_out, unwanted

LOST = "has lost its reference image or voice, until the export is run again"
_IDS = pa.schema({"clip_id": pa.string()})


def clips_that_lose(dataset: Path, out: Path, parts: int, chosen: Chosen = None) -> dict[int, frozenset[str]]:
    """By part, those whose own sample may be shown, while one that they borrow from no longer may.

    Raises :class:`UserError` if a table cannot be read.
    """
    borrowed = []
    for part, rows in _read_fragments(
        out, committed_parts(out, parts), ["clip_id", *(f"{kind}_sample" for kind in KINDS)]
    ):
        if not has_origins(rows):
            return {}
        for kind in KINDS:
            columns = {"part": np.full(len(rows), part), "clip": rows["clip_id"], "sample": rows[f"{kind}_sample"]}
            borrowed.append(pa.table(columns).drop_null())
    if not borrowed:
        return {}
    samples = pa.concat_tables(kept_samples(dataset, parts, _IDS))
    staying = samples["clip_id"].filter(is_chosen(samples, chosen, unwanted(read_left_out(dataset))))
    rows = pa.concat_tables(borrowed)
    rows = rows.filter(is_among(rows["clip"], staying) & ~is_among(rows["sample"], staying))
    by_part = rows.group_by("part").aggregate([("clip", "list")]).to_pylist()
    return {each["part"]: frozenset(each["clip_list"]) for each in by_part}


def marked_as_lost(fragment: pa.Table, clips: Collection[str]) -> pa.Table:
    """A fragment of ``outcomes/`` in which these ``clips`` are left out, and name no other sample."""
    left_out = {"outcome": "left out", "message": LOST}
    rows = [
        {name: row[name] for name in ("clip_id", "source_key")} | left_out if row["clip_id"] in clips else row
        for row in fragment.to_pylist()
    ]
    return pa.Table.from_pylist(rows, fragment.schema)


def parts_to_cut_again(dataset: Path, out: Path, parts: int, chosen: Chosen) -> set[int]:
    """Those with a clip that has lost its reference image or voice, or must lose it."""
    marked = (part for part, rows in _read_fragments(out, None, ["message"]) if LOST in rows["message"].to_pylist())
    return {*marked, *clips_that_lose(dataset, out, parts, chosen)}
