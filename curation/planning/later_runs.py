"""Plan a run on a dataset that was begun with other algorithms than today's.

The dataset's record goes on describing the run that began it, and lists the new blocks under a
:class:`~faceloom.shards.dataset.LaterRun`.
"""

from collections.abc import Mapping
from pathlib import Path

from faceloom import __version__
from faceloom.curation.character.recognition import NETWORKS
from faceloom.curation.config import (
    CurationConfig,
)
from faceloom.curation.planning.fingerprints import compute_fingerprints, compute_run_fingerprint
from faceloom.curation.stored_settings import (
    as_former_build,
    as_former_curate,
    has_former_algorithms,
    migrate,
    store_as_former_curate,
    store_config,
    store_run,
)
from faceloom.shards.dataset import (
    DatasetRecord,
    LaterRun,
)
from faceloom.shards.decisions.places import list_committed_parts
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
        # If the former fingerprints can be computed again, the models are the same. Former searches for overlays had
        # other models of ours, so the group `video` must match only where it covers a file of the user's.
        former = compute_fingerprints(config, latest.config)
        has_user_model = NETWORKS.keys() & {config.identity_check.model, config.people.find and config.people.model}
        for group in ("video", "landmarks"):
            if former[group] == expected[group] or (group == "video" and not has_user_model):
                expected[group] = fingerprints[group]
    return record.model_copy(update={"config": {**record.config, **migrate(latest.config)}, "fingerprints": expected})


def has_other_first_run(block_runs: BlockRuns, run: LaterRun) -> bool:
    """Return whether a dataset's first committed block has other settings or algorithms than ``run``."""
    return block_runs.read(list_committed_parts(block_runs.root)[:1]) not in ([], [run.config_fingerprint])


def recover_first_defaults(block_runs: BlockRuns, config: CurationConfig, run: LaterRun) -> CurationConfig:
    """Return ``config`` with the defaults of the earlier release that may have begun a dataset whose record is lost.

    Args:
        run: The planned run. If it matches the first block, ``config`` is returned unchanged.
    """
    if not has_other_first_run(block_runs, run):
        return config
    build_config = as_former_build(config)
    build_run = describe_run(build_config, compute_fingerprints(build_config))
    return as_former_curate(config) if has_other_first_run(block_runs, build_run) else build_config


def recover_first_record(
    block_runs: BlockRuns, config: CurationConfig, run: LaterRun, record: DatasetRecord
) -> DatasetRecord | None:
    """Return ``record`` as plain ``curate`` of an earlier release wrote it, if that made blocks of the dataset.

    This is for a dataset that has lost its record. The blocks that this version has added become its later run.

    Args:
        run: The planned run, which ``record`` describes too.
    """
    if not has_other_first_run(block_runs, run):
        return None
    parts = list_committed_parts(block_runs.root)
    tree = store_as_former_curate(record.config)
    fingerprints = compute_fingerprints(config, tree)
    former_fingerprint = compute_run_fingerprint(tree, fingerprints)
    run_by_part = dict(zip(parts, block_runs.read(parts), strict=True))
    if former_fingerprint not in run_by_part.values():
        return None

    later_blocks = tuple(part for part in parts if run_by_part[part] == run.config_fingerprint)
    runs = (run.model_copy(update={"blocks": later_blocks}),) if later_blocks else ()
    return record.model_copy(
        update={"config": tree, "config_fingerprint": former_fingerprint, "fingerprints": fingerprints, "runs": runs}
    )


def continue_first_run(
    out: Path, record: DatasetRecord, first_record: DatasetRecord, *, is_complete: bool
) -> DatasetRecord | None:
    """Return ``record`` with the settings, fingerprints and later runs of ``first_record``, apart from a changed listing.

    Returns None if the planned run is no later run, because the dataset ``out`` holds nothing of former algorithms.
    """
    if not (has_former_algorithms(first_record.config) and (is_complete or list_committed_parts(out))):
        return None
    tree = dict(first_record.config)
    if migrate(tree)["listing"] != record.config["listing"]:
        tree["listing"] = record.config["listing"]
    kept_fields = {name: getattr(first_record, name) for name in ("config_fingerprint", "fingerprints", "runs")}
    return record.model_copy(update={"config": tree, **kept_fields})
