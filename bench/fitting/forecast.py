"""The table of costs from which ``build --plan`` computes its forecast.

    python -m bench.cutting FOOTAGE --dataset --keep DATASET
    python -m bench.cutting FOOTAGE --keep WAN
    python -m bench.forecast DATASET/build WAN/build

It prints the content of ``faceloom/builder/forecast/measured.py``; ``costs.py`` beside it explains the entries. Both builds
must have run without GPUs. Most entries are sums of their telemetry, of their processes' CPU time, or of their files. Three
are timed here: RAFT, the flow without it, and making the prompts. That takes some seconds.
"""

import argparse
import re
import time
from collections.abc import Iterator
from dataclasses import is_dataclass
from itertools import islice, repeat
from pathlib import Path
from statistics import mean

import cv2
import numpy as np
import torch

from bench.costs.cutting_builds import DRIVER, EXPORT, RAY, START, WORKERS, Built
from faceloom.builder.forecast.costs import BuildCosts, MeasuredCosts
from faceloom.builder.forecast.operations import count_raft_operations
from faceloom.builder.forecast.pixel_rate import read_pixel_rate
from faceloom.builder.forecast.work import estimate_feature_bytes
from faceloom.captions.prompts.fallback import make_fallback_captions
from faceloom.captions.prompts.view import ClipFormat
from faceloom.curation.extraction.finish import sample_flow
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.flow.estimator import FlowEstimator
from faceloom.curation.planning.hardware import GPU_FLOW_SETTINGS
from faceloom.host import machine
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.schema import TOKENS_FROM_KEY
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.video import decode_video
from faceloom.video.files.length import read_local_duration_s
from faceloom.weights.node_models import bring_to_node

_HEAD = '''"""Measured costs and yields, as ``python -m bench.forecast`` prints them.

They are the basis of the forecast of ``build --plan``. ``dataset`` is a build of the paper's dataset, and
``for_trainer`` one that exports clips for another trainer. Fields that end in ``_s`` are CPU seconds per unit of work,
and ``kept`` is the fraction of the footage that became samples. :mod:`faceloom.builder.forecast.costs` states the
unit of each field.
"""

from faceloom.builder.forecast.costs import BuildCosts, MeasuredCosts
'''
_TIMED_SAMPLES = 8


class WithoutRaft(FlowEstimator):
    """Leaves what a flow worker does besides running RAFT."""

    def __init__(self) -> None:
        self.config = FlowConfig.model_validate(GPU_FLOW_SETTINGS | {"subtract_camera": True})
        self.device, self.dtype = torch.device("cpu"), "fp32"

    def run_raft(self, frames: np.ndarray) -> Iterator[torch.Tensor]:
        """Yield random flow, without running a model."""
        # Smooth like real flow, because noise takes longer to threshold.
        coarse = np.random.default_rng(0).standard_normal((8, 12, 2), np.float32)
        return repeat(torch.from_numpy(cv2.resize(coarse, frames.shape[2:0:-1])), len(frames) - 1)


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dataset", type=Path)
    parser.add_argument("wan", type=Path)
    given = parser.parse_args()
    dataset, wan = Built(given.dataset), Built(given.wan)
    if dataset.config.face.per != "shot" or not wan.config.export.sizes:
        parser.error("give a build of the paper's dataset on CPUs, and then one for musubi")
    cv2.setNumThreads(1)
    print(f"{_HEAD}\nMEASURED_COSTS = {_as_code(costs_of(dataset, wan))}")


def costs_of(dataset: Built, wan: Built) -> MeasuredCosts:
    """All entries."""
    metas, count = dataset.samples.values(), len(dataset.samples)
    width = round(mean(each.size[0] for each in dataset.delivered))
    frames = round(mean(each.frames for each in dataset.delivered))
    face_s, statistics_s = wan.steps.get("identity", 0.0) / len(wan.samples), _statistics_s(dataset)
    raft_s = _time_raft(dataset)
    faces = sum(TOKENS_FROM_KEY not in meta for meta in metas)
    gigapixels = sum(each.frames * each.size[0] * each.size[1] for each in wan.delivered) / 1e9
    processor = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    minutes = min(sum(_lengths(built).values()) for built in (dataset, wan)) / 60
    return MeasuredCosts(
        source=f"{minutes:.1f} min of footage" + (f", on {processor[1]}" if processor else ""),
        dataset=build_costs(dataset),
        for_trainer=build_costs(wan),
        width=width,
        frames=frames,
        faces=faces / count,
        face_s=face_s,
        statistics_s=statistics_s,
        raft_s=raft_s,
        siglip_s=(dataset.steps["identity"] - count * face_s) / faces,
        export_s=(wan.processes[EXPORT] + wan.steps.get("export", 0.0)) / gigapixels,
        export_bytes=_bytes(wan.out / "export") / gigapixels,
        coarse_s=dataset.steps["flow"] / count
        - raft_s * count_raft_operations(dataset.config.flow, width, frames).flop / 1e12,
    )


