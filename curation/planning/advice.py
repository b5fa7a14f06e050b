"""Find the settings of a curation run that are slow or questionable, and suggest better ones."""

from collections.abc import Mapping

from faceloom.curation.config import CurationConfig, own_measures
from faceloom.curation.motion.statistics import MotionConfig
from faceloom.curation.planning.blocks import MAX_BLOCK_ENTRIES
from faceloom.curation.planning.worker_memory import SAMPLE_MIB, UNLIMITED_WINDOWS
from faceloom.curation.rules.statistics import NOISE_MARGIN, STATISTICS


def advice(config: CurationConfig, resources: Mapping[str, float]) -> list[str]:
    """Return notes on slow or questionable settings, for a run that can start on a cluster with these ``resources``."""
    notes = [
        idle_gpus(config, resources),
        measures_on_cpus(config, resources),
        slow_flow(config, resources),
        large_block(config),
    ]
    return [*filter(None, notes), *inside_noise(config.motion)]


def large_block(config: CurationConfig) -> str | None:
    """Return a note if the samples of one block may need more memory than ``run.held_mib``, and otherwise None.

    That limit does not protect against this, because one block may always run. There is no note if long videos are
    split into segments. Otherwise, an unlimited ``window.most`` always gets one.
    """
    run = config.run
    max_windows = config.window.most
    if config.video.piece_s:  # With segments, a block has at most about an hour of footage.
        return None
    if max_windows >= UNLIMITED_WINDOWS:
        return (
            "long videos are not split into segments, so memory use and shard size grow with their length; add --set "
            "video.piece_s=60"
        )
    clips_per_block = run.block_clips or MAX_BLOCK_ENTRIES
    block_mib = clips_per_block * max_windows * SAMPLE_MIB
    if block_mib <= run.held_mib:
        return None
    return (
        f"a block of {clips_per_block} videos with up to {max_windows} samples each may take {block_mib} MiB, but "
        f"run.held_mib is {run.held_mib}; lower run.block_clips to "
        f"{max(1, run.held_mib // (max_windows * SAMPLE_MIB))}"
    )


def idle_gpus(config: CurationConfig, resources: Mapping[str, float]) -> str | None:
    """Return a note if the cluster has GPUs but optical flow or SigLIP would run on CPUs, and otherwise None."""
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
    """Return a note if an added measure could use one of the cluster's GPUs but gets none, and otherwise None."""
    names = [measure.declaration.name for measure in own_measures(config) if measure.uses_gpu]
    if not names or not resources.get("GPU") or config.run.face.gpus or config.run.measure.gpus:
        return None
    return f"the cluster has GPUs, but the measure {names[0]} runs on CPUs; add --set run.measure.gpus=0.25"


def slow_flow(config: CurationConfig, resources: Mapping[str, float]) -> str | None:
    """Return a note if a cluster without GPUs would compute optical flow at full size, and otherwise None."""
    if resources.get("GPU", 0.0) or config.run.flow.gpus or config.flow.scale < 1 or config.flow.model == "none":
        return None
    return (
        "the cluster has no GPU, and on CPUs optical flow at full size takes most of the time; "
        "load the config cpu, or lower flow.scale and flow.iterations"
    )


def inside_noise(config: MotionConfig) -> list[str]:
    """Return a note for each minimum on motion that is so low that a still face passes by noise alone.

    The setting ``min_X`` is the threshold of the statistic ``X``, whose ``noise`` is its measured value on still faces.
    """
    notes = []
    for name, threshold in config.model_dump().items():
        statistic = STATISTICS.get(name.removeprefix("min_")) if name.startswith("min_") else None
        if (
            statistic is not None
            and statistic.noise is not None
            and threshold is not None
            and threshold < statistic.noise
        ):
            notes.append(
                f"motion.{name} is {threshold:g}, but noise alone gives a still face a {statistic.name} of "
                f"{statistic.noise:g}, so still faces will pass; set it to {NOISE_MARGIN:g} times the noise, "
                f"{NOISE_MARGIN * statistic.noise:.3g}"
            )
    return notes
