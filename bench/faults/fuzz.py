"""Whether each of a thousand damaged and hostile files gets an outcome, without affecting other clips.

    python -m bench.fuzz [--files 1020] [--seed 0] [--workers 2] [--json FILE] [--keep FOLDER] [--parsed 3000]

Seventeen kinds of damage (:mod:`bench.mutations`) are applied in turn to eleven small files made from the demo's videos
(:mod:`bench.fuzz_files`): MP4 (plain, tables first, fragmented), MOV, MKV, WebM, AVI and TS, with and without audio. The
damage includes flipped bits, cuts, holes, bytes and boxes of another file, streams that claim another format, absurd
sizes, parameter sets, scales, durations and frame times, boxes without a size or inside themselves, endless tables,
chunks that share one location, and a track that appears a thousand times.

The files go through the real engine and face pool, with a deadline of 60 s and 1.5 GiB per worker. The flow pool is left
out, because it only sees videos that Faceloom wrote. Every twentieth clip is undamaged and must be kept.

Before that, ``--parsed`` damaged archives and playlists are read (:mod:`bench.fuzz_parsers`). ``--files 0`` stops there.

Prints outcomes by kind of damage, and names each clip that was killed or failed other than as a bad file. Exits 1 if a
clip has no outcome, an undamaged clip is lost, or a worker exceeds its memory limit by more than a quarter.
"""

import argparse
import json
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import psutil
import ray
from rich.console import Console
from rich.table import Table

from bench.faults.fuzz_files import MAN, base_files
from bench.faults.fuzz_parsers import fuzz_parsers
from bench.faults.mutations import KINDS, mutate
from faceloom import config
from faceloom.curation import run
from faceloom.curation.blame import BAD_FILE_ERROR_NAMES
from faceloom.curation.config import CurationConfig
from faceloom.curation.execution.workers import FlowWork
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.ledger import Decision, read_ledger
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.preflight import pool_sizes, prepare
from faceloom.curation.rules.outcome import Rejected
from faceloom.runtime.cluster import connect
from faceloom.runtime.nodes.shutdown import disconnect

DEADLINE_S, MEMORY_MIB = 60.0, 1536
SETTINGS = (
    *("window.min_frames=12", "census.tiles=1", "census.fps=1", "sample_video.preset=ultrafast", "crop.max_upscale=8"),
    *(f"run.face.deadline_s={DEADLINE_S}", f"run.face.memory_mib={MEMORY_MIB}", "run.block_clips=64"),
    *("run.flow.workers=1", "run.flow.cpus=0.1"),
)
"""So that a clip of a second and a half can be kept, at a cost that lets a thousand be tried."""
_NEIGHBOUR = "neighbour"
_EVERY = 20
_LOST = ("WorkerDied", "DeadlineExceeded", "MemoryLimitError")


class _NoFlow(FlowWork):
    """What the face stage passed is done."""

    def __init__(self, *_: object) -> None: ...

    def finish(self, decision: Decision, draft: Draft) -> tuple[Decision, dict[str, bytes] | None]:  # noqa: ARG002
        return Decision(decision.clip, Rejected("passed", 1.0, 1.0), decision.statistics), None