def build_costs(built: Built) -> BuildCosts:
    """The entries that each kind of build has."""
    lengths, count, config = _lengths(built), len(built.samples), built.config
    seconds = sum(lengths.values())
    gigapixels = sum(length * (read_pixel_rate(path) or 0.0) for path, length in lengths.items()) / 1e9
    decoding_s, audio_s, sample_s, others_s = (
        sum(built.steps.get(step, 0.0) for step in steps)
        for steps in (("probe", "shots"), ("sound", "speaker"), ("crop", "encode"), ("flow", "identity", "export"))
    )
    closing_s = min(_closing_s(built) for _ in range(2))  # the first round imports libraries
    in_shards = _bytes(built.dataset / SHARD_FOLDER)
    return BuildCosts(
        kept=count * config.window.frames / config.video.fps / seconds,
        decoding_s=decoding_s / gigapixels,
        analysis_s=(built.processes[WORKERS] - decoding_s - audio_s - sample_s - others_s) / seconds,
        audio_s=audio_s / seconds,
        ray_s=built.processes[RAY] / seconds,
        sample_s=sample_s / count,
        closing_s=closing_s / count,
        fixed_s=built.processes.get(START, 0.0) / machine.cores() + built.processes[DRIVER] - closing_s,
        sample_bytes=in_shards / count - estimate_feature_bytes(config),
        analysis_bytes=(_bytes(built.dataset) - in_shards) / seconds,
    )


def _lengths(built: Built) -> dict[str, float]:
    lengths = {clip.path: read_local_duration_s(clip.path, 0.0) or 0.0 for clip in built.clips}
    if unknown := [path for path, seconds in lengths.items() if not seconds]:
        raise SystemExit(f"error: {unknown[0]}, a video of {built.out}, cannot be read")
    return lengths


def _statistics_s(built: Built) -> float:
    step = max(1, len(built.samples) // _TIMED_SAMPLES)
    videos, estimator = dict(islice(built.fields("video.mp4"), 0, None, step)), WithoutRaft()
    start = time.process_time()
    for key, video in videos.items():
        sample_flow(decode_video(video), built.samples[key], estimator)
    return (time.process_time() - start) / len(videos)


def _time_raft(built: Built) -> float:
    """Time the large RAFT, in seconds per TFLOP. The small one is too little of a build's flow to tell."""
    torch.set_num_threads(1)
    config = FlowConfig(scale=0.3333, iterations=4, device="cpu")
    estimator = FlowEstimator(config, bring_to_node({config.model: "flow.model"})[config.model])
    _, video = next(iter(built.fields("video.mp4")))
    frames = decode_video(video)
    start = time.process_time()
    list(estimator.pairs(frames))
    return (time.process_time() - start) / count_raft_operations(config).flop * 1e12


def _closing_s(built: Built) -> float:
    blocks, taken_down = DatasetRecord.load(built.dataset).manifest.blocks, read_takedown_keys(built.dataset)
    start = time.process_time()
    for block in range(blocks):
        make_fallback_captions(built.dataset, block, taken_down, ClipFormat(), None, redescribe=True, forget=False)
    return time.process_time() - start


def _bytes(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


def _as_code(value: object, indent: str = "") -> str:
    if not is_dataclass(value):
        return f'"{value}"' if isinstance(value, str) else f"{float(f'{value:.3g}'):_.12g}"
    inner = f"{indent}    "
    entries = "".join(f"{inner}{name}={_as_code(each, inner)},\n" for name, each in vars(value).items())
    return f"{type(value).__name__}(\n{entries}{indent})"


if __name__ == "__main__":
    main()
