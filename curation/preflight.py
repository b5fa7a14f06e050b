"""Finds everything that can be known to be wrong before any work is done, and plans the run."""

import os
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom import revisions
from faceloom.config import differences
from faceloom.curation._lacking import describe_missing_curation_models
from faceloom.curation._pipeline.fetch import list_files
from faceloom.curation._planning.lengths import LengthReadOptions, load_stored_lengths
from faceloom.curation._planning.pieces import (
    SplitManifest,
    compute_piece_s,
    is_large_dataset,
    plan_block_sizes,
    split_long_clips,
)
from faceloom.curation._planning.revisions import (
    apply_revisions,
    has_revised_clips,
    iter_current_rows,
    recover_revisions,
)
from faceloom.curation._running.self_test import check_video
from faceloom.curation._worker_memory import (
    estimate_measure_worker_gib,
    estimate_worker_gib,
    needs_flow_pool,
    subtract_shared_memory,
)
from faceloom.curation.additions import Additions, additions
from faceloom.curation.character._faces import FULL_RANGE_FILE, MTCNN_FILES
from faceloom.curation.character._recognition import MODEL_KEY, NETWORKS, PEOPLE_KEY, Embedder
from faceloom.curation.config import (
    DECLARATIONS,
    ClipPoolConfig,
    CurationConfig,
    RunConfig,
    _list_pool_measures,
    _read_weight_versions,
    as_begun,
    built_in,
    declarations,
    own_measures,
    with_measures,
)
from faceloom.curation.face_tokens._face_tokens import FaceConfig, describe_encoder
from faceloom.curation.flow._flow import FlowConfig
from faceloom.curation.footage._composite.names import is_composite
from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.curation.ledger import committed, manifest_rows, read_fragments
from faceloom.curation.manifest.clips import Clip, Manifest, _parse_ids, open_manifest
from faceloom.curation.model_files import _overlay_weights, weights
from faceloom.curation.motion._motion import MotionConfig
from faceloom.curation.rules.statistics import NOISE_MARGIN, STATISTICS, own_statistics
from faceloom.curation.rules.table import RULES, rules_under
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._counting import iter_with_progress
from faceloom.landmarks.mediapipe_graph import import_mediapipe
from faceloom.landmarks.smirk_backend import load_smirk
from faceloom.runtime.workers import fits, refuse_unreserved_gpu
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE
from faceloom.shards._side_tables import captions, relations
from faceloom.shards._side_tables.receipts import KeptOut, kept_out
from faceloom.shards.dataset import (
    NEXT_RECORD_NAME,
    RECORD_NAME,
    DatasetRecord,
    ManifestSummary,
    _Revision,
    ledger_path,
)
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS
from faceloom.storage._whole_files import make_folder, parquet_sources, write_atomic
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.weights.models import file_sha256, sha256_of, to_fetch, user_path

SAMPLE_MIB = 4
"""Size of a finished sample in MiB, face tokens included. Only the decision when to start a new block depends on it."""
_PROBED_FILES = 20
_LARGEST_BLOCK = 256
_USUAL_SAMPLES = 4
_UNLIMITED_WINDOWS = 1000
"""From here on, ``window.most`` says nothing about how many samples a clip will have."""
_MOST_OWN_RULES = 64  # the audit numbers all rules in an int8


@dataclass(frozen=True)
class CurationPlan:
    """A run that can start: what it will decide, its fingerprints, and which blocks are already done."""

    config: CurationConfig
    manifest: Manifest
    out: Path
    limit: int | None
    all_statistics: bool
    record: DatasetRecord
    done: frozenset[int]
    to_fetch: tuple[str, ...]
    """Models that this machine lacks and that can be downloaded."""
    additions: Additions | None = None
    """The clips to decide, if the dataset has clips of earlier manifests; else None, and all of the manifest's count."""
    record_name: str = RECORD_NAME
    """Where the record is kept until the run is complete."""
    _pieces: SplitManifest | None = None
    """With ``video.piece_s``. ``manifest`` and ``limit`` are then those of the pieces."""
    _before: DatasetRecord | None = None
    """The record that the dataset had."""
    _given: Manifest | None = None
    _lacking: tuple[str, ...] = ()
    """The models that keep a plan that is only shown from running, each with how to get it."""

    @property
    def _original_manifest(self) -> Manifest:
        """The manifest as it was given."""
        return self._given or self.manifest

    def _clip_seconds_by_block(self) -> dict[int, NDArray[np.float64]]:
        """The seconds of each clip, by block, for the blocks of this manifest; empty without pieces."""
        if self._pieces is None:
            return {}
        sizes = _list_sizes(self.record.manifest)
        ends = np.cumsum(list(sizes.values()), dtype=int)
        return dict(zip(sizes, np.split(_new_seconds(self._pieces, self.additions), ends), strict=False))

    @property
    def blocks_left(self) -> int:
        """Number of blocks without a ledger fragment."""
        return self.record.manifest.blocks - len(self.done)

    @property
    def finished(self) -> bool:
        """Whether there is nothing left to do."""
        return self.record.complete and self.blocks_left == 0

    def blocks(self) -> Iterator[tuple[int, list[Clip]]]:
        """The number and the clips of each block that is not done."""
        sizes = _list_sizes(self.record.manifest)
        is_left = np.repeat([number not in self.done for number in sizes], list(sizes.values())).astype(bool)
        clips = self.manifest._iter_chosen_clips(is_left) if self.additions is None else self.additions._new(is_left)
        for number, size in sizes.items():
            if number not in self.done and (block := list(islice(clips, size))):
                yield number, block

    def _list_first_files(self) -> list[str]:
        """The files of the first clip that is left."""
        return next((list_files(clips[0]) for _, clips in self.blocks()), [])

    @property
    def never_written(self) -> list[int]:
        """Blocks of earlier manifests that were never written. Their clips, if still listed, are in later blocks."""
        return [block for block in range(len(self.record.manifest.earlier)) if block not in self.done]


