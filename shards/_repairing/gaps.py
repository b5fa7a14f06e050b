"""A repair leaves out replaced samples. They become gaps, as after a takedown, so that readers and layers go on."""

import hashlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards._contents.stored_layer import StoredLayer, read_fragment
from faceloom.shards._decisions.places import extract_sample_spans
from faceloom.shards._format.ledger_reading import read_ledger_files
from faceloom.shards.dataset import DatasetRecord, LayerFile, _RewrittenPart, _TakedownEntry, index_path, ledger_path
from faceloom.shards.index import DamageError, read_index, read_layer_file
from faceloom.shards.layers import LayerRecord, layer_ledger_path
from faceloom.storage._replacing import NEXT_FOLDER
from faceloom.storage._whole_files import read_bytes


def find_gaps(root: Path, record: DatasetRecord, new: LayerFile) -> _RewrittenPart | None:
    """How the prepared tar ``new`` differs from the old one, if it is known only to lack samples or to have other labels."""
    part = new.part
    old = record.shards[new.part]
    now = read_index(index_path(root / NEXT_FOLDER, part))
    was = list[str]()
    try:
        index = read_index(index_path(root, part))
        # A corrected label changes meta.json.
        same = [
            {(each.member, each.crc32c) for each in own.entries if each.field != "meta.json"} for own in (now, index)
        ]
        was = list(index.keys) if same[0] <= same[1] else []
    except DamageError:
        with suppress(UserError, DamageError):
            (made,) = read_ledger_files([ledger_path(root / NEXT_FOLDER, part)], None, "repair it again")
            before = _list_windows(read_fragment(root, record, part))
            was = [clip for clip, *_ in before] if set(_list_windows(made)) <= set(before) else []
    staying = set(now.keys)
    if len(was) != old.samples or tuple(key for key in was if key in staying) != now.keys:
        return None
    rows = {_TakedownEntry.hash_id(key): row for row, key in enumerate(was) if key not in staying}
    return _RewrittenPart(part=part, layer=old.layer, ledger=record.ledger[part], tars=(old, new), rows=rows)


def _list_windows(rows: pa.Table) -> list[tuple[Any, ...]]:
    return list(
        zip(*extract_sample_spans(rows, 0).select(["clip_id", "t0_s", "t1_s"]).to_pydict().values(), strict=True)
    )


def prepare_layer_with_gaps(
    root: Path, base: DatasetRecord, name: str, gaps: Sequence[_RewrittenPart]
) -> tuple[LayerRecord, list[_RewrittenPart]] | None:
    """Write the parts of a layer without the samples of the ``gaps``. None if it lacks a part, or is damaged."""
    try:
        layer = LayerRecord.load(root, name, base, may_lag=True)
        changes = []
        shards = {each.part: each for each in layer.shards}
        ledger = list(layer.ledger)
        for each in gaps:
            if (part := each.part) >= len(ledger):
                return None
            rows = read_fragment(root, layer, part)
            stored = StoredLayer(root, name, layer, "encoded", rows, np.full(len(rows), part))
            ids, run = rows["clip_id"].to_pylist(), (rows.schema.metadata or {}).get(b"run", b"").decode()
            gone = {clip for clip in ids if _TakedownEntry.hash_id(clip) in each.rows}
            tar, ledger[part] = stored.write_part(
                root / NEXT_FOLDER, part, np.flatnonzero([clip not in gone for clip in ids]), run
            )
            changes.append(describe_rewrite(stored, part, gone, None if tar == shards[part] else tar))
            shards[part] = tar
    except (UserError, DamageError):
        return None
    return layer.model_copy(update={"shards": tuple(shards.values()), "ledger": tuple(ledger)}), changes


def describe_rewrite(layer: StoredLayer, part: int, gone: set[str], new: LayerFile | None) -> _RewrittenPart:
    """How ``layer`` changes when it loses the rows ``gone``, and perhaps gets a ``new`` tar."""
    if layer.record.complete:
        old = layer._files[part]
        ledger = layer.record.ledger[part]
    else:  # it is being extended, and lists no files until that is done
        old = read_layer_file(layer.root, part, layer.name)
        ledger = hashlib.sha256(read_bytes(layer_ledger_path(layer.root, layer.name, part))).hexdigest()
    keys = layer.rows["clip_id"].filter(pc.equal(layer.rows["outcome"], layer.done)).to_pylist()
    rows = {_TakedownEntry.hash_id(key): row for row, key in enumerate(keys) if key in gone}
    return _RewrittenPart(part=part, layer=layer.name, ledger=ledger, tars=(old, new) if new else (), rows=rows)
