"""Removes clips from one dataset: from its ledger, its shards, all its layers and whatever else lies beside them."""

import os
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._takedown.analysis import (
    ClipIdsByBlock,
    group_clips_by_block,
    prepare_analysis_without,
    remove_untrusted_analysis,
)
from faceloom._takedown.decisions import RemainingDecisions
from faceloom._takedown.lanes import LostLanes, StoredLane, group_lanes_by_clip
from faceloom._takedown.parts import PartWriter
from faceloom._takedown.survey import TakedownSurvey
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.managing.relations import RELATIONS_NAME, find_relations
from faceloom.shards._contents.erasing import DatasetErasure, erase_rows, read_table_for_takedown
from faceloom.shards._contents.kinds import find_file_kind
from faceloom.shards._decisions.decisions import DECISIONS_NAME, write_decisions
from faceloom.shards._decisions.places import iter_ledger_fragments, read_sample_spans
from faceloom.shards._decisions.stills import read_stills, remove_unlisted_images, write_stills
from faceloom.shards._format.catalogue_files import erase_blocks, remove_stale_volumes
from faceloom.shards._format.inventory import read_inventory, write_inventory
from faceloom.shards._format.spreading import count_shard_bytes, map_large_parts, map_small_files
from faceloom.shards._repairing.discarding import _remove_unfinished_blocks
from faceloom.shards._side_tables.captions import CAPTIONS_FOLDER, captions_file
from faceloom.shards._side_tables.people import read_people, write_people
from faceloom.shards._side_tables.receipts import Receipt, key_of, write_receipt
from faceloom.shards._side_tables.reviewed_people import revert_review
from faceloom.shards._side_tables.worse_copies import get_base_checksum
from faceloom.shards.dataset import (
    _PRECUT_FOLDER,
    NEXT_RECORD_NAME,
    TRIAL_FOLDER,
    DatasetRecord,
    LayerFile,
    ManifestSummary,
    _RewrittenPart,
    _TakedownEntry,
    ledger_path,
)
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_names
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._replacing import NEXT_FOLDER
from faceloom.storage._whole_files import (
    file_names,
    files_below,
    make_folder,
    parquet_source,
    part_numbers,
    remove_files,
    remove_folder,
    write_table,
)
from faceloom.storage.location import is_remote


def remove_clips(
    root: Path,
    rows: pa.Table,
    receipt: Receipt,
    analysed: ClipIdsByBlock | None = None,
    lanes: Sequence[StoredLane] = (),
    doubtful: Sequence[StoredLane] = (),
    reviewed: RemainingDecisions | None = None,
    survey: TakedownSurvey | None = None,
    withheld: Sequence[StoredLane] = (),
) -> Receipt:
    """Remove these rows of the ledger of ``root``, with their samples. Returns the receipt, with the files that changed.

    ``rows`` are whole clips or tracks, with ``clip_id``, ``of_clip``, ``source_key``, ``path``, ``part`` and any ``track``.
    ``lanes`` go, too; the samples of any that has some must be among ``rows``. :class:`LostLanes` explains ``doubtful``.
    ``analysed`` are further clips that lose their stored analysis. ``reviewed`` is what stays of the reviewers' decisions.
    With a ``survey``, :func:`remove_strays` has run, and files that it trusts are not searched.
    Readers that have begun skip what is removed, and the samples of the lanes ``withheld``.
    No run may be writing the dataset. Until everything is prepared, nothing changes; then everything does.

    Raises :class:`UserError` if the dataset is damaged where it would be rewritten, or cannot be written.
    """
    if survey is None:
        remove_strays(root, survey := TakedownSurvey(root, thorough=True))
    with _explained(root):
        return _Removal(survey, rows, lanes, doubtful).carry_out(receipt, analysed or {}, reviewed, withheld)


def remove_analysed(
    root: Path,
    analysed: ClipIdsByBlock,
    receipt: Receipt,
    reviewed: RemainingDecisions | None = None,
    survey: TakedownSurvey | None = None,
) -> Receipt:
    """Like :func:`remove_clips`, for a dataset that loses only some analysis or decisions. Its record stays as it is."""
    record = DatasetRecord.load(root)
    with _explained(root):
        prepared = _prepare(root)
        erase_blocks(root, set(analysed))
        prepare_analysis_without(survey or TakedownSurvey(root, thorough=True), prepared, analysed)
        if reviewed is not None and reviewed.count:
            write_decisions(prepared, reviewed.decisions)
            if not reviewed.people.equals(before := read_people(root), check_metadata=True):
                write_people(prepared, reviewed.people, get_base_checksum(before) or "")
        return _replace(root, record, record, receipt)


