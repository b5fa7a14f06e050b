"""An id that an earlier release gave to a person keeps its meaning when today's clustering splits it."""

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from faceloom.arrow.changed_columns import with_columns
from faceloom.people.step import find_people
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import append_decisions, read_decisions
from faceloom.shards.side_tables.people import get_former_face_tracks, read_people, write_people
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from tests.builder.person_choice import choose, chosen
from tests.people.embeddings import at, found, people, rows_of
from tests.shards.embedded import Seen, video
from tests.shards.reviewers import Reviewer

OLD_ID = "pbbbbbb"
FACE_TRACKS = {"a 0 0", "b 0 0", "c 0 0"}
NEW = video("new", Seen(at(9)))


def videos(distance, person_id=None):
    return (
        video("a", Seen(at(0)), person_id=person_id),
        video("b", Seen(at(0.01))),
        video("c", Seen(at(distance))),
        video("stranger", Seen(at(5))),
    )


@pytest.fixture(params=["grow", "reuse"])
def project(request, tmp_path):
    return Project(tmp_path, request.param)


class Project:
    """An older dataset in which a, b and c are one person. Today, c is somebody else."""

    def __init__(self, folder, way):
        self.old, self.way = folder / "old/dataset", way
        self.new = self.old if way == "grow" else folder / "new/dataset"

    def begin(self, person_id=None, *, stranger_is_c=False):
        # A growing dataset keeps an unsure match, so there only a larger distance splits.
        self.distance = 0.6 if self.way == "grow" else 0.44
        self.videos = videos(self.distance, person_id)
        if stranger_is_c:
            self.videos = (*self.videos[:3], video("stranger", Seen(at(self.distance + 0.01))))
        found(self.old, *self.videos, is_former=True)
        table = read_people(self.old).sort_by("source_key")
        first = table.to_pylist()[0]
        table = with_columns(
            table,
            person=[OLD_ID] * 3 + ["pcccccc"],
            person_name=pa.array([first["person_name"]] * 3 + [None], pa.string()),
            may_be=pa.array([[]] * 4, pa.list_(pa.string())),
        )
        write_people(self.old, table, DatasetRecord.load(self.old).checksum)
        return Reviewer(self.old)

    def go_on(self):
        if self.way == "grow":
            return found(self.old, *self.videos, NEW, is_former=True)
        found(self.new, *self.videos, NEW, reused=self.old)
        if decisions := read_decisions(self.old):
            append_decisions(self.new, decisions)
            find_people(self.new)
        return rows_of(self.new)


def removed_by(root, who):
    (plan,) = find([root], Request(persons=(who,))).found
    return set(plan.rows["source_key"].to_pylist())


def test_a_split_is_printed_and_a_takedown_removes_all_parts(project, caplog, tmp_path):
    project.begin()
    rows = project.go_on()
    assert ["a 0 0", "b 0 0"] in people(rows)
    assert rows["a 0 0"]["person"] == OLD_ID
    assert f"{OLD_ID} is now" in caplog.text
    assert rows["c 0 0"]["person"] in caplog.text
    assert removed_by(project.new, OLD_ID) == {"a", "b", "c"}
    assert removed_by(project.new, rows["c 0 0"]["person"]) == {"c"}

    # The former id outlasts further growth, and a further --reuse.
    caplog.clear()
    found(project.new, *project.videos, NEW, video("more", Seen(at(13))), is_former=project.way == "grow")
    assert not caplog.text
    found(tmp_path / "third", *project.videos, reused=project.new)
    assert removed_by(project.new, OLD_ID) == removed_by(tmp_path / "third", OLD_ID) == {"a", "b", "c"}


def test_nothing_remains_of_a_removed_face_track(project):
    project.begin()
    project.go_on()
    write_people(project.new, read_people(project.new).filter(pc.field("source_key") != "c"))
    assert get_former_face_tracks(read_people(project.new)) == {}


def test_a_listed_name_carries_over(project):
    project.begin("anna")
    rows = project.go_on()
    assert {face_track for face_track, row in rows.items() if row["person_name"] == "set/anna"} == FACE_TRACKS
    assert removed_by(project.new, "anna") == {"a", "b", "c"}


def test_a_face_track_that_joins_somebody_else_brings_neither_its_name_nor_the_choice(project):
    project.begin("anna", stranger_is_c=True)
    rows = project.go_on()
    assert ["c 0 0", "stranger 0 0"] in people(rows)
    assert rows["stranger 0 0"]["person_name"] is None
    assert removed_by(project.new, "anna") == {"a", "b", "c"}
    assert f"add --person {rows['c 0 0']['person']}" in choose(project.new.parent, ids=[OLD_ID])
    assert chosen(project.new.parent) == ["a", "b"]


@pytest.mark.parametrize("who", [{"ids": [OLD_ID]}, {"names": ["set/anna"]}], ids=["id", "name"])
def test_a_choice_covers_all_parts_also_when_they_grow(project, who):
    project.begin("anna")
    project.go_on()
    choose(project.new.parent, **who)
    assert chosen(project.new.parent) == ["a", "b", "c"]

    more = video("more", Seen(at(project.distance + 0.01)))
    found(project.new, *project.videos, NEW, more, is_former=project.way == "grow")
    choose(project.new.parent, **who)
    assert chosen(project.new.parent) == ["a", "b", "c", "more"]


def test_a_reviewers_name_carries_over(project):
    project.begin().name("a 0 0", "Anna")
    assert {face_track for face_track, row in project.go_on().items() if row["person_name"] == "Anna"} == FACE_TRACKS


def test_a_drop_carries_over(project):
    project.begin().drop("a 0 0")
    project.go_on()
    assert Reviewer(project.new).dropped() == FACE_TRACKS


def test_a_new_dataset_has_no_former_ids(tmp_path):
    found(tmp_path / "first", *videos(0.44))
    found(tmp_path / "second", *videos(0.44), NEW, reused=tmp_path / "first")
    assert get_former_face_tracks(read_people(tmp_path / "second")) is None