def main() -> None:
    """Run, print, and exit 1 if a promise was broken."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--files", type=int, default=60 * len(KINDS))
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--json", type=Path)
    parser.add_argument("--keep", type=Path, help="an absent or empty folder for the files and the ledger")
    parser.add_argument("--parsed", type=int, default=3000)
    arguments = parser.parse_args()
    Console().print(dict(sorted(fuzz_parsers(arguments.parsed, arguments.seed).items())))
    if not arguments.files:
        return
    with tempfile.TemporaryDirectory() as temporary:
        folder = arguments.keep or Path(temporary)
        (folder / "files").mkdir(parents=True)
        write_manifest(_clips(folder / "files", arguments.files, arguments.seed), folder / "manifest.parquet")
        began = time.monotonic()
        progress, largest_mib = curate(folder, arguments.workers)
        rows = read_ledger(folder / "dataset").to_pylist()
    promised = arguments.files + -(-arguments.files // _EVERY)
    lost = [row["source_key"] for row in rows if row["source_key"].startswith(_NEIGHBOUR) and row["rule"] != "passed"]
    console = Console(width=140)
    console.print(_table(rows))
    for row in rows:
        if row["outcome"] == "failed" and row["error"] not in BAD_FILE_ERROR_NAMES:
            console.print(f"{row['source_key']}: {row['error']} in {row['stage']}: {row['message']}", highlight=False)
    summary = {
        "files": arguments.files,
        "clips": promised,
        "outcomes": len(rows),
        "neighbours lost": lost,
        "workers lost": dict(progress.losses),
        "largest worker MiB": round(largest_mib),
        "seconds": round(time.monotonic() - began),
    }
    console.print(summary)
    if arguments.json:
        arguments.json.write_text(json.dumps(summary | {"by kind": _by_kind(rows)}, indent=1))
    sys.exit(len(rows) != promised or bool(lost) or largest_mib > 1.25 * MEMORY_MIB)


def _clips(folder: Path, count: int, seed: int) -> Iterator[Clip]:
    files = base_files()
    names = sorted(files)
    for number in range(count):
        if number % _EVERY == 0:
            path = folder / f"neighbour-{number}.mp4"
            path.write_bytes(files[MAN])
            yield Clip("fuzz", f"{_NEIGHBOUR}/{number}", str(path))
        kind, name = KINDS[number % len(KINDS)], names[number // len(KINDS) % len(names)]
        path = folder / f"{number}-{name}"
        path.write_bytes(mutate(kind, files, name, seed * count + number))
        yield Clip("fuzz", f"{kind}/{name}/{seed * count + number}", str(path))


def curate(folder: Path, workers: int) -> tuple[Any, float]:
    """Decide ``folder/manifest.parquet`` into ``folder/dataset``; the progress, and the largest worker seen, in MiB."""
    run.FlowWorker = ray.remote(_NoFlow)
    settings = config.load(CurationConfig, "demo", [*SETTINGS, f"run.face.workers={workers}"])
    plan = prepare(settings, folder / "manifest.parquet", folder / "dataset")
    resources = connect("local")
    largest, done = [0.0], threading.Event()
    threading.Thread(target=_watch, args=(largest, done), daemon=True).start()
    try:
        progress = run.Runner(plan, pool_sizes(settings.run, resources), lambda _progress: None).run()
    finally:
        done.set()
        disconnect()
    return progress, largest[0]


def _watch(largest: list[float], done: threading.Event) -> None:
    while not done.wait(0.2):
        for process in psutil.Process().children(recursive=True):
            try:
                if "FaceWork" in " ".join(process.cmdline()):
                    largest[0] = max(largest[0], process.memory_info().rss / 2**20)
            except psutil.Error:
                continue


def _by_kind(rows: Iterable[dict[str, Any]]) -> dict[str, dict[str, int]]:
    kinds: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for row in rows:
        if row["rule"] == "passed":
            outcome = "kept"
        elif row["outcome"] == "failed" and row["error"] not in _LOST:
            outcome = row["error"] if row["error"] in BAD_FILE_ERROR_NAMES else "failed otherwise"
        else:
            outcome = "rejected" if row["rule"] else f"killed: {row['error']}"
        kinds[row["source_key"].partition("/")[0]][outcome] += 1
    return {kind: dict(counts) for kind, counts in kinds.items()}


def _table(rows: list[dict[str, Any]]) -> Table:
    kinds = _by_kind(rows)
    columns = sorted({outcome for counts in kinds.values() for outcome in counts})
    table = Table("kind", "files", *(column.removesuffix("Error") for column in columns))
    for kind, counts in sorted(kinds.items()):
        table.add_row(kind, str(sum(counts.values())), *(str(counts.get(column, "")) for column in columns))
    return table


if __name__ == "__main__":
    main()
