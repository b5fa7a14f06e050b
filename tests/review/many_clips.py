"""The review page of a made-up ledger with many clips."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.shards.decisions.verdicts import read_verdicts
from tests.curation.large_ledgers import add_columns, add_people, as_built, write_fragments
from tests.review.serving import opened, served


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    """A made-up ledger in which the two people of a source sit apart, so that a place means only one of them."""
    root, ledger = tmp_path_factory.mktemp("many") / "set", as_built(450, clips_per_source=1)
    rows, faces = {row["clip_id"]: row for row in ledger.to_pylist()}, [[0.1, 0.1, 0.3, 0.3], [0.6, 0.1, 0.8, 0.3]]
    for stretch in (each for row in rows.values() for each in row["stretches"] or ()):
        stretch["face"] = faces[stretch["lane"]]
    write_fragments(root, [pa.Table.from_pylist([*rows.values()], ledger.schema)], {"character": {"each": True}})
    add_columns(root)
    add_people(root, 6)
    people = pq.read_table(root / "people.parquet")
    face_tracks = [face_track | {"face": faces[rows[face_track["track"]]["lane"]]} for face_track in people.to_pylist()]
    pq.write_table(pa.Table.from_pylist(face_tracks, people.schema), root / "people.parquet")
    return root


@pytest.fixture(scope="module")
def server(root):
    with served(root) as server:
        yield server


@pytest.fixture
def tab(browser, server, root):
    (root / "decisions.jsonl").write_text("")
    with opened(browser, server, "#sort=time") as tab:
        yield tab


def read(root, what="drops"):
    verdicts = read_verdicts(root)
    return {verdicts.samples["clip_id"][row].as_py(): value for row, value in getattr(verdicts, what).items()}


def read_people(root):
    """The person of each clip, or None."""
    people = {
        face_track["track"]: face_track["person"] for face_track in pq.read_table(root / "people.parquet").to_pylist()
    }
    rows = pq.read_table(root / "ledger", columns=["clip_id", "track", "outcome"]).to_pylist()
    return {row["clip_id"]: people.get(row["track"]) for row in rows if row["outcome"] == "kept"}
