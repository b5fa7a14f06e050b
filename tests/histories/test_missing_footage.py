"""An update destroys nothing that only deleted footage could give again."""

import shutil

import pytest

from faceloom.errors import UserError
from tests.histories.studio import read_texts, recognise, takes_below, takes_in


def list_takes(studio):
    return [take for take, _ in studio.exported()]


def build(studio, target="musubi", other=2, **options):
    """Takes 0 and 1 have lost their footage."""
    studio.target = target
    studio.put("a", 0, 1)
    studio.put("b", other, other + 1)
    studio.build(**options)
    (studio.footage / "a.mp4").unlink()


@pytest.mark.parametrize("target", ["musubi", "webdataset"])
def test_another_person_is_set_aside_brought_back_and_taken_down_there(studio, target):
    build(studio, target)
    stranger = studio.trained("person")[2][2]
    for person, takes in ((stranger, [2, 3]), ("all", [0, 1, 2, 3]), (stranger, [2, 3])):
        studio.build(person=person)
        assert list_takes(studio) == takes
    studio.run("takedown", "--source", "a.mp4")
    assert takes_below(studio.out) == {2, 3}


@pytest.mark.parametrize("target", ["folder", "webdataset"])
def test_a_drop_costs_the_other_clip_only_its_reference(studio, target):
    build(studio, target)
    assert {take: shown for take, _, shown in studio.read_clips()}[1] == 0
    studio.decide("drop", 0)
    studio.build()
    assert {take: shown for take, _, shown in studio.read_clips()} == {1: 1, 2: 3, 3: 2}
    studio.decide("keep", 0)
    studio.build()
    assert (list_takes(studio), takes_below(studio.export / "dropped")) == ([0, 1, 2, 3], set())


@pytest.mark.parametrize("target", ["folder", "webdataset"])
def test_a_takedown_costs_another_video_only_its_references(studio, target):
    studio.put("c", 2)
    build(studio, target, other=4)
    assert {shown for take, _, shown in studio.read_clips() if take < 2} <= {4, 5}
    studio.run("takedown", "--source", "b.mp4")
    assert takes_below(studio.export) == {0, 1, 2}
    assert '"b.mp4' not in read_texts(studio.export).replace("'", '"')
    studio.build()
    assert {take: shown for take, _, shown in studio.read_clips()} == {0: 0, 1: 1, 2: 2}


def test_stills_come_back(studio):
    build(studio, stills=1)
    before = studio.stills()
    studio.build(stills=0)
    assert not studio.stills()
    studio.build(stills=1)
    assert (studio.stills(), len(before)) == (before, 2)


@pytest.mark.parametrize("caps", [(), ("--take", "9samples")])
def test_a_condition_follows_a_corrected_licence_both_ways(studio, tmp_path, caps):
    studio.put("a", 0)
    studio.put("b", 2)
    for of_a, of_b, takes in (("CC0", "x", {0}), ("x", "x", set()), ("x", "CC0", {2}), ("CC0", "CC0", {0, 2})):
        studio.write_list("path,licence", f"a.mp4,{of_a}", f"b.mp4,{of_b}")
        studio.build()
        studio.export_to(tmp_path / "clips", "--where", "licence = 'CC0'", *caps)
        assert takes_below(tmp_path / "clips/videos") == takes
        (studio.footage / "a.mp4").unlink(missing_ok=True)


@pytest.mark.parametrize("target", ["musubi", "webdataset"])
def test_what_a_restored_dataset_does_not_know_stays_until_a_takedown(studio, tmp_path, capsys, target):
    studio.target = target
    studio.put("b", 2, 3)
    studio.build()
    backup = shutil.copytree(studio.dataset, tmp_path / "backup")
    build(studio, target)
    shutil.rmtree(studio.dataset)
    backup.rename(studio.dataset)

    studio.build(quiet=False)

    assert (list_takes(studio), takes_below(studio.export / "dropped/unknown")) == ([2, 3], {0, 1})
    assert "dropped/unknown/" in capsys.readouterr().err
    studio.run("takedown", "--source", "b.mp4")
    assert not takes_below(studio.out)


def test_a_duplicate_stands_in_for_its_original(studio, tmp_path):
    studio.put("copy", 0, 1)
    build(studio)
    studio.export_to(tmp_path / "clips")
    assert takes_below(tmp_path / "clips") == {0, 1, 2, 3}


def test_a_build_on_an_unmounted_disk_changes_nothing(studio, tmp_path):
    studio.put("a", 0, 1)
    studio.build()
    away = studio.footage.rename(tmp_path / "away")
    studio.footage.mkdir()
    with pytest.raises(UserError):
        studio.build()
    away.rename(studio.footage)
    studio.put("a", 1)
    studio.build()
    assert studio.trained() == [(1, "plain")]


def test_a_repair_makes_the_files_of_the_export_again_and_counts_what_it_cannot(studio):
    build(studio)
    videos = {recognise(each.read_bytes()): each for each in studio.export.glob("videos/*.mp4")}
    for file in (videos[0], videos[1].with_suffix(".txt"), videos[2]):
        file.unlink()
    videos[3].write_bytes(videos[3].read_bytes()[:900])

    result = studio.build(repair=True)

    assert (studio.exported(), result.exported) == ([(take, "plain") for take in (1, 2, 3)], 3)


def test_a_repair_finds_a_flipped_bit_in_an_exported_tar(studio):
    studio.target = "webdataset"
    studio.put("a", 0, 1)
    studio.build()
    (tar,) = studio.export.glob("shards/*.tar")
    whole = tar.read_bytes()
    tar.write_bytes(whole[:2000] + bytes([whole[2000] ^ 1]) + whole[2001:])
    studio.build(repair=True)
    assert (tar.read_bytes() == whole, takes_in(tar)) == (True, {0, 1})
