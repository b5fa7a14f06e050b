"""Implement :func:`faceloom.make_samples`, which runs a build's listing and workers in the caller's process.

The face worker's code analyses a manifest entry and makes *drafts*, which are samples without optical flow and face
tokens. The flow worker's code then adds those. In this file, a ``Decision`` is a row of the ledger.
"""

import posixpath
import sys
from collections import defaultdict
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from itertools import chain
from pathlib import Path
from threading import RLock

import cv2
import numpy as np
import pyarrow as pa
import torch

from faceloom.builder.recipe import BuildRecipe
from faceloom.builder.sources.listing import is_given_manifest, list_footage
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.curation.config import CurationConfig
from faceloom.curation.execution.workers import FaceWork, FlowWork
from faceloom.curation.extraction.finish import FlowTools
from faceloom.curation.extraction.own_networks import CustomFaceEncoder, CustomFlowEstimator, FaceNetwork, FlowNetwork
from faceloom.curation.extraction.shared_tokens import EncodedFields, SharedTokens
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip, open_manifest
from faceloom.curation.manifest.survey import use_listing_cache
from faceloom.curation.measure.base import Measure
from faceloom.curation.pipeline.contents import SourceChecksumReader
from faceloom.curation.planning.checks import check_people, refuse_name_clashes
from faceloom.curation.planning.fingerprints import tokens_fingerprint
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.planning.lengths import CLIP_LENGTH_DTYPE, LengthReadOptions
from faceloom.curation.planning.model_files import fetch_large_models
from faceloom.curation.planning.segments import split_long_videos
from faceloom.curation.rules.idle import describe_ineffective_settings
from faceloom.errors import UserError
from faceloom.host.gpu.torch_defaults import use_torch_defaults
from faceloom.host.system import refuse_windows
from faceloom.reading.made_sample import MadeSample
from faceloom.runtime.calls import expand_path, format_overrides, list_paths
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.storage.transfers import attempts

_THREADS_LOCK = RLock()
"""Guards the thread counts of torch and OpenCV, which are global to the process."""

_Name = tuple[str, str]
"""The dataset and the key of a source."""
_Files = tuple[str, str | None]
"""The path of a video, and that of its separate audio file if it has one."""


def make_samples(
    footage: str | Path | Iterable[str | Path],
    *,
    config: str | Path | None = None,
    settings: Mapping[str, object] | None = None,
    measures: Sequence[str | Measure | type[Measure]] = (),
    flow: FlowNetwork | None = None,
    encoder: FaceNetwork | None = None,
) -> Generator[tuple[Decision, MadeSample | None]]:
    """Curate footage in this process, without Ray, and yield the samples instead of writing a dataset.

    It also works in the workers of a ``multiprocessing.Pool`` or a ``DataLoader``. Models, including your own, run
    without autocast and with torch's default dtype and precision, and your settings apply again at each sample.

    Args:
        footage: What :func:`faceloom.build` accepts, or several such paths. One call loads the models once, and never
            yields an id twice: different videos with the same name get longer source keys, and a sample that
            overlapping segments share comes once.
        config: A YAML file, or the name of a packaged config.
        settings: Overrides of ``config``, such as ``{"motion.max_yaw_deg": 35}``.
        measures: Filters of your own (:class:`Measure`), or values that ``--measure`` accepts.
        flow: A replacement for RAFT. It maps two uint8 RGB frames ``[H, W, 3]`` to ``[H, W, 2]``, as (dx, dy) in their
            pixels. An error in it fails that sample.
        encoder: A replacement for SigLIP. It maps a uint8 RGB face ``[512, 512, 3]`` to ``[729, 1152]``. An error in it
            fails that sample.

    Yields:
        Each row that a build would put into its ledger (the table of outcomes), with its sample. That is a
        dictionary with the bytes of each field, whose method ``torch()`` decodes them as :meth:`Dataset.torch` does. If
        there is no sample, it is None and the row's ``outcome`` says why.

    Raises:
        UserError: During iteration, for bad settings, a missing model, or a path without footage.
    """
    refuse_windows("making samples")
    config_path = str(expand_path(config)) if config else None
    recipe = BuildRecipe(config=config_path, overrides=format_overrides(settings), measures=measures)

    # Fit the settings as for a cluster of one small node, so that the models are those that a build would choose here.
    curation_config = recipe.make_config(ClusterHardware([{"CPU": 1, "GPU": int(torch.cuda.is_available())}]))

    # Check the settings as a build does: the measures must have distinct names, and `people.find` must be able to work.
    refuse_name_clashes(curation_config)
    check_people(curation_config)
    _print_to_stderr(describe_ineffective_settings(recipe.make_config(), BuildRecipe().make_config()))

    clips = [clip for path in list_paths(footage) for clip in _list_segments(expand_path(path), curation_config)]
    with attempts(curation_config.storage):
        clips = separate_namesakes(clips)
    with _using_worker_settings(1):
        flow_work = _load_flow_work(curation_config, flow, encoder)
        face_work = FaceWork(curation_config)

    # A further sample's id comes from its own time span, so overlapping entries of one video may both arrive at it.
    yielded_ids: set[str] = set()
    try:
        for clip in clips:
            with closing(_curate_segment(clip, face_work, flow_work, curation_config)) as results:
                for decision, sample in results:
                    if decision.clip.clip_id not in yielded_ids:
                        yielded_ids.add(decision.clip.clip_id)
                        yield decision, sample
    finally:
        face_work.close()


