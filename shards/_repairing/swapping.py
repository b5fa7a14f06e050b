"""Puts blocks that were prepared in ``next/`` in the place of damaged ones, all at once."""

import hashlib
from collections.abc import Mapping, Sequence
from itertools import product
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._format.catalogue import remove_volumes
from faceloom.shards._format.inventory import read_inventory, write_inventory
from faceloom.shards._format.ledger_reading import read_ledger_files
from faceloom.shards._repairing.damage import has_intact_fragment
from faceloom.shards._repairing.gaps import find_gaps, prepare_layer_with_gaps
from faceloom.shards._side_tables.analysis import remove_analysis
from faceloom.shards._side_tables.captions import StoredCaptions, captions_file
from faceloom.shards._side_tables.measures import read_measure_values, read_measures, remove_measure_rows
from faceloom.shards._side_tables.worse_copies import drop_copy_rows, read_copies, write_copies
from faceloom.shards.dataset import (
    NEXT_RECORD_NAME,
    SHARD_FOLDER,
    DatasetRecord,
    ManifestSummary,
    _RewrittenPart,
    _TakedownEntry,
    index_path,
    ledger_path,
    part_name,
    tar_path,
)
from faceloom.shards.index import read_layer_file
from faceloom.shards.layers import LayerRecord, layer_ledger_path, layer_names
from faceloom.storage._replacing import NEXT_FOLDER
from faceloom.storage._whole_files import files_below, read_bytes, remove_files, write_table


def read_prepared_outcomes(root: Path, part: int) -> pa.Table:
    """The outcomes of a prepared block."""
    columns = ["clip_id", "of_clip", "dataset", "source_key", "outcome", "file_checksum"]
    return next(read_ledger_files([ledger_path(root / NEXT_FOLDER, part)], columns, "run the same command again"))


def swap_blocks(root: Path, record: DatasetRecord, parts: Sequence[int]) -> DatasetRecord:
    """Replace these ``parts``, and return the new record. The caller holds the lease.

    If they have their old bytes, the record stays as it is, and so does all that depends on it. Otherwise the dataset goes
    on under a new checksum, and its layers lose the parts with other samples. Samples that are only left out become gaps.
    """
    prepared = root / NEXT_FOLDER
    shards = list(record.shards)
    ledger = list(record.ledger)
    changed = {}
    only_shards = set()
    for part in parts:
        shards[part] = read_layer_file(prepared, part)
        sha256 = hashlib.sha256(read_bytes(ledger_path(prepared, part))).hexdigest()
        if (shards[part], sha256) == (record.shards[part], ledger[part]):
            continue
        if shards[part] == record.shards[part] and has_intact_fragment(root, record, part):
            # The old rows still know why a video was rejected that is gone now.
            only_shards.add(part_name(part))
        else:
            ledger[part], changed[part] = sha256, read_prepared_outcomes(root, part)
    beside = (path for path in files_below(prepared) if path.parent.name != SHARD_FOLDER)
    remove_files([path for path in beside if path.stem in only_shards])
    new = record.model_copy(update={"shards": tuple(shards), "ledger": tuple(ledger)})
    if changed:
        other = [part for part in changed if shards[part].sha256 != record.shards[part].sha256]
        gaps = [each for part in other if (each := find_gaps(root, record, shards[part]))]
        layers, rewritten = _prepare_layers(root, record, other, gaps)
        new = _continue(root, record, new, changed, [*gaps, *rewritten])
        for layer in layers:
            layer.model_copy(update={"base": new.checksum} if layer.base == record.checksum else {}).save(prepared)
        _prepare_tables(root, changed)
        remove_volumes(root, changed)
    for part in changed:
        remove_analysis(root, part)
    new.save(prepared)
    record._commit_prepared_files(root)
    return new


def _prepare_layers(
    root: Path, record: DatasetRecord, parts: Sequence[int], gaps: Sequence[_RewrittenPart]
) -> tuple[list[LayerRecord], list[_RewrittenPart]]:
    """The layers that follow the ``gaps``, and how. The others lose these ``parts``."""
    layers = []
    rewritten = []
    for name in layer_names(root):
        if len(gaps) == len(parts) and (made := prepare_layer_with_gaps(root, record, name, gaps)):
            layers.append(made[0])
            rewritten += made[1]
            continue
        for folder, part in product((root / NEXT_FOLDER, root), parts):
            remove_files([layer_ledger_path(folder, name, part)])
            remove_files([tar_path(folder, part, name), index_path(folder, part, name)])
    return layers, rewritten


def _continue(
    root: Path, old: DatasetRecord, new: DatasetRecord, changed: Mapping[int, pa.Table], gaps: Sequence[_RewrittenPart]
) -> DatasetRecord:
    """``new`` as the successor of ``old``. Also prepares the record of a run that is adding clips."""
    blocks = old.manifest.blocks
    before = tuple(map(old.manifest.block_rows, range(blocks)))
    counts = tuple(changed[part]["of_clip"].null_count if part in changed else before[part] for part in range(blocks))
    unbridged = changed.keys() - {each.part for each in gaps}
    same = min((part for part in unbridged if new.shards[part].sha256 != old.shards[part].sha256), default=blocks)
    grown = {checksum: count for checksum, count in {**old.grown_from, old.checksum: blocks}.items() if count <= same}
    summary = ManifestSummary.of(old.manifest.sha256, 0, old.manifest.block_clips, counts)
    update = {"manifest": summary, "continues": (*old.continues, old.checksum), "grown_from": grown}
    new = new.model_copy(update=update)._with_history_from(old, "repair")
    if gaps:
        new = new.model_copy(
            update={"removals": (*old.removals, _TakedownEntry(base=old.checksum, rewritten=tuple(gaps), doubtful=()))}
        )
    if (adding := old.in_work(root)) is old:
        remove_files([root / NEXT_RECORD_NAME])  # a finished run may have left it, and it would count again
        return new
    # Without its manifest's hash, that run plans its remaining blocks anew.
    earlier = counts + adding.manifest.earlier[blocks:]
    clips = adding.manifest.clips + sum(counts) - sum(before)
    summary = adding.manifest.model_copy(update={"sha256": "", "earlier": earlier, "clips": clips})
    grown = grown | {new.checksum: blocks}
    update = {"manifest": summary, "continues": (*new.continues, new.checksum), "grown_from": grown}
    adding.model_copy(update=update).save(root / NEXT_FOLDER, NEXT_RECORD_NAME)
    return new


def _prepare_tables(root: Path, changed: Mapping[int, pa.Table]) -> None:
    """Captions, added columns and copies lose the samples that these blocks no longer have."""
    prepared = root / NEXT_FOLDER
    copies = read_copies(root)
    measures = read_measures(root)
    gone = set[str]()
    for (part, rows), captions in zip(changed.items(), StoredCaptions(root).read(list(changed)), strict=True):
        samples = rows["clip_id"].filter(pc.equal(rows["outcome"], "kept"))
        if captions is not None:
            write_table(prepared / captions_file(part), captions.filter(pc.is_in(captions["clip_id"], samples)))
        for table in (
            copies.filter(pc.field("part") == part),
            *(read_measure_values(root, each, [part]) for each in measures),
        ):
            gone |= set(table["clip_id"].to_pylist()) - set(samples.to_pylist())
    if gone:
        remove_measure_rows(root, prepared, pa.array(gone))
    if len(copies):
        write_inventory(prepared, read_inventory(root))
        write_copies(prepared, drop_copy_rows(copies, pa.array(gone, pa.string())))
