"""Amend a dataset's labels, and which of its rows count, either completely or not at all.

The new files are prepared in a separate folder and then committed together. The tars stay as they are, so added
*layers* (groups of sample fields with their own tars) and training runs remain valid.

The ledger has one *fragment* per block. The dataset's *record*, ``dataset.json``, holds the digest of each fragment, so
its own checksum changes with every amendment. A ``Revision`` in the record lists rows that no longer count.
"""

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.curation.card.card import update_card
from faceloom.ingest.corrections.differences import LABEL_COLUMNS
from faceloom.record_types import RowDict
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE, read_verified_fragment
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord, Revision, ledger_path
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.decisions.sample_captions import CAPTION_FROM_LABEL
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.layers import LayerRecord, layer_names
from faceloom.shards.side_tables.analysis import AnalysisError, read_record, record_path
from faceloom.shards.side_tables.captions import read_captions, write_captions
from faceloom.storage.atomic_replace import NEXT_FOLDER, discard_prepared
from faceloom.storage.whole_files import make_folder, map_blocks, read_bytes, write_table


def amend_dataset(
    root: Path, labels: Mapping[int, Mapping[str, RowDict]], unlisted: pa.Table, restored: tuple[str, ...]
) -> None:
    """Give entries new labels, and set which entries are no longer listed and which rows are restored.

    Args:
        labels: The new values of :data:`LABEL_COLUMNS`, by block and entry id.
        unlisted: The ``clip_id`` and ``part`` of all entries that were removed from their list. Their samples no longer
            count.
        restored: The ids of all rows of overwritten videos that count again.

    Raises:
        UserError: If the dataset is damaged or in use.
    """
    # Take the locks for the dataset itself and for its captions, both in the name of the command ``build``.
    with lease_for_writing(root, "build"), lease_for_writing(root, "build", "captions"):
        old_record = DatasetRecord.load_complete(root)
        new_record = old_record.model_copy(
            update={"unlisted": _make_unlisted_revision(root, unlisted), "restored": restored}
        )
        if new_record == old_record and not labels:
            return

        # Delete what an interrupted attempt has prepared, and write the new fragments.
        discard_prepared(root)
        make_folder(prepared_folder := root / NEXT_FOLDER)
        new_digests = dict(
            zip(labels, map_blocks(root, partial(_relabel_block, root, old_record, labels), list(labels)), strict=True)
        )

        # ``continues`` and ``grown_from`` record the old checksum, so that derived data and training runs that name it
        # stay valid.
        record_changes = {
            "ledger": tuple(new_digests.get(block, sha256) for block, sha256 in enumerate(old_record.ledger)),
            "licences": _list_licences(root, old_record, set(new_digests)) if new_digests else old_record.licences,
            "continues": (*old_record.continues, old_record.checksum),
            "grown_from": {**old_record.grown_from, old_record.checksum: old_record.manifest.blocks},
        }
        new_record = new_record.model_copy(update=record_changes).with_history_from(
            old_record, "labels" if new_digests else "rows"
        )

        # Point the up-to-date layers to the dataset's new checksum, so that they stay valid.
        for layer in (LayerRecord.load(root, name, old_record, may_lag=True) for name in layer_names(root)):
            if layer.complete and layer.base == old_record.checksum:
                layer.model_copy(update={"base": new_record.checksum}).save(prepared_folder)
        new_record.save(prepared_folder)

        # This switches to the prepared files with a single write. The ledger's cache and the dataset card are refreshed
        # afterwards.
        old_record.commit_prepared_files(root)
        Catalogue(root, new_record).update([LEDGER_CATALOGUE_TABLE])
        update_card(root, new_record)


