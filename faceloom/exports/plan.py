"""Plans an export: which clips, for which trainer, and what an earlier run has already done."""

import sys
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.curation._pipeline import judged
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.errors import UserError
from faceloom.exports._choosing.audio_rules import find_unfit_audio
from faceloom.exports._choosing.chosen import ExportClipChoice, read_previous_choice, select_export_clips
from faceloom.exports._choosing.silence import SURPLUS_SILENCE_MESSAGE, find_silent, validate_silent_share
from faceloom.exports._cutting.reframing import ExportCrops
from faceloom.exports._prompts.spoken import read_single_voice_transcripts
from faceloom.exports._record import RECORD as RECORD
from faceloom.exports._record import ExportRecord as ExportRecord
from faceloom.exports._record import read_record as read_record
from faceloom.exports._references.choosing import ReferenceChooser
from faceloom.exports._references.voices import VOICE_REFERENCES_OPTION, validate_voice_references
from faceloom.exports._states import ClipExportState, ExportExclusionReason
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.exports._targets.control import add_control_videos, parse_control
from faceloom.exports._targets.frames import Frames, Lengths, describe_lengths, is_auto
from faceloom.exports._targets.shapes import resolve_export_crops, resolve_lengths, window_seconds
from faceloom.exports._updating.edits import is_moved
from faceloom.exports._updating.left_out import ExportExclusions
from faceloom.exports._updating.planner import Scope, plan_changes
from faceloom.exports._updating.recaptioning import resolve_export_captions
from faceloom.exports._updating.report import ExportChanges
from faceloom.exports._updating.writer import apply_changes
from faceloom.exports.cutting import _REFERENCE_META, KeptClip
from faceloom.exports.drivers import Drivers
from faceloom.exports.outcomes import (
    SCHEMA,
    _find_fragment,
    _list_settled,
    _store_record,
    committed_parts,
    is_set_aside,
)
from faceloom.exports.targets import SAMPLE_S, Target, target_of
from faceloom.host._commands import quote_path
from faceloom.landmarks._control import choose_thickness
from faceloom.managing._music import find_music
from faceloom.managing._other_voices import find_other_voices
from faceloom.runtime._job import exclude_job_files
from faceloom.runtime._tasks import map_tasks
from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.presence import raise_if_files_lost
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.sample_captions import SampleCaptions
from faceloom.shards._format.build_folder import DATASET_FOLDER
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards._selecting.selection import SampleQuota
from faceloom.shards._side_tables.derivatives import Derivative, register_derivative
from faceloom.shards._side_tables.people_of_samples import has_people
from faceloom.shards._side_tables.receipts import COLUMNS, kept_out, read_receipts, told_of
from faceloom.shards.dataset import DatasetRecord, index_path
from faceloom.shards.index import DamageError, read_index
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._whole_files import file_names, make_folder, resolve
from faceloom.storage.location import AnyPath, location

_FIELDS = ("meta.json", "landmarks.u16.npy")
_COLUMNS = [*dict.fromkeys([*COLUMNS, *judged.COLUMNS, "labels", CUT_COLUMN])]


