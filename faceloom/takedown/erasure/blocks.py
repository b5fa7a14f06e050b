"""Rewrite one block of a dataset without some ledger rows, in all its layers. This may run on any cluster node.

In each layer, a block has a tar and a ledger fragment. The new files go into a staging folder, so the dataset itself
does not change here.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.contents.stored_layer import StoredLayer, read_fragment
from faceloom.shards.dataset import DatasetRecord, LayerFile, RewrittenBlock
from faceloom.shards.format.tracks import Span, prepare_track_removal
from faceloom.shards.layers import LayerRecord
from faceloom.shards.repair.gaps import describe_rewrite
from faceloom.shards.schema import BASE_LAYER


@dataclass(frozen=True)
class PreparedBlock:
    """The description of a block that was rewritten into the staging folder.

    Attributes:
        stretches: The fragment's columns ``clip_id`` and, if it has it, ``stretches``. In these,
            :func:`prepare_track_removal` has *blanked* the removed stretches, which keep only their ``lane`` and time.
        successor_ids: Maps the id of each entry that loses its own row to the id of the remaining sample that takes its
            place.
    """

    stretches: pa.Table
    successor_ids: Mapping[str, str]
    files: dict[str, LayerFile] = field(default_factory=dict)
    """The new tars, by layer."""
    ledger: dict[str, str] = field(default_factory=dict)
    """The sha256 of each new ledger fragment, by layer."""
    rewritten: list[RewrittenBlock] = field(default_factory=list)
    """The changes of each layer, described for readers that started before the takedown. It is empty for a block of an
    unfinished run.
    """


@dataclass(frozen=True)
class BlockWriter:
    """Rewrites blocks of the dataset ``root`` into the staging folder ``out``.

    Attributes:
        layers: The record of each added layer, with the numbers of the blocks that the layer has.
        face_tracks: The face tracks to remove, by the id of their entry.
    """

    root: Path
    out: Path
    record: DatasetRecord
    layers: Sequence[tuple[LayerRecord, set[int]]]
    face_tracks: Mapping[str, Sequence[Span]]

    def prepare(self, job: tuple[int, list[str]]) -> PreparedBlock:
        """Write a block without some rows: its base fragment, each other fragment that changes, and each tar that loses
        a sample.

        Args:
            job: The number of the block, and the ids of the rows to remove.
        """
        block = job[0]
        removed_ids = pa.array(job[1], pa.string())
        record = self.record
        if block >= record.manifest.blocks:
            # An unfinished run is adding this block. The record has no hash for its fragment, and is marked as
            # incomplete so that `read_fragment` expects none.
            record = record.model_copy(update={"complete": False})
        table, successors = prepare_track_removal(
            read_fragment(self.root, record, block), removed_ids, self.face_tracks
        )
        prepared = PreparedBlock(
            table.select([name for name in ("clip_id", "stretches") if name in table.column_names]), successors
        )

        # Collect the layers that have this block. "kept" and "encoded" become each layer's ``done``: the ``outcome`` of
        # the rows that have a sample in its tar.
        stored_layers = [StoredLayer(self.root, BASE_LAYER, record, "kept", table, np.full(len(table), block))]
        for added_layer in (added_layer for added_layer, blocks in self.layers if block in blocks):
            table = read_fragment(self.root, added_layer, block)
            stored_layers.append(
                StoredLayer(self.root, added_layer.layer, added_layer, "encoded", table, np.full(len(table), block))
            )

        for layer in stored_layers:
            is_removed = pc.is_in(layer.rows["clip_id"], removed_ids).to_numpy()
            remaining_indices = np.flatnonzero(~is_removed)

            # The fragment's metadata identifies what made the layer, and the new fragment keeps that.
            run_id = (layer.rows.schema.metadata or {}).get(b"run", b"").decode()

            # Rewrite the tar only if it loses a sample. The base fragment is written even if it loses no row, because
            # its stretches may have been blanked.
            if (pc.equal(layer.rows["outcome"], layer.done).to_numpy() & is_removed).any():
                prepared.files[layer.name], prepared.ledger[layer.name] = layer.write_block(
                    self.out, block, remaining_indices, run_id
                )
            elif is_removed.any() or layer.name == BASE_LAYER:
                prepared.ledger[layer.name] = layer.write_ledger(self.out, block, remaining_indices, run_id)
            if record.complete and layer.name in prepared.ledger:
                prepared.rewritten.append(describe_rewrite(layer, block, set(job[1]), prepared.files.get(layer.name)))
        return prepared
