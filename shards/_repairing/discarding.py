"""Deletes damaged files that their own command makes again, or that the dataset does not need."""

import re
from contextlib import suppress
from pathlib import Path

from faceloom.errors import UserError
from faceloom.shards._format.analysis import ANALYSIS_FOLDER, part_of, remove_analysis
from faceloom.shards._format.leases import writing
from faceloom.shards._format.places import committed_parts
from faceloom.shards._format.record import SealedRecord
from faceloom.shards._format.storage import read_bytes, remove_files
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_ledger_path, layer_names, layer_record_path
from faceloom.shards.verify import verify

DISCARDABLE = (RECORD_NAME, LAYERS_FOLDER, ANALYSIS_FOLDER)


def discard_damaged(root: Path, name: str) -> int:
    """Delete what is damaged of ``name``, which is :data:`DISCARDABLE`. Returns the number of blocks and records.

    Raises :class:`UserError` if ``root`` is no dataset, or is in use.
    """
    if name == RECORD_NAME and committed_parts(root):
        with writing(root, "verify"):
            return _discard_record(root / name, DatasetRecord)
    DatasetRecord.load(root)
    with writing(root, "verify"):
        damaged = {problem.file for problem in verify(root)}
        if name == LAYERS_FOLDER:
            return sum(_discard_layer(root, layer, damaged) for layer in layer_names(root))
        found = (part_of(root / file) for file in damaged if file.startswith(f"{name}/"))
        for part in (parts := {part for part in found if part is not None}):
            remove_analysis(root, part)
        return len(parts)


def _discard_layer(root: Path, layer: str, damaged: set[str]) -> int:
    """A part without a fragment is encoded again."""
    pattern = re.compile(rf"layers/{layer}/part-(\d+)\.parquet|shards/part-(\d+)\.{layer}\.(?:tar|parquet)")
    parts = {int(found[1] or found[2]) for found in map(pattern.fullmatch, damaged) if found}
    with writing(root, "verify", layer):
        remove_files([layer_ledger_path(root, layer, part) for part in parts])
        return len(parts) + _discard_record(layer_record_path(root, layer), LayerRecord)


def _discard_record(path: Path, kind: type[SealedRecord]) -> int:
    with suppress(FileNotFoundError):
        try:
            kind.from_bytes(read_bytes(path), path, "")
        except UserError:
            remove_files([path])
            return 1
    return 0
