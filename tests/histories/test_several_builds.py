"""Takedowns and decisions between copies, second cuts, joined builds and lists."""

import json
import shlex
import shutil

import pytest

from faceloom.errors import UserError
from tests.histories.build_state import read_verdicts
from tests.histories.studio import Studio, copy_over, takes_below


def build(studio, **options):
    studio.put("a", 0, 1)
    studio.put("b", 2, 3)
    studio.build(**options)


@pytest.mark.parametrize(("target", "stills"), [("musubi", 1), ("folder", None)])
def test_a_refreshed_backup_loses_the_files_that_its_rows_no_longer_name(studio, tmp_path, target, stills):
    studio.target = target
    build(studio, stills=stills)
    copy_over(studio.out, backup := tmp_path / "backup")
    studio.take_down("--source", "a.mp4")
    copy_over(studio.out, backup)

    assert "is complete" in studio.take_down(backup, "--source", "a.mp4")
    assert takes_below(backup) == {2, 3}


def test_files_that_nothing_explains_stay_and_keep_it_incomplete(studio):
    build(studio)
    whole = (tar := studio.dataset / "shards/part-00000.base.tar").read_bytes()
    (foreign := studio.export / "videos/0123456789abcdef.mp4").touch()

    assert foreign.stem in studio.take_down("--source", "a.mp4")
    assert (read_verdicts(studio), foreign.exists()) == ([(False, {"unexplained": 1})], True)
    assert "is complete" in studio.take_down("--source", "a.mp4", "--checked")
    tar.write_bytes(whole)
    assert f"{tar.name} is larger than recorded" in studio.take_down("--source", "a.mp4", "--checked")
    assert read_verdicts(studio) == [(False, {"unexplained": 1})]


def test_a_second_cut_is_incomplete_until_its_origin_is_clean(studio, tmp_path):
    build(studio)
    old, studio.out = studio.out, tmp_path / "new"
    studio.put("c", 4)
    studio.build(reuse=old)

    assert f"{old / 'dataset'}: build reused by" in studio.take_down("--source", "a.mp4")
    (receipt,) = (json.loads(each.read_text()) for each in studio.dataset.glob("takedowns/*"))
    assert (receipt["complete"], receipt["origins"], takes_below(old)) == (False, [f"{old}/dataset"], {0, 1, 2, 3})

    studio.take_down(old, "--source", "a.mp4")
    assert (read_verdicts(studio), takes_below(old)) == ([(True, {})], {2, 3})
    assert "is complete" in studio.take_down("--source", "c.mp4")


def test_what_was_made_from_a_deleted_origin_is_named(studio, tmp_path):
    build(studio)
    studio.export_to(clips := tmp_path / "clips")
    studio.run("shards repack", "--out", packed := tmp_path / "packed")
    old, studio.out = studio.out, tmp_path / "new cut"
    studio.build(reuse=old)
    shutil.rmtree(old)

    told = studio.take_down("--source", "a.mp4")
    _, command, dataset, *options = shlex.split(told.partition("run: ")[2].partition("\n")[0])
    assert studio.run(command, *options, dataset=dataset)[0] == 0
    assert "2 folders not cleaned" in studio.take_down("--source", "a.mp4")
    assert f"{clips}: its dataset no longer exists" in studio.take_down(packed, "--source", "a.mp4")
    shutil.rmtree(clips)
    studio.run(command, *options)
    assert "is complete" in studio.take_down("--source", "a.mp4")
    assert takes_below(packed) == {2, 3}


def test_an_export_does_not_follow_the_earlier_takedown_of_a_copy(studio, tmp_path):
    build(studio)
    studio.export_to(clips := tmp_path / "clips")
    copy_over(studio.out, copy := tmp_path / "copy")
    studio.run("takedown", "--source", "b.mp4", dataset=copy)

    for named, takes in (([], {0, 1, 2, 3}), ([studio.out], {2, 3})):
        assert "is complete" in studio.take_down(*named, "--source", "a.mp4", dataset=copy)
        assert takes_below(clips) == takes
    studio.export_to(clips)


@pytest.mark.parametrize(("choice", "left"), [(0, {2, 3, 4}), (1, {0, 1, 2, 3})])
def test_a_path_that_is_also_the_key_of_another_video_is_refused_with_choices(
    studio, tmp_path, monkeypatch, choice, left
):
    build(studio)
    (studio.footage / "a.mp4").unlink()
    studio.build()
    studio.put("a", 4)
    studio.build()
    monkeypatch.chdir(tmp_path)

    code, told = studio.run("takedown", "--source", "talks/a.mp4")

    assert (code, studio.stored()) == (2, {0, 1, 2, 3, 4})
    for _ in range(2):
        studio.take_down("--source", told.strip().partition("more of ")[2].split(", ")[choice])
        assert studio.stored() == left


