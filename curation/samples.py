"""Read samples back from a dataset's shards, by id or source key. If a video has no sample, the error says why.

A *layer* is a group of sample fields with its own tar in each block.
"""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, LedgerTable, concat_ledger_rows
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.source_identity import NAME_COLUMNS, list_possible_keys, match_source_name
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.layers import LayerRecord, amended_meta, layer_ledger_path, layer_names
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER, CLIP_ID, decode_field
from faceloom.storage.location import AnyPath, location

_LEDGER_COLUMNS = ["clip_id", *NAME_COLUMNS, "outcome", "rule", "value", "threshold", "stage", "error", "message"]


def kept_samples(dataset: AnyPath, clip: str | None) -> Iterator[dict[str, Any]]:
    """Yield the decoded fields of samples, including flow and face tokens that were added later.

    Args:
        clip: An id or source key, or None for all samples.

    Raises:
        UserError: If there is no such sample, or the dataset is damaged.
    """
    dataset = find_dataset(dataset)
    try:
        record = DatasetRecord.load(dataset)

        # `faceloom add` stores flow and face tokens in layers of their own. `may_lag` accepts a layer that was made
        # before the dataset last changed, and so may lack some blocks.
        added_layers = [
            LayerRecord.load(dataset, name, record, may_lag=True).layer
            for name in layer_names(dataset)
            if name in ADDED_LAYERS
        ]
        for block, clip_id in iter_kept_sample_ids(dataset, clip):
            tar = tar_path(dataset, block)
            sample = _read_layer_fields(dataset, block, BASE_LAYER, clip_id)
            # Files are named after the id, so it must be a valid id, and the sample must have the same one.
            if not CLIP_ID.fullmatch(clip_id) or sample.get("meta.json", {}).get("clip_id") != clip_id:
                raise DamageError(f"{tar}: the sample that the ledger lists as {clip_id!a} has a different id")
            added_fields: dict[str, Any] = {}
            for layer in added_layers:
                if layer_ledger_path(dataset, layer, block).is_file():
                    added_fields |= _read_layer_fields(dataset, block, layer, clip_id)

            # Make the metadata read as if the added fields had been computed with the rest of the sample.
            meta = amended_meta(
                sample["meta.json"], added_fields.pop("flow.json", None), "face_tokens.npy" in added_fields
            )
            yield sample | added_fields | {"meta.json": meta}
    except (DamageError, ValueError) as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(dataset)}") from None


def kept_sample(dataset: AnyPath, clip: str) -> dict[str, Any]:
    """Return the decoded fields of the one sample with this id or source key.

    Raises:
        UserError: If there is no such sample or more than one, or if the dataset is damaged.
    """
    dataset = find_dataset(dataset)
    sample, *other_samples = kept_samples(dataset, clip)
    if other_samples:
        ids = ", ".join(match["meta.json"]["clip_id"] for match in [sample, *other_samples])
        raise UserError(f"{dataset} has several samples of {clip}; pass the id of one of them: {ids}")
    return sample


def iter_kept_sample_ids(dataset: AnyPath, clip: str | None) -> Iterator[tuple[int, str]]:
    """Yield the block and the id of each matching sample, as listed in the ledger.

    A sample that was replaced by processing it again is found only by its id.

    Args:
        clip: An id, a source key or ``dataset/key``, or None for all samples.

    Raises:
        UserError: If there is no such sample. If the video exists, the message says why it has no sample.
    """
    dataset = location(dataset)

    # Load the dataset's record only to raise an error if it is missing or damaged.
    DatasetRecord.load(dataset)
    table = LedgerTable(dataset)
    reasons = []
    num_kept = 0

    # Look `clip` up as an id first.
    for row in table.find(filter(None, [clip]), _LEDGER_COLUMNS).values() or _iter_source_rows(table, clip):
        if row["outcome"] == "kept":
            num_kept += 1
            yield row["part"], row["clip_id"]
        elif clip is not None:
            reasons.append(_explain_missing_sample(row))
    if reasons and not num_kept:
        raise UserError(
            f"{clip} has no sample in {dataset}: {reasons[0]}; list all videos with: faceloom status "
            f"{quote_path(dataset)} --clips"
        )
    if not num_kept:
        raise UserError(
            f"{dataset} has no {'samples yet' if clip is None else f'video or sample with the id or source key {clip}'}"
        )


def _iter_source_rows(table: LedgerTable, name: str | None) -> Iterator[dict[str, Any]]:
    """Yield the current ledger rows of the sources with this name, or of all if it is None.

    Each row has the number of its block under ``part``.
    """
    batches: Iterable[pa.Table] = table.iter_batches(_LEDGER_COLUMNS)
    if name is not None:
        may_match = pc.field("source_key").isin(list_possible_keys([name]))
        if candidates := [batch.filter(may_match) for batch in batches]:
            rows = concat_ledger_rows(candidates)
            batches = [rows.filter(match_source_name(rows, name))]
    for batch in batches:
        yield from (row | {"part": row[BLOCK_COLUMN]} for row in batch.to_pylist())


def _read_layer_fields(dataset: Path, block: int, layer: str, clip_id: str) -> dict[str, Any]:
    """Read and decode the fields that one layer holds for a sample."""
    tar = tar_path(dataset, block, layer)
    index = read_index(index_path(dataset, block, layer))
    entries = [entry for entry in index.entries if entry.key == clip_id]
    return {entry.field: decode_field(entry.field, read_field(tar, entry)) for entry in entries}


def _explain_missing_sample(row: Mapping[str, Any]) -> str:
    """Return a sentence on why the video of a ledger row has no sample."""
    if row["outcome"] == "rejected":
        return f"it was rejected by the filter {row['rule']} ({row['value']:.4g}, threshold {row['threshold']:.4g})"
    if row["outcome"] == "unknown":
        return "it passes the thresholds that were applied later, but no sample was ever made from it: curate it again"
    return f"it failed in {row['stage']} ({row['error']}: {row['message']})"