def prepare(
    config: CurationConfig, manifest_path: AnyPath, out: AnyPath, limit: int | None = None, all_statistics: bool = False
) -> CurationPlan:
    """Check manifest, models and output, and compare them with what ``out`` already holds. Downloads nothing.

    Raises :class:`UserError` that names the problem and the remedy: an unusable manifest, a wrong model file, a model that
    the user must supply, or an output folder that cannot be written to or belongs to another run.
    """
    manifest_path = location(manifest_path)
    out = location(out)
    return _prepare_plan(config, manifest_path, out, limit, all_statistics)


def _prepare_plan(
    config: CurationConfig,
    manifest_path: Path,
    out: Path,
    limit: int | None = None,
    all_statistics: bool = False,
    *,
    earlier: CurationPlan | None = None,
    reading: LengthReadOptions | None = None,
    inherited: KeptOut | None = None,
    revision: _Revision | None = None,
    continues: bool = False,
    is_shown: bool = False,
) -> CurationPlan:
    """As :func:`prepare`. What an ``earlier`` plan of the same manifest has read is not read again.

    ``inherited`` was taken down from another dataset, and stays out of this one, too. The clips of ``revision`` are decided
    again. A manifest that ``continues`` the dataset need not have any of its clips. A plan that only ``is_shown`` lists
    missing models instead of refusing them; it then has the fingerprints of the dataset, or none.
    """
    check_video()
    cut_before = earlier._pieces if earlier else None
    manifest = earlier._original_manifest if earlier else open_manifest(manifest_path)
    if not continues:
        _refuse_absent_footage(manifest)
    for section, device in (("flow", config.flow.device), ("face", config.face.device)):
        refuse_unreserved_gpu(device, config.run.flow.gpus, device_key=f"{section}.device", gpus_key="run.flow.gpus")
    complete, before = _records_of(out)
    if before and DECLARATIONS in before.config and not complete and not committed(out, before.manifest.blocks):
        before = None  # a measure that stopped the run before it stored anything may be fixed
    if before is not None:
        config = as_begun(config, before.config)
    config = with_measures(config)
    _refuse_name_clashes(config)
    # Without a record, only the fingerprints tell whose the blocks in ``out`` are.
    lacking = describe_missing_curation_models(config) if is_shown and (before or not list_committed_parts(out)) else ()
    _check_people(config, needs_model=not lacking)
    if config.landmarks.runtime == "mediapipe":
        import_mediapipe()
    missing = to_fetch(weights(config))
    taken_down = KeptOut(kept_out(out).keys.union(inherited.keys if inherited else ()))
    _check_writable(out)
    revised = (*(before.revisions if before else recover_revisions(out)), *filter(None, [revision]))
    listed = manifest
    pieces = None
    asked_limit = limit
    if config.video.piece_s:
        lengths = _recall_lengths(out, before, is_revised=revision is not None)
        pieces = split_long_clips(
            manifest, limit, config, lengths, taken_down, reading or LengthReadOptions(), cut_before, revised
        )
        manifest = pieces.manifest
        limit = limit and len(pieces.seconds)
    else:
        manifest = apply_revisions(manifest, revised)
    clips = manifest.count(limit)
    asked_block = config.run.block_clips
    block = asked_block or (block_clips(clips) if before is None else before.manifest.block_clips)
    config = config.model_copy(update={"run": config.run.model_copy(update={"block_clips": block})})
    prints = _compute_fingerprints(config) if not lacking else dict(before.fingerprints if before else {})
    decided = config.model_dump(mode="json") | _dump_declarations(config)
    # Where a run works, and on how many workers, does not change what it writes.
    decided.pop("storage")
    decided["run"] = {"block_clips": block, "all_statistics": all_statistics}
    for section in ("flow", "face"):
        decided[section].pop("device")
    record = DatasetRecord(
        complete=False,
        config=decided,
        config_fingerprint=fingerprint(config=_without_listing(decided), fields=prints),
        fingerprints=prints,
        licences=_licences(manifest, clips, taken_down),
        manifest=ManifestSummary.of(manifest.sha256, clips, block),
        revisions=revised,
    )
    if before is not None:
        _refuse_other_run(before, record, out)
    if earlier and pieces and pieces is cut_before and before and before.complete and before == earlier._before:
        added = earlier.additions
    else:
        summary = None if before is None else before.manifest
        continues = continues or (bool(revised) and has_revised_clips(manifest))
        added = additions(manifest, limit, out, summary, taken_down, _continues=continues)
    if before is not None:
        record = _continued(before, record, added)
    elif added is not None:
        record = record.model_copy(update={"manifest": added.summary(block)})
    if pieces is not None and record is not before:
        if before is not None and _unsized(before.manifest) == record.manifest:
            summary = before.manifest  # a run that resumes keeps its blocks
        else:
            summary = _sized(record.manifest, pieces, added, config, asked_block, out)
        record = record.model_copy(update={"manifest": summary})
    done = frozenset(committed(out, record.manifest.blocks))
    if complete and before is not None and (added is not None or before.manifest.sha256 != manifest.sha256):
        _refuse_lost_blocks(out, before, done)
    unchecked = done
    if earlier is not None and earlier.record.config_fingerprint == record.config_fingerprint:
        unchecked -= earlier.done
    if unchecked and complete and before is not None and before.config_fingerprint == record.config_fingerprint:
        unchecked -= Catalogue(out).list_stored_parts(
            LEDGER_CATALOGUE_TABLE
        )  # these had the checksums that the record lists
    sources = parquet_sources([ledger_path(out, part) for part in sorted(unchecked)])
    for fragment, source in iter_with_progress(sources, len(unchecked), "block"):
        _refuse_foreign_fragment(fragment, source, record)
    # Until all clips that are added to a complete dataset are decided, readers see it as it was.
    name = NEXT_RECORD_NAME if complete and not record.complete else RECORD_NAME
    plan = CurationPlan(
        config, manifest, out, limit, all_statistics, record, done, tuple(missing), added, name, pieces, before, listed
    )
    if before is None and added is None and done and not _has_planned_blocks(plan):  # it grew, and lost its record
        return _prepare_plan(
            config, manifest_path, out, asked_limit, all_statistics, reading=reading, revision=revision, continues=True
        )
    return replace(plan, _lacking=lacking)


