"""A dataset in which the same people appear in several videos."""

import pyarrow as pa
import pytest

from faceloom.people.step import find_people
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.shards.side_tables.people import read_people, write_people
from tests.curation import ledgers
from tests.shards.analysed import tables_of
from tests.shards.embedded import Seen, embedded_dataset, face, video

# Anna is the first of two, rejected beside Bob, rejected alone, and named. Carl has nothing to do with her.
VIDEOS = {
    "duet.mp4": [Seen(face("anna", 0)), Seen(face("bob", 0), lane=1), Seen(face("dora"), 6, rule="blurred")],
    "beside.mp4": [Seen(face("bob", 1)), Seen(face("anna", 1), lane=1, rule="blurred")],
    "rejected.mp4": [Seen(face("anna", 2), rule="blurred")],
    "named.mp4": [Seen(face("anna", 3))],
    "carl.mp4": [Seen(face("carl"))],
}


@pytest.fixture(autouse=True)
def crops(monkeypatch):
    """The crop of each sample, in a frame of 100 × 100, by its id. Those that a test does not give show nobody."""
    given, blank = {}, ledgers.blank_sample

    def sample(clip):
        made = blank(clip)
        made["meta.json"] |= {"source_wh": [100, 100], "crop_xywh": given.get(clip.clip_id, [0, 0, 3, 2])}
        return made

    monkeypatch.setattr(ledgers, "blank_sample", sample)
    return given


def make(root, videos=VIDEOS, *, grouped=True):
    made = [
        video(name, *face_tracks, person_id="anna" if name == "named.mp4" else None)
        for name, face_tracks in videos.items()
    ]
    embedded_dataset(root, *made)
    for block, (rows, table) in enumerate(made):
        tables = tables_of(rows[0].clip.clip_id) | {"embeddings": table}
        write_analysis(root, block, [tables], ledger_path(root, block).read_bytes())
    if grouped:
        find_people(root)
    return root


def face_tracks(root, column="person"):
    return {(row["source_key"], row["t0_s"], row["lane"]): row[column] for row in read_people(root).to_pylist()}


def set_may_be(root, face_track, person):
    people = read_people(root)
    rows = [
        row | {"may_be": [person]} if key == face_track else row
        for key, row in zip(face_tracks(root), people.to_pylist(), strict=True)
    ]
    write_people(root, pa.Table.from_pylist(rows, people.schema), DatasetRecord.load(root).checksum)