def _prepare(root: Path) -> Path:
    """The folder for the new files. It begins with the inventory, to which their writers add."""
    make_folder(prepared := root / NEXT_FOLDER)
    write_inventory(prepared, read_inventory(root))
    return prepared


def _replace(root: Path, record: DatasetRecord, new: DatasetRecord, receipt: Receipt) -> Receipt:
    """Put the prepared files in place, with the ``new`` record and the receipt. Returns the receipt, which lists them."""
    prepared = root / NEXT_FOLDER
    new.save(prepared)
    names = ("/".join(path.parts[len(prepared.parts) :]) for path in files_below(prepared))
    receipt = receipt.model_copy(update={"files": tuple(sorted(names))})
    write_receipt(prepared, receipt)
    record._commit_prepared_files(root)
    return receipt


@contextmanager
def _explained(root: Path) -> Iterator[None]:
    try:
        yield
    except DamageError as error:
        raise UserError(
            f"{error}; nothing was changed; to see what else is damaged, run: faceloom verify {quote_path(root)}"
        ) from None
    except OSError as error:
        raise UserError(
            f"cannot write {root}: {error.strerror or error}; free some space or fix its permissions, then run the same "
            "command again"
        ) from None


def remove_strays(root: Path, survey: TakedownSurvey | None = None) -> None:
    """Delete what belongs to no row of the ledger, and so cannot be told from what is taken down.

    Interrupted runs leave such files. Released versions also wrote captions of clips that were taken down meanwhile.
    An analysis that cannot be trusted goes, too. Files that the ``survey`` trusts are not read.
    """
    survey = survey or TakedownSurvey(root, thorough=True)
    with _explained(root):
        _remove_uncommitted(root)
        remove_stale_volumes(root, survey.record)
        erase_blocks(root, set(range(len(survey.record.ledger))) - survey.committed)  # fragments deleted by hand
        if survey.thorough:  # a backup may have brought back a volume from before a takedown
            erase_blocks(root, survey.rewritten)
        remove_untrusted_analysis(survey)
        searched = survey.committed - survey.find_trusted_parts(CAPTIONS_FOLDER)
        parts = sorted(searched.intersection(part_numbers(root / CAPTIONS_FOLDER)))
        for part, left in zip(parts, map_small_files(root, partial(_without_stray_captions, root), parts), strict=True):
            if left is not None:
                erase_blocks(root, [part])
                write_table(root / captions_file(part), left)


def _without_stray_captions(root: Path, part: int) -> pa.Table | None:
    """The captions of the clips that ``part`` has; None if there are no others."""
    clips = pq.read_table(parquet_source(ledger_path(root, part)), columns=["clip_id"])["clip_id"]
    table = read_table_for_takedown(path := root / captions_file(part), parquet_source(path))
    left = table.filter(pc.is_in(table["clip_id"], clips.combine_chunks()))
    return left if len(left) < len(table) else None


def remove_stray_stills(root: Path) -> None:
    """Delete the pictures of the stills whose lanes have gone, and any rows of them that a backup has brought back."""
    with _explained(root):
        if len(stills := read_stills(root)):
            stay = pc.is_in(stills["lane_id"], read_people(root, ["lane_id"])["lane_id"])
            if not pc.all(stay).as_py():
                write_stills(root, stills := stills.filter(stay))
        remove_unlisted_images(root, stills)


def rename_groups(root: Path, gone: Collection[str]) -> None:
    """Rename the groups of people that are named after a clip that is ``gone``. They get the same name in every dataset."""
    table = find_relations(root)
    if table is None:
        return
    before = table["person_group"].to_pylist()
    names = [key_of("group", name)[-len(name) :] if name in gone else name for name in before]
    if names != before:
        place = table.schema.get_field_index("person_group")
        write_table(root / RELATIONS_NAME, table.set_column(place, table.schema.field(place), pa.array(names)))