def _refuse_lost_blocks(out: Path, before: DatasetRecord, done: frozenset[int]) -> None:
    """A run that adds clips would write these blocks empty."""
    sealed = (before if before.complete else DatasetRecord.load(out)).manifest
    if lost := [block for block in range(sealed.blocks) if block not in done and sealed.block_rows(block)]:
        raise UserError(f"{ledger_path(out, lost[0])} is missing; `faceloom build` and `faceloom curate` repair that")


def _has_planned_blocks(plan: CurationPlan) -> bool:
    """Whether each committed block has the clips that ``plan`` gives it."""
    parts = list_committed_parts(plan.out)
    planned = (clips for block, clips in replace(plan, done=frozenset()).blocks() if block in plan.done)
    stored = map(manifest_rows, read_fragments([ledger_path(plan.out, part) for part in parts], ["clip_id", "of_clip"]))
    return plan.done == set(parts) and all(
        [clip.clip_id for clip in clips] == rows["clip_id"].to_pylist()
        for clips, rows in zip(planned, stored, strict=True)
    )


def _recall_lengths(out: Path, before: DatasetRecord | None, *, is_revised: bool) -> NDArray[Any]:
    """The stored lengths. A broken installation reads none, so undecided clips are asked again where blocks may change."""
    lengths = load_stored_lengths(out)
    is_unknown = np.isnan(lengths["seconds"])
    if (before and before.complete) or not is_unknown.any():
        return lengths
    first_block = len(before.manifest.earlier) if before else 0
    if not is_revised and any(part >= first_block for part in list_committed_parts(out)):
        return lengths
    decided = [np.empty(0, np.uint64), *(_parse_ids(rows["clip_id"]) for rows in iter_current_rows(out, (), []))]
    return np.asarray(lengths[~is_unknown | np.isin(lengths["clip"], np.concatenate(decided))])


