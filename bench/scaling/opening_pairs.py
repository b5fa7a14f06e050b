"""The CPU time to open default datasets, relative to another checkout: ``python -m bench.opening_pairs FOLDER CHECKOUT``.

The datasets are made up. They have a whole ledger, signatures, people of whom nobody is chosen, and a worse copy in
every 50 samples, but only the first block has a tar. The two builds of the mix share no footage, and no
two of their faces are alike, so comparing them takes less time than for real footage.

Each reader runs in a new fork of a process that has imported only other packages, such as PyTorch. So the time includes
Faceloom's own imports, but not those that a trainer needs anyway. The two checkouts run at once on one CPU, so that
other load slows both alike, and the result is the median ratio of the pairs. The first pair is reported apart, because
a mix then compares its datasets.
"""

import argparse
import hashlib
import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from statistics import median

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.arrow.changed_columns import with_columns
from faceloom.lineage.originals import link_repack
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.contents.presence import update_inventory
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.decisions.sample_places import READER_CATALOGUE_TABLES
from faceloom.shards.side_tables import people, worse_copies
from faceloom.shards.side_tables.signatures import write_signatures
from faceloom.storage.whole_files import write_table
from tests.shards import footage
from tests.shards.casts import Role, cast, in_file, scene

_SHARDED = "from faceloom.shards.reader import ShardedDataset; ShardedDataset({}, ['meta.json'])"
_READERS = {
    "count": "faceloom.open('jan').count()",
    "torch": "faceloom.open('jan').torch(['meta.json'])",
    "loader": "faceloom.open('jan').loader(['meta.json'], 8, prefetch_mib=0).close()",
    "ShardedDataset": _SHARDED.format("'jan'"),
    "mix count": "faceloom.open(['jan', 'feb']).count()",
    "mix torch": "faceloom.open(['jan', 'feb']).torch(['meta.json'])",
    "repack torch": "faceloom.open('packed').torch(['meta.json'])",
    "repack ShardedDataset": _SHARDED.format("'packed'"),
}
_SERVER = """
import gc, os, sys, time
import fsspec, numpy, pyarrow, pyarrow.compute, pyarrow.parquet, pydantic, torch, torch.utils.data
pyarrow.array([])  # PyArrow imports pandas at its first use.
gc.freeze()
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
for line in sys.stdin:
    if child := os.fork():
        if os.waitpid(child, 0)[1]:
            sys.exit(1)
    else:
        began = time.process_time()
        exec("import faceloom; " + line)
        print(time.process_time() - began, flush=True)
        os._exit(0)
"""
_BLOCK_SAMPLES = 100
_TRACK_SAMPLES = 2
_ID_COLUMNS = ("clip_id", "of_clip", "track", "lane_id", "person", "source_key", "file_checksum")