def _make_unlisted_revision(root: Path, clips: pa.Table) -> Revision | None:
    """Return a revision that lists the ledger rows of ``clips`` and of their further samples, or None if there are none."""
    clip_ids = set(clips["clip_id"].to_pylist())
    blocks = sorted(clips["part"].unique().to_pylist())
    rows = (
        row for _, block in iter_ledger_fragments(root, ["clip_id", "of_clip"], blocks) for row in block.to_pylist()
    )
    row_ids = tuple(row["clip_id"] for row in rows if (row.get("of_clip") or row["clip_id"]) in clip_ids)
    return Revision(replaced=row_ids, parts=tuple(blocks)) if row_ids else None


def _relabel_block(root: Path, record: DatasetRecord, labels: Mapping[int, Mapping[str, RowDict]], block: int) -> str:
    """Write one block's relabelled files into the folder of prepared files, and return its new fragment's SHA-256.

    An entry's further samples get its labels too. Stored captions that came from the old labels are dropped.
    """
    prepared_folder = root / NEXT_FOLDER
    fragment = read_verified_fragment(root, block, record.ledger[block])
    needed_columns = {"clip_id", "of_clip", "box", "stretches", *LABEL_COLUMNS}.intersection(fragment.column_names)
    rows = fragment.select(list(needed_columns)).to_pylist()
    labels_by_entry = {
        row["clip_id"]: _adjust_name_like_curation(row, new_labels)
        for row in rows
        if (new_labels := labels[block].get(row["clip_id"]))
    }
    labels_by_row = {
        row["clip_id"]: new_labels
        for row in rows
        if (new_labels := labels_by_entry.get(row.get("of_clip") or row["clip_id"]))
    }
    cells = {
        name: pa.array([labels_by_row.get(row["clip_id"], row).get(name) for row in rows], pa.string())
        for name in LABEL_COLUMNS
    }
    write_table(path := ledger_path(prepared_folder, block), with_columns(fragment, **cells))
    sha256 = hashlib.sha256(read_bytes(path)).hexdigest()

    # The record of the stored analysis names its ledger fragment, so it needs the new digest.
    with suppress(AnalysisError):
        analysis = read_record(root, block, record.ledger[block])
        make_folder(record_path(prepared_folder, block).parent)
        analysis.model_copy(update={"ledger": sha256}).write(record_path(prepared_folder, block))
    # Drop the captions that came from an old label. Readers fall back on the new label, and the build then stores it.
    captions = read_captions(root, block)
    kept_captions = {
        clip_id: caption
        for clip_id, caption in captions.items()
        if clip_id not in labels_by_row or caption.source != CAPTION_FROM_LABEL
    }
    if kept_captions != captions:
        write_captions(prepared_folder, block, kept_captions)
    return sha256


def _adjust_name_like_curation(row: RowDict, new_labels: RowDict) -> RowDict:
    """Return the new labels of an entry as curation would store them.

    If the entry had no ``person_id``, has several faces and has no box, its name goes to ``may_show``, because it is
    unknown which face is meant.
    """
    # ``stretches`` lists the time spans of each face track, with its number (``lane``) and the box of its ``face``,
    # which is null if nobody is seen.
    faces = {(stretch["lane"], *stretch["face"]) for stretch in row.get("stretches") or () if stretch["face"]}
    if len(faces) > 1 and not (row.get("box") or row.get("person_id") or new_labels["may_show"]):
        return new_labels | {"person_id": None, "may_show": new_labels["person_id"]}
    return new_labels


def _list_licences(root: Path, record: DatasetRecord, changed_blocks: set[int]) -> tuple[str, ...]:
    """Return the sorted licences in the whole ledger, reading the prepared fragments for ``changed_blocks``."""
    folders = {root: set(range(record.manifest.blocks)) - changed_blocks, root / NEXT_FOLDER: changed_blocks}
    blocks = (
        rows
        for folder, block_numbers in folders.items()
        for _, rows in iter_ledger_fragments(folder, ["licence"], sorted(block_numbers))
    )
    return tuple(sorted({licence for rows in blocks for licence in pc.unique(rows["licence"]).to_pylist()}))