def _without_listing(config: Mapping[str, Any]) -> dict[str, Any]:
    """The record remembers what is listed, but no verdict depends on that."""
    return {section: settings for section, settings in config.items() if section != "listing"}


def _list_sizes(summary: ManifestSummary) -> dict[int, int]:
    """The number of clips in each block of the last manifest."""
    step = summary.block_clips
    even = (min(step, left) for left in range(summary.clips - sum(summary.earlier), 0, -step))
    return dict(enumerate(summary.sizes or even, len(summary.earlier)))


def _new_seconds(pieces: SplitManifest, added: Additions | None) -> NDArray[np.float64]:
    """The seconds of those clips that make the blocks of this manifest."""
    return pieces.seconds if added is None or added._is_new is None else pieces.seconds[added._is_new]


def _sized(
    summary: ManifestSummary,
    pieces: SplitManifest,
    added: Additions | None,
    config: CurationConfig,
    asked_block: int,
    out: Path,
) -> ManifestSummary:
    """``summary`` with blocks that fit the length of their clips and the size of the dataset."""
    seconds = _new_seconds(pieces, added)
    all_s = float(pieces.seconds.sum())
    step_s = compute_piece_s(config)
    tokens = config.face.encoder != "none"
    if is_large_dataset(all_s, step_s):
        # The number of clips that was chosen for a small beginning does not bind a dataset that has grown large.
        most = asked_block or max(summary.block_clips, _LARGEST_BLOCK)
        large = _with_sizes(summary, tuple(plan_block_sizes(seconds, most, step_s, all_s, tokens=tokens)))
        if _fits_ledger(large, out):
            return large
    return _with_sizes(summary, tuple(plan_block_sizes(seconds, summary.block_clips, step_s)))


def _with_sizes(summary: ManifestSummary, sizes: tuple[int, ...]) -> ManifestSummary:
    if all(size == summary.block_clips for size in sizes[:-1]) and sum(sizes[-1:]) <= summary.block_clips:
        return summary
    return summary.model_copy(update={"sizes": sizes, "blocks": len(summary.earlier) + len(sizes)})


def _fits_ledger(summary: ManifestSummary, out: Path) -> bool:
    """Whether committed blocks have these sizes. A dataset whose record was deleted may have a release's shorter blocks."""
    done = [block for block in sorted(committed(out, summary.blocks)) if block >= len(summary.earlier)]
    fragments = read_fragments([ledger_path(out, block) for block in done], ["clip_id", "of_clip"])
    rows = (len(manifest_rows(fragment)) for fragment in fragments)
    return all(count == summary.block_rows(block) for block, count in zip(done, rows, strict=True))


def _unsized(summary: ManifestSummary) -> ManifestSummary:
    """``summary`` as it would be if all blocks of its last manifest had ``block_clips`` rows."""
    if not summary.sizes:
        return summary
    return ManifestSummary.of(summary.sha256, sum(summary.sizes), summary.block_clips, summary.earlier)


def _estimate_samples_per_clip(config: CurationConfig) -> int:
    """How many samples an undecided clip counts as. A limit that is not meant to bind would leave most workers idle."""
    most = config.window.most
    return min(most, _USUAL_SAMPLES) if config.video.piece_s or most >= _UNLIMITED_WINDOWS else most