@dataclass(frozen=True)
class ExportPlan:
    """An export that may start or go on."""

    dataset: Path
    out: Path
    record: ExportRecord
    parts: int
    samples: int
    samples_done: int
    """Samples in the parts that are done."""
    done: frozenset[int]
    drivers: Drivers | None = None
    chosen: tuple[frozenset[str], ...] | None = None
    """With a condition or a selection: the clips of each part that are exported."""
    shapes: ExportCrops | None = None
    notes: tuple[str, ...] = ()
    """What the selection has chosen."""
    max_repeated_share: float | None = None
    """The largest share of an exported clip's frames that may repeat, if the dataset's settings judge that."""
    _left_out: ExportExclusions = field(default_factory=ExportExclusions)
    """The samples that the dataset leaves out, each with the reason."""
    _followed: ExportChanges = field(default_factory=ExportChanges)
    """What planning has changed in an existing export."""
    _refused: Mapping[int, set[str]] = field(default_factory=dict)
    """By part, the clips that are tried again although their part is done."""

    @property
    def target(self) -> Target:
        """What the trainer reads."""
        return self.record.target

    @property
    def finished(self) -> bool:
        """Whether nothing is left to do."""
        return self.record.complete and len(self.done) == self.parts

    def blocks_left(self) -> Iterator[tuple[int, list[KeptClip]]]:
        """The clips that are left to cut in each part that is not done. Raises :class:`UserError` on a damaged dataset."""
        return self._plan_blocks(on_cluster=False)

    @property
    def _parts_left(self) -> list[int]:
        return [part for part in range(self.parts) if part not in self.done or part in self._refused]

    @property
    def _brief_record(self) -> ExportRecord:
        """For tasks: without the hash of every block."""
        return self.record.model_copy(update={"shards": ()})

    def _make_planner(self) -> "_ExportPartPlanner":
        config = recorded_config(DatasetRecord.load(dataset := self.dataset.absolute()).config)
        reader = _ClipReader(dataset, self.record.caption, self.drivers, config)
        return _ExportPartPlanner(reader, self.out.absolute(), self._brief_record, config)

    def _make_part_request(
        self, part: int, hidden: Collection[str] | None = None, *, has_fragment: bool = True
    ) -> "_ExportPartRequest":
        only = None if self.chosen is None else self.chosen[part]
        return _ExportPartRequest(
            part, only, hidden, self._left_out.get_part_reasons(part), self._refused.get(part, set()), has_fragment
        )

    def _plan_blocks(self, *, on_cluster: bool) -> Iterator[tuple[int, list[KeptClip]]]:
        parts = self._parts_left
        planner = self._make_planner()
        chooser = None
        if self.record.references:
            chooser = ReferenceChooser(planner.reader.dataset, self.parts, planner.config, self.target, self.chosen)
        committed = set(committed_parts(self.out, self.parts))
        asked = (
            self._make_part_request(
                part, chooser.list_barred_samples(part) if chooser else None, has_fragment=part in committed
            )
            for part in parts
        )
        planned = map_tasks(planner.plan, asked, None, len(parts)) if on_cluster else map(planner.plan, asked)
        for part, clips in zip(parts, planned, strict=True):
            if chooser is None:
                yield part, clips
            else:
                candidates = chooser.choose_candidates(part)
                yield part, [replace(clip, _candidates=candidates.get(clip.clip_id)) for clip in clips]


@dataclass(frozen=True)
class _ExportPartRequest:
    """What the driver knows of a ``part``."""

    part: int
    only: Collection[str] | None
    hidden: Collection[str] | None
    """The samples that lend no image: by default the dropped."""
    left_out: Mapping[str, ExportExclusionReason]
    refused: set[str]
    has_fragment: bool
    """False spares the request for it."""


