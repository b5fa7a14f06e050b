"""One phase of ``bench.scale``, in a process of its own. Prints CPU seconds, the driver's calls and its memory by step.

    python -m bench.scale_build FOLDER analyse         # the one real analysis
    python -m bench.scale_build FOLDER build VIDEOS    # the real `build`, on so many videos in all
    python -m bench.scale_build FOLDER drop            # a reviewer drops ten clips and a person

With ``--by-block``, a task decides a whole block, describes three of its samples and repeats their captions, and no length is
read. That leaves out the engine's calls, which would take hours on two cores. As in a much larger build, a task sorts the
people. With ``--for``, the driver also finds out who needs stills, but none are taken.

Give ``--for`` and ``--stills`` to ``analyse``, too. ``--nodes`` starts a head without CPUs, and so many nodes with two each.
"""

import argparse
import io
import json
import os
import pickle
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import av
import numpy as np
import ray
from ray.cluster_utils import Cluster
from rich.console import Console

from bench.scaling.scale_meter import Meter
from bench.scaling.scale_workers import SECONDS, StandIn, analyse, decide_block, search_without_pixels
from faceloom.builder import runner as runner_module
from faceloom.builder.progress import BuildStep, StepDisplay
from faceloom.builder.request import BuildRequest
from faceloom.builder.result import StillsSummary
from faceloom.builder.runner import BuildRunner, _update_stills
from faceloom.builder.setup import BuildSetup
from faceloom.builder.steps.stills_option import MAX_STILLS_PER_PERSON
from faceloom.curation import run
from faceloom.curation.card import card
from faceloom.curation.planning import blocks as block_planning
from faceloom.curation.planning.lengths import LengthReader
from faceloom.people import step as sorting
from faceloom.people.clustering import index
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue import offload
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions import decisions, places
from faceloom.shards.side_tables import people
from faceloom.stills import runner as stills
from faceloom.stills.needs import StillsPlanner
from tests.clusters import add_node
from tests.ray_calls import counting_calls

_SETTINGS = ["character.min_face_px=36", "crop.max_upscale=6", "face.encoder=none", "flow.model=none"]
# A stand-in would be replaced every few seconds.
_SETTINGS += ["run.face.recycle_clips=10000000", "run.flow.recycle_clips=10000000"]
_aside_s: list[float] = []