def test_a_key_that_two_lists_give_to_different_videos_is_refused(studio):
    for take, month in enumerate(("jan", "feb")):
        studio.put(month, take)
        studio.write_list("path,source_key", f"{month}.mp4,first", name=f"{month}.csv")
        studio.build()
    assert "feb/first, jan/first" in studio.run("takedown", "--source", "first")[1]
    studio.take_down("--source", "jan/first")
    assert studio.stored() == {1}


@pytest.mark.parametrize(
    ("asked", "listed", "withheld"), [("anna", "anna", True), (None, "ANNA", True), ("jan/anna", "anna", False)]
)
def test_a_removed_name_is_withheld_from_a_later_list(studio, capsys, asked, listed, withheld):
    studio.write_list("path,person", "a.mp4,anna", "b.mp4,ben", name="jan.csv")
    build(studio)
    studio.take_down("--person", asked or studio.trained("person")[0][2])
    studio.put("c", 4)
    studio.write_list("path,person", f"c.mp4,{listed}", name="feb.csv")

    studio.build(quiet=False)

    assert (f"c.mp4 ({listed}): withheld" in capsys.readouterr().err, 4 not in studio.stored()) == (withheld, withheld)
    studio.write_list("path,person", "c.mp4,anna 2", name="feb.csv")
    studio.build()
    assert studio.stored() == {2, 3, 4}


@pytest.mark.parametrize("names", [("jan", "feb"), ("clips", "clips")])
def test_joined_builds_pass_on_their_decisions_and_takedowns(studio, tmp_path, names):
    builds = [Studio(studio.footage / str(at), tmp_path / f"out{at}", name) for at, name in enumerate(names)]
    for each, first, (kept, removed) in zip(builds, (0, 4), ("ab", "ba"), strict=True):
        each.put(kept, first, first + 1)
        each.put(removed, first + 2)
        each.build()
        each.decide("drop", first)
        each.decide("caption", first + 1, f"take {first + 1}")
        each.take_down("--source", f"{removed}.mp4")

    studio.build(reuse=[each.out for each in builds])

    assert studio.exported() == studio.trained() == [(1, "take 1"), (5, "take 5")]
    builds[1].take_down("--source", "b.mp4")
    assert studio.stored() == {0, 1}


def test_builds_with_different_triggers_are_joined_only_with_a_choice(studio, tmp_path):
    for word in "xy":
        build(studio, out=tmp_path / word, trigger=word)
    with pytest.raises(UserError, match="different values of --trigger"):
        studio.build(reuse=[tmp_path / "x", tmp_path / "y"])
    code, told = studio.run(
        "build", "--out", studio.out, "--reuse", tmp_path / "x", "--reuse", tmp_path / "y", dataset=studio.footage
    )
    assert (code, "different values of --trigger" in told) == (2, True)


@pytest.mark.parametrize(
    ("command", "option"),
    [("shards repack", "--where"), ("export-clips", "--where"), ("measure", "--table"), ("captions", "--table")],
)
def test_a_second_condition_or_table_is_refused_and_not_used_in_place_of_the_first(studio, command, option):
    required = {"shards repack": ["--out", "packed"], "export-clips": ["--for", "musubi"]}.get(command, [])
    code, told = studio.run(command, *required, option, "first", option, "second")
    assert (code, f"{option} was passed 2 times" in told) == (2, True)


def test_arguments_without_an_effect_get_a_note(studio, capsys):
    build(studio, settings={"character.max_contested_run": 7, "flow.scale": 0.5}, quiet=False)
    notes = [line.split()[1] for line in capsys.readouterr().err.splitlines() if "no effect" in line]
    assert notes == ["character.max_contested_run", "flow.scale"]
    idle = "character.max_contested_run"
    code, told = studio.run("what-if", "--set", f"{idle}=4", f"--set={idle}=5", "--hours=2", "--hours", 1)
    notes = [line.removeprefix("note: ") for line in told.splitlines() if "no effect" in line or "2 times" in line]
    assert [" ".join(note.split()[:2]) for note in notes] == ["--hours was", f"--set {idle}", f"{idle} has"]
    assert code == 0


def test_the_other_excerpt_of_a_long_video_stays_in_the_build_its_backup_and_its_export(studio, tmp_path):
    studio.put("long", 0, 1)
    studio.put("a", 0)
    studio.put("b", 1)
    studio.build()
    assert [take for take, _ in studio.exported()] == [0, 1]
    copy_over(studio.out, backup := tmp_path / "backup")

    assert "long.mp4 (copy)" in studio.take_down("--source", "a.mp4")
    assert "is complete" in studio.take_down(backup)
    studio.build()

    assert [source for *_, source in studio.trained("source_key")] == ["b.mp4"]
    assert [take for take, _ in studio.exported()] == [1]
    assert takes_below(studio.out) == takes_below(backup) == {1}
