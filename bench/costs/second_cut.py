"""What a second cut costs, whether it has the bytes of a fresh build, and whether ``what-if`` foresees it.

    python -m bench.second_cut VIDEO [--before CHECKOUT] [--cuts yaw length] [--fresh yaw length] [--kill] [--keep DIR]

VIDEO is built with ``--for musubi``, and then cut again with ``--reuse`` under each of ``--cuts``. Those in ``--fresh`` are
also built without. ``--before`` builds VIDEO with another checkout, too. ``--kill`` repeats the first build and the first
cut, each killed after a block and resumed. CPU time is that of the command and all of Ray's processes, and memory the peak
that Linux reports. For ``what-if`` on an hour, the blocks of the build are repeated. Exits 1 if bytes differ.

The recorded result has the framing ``wide``, and no search for edits and overlays. Its share for another length is of a fresh
build with that length; the others are of the first build.
"""

import argparse
import csv
import math
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

from bench.scaling.long_source import peak_mib
from faceloom.curation.ledger import manifest_rows, read_ledger
from faceloom.shards.dataset import DatasetRecord, ManifestSummary, block_name
from faceloom.storage.whole_files import files_below
from tests.e2e.command import kill_with_descendants, tree

ROOT = Path(__file__).parents[2]
CUTS = {
    "yaw": ("--set", "motion.max_yaw_deg=55"),
    "hands": ("--set", "measures.cover.max_time_s=2"),
    "upscale": ("--set", "crop.max_upscale=2"),
    "length": ("--frames", "49"),
    "framing": ("--framing", "close"),
}
_EVERY_S = 0.2


@dataclass(frozen=True)
class Cost:
    """CPU and wall seconds of a command, the peak memory of its driver and of its largest other process, and its output."""

    cpu_s: float
    wall_s: float
    driver_mib: int
    worker_mib: int
    said: str

    def __str__(self) -> str:
        return (
            f"{self.cpu_s:.1f} CPU s, {self.wall_s:.0f} s; driver {self.driver_mib} MiB, worker {self.worker_mib} MiB"
        )


