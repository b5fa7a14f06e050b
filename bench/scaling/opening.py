"""The time to open a million samples with drops, copies and chosen people: ``python -m bench.opening FOLDER``.

The dataset is made up, and has only the files that opening may read: its ledger and its tars end after the first block.
A source has three samples in two tracks. A tenth of the samples are worse copies, and half of the people are chosen.
Reviewers have dropped 1 000 clips, and a person who has a tenth of the tracks. One more drop comes before each measurement.
"""

import argparse
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

import faceloom
from faceloom.reading import loader, streaming  # noqa: F401 - imports are not timed
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, Scope, append_decisions
from faceloom.shards.decisions.places import SAMPLE_SPANS_SCHEMA
from faceloom.shards.decisions.sample_places import SAMPLE_SPANS_TABLE, pack_ids
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables import people, worse_copies
from tests.shards.casts import Role, cast, scene


def main() -> None:
    """Print the time of each reader."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="for the dataset, which is used again if it is there")
    parser.add_argument("--samples", type=int, default=1_000_000)
    parser.add_argument("--per-shard", type=int, default=300)
    args = parser.parse_args()
    if not (root := args.folder / f"{args.samples}-{args.per_shard}").exists():
        _make_up(root, args.samples // args.per_shard, args.per_shard)
    readers: dict[str, Callable[[], object]] = {
        "ShardedDataset(leave_out=True)": lambda: ShardedDataset(root, ["meta.json"], leave_out=True),
        "faceloom.open().loader()": lambda: faceloom.open(root).loader(["meta.json"], 512).close(),
        "faceloom.open().webdataset()": lambda: faceloom.open(root).webdataset(),
    }
    pa.array([])  # PyArrow imports pandas at its first use
    for number, (name, read) in enumerate(readers.items()):
        append_decisions(root, [_drop("clip", number)])
        DatasetRecord.parse.cache_clear()
        began, clock = time.process_time(), time.monotonic()
        read()
        print(f"{name}: {time.process_time() - began:.2f} CPU seconds, {time.monotonic() - clock:.2f} s")
    print(f"training gets {faceloom.open(root).count():,} samples")


def _make_up(root: Path, blocks: int, size: int) -> None:
    record = DatasetRecord.load(cast(root, scene("first.mp4", Role("anna"))))
    first, count, random = record.shards[0], blocks * size, np.random.default_rng(0)
    rows = np.arange(count)
    ids = pa.array(np.frombuffer(random.bytes(8 * count).hex().encode(), "S16")).cast(pa.string())
    sources = pa.array([_name(row // 3) for row in range(count)])
    faces = pa.ListArray.from_arrays(np.arange(count + 1) * 4, random.random(4 * count, np.float32))
    where = [pa.repeat("set", count), sources, rows % 3 * 4.0, rows % 3 * 4.0 + 4, faces]
    samples = pa.table([ids, 1 + rows // size, ids.take(rows - (rows % 3 == 2)), *where], schema=SAMPLE_SPANS_SCHEMA)
    shards = (first, *(first.model_copy(update={"part": 1 + block, "samples": size}) for block in range(blocks)))
    manifest = record.manifest.of(record.manifest.sha256, len(shards), 1)
    record.model_copy(update={"shards": shards, "ledger": record.ledger * len(shards), "manifest": manifest}).save(root)
    packed = pack_ids(samples)
    Catalogue(root).update(
        [replace(SAMPLE_SPANS_TABLE, make=lambda _, block, __: packed[max(block - 1, 0) * size : block * size])]
    )

    face_tracks = samples.filter(rows % 3 < 2)
    person = np.where(np.arange(len(face_tracks)) % 10, np.arange(len(face_tracks)) // 20, 0)
    columns = {name: face_tracks[name] for name in face_tracks.column_names} | {
        "lane_id": face_tracks["track"],
        "chosen": person % 2 == 0,
    }
    same = {"lane": 0, "person_name": None, "sure": True, "may_be": list[str]()}
    columns |= {"person": ids.take(person)} | {name: pa.repeat(value, len(face_tracks)) for name, value in same.items()}
    people.write_people(root, pa.table(columns).select(people.SCHEMA.names).cast(people.SCHEMA))

    worse, better = samples.take(rows[9::10]), samples.take(rows[9::10] - 5).combine_chunks()
    cells = [*worse.select(worse_copies.SCHEMA.names[:4]).columns, rows[9::10], better["source_key"]]
    worse_copies.write_copies(
        root, pa.table([*cells, pc.split_pattern(better["clip_id"], " ")], schema=worse_copies.SCHEMA)
    )
    append_decisions(root, [_drop("person", 0), *(_drop("clip", each) for each in random.choice(count // 3, 1000))])


def _name(source: int) -> str:
    return f"channel-{source // 100:05d}/talk-{source:07d}.mp4"


def _drop(of: Scope, source: int) -> ReviewDecision:
    return ReviewDecision(action="drop", of=of, places=(FaceSpan(dataset="set", source=_name(source), t0_s=0, t1_s=4),))


if __name__ == "__main__":
    main()
