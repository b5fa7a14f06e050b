"""The CPU time of matching 30,000 names in a user's table to a ledger of 300,000 rows, against another checkout.

    python -m bench.matching [OTHER_CHECKOUT]

Each checkout runs in a process of its own, and the two take turns, so that both meet the same load. A tenth of the names
are unknown, as in a published test list. The result for each kind of name is the median of the paired ratios.
"""

import importlib
import os
import random
import statistics
import string
import subprocess
import sys
import time
from functools import lru_cache
from pathlib import Path

import pyarrow as pa

NUM_ROWS = 300_000
NUM_NAMES = 30_000
NUM_PAIRS = 3
KINDS = ("file names", "folders", "YouTube ids")


def make_keys(kind: str) -> list[str]:
    """Return the source keys of the ledger, followed by those of the videos that it lacks."""
    numbers = range(NUM_ROWS + NUM_NAMES // 10)
    if kind == "file names":
        return [f"talks/interview_{number:06}.mp4" for number in numbers]
    if kind == "folders":
        return [f"id{number // 5:05}/{number % 5:03}.mp4" for number in numbers]
    generator = random.Random(0)
    return ["".join(generator.choices(string.ascii_letters + string.digits, k=11)) + ".mp4" for _ in numbers]


def serve() -> None:
    """For each kind of name on the standard input, print the CPU seconds of matching and the number of matched rows."""
    if Path("faceloom/ingest/joins").is_dir():
        modules = "faceloom.ingest.joins.entries", "faceloom.features.joins.matching"
    else:  # Release 0.7.0 has other module names.
        modules = "faceloom.managing._table_rows.entries", "faceloom.managing._matching"
    entries_module, matching_module = map(importlib.import_module, modules)
    make_case = lru_cache(1)(_make_case)
    for line in sys.stdin:
        ledger, names = make_case(line.strip())
        entries = [entries_module.UserTableRow(index, {"name": name}, ()) for index, name in enumerate(names)]
        start_s = time.process_time()
        matches = matching_module.match_rows(Path("/lists/exam.txt"), entries, ledger)
        print(time.process_time() - start_s, (matches.entry_of >= 0).sum(), flush=True)


def _make_case(kind: str) -> tuple[pa.Table, list[str]]:
    """Return the ledger and the table's names."""
    keys = make_keys(kind)
    names = keys[NUM_ROWS:] + random.Random(1).sample(keys[:NUM_ROWS], NUM_NAMES - NUM_NAMES // 10)
    del keys[NUM_ROWS:]
    columns = {
        "clip_id": [f"{number:016x}" for number in range(NUM_ROWS)],
        "dataset": ["videos"] * NUM_ROWS,
        "source_key": keys,
        "path": [f"/data/videos/{key}" for key in keys],
        "outcome": ["kept"] * NUM_ROWS,
    }
    if kind != "folders":
        names = [Path(name).stem if kind == "YouTube ids" else Path(name).name for name in names]
    return pa.table(columns), names


def main() -> None:
    """Print the times of each checkout, and their ratio."""
    checkouts = [Path(__file__).parents[2], *map(Path, sys.argv[1:2])]
    servers = [
        subprocess.Popen(
            [sys.executable, "-c", f"import runpy; runpy.run_path({__file__!r})['serve']()"],
            cwd=checkout,
            env=os.environ | {"PYTHONPATH": str(checkout.absolute())},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        for checkout in checkouts
    ]
    for kind in KINDS:
        pairs = [[_ask(server, kind) for server in servers] for _ in range(NUM_PAIRS)]
        ratio = statistics.median(pair[0] / pair[-1] for pair in pairs)
        times = " against ".join(f"{statistics.median(times_s):.2f} s" for times_s in zip(*pairs, strict=True))
        print(f"{kind}: {times}, ratio {ratio:.2f}")
    for server in servers:
        server.communicate()


def _ask(server: "subprocess.Popen[str]", kind: str) -> float:
    """Return the CPU seconds that a checkout needs, after checking that it has matched all known names."""
    assert server.stdin is not None
    assert server.stdout is not None
    print(kind, file=server.stdin, flush=True)
    seconds, num_matched = server.stdout.readline().split()
    assert int(num_matched) == NUM_NAMES - NUM_NAMES // 10
    return float(seconds)


if __name__ == "__main__":
    main()
