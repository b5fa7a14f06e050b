"""``people.parquet``: who is one person, and which ids and names they have."""

from collections import defaultdict

from faceloom.curation.ledger import read_ledger
from faceloom.shards._format.people import read_people, with_people
from faceloom.shards._people.run import find_people
from tests.shards.embedded import Seen, embedded_dataset, face, video

TALK = video("talk", Seen(face("anna")), Seen(face("ben"), lane=1), Seen(face("anna", 1), 6))
VLOG = video("vlog", Seen(face("ben", 1)), Seen(face("cleo"), 6, rule="yaw"), Seen(None, 12))


def found(root, *videos, reused=None, **settings):
    """The rows by source, second and lane, such as ``talk 6 0``."""
    find_people(embedded_dataset(root, *videos, **settings), reused=reused)
    return rows_of(root)


def rows_of(root):
    return {f"{row['source_key']} {row['t0_s']:.0f} {row['lane']}": row for row in read_people(root).to_pylist()}


def people(rows):
    lanes = defaultdict(list)
    for name, row in sorted(rows.items()):
        lanes[row["person"]].append(name)
    return sorted(lanes.values())


def test_lanes_become_people_across_shots_and_videos(tmp_path):
    rows = found(tmp_path, TALK, VLOG)
    assert people(rows) == [["talk 0 0", "talk 6 0"], ["talk 0 1", "vlog 0 0"], ["vlog 6 0"]]
    assert all(row["sure"] and row["chosen"] and not row["may_be"] for row in rows.values())
    assert rows["vlog 6 0"]["track"] is None
    anna, ben = rows["talk 0 0"]["person"], rows["talk 0 1"]["person"]
    ledger = with_people(read_ledger(tmp_path), read_people(tmp_path))
    assert ledger["person"].to_pylist() == [anna, ben, anna, ben, None]


def test_a_dataset_without_faces_has_no_people(tmp_path):
    assert found(tmp_path, video("empty", Seen(None))) == {}
