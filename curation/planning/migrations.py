"""Plan a run on a dataset that was begun with other algorithms than today's.

The dataset's record goes on describing the run that began it, and lists the new blocks under a
:class:`~faceloom.shards.dataset.LaterRun`.
"""

from collections.abc import Mapping
from pathlib import Path

from faceloom import __version__
from faceloom.curation.character.recognition import NETWORKS
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.fingerprints import compute_fingerprints, compute_run_fingerprint
from faceloom.curation.stored_settings import (
    FIXES_OF_0_8_0,
    as_former_curate,
    has_former_algorithms,
    has_former_analysis,
    list_former_builds,
    migrate,
    store_as_former_build,
    store_as_former_curate,
    store_config,
    store_run,
)
from faceloom.shards.dataset import DatasetRecord, LaterRun
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.format.block_runs import BlockRuns


def describe_run(config: CurationConfig, fingerprints: Mapping[str, str]) -> LaterRun:
    """Return what a record stores about a run of this version with ``config``, without its blocks."""
    tree = store_config(config) | {"run": store_run(config.run.block_clips)}
    return LaterRun(
        version=__version__,
        config=tree,
        config_fingerprint=compute_run_fingerprint(tree, fingerprints),
        fingerprints=fingerprints,
    )


def update_to_present_algorithms(
    record: DatasetRecord, config: CurationConfig, fingerprints: Mapping[str, str]
) -> DatasetRecord:
    """Return a dataset's record with the settings and fingerprints that a run must have in order to write to it.

    Args:
        config: The settings of the planned run.
        fingerprints: Its fingerprints. They replace those that differ only because the algorithms do.
    """
    latest = record.latest_run
    expected = dict(latest.fingerprints)
    if has_former_algorithms(latest.config) and fingerprints != expected:
        # Hash the recorded settings together with today's model files. If that reproduces a recorded fingerprint, the
        # models are unchanged and only the algorithms differ, so today's fingerprint is accepted in its place. Releases
        # before 0.7.0 bundled other models for finding overlays, so their fingerprint `video` cannot be reproduced. For
        # a dataset with a former analysis it may therefore differ, unless it also covers a face recognition model that
        # the user supplies.
        former = compute_fingerprints(config, latest.config)
        has_user_model = NETWORKS.keys() & {config.identity_check.model, config.people.find and config.people.model}
        may_video_differ = has_former_analysis(latest.config) and not has_user_model
        for group in ("video", "landmarks"):
            if former[group] == expected[group] or (group == "video" and may_video_differ):
                expected[group] = fingerprints[group]
    return record.model_copy(update={"config": {**record.config, **migrate(latest.config)}, "fingerprints": expected})


def _describe_former_run(config: CurationConfig) -> LaterRun:
    """Return what a record stores about a run of 0.8.0 with ``config``, without its blocks."""
    tree = store_as_former_build(describe_run(config, {}).config, FIXES_OF_0_8_0)
    fingerprints = compute_fingerprints(config, tree)
    fingerprint = compute_run_fingerprint(tree, fingerprints)
    return LaterRun(version="0.8.0", config=tree, config_fingerprint=fingerprint, fingerprints=fingerprints)


def _read_run_by_block(block_runs: BlockRuns) -> dict[int, str]:
    """Return the fingerprint of the run that has written each committed block."""
    blocks = list_committed_blocks(block_runs.root)
    return dict(zip(blocks, block_runs.read(blocks), strict=True))


def recover_first_defaults(block_runs: BlockRuns, config: CurationConfig, run: LaterRun) -> CurationConfig:
    """Return ``config`` with the defaults of the earlier release that may have begun a dataset whose record is lost.

    Args:
        run: The planned run. ``config`` is returned unchanged if a block has the fingerprint that this version or
            0.8.0 gives it, or if no block is committed. Otherwise the defaults are those of a former ``build`` if they
            reproduce a block's fingerprint, and else those of the former plain ``curate``.
    """
    found_runs = set(_read_run_by_block(block_runs).values())
    if not found_runs or found_runs & {run.config_fingerprint, _describe_former_run(config).config_fingerprint}:
        return config

    for build_config in list_former_builds(config):
        # Try the settings as 0.7.0 and 0.8.0 stored them, and as this version does. A repair writes blocks with its own
        # algorithms but the dataset's defaults, and may have replaced all the original blocks.
        repair_tree = describe_run(build_config, {}).config
        for tree in (
            store_as_former_build(repair_tree),
            store_as_former_build(repair_tree, FIXES_OF_0_8_0),
            repair_tree,
        ):
            if compute_run_fingerprint(tree, compute_fingerprints(build_config, tree)) in found_runs:
                return build_config
    return as_former_curate(config)


def recover_first_record(
    block_runs: BlockRuns, config: CurationConfig, run: LaterRun, record: DatasetRecord
) -> DatasetRecord | None:
    """Return ``record`` as ``build`` or plain ``curate`` of 0.7.0 wrote it, or 0.8.0, if that made blocks of the dataset.

    This is for a dataset that has lost its record. The blocks that later versions have added become its later runs.
    Returns None if no block has the fingerprint that one of these commands would have given it.

    Args:
        run: The planned run, which ``record`` describes too.
    """
    run_by_block = _read_run_by_block(block_runs)
    if set(run_by_block.values()) <= {run.config_fingerprint}:
        return None

    later_runs = [
        later_run.model_copy(update={"blocks": blocks})
        for later_run in (_describe_former_run(config), run)
        if (blocks := tuple(block for block, found in run_by_block.items() if found == later_run.config_fingerprint))
    ]
    for tree in (
        store_as_former_build(record.config),
        store_as_former_curate(record.config),
        store_as_former_build(record.config, FIXES_OF_0_8_0),
    ):
        fingerprints = compute_fingerprints(config, tree)
        fingerprint = compute_run_fingerprint(tree, fingerprints)
        if fingerprint in run_by_block.values():
            runs = tuple(later_run for later_run in later_runs if later_run.config_fingerprint != fingerprint)
            return record.model_copy(
                update={"config": tree, "config_fingerprint": fingerprint, "fingerprints": fingerprints, "runs": runs}
            )
    return None


def continue_first_run(
    out: Path, record: DatasetRecord, first_record: DatasetRecord, *, is_complete: bool
) -> DatasetRecord | None:
    """Return ``record`` with the settings, fingerprints and later runs of ``first_record``, apart from a changed listing.

    Returns None if the planned run is no later run, because the dataset ``out`` holds nothing of former algorithms.
    """
    if not (has_former_algorithms(first_record.config) and (is_complete or list_committed_blocks(out))):
        return None
    tree = dict(first_record.config)
    if migrate(tree)["listing"] != record.config["listing"]:
        tree["listing"] = record.config["listing"]
    kept_fields = {name: getattr(first_record, name) for name in ("config_fingerprint", "fingerprints", "runs")}
    return record.model_copy(update={"config": tree, **kept_fields})