def run(arguments: Sequence[object], checkout: Path = ROOT, until: Path | None = None) -> Cost:
    """Run ``faceloom`` of ``checkout``; with ``until``, kill it when that folder has a ledger fragment."""
    line, began = [sys.executable, "-P", "-m", "faceloom", *map(str, arguments)], time.monotonic()
    cpu_s: dict[int, float] = {}
    peaks: dict[int, int] = {}
    with tempfile.TemporaryFile("w+") as log:
        environment = os.environ | {"PYTHONPATH": str(checkout)}
        driver = psutil.Popen(line, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        while driver.poll() is None:
            for process in [driver, *driver.children(recursive=True)]:
                with suppress(psutil.Error, OSError, IndexError):
                    cpu_s[process.pid] = sum(process.cpu_times()[:2])
                    peaks[process.pid] = peak_mib(process)
            if until is not None and any(until.glob("ledger/part-*")):
                kill_with_descendants(driver)
            time.sleep(_EVERY_S)
        log.seek(0)
        said = log.read()
    if driver.returncode and until is None:
        sys.exit(said)
    own = peaks.pop(driver.pid)
    return Cost(sum(cpu_s.values()), time.monotonic() - began, own, max(peaks.values(), default=0), said)


def same_bytes(one: Path, other: Path) -> bool:
    """Whether two builds have the same dataset and the same exported clips. The trainer's lists name their folder."""

    def files(build: Path) -> dict[str, str]:
        clips = {name: sha for name, sha in tree(build / "export").items() if name.endswith((".mp4", ".txt"))}
        return tree(build / "dataset") | clips

    mine, theirs = files(one), files(other)
    differing = sorted(name for name in mine.keys() | theirs.keys() if mine.get(name) != theirs.get(name))
    print(f"  {other.name}: " + (f"OTHER BYTES in {differing[:5]}" if differing else "the same bytes"), flush=True)
    return not differing


def foresight(table: Path, build: Path) -> str:
    """How the samples in the ``table`` of ``what-if`` compare with those of ``build``, by source time and face track."""
    with table.open() as file:
        rows = [row for row in csv.DictReader(file) if row["fate"] != "gone"]
    named = {(float(row["t0_s"]), float(row["t1_s"]), int(row["lane"])): bool(row["unseen"]) for row in rows}
    stretches = (each for own in read_ledger(build / "dataset")["stretches"].to_pylist() for each in own or ())
    made = {(each["t0_s"], each["t1_s"], each["lane"]) for each in stretches if each["outcome"] == "kept"}
    wrong = [unsure for sample, unsure in named.items() if sample not in made]
    return (
        f"what-if named {len(named)} ({sum(named.values())} open); delivered {len(made)}: {len(made & named.keys())} "
        f"as named, {len(made - named.keys())} others; not delivered: {sum(wrong)} open, {len(wrong) - sum(wrong)} sure"
    )


def an_hour(build: Path, out: Path, seconds: float) -> float:
    """Write ledger and analysis of ``build`` to ``out`` so often that they hold an hour. Returns their seconds."""
    record, dataset = DatasetRecord.load(build / "dataset"), build / "dataset"
    blocks, times = record.manifest.blocks, math.ceil(3600 / seconds)
    for path in (*files_below(dataset / "ledger"), *files_below(dataset / "analysis")):
        folder = out / "dataset" / path.parent.relative_to(dataset)
        folder.mkdir(parents=True, exist_ok=True)
        for number in range(int(path.stem.removeprefix("part-")), blocks * times, blocks):
            shutil.copy(path, folder / f"{block_name(number)}{path.suffix}")
    sizes = tuple(map(record.manifest.block_rows, range(blocks))) * times
    manifest = ManifestSummary.of(record.manifest.sha256, 0, record.manifest.block_clips, sizes)
    update = {"manifest": manifest, "complete": False, "shards": (), "ledger": (), "continues": (record.checksum,)}
    record.model_copy(update=update).save(out / "dataset")
    (out / "export").mkdir()
    shutil.copy(build / "export/export.json", out / "export")
    return seconds * times


def measure(given: argparse.Namespace, folder: Path) -> bool:
    """Print the figures. Returns whether all bytes are as they should be."""
    old, same = folder / "first", True

    def build(out: Path, *more: object) -> list[object]:
        return ["build", given.video, "--out", out, "--for", "musubi", *more]

    def resumed(reference: Path, *more: object) -> bool:
        out = reference.with_name(f"{reference.name}_killed")
        run(build(out, *more), until=out / "dataset")
        run(build(out, *more))
        return same_bytes(reference, out)

    before = given.before and run(build(folder / "before"), given.before)
    first = run(build(old))
    seconds = sum(filter(None, manifest_rows(read_ledger(old / "dataset"))["duration_s"].to_pylist()))
    size = sum(path.stat().st_size for path in files_below(old / "dataset/analysis"))
    print(
        f"first build of {seconds:.0f} s: {first}; analysis {size / 1e6 * 3600 / seconds:.0f} MB per hour", flush=True
    )
    if before:
        print(f"  {given.before}: {before}; ratio {first.cpu_s / before.cpu_s:.3f}", flush=True)
    same &= not given.kill or resumed(old)
    hour_s = an_hour(old, folder / "hour", seconds)
    for name in given.cuts:
        out, table = folder / name, folder / f"{name}.csv"
        run(["what-if", old / "dataset", *CUTS[name], "--samples", table])
        cut = run(build(out, *CUTS[name], "--reuse", old))
        print(f"{name}: {cut}; {cut.cpu_s / first.cpu_s:.3f} of the first build\n  {foresight(table, out)}", flush=True)
        if name in given.fresh:
            pieces = [word for each in re.findall(r"video\.piece_frames=\d+", cut.said)[:1] for word in ("--set", each)]
            fresh = run(build(folder / f"{name}_fresh", *CUTS[name], *pieces))
            print(f"  fresh: {fresh}; ratio {cut.cpu_s / fresh.cpu_s:.3f}")
            same &= same_bytes(out, folder / f"{name}_fresh")
        if given.kill and name == given.cuts[0]:
            same &= resumed(out, *CUTS[name], "--reuse", old)
        if name in given.hour:
            print(f"  what-if on {hour_s:.0f} s: {run(['what-if', folder / 'hour/dataset', *CUTS[name]])}", flush=True)
    return same


def main() -> None:
    """Measure."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("video", type=Path)
    parser.add_argument("--before", type=Path, metavar="CHECKOUT")
    parser.add_argument("--cuts", nargs="*", choices=CUTS, default=list(CUTS))
    parser.add_argument("--fresh", nargs="*", choices=CUTS, default=["yaw", "length"])
    parser.add_argument("--hour", nargs="*", choices=CUTS, default=["yaw", "length"])
    parser.add_argument("--kill", action="store_true")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="a new folder for all builds")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        folder = (given.keep or Path(scratch) / "work").absolute()
        folder.mkdir()
        same = measure(given, folder)
    sys.exit(not same)


if __name__ == "__main__":
    main()