@dataclass(frozen=True)
class _ExportPartPlanner:
    """Reads the files of a part, on any node. It holds what is the same for all parts."""

    reader: "_ClipReader"
    out: Path
    record: ExportRecord
    config: CurationConfig

    def plan(self, asked: _ExportPartRequest) -> list[KeptClip]:
        """The clips of a part that are left to decide."""
        fragment = _find_fragment(self.out, asked.part) if asked.has_fragment else SCHEMA.empty_table()
        staying = _list_settled(fragment) - asked.refused
        aside = {
            row["clip_id"]: row for row in fragment.to_pylist() if is_set_aside(row) and row["clip_id"] not in staying
        }
        if asked.only is not None:  # a clip may stand for its twin, which is the chosen one
            asked = replace(asked, only={*asked.only, *aside})
        clips = []
        for clip in self._read(asked):
            if clip.clip_id in aside:
                clips.append(replace(clip, _aside=aside[clip.clip_id]))
            elif clip.clip_id not in staying:
                reason = None if clip.unfit else asked.left_out.get(clip.clip_id)
                clips.append(clip if reason is None else replace(clip, unfit=reason.message, _state=reason.state))
        return clips

    def _read(self, asked: _ExportPartRequest) -> list[KeptClip]:
        part = asked.part
        dataset = self.reader.dataset
        record = self.record
        dropped = {clip for clip, reason in asked.left_out.items() if reason.state is ClipExportState.DROPPED}
        clips = self.reader.read(part, asked.only, dropped if asked.hidden is None else asked.hidden)
        has_share = record.silent_share is not None
        silent = find_silent(dataset, part) if has_share or self.config.sound.allow_silent else {}
        if has_share:
            clips = [
                replace(each, _silence=silent[each.clip_id], said=None) if each.clip_id in silent else each
                for each in clips
            ]
        if not record.target.hears:
            return clips
        alone = not record.other_voices
        reasons = find_unfit_audio(dataset, part, self.config) | (find_other_voices(dataset, part) if alone else {})
        reasons = {clip: SURPLUS_SILENCE_MESSAGE for clip, role in silent.items() if role == "silent"} | reasons
        music = find_music(dataset, part)
        return [
            replace(
                clip,
                unfit=None if clip._cut or clip._silence else reasons.get(clip.clip_id),
                one_voice=alone,
                _has_music=clip.clip_id in music,
            )
            for clip in clips
        ]


