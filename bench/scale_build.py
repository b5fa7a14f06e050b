"""One phase of ``bench.scale``, in a process of its own. Prints the driver's CPU seconds by step, and its peak memory.

python -m bench.scale_build FOLDER build VIDEOS    # the real `build`, on so many videos in all
python -m bench.scale_build FOLDER drop            # a reviewer drops ten clips and a person
"""

import argparse
import io
import json
import pickle
import resource
import time
from collections import Counter
from pathlib import Path

import av
import numpy as np
import ray
from rich.console import Console

from bench.scale_workers import SECONDS, StandIn, analyse
from faceloom.building._request import Request
from faceloom.building._run import Build
from faceloom.building._steps import Step, StepDisplay
from faceloom.curation import run
from faceloom.runtime.engine import Engine
from faceloom.shards._format import decisions, people, places
from faceloom.shards.dataset import DatasetRecord

_SETTINGS = ["character.min_face_px=36", "crop.max_upscale=6", "face.encoder=none", "flow.model=none"]
# A stand-in lives a hundred times as many clips per second as a worker does.
_SETTINGS += ["run.face.recycle_clips=10000000", "run.flow.recycle_clips=10000000"]


def main() -> None:
    """Run the phase."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=lambda text: Path(text).absolute())
    parser.add_argument("phase", choices=["analyse", "build", "drop"])
    parser.add_argument("videos", type=int, nargs="?", default=0)
    given = parser.parse_args()
    request = Request(given.folder / "talks", given.folder / "out", overrides=_SETTINGS, address="local")
    template = given.folder / "template.pickle"
    if given.phase == "analyse":
        template.parent.mkdir(parents=True, exist_ok=True)
        template.write_bytes(pickle.dumps(analyse(request.recipe.settings())))
    elif given.phase == "drop":
        _drop(request.dataset)
    else:
        _write_videos(request.footage, given.videos)
        worker = type("Worker", (StandIn,), {"template": pickle.loads(template.read_bytes())})  # noqa: S301 - our own
        run.FaceWorker = run.FlowWorker = ray.remote(worker)
        print(json.dumps(_build(request)))


def _write_videos(folder: Path, count: int) -> None:
    """Real files of one tiny frame, so that they are listed and their lengths are read."""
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
    announce, loop = StepDisplay.announce, Engine.run

    def begin(name: str) -> None:
        now = [name, time.process_time(), time.monotonic()]
        cpu_s[last[0]] += round(now[1] - last[1], 2)
        wall_s[last[0]] += round(now[2] - last[2], 2)
        last[:] = now

    def announce_step(display: StepDisplay, step: Step) -> None:
        begin("plan" if step is Step.CURATE else step.name.lower())
        announce(display, step)

    def run_engine(engine: Engine) -> None:
        begin("engine")
        loop(engine)
        begin("seal")

    StepDisplay.announce, Engine.run = announce_step, run_engine
    with request.out.with_name("output.txt").open("a") as output:
        result = Build(request, Console(file=output)).run()
    begin("")
    peak_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
    blocks = DatasetRecord.load(request.dataset).manifest.blocks
    return {"samples": result.samples, "blocks": blocks, "peak_mib": peak_mib, "cpu_s": cpu_s, "wall_s": wall_s}


def _drop(root: Path) -> None:
    clips = [(places.place_of(row, row["clip_id"]),) for row in places.read_samples(root, [1]).to_pylist()[:10]]
    made = [decisions.Decision(action="drop", of="clip", places=each) for each in clips]
    made.append(decisions.Decision(action="drop", of="person", places=places.anchors(people.read_people(root)[:1])))
    decisions.write_decisions(root, made)


if __name__ == "__main__":
    main()
