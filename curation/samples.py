"""Reads kept clips back from the shards, by clip id or source key. If a clip has no sample, the error says why."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.finding import find_dataset
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.layers import LayerRecord, amended_meta, layer_ledger_path, layer_names
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER, CLIP_ID, decode_field
from faceloom.storage.location import AnyPath, location

_LEDGER_COLUMNS = ["clip_id", "source_key", "outcome", "rule", "value", "threshold", "stage", "error", "message"]


def kept_samples(dataset: AnyPath, clip: str | None) -> Iterator[dict[str, Any]]:
    """The decoded fields of the kept clips that ``clip`` names, or of all kept clips.

    They include flow and face tokens that were added later. Yields at least one, or raises :class:`UserError`.
    """
    dataset = find_dataset(dataset)
    try:
        base = DatasetRecord.load(dataset)
        added = [
            LayerRecord.load(dataset, n, base, may_lag=True).layer for n in layer_names(dataset) if n in ADDED_LAYERS
        ]
        for part, clip_id in kept_clips(dataset, clip):
            tar, sample = tar_path(dataset, part), _fields(dataset, part, BASE_LAYER, clip_id)
            # Files are named after the id, so it must be a valid id, and the sample must have the same one.
            if not CLIP_ID.fullmatch(clip_id) or sample.get("meta.json", {}).get("clip_id") != clip_id:
                raise DamageError(f"{tar}: the sample that the ledger lists as clip {clip_id!a} does not have that id")
            later: dict[str, Any] = {}
            for layer in added:
                if layer_ledger_path(dataset, layer, part).is_file():
                    later |= _fields(dataset, part, layer, clip_id)
            meta = amended_meta(sample["meta.json"], later.pop("flow.json", None), "face_tokens.npy" in later)
            yield sample | later | {"meta.json": meta}
    except (DamageError, ValueError) as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(dataset)}") from None


def kept_sample(dataset: AnyPath, clip: str) -> dict[str, Any]:
    """The one kept clip that ``clip`` names. Raises :class:`UserError` if there is none, or more than one."""
    dataset = find_dataset(dataset)
    sample, *others = kept_samples(dataset, clip)
    if others:
        ids = ", ".join(each["meta.json"]["clip_id"] for each in [sample, *others])
        raise UserError(f"{dataset} has several kept clips of {clip}; give the id of one of them: {ids}")
    return sample


def kept_clips(dataset: AnyPath, clip: str | None) -> Iterator[tuple[int, str]]:
    """Part and id of the clips that :func:`kept_samples` reads.

    They come from the ledger, which also knows why a clip has no sample. A replaced clip is found only by its id.
    """
    dataset = location(dataset)
    DatasetRecord.load(dataset)
    table = ClipTable(dataset)
    refused = []
    kept = 0
    named = pc.scalar(True) if clip is None else pc.field("source_key") == clip
    current = (
        row | {"part": part}
        for part, rows in table.iter_blocks(_LEDGER_COLUMNS)
        for row in rows.filter(named).to_pylist()
    )
    for row in table.find(filter(None, [clip]), _LEDGER_COLUMNS).values() or current:
        if row["outcome"] == "kept":
            kept += 1
            yield row["part"], row["clip_id"]
        elif clip is not None:
            refused.append(_why_not(row))
    if refused and not kept:
        raise UserError(
            f"{clip} has no sample in {dataset}: {refused[0]}; list all clips with: "
            f"faceloom status {quote_path(dataset)} --clips"
        )
    if not kept:
        raise UserError(
            f"{dataset} has no {'kept clip yet' if clip is None else f'clip with the id or source key {clip}'}"
        )


def _fields(dataset: Path, part: int, layer: str, clip_id: str) -> dict[str, Any]:
    """The decoded fields that one layer has of a sample."""
    tar = tar_path(dataset, part, layer)
    index = read_index(index_path(dataset, part, layer))
    entries = [entry for entry in index.entries if entry.key == clip_id]
    return {entry.field: decode_field(entry.field, read_field(tar, entry)) for entry in entries}


def _why_not(row: Mapping[str, Any]) -> str:
    if row["outcome"] == "rejected":
        return f"it was rejected by rule {row['rule']} ({row['value']:.4g}, threshold {row['threshold']:.4g})"
    if row["outcome"] == "unknown":
        return "no rule rejects it under the settings applied later, but it never became a sample: curate it again"
    return f"it failed in {row['stage']} ({row['error']}: {row['message']})"
