"""How fast search is, and how well it finds ten phrases.

    OMP_NUM_THREADS=1 python -m bench.search FOLDER [--samples 1000000]
    python -m bench.search DATASET --labels labels.csv

The first makes up a dataset in FOLDER, unless it is there: a ledger as `build` writes it, random vectors, and their
catalogue. It loads the real model, and asks for each phrase once. Each query reads the vectors, from the system's
cache. Memory is the peak resident set, and what the queries have added to it since the model was loaded.

The second needs a real dataset with vectors. The table has `clip_id`, and for each phrase a column of 1, 0, or nothing where
the middle frame does not tell. Label before you see any score. AUC is the share of pairs of a 1 and a 0 in the right order.

Of the 93 pictures of the recorded result, 37 are samples and the others uncropped frames.
"""

import argparse
import csv
import hashlib
import resource
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa

import faceloom
from bench.scaling.ledgers import _fragments
from faceloom.features.search.embedding import Search
from faceloom.reading.search import get_query_vector
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.side_tables.measures import catalogue_measures
from faceloom.shards.side_tables.vectors import pack_vector
from tests.curation.large_ledgers import add_vectors, write_fragments

PHRASES = (
    *("glasses", "a microphone", "outdoors", "a beard", "a necktie"),
    *("a hat", "headphones", "a bookshelf", "blond hair", "a plant"),
)


def main() -> None:
    """Print a line for each phrase."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--samples", type=int, default=1_000_000)
    parser.add_argument("--labels", type=Path)
    args = parser.parse_args()
    if args.labels:
        _judge(faceloom.open(args.folder), args.labels)
        return
    if not args.folder.exists():
        with ProcessPoolExecutor(1) as apart:  # so that its memory does not count
            apart.submit(_make_up, args.folder, args.samples).result()
    _time(faceloom.open(args.folder))


def _judge(dataset: faceloom.Dataset, labels: Path) -> None:
    rows, areas = list(csv.DictReader(labels.read_text().splitlines())), []
    for phrase in PHRASES:
        found = dataset.search(phrase, columns=["clip_id"], limit=None, scope="stored")
        scores = dict(zip(*found.to_pydict().values(), strict=True))
        yes, no = ([scores[row["clip_id"]] for row in rows if row[phrase] == label] for label in "10")
        if not yes or not no:
            print(f"{phrase}: left out, because it needs both labels")
            continue
        areas.append(np.greater.outer(yes, no).mean())
        print(f"{phrase}: AUC {areas[-1]:.3f}, {len(yes)} with and {len(no)} without")
    print(f"mean AUC {np.mean(areas):.3f}")


def _time(dataset: faceloom.Dataset) -> None:
    get_query_vector(dataset.path, "anything", None)
    loaded = psutil.Process().memory_info().rss
    for phrase in PHRASES:
        began, clock = time.process_time(), time.monotonic()
        dataset.search(phrase)
        print(f"{phrase}: {time.process_time() - began:.2f} CPU seconds, {time.monotonic() - clock:.2f} s")
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
    print(f"peak memory {peak / 2**30:.2f} GiB, of which the queries added {(peak - loaded) / 2**30:.2f}")
    print(f"{len(dataset.samples(['clip_id'])):,} samples")


def _make_up(root: Path, samples: int) -> None:
    def list_fragments(left: int) -> Iterator[pa.Table]:
        fragments = _fragments("build", 2 * samples, 1024)
        while left > 0:
            yield (rows := next(fragments))
            left -= rows["outcome"].to_pylist().count("kept")

    def make_vectors(ids: list[str]) -> list[bytes | None]:
        return list(map(pack_vector, random.random((len(ids), 768), np.float32) - 0.5))

    random, record = np.random.default_rng(0), DatasetRecord.load(write_fragments(root, list_fragments(samples), {}))
    files = (ledger_path(root, block).read_bytes() for block in range(record.manifest.blocks))
    record.model_copy(update={"ledger": tuple(hashlib.sha256(each).hexdigest() for each in files)}).save(root)
    add_vectors(root, make_vectors, Search().model, Search().weight_hashes())
    Catalogue(root).update([LEDGER_CATALOGUE_TABLE])
    catalogue_measures(root, map_tasks)


if __name__ == "__main__":
    main()
