"""Copies a dataset into other shards: of one size, in another order, or with only the clips that meet a condition.

It can also copy a dataset into the same shards under another ledger, which keeps fewer clips.

The bytes of every member are copied unchanged, and checked against their crc32c. Only ``meta.json`` gets the sample's
caption and, for training, its person. An interrupted repack leaves no dataset, and can be run again.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._card.card import update_card
from faceloom.curation._card.sections import CHECKS_KEY, inherit_checks, summarise_spot_checks
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.managing._lineage.originals import link_repack
from faceloom.managing._lineage.recording import adopt_derivatives
from faceloom.managing._splitting.drawing import HELD_OUT_SIDE, TRAINING_SIDE
from faceloom.managing._splitting.earlier import HELD_OUT_SUFFIX
from faceloom.managing._splitting.split import split_people
from faceloom.shards._contents.carrying import DerivedDataset
from faceloom.shards._contents.copied_parts import KeyedLayer, copy_parts
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS
from faceloom.shards._contents.new_dataset import create_derived_dataset, refuse_existing
from faceloom.shards._contents.presence import update_inventory
from faceloom.shards._contents.stored_layer import StoredLayer
from faceloom.shards._contents.table import META_JSON_COLUMNS, SampleTable
from faceloom.shards._decisions.left_out import describe_barred
from faceloom.shards._decisions.sample_places import READER_CATALOGUE_TABLES
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.public_names import redact_source_paths
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._format.unfinished import warn_of_missing_steps
from faceloom.shards._selecting.choosing import choose_samples
from faceloom.shards._selecting.composition import describe_selection
from faceloom.shards._selecting.selection import parse_sample_quota
from faceloom.shards._selecting.traits import read_traits
from faceloom.shards._side_tables.captions import CAPTIONS, COLUMNS
from faceloom.shards._side_tables.measures import MEASURES_FOLDER, read_measures
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord, ManifestSummary
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_names
from faceloom.shards.plan import permutation
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._whole_files import make_folder
from faceloom.storage.location import AnyPath, location


@dataclass(frozen=True)
class Repacked:
    """The result of a repack. ``left_out`` are the layers and measures that were left out because they are not complete.

    ``held_out`` is the dataset of held-out people, if there is one. ``notes`` tell what caps and ``take`` have selected,
    and what is doubtful about the split.
    """

    samples: int
    shards: int
    layers: tuple[str, ...]
    left_out: tuple[str, ...]
    held_out: "HeldOutPeople | None" = None
    notes: tuple[str, ...] = ()


@dataclass(frozen=True)
class HeldOutPeople:
    """A second dataset that a repack made, and how many samples and groups of people it has."""

    path: Path
    samples: int
    groups: int


def repack(
    dataset: AnyPath,
    out: AnyPath,
    samples_per_shard: int,
    shuffle: int | None = None,
    where: str | None = None,
    hold_out_people: float | None = None,
    *,
    max_per_person: str | None = None,
    max_per_source: str | None = None,
    take: str | None = None,
    seed: int | None = None,
    scope: str = "not_dropped",
) -> Repacked:
    """Write the kept samples of ``dataset``, with all its complete layers and measures, as a new dataset ``out``.

    Dropped and replaced samples stay behind. With the ``scope`` "training", so do worse copies and people who were not
    chosen. Then ``meta.json`` has each sample's caption, prompt and person, and no signatures or embeddings come along.

    Every shard but the last has ``samples_per_shard`` samples. They keep their order, or are permuted across all shards
    with the seed ``shuffle``. ``where`` is a SQL condition (DuckDB) on the columns of the ledger; only clips that meet it
    are taken. The new ledger has only their rows. The fingerprints are those of ``dataset``. The config says under
    ``repacked_from`` where the new dataset came from and how.

    ``max_per_person``, ``max_per_source`` and ``take`` are amounts such as ``"10min"`` or ``"200samples"``. They choose among
    the clips that meet ``where``, by ``seed`` and before any are held out; see ``docs/guides/composition.md``.

    ``hold_out_people`` is about the share of the samples that go to a second dataset, ``OUT-held-out``. The two share no
    person and no copy. Without ``people.parquet``, they share no source either, as far as ``faceloom copies`` could tell.
    Lookalikes of held-out people go to neither. People keep their side of earlier splits with this share and ``shuffle``.
    Of one person, whole sources are held out, or else the end of a video.

    Raises :class:`UserError` if ``dataset`` is missing, incomplete or damaged, if ``out`` exists, or if no clip is
    selected. Also if copies or people are asked for, and nobody has looked for them.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    if scope not in ("not_dropped", "training"):
        raise UserError(f"--scope {scope}: give not_dropped or training; a repack never has dropped samples")
    if hold_out_people is not None and not out.name:
        raise UserError(f"the held-out people go beside --out, so give a folder below {out}")
    selection = parse_sample_quota(max_per_person, max_per_source, take, seed)
    adopt_derivatives(dataset)  # before a refusal makes the user delete an earlier repack
    record, layers = open_source(dataset, out)
    table = SampleTable(dataset, record)
    held_out = None
    notes: tuple[str, ...] = ()
    origin: dict[str, Any] = {"base": record.checksum, "samples_per_shard": samples_per_shard}
    origin |= {"shuffle": shuffle, "where": where} | ({"scope": scope} if scope == "training" else {})
    if checks := inherit_checks(summarise_spot_checks(dataset, record, table.read_left_out)):
        origin[CHECKS_KEY] = checks
    before = {name: record.config[name] for name in ("repacked_from",) if name in record.config}
    with ExitStack() as held_open:
        unfinished = {out: held_open.enter_context(create_derived_dataset(dataset, out))}
        loaded = _load_ledgers(dataset, record, layers)
        order, of_review = _within_scope(table, loaded[0], _select(table, loaded[0], where, scope), scope)
        if selection is not None:
            origin["selection"] = selection.model_dump(mode="json")
            traits = read_traits(dataset, record)
            ids = loaded[0].rows["clip_id"].take(pa.array(order))
            allowed = traits.mask_clips(ids)
            taken = choose_samples(traits, selection, allowed)
            order = order[pc.is_in(ids, traits.clip_id.filter(taken)).to_numpy()]
            notes = describe_selection(traits, selection, allowed, taken)
        chosen = {out: order}
        if hold_out_people is not None:
            beside = out.with_name(out.name + HELD_OUT_SUFFIX)
            refuse_existing(beside)
            unfinished[beside] = held_open.enter_context(create_derived_dataset(dataset, beside))
            origin["hold_out_people"] = hold_out_people
            split = split_people(dataset, record, loaded[0].rows.take(order), out, hold_out_people, shuffle or 0)
            chosen = {out: order[split.side == TRAINING_SIDE], beside: order[split.side == HELD_OUT_SIDE]}
            held_out = HeldOutPeople(beside, len(chosen[beside]), split.groups)
        for path, numbers in chosen.items():
            if shuffle is not None:
                numbers = numbers[permutation(len(numbers), "repack", shuffle)]
            parts = [numbers[start : start + samples_per_shard] for start in range(0, len(numbers), samples_per_shard)]
            manifest = ManifestSummary(
                sha256=record.manifest.sha256, clips=len(numbers), blocks=len(parts), block_clips=samples_per_shard
            )
            update = {
                "config": {**record.config, "repacked_from": origin | before},
                "licences": _licences(record, loaded[0], parts),
                "manifest": manifest,
                "revisions": (),
                "unlisted": None,
                "restored": (),
            }
            new, copied = unfinished[path], [(layer, parts) for layer in loaded]
            new.record = _write(table, new.folder, record.model_copy(update=update), copied)
    for path in chosen:
        link_repack(path, dataset)
    if held_out is not None:
        notes += (*split.notes, *split.store(dataset))
    samples = len(chosen[out])
    made = _repacked(samples, -(-samples // samples_per_shard), loaded, layers)
    if note := SampleTable(out).describe_training_subset():
        of_review += (f"note: {note}; --scope training writes only these",)
    return replace(made, held_out=held_out, notes=(*notes, *of_review))


def rewrite(dataset: AnyPath, out: AnyPath, ledger: pa.Table, config: Mapping[str, Any]) -> Repacked:
    """Write ``dataset``, with its complete layers, as a new dataset ``out`` under another ledger, which keeps fewer clips.

    ``ledger`` has one row for each row in the ledger of ``dataset``, in the same order. Every part has the same rows as
    before, and the samples that are still kept. The fingerprints and the manifest are those of ``dataset``. ``config`` is
    the config of the new record; ``redecided_from`` is added to it and says where the dataset came from.

    Raises :class:`UserError` like :func:`repack`, and ``ValueError`` if ``ledger`` has other rows.
    """
    dataset = location(dataset)
    out = location(out)
    record, layers = open_source(dataset, out)
    with create_derived_dataset(dataset, out) as unfinished:
        _, *others = _load_ledgers(dataset, record, layers)
        stored = KeyedLayer.read(dataset, record)
        rows = stored.rows
        part = stored.part
        if not ledger["clip_id"].combine_chunks().equals(rows["clip_id"].combine_chunks()):
            raise ValueError("the new ledger does not have the same clips in the same order")
        was_kept, kept = (pc.equal(table["outcome"], "kept").to_numpy() for table in (rows, ledger))
        base = StoredLayer(dataset, BASE_LAYER, record, "kept", ledger, part)
        of_base = [np.flatnonzero(part == number) for number in range(record.manifest.blocks)]
        # A layer has one row for each sample that was kept before.
        still = kept[was_kept]
        part_of_sample = part[was_kept]
        of_layers = [np.flatnonzero(still & (part_of_sample == number)) for number in range(record.manifest.blocks)]
        before = {name: record.config[name] for name in ("redecided_from",) if name in record.config}
        origin = {"base": record.checksum} | before
        rewritten = record.model_copy(update={"config": {**config, "redecided_from": origin}})
        written = [(base, of_base), *((layer, of_layers) for layer in others)]
        unfinished.record = _write(SampleTable(dataset, record), unfinished.folder, rewritten, written, whole=True)
    link_repack(out, dataset)
    return _repacked(int(np.count_nonzero(kept)), len(of_base), (base, *others), layers)


def open_source(dataset: AnyPath, out: AnyPath) -> tuple[DatasetRecord, list[LayerRecord]]:
    """Load the records of a dataset and of its layers, complete or not.

    Raises :class:`UserError` if the dataset is missing or incomplete, or if ``out`` exists.
    """
    dataset = location(dataset)
    out = location(out)
    record = DatasetRecord.load_complete(dataset)
    refuse_existing(out)
    warn_of_missing_steps(dataset, record.checksum)
    return record, [LayerRecord.load(dataset, name, record) for name in layer_names(dataset)]


def _repacked(samples: int, shards: int, written: Sequence["StoredLayer"], layers: Sequence[LayerRecord]) -> Repacked:
    root = written[0].root
    base = written[0].record
    assert isinstance(base, DatasetRecord)
    measures = [
        f"{MEASURES_FOLDER}/{measure.name}" for measure in read_measures(root) if measure.explain_unusable(base)
    ]
    return Repacked(
        samples=samples,
        shards=shards,
        layers=tuple(layer.name for layer in written),
        left_out=(*(layer.layer for layer in layers if not layer.complete), *measures),
    )


def _load_ledgers(root: Path, record: DatasetRecord, layers: Sequence[LayerRecord]) -> list[StoredLayer]:
    """The base and those layers that are complete. In each of them, row n is kept clip n of the dataset."""
    base = KeyedLayer.read(root, record, only_done=True)
    others = [KeyedLayer.read(root, layer) for layer in layers if layer.complete]
    for layer in others:
        if not layer.rows["clip_id"].equals(base.rows["clip_id"]) or not np.array_equal(layer.part, base.part):
            folder = root / LAYERS_FOLDER / layer.name
            raise DamageError(f"{folder}: does not list the kept clips of the base in the same order")
    return [base, *others]


def _select(table: SampleTable, base: StoredLayer, where: str | None, scope: str) -> npt.NDArray[np.int64]:
    """The numbers of the rows that meet ``where``, ascending."""
    chosen = np.ones(len(base.rows), bool)
    if where is not None:
        from faceloom.shards._selecting.where import select_ids  # DuckDB is slow to import

        ids = select_ids(table, where, "training" if scope == "training" else "not_dropped")
        chosen &= pc.is_in(base.rows["clip_id"], ids).to_numpy()
    # They are there only if somebody has put files back.
    chosen &= ~kept_out(base.root).rows(base.rows)
    if not chosen.any():
        raise UserError(
            f"none of the {len(base.rows)} kept clips meets: {where}" if where else "the dataset has no kept clips"
        )
    return np.flatnonzero(chosen)


def _within_scope(
    table: SampleTable, base: StoredLayer, order: npt.NDArray[np.int64], scope: str
) -> tuple[npt.NDArray[np.int64], tuple[str, ...]]:
    """The rows ``order`` that are in ``scope``, and a note on the others."""
    ids = base.rows["clip_id"].take(pa.array(order))
    for_training = scope == "training"
    left_out = table.read_left_out("training" if for_training else "not_dropped")
    outside = pc.is_in(ids, left_out["clip_id"]).to_numpy()
    if not outside.any():
        return order, ()
    if for_training:
        note = str(table.describe_training_subset(ids))
        refusal = f"{note}; see why: faceloom review {quote_path(base.root)}"
    else:
        left_out = left_out.filter(pc.is_in(left_out["clip_id"], ids))
        note = f"left out: {describe_barred(left_out)}"
        refusal = f"all selected samples were dropped in review; restore some: faceloom review {quote_path(base.root)}"
        if table.sources.replaced.is_replaced(left_out).any():
            refusal = f"all selected samples are {note}; select others"
    if outside.all():
        raise UserError(refusal)
    return order[~outside], (note,)


def _write(
    table: SampleTable,
    out: Path,
    record: DatasetRecord,
    layers: Sequence[tuple[StoredLayer, Sequence[npt.NDArray[np.int64]]]],
    whole: bool = False,
) -> DatasetRecord:
    """Write all of the new dataset but ``dataset.json``, and return that record.

    ``layers`` has the numbers of the rows in each part of each layer, with the base first. They may be the ``whole`` ledger.
    """
    make_folder(out)
    (base, base_parts), *others = layers
    labels = _read_labels(
        table,
        base,
        base_parts,
        [*((*META_JSON_COLUMNS, "source_key") if record._has_labels else COLUMNS), *table.corrected_meta_keys],
    )
    in_meta = record._has_labels or bool(table.corrected_meta_keys)
    listed = copy_parts(base, out, base_parts, record.config_fingerprint, labels, in_meta=in_meta)
    written = record.model_copy(update=listed | {"continues": (), "grown_from": {}, "history": (), "removals": ()})
    for layer, parts in others:
        assert isinstance(layer.record, LayerRecord)
        of_new_base = layer.record.model_copy(update={"base": written.checksum})
        of_new_base.model_copy(update=copy_parts(layer, out, parts, of_new_base.run, [()] * len(parts))).save(out)
    made = DerivedDataset(base.root, table.record, out, written, _keys(base, base_parts), whole, not record._has_labels)
    for kind in DATASET_FILE_KINDS:
        if callable(kind.repack):
            kind.repack(made)
    update_inventory(out)
    Catalogue(out, written).update([*READER_CATALOGUE_TABLES, CAPTIONS])
    update_card(out, written)
    return written


def _read_labels(
    table: SampleTable, base: StoredLayer, parts: Sequence[npt.NDArray[np.int64]], columns: Sequence[str]
) -> Iterator[list[dict[str, Any]]]:
    """For each of ``parts``, these ``columns`` of its samples."""
    labels = table.read(["clip_id", *columns], "stored")
    places = pc.index_in(base.rows["clip_id"], labels["clip_id"]).fill_null(-1).to_numpy()
    places = np.where(pc.equal(base.rows["outcome"], base.done).to_numpy(), places, -1)
    for numbers in parts:
        # Row by row, because ``take`` would first copy all captions into one array.
        yield [
            redact_source_paths(labels.slice(place, 1).to_pylist()[0])
            for place in places[numbers].tolist()
            if place >= 0
        ]


def _keys(base: StoredLayer, parts: Sequence[npt.NDArray[np.int64]]) -> list[pa.Table]:
    """What :class:`DerivedDataset` needs of the rows in each of ``parts``."""
    columns = {"clip_id": base.rows["clip_id"], "track": get_track_ids(base.rows), "row": np.arange(len(base.rows))}
    keys = pa.table(columns | {"kept": pc.equal(base.rows["outcome"], base.done)}).combine_chunks()
    return [
        keys.take(numbers).append_column("part", [np.full(len(numbers), part, np.int32)])
        for part, numbers in enumerate(parts)
    ]


def _licences(record: DatasetRecord, base: StoredLayer, parts: Sequence[npt.NDArray[np.int64]]) -> tuple[str, ...]:
    """The licences of the selected samples, from the ledger. If it has no such column, all licences of the dataset."""
    if "licence" not in base.rows.column_names:
        return record.licences
    return tuple(sorted(base.rows["licence"].take(pa.array(np.concatenate(parts))).unique().to_pylist()))