@dataclass
class _Changed:
    """What a layer's record has to say of the parts that were written again."""

    files: dict[int, LayerFile] = field(default_factory=dict)
    ledger: dict[int, str] = field(default_factory=dict)

    def get_record_updates(self, record: DatasetRecord | LayerRecord) -> dict[str, object]:
        """The changed fields of ``record``; none if it lists no files yet."""
        if not record.complete:
            return {}
        return {
            "shards": tuple(self.files.get(file.part, file) for file in record.shards),
            "ledger": tuple(self.ledger.get(part, sha256) for part, sha256 in enumerate(record.ledger)),
        }


class _Removal:
    """The removal of some rows from one dataset."""

    def __init__(
        self, survey: TakedownSurvey, rows: pa.Table, lanes: Sequence[StoredLane], doubtful: Sequence[StoredLane]
    ) -> None:
        self._survey = survey
        self._root = survey.root
        self._next = _prepare(survey.root)
        self._rows = rows
        self._lost = LostLanes(rows, lanes, doubtful)
        self._clips = group_clips_by_block(rows)
        for lane in lanes:
            self._clips.setdefault(lane.part, set()).add(lane.clip_id)
        self._lanes = group_lanes_by_clip(lanes)
        self._gone: defaultdict[int, list[str]] = defaultdict(list)
        for part, clip in zip(rows["part"].to_pylist(), rows["clip_id"].to_pylist(), strict=True):
            self._gone[part].append(clip)
        self._heirs: dict[int, int] = {}
        """By part: how many clips lose their own row, and stay."""
        self._rewritten: list[_RewrittenPart] = []
        self._record = survey.record
        self._in_work = self._record.in_work(self._root)
        """Differs from the record while clips are being added."""

    def carry_out(
        self,
        receipt: Receipt,
        analysed: ClipIdsByBlock,
        reviewed: RemainingDecisions | None,
        withheld: Sequence[StoredLane],
    ) -> Receipt:
        record = self._record
        layers = [LayerRecord.load(self._root, name, record, may_lag=True) for name in layer_names(self._root)]
        changed = self._write_parts(layers)
        update = {
            **changed[BASE_LAYER].get_record_updates(record),
            "manifest": self._update_summary(record.manifest),
            "licences": self._list_remaining_licences(record),
            # Parts that keep their files, and the layers made of them, are still valid.
            "continues": (*record.continues, record.checksum) if record.complete else record.continues,
            **self._forget(record),
        }
        new = record.model_copy(update=update)._with_history_from(record, "takedown")
        if record.complete:
            new = new.model_copy(update=self._tell_readers(withheld))
        for layer in layers:
            now = new.checksum if layer.base == record.checksum else layer.base
            layer.model_copy(update=changed[layer.layer].get_record_updates(layer) | {"base": now}).save(self._next)
        if self._in_work is not record:
            continues = (*self._in_work.continues, new.checksum)
            update = {
                "manifest": self._update_summary(self._in_work.manifest),
                "continues": continues,
                "grown_from": {**new.grown_from, new.checksum: new.manifest.blocks},
                **self._forget(self._in_work),
            }
            self._in_work.model_copy(update=update).save(self._next, NEXT_RECORD_NAME)
        else:
            remove_files([self._root / NEXT_RECORD_NAME])  # a finished run may have left it, with the ids of these rows
        clips = {part: {*analysed.get(part, ()), *self._clips.get(part, ())} for part in {*analysed, *self._clips}}
        self._write_beside(new, reviewed, {*clips, *self._lost.doubtful_parts})
        prepare_analysis_without(self._survey, self._next, clips, self._lost)
        return _replace(self._root, record, new, receipt.model_copy(update={"base": record.checksum}))

    def _tell_readers(self, withheld: Sequence[StoredLane]) -> dict[str, object]:
        """The fields of the new record by which a run that has begun goes on."""
        record = self._record
        tracks = pa.array({lane.track for lane in withheld}, pa.string())
        # A repack spreads the samples of a track over its parts.
        parts = self._survey.committed if withheld and record.repacked else {lane.part for lane in withheld}
        samples = read_sample_spans(self._root, sorted(self._survey.committed & parts))
        ids = samples["clip_id"].filter(pc.is_in(samples["track"], tracks)).to_pylist()
        doubtful = tuple(sorted(map(_TakedownEntry.hash_id, ids)))
        done = _TakedownEntry(base=record.checksum, rewritten=tuple(self._rewritten), doubtful=doubtful)
        return {
            "grown_from": {**record.grown_from, done.base: record.manifest.blocks},
            "removals": (*record.removals, done),
        }

    def _forget(self, record: DatasetRecord) -> dict[str, object]:
        """The history in ``record``, without the rows that go. Revisions keep their numbers, which are part of ids."""
        gone = set(self._rows["clip_id"].to_pylist())
        return {
            "revisions": tuple(each.without_rows(gone) for each in record.revisions),
            "unlisted": record.unlisted and record.unlisted.without_rows(gone),
            "restored": tuple(clip for clip in record.restored if clip not in gone),
        }

    def _write_parts(self, layers: Sequence[LayerRecord]) -> dict[str, _Changed]:
        """Prepare the parts that lose anything. Returns the changes by layer."""
        parts = sorted(self._survey.committed.intersection(self._clips))
        present = [(layer, set(part_numbers(self._root / LAYERS_FOLDER / layer.layer))) for layer in layers]
        writer = PartWriter(self._root, self._next, self._record, present, self._lanes)
        jobs = ((part, self._gone[part]) for part in parts)
        written = map_large_parts(
            [self._next], writer.prepare, jobs, len(parts), count_shard_bytes(self._record, parts), self._next
        )
        changed: defaultdict[str, _Changed] = defaultdict(_Changed)
        for part, made in zip(parts, written, strict=True):
            self._lost.record_fragment(made.stretches, made.heirs)
            self._heirs[part] = len(made.heirs)
            self._rewritten += made.rewritten
            for name, file in made.files.items():
                changed[name].files[part] = file
            for name, sha256 in made.ledger.items():
                changed[name].ledger[part] = sha256
        return changed

    def _update_summary(self, manifest: ManifestSummary) -> ManifestSummary:
        """The summary of a manifest that no longer has these clips: the number of those that stay in each block."""
        of_manifest = self._rows
        if not self._record.repacked:
            of_manifest = of_manifest.filter(pc.is_null(of_manifest["of_clip"]))
        removed = np.bincount(of_manifest["part"].to_numpy(), minlength=manifest.blocks)
        done = self._survey.committed.intersection(range(manifest.blocks))
        left = [0] * (max(done, default=-1) + 1)
        for block in done:
            left[block] = manifest.block_rows(block) - int(removed[block]) + self._heirs.get(block, 0)
        return ManifestSummary.of(manifest.sha256, 0, manifest.block_clips, tuple(left))

    def _list_remaining_licences(self, record: DatasetRecord) -> tuple[str, ...]:
        """The licences of the clips that stay. All that there were, if the run has not seen all clips yet."""
        if not record.complete:
            return record.licences
        left: set[str] = set()
        for part, table in iter_ledger_fragments(self._root, ["clip_id", "licence"], sorted(self._survey.committed)):
            if "licence" not in table.column_names:
                return record.licences
            stay = pc.invert(pc.is_in(table["clip_id"], pa.array(self._gone[part], pa.string())))
            left.update(table["licence"].filter(stay).unique().to_pylist())
        return tuple(licence for licence in record.licences if licence in left)

    def _write_beside(self, new: DatasetRecord, reviewed: RemainingDecisions | None, parts: set[int]) -> None:
        """Prepare the files beside the ledger. Folders of the user's own tables lose these clips, too."""
        people = (
            self._lost.filter_people(revert_review(read_people(self._root))) if reviewed is None else reviewed.people
        )
        decisions = None if reviewed is None else reviewed.decisions
        checksums = (self._record.checksum, new.checksum)
        trusted = self._survey.find_trusted_parts
        loss = DatasetErasure(self._root, self._next, self._rows, *checksums, people, decisions, parts, trusted)
        for name in sorted(file_names(self._root) | {DECISIONS_NAME}):  # a doubt may be the first decision
            erase = erase_rows if (kind := find_file_kind(name)) is None else kind.takedown
            if callable(erase):
                erase(loss, name)


def _remove_uncommitted(root: Path) -> None:
    """Delete what an interrupted run has written of blocks that it did not commit. It would write them again."""
    for folder in (root / TRIAL_FOLDER, root / _PRECUT_FOLDER):
        remove_folder(folder)
        if not is_remote(folder) and os.path.lexists(folder):  # a link, or another user's files
            raise UserError(
                f"{folder} may hold this footage, but cannot be deleted; delete it and its files, then run this again"
            )
    _remove_unfinished_blocks(root)
