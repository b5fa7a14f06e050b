"""Runs a build of any checkout, and reads what it has cost and delivered."""

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import IO, Any

import psutil

from faceloom.audit.sql import ask
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip, open_manifest
from faceloom.curation.stored_settings import recorded_config
from faceloom.exports.record import read_record
from faceloom.runtime.local_worker import STARTING_NAME
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import read_field, read_index
from faceloom.shards.schema import HEIGHT, decode_field

WORKERS, EXPORT, RAY, DRIVER = "face and flow workers", "export workers", "Ray", "the command and its helpers"
START = "the start of workers"
_TITLES = {"ClipExtractor": EXPORT, "FaceWork": WORKERS, "FlowWork": WORKERS, "ray::": RAY, "/ray/": RAY}
"""Ray names a worker's process after its class and the method that it runs, and the local executor after its class."""
_SPENT = "cpu_s.json"
_EVERY_S = 0.2


@dataclass(frozen=True)
class Delivered:
    """An exported clip or, without an export, a sample without its bars."""

    source: str
    start_s: float
    frames: int
    fps: float
    crop_xywh: Sequence[int]
    size: Sequence[int]


@dataclass(frozen=True)
class Built:
    """The folder of a finished build."""

    out: Path

    @classmethod
    def by(cls, checkout: Path, footage: Path, out: Path, options: Sequence[str]) -> "Built":
        """Build with the code of ``checkout``, and keep the CPU time of its processes in ``out``."""
        command = [sys.executable, "-m", "faceloom", "build", str(footage.absolute()), "--out", str(out.absolute())]
        spent = measure_tree_cpu_s([*command, *options], checkout.absolute(), checkout)
        (out / _SPENT).write_text(json.dumps(spent))
        return cls(out)

    @property
    def dataset(self) -> Path:
        """Its dataset."""
        return self.out / "dataset"

    @cached_property
    def config(self) -> CurationConfig:
        """The settings that decide what is stored."""
        return recorded_config(DatasetRecord.load(self.dataset).config)

    @cached_property
    def clips(self) -> list[Clip]:
        """The footage, as it was listed."""
        return [clip for block in open_manifest(self.out / "manifest.parquet").blocks(1000) for clip in block]

    @cached_property
    def processes(self) -> dict[str, float]:
        """CPU seconds by kind of process."""
        if not (self.out / _SPENT).is_file():
            raise SystemExit(f"error: {self.out} has no {_SPENT}; make the build with bench.cutting --keep")
        return dict(json.loads((self.out / _SPENT).read_text()))

    @property
    def cpu_s(self) -> float:
        """Of all processes."""
        return sum(self.processes.values())

    @cached_property
    def steps(self) -> dict[str, float]:
        """CPU seconds by step of the telemetry, the largest first."""
        query = "SELECT stage, sum(cpu_s) FROM telemetry GROUP BY stage ORDER BY 2 DESC"
        return {row[0]: row[1] for row in ask(self.dataset, query).rows}

    @property
    def outside(self) -> dict[str, float]:
        """CPU seconds outside the steps, by kind of process."""
        return self.processes | {WORKERS: self.processes[WORKERS] - sum(self.steps.values())}

    @cached_property
    def samples(self) -> dict[str, Any]:
        """The ``meta.json`` of each sample, by key."""
        return {key: decode_field("meta.json", data) for key, data in self.fields("meta.json")}

    def fields(self, name: str) -> Iterator[tuple[str, bytes]]:
        """The key and the field ``name`` of each sample."""
        for shard in DatasetRecord.load(self.dataset).shards:
            index = read_index(index_path(self.dataset, shard.part))
            for key in index.keys:
                yield key, read_field(tar_path(self.dataset, shard.part), index.entry(key, name))

    @cached_property
    def delivered(self) -> list[Delivered]:
        """What a trainer gets."""
        paths = {clip.source_key: clip.path for clip in self.clips}
        export, found = self.out / "export", []
        record = read_record(export) if export.exists() else None
        names = {path.stem for path in export.rglob("*.mp4")}
        for key, meta in self.samples.items():
            start = paths[meta["source_key"]], meta["pts_s"][0]
            if record is None:
                x0, x1 = meta["valid_x0x1"]
                size = (x1 - x0) // 2 * 2, HEIGHT
                found.append(Delivered(*start, meta["n_valid"], meta["fps"], meta["crop_xywh"], size))
            elif key in names:
                framed = meta["framed"]
                found.append(Delivered(*start, record.frames, record.target.fps, framed["crop_xywh"], framed["size"]))
        if not found:
            raise SystemExit(f"error: {self.out} has delivered nothing; give footage of people who talk")
        return found

    @property
    def delivered_s(self) -> float:
        """The seconds of all that is delivered."""
        return sum(each.frames / each.fps for each in self.delivered)


def measure_tree_cpu_s(
    command: Sequence[str], checkout: Path, folder: Path, output: IO[bytes] | None = None
) -> dict[str, float]:
    """Run ``command`` in ``folder`` with the code of ``checkout``, and return the CPU seconds by kind of process.

    The processes below it are polled, because Ray does not wait for its workers.
    """
    environment = {name: value for name, value in os.environ.items() if name != "RAY_ADDRESS"}
    environment["PYTHONPATH"] = str(checkout)
    driver = psutil.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, cwd=folder, env=environment)
    spent: dict[int, float] = {}
    started: dict[int, float] = {}
    kinds = {driver.pid: DRIVER}
    while os.waitid(os.P_PID, driver.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None:
        for process in [driver, *driver.children(recursive=True)]:
            with suppress(psutil.Error):
                pid, title = process.pid, " ".join([process.name(), *process.cmdline()])
                if process is not driver and kinds.get(pid) not in (WORKERS, EXPORT):
                    kinds[pid] = next((kind for mark, kind in _TITLES.items() if mark in title), kinds.get(pid, DRIVER))
                spent[pid] = sum(process.cpu_times()[:2])
                if ".__init__" in title or STARTING_NAME in title or kinds[pid] == RAY:
                    started[pid] = spent[pid]
        time.sleep(_EVERY_S)
    final = driver.cpu_times()  # It has ended, but keeps its times until it is waited for.
    # Polling misses the last moments of each process, which the kernel has counted if the command waited for it.
    missed_s = max(0.0, sum(final[2:4]) - sum(seconds for pid, seconds in spent.items() if pid != driver.pid))
    spent[driver.pid] = sum(final[:2]) + missed_s
    if driver.wait():
        raise SystemExit(f"error: with {checkout}, this failed: {shlex.join(command)}")
    totals = dict.fromkeys((START, WORKERS, EXPORT, DRIVER, RAY), 0.0)
    for pid, seconds in spent.items():
        start_s = started.get(pid, 0.0) if kinds[pid] in (WORKERS, EXPORT) else 0.0
        totals[START] += start_s
        totals[kinds[pid]] += seconds - start_s
    return totals
