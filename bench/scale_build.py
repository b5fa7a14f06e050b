"""One phase of ``bench.scale``, in a process of its own. Prints the driver's CPU seconds by step, and its peak memory.

    python -m bench.scale_build FOLDER analyse         # the one real analysis
    python -m bench.scale_build FOLDER build VIDEOS    # the real `build`, on so many videos in all
    python -m bench.scale_build FOLDER drop            # a reviewer drops ten clips and a person

With ``--by-block``, a task decides a whole block, describes three of its samples and repeats their captions, and no length is
read. That leaves out the engine's four calls per video, which would take hours on two cores.
"""

import argparse
import io
import json
import os
import pickle
import resource
import time
from collections import Counter
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import av
import numpy as np
import ray
from rich.console import Console

from bench.scale_workers import SECONDS, StandIn, analyse, decide_block
from faceloom.building._request import Request
from faceloom.building._run import Build
from faceloom.building._steps import Step, StepDisplay
from faceloom.curation import run
from faceloom.curation._lengths import LengthReader
from faceloom.runtime._tasks import map_tasks
from faceloom.runtime.engine import Engine
from faceloom.shards._format import decisions, people, places
from faceloom.shards.dataset import DatasetRecord

_SETTINGS = ["character.min_face_px=36", "crop.max_upscale=6", "face.encoder=none", "flow.model=none"]
# A stand-in would be replaced every few seconds.
_SETTINGS += ["run.face.recycle_clips=10000000", "run.flow.recycle_clips=10000000"]


def main() -> None:
    """Run the phase."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=lambda text: Path(text).absolute())
    parser.add_argument("phase", choices=["analyse", "build", "drop"])
    parser.add_argument("videos", type=int, nargs="?", default=0)
    parser.add_argument("--by-block", action="store_true")
    given = parser.parse_args()
    request = Request(given.folder / "talks", given.folder / "out", overrides=_SETTINGS, address="local")
    template = given.folder / "template.pickle"
    if given.phase == "analyse":
        template.parent.mkdir(parents=True, exist_ok=True)
        template.write_bytes(pickle.dumps(analyse(request.recipe.settings())))
    elif given.phase == "drop":
        print(_drop(request.dataset))
    else:
        _write_videos(request.footage, given.videos)
        worker = type("Worker", (StandIn,), {"template": pickle.loads(template.read_bytes())})  # noqa: S301 - our own
        run.FaceWorker = run.FlowWorker = ray.remote(worker)
        if given.by_block:
            Engine.run = lambda engine: _run_by_block(engine._procedure, worker)
            LengthReader.lengths = lambda _, clips: [float(SECONDS)] * len(clips)
        print(json.dumps(_build(request)))


def _run_by_block(runner: run.Runner, worker: type[StandIn]) -> None:
    run.write_block = SimpleNamespace(remote=lambda *arguments: arguments)
    jobs = ((clips, runner.write(part, [], [])) for part, clips in runner._plan.blocks())
    for written in map_tasks(partial(decide_block, worker), jobs, "block", runner._plan.blocks_left):
        runner.committed(written.shard.part, written)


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


def _build(request: Request) -> dict[str, object]:
    cpu_s, wall_s, last = Counter[str](), Counter[str](), ["setup", time.process_time(), time.monotonic()]
    announce, loop, loop_s = StepDisplay.announce, Engine.run, list[float]()
    peak_mib: dict[str, int] = {}

    def begin(name: str) -> None:
        now = [name, time.process_time(), time.monotonic()]
        cpu_s[last[0]] += round(now[1] - last[1], 2)
        wall_s[last[0]] += round(now[2] - last[2], 2)
        peak_mib[last[0]] = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
        last[:] = now

    def announce_step(display: StepDisplay, step: Step) -> None:
        begin("plan" if step is Step.CURATE else step.name.lower())
        announce(display, step)

    def run_engine(engine: Engine) -> None:
        begin("engine")
        before_s = time.thread_time()
        loop(engine)
        loop_s.append(time.thread_time() - before_s)
        begin("seal")

    StepDisplay.announce, Engine.run = announce_step, run_engine
    with request.out.with_name("output.txt").open("a") as output:
        result = Build(request, Console(file=output)).run()
    begin("")
    blocks = DatasetRecord.load(request.dataset).manifest.blocks
    return {
        "samples": result.samples,
        "blocks": blocks,
        "cores": len(os.sched_getaffinity(0)),
        "peak_mib": peak_mib,
        "loop_s": sum(loop_s),
        "cpu_s": cpu_s,
        "wall_s": wall_s,
    }


def _drop(root: Path) -> int:
    clips = [(places.place_of(row, row["clip_id"]),) for row in places.read_samples(root, [1]).to_pylist()[:10]]
    made = [decisions.Decision(action="drop", of="clip", places=each) for each in clips]
    made.append(decisions.Decision(action="drop", of="person", places=places.anchors(people.read_people(root)[:1])))
    decisions.write_decisions(root, made)
    return len(made)


if __name__ == "__main__":
    main()