def _list_segments(footage: Path, config: CurationConfig) -> list[Clip]:
    """List the manifest entries of ``footage``, with long videos split into segments as in a build."""
    with attempts(config.storage) as transfers, use_listing_cache() as listing_cache:
        # This setting says how the captions in a list of videos are recognised.
        listing_cache.captions = config.beside.metadata
        manifest_path = transfers.scratch.file(".parquet")
        _print_to_stderr(list_footage(footage, manifest_path, listing=config.listing))
        # This adds the licences of downloaded videos to the manifest file. Their caption files are not needed.
        beside = config.beside.model_copy(update={"captions": False})
        SidecarFiles(footage, manifest_path, beside, is_manifest=is_given_manifest(footage, ()), listing=config.listing)
        manifest = open_manifest(manifest_path)

        # There is no dataset, so there is no limit on the entries, no stored duration and no takedown.
        if config.video.piece_s:
            manifest = split_long_videos(
                manifest, None, config, np.empty(0, CLIP_LENGTH_DTYPE), TakedownKeys(frozenset()), LengthReadOptions()
            ).manifest
        return list(chain.from_iterable(manifest.blocks(1)))


def _load_flow_work(config: CurationConfig, flow: FlowNetwork | None, encoder: FaceNetwork | None) -> FlowWork:
    """Create the object that adds flow and face tokens to drafts. Only models that the user does not replace are loaded.

    Raises:
        UserError: If a replacement is not callable, or the settings turn its model off.
    """
    # Turn each replaced model off in a copy of the settings, so that it is neither fetched nor loaded.
    builtin_config = config
    for argument, replacement, section, key in (
        ("flow", flow, "flow", "model"),
        ("encoder", encoder, "face", "encoder"),
    ):
        if replacement is not None:
            if not callable(replacement) or getattr(getattr(config, section), key) == "none":
                raise UserError(f"{argument}= must be a function, and requires that {section}.{key} is not none")
            builtin_config = _replace_setting(builtin_config, section, key, "none")
    fetch_large_models(builtin_config)
    tools = FlowTools.for_worker(builtin_config, tokens_fingerprint(builtin_config.face).get("face_tokens"))
    if flow is not None:
        tools = FlowTools(CustomFlowEstimator(config.flow, flow), tools.encoder)
    if encoder is not None:
        tools = FlowTools(tools.estimator, custom_encoder := CustomFaceEncoder(encoder))
        config = _replace_setting(config, "face", "encoder", custom_encoder.name)
    return FlowWork(config, tools=tools)


def _replace_setting(config: CurationConfig, section: str, key: str, value: str) -> CurationConfig:
    """Return a copy of ``config`` with ``section.key`` set to ``value``, without validation."""
    return config.model_copy(update={section: getattr(config, section).model_copy(update={key: value})})