def block_clips(clips: int) -> int:
    """The number of clips per block for a manifest of so many ``clips``: at least 32 blocks, of 8 to 256 clips."""
    return min(_LARGEST_BLOCK, max(8, clips // 32))


@dataclass(frozen=True)
class PoolSizes:
    """The number of workers in each pool."""

    face: int
    flow: int
    measure: int = 0


def pool_sizes(run: RunConfig, resources: Mapping[str, float], config: CurationConfig | None = None) -> PoolSizes:
    """How many workers of each pool fit into a cluster with ``resources`` (Ray's totals: CPU, GPU, ...).

    A flow pool on GPUs is as large as the GPUs allow, and the face pool takes the CPUs that are left. On CPUs alone, the two
    pools share them. If both use GPUs, the flow pool gets half of them. A number of workers set in the configuration is used
    as it is; those workers may wait for nodes to join. Unless both numbers are set, raises :class:`UserError` naming the
    missing resource if one worker of each pool does not fit. Pools shrink to the cluster's memory; ``config`` says which
    networks their workers load, by default RAFT alone. If it has measures for the measure pool, that takes its share first.
    Without networks there are no flow workers: the face workers do their work, in the room that is left for it.
    """
    if config is None:
        return _face_and_flow(run, resources, config)
    measure = _count_measure_workers(config, resources)
    if not needs_flow_pool(config):
        if run.face.workers:
            return PoolSizes(run.face.workers, 0, measure)
        if not resources.get("CPU"):
            raise UserError("the cluster has 0 CPU; add nodes, or set run.face.workers to wait for nodes to join")
    taken = {"GPU": measure * run.measure.gpus, "memory": measure * estimate_measure_worker_gib(config) * 2**30}
    left = {
        kind: max(0.0, amount - taken.get(kind, 0.0))
        for kind, amount in subtract_shared_memory(config, resources).items()
    }
    sizes = _face_and_flow(run, left, config)
    return PoolSizes(sizes.face, sizes.flow if needs_flow_pool(config) else 0, measure)


def _count_measure_workers(config: CurationConfig, resources: Mapping[str, float]) -> int:
    """The size of the measure pool; 0 if there is none. Raises :class:`UserError` if the GPUs have no room for it."""
    run = config.run
    pool = config.run.measure
    if not _list_pool_measures(config):
        return 0
    if pool.workers:
        return pool.workers
    gpus = resources.get("GPU", 0.0)
    of_others = run.face.gpus + run.flow.gpus
    if not fits(gpus - of_others, pool.gpus):
        raise UserError(
            f"one worker of each pool needs {pool.gpus + of_others:g} GPU in all, but the cluster has {gpus:g}; lower "
            "run.measure.gpus or run.flow.gpus, add nodes, or set run.measure.workers to wait for nodes to join"
        )
    room = [fits(gpus / 4 if of_others else gpus, pool.gpus), int(resources.get("CPU", 0.0))]
    room += (
        [fits(resources["memory"] / 4, estimate_measure_worker_gib(config) * 2**30)] if "memory" in resources else []
    )
    return max(1, min(room))


def _face_and_flow(run: RunConfig, resources: Mapping[str, float], config: CurationConfig | None) -> PoolSizes:
    if not (run.face.workers and run.flow.workers):
        _refuse_small_cluster(run, resources)
    cpus = resources.get("CPU", 0.0)
    for_face = max(1, run.face.workers) * run.face.cpus
    if run.flow.workers:
        flow = run.flow.workers
    elif run.flow.gpus:
        flow = min(fits(resources["GPU"], run.flow.gpus), fits(cpus - for_face, run.flow.cpus))
    elif run.face.workers:
        flow = fits(cpus - for_face, run.flow.cpus)
    else:
        flow = fits(cpus, run.face.cpus + run.flow.cpus)
    gpus = resources.get("GPU", 0.0)
    if run.face.gpus and run.flow.gpus and not run.flow.workers:
        flow = min(flow, fits(gpus / 2, run.flow.gpus))
    flow = max(1, min(flow, _placed(run.flow, resources)))
    face = fits(cpus - flow * run.flow.cpus, run.face.cpus)
    if run.face.gpus:
        face = min(face, fits(gpus - flow * run.flow.gpus, run.face.gpus))
    if run.flow.gpus and run.face.cpus < 1 and "cpus" not in run.face.model_fields_set:
        face = min(face, int(cpus) - flow)  # half a CPU is meant for a core that is shared with a flow worker
    sizes = PoolSizes(face=run.face.workers or max(1, min(face, _placed(run.face, resources))), flow=flow)
    if "memory" not in resources:
        return sizes
    return _within_memory(sizes, run, resources["memory"] / 2**30, config or CurationConfig())


def _within_memory(sizes: PoolSizes, run: RunConfig, gib: float, config: CurationConfig) -> PoolSizes:
    """``sizes`` for ``gib`` of memory. On CPUs both pools shrink alike; workers on GPUs may take half of it first."""
    face_gib, flow_gib = estimate_worker_gib(config, bool(run.flow.gpus))
    share = gib / (sizes.face * face_gib + sizes.flow * flow_gib)
    if share >= 1:
        return sizes
    if run.face.workers:
        for_flow = gib - sizes.face * face_gib
    else:
        for_flow = max(share * sizes.flow * flow_gib, gib / 2 if run.flow.gpus else 0)
    flow = run.flow.workers or max(1, min(sizes.flow, fits(for_flow, flow_gib)))
    return PoolSizes(run.face.workers or max(1, min(sizes.face, fits(gib - flow * flow_gib, face_gib))), flow)


def _placed(pool: ClipPoolConfig, resources: Mapping[str, float]) -> int:
    """How many workers the pool's ``resources`` allow."""
    if pool.workers:
        return pool.workers
    return min((fits(resources[kind], amount) for kind, amount in pool.resources.items() if amount), default=2**31)


def _refuse_small_cluster(run: RunConfig, resources: Mapping[str, float]) -> None:
    needed = Counter(run.face.needs)
    needed.update(run.flow.needs)
    lacking = {kind: amount for kind, amount in needed.items() if resources.get(kind, 0.0) < amount}
    if lacking:
        missing = ", ".join(
            f"{amount:g} {kind} (the cluster has {resources.get(kind, 0.0):g})" for kind, amount in lacking.items()
        )
        raise UserError(
            f"a face worker and a flow worker together need {missing}; lower cpus, gpus or resources in run.face and "
            "run.flow, add nodes, or set run.face.workers and run.flow.workers to wait for nodes to join"
        )


def advice(config: CurationConfig, resources: Mapping[str, float]) -> list[str]:
    """Notes for the user before a run that can start, one sentence each."""
    of_cluster = [
        idle_gpus(config, resources),
        measures_on_cpus(config, resources),
        slow_flow(config, resources),
        large_block(config),
    ]
    return [*filter(None, of_cluster), *inside_noise(config.motion)]


def stand_in_note(config: CurationConfig) -> str | None:
    """A note if samples get raw pixels in place of SigLIP's tokens; else None."""
    if config.face.encoder != "patches":
        return None
    return (
        "the face tokens are raw pixels (face.encoder=patches), on which SkyReels-A1 cannot be trained; for SigLIP's, "
        "curate with --set face.encoder=siglip, or run afterwards: faceloom add DATASET face-tokens"
    )


def large_block(config: CurationConfig) -> str | None:
    """A note if the samples of one block may need more memory than ``run.held_mib``; else None.

    The limit would not help: one block may always run.
    """
    run = config.run
    most = config.window.most
    if config.video.piece_s:  # a block has an hour of footage at most
        return None
    if most >= _UNLIMITED_WINDOWS:
        return (
            "without pieces, memory and the size of a shard grow with the length of a clip; add --set video.piece_s=60"
        )
    block = run.block_clips or _LARGEST_BLOCK
    mib = block * most * SAMPLE_MIB
    if mib <= run.held_mib:
        return None
    return (
        f"a block of {block} clips with up to {most} samples each may take {mib} MiB, but run.held_mib is "
        f"{run.held_mib}; lower run.block_clips to {max(1, run.held_mib // (most * SAMPLE_MIB))}"
    )


def idle_gpus(config: CurationConfig, resources: Mapping[str, float]) -> str | None:
    """A note if the cluster has GPUs that this configuration leaves idle; else None."""
    if not resources.get("GPU", 0.0) or config.run.flow.gpus:
        return None
    if config.flow.model != "none" and config.flow.device != "cpu":
        work = "optical flow"
    elif config.face.encoder == "siglip" and config.face.device != "cpu":
        work = "SigLIP"
    else:
        return None
    return f"the cluster has GPUs, but {work} runs on CPUs because run.flow.gpus is 0; add --set run.flow.gpus=1"


def measures_on_cpus(config: CurationConfig, resources: Mapping[str, float]) -> str | None:
    """A note if an added measure could use one of the cluster's GPUs, but gets none; else None."""
    names = [own.declaration.name for own in own_measures(config) if own.uses_gpu]
    if not names or not resources.get("GPU") or config.run.face.gpus or config.run.measure.gpus:
        return None
    return f"the cluster has GPUs, but the measure {names[0]} runs on CPUs; add --set run.measure.gpus=0.25"


def slow_flow(config: CurationConfig, resources: Mapping[str, float]) -> str | None:
    """A note if CPUs compute optical flow at full size, which is meant for GPUs; else None."""
    if resources.get("GPU", 0.0) or config.run.flow.gpus or config.flow.scale < 1 or config.flow.model == "none":
        return None
    return (
        "the cluster has no GPU, and on CPUs optical flow at full size takes most of the time; --config cpu cuts the run to "
        "about a quarter of the time (with your own config: --set flow.scale=0.3333 --set flow.iterations=4)"
    )


def inside_noise(config: MotionConfig) -> list[str]:
    """Notes about lower limits that noise alone may reach, one sentence per setting."""
    notes = []
    for name, threshold in config.model_dump().items():
        moving = STATISTICS.get(name.removeprefix("min_")) if name.startswith("min_") else None
        if moving is not None and moving.noise is not None and threshold < moving.noise:
            notes.append(
                f"motion.{name} is {threshold:g}, but noise alone gives a still face a {moving.name} of {moving.noise:g}, "
                f"so still faces will pass; set it to {NOISE_MARGIN:g} times the noise, {NOISE_MARGIN * moving.noise:.3g}"
            )
    return notes


def _compute_fingerprints(config: CurationConfig) -> dict[str, str]:
    """One hash per group of fields, over everything that decides them: revision of the code, configuration and weights."""
    # A new section counts, unless it is named here.
    choice = config.model_dump(
        mode="json", exclude={"landmarks", "flow", "face", "run", "storage", "copies", "listing"}
    )
    choice.get("analysis", {}).pop("defer_others", None)  # a sample has the same bytes either way
    landmarker = sha256_of("face_landmarker")
    detector = [sha256_of(name) for name in MTCNN_FILES] if config.census.detector != "blazeface" else []
    detector += [sha256_of(FULL_RANGE_FILE)] if config.census.searches_squares else []
    detector += map(sha256_of, _overlay_weights(config))
    detector += [sha256_of("silero_vad")] if config.voice.find else []
    detector += filter(None, [Embedder.sha256_of(config.people.model)] if config.people.find else [])
    measures = {measure.name: measure.weight_hashes() for measure in built_in(config).values() if measure.wanted_by}
    network = NETWORKS.get(config.identity_check.model)
    recogniser = None if network is None else file_sha256(user_path(network.file, MODEL_KEY))
    smirk = load_smirk("landmarks.backend").fingerprint if config.landmarks.backend == "smirk" else None
    runtime = config.landmarks.model_dump(mode="json", include={"runtime"})  # empty by default
    return {
        "video": fingerprint(
            version=revisions.VIDEO,
            choice=choice,
            face_landmarker=landmarker,
            detector=detector,
            recogniser=recogniser,
            **measures,
            **_dump_declarations(config),
            **runtime,
        ),
        "landmarks": fingerprint(
            version=revisions.LANDMARKS, census=choice["census"], face_landmarker=landmarker, smirk=smirk, **runtime
        ),
        **flow_fingerprint(config.flow),
        "face": fingerprint(version=revisions.FACE, template="facexlib-512", face_landmarker=landmarker),
        **tokens_fingerprint(config.face),
    }


def flow_fingerprint(config: FlowConfig) -> dict[str, str]:
    """The entry ``flow`` of a record's fingerprints; empty without flow."""
    if config.model == "none":
        return {}
    flow = config.model_dump(mode="json", exclude={"device"})
    return {"flow": fingerprint(version=revisions.FLOW, flow=flow, weights=sha256_of(config.model))}


def tokens_fingerprint(config: FaceConfig) -> dict[str, str]:
    """The entry ``face_tokens``; empty without tokens. Raises :class:`UserError` if the model is missing or does not fit."""
    encoder = describe_encoder(config)
    if encoder is None:
        return {}
    if encoder.shape != (FACE_TOKENS, FACE_DIM):
        raise UserError(
            f"face.siglip_model: {config.siglip_model!r} gives tokens of shape {list(encoder.shape)}, but the projector "
            f"needs {[FACE_TOKENS, FACE_DIM]}; use google/siglip-so400m-patch14-384"
        )
    return {"face_tokens": encoder.fingerprint}


def _dump_declarations(config: CurationConfig) -> dict[str, Any]:
    """What the record says about the added measures; nothing if there are none."""
    declared = {each.name: each.model_dump(mode="json") for each in declarations(config)}
    return {DECLARATIONS: declared} if declared else {}


def _check_people(config: CurationConfig, *, needs_model: bool = True) -> None:
    if not config.people.find:
        return
    if not config._fills_shots:
        raise UserError(
            "people.find needs the lanes of each shot; add --set character.each=true, or --set people.find=false"
        )
    if needs_model and (network := NETWORKS.get(config.people.model)):
        user_path(network.file, PEOPLE_KEY)


def _refuse_name_clashes(config: CurationConfig) -> None:
    rules = [rule.name for rule in rules_under(config)]
    columns = [
        *LEDGER_SCHEMA.names,
        *relations.COLUMNS,
        *captions.COLUMNS,
        *(statistic.name for statistic in own_statistics(config)),
        *(name for declared in declarations(config) for name in declared.text_column_meanings),
    ]
    for kind, names in (("rule", rules), ("column", columns)):
        if twice := [name for name, count in Counter(names).items() if count > 1]:
            raise UserError(f"an added measure would make a second {kind} {twice[0]}; rename the measure or its {kind}")
    if (added := len(rules) - len(RULES)) > _MOST_OWN_RULES:
        raise UserError(f"the added measures have {added} limits; at most {_MOST_OWN_RULES} are supported")


def _licences(manifest: Manifest, clips: int, taken_down: KeptOut) -> tuple[str, ...]:
    found: set[str] = set()
    with pq.ParquetFile(manifest.file) as file:
        for batch in file.iter_batches(columns=["licence"]):
            found.update(batch["licence"].slice(0, clips).unique().to_pylist())
            clips -= min(clips, len(batch))
    return tuple(sorted(licence for licence in found if not taken_down.has({"licence": licence})))


def _refuse_absent_footage(manifest: Manifest) -> None:
    first: list[Clip] = list(islice((c for block in manifest.blocks(_PROBED_FILES) for c in block), _PROBED_FILES))
    if not any(_exists(clip.path) for clip in first):
        raise UserError(
            f"none of the first {len(first)} files in {manifest.path} exist on this machine, for example {first[0].path}; "
            "mount the footage, or make the manifest again with: faceloom ingest"
        )


def _exists(path: str) -> bool:
    where = location(path).parent if is_composite(path) else location(path)
    # Path.exists raises for a folder without permission; os.path.exists does not. A storage that refuses access raises here,
    # before any worker starts.
    return where.exists() if is_remote(where) else os.path.exists(where)  # noqa: PTH110


def _check_writable(out: Path) -> None:
    if out.exists() and not out.is_dir():
        raise UserError(f"--out {out} is a file; choose a folder")
    try:
        make_folder(out)
        if is_remote(out):
            probe = out / ".faceloom-write-probe"
            write_atomic(probe, b"")
            probe.unlink(missing_ok=True)  # another command may be checking, too
        else:
            # A file without a name: others may be reading or copying the dataset, and a kill leaves nothing behind.
            tempfile.TemporaryFile(dir=out).close()
    except OSError as error:
        raise UserError(
            f"cannot write to --out {out}: {error.strerror}; choose another folder or fix its permissions"
        ) from None


def _records_of(out: Path) -> tuple[bool, DatasetRecord | None]:
    """Whether ``out`` is a complete dataset, and the record of the last run that worked on it."""
    if not (out / RECORD_NAME).exists():
        return False, None
    present = DatasetRecord.load(out)
    return present.complete, present.in_work(out)


def _continued(before: DatasetRecord, now: DatasetRecord, added: Additions | None) -> DatasetRecord:
    """The record ``now`` as that of a run which goes on with the dataset of ``before``, and adds clips to it."""
    now = now.model_copy(update={"unlisted": before.unlisted, "restored": before.restored})
    if added is None:
        return now.model_copy(update={"complete": before.complete})
    manifest = added.summary(now.manifest.block_clips)
    if manifest == _unsized(before.manifest) or (before.complete and not added.clips):
        return before
    continues = (*before.continues, before.checksum) if before.complete else before.continues
    licences = tuple(sorted({*before.licences, *now.licences}))
    grown = {**before.grown_from, before.checksum: before.manifest.blocks} if before.complete else before.grown_from
    return now.model_copy(
        update={"manifest": manifest, "continues": continues, "grown_from": grown, "licences": licences}
    )


class _OtherRunError(UserError):
    """The output was begun with other settings."""


def _refuse_other_run(before: DatasetRecord, now: DatasetRecord, out: Path) -> None:
    if refits := differences(
        dict(_read_weight_versions(before.config)), dict(_read_weight_versions(now.config)), "weights"
    ):
        raise _OtherRunError(
            f"{out} was begun with other weights ({', '.join(refits)}); leave these settings out, or choose another --out"
        )
    was, given = (record.config.get(DECLARATIONS, {}) for record in (before, now))
    for name in sorted(was.keys() | given.keys()):
        if name not in was or name not in given:
            how = "without" if name in given else "with"
            raise _OtherRunError(f"{out} was begun {how} the measure {name}; run {how} it, or choose another --out")
        if changed := [part for part in given[name] | was[name] if was[name].get(part) != given[name].get(part)]:
            raise _OtherRunError(
                f"the measure {name} has changed since {out} was begun (its {' and '.join(changed)}); undo the change, or "
                "choose another --out"
            )
    changes = differences(_without_listing(before.config), _without_listing(now.config))
    old = _unsized(before.manifest)
    new = now.manifest
    if new.sha256 == old.sha256 and new.clips <= old.clips and not old.earlier and not kept_out(out):
        changes += differences(old.model_dump(), new.model_dump(), "manifest")
    if not changes:
        changes = differences(before.fingerprints, now.fingerprints, "made by (revision, weights)")
    if changes:
        raise _OtherRunError(
            f"{out} belongs to another run; choose another --out, or undo these changes:\n"
            + "\n".join(f"  {c}" for c in changes)
        )


def _refuse_foreign_fragment(fragment: Path, source: Path | BinaryIO, record: DatasetRecord) -> None:
    try:
        metadata = pq.read_schema(source).metadata or {}
    except (pa.ArrowException, OSError) as error:
        reason = str(error).splitlines()[0]
        raise UserError(
            f"{fragment} cannot be read ({reason}); delete it and run the same command, which decides its clips again"
        ) from None
    made_by = metadata.get(b"run", b"").decode()
    if made_by != record.config_fingerprint:
        raise UserError(
            f"{fragment} was written by a run with another configuration ({made_by[:12]}, this run has "
            f"{record.config_fingerprint[:12]}); choose another --out"
        )
