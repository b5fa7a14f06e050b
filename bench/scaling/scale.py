"""Does a build hold at 100 000 hours? The driver's calls, time and memory, requests, and projections from them.

    python -m bench.scale FOLDER [--for musubi] [--stills 3] [--samples 100000 1000000] [--calls 6000] [--blocks 2 6]

The real ``build`` runs with stand-ins for the analysis. A build of ``--calls`` samples goes through the engine, on a head and
two nodes, and only it takes stills. The builds of ``--samples`` decide a block per task, and their difference gives the costs
of a sample. The smaller runs again with nothing new, and with 1 % more videos. Requests are counted in small real builds,
and ``bench.scale_audit`` runs last. FOLDER needs 30 GB, and keeps each measurement, so the same command resumes.
Put it on a RAM disk, or the stand-ins spend most of their time in ``fsync``.

Each video gives three tiny samples, and one video in 14 is a copy. The mock S3 has 20 ms of delay.
"""

import argparse
import json
import math
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from bench.scaling.scale_projection import SAMPLES_PER_VIDEO, Run, project

_OPEN = """import sys, time
from faceloom.shards.reader import ShardedDataset
start = time.monotonic()
assert len(ShardedDataset(sys.argv[1], ["meta.json"], leave_out=True))
print(time.monotonic() - start)"""
_FACE_TRACKS = """import pathlib, sys
from faceloom.stills.needs import StillsPlanner
print(StillsPlanner(pathlib.Path(sys.argv[1]), 0).people.nbytes / 2**20)"""
_FEWEST = 100_000
_BY_BLOCK = "--by-block", "--block-videos=200"


def main() -> None:
    """Print each measurement, then the projection."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--samples", type=int, nargs=2, default=[100_000, 1_000_000])
    parser.add_argument("--calls", type=int, default=6000)
    parser.add_argument("--blocks", type=int, nargs=2, default=[2, 6])
    parser.add_argument("--for", dest="target")
    parser.add_argument("--stills", type=int)
    given = parser.parse_args()
    if min(given.samples) < _FEWEST:
        parser.error(f"--samples: below {_FEWEST}, the driver does the work of the tasks, which would hide its growth")
    folder, export = given.folder, [f"--for={given.target}"] * bool(given.target)
    small, large = (_build(folder / str(size), "first", size, *_BY_BLOCK, *export) for size in sorted(given.samples))
    _grow(folder / str(min(given.samples)), min(given.samples), *_BY_BLOCK, *export)
    stills = [f"--stills={given.stills}"] * bool(given.stills)
    dealt = _build(folder / "calls", "first", given.calls, "--nodes=2", "--block-videos=50", *export, *stills)
    calls = {step: count / dealt["blocks"] for step, count in dealt["calls"].items() if count}
    steps = ", ".join(f"{step} {count:.1f}" for step, count in calls.items())
    print(f"the driver's calls per block: {sum(calls.values()):.1f} ({steps})")
    requests = _measure(folder / "requests.json", "-m", "bench.scale_requests", "--blocks", *given.blocks)
    for name, counts in requests.items():
        print(f"{name}: {sum(counts.values()):g} requests per block: {counts}")
    large["lanes_mib"] = _measure(
        folder / "lanes.json", "-c", _FACE_TRACKS, folder / f"{max(given.samples)}/out/dataset"
    )
    print(*project(small, large, dealt, requests["build"], given.target, given.stills), sep="\n", flush=True)
    print(_measure(folder / "audit.json", "-m", "bench.scale_audit", "--keep", folder / "audit"))


def _grow(folder: Path, samples: int, *options: str) -> None:
    _build(folder, "again", samples, *options)
    _build(folder, "more", round(1.01 * samples), *options)
    _measure(folder / "drop.json", "-m", "bench.scale_build", folder, "drop")
    print(f"opening with drops: {_measure(folder / 'open.json', '-c', _OPEN, folder / 'out/dataset'):.2f} s")


def _build(folder: Path, name: str, samples: int, *options: str) -> Run:
    if not (folder / "template.pickle").exists():
        subprocess.run([sys.executable, "-m", "bench.scale_build", folder, "analyse", *options], check=True)
    if name == "first" and not (folder / "first.json").exists():  # a build that resumed would look cheap
        shutil.rmtree(folder / "out", ignore_errors=True)
    videos = math.ceil(samples / SAMPLES_PER_VIDEO)
    run = _measure(folder / f"{name}.json", "-m", "bench.scale_build", folder, "build", videos, *options)
    steps = ", ".join(f"{step} {seconds:.1f}" for step, seconds in run["cpu_s"].items() if seconds >= 0.05)
    size, cpu_s = f"{run['samples']:,} samples in {run['blocks']:,} blocks", sum(run["cpu_s"].values())
    print(f"{name}, {size}: {max(run['peak_mib'].values())} MiB, {cpu_s:.1f} CPU s ({steps})", flush=True)
    return run


def _measure(result: Path, *arguments: object) -> Any:
    """What Python prints last with these ``arguments``, as JSON."""
    if not result.exists():
        result.write_text(subprocess.check_output([sys.executable, *map(str, arguments)], text=True).splitlines()[-1])
    return json.loads(result.read_text())


if __name__ == "__main__":
    main()