def _curate_segment(
    clip: Clip, face_work: FaceWork, flow_work: FlowWork, config: CurationConfig
) -> Generator[tuple[Decision, MadeSample | None]]:
    """Curate one manifest entry, and yield each of its decisions with the finished sample or None."""
    # With `face.per=shot`, the samples of a person in one shot borrow the face tokens of an earlier one. These are the
    # samples that can lend theirs, by id.
    token_sources: dict[str, EncodedFields] = {}
    shared_tokens = SharedTokens(token_sources.__getitem__, lambda: flow_work.tools.encoder)

    def share_tokens(key: str, fields: EncodedFields) -> EncodedFields:
        """Remember a sample that has its own face tokens, and fill in the tokens of one that borrows them."""
        if "face_tokens.npy" in fields:
            token_sources[key] = fields
        return shared_tokens.add_tokens(key, fields)

    with closing(face_work.decisions(clip)) as drafts:
        # Advance the generator by hand, so that the caller gets its settings back, and the lock is released,
        # whenever this function yields.
        while True:
            with _using_worker_settings(1):
                decision, draft = next(drafts, (None, None))
            if decision is None:
                return
            fields: EncodedFields | None = None
            if draft is not None:
                with _using_worker_settings(config.flow.threads):
                    decision, fields = flow_work.finish(
                        decision, draft, share_tokens if config.face.per == "shot" else None
                    )
            sample = None
            if fields is not None:
                sample = MadeSample(fields)
                sample.texts = decision.texts
            yield decision, sample


@contextmanager
def _using_worker_settings(num_threads: int) -> Iterator[None]:
    """Run the ``with`` block with torch's default settings, ``num_threads`` threads in torch, and one in OpenCV.

    The results depend on all of these, so they must be those of a build's workers. They are global, so concurrent
    callers take turns.
    """
    with _THREADS_LOCK, use_torch_defaults():
        torch_threads = torch.get_num_threads()
        opencv_threads = cv2.getNumThreads()
        torch.set_num_threads(num_threads)
        cv2.setNumThreads(1)
        try:
            yield
        finally:
            torch.set_num_threads(torch_threads)
            cv2.setNumThreads(opencv_threads)


def _print_to_stderr(lines: Iterable[str]) -> None:
    """Print ``lines`` to standard error."""
    sys.stderr.writelines(f"{line}\n" for line in lines)


def separate_namesakes(clips: Sequence[Clip]) -> list[Clip]:
    """Return the entries with distinct ids, in the same order.

    Each namesake gets a longer key, which is its path below the folder that they have in common. All others keep their
    ids. An entry that occurs again, even from another file with the same name and bytes, is returned only once.

    *Namesakes* are different videos with the same dataset and key. A dataset is named after the last folder of a path,
    so ``jan/videos/001.mp4`` and ``feb/videos/001.mp4`` both become ``videos/001.mp4``, and their entries would share
    ids.
    """
    sources = [((clip.dataset, clip.source_key), (clip.path, clip.audio_path)) for clip in clips]
    new_keys = _choose_new_keys(sources)
    clips_by_id: dict[str, Clip] = {}
    for clip, source in zip(clips, sources, strict=True):
        renamed_clip = replace(clip, source_key=new_keys.get(source, clip.source_key))
        clips_by_id.setdefault(renamed_clip.clip_id, renamed_clip)
    return list(clips_by_id.values())


def _choose_new_keys(sources: Sequence[tuple[_Name, _Files]]) -> dict[tuple[_Name, _Files], str]:
    """Return a new key for each source that has a namesake. Only files that share a name are read."""
    files_by_name = defaultdict[_Name, list[_Files]](list)
    for name, files in dict.fromkeys(sources):
        files_by_name[name].append(files)

    new_keys: dict[tuple[_Name, _Files], str] = {}
    taken_names = set(files_by_name)
    for (dataset, key), candidates in files_by_name.items():
        if len(candidates) == 1 or len(set(paths := _find_original_paths(candidates))) == 1:
            continue

        # Use the whole paths if a shorter form is already the key of another source.
        common_folder_length = posixpath.commonprefix(paths).rfind("/") + 1
        keys = [path[common_folder_length:] for path in paths]
        if any((dataset, new_key) in taken_names and new_key != key for new_key in keys):
            keys = paths
        taken_names.update((dataset, new_key) for new_key in keys)
        new_keys |= {((dataset, key), files): new_key for files, new_key in zip(candidates, keys, strict=True)}
    return new_keys


def _find_original_paths(candidates: Sequence[_Files]) -> list[str]:
    """Return, for each source, the path of the first video with the same bytes. An unreadable file stands for itself."""
    paths, audio_paths = zip(*candidates, strict=True)
    checksums = SourceChecksumReader().read(pa.table({"path": paths, "audio_path": audio_paths})).to_pylist()
    first_paths: dict[str, str] = {}
    return [first_paths.setdefault(checksum or path, path) for path, checksum in zip(paths, checksums, strict=True)]
