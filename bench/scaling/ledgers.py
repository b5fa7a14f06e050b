"""CPU time and peak memory of the whole commands `what-if` and `audit` on a large ledger.

    python -m bench.ledgers [--rows 1000000] [--fragment-rows 4096] [--kinds curate build] [--before CHECKOUT]

Ledgers are synthetic and seeded: 65 536 rows, repeated with other ids and sources. Every rule rejects some clips. There are
no videos and no shards, so the page has no previews. Ten million rows take 5.4 GB in the temporary folder.

- curate: each row is a source, as with the defaults of `curate`.
- build: every second was tried. A source has about 70 rows, most of them samples, and 120 stretches. `faceloom measure`
  has added a number and three texts, one of which differs in every sample, and `faceloom copies` has grouped the tracks.
- shuffled: like build, but the segments of a source are spread over the whole ledger.

`what-if` lowers the limit of yaw to 35 degrees, and writes the list of clips that move. Each command runs once, in a new
process. Its CPU time is user and system time, children included; its memory is the peak resident set of the largest
process. `--before` is a checkout of an earlier version, which runs on the same files if it knows their settings.
"""

import argparse
import os
import platform
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from rich.console import Console
from rich.table import Table

from tests.curation.large_ledgers import (
    add_columns,
    add_relations,
    as_built,
    in_fragments,
    made_up_ledger,
    write_fragments,
)

_DIFFERENT_ROWS = 65_536
_EVERY_SECOND = {"character": {"each": True}}
# Linux counts the memory of the process that started a command towards the command's peak, so a small one starts it.
_MEASURE = """import resource, subprocess, sys
code = subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL).returncode
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(used.ru_utime + used.ru_stime, used.ru_maxrss)
sys.exit(code)"""


def main() -> None:
    """Print one row for each kind of ledger and command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--fragment-rows", type=int, default=4096)
    parser.add_argument("--kinds", nargs="+", choices=["curate", "build", "shuffled"], default=["curate", "build"])
    parser.add_argument("--before", type=Path, metavar="CHECKOUT")
    given = parser.parse_args()
    checkouts = {"now": Path(__file__).parents[2]} | ({given.before.name: given.before} if given.before else {})
    table = Table("ledger", "command", *checkouts)
    for kind in given.kinds:
        with tempfile.TemporaryDirectory() as folder:
            root, out = write(Path(folder) / "set", kind, given.rows, given.fragment_rows), Path(folder) / "out"
            for command, *options in (["what-if", "--set", "motion.max_yaw_deg=35"], ["audit"]):
                cells = []
                for checkout in checkouts.values():
                    cells.append(measure(checkout, command, str(root), *options, "--out", str(out)))
                    out.unlink(missing_ok=True)
                table.add_row(kind, command, *cells)
                print(kind, command, *cells, sep="; ", file=sys.stderr)
    console = Console()
    console.print(table)
    machine = f"{platform.processor() or platform.machine()}, {os.cpu_count()} CPUs"
    console.print(f"{given.rows:,} rows in fragments of {given.fragment_rows:,}; {machine}")


def write(root: Path, kind: str, rows: int, fragment_rows: int) -> Path:
    """Write a dataset that has only a ledger of this ``kind``."""
    write_fragments(root, _fragments(kind, rows, fragment_rows), {} if kind == "curate" else _EVERY_SECOND)
    if kind != "curate":
        add_columns(root)
        add_relations(root)
    return root


def measure(checkout: Path, *arguments: str) -> str:
    """CPU time and peak memory of a command of the version in ``checkout``."""
    command = [sys.executable, "-c", _MEASURE, sys.executable, "-P", "-m", "faceloom", *arguments]
    environment = os.environ | {"PYTHONPATH": str(checkout.absolute())}
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    cpu_s, peak = map(float, done.stdout.split())
    gib = peak / 2 ** (30 if sys.platform == "darwin" else 20)
    return "fails" if done.returncode else f"{cpu_s:.1f} s, {gib:.2f} GiB"


def _fragments(kind: str, rows: int, fragment_rows: int) -> Iterator[pa.Table]:
    different = (made_up_ledger if kind == "curate" else as_built)(min(rows, _DIFFERENT_ROWS))
    rng = np.random.default_rng(0)
    for number, start in enumerate(range(0, rows, len(different))):
        ledger = different.slice(0, rows - start)
        changed = {name: _renamed(ledger[name], number) for name in ("clip_id", "of_clip", "track")}
        changed["stretches"] = _with_renamed_samples(ledger["stretches"].combine_chunks(), number)
        folders = np.full(len(ledger), number)
        if kind == "shuffled":
            clip = np.cumsum(ledger["of_clip"].is_null().to_numpy()) - 1
            folders = rng.integers(0, -(-rows // len(different)), len(ledger))[clip]
        keys = pc.binary_join_element_wise(pa.array(folders).cast(pa.string()), ledger["source_key"], "/")
        for name, column in (changed | {"source_key": keys, "path": keys}).items():
            ledger = ledger.set_column(ledger.schema.get_field_index(name), ledger.schema.field(name), column)
        yield from in_fragments(ledger, fragment_rows)


def _renamed(ids: pa.Array, number: int) -> pa.Array:
    return pc.utf8_replace_slice(ids, 0, 8, f"{number:08x}")


def _with_renamed_samples(lists: pa.ListArray, number: int) -> pa.ListArray:
    fields = list(lists.type.value_type)
    columns = {field.name: lists.values.field(field.name) for field in fields}
    columns["sample"] = _renamed(columns["sample"], number)
    flat = pa.StructArray.from_arrays(list(columns.values()), fields=fields)
    return pa.ListArray.from_arrays(lists.offsets, flat, mask=lists.is_null())


if __name__ == "__main__":
    main()
