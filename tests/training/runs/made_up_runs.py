"""Make up the folder of a training run, and the people of its dataset."""

import json

import pyarrow as pa
import pytest

from faceloom.shards.side_tables.people import SCHEMA, write_people
from faceloom.storage.location import location
from faceloom.storage.whole_files import make_folder, write_atomic
from tests.s3 import BUCKET
from tests.training.datasets import clip

PEOPLE, FOOTAGE = "abcccde", [0, 0, 2, 3, 4, 0, 6]
"""Clips 1 and 5 are copies of clip 0, though taken for other people. The last two are added later."""
NUMBERS = {clip(number).clip_id: number for number in range(len(PEOPLE))}


def group(root, people):
    same = {"dataset": "test", "lane": 0, "t0_s": 0, "t1_s": 4, "sure": True, "may_be": [], "chosen": True}
    face_tracks = [
        same
        | dict.fromkeys(("lane_id", "clip_id", "track"), key)
        | {"part": at, "source_key": f"{at}.mp4", "person": who}
        for (key, at), who in zip(NUMBERS.items(), people, strict=False)
    ]
    write_people(root, pa.Table.from_pylist(face_tracks, SCHEMA))


def write_run(folder):
    make_folder(folder / "heartbeats")
    record = {"config": {"stages": [{"name": "motion", "steps": 9}]}, "deciding": {}}
    report = {"step": 3, "stage": "motion", "loss": 1.0, "speed/seconds_per_step": 600}
    write_atomic(folder / "run.json", json.dumps(record).encode())
    write_atomic(folder / "metrics.jsonl", json.dumps(report).encode())
    return folder


@pytest.fixture(params=["local", "remote"])
def folder(request, tmp_path):
    if request.param == "remote":
        request.getfixturevalue("s3")
    return write_run(location(f"s3://{BUCKET}/run") if request.param == "remote" else tmp_path)
