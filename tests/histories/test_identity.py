"""Decisions hold for the footage that the reviewer saw, whatever its file is called, and for no other."""

import shutil

import pytest

from faceloom.errors import UserError
from faceloom.review.state import ReviewState
from tests.histories.build_state import lasting, plain, update
from tests.histories.studio import takes_below


@pytest.fixture
def reviewed(studio):
    """``a.mp4`` has take 0 with a caption, and the dropped take 1."""
    studio.put("a", 0, 1)
    studio.build()
    studio.decide("caption", 0, "Mine.")
    studio.decide("drop", 1)
    return studio


MINE = [(0, "Mine.")]


@pytest.mark.parametrize("is_renamed", [False, True])
def test_a_name_that_was_given_up_is_a_new_source(reviewed, is_renamed):
    if is_renamed:
        (reviewed.footage / "a.mp4").rename(reviewed.footage / "b.mp4")
    else:
        (reviewed.footage / "a.mp4").unlink()
        (reviewed.footage / "broken.mp4").write_bytes(b"x")  # an empty folder may be a disk that is not mounted
        reviewed.build()
    reviewed.put("a", 2, 3)
    assert update(reviewed) == update(reviewed) == MINE + plain(2, 3)
    for name in ("a.mp4", reviewed.footage / "a.mp4"):
        assert "talks/a~1.mp4, talks/a~2.mp4" in " ".join(
            reviewed.run("takedown", "--source", name, "--reason", "asked")[1].split()
        )
    assert reviewed.run("takedown", "--source", "talks/a.mp4", "--reason", "asked")[0] == 0
    assert (update(reviewed), reviewed.stored()) == (plain(2, 3), {2, 3})


@pytest.mark.parametrize("anew", [False, True])
@pytest.mark.parametrize(("takes", "wanted"), [((1,), []), ((0,), MINE), ((2, 3), plain(2, 3))])
def test_decisions_follow_a_trimmed_file_and_leave_other_footage_alone(reviewed, takes, wanted, anew):
    reviewed.put("a", *takes)
    reviewed.put("b", 4)
    old = reviewed.out
    reviewed.out = old.with_name("second") if anew else old
    assert update(reviewed, reuse=old if anew else None) == wanted + plain(4)


def test_a_drop_holds_in_a_better_copy(studio):
    studio.put("short", 1)
    studio.build()
    studio.decide("drop", 1)
    studio.put("long", 0, 1)
    assert update(studio) == plain(0)


def test_a_stranger_is_not_cut_in_an_overwritten_file(studio):
    for take in (0, 4):
        studio.put(take, take)
    studio.build()
    studio.decide("cut", 0)
    studio.build(person=[studio.trained("person")[0][2]])
    studio.put(0, 2)
    assert update(studio) == plain(4)


def test_overwritten_samples_are_restored_with_their_decisions_until_their_file_is_back(reviewed):
    with pytest.raises(UserError, match="no samples from an overwritten file"):
        reviewed.build(restore="a.mp4")
    reviewed.put("a", 2, 3)
    assert update(reviewed) == plain(2, 3)
    reviewed.decide("drop", 2)
    assert update(reviewed, restore="a.mp4") == update(reviewed) == MINE + plain(3)
    reviewed.put("a", 0, 1)
    assert update(reviewed) == MINE


def test_a_cut_leaves_the_files_of_its_neighbour_alone(studio):
    studio.put("a", 0, 1)
    studio.build()
    before, neighbour = lasting(studio.export / "videos"), next(iter(studio.takes()))
    studio.decide("cut", 1)
    assert studio.run("review", "--update-export")[0] == 0
    assert update(studio) == plain(0, 1)
    assert {name[:16] for name, _ in before.items() & lasting(studio.export / "videos").items()} == {neighbour}
    (studio.footage / "a.txt").write_text("New.")
    assert update(studio) == [(0, "New."), (1, "New.")]
    assert (studio.export / f"videos/{neighbour}.txt").read_text() == "New."
    assert not ReviewState(studio.dataset, studio.export).count_unexported()
    studio.put("a", 2)
    assert update(studio, restore="a.mp4") == [(take, "New.") for take in range(3)]


@pytest.mark.parametrize("takes_down", [False, True])
def test_the_export_follows_a_restored_backup(studio, tmp_path, takes_down):
    for take in (0, 4):
        studio.put(take, take)
    studio.build()
    shutil.copytree(studio.dataset, tmp_path / "backup")
    studio.put("new", 1)
    studio.build()
    shutil.rmtree(studio.dataset)
    shutil.move(tmp_path / "backup", studio.dataset)
    if takes_down:
        assert (studio.run("takedown", "--source", "0.mp4", "--reason", "asked")[0], studio.stored()) == (0, {4})
    studio.put("new", 2)  # its sample gets the id that take 1 had
    assert update(studio) == plain(0, 2, 4)[takes_down:]


def test_an_inherited_drop_spares_other_footage_that_gets_the_id_of_its_sample(studio):
    studio.put("a", 0)
    studio.build()
    studio.put("a", 1)
    studio.build()
    studio.decide("drop", 1)
    old, studio.out = studio.out, studio.out.with_name("second")
    studio.put("b", 4)
    assert update(studio, reuse=old) == plain(4)
    studio.put("a", 2)
    assert update(studio) == plain(2, 4)


@pytest.mark.parametrize(("is_updated", "beside"), [(True, False), (False, False), (True, True)])
def test_a_second_cut_gives_a_stranger_in_an_overwritten_file_nobody_elses_id_or_side(
    studio, tmp_path, is_updated, beside
):
    def hold_out(name):
        (folder := tmp_path / ("both" if beside else name)).mkdir(exist_ok=True)
        studio.run("shards repack", "--hold-out-people", 0.5, "--out", folder / name)
        return takes_below(folder / f"{name}-held-out")

    for name, take in (("a", 0), ("b", 2), ("c", 4)):
        studio.put(name, take, take + 1)
    studio.build()
    assert hold_out("first") == {2, 3}
    studio.put("a", 6, 7)
    ids = {take: person for take, _, person in studio.trained("person")}
    if is_updated:
        studio.build()
    old, studio.out = studio.out, tmp_path / "second"
    studio.build(reuse=old)
    assert [person for *_, person in studio.trained("person")] == [ids[take] for take in (2, 3, 4, 5, 2, 3)]
    assert hold_out("next") == {2, 3, 6, 7}
