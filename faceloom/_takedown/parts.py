"""Prepares one part of a dataset without some clips, in all its layers. This may run on any node."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._contents.stored_layer import StoredLayer, read_fragment
from faceloom.shards._format.tracks import Span, prepare_track_removal
from faceloom.shards._repairing.gaps import describe_rewrite
from faceloom.shards.dataset import DatasetRecord, LayerFile, _RewrittenPart
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import BASE_LAYER


@dataclass(frozen=True)
class PreparedPart:
    """A part that was written again. ``stretches`` and ``heirs`` come from :func:`prepare_track_removal`."""

    stretches: pa.Table
    heirs: Mapping[str, str]
    files: dict[str, LayerFile] = field(default_factory=dict)
    """The new tars, by layer."""
    ledger: dict[str, str] = field(default_factory=dict)
    """The sha256 of the new fragments, by layer."""
    rewritten: list[_RewrittenPart] = field(default_factory=list)
    """The same changes, for readers that have begun."""


@dataclass(frozen=True)
class PartWriter:
    """Writes parts of ``root`` into ``out``. Each of the ``layers`` comes with the parts that it has."""

    root: Path
    out: Path
    record: DatasetRecord
    layers: Sequence[tuple[LayerRecord, set[int]]]
    lanes: Mapping[str, Sequence[Span]]

    def prepare(self, job: tuple[int, list[str]]) -> PreparedPart:
        """Write a part without the rows with these ids: each ledger fragment that changes and, if need be, its tar."""
        part = job[0]
        ids = pa.array(job[1], pa.string())
        record = self.record
        if part >= record.manifest.blocks:  # a run is adding it
            record = record.model_copy(update={"complete": False})
        table, heirs = prepare_track_removal(read_fragment(self.root, record, part), ids, self.lanes)
        made = PreparedPart(
            table.select([name for name in ("clip_id", "stretches") if name in table.column_names]), heirs
        )
        stored = [StoredLayer(self.root, BASE_LAYER, record, "kept", table, np.full(len(table), part))]
        for other in (other for other, parts in self.layers if part in parts):
            table = read_fragment(self.root, other, part)
            stored.append(StoredLayer(self.root, other.layer, other, "encoded", table, np.full(len(table), part)))
        for layer in stored:
            gone = pc.is_in(layer.rows["clip_id"], ids).to_numpy()
            stay = np.flatnonzero(~gone)
            run = (layer.rows.schema.metadata or {}).get(b"run", b"").decode()
            if (pc.equal(layer.rows["outcome"], layer.done).to_numpy() & gone).any():
                made.files[layer.name], made.ledger[layer.name] = layer.write_part(self.out, part, stay, run)
            elif gone.any() or layer.name == BASE_LAYER:
                made.ledger[layer.name] = layer.write_ledger(self.out, part, stay, run)
            if record.complete and layer.name in made.ledger:
                made.rewritten.append(describe_rewrite(layer, part, set(job[1]), made.files.get(layer.name)))
        return made
