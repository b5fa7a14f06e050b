"""Copy a dataset into new shards: of one size, in another order, or with only the samples that meet a condition.

:func:`repack` does this. :func:`rewrite` instead keeps the division into shards, but applies another ledger, which
keeps fewer samples.

The bytes of every tar member are copied unchanged, and are checked against their crc32c. The exception is
``meta.json``, which gets the sample's caption, its corrected labels and, for training, its person. An interrupted
repack leaves no dataset, and can be run again.

Terms:

- Each layer has its own tars and ledger. The *base* layer is the one that curation wrote.
- A *block* is one numbered set of files: a tar, its index and a ledger fragment for each layer.
- The *scope* says which samples are taken: all that were not dropped or replaced, or only those that training uses. A
  sample is *dropped* by a reviewer, and *replaced* when its manifest entry is processed again. ``stored`` means all in
  the tars.
- The *record* is ``dataset.json``. Its checksum identifies the dataset's contents, and is called ``base`` in whatever
  derives from them. Its *fingerprints* identify the models, settings and code that made the samples.
- A dataset is *linked* to its repacks, so that a takedown can find them.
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

from faceloom.arrow.changed_columns import with_columns
from faceloom.curation.card.card import update_card
from faceloom.curation.card.sections import CHECKS_KEY, inherit_checks, summarise_spot_checks
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.lineage.originals import link_repack
from faceloom.lineage.outdated import OriginalChanges, find_changes
from faceloom.lineage.registration import adopt_derivatives
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.contents.carry_over import DerivedDataset
from faceloom.shards.contents.copied_blocks import KeyedLayer, copy_blocks
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.contents.new_dataset import create_derived_dataset, refuse_existing
from faceloom.shards.contents.presence import update_inventory
from faceloom.shards.contents.stored_layer import StoredLayer
from faceloom.shards.contents.table import META_JSON_COLUMNS, SampleTable
from faceloom.shards.dataset import DatasetRecord, ManifestSummary
from faceloom.shards.decisions.left_out import describe_barred
from faceloom.shards.decisions.sample_places import READER_CATALOGUE_TABLES
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.public_names import redact_source_paths
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_names
from faceloom.shards.plan import permutation
from faceloom.shards.query.composition import describe_selection
from faceloom.shards.query.quota import choose_samples
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.shards.query.traits import read_traits
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.captions import CAPTIONS, COLUMNS
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, read_measures
from faceloom.splits.earlier_sides import HELD_OUT_SUFFIX
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, TRAINING_SIDE
from faceloom.splits.split import split_people
from faceloom.splits.voices import exclude_held_out_voices
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import make_folder
from faceloom.usable.samples import UsableSamples, find_usable_samples, refuse_unfit_dataset


@dataclass(frozen=True)
class RepackResult:
    """The result of a repack.

    Attributes:
        layers: The names of the layers that were written.
        left_out: The layers and measures that were not copied, because they are incomplete.
        held_out: The dataset of held-out people, if there is one.
        notes: Messages on what the limits and ``take`` have selected, what was left out, and what is doubtful about the
            split.
    """

    samples: int
    shards: int
    layers: tuple[str, ...]
    left_out: tuple[str, ...]
    held_out: "HeldOutPeople | None" = None
    notes: tuple[str, ...] = ()


@dataclass(frozen=True)
class HeldOutPeople:
    """The held-out dataset that a repack has made, with its number of samples and of groups of people."""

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
    scope: str = "training",
    renew: bool = False,
) -> RepackResult:
    """Write the kept samples of ``dataset``, with all its complete layers and measures, as a new dataset ``out``.

    The new ledger has only the rows of the selected samples. The fingerprints are those of ``dataset``. The new
    configuration records under ``repacked_from`` where the dataset came from and how it was made.

    Args:
        samples_per_shard: The number of samples in every shard but the last.
        shuffle: The seed for permuting the samples across all shards. With None, they keep their order.
        where: A SQL condition (DuckDB) on the ledger's columns. Only samples that meet it are taken.
        hold_out_people: The approximate fraction of the samples that go to a second dataset, ``OUT-held-out``. The two
            datasets share no person and no copy. Without ``people.parquet``, they share no source either, as far as
            ``faceloom copies`` could tell. Lookalikes of held-out people go to neither. People stay on the side that
            they had in earlier splits with the same fraction and ``shuffle``. If there is only one person, whole
            sources are held out, or else the end of a video.
        max_per_person: The limit for each person, as an amount such as ``"10min"`` or ``"200samples"``. All limits
            apply to the samples that meet ``where``, before any are held out. See ``docs/guides/composition.md``.
        max_per_source: The limit for each source, as such an amount.
        take: The limit for the whole selection, as such an amount.
        seed: The seed for choosing samples within the limits.
        scope: ``"training"`` takes the samples that training uses. It writes each sample's caption, prompt and person
            into ``meta.json``, and copies no face embeddings. ``"not_dropped"`` also takes worse copies and people who
            were not chosen.
        renew: Whether ``dataset`` may be a repack that is out of date. The new one then lacks the samples that its
            originals have dropped, and has their corrected licences.

    Raises:
        UserError: If ``dataset`` is missing, incomplete or damaged, if ``out`` exists, or if no sample is selected.
            Also if copies or people are needed, but nobody has searched for them, or if ``where`` excludes a video but
            selects a copy of it.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    if scope not in ("not_dropped", "training"):
        raise UserError(f"--scope {scope}: pass training or not_dropped; a repack never includes dropped samples")
    if hold_out_people is not None and not out.name:
        raise UserError(f"the held-out set is written next to --out, so pass a folder inside {out}")
    selection = parse_sample_quota(max_per_person, max_per_source, take, seed)
    # Add the missing links between the dataset, its earlier repacks and the runs on them. Do so before `out` is
    # checked: if it is such a repack, the user may delete it after the error, and with it the only link to those runs.
    adopt_derivatives(dataset)
    record, layers = open_source(dataset, out, renew=renew)
    changes = find_changes(dataset, record) if renew else OriginalChanges(dataset)
    sample_table = SampleTable(dataset, record)
    # `open_source` has already checked the dataset as a whole.
    (usable,) = find_usable_samples(
        [sample_table],
        "training" if scope == "training" else "not_dropped",
        work="update",
        where=where,
        is_thorough=True,
    )
    held_out = None
    notes: tuple[str, ...] = ()

    # Record how the repack is made. It inherits the results of the original's spot checks, and nests the origin of an
    # original that is itself a repack.
    origin: dict[str, Any] = {"base": record.checksum, "samples_per_shard": samples_per_shard}
    origin |= {"shuffle": shuffle, "where": where} | ({"scope": scope} if scope == "training" else {})
    if checks := inherit_checks(summarise_spot_checks(dataset, record, sample_table.read_left_out)):
        origin[CHECKS_KEY] = checks
    earlier_origin = {name: record.config[name] for name in ("repacked_from",) if name in record.config}
    if renew and (fraction := record.config.get("repacked_from", {}).get("hold_out_people")) is not None:
        origin["hold_out_people"] = fraction  # A renewed half of a split is still such a half.

    with ExitStack() as open_datasets:
        # Each new dataset is completed only when this block ends. ``stored_layers[0]`` is the base layer.
        new_datasets = {out: open_datasets.enter_context(create_derived_dataset(dataset, record, out))}
        stored_layers = _load_ledgers(dataset, record, layers)
        selected_rows = _select_rows(usable, stored_layers[0])
        if renew:  # This comes first, so that a refusal names the dataset in which the samples were dropped.
            stored_layers[0], selected_rows = _apply_changes(stored_layers[0], selected_rows, changes)
        selected_rows, scope_notes = _restrict_to_scope(sample_table, stored_layers[0], selected_rows, scope)

        # Apply the limits. ``traits`` describes all samples of the dataset, such as their person and source, and both
        # masks are over its rows.
        if selection is not None:
            origin["selection"] = selection.model_dump(mode="json")
            traits = read_traits(dataset, record)
            clip_ids = stored_layers[0].rows["clip_id"].take(pa.array(selected_rows))
            is_allowed = traits.mask_samples(clip_ids)
            is_taken = choose_samples(traits, selection, is_allowed)
            selected_rows = selected_rows[pc.is_in(clip_ids, traits.clip_id.filter(is_taken)).to_numpy()]
            notes = describe_selection(traits, selection, is_allowed, is_taken)

        # Divide the selected rows between the training dataset and the held-out one, if that was requested.
        rows_by_path = {out: selected_rows}
        if hold_out_people is not None:
            held_out_path = out.with_name(out.name + HELD_OUT_SUFFIX)
            refuse_existing(held_out_path)
            new_datasets[held_out_path] = open_datasets.enter_context(
                create_derived_dataset(dataset, record, held_out_path)
            )
            origin["hold_out_people"] = hold_out_people
            split_rows = stored_layers[0].rows.take(selected_rows)
            split = split_people(dataset, record, split_rows, out, hold_out_people, shuffle or 0)
            split = exclude_held_out_voices(sample_table, split_rows["clip_id"], split)
            rows_by_path = {
                out: selected_rows[split.side == TRAINING_SIDE],
                held_out_path: selected_rows[split.side == HELD_OUT_SIDE],
            }
            held_out = HeldOutPeople(held_out_path, len(rows_by_path[held_out_path]), split.groups)

        for path, row_indices in rows_by_path.items():
            if shuffle is not None:
                row_indices = row_indices[permutation(len(row_indices), "repack", shuffle)]
            blocks = [
                row_indices[start : start + samples_per_shard]
                for start in range(0, len(row_indices), samples_per_shard)
            ]
            manifest = ManifestSummary(
                sha256=record.manifest.sha256, clips=len(row_indices), blocks=len(blocks), block_clips=samples_per_shard
            )

            # ``revisions``, ``unlisted`` and ``restored`` say which rows of the old ledger count. All rows of the new
            # one do.
            record_changes = {
                "config": {**record.config, "repacked_from": origin | earlier_origin},
                "licences": _list_licences(record, stored_layers[0], blocks),
                "manifest": manifest,
                "revisions": (),
                "unlisted": None,
                "restored": (),
                # A repack's blocks are not those that the runs have written. Its ledger says which run has made each
                # sample.
                "runs": tuple(run.model_copy(update={"blocks": ()}) for run in record.runs),
            }
            new_dataset = new_datasets[path]
            layer_blocks = [(layer, blocks) for layer in stored_layers]
            new_dataset.record = _write_dataset(
                sample_table,
                new_dataset.folder,
                record.model_copy(update=record_changes),
                layer_blocks,
                licences=changes.licences,
            )

    # The new datasets are now in place, so the original can record them and the split.
    for path in rows_by_path:
        link_repack(path, dataset)
    if held_out is not None:
        notes += (*split.notes, *split.store(dataset))
    samples = len(rows_by_path[out])
    result = _summarise_repack(samples, -(-samples // samples_per_shard), stored_layers, layers)
    if note := SampleTable(out).describe_training_subset():
        scope_notes += (f"note: {note}; without --scope, a repack has only these",)
    return replace(result, held_out=held_out, notes=(*notes, *scope_notes))


def rewrite(dataset: AnyPath, out: AnyPath, ledger: pa.Table, config: Mapping[str, Any]) -> RepackResult:
    """Write ``dataset``, with its complete layers, as a new dataset ``out`` under another ledger, which keeps fewer
    samples.

    Every block has the same ledger rows as before, and the samples that are still kept. The fingerprints and the
    manifest are those of ``dataset``.

    Args:
        ledger: The new ledger, with one row for each row of the old one, in the same order.
        config: The configuration for the new record. ``redecided_from`` is added, and says where the dataset came from.

    Raises:
        UserError: If ``dataset`` is missing, incomplete or damaged, or if ``out`` exists.
        ValueError: If ``ledger`` has other rows.
    """
    dataset = location(dataset)
    out = location(out)
    record, layers = open_source(dataset, out)
    with create_derived_dataset(dataset, record, out) as new_dataset:
        _, *other_layers = _load_ledgers(dataset, record, layers)
        stored_base = KeyedLayer.read(dataset, record)
        rows = stored_base.rows
        block_of_row = stored_base.block
        if not ledger["clip_id"].combine_chunks().equals(rows["clip_id"].combine_chunks()):
            raise ValueError("the new ledger does not have the same rows in the same order")
        was_kept, is_kept = (pc.equal(table["outcome"], "kept").to_numpy() for table in (rows, ledger))
        base = StoredLayer(dataset, BASE_LAYER, record, "kept", ledger, block_of_row)
        base_blocks = [np.flatnonzero(block_of_row == block_number) for block_number in range(record.manifest.blocks)]
        # Unlike the base, the other layers have rows only for the samples that were kept before.
        is_still_kept = is_kept[was_kept]
        block_of_sample = block_of_row[was_kept]
        other_layer_blocks = [
            np.flatnonzero(is_still_kept & (block_of_sample == block_number))
            for block_number in range(record.manifest.blocks)
        ]

        earlier_origin = {name: record.config[name] for name in ("redecided_from",) if name in record.config}
        origin = {"base": record.checksum} | earlier_origin
        new_record = record.model_copy(update={"config": {**config, "redecided_from": origin}})
        layer_blocks = [(base, base_blocks), *((layer, other_layer_blocks) for layer in other_layers)]
        new_dataset.record = _write_dataset(
            SampleTable(dataset, record), new_dataset.folder, new_record, layer_blocks, is_whole_ledger=True
        )
    link_repack(out, dataset)
    return _summarise_repack(int(np.count_nonzero(is_kept)), len(base_blocks), (base, *other_layers), layers)


def open_source(dataset: AnyPath, out: AnyPath, *, renew: bool = False) -> tuple[DatasetRecord, list[LayerRecord]]:
    """Load the record of a dataset that is to be copied to ``out``, and the records of its layers, complete or not.

    Args:
        renew: Whether the caller applies the drops and corrected licences of the dataset's originals.

    Raises:
        UserError: If the dataset is missing, incomplete or out of date, if its build is unfinished, or if ``out``
            exists.
    """
    dataset = location(dataset)
    out = location(out)
    record = DatasetRecord.load_complete(dataset)
    refuse_existing(out)
    refuse_unfit_dataset(dataset, "resumed" if renew else "new", record, searches_buckets=True)
    return record, [LayerRecord.load(dataset, name, record) for name in layer_names(dataset)]


def _summarise_repack(
    num_samples: int, num_shards: int, written_layers: Sequence["StoredLayer"], layer_records: Sequence[LayerRecord]
) -> RepackResult:
    """Create the result of a repack, which lists the layers that were written and the layers and measures that were
    left out.

    Args:
        written_layers: The layers that were copied, with the base first.
        layer_records: The records of the source's other layers, complete or not.
    """
    root = written_layers[0].root
    base_record = written_layers[0].record
    assert isinstance(base_record, DatasetRecord)
    unusable_measures = [
        f"{MEASURES_FOLDER}/{measure.name}" for measure in read_measures(root) if measure.explain_unusable(base_record)
    ]
    return RepackResult(
        samples=num_samples,
        shards=num_shards,
        layers=tuple(layer.name for layer in written_layers),
        left_out=(*(layer.layer for layer in layer_records if not layer.complete), *unusable_measures),
    )


def _load_ledgers(root: Path, record: DatasetRecord, layers: Sequence[LayerRecord]) -> list[StoredLayer]:
    """Load the rows of the base layer and of each complete layer. In all of them, row ``n`` is the dataset's ``n``-th
    kept sample.

    Raises:
        DamageError: If a layer does not list the same samples in the same order as the base.
    """
    base = KeyedLayer.read(root, record, only_done=True)
    other_layers = [KeyedLayer.read(root, layer) for layer in layers if layer.complete]
    for layer in other_layers:
        if not layer.rows["clip_id"].equals(base.rows["clip_id"]) or not np.array_equal(layer.block, base.block):
            folder = root / LAYERS_FOLDER / layer.name
            raise DamageError(f"{folder}: does not list the samples of the base in the same order")
    return [base, *other_layers]


def _select_rows(usable: UsableSamples, base: StoredLayer) -> npt.NDArray[np.int64]:
    """Return the ascending indices of the rows of ``base`` that meet the condition.

    Raises:
        UserError: If the condition is invalid, or no row is left.
    """
    is_selected = np.ones(len(base.rows), bool)
    where = usable.where
    if usable.matching_ids is not None:
        is_selected &= pc.is_in(base.rows["clip_id"], usable.matching_ids).to_numpy()
    if not is_selected.any():
        raise UserError(
            f"none of the {len(base.rows)} samples matches: {where}" if where else "the dataset has no samples"
        )
    return np.flatnonzero(is_selected)


def _restrict_to_scope(
    table: SampleTable, base: StoredLayer, row_indices: npt.NDArray[np.int64], scope: str
) -> tuple[npt.NDArray[np.int64], tuple[str, ...]]:
    """Return the row indices whose samples are in ``scope``, and a note on the others if there are any.

    Raises:
        UserError: If none of the samples is in the scope.
    """
    clip_ids = base.rows["clip_id"].take(pa.array(row_indices))
    is_for_training = scope == "training"
    left_out = table.read_left_out("training" if is_for_training else "not_dropped")
    is_left_out = pc.is_in(clip_ids, left_out["clip_id"]).to_numpy()
    if not is_left_out.any():
        return row_indices, ()
    if is_for_training:
        note = str(table.describe_training_subset(clip_ids))
        refusal = f"{note}; to see why, run: faceloom review {quote_path(base.root)}"
    else:
        left_out = left_out.filter(pc.is_in(left_out["clip_id"], clip_ids))
        note = f"excluded: {describe_barred(left_out)}"
        refusal = (
            "all selected samples were dropped in review; to restore some, run: faceloom review "
            f"{quote_path(base.root)}"
        )
        if table.sources.replaced.is_replaced(left_out).any():
            refusal = f"all selected samples are {note}; select other samples"
    if is_left_out.all():
        raise UserError(refusal)
    return row_indices[~is_left_out], (note,)


def _apply_changes(
    base: StoredLayer, row_indices: npt.NDArray[np.int64], changes: OriginalChanges
) -> tuple[StoredLayer, npt.NDArray[np.int64]]:
    """Return the base layer with the corrected licences, and the row indices without those of the dropped samples.

    Raises:
        UserError: If no sample is left.
    """
    clip_ids = base.rows["clip_id"].to_pylist()
    row_indices = row_indices[[clip_ids[row] not in changes.dropped_ids for row in row_indices]]
    if not len(row_indices):
        raise UserError(f"all selected samples were dropped in {changes.changed_original}; select other samples")
    if changes.licences:
        licences = [*map(changes.licences.get, clip_ids, base.rows["licence"].to_pylist(), strict=True)]
        base = replace(base, rows=with_columns(base.rows, licence=pa.array(licences, pa.string())))
    return base, row_indices


def _write_dataset(
    table: SampleTable,
    out: Path,
    record: DatasetRecord,
    layers: Sequence[tuple[StoredLayer, Sequence[npt.NDArray[np.int64]]]],
    is_whole_ledger: bool = False,
    licences: Mapping[str, str] | None = None,
) -> DatasetRecord:
    """Write all files of the new dataset except ``dataset.json``, and return the record that belongs in that file.

    Args:
        table: The samples of the source dataset.
        record: The new record, which does not list the new files yet.
        layers: Each layer to copy, with the indices of its rows for each new block. The base comes first.
        is_whole_ledger: Whether the blocks have all rows of the source's ledger, and not only selected samples.
        licences: The licences that differ from those in the source, by sample id.
    """
    make_folder(out)
    (base, base_blocks), *other_layers = layers

    # ``has_labels`` means that the new dataset is a repack for training or descends from one. Its ``meta.json`` then
    # gets prompts and people, and otherwise only captions (``COLUMNS``). ``corrected_meta_keys`` are the keys that may
    # be outdated in the old tars, because the user has corrected labels since.
    labels = _iter_labels(
        table,
        base,
        base_blocks,
        [*((*META_JSON_COLUMNS, "source_key") if record.has_labels else COLUMNS), *table.corrected_meta_keys],
    )
    if licences:
        labels = (
            [row | {"licence": licences[row["clip_id"]]} if row["clip_id"] in licences else row for row in rows]
            for rows in labels
        )
    in_meta = record.has_labels or bool(table.corrected_meta_keys or licences)
    record_changes = copy_blocks(base, out, base_blocks, record.config_fingerprint, labels, in_meta=in_meta)

    # The new dataset has no past, so clear the earlier checksums, the changes and the takedowns of the original.
    new_record = record.model_copy(
        update=record_changes | {"continues": (), "grown_from": {}, "history": (), "removals": ()}
    )

    # The other layers store no labels, so each of their blocks gets an empty tuple.
    for layer, blocks in other_layers:
        assert isinstance(layer.record, LayerRecord)
        layer_record = layer.record.model_copy(update={"base": new_record.checksum})
        layer_record.model_copy(update=copy_blocks(layer, out, blocks, layer_record.run, [()] * len(blocks))).save(out)

    # Each kind of side file, such as signatures or measures, declares how it is carried over. The last argument
    # says whether face embeddings may be copied, which a dataset for training does not get.
    derived_dataset = DerivedDataset(
        base.root,
        table.record,
        out,
        new_record,
        _build_block_keys(base, base_blocks),
        is_whole_ledger,
        not record.has_labels,
    )
    for kind in DATASET_FILE_KINDS:
        if callable(kind.repack):
            kind.repack(derived_dataset)

    # Write the list of files, the cache of small tables that readers use, and the dataset card.
    update_inventory(out)
    Catalogue(out, new_record).update([*READER_CATALOGUE_TABLES, CAPTIONS])
    update_card(out, new_record)
    return new_record


def _iter_labels(
    table: SampleTable, base: StoredLayer, blocks: Sequence[npt.NDArray[np.int64]], columns: Sequence[str]
) -> Iterator[list[dict[str, Any]]]:
    """Yield, for each new block, the ``clip_id`` and the given ``columns`` of its samples, with source paths redacted.

    Args:
        blocks: The indices of the rows of ``base`` in each block. Rows without a sample are skipped.
    """
    labels = table.read(["clip_id", *(name for name in columns if name in table.schema.names)], "stored")

    # Find each ledger row in ``labels``. ``base.done`` is the outcome of the rows that have a sample, and the others
    # get -1.
    label_rows = pc.index_in(base.rows["clip_id"], labels["clip_id"]).fill_null(-1).to_numpy()
    label_rows = np.where(pc.equal(base.rows["outcome"], base.done).to_numpy(), label_rows, -1)
    for row_indices in blocks:
        # Convert row by row, because `take` would first copy all captions into one array.
        yield [
            redact_source_paths(labels.slice(label_row, 1).to_pylist()[0])
            for label_row in label_rows[row_indices].tolist()
            if label_row >= 0
        ]


def _build_block_keys(base: StoredLayer, blocks: Sequence[npt.NDArray[np.int64]]) -> list[pa.Table]:
    """Return the tables of row keys that :class:`DerivedDataset` needs, one for each new block.

    Each has ``clip_id``, ``track``, ``kept``, the index of the ``row`` in ``base``, and the number of the new ``part``.
    """
    columns = {"clip_id": base.rows["clip_id"], "track": get_track_ids(base.rows), "row": np.arange(len(base.rows))}
    keys = pa.table(columns | {"kept": pc.equal(base.rows["outcome"], base.done)}).combine_chunks()
    return [
        keys.take(row_indices).append_column("part", [np.full(len(row_indices), block, np.int32)])
        for block, row_indices in enumerate(blocks)
    ]


def _list_licences(
    record: DatasetRecord, base: StoredLayer, blocks: Sequence[npt.NDArray[np.int64]]
) -> tuple[str, ...]:
    """Return the sorted licences of the rows in ``blocks``, or all licences of the dataset if its ledger has no such
    column.
    """
    if "licence" not in base.rows.column_names:
        return record.licences
    return tuple(sorted(base.rows["licence"].take(pa.array(np.concatenate(blocks))).unique().to_pylist()))