def prepare(
    dataset: AnyPath,
    out: AnyPath,
    trainer: str,
    frames: Frames | None,
    caption: str,
    fps: int | None = None,
    pairs: AnyPath | None = None,
    where: str | None = None,
    size: str | None = None,
    framing: str | None = None,
    selection: SampleQuota | None = None,
    other_voices: bool = False,
    voice_references: bool = False,
    control: str | Sequence[str] | None = None,
    silent_share: float | None = None,
) -> ExportPlan:
    """Check the dataset and ``out``, and begin the export there. An existing one follows takedowns, drops and captions.

    ``pairs`` is the ledger of ``faceloom pairs``, for models that learn from pairs. Raises :class:`UserError` if it is not
    given, if the dataset is unfinished, if no sample has so many ``frames``, or if ``out`` holds anything but an earlier run
    of the same export. ``where`` is a SQL condition on the columns of the ledger; only clips that meet it are exported.
    ``size`` and ``framing`` are the options of these names. ``selection`` limits the clips; those that an earlier run chose
    stay chosen. With ``other_voices``, a model that trains on audio also gets clips with another voice than their person's.
    With ``voice_references``, each clip comes with its person's voice from another clip. ``control`` names the videos that
    are drawn from each clip's landmarks. Up to ``silent_share`` of the clips show a person who is silent or listens.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    pairs = None if pairs is None else location(pairs)
    control = parse_control(control)
    target = add_control_videos(trainer, target_of(trainer, fps), control)
    refuse_unpaired(trainer, target, pairs)
    base = DatasetRecord.load_complete(dataset)
    drivers = Drivers(pairs) if target.paired and pairs is not None else None
    config = recorded_config(base.config)
    if voice_references:
        validate_voice_references(trainer, dataset, config)
    if silent_share is not None:
        validate_silent_share(silent_share, trainer, dataset, config, has_voices=voice_references)
    lengths = _resolve_export_lengths(trainer, target, frames, config, window_seconds(config))
    if not frames and lengths[1:] and read_bytes_if_exists(out / RECORD) and not read_record(out).shorter:
        # Released versions gave DiffSynth-Studio only the longest.
        lengths = (frames_of(trainer, target, None, config.window.longer_s, window_seconds(config)),)
    crops = resolve_export_crops(target, size, framing, config.export, lengths)
    if crops is not None:
        target._trainer.validate_buckets(lengths, crops.sizes)
    if not caption.strip():
        raise UserError("--caption is empty, and some trainers stop at an empty caption; leave it out, or give a text")
    record = ExportRecord(
        dataset="", trainer=trainer, frames=lengths[-1], caption=caption, fps=fps
    )._with_dataset_state(base)
    record = record.model_copy(update={"shorter": lengths[:-1], "where": where, "control": control})
    record = record.model_copy(update={"crops": crops, "skeleton": bool(target.parts & {"pose", "points"})})
    record = record.model_copy(update={"selection": selection, "other_voices": other_voices and target.hears})
    references = voice_references or ("reference" in target.parts and has_people(dataset))
    record = record.model_copy(update={"references": references, "voice_references": voice_references})
    record = record.model_copy(update={"silent_share": None if silent_share is None else float(silent_share)})
    record = record.model_copy(update={"licences": target._packed, "revision": target._revision})
    if "control" in target.parts:
        record = record.model_copy(update={"line_thickness": choose_thickness(crops.sizes if crops else ())})
    if drivers is not None:
        record = record.model_copy(update={"pairs": drivers.fingerprint})
    return _planned(dataset, base, out, record, drivers, retry=True)


def _plan_resumed_export(dataset: Path, out: Path) -> ExportPlan:
    """As :func:`prepare`, with the options that ``out`` was begun with. The plan has no pairs, so it cannot cut any."""
    base = DatasetRecord.load_complete(dataset)
    record = read_record(out).model_copy(update={"dataset": base.checksum, "complete": False})
    return _planned(dataset, base, out, record, None)


def _planned(
    dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord, drivers: Drivers | None, *, retry: bool = False
) -> ExportPlan:
    """A refusal changes nothing, except that takedowns are followed in any case."""
    config = recorded_config(base.config)
    raise_if_files_lost(dataset)
    record = _continued(dataset, base, out, record)
    followed = ExportChanges()
    is_new = read_bytes_if_exists(out / RECORD) is None
    with nullcontext() if is_new else Lease(lease_path(out), "export"):
        if not is_new and kept_out(dataset):
            followed = _sync_with_dataset(dataset, out, "takedowns")
            record = _continued(dataset, base, out, record.model_copy(update={"complete": False}))
        chosen, choice = _choose(dataset, base, out, record, config)
        changes = plan_changes(
            dataset, out, record, "all", chosen, () if is_new else read_record(out)._find_stale_parts(base)
        )
        samples = {file.part: file.samples for file in base.shards if file.layer == BASE_LAYER}
        if chosen is not None:
            samples = dict(enumerate(map(len, chosen)))
        parts = base.manifest.blocks
        total = sum(samples.values())
        done = changes.complete_parts
        if (refused := changes.refused if retry else {}) or len(done) < parts:
            record = record.model_copy(update={"complete": False})
        try:
            if is_new:
                record = record.model_copy(update={"subfolder_digits": record.target._choose_subfolder_digits(total)})
                record = record.model_copy(update={"takedowns": len(read_receipts(dataset))})
                make_folder(out)
                _store_record(out, record)  # first: without it, what lies in the folder is somebody else's
            if (dataset.name, resolve(out)) != (DATASET_FOLDER, resolve(dataset).parent / "export"):
                register_derivative(
                    dataset, Derivative.from_output(dataset, "export", out)
                )  # a build's own is found by its place
            if choice is not None:
                choice.save(out)
            for folder in record.target.folders:
                make_folder(out / folder)
        except OSError as error:
            raise UserError(f"cannot create {out}: {error.strerror}; choose another --out") from None
        if not is_new:
            unknown = followed.unknown
            followed = apply_changes(dataset, out, record, changes, relist=not retry and is_moved(out))
            followed.unknown += unknown
            record = read_record(out) if record.target._packed else record  # incomplete if its shards must follow
    shapes = None if record.crops is None else ExportCrops(record.crops, config)
    samples_done = sum(samples[part] for part in done)
    notes = choice.notes if choice else ()
    repeats = config.video.max_repeated_share if config.quality.judge_exports else None
    plan = ExportPlan(dataset, out, record, parts, total, samples_done, done, drivers, chosen, shapes, notes, repeats)
    return replace(plan, _left_out=changes.left_out, _followed=followed, _refused=refused)


def _choose(
    dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord, config: CurationConfig
) -> tuple[tuple[frozenset[str], ...] | None, ExportClipChoice | None]:
    """The clips of each part that the condition and the selection leave, or None for all; and the choice to store."""
    if record.selection is None:
        return None if record.where is None else _meeting(dataset, base, record.where, out), None
    # A sample does not say how far it goes on with window.longer_s, so it counts as the longest.
    lengths = record.lengths[-1:] if config.window.longer_s else record.lengths
    seconds = [record.target.written(each) / record.target.fps for each in lengths]
    done = committed_parts(out, base.manifest.blocks)
    choice = select_export_clips(dataset, base, out, record.selection, record.where, seconds, done)
    return choice.parts, choice


def _meeting(dataset: Path, base: DatasetRecord, where: str, out: Path) -> tuple[frozenset[str], ...]:
    """The samples of each part that meet ``where``, and the dropped ones that did when they were exported."""
    from faceloom.shards._selecting.where import select_ids  # DuckDB is slow to import

    table = SampleTable(dataset, base)
    held = read_previous_choice(out, committed_parts(out, base.manifest.blocks))
    if not (meet := frozenset(select_ids(table, where, "not_dropped").to_pylist())) and not held:
        raise UserError(f"no kept clip meets: {where}")
    dropped = frozenset(table.read_left_out("not_dropped")["clip_id"].to_pylist())
    meet = meet.union(*(clips & dropped for clips in held.values()))
    blocks = ClipTable(dataset, range(base.manifest.blocks)).iter_samples()
    return tuple(meet.intersection(rows["clip_id"].to_pylist()) for rows in blocks)


def _sync_with_dataset(dataset: Path, out: Path, scope: Scope, *, looks: bool = False) -> ExportChanges:
    """Update ``out``, whose lease the caller holds, as far as that takes no cutting.

    A takedown ``looks`` for files without a row, and any other update for rows without their files.
    """
    record = read_record(out)
    base = DatasetRecord.load(dataset)
    chosen = None
    if record.complete and record.silent_share and (record.where or record.selection):  # only chosen clips count
        held = read_previous_choice(out, committed_parts(out, base.manifest.blocks))
        chosen = tuple(held.get(part, frozenset()) for part in range(base.manifest.blocks))
    stale = record._find_stale_parts(base)
    repairs = looks and scope != "takedowns"
    if looks:  # an older backup may have been copied over it
        stale += [part for part in committed_parts(out, sys.maxsize) if part >= base.manifest.blocks]
    changes = plan_changes(dataset, out, record, scope, chosen, stale, looks=repairs)
    if scope == "takedowns":
        takedowns = max(record.takedowns, len(read_receipts(dataset)))
        record = record._with_dataset_state(changes.base).model_copy(update={"takedowns": takedowns})
    return apply_changes(dataset, out, record, changes, relist=repairs, looks=looks and not repairs)


def refuse_unpaired(trainer: str, target: Target, pairs: AnyPath | None) -> None:
    """Raise :class:`UserError` if the model learns from pairs, but none are given."""
    pairs = None if pairs is None else location(pairs)
    if target.paired and pairs is None:
        raise UserError(
            f"--for {trainer}: this model learns from pairs of videos that show the same motion on different people; "
            "find some with `faceloom pairs`, and pass the file that it writes to --pairs"
        )


def _resolve_export_lengths(
    trainer: str, target: Target, frames: Frames | None, config: CurationConfig, window_s: float
) -> Lengths:
    """The lengths that ``frames`` names, for a dataset with ``config`` and with windows of ``window_s``.

    By default, those that it was built for if these are several and suit the trainer; or else the longest that fits. Raises
    :class:`UserError` like :func:`frames_of`, and if the trainer cannot take several.
    """
    longer_s = config.window.longer_s
    own = config.export.frames
    if frames and not is_auto(frames):
        return tuple(frames_of(trainer, target, each, longer_s, window_s) for each in resolve_lengths(target, frames))
    asked = resolve_lengths(target, frames) if frames else ()
    most = frames_of(trainer, target, None, longer_s, window_s)
    if asked:
        return tuple(each for each in asked if each <= most) or (most,)
    suits = target.loader.several_lengths and config.export.fps == target.fps and all(map(target.takes, own))
    return own if len(own) > 1 and suits and own[-1] <= target.frames_in(window_seconds(config)) else (most,)


def frames_of(trainer: str, target: Target, frames: int | None, longer_s: float, window_s: float = SAMPLE_S) -> int:
    """``frames``, by default as many as a dataset with this ``window.longer_s`` and with windows of ``window_s`` allows.

    Raises :class:`UserError` if the model does not take that number, or if the clips are too short for it.
    """
    # The face is known only as long as the sample lasts.
    seconds = min(SAMPLE_S, window_s) if "face" in target.parts else max(window_s, longer_s)
    most = target.frames_in(seconds)
    if frames and (frames > most or not target.takes(frames)):
        target.refuse_length(frames)
    if not most or (frames or most) > most:
        wanted = frames or target.usual_frames
        fewer = f"take {most} at most" if most else "none fit"
        longer = (
            "face videos cannot be longer"
            if "face" in target.parts and seconds == SAMPLE_S
            else f"for longer ones, run: faceloom build FOOTAGE --for {trainer} --frames {wanted} --out NEW"
        )
        raise UserError(
            f"--frames {wanted}: {fewer}: {trainer} trains on {target.fps} frames per second, and clips of {seconds:.3g} s "
            f"were looked for; {longer}"
        )
    return frames or target._round_down(most)


def _continued(dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord) -> ExportRecord:
    """The record of the earlier run in ``out``, or else ``record``. If the dataset has grown, the export follows it."""
    try:
        names = exclude_job_files(file_names(out))
    except OSError as error:
        raise UserError(f"cannot read {out}: {error.strerror}; fix that, or choose another --out") from None
    if not names and not out.is_file():
        return record
    if RECORD not in names:
        raise UserError(f"{out} exists and is not an export; choose another --out")
    before = read_record(out)
    if not before._is_from_dataset(base) and (since := told_of([dataset])):
        raise UserError(
            f"{out} was exported from another state of the dataset, and {since[0]}; delete {out}, which may still hold them, "
            "and export again"
        )
    if before.takedowns and before._find_stale_parts(base) and before.takedowns > len(read_receipts(dataset)):
        raise UserError(
            f"{out} has followed a takedown that {dataset} does not know, as if that were an older backup; take the same "
            "down from it again, or choose another --out"
        )
    before = before.model_copy(update={"caption": record.caption})  # the prompts follow
    if None not in (before.silent_share, record.silent_share):
        before = before.model_copy(update={"silent_share": record.silent_share})  # and so do the clips
    if before.dataset != base.checksum and before._is_from_dataset(base):
        before = before._with_dataset_state(base).model_copy(update={"complete": False})
    own = {
        name: getattr(record, name)
        for name in (
            "skeleton",
            "references",
            "subfolder_digits",
            "line_thickness",
            "licences",
            "revision",
            "takedowns",
            "shards",
            "dataset_id",
        )
    }
    if before.model_copy(update={"complete": False, **own}) != record:
        sizes = ", ".join(f"{w}×{h}" for w, h in before.crops.all_sizes) if before.crops else "720×480"
        shape = (
            f" ({sizes}{f'; {before.crops.framing}' if before.crops else ''})" if before.crops != record.crops else ""
        )
        where = f" where {before.where}" if before.where else " without --where" if record.where else ""
        if before.selection != record.selection:
            where += f" with {before.selection}" if before.selection else " without caps or --take"
        if before.other_voices != record.other_voices:
            where += " with --other-voices" if before.other_voices else " without --other-voices"
        if before.voice_references != record.voice_references:
            where += (
                f" with {VOICE_REFERENCES_OPTION}" if before.voice_references else f" without {VOICE_REFERENCES_OPTION}"
            )
        if before.silent_share != record.silent_share:
            where += f" with{'out' * (before.silent_share is None)} --silent-share"
        if before.control != record.control:
            where += f" with --control {','.join(before.control)}" if before.control else " without --control"
        raise UserError(
            f"{out} holds another export: {describe_lengths(before.lengths)} frames for {before.trainer}{shape}{where}, or of "
            "another state of the dataset; choose another --out"
        )
    return before


def kept_clips(
    dataset: AnyPath,
    part: int,
    caption: str,
    drivers: Drivers | None = None,
    only: Collection[str] | None = None,
    hidden: Collection[str] = (),
) -> list[KeptClip]:
    """The kept clips of a part, or ``only`` these, in the order of its tar. Those without a caption get ``caption``.

    No other clip has its ``reference.jpg`` from one that is ``hidden``.
    """
    return _ClipReader(location(dataset), caption, drivers).read(part, only, hidden)


class _ClipReader:
    """Does :func:`kept_clips` for many parts, and reads only once what they share."""

    def __init__(
        self, dataset: Path, caption: str, drivers: Drivers | None, config: CurationConfig | None = None
    ) -> None:
        self.dataset = dataset
        self._caption = caption
        self._drivers = drivers
        self._taken_down = kept_out(dataset)
        self._known = SampleCaptions(dataset)
        self._finder = judged.SourceFinder(dataset, config)

    def read(self, part: int, only: Collection[str] | None, hidden: Collection[str]) -> list[KeptClip]:
        dataset = self.dataset
        drivers = self._drivers
        taken_down = self._taken_down
        (ledger,) = ClipTable(dataset, [part]).iter_samples(_COLUMNS, taken_down)
        # The other video of a pair may be from a corpus that has no sample here.
        every = SampleTable(dataset).read(["dataset"], None, [part]) if drivers and taken_down else ledger
        barred = partial(taken_down.has_file, corpora=every["dataset"].unique().to_pylist())
        rows = [row for row in ledger.to_pylist() if only is None or row["clip_id"] in only]
        captions = resolve_export_captions(self._known, part, rows, self._caption)
        references = _references([row for row in rows if row["clip_id"] not in hidden])
        words = read_single_voice_transcripts(dataset, part, [row["clip_id"] for row in rows])
        turns: Counter[tuple[str, str]] = Counter()
        try:
            index = read_index(index_path(dataset, part))
            kept = []
            for row, source in zip(rows, self._finder.find(rows, [part] * len(rows)), strict=True):
                entries = {name: index.entry(row["clip_id"], name) for name in _FIELDS}
                near = references.get(row["clip_id"], row["clip_id"])
                entries["reference.jpg"] = index.entry(near, "reference.jpg")
                entries[_REFERENCE_META] = index.entry(near, "meta.json")
                clip, said = source.clip, captions[row["clip_id"]]
                turn = turns[clip.dataset, clip.source_key]
                turns[clip.dataset, clip.source_key] += 1
                # The pairs may have been compared before the footage moved.
                driver = (
                    (drivers.of(clip.path, turn, barred) or drivers.of(row["path"], turn, barred)) if drivers else None
                )
                own = KeptClip(
                    part, clip, row["clip_id"], entries, said, driver, words.get(row["clip_id"]), _judged=source
                )
                kept.append(replace(own, _cut=row.get(CUT_COLUMN)))
            return kept
        except (DamageError, KeyError) as error:
            raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(dataset)}") from None


def _references(rows: list[dict[str, Any]]) -> dict[str, str]:
    """For each sample, another one that is known to show the same person in the same source, or else itself.

    A track comes before a name: after a cut, the only face, or the one in a box, may be somebody else's.
    """
    groups: dict[tuple[str, ...], list[str]] = {}
    for row in rows:
        who = ("person", row["person_id"]) if row.get("person_id") else ("clip", row.get("of_clip") or row["clip_id"])
        who = ("track", row["track"]) if row.get("track") else who
        groups.setdefault((row["dataset"], row["source_key"], *who), []).append(row["clip_id"])
    return {sample: group[number - 1] for group in groups.values() for number, sample in enumerate(group)}