def main() -> None:
    """Run the phase."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=lambda text: Path(text).absolute())
    parser.add_argument("phase", choices=["analyse", "build", "drop"])
    parser.add_argument("videos", type=int, nargs="?", default=0)
    parser.add_argument("--by-block", action="store_true")
    parser.add_argument("--for", dest="target")
    parser.add_argument("--stills", type=int)
    parser.add_argument("--nodes", type=int, default=0)
    parser.add_argument("--block-videos", type=int, help="as in the blocks of a much larger build")
    given = parser.parse_args()
    request = BuildRequest(given.folder / "talks", given.folder / "out", overrides=_SETTINGS, stills=given.stills)
    if given.target:
        request = replace(request, target=given.target, export_arguments={"frames": 49, "size": "256x256"})
    if given.block_videos:
        request = replace(request, overrides=[*_SETTINGS, f"run.block_clips={given.block_videos}"])
        block_planning.count_block_segments = lambda *_, **__: given.block_videos
    template = given.folder / "template.pickle"
    if given.phase == "analyse":
        template.parent.mkdir(parents=True, exist_ok=True)
        template.write_bytes(pickle.dumps(analyse(request.recipe.make_config(), whole=bool(given.stills))))
    elif given.phase == "drop":
        print(_drop(request.dataset))
    else:
        _write_videos(request.footage, given.videos)
        worker = type("Worker", (StandIn,), {"template": pickle.loads(template.read_bytes())})  # noqa: S301 - our own
        run.FaceWorker = run.FlowWorker = ray.remote(worker)
        stills._run_task = search_without_pixels
        if given.by_block:
            run.Runner.process_blocks = lambda runner: _run_by_block(runner, worker)
            offload._MAX_DRIVER_BYTES, sorting.offload_if_large, card.offload_if_large = 0, _time_aside, _time_aside
            if given.target and not given.stills:
                runner_module._update_stills = _only_cast
            LengthReader.lengths = lambda _, clips: [float(SECONDS)] * len(clips)
        with _start_nodes(given.nodes) as address, counting_calls() as calls:
            print(json.dumps(_build(replace(request, address=address), Meter(calls))))


@contextmanager
def _start_nodes(count: int) -> Iterator[str]:
    """Yields the address."""
    if not count:
        yield "local"
        return
    cluster = Cluster()
    try:
        for cpus in (0, *[2] * count):
            add_node(cluster, cpus)
        yield cluster.address
    finally:
        disconnect()
        cluster.shutdown()


def _run_by_block(runner: run.Runner, worker: type[StandIn]) -> None:
    run.write_block = SimpleNamespace(remote=lambda *arguments: arguments)
    jobs = ((clips, runner.write(block, [], [])) for block, clips in runner.plan.blocks())
    for written in map_tasks(
        partial(decide_block, worker, runner._early_extractor), jobs, "block", runner.plan.blocks_left
    ):
        runner.committed(written.shard.part, written)


def _time_aside(work: Callable[[Path], Any], *arguments: Any) -> Any:
    def timed(root: Path) -> tuple[Any, float]:
        start_s, index._POINTS_PER_TASK = (
            time.process_time(),
            8192,
        )  # or a small build would link its cells without tasks
        return work(root), time.process_time() - start_s

    result, seconds = offload.offload_if_large(timed, *arguments)
    _aside_s.append(seconds)
    return result


def _only_cast(setup: BuildSetup) -> StillsSummary:
    StillsPlanner(setup.request.dataset, MAX_STILLS_PER_PERSON)
    return _update_stills(setup)


def _write_videos(folder: Path, count: int) -> None:
    """Real files of tiny frames, so that they are listed and their lengths are read."""
    with av.open(video := io.BytesIO(), "w", "mp4") as container:
        stream = container.add_stream("mpeg4", rate=1, width=16, height=16)
        for _ in range(SECONDS):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(np.zeros((16, 16, 3), np.uint8))))
        container.mux(stream.encode())
    for number in reversed(range(count)):
        if (path := folder / f"{number // 1000:04d}" / f"{number:07d}.mp4").exists():
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(video.getvalue() + b"\0\0\0\x10free" + number.to_bytes(8))


def _build(request: BuildRequest, meter: Meter) -> dict[str, object]:
    announce, decide = StepDisplay.announce, run.Runner.process_blocks

    def announce_step(display: StepDisplay, step: BuildStep) -> None:
        meter.begin("plan" if step is BuildStep.CURATE else step.name.lower())
        announce(display, step)

    def decide_blocks(runner: run.Runner) -> None:
        meter.begin("engine")
        decide(runner)
        meter.begin("seal")

    StepDisplay.announce, run.Runner.process_blocks = announce_step, decide_blocks
    with request.out.with_name("output.txt").open("a") as output:
        result = BuildRunner(request, Console(file=output)).run()
    meter.begin("")
    return {
        "samples": result.samples,
        "stills": result.stills,
        "blocks": DatasetRecord.load(request.dataset).manifest.blocks,
        "cores": len(os.sched_getaffinity(0)),
        "aside_s": sum(_aside_s),
        "loop_s": meter.steps["main_thread_s"]["engine"],
        **meter.steps,
    }


def _drop(root: Path) -> int:
    clips = [
        (places.get_face_span(row, row["clip_id"]),) for row in places.read_sample_spans(root, [1]).to_pylist()[:10]
    ]
    made = [decisions.ReviewDecision(action="drop", of="clip", places=each) for each in clips]
    made.append(
        decisions.ReviewDecision(
            action="drop", of="person", places=places.choose_anchor_spans(people.read_people(root)[:1])
        )
    )
    decisions.write_decisions(root, made)
    return len(made)


if __name__ == "__main__":
    main()
