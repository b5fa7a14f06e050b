"""A build that reuses another trains on the same people, unless it is told otherwise."""

import pytest

import faceloom
from faceloom.errors import UserError


def list_people(folder):
    return set(faceloom.open(folder).samples("person")[0].to_pylist())


def test_reuse_keeps_the_selected_people_until_others_are_selected(studio, tmp_path):
    studio.put("a", 0)
    studio.put("b", 2)
    studio.build()
    first = studio.out
    anna, bo = everybody = sorted(list_people(first))
    studio.build(person=anna)

    studio.out = tmp_path / "second"
    studio.build(reuse=first)
    assert list_people(studio.out) == {anna}
    assert "load_dataset" not in (studio.out / "dataset/README.md").read_text()
    studio.build(reuse=first, person="all")
    studio.build(reuse=first)
    assert list_people(studio.out) == {*everybody}

    studio.out = tmp_path / "third"
    with pytest.raises(UserError, match="limited to selected people"):
        studio.build(reuse=first, settings={"people.find": False})
    studio.build(reuse=first, person=bo)
    assert list_people(studio.out) == {bo}
