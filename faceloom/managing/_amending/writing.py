"""Amends a dataset, whole or not at all. Its tars stay as they are, so layers and training runs remain valid."""

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom.curation._card.card import update_card
from faceloom.managing._amending.comparing import LABEL_COLUMNS, Row
from faceloom.shards._decisions.places import iter_ledger_fragments
from faceloom.shards._decisions.sample_captions import CAPTION_FROM_LABEL
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE, read_verified_fragment
from faceloom.shards._side_tables.analysis import AnalysisError, read_record, record_path
from faceloom.shards._side_tables.captions import read_captions, write_captions
from faceloom.shards.dataset import DatasetRecord, _Revision, ledger_path
from faceloom.shards.layers import LayerRecord, layer_names
from faceloom.storage._replacing import NEXT_FOLDER, discard_prepared
from faceloom.storage._whole_files import make_folder, map_parts, read_bytes, write_table


def amend_dataset(
    root: Path, labels: Mapping[int, Mapping[str, Row]], unlisted: pa.Table, restored: tuple[str, ...]
) -> None:
    """Give clips new ``labels``, by part and id, and set which clips are ``unlisted`` and which rows ``restored``.

    ``unlisted`` has ``clip_id`` and ``part``. Raises :class:`UserError` if the dataset is damaged or in use.
    """
    with lease_for_writing(root, "build"), lease_for_writing(root, "build", "captions"):
        old = DatasetRecord.load_complete(root)
        new = old.model_copy(update={"unlisted": _with_windows(root, unlisted), "restored": restored})
        if new == old and not labels:
            return
        discard_prepared(root)
        make_folder(prepared := root / NEXT_FOLDER)
        written = dict(zip(labels, map_parts(root, partial(_relabel, root, old, labels), list(labels)), strict=True))
        update = {
            "ledger": tuple(written.get(part, sha256) for part, sha256 in enumerate(old.ledger)),
            "licences": _list_licences(root, old, set(written)) if written else old.licences,
            "continues": (*old.continues, old.checksum),
            "grown_from": {**old.grown_from, old.checksum: old.manifest.blocks},
        }
        new = new.model_copy(update=update)._with_history_from(old, "labels" if written else "rows")
        for layer in (LayerRecord.load(root, name, old, may_lag=True) for name in layer_names(root)):
            if layer.complete and layer.base == old.checksum:
                layer.model_copy(update={"base": new.checksum}).save(prepared)
        new.save(prepared)
        old._commit_prepared_files(root)
        Catalogue(root, new).update([LEDGER_CATALOGUE_TABLE])
        update_card(root, new)


def _with_windows(root: Path, clips: pa.Table) -> _Revision | None:
    wanted = set(clips["clip_id"].to_pylist())
    parts = sorted(clips["part"].unique().to_pylist())
    rows = (row for _, block in iter_ledger_fragments(root, ["clip_id", "of_clip"], parts) for row in block.to_pylist())
    ids = tuple(row["clip_id"] for row in rows if (row.get("of_clip") or row["clip_id"]) in wanted)
    return _Revision(replaced=ids, parts=tuple(parts)) if ids else None


def _relabel(root: Path, record: DatasetRecord, labels: Mapping[int, Mapping[str, Row]], part: int) -> str:
    """Prepare the files of ``part``. Returns the sha256 of its new fragment."""
    prepared = root / NEXT_FOLDER
    fragment = read_verified_fragment(root, part, record.ledger[part])
    needed = {"clip_id", "of_clip", "box", "stretches", *LABEL_COLUMNS}.intersection(fragment.column_names)
    rows = fragment.select(list(needed)).to_pylist()
    own = {row["clip_id"]: _as_curated(row, new) for row in rows if (new := labels[part].get(row["clip_id"]))}
    changed = {row["clip_id"]: new for row in rows if (new := own.get(row.get("of_clip") or row["clip_id"]))}
    cells = {
        name: pa.array([changed.get(row["clip_id"], row).get(name) for row in rows], pa.string())
        for name in LABEL_COLUMNS
    }
    write_table(path := ledger_path(prepared, part), with_columns(fragment, **cells))
    sha256 = hashlib.sha256(read_bytes(path)).hexdigest()
    with suppress(AnalysisError):
        analysis = read_record(root, part, record.ledger[part])
        make_folder(record_path(prepared, part).parent)
        analysis.model_copy(update={"ledger": sha256}).write(record_path(prepared, part))
    # Readers fall back on the new label, and the build stores it.
    captions = read_captions(root, part)
    staying = {
        clip: each for clip, each in captions.items() if clip not in changed or each.source != CAPTION_FROM_LABEL
    }
    if staying != captions:
        write_captions(prepared, part, staying)
    return sha256


def _as_curated(row: Row, new: Row) -> Row:
    """A clip that gets its first name only may show that person, if it has several faces and no box."""
    faces = {(each["lane"], *each["face"]) for each in row.get("stretches") or () if each["face"]}
    if len(faces) > 1 and not (row.get("box") or row.get("person_id") or new["may_show"]):
        return new | {"person_id": None, "may_show": new["person_id"]}
    return new


def _list_licences(root: Path, record: DatasetRecord, changed: set[int]) -> tuple[str, ...]:
    folders = {root: set(range(record.manifest.blocks)) - changed, root / NEXT_FOLDER: changed}
    blocks = (
        rows
        for folder, parts in folders.items()
        for _, rows in iter_ledger_fragments(folder, ["licence"], sorted(parts))
    )
    return tuple(sorted({licence for rows in blocks for licence in pc.unique(rows["licence"]).to_pylist()}))