def main() -> None:
    """Print the CPU seconds of each reader in both checkouts, and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="for the datasets, which are used again if they are there")
    parser.add_argument("checkout", type=Path, help="the other checkout")
    parser.add_argument("--samples", type=int, default=10_000, help="of each dataset")
    parser.add_argument("--pairs", type=int, default=9)
    parser.add_argument("--readers", nargs="+", choices=_READERS, default=[*_READERS])
    args = parser.parse_args()
    if not (folder := args.folder / str(args.samples)).exists():
        num_blocks = max(args.samples // _BLOCK_SAMPLES, 1)
        build = _make_up(folder / "jan", num_blocks, seed=0)
        _make_up(folder / "feb", num_blocks, seed=1)
        _make_up(folder / "packed", num_blocks, seed=0, original=build)

    with ExitStack() as stack:
        environment = os.environ | {"TMPDIR": stack.enter_context(tempfile.TemporaryDirectory())}
        servers = [
            stack.enter_context(
                subprocess.Popen(
                    [sys.executable, "-W", "ignore::DeprecationWarning", "-c", _SERVER],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    text=True,
                    cwd=folder,
                    env=environment | {"PYTHONPATH": str(checkout.absolute())},
                )
            )
            for checkout in (args.checkout, Path(__file__).parents[2])
        ]
        for name in args.readers:
            first, *pairs = (_time(servers, _READERS[name]) for _ in range(1 + args.pairs))
            before_s, after_s = map(median, zip(*pairs, strict=True))
            ratios = sorted(after / before for before, after in pairs)
            print(
                f"{name}: {before_s:.3f} and {after_s:.3f} CPU seconds, ratio {median(ratios):.2f} "
                f"({ratios[0]:.2f} to {ratios[-1]:.2f}); first pair {first[0]:.2f} and {first[1]:.2f}",
                flush=True,
            )


def _time(servers: list[subprocess.Popen[str]], code: str) -> list[float]:
    """Run a line of code in a fork of each server, all at once, and return their CPU seconds."""
    for server in servers:
        print(code, file=server.stdin, flush=True)
    return [float(server.stdout.readline()) for server in servers if server.stdout]


def _make_up(root: Path, num_blocks: int, seed: int, original: Path | None = None) -> Path:
    """Write a dataset whose blocks repeat the first one under other names. With an original, it is a repack of that."""
    names = [f"talk-{seed}-{number}.mp4" for number in range(_BLOCK_SAMPLES // _TRACK_SAMPLES)]
    scenes = [in_file(f"1000:{name}", scene(name, Role(name, samples=_TRACK_SAMPLES))) for name in names]
    cast(root, ([row for rows, _ in scenes for row in rows], [track for _, tracks in scenes for track in tracks]))
    record = DatasetRecord.load(root)
    fragment = pq.read_table(ledger_path(root, 0))
    random = np.random.default_rng(seed)
    signature = footage.clip(random, 8)
    for block in range(num_blocks):
        rows = _rename(fragment, block)
        write_table(ledger_path(root, block), rows)
        tracks = rows["track"].unique().to_pylist()
        masks = random.integers(1 << 64, size=len(tracks), dtype=np.uint64)
        signatures = (replace(signature, faces=signature.faces ^ mask) for mask in masks)
        write_signatures(root, block, [*zip(tracks, signatures, strict=True)])
    face_tracks = people.read_people(root)
    people.write_people(root, pa.concat_tables(_rename(face_tracks, block) for block in range(num_blocks)))

    origin = {"repacked_from": {"base": DatasetRecord.load(original).checksum}} if original else {}
    record = record.model_copy(
        update={
            "config": record.config | origin,
            "shards": tuple(record.shards[0].model_copy(update={"part": block}) for block in range(num_blocks)),
            "ledger": tuple(
                hashlib.sha256(ledger_path(root, block).read_bytes()).hexdigest() for block in range(num_blocks)
            ),
            "manifest": record.manifest.of(record.manifest.sha256, num_blocks, 1),
        }
    )
    record.save(root)
    Catalogue(root).update(READER_CATALOGUE_TABLES)
    if original:
        link_repack(root, original)
    else:
        samples = SampleTable(root).read(worse_copies.SCHEMA.names[:4])
        worse, better = (samples.take(np.arange(first, len(samples), 50)) for first in (2, 0))
        cells = [np.arange(len(worse)), better["source_key"], pc.split_pattern(better["clip_id"], " ")]
        worse_copies.write_copies(root, pa.table([*worse.columns, *cells], schema=worse_copies.SCHEMA))
    update_inventory(root)
    return root


def _rename(rows: pa.Table, block: int) -> pa.Table:
    """Return the rows with ids and names of their own for a block. The first block keeps them, because it has a tar."""
    if not block:
        return rows
    columns = {"part": pa.repeat(pa.scalar(block, pa.int32()), len(rows))} if "part" in rows.column_names else {}
    for name in {*_ID_COLUMNS}.intersection(rows.column_names):
        columns[name] = pc.utf8_replace_slice(rows[name], 0, 4, f"{block:04x}")
    return with_columns(rows, **columns).cast(rows.schema)


if __name__ == "__main__":
    main()
