"""A build knows the runs of its repacks and their branches, and a run knows what its data was made from."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from faceloom.errors import UserError
from faceloom.evaluation.held_out.inputs import write_inputs
from tests.histories.runs import TRAINABLE, take_down, train_briefly
from tests.histories.studio import Studio, takes_below
from tests.training.overlaps import overlap_note

RUN, BRANCH, TWIG = Path("run"), Path("branch"), Path("twig")


@pytest.fixture
def talks(studio, tmp_path, monkeypatch):
    """Two people, in ``a.mp4`` and ``b.mp4``."""
    monkeypatch.chdir(tmp_path)
    studio.settings = TRAINABLE
    studio.put("a", 0, 1)
    studio.put("b", 2, 3)
    studio.write_list("path,licence", "a.mp4,CC0", "b.mp4,CC0")
    studio.build()
    yield studio
    shutil.rmtree(tmp_path)  # latents are large


@pytest.fixture
def later(tmp_path):
    """An independent build with the person of ``a.mp4``."""
    later = Studio(tmp_path / "later", name="february")
    later.settings = TRAINABLE
    later.put("c", 4, 5)
    later.build()
    return later


def repack(studio, out, source=None, of=None):
    """Not beside the build, where it would be found without a link."""
    (out := Path("packs", out)).parent.mkdir(exist_ok=True)
    where = ("--where", f"source_key = '{source}.mp4'") if source else ()
    code, told = studio.run("shards repack", "--out", out, *where, dataset=of)
    assert code == 0, told
    return out


def delete(studio, *folders):
    for folder in folders:
        shutil.rmtree(folder)
    assert studio.run("verify", "--forget", "derivatives")[0] == 0


def make_released(studio):
    """Releases wrote no lineage and no link to an original, and told only a run's own datasets."""
    for file in [*Path().rglob("derivatives/*.json")]:
        kind = json.loads(file.read_text())["kind"]
        if kind == "original" or (kind == "run" and file.absolute().is_relative_to(studio.dataset)):
            file.unlink()
    for file in Path().glob("*/lineage.parquet"):
        file.unlink()


def test_a_takedown_finds_runs_and_branches_when_all_between_is_gone(talks, later):
    whole = repack(talks, "whole")
    training, held = repack(talks, "a", "a", of=whole), repack(talks, "b", "b", of=whole)
    delete(talks, whole)
    train_briefly(RUN, training, held_out=held)
    write_inputs(held, Path("scores"), 1)
    delete(talks, "packs")
    train_briefly(BRANCH, later.out, parent=RUN)

    assert takes_below(RUN) == {2, 3}
    assert take_down(talks, "--source", "b.mp4") == ({"run"}, False)
    assert takes_below(RUN) == set()

    delete(talks, RUN, "scores")
    assert take_down(talks, "--source", "a.mp4") == ({"branch"}, True)
    train_briefly(TWIG, later.out, parent=BRANCH)
    assert take_down(talks, "--source", "a.mp4") == ({"branch", "twig"}, True)
    assert take_down(talks, "--source", "b.mp4") == (set(), True)


def test_a_project_moves_and_one_command_forgets_a_deleted_run(talks, later):
    train_briefly(RUN, repack(talks, "a", "a"))
    (moved := Path("moved")).mkdir()
    talks.out, run, _ = (folder.rename(moved / folder.name) for folder in (talks.out, RUN, Path("packs")))
    train_briefly(BRANCH, later.out, parent=run)
    delete(talks, run)

    assert take_down(talks, "--source", "b.mp4") == (set(), True)
    assert take_down(talks, "--source", "a.mp4") == ({"branch"}, True)


def test_a_run_is_named_to_a_build_that_could_not_record_it(talks, caplog):
    (blocked := talks.dataset / "derivatives").touch()  # unlike permissions, this also stops root
    told = train_briefly(RUN, repack(talks, "a", "a"))
    blocked.unlink()
    delete(talks, "packs")

    assert f"cannot record {RUN.absolute()}" in told + caplog.text
    assert take_down(talks, RUN, "--source", "b.mp4") == (set(), True)
    assert take_down(talks, "--source", "a.mp4") == ({"run"}, True)


@pytest.mark.parametrize("found_by", ["build", "repack", "name"])
def test_the_run_of_a_released_version_is_found_without_its_repacks(talks, found_by):
    train_briefly(RUN, repack(talks, "a", "a"), held_out=repack(talks, "b", "b"))
    make_released(talks)
    if found_by == "build":
        talks.build()
    elif found_by == "repack":
        assert "already exists" in talks.run("shards repack", "--out", "packs/a")[1]
    delete(talks, "packs")

    assert take_down(talks, *[RUN] * (found_by == "name"), "--source", "b.mp4") == ({"run"}, True)
    assert takes_below(RUN) == set()


def test_a_branch_says_that_an_earlier_run_was_trained_on_its_held_out_people(talks):
    train_briefly(RUN, whole := repack(talks, "whole"))
    train_briefly(BRANCH, training := repack(talks, "a", "a"), parent=RUN)
    delete(talks, whole, RUN)

    with pytest.raises(UserError, match=re.escape(f"the earlier run {RUN.absolute()} was trained on footage")):
        train_briefly(TWIG, training, held_out=repack(talks, "b", "b"), parent=BRANCH)
    assert not TWIG.exists()


def test_a_branch_may_validate_on_other_footage_of_a_person_whom_its_parent_has_seen(talks, later):
    train_briefly(RUN, other := repack(talks, "b", "b"), later.out)
    told = train_briefly(BRANCH, other, held_out=repack(talks, "a", "a"), parent=RUN)

    assert f"with the data of the earlier run {RUN.absolute()}," in told
    assert told.count(" shares ") == 1


def test_the_faces_of_another_build_are_compared_or_said_to_be_unknown(talks, later):
    same, other = repack(talks, "a", "a"), repack(talks, "b", "b")
    assert "similar face" in train_briefly(RUN, other, later.out, held_out=same)
    assert overlap_note([same, later.dataset], other) is None

    copied = repack(later, "c")
    shutil.rmtree(later.out)
    assert "could not be compared with those of packs/c;" in overlap_note([other, copied], same)
    assert f"the earlier run {RUN.absolute()} was not found" in train_briefly(BRANCH, other, held_out=same, parent=RUN)


def test_a_run_says_how_its_repack_is_outdated(talks):
    training = repack(talks, "a", "a", of=repack(talks, "whole"))
    talks.decide("drop", 2)
    talks.put("c", 4, 5)
    talks.write_list("path,licence", "a.mp4,CC0", "b.mp4,CC0", "c.mp4,CC0")
    talks.build()
    assert "2 samples were added" in (told := train_briefly("first", training))
    assert "out of date" not in told

    talks.decide("drop", 0)
    talks.write_list("path,licence", "a.mp4,CC BY", "b.mp4,CC0", "c.mp4,CC0")
    talks.build()
    changes = f"packs/a is out of date: in {talks.dataset}, 1 sample was dropped or replaced and 1 sample was given"
    for resume in (False, True):
        with pytest.raises(UserError, match=re.escape(changes)):
            train_briefly("second", training, resume=resume)
    assert changes in train_briefly("first", training, steps=2, resume=True)

    take_down_unseen(talks, "a.mp4")
    make_released(talks)
    assert "packs/a may be out of date: the build that it was repacked from was not found" in train_briefly(
        "third", training
    )
    with pytest.raises(UserError, match="2 samples that were taken down"):
        train_briefly("fourth", training.rename("beside the build"))


def take_down_unseen(studio, source):
    """Take a video down while the repacks are on a disk that is not mounted."""
    away = Path("packs").rename("away")
    studio.run("takedown", "--source", source)
    away.rename("packs")


def test_a_repack_that_missed_a_takedown_is_refused_until_it_is_cleaned(talks):
    whole, unaffected = repack(talks, "whole"), repack(talks, "b", "b")
    take_down_unseen(talks, "a.mp4")

    with pytest.raises(UserError, match="2 samples that were taken down") as refusal:
        train_briefly(RUN, whole)
    assert not RUN.exists()
    train_briefly(BRANCH, unaffected)

    dataset, *arguments = shlex.split(str(refusal.value).rpartition("run: faceloom takedown ")[2])
    assert talks.run("takedown", *arguments, dataset=dataset)[0] == 0
    assert takes_below(whole) == {2, 3}
    train_briefly(RUN, whole)


def test_a_damaged_lineage_stops_no_run_and_leaves_a_takedown_incomplete(talks):
    train_briefly(RUN, talks.out)
    (RUN / "lineage.parquet").write_text("damaged")

    assert "restore or delete it" in train_briefly(RUN, talks.out, held_out=talks.out, steps=2, resume=True)
    assert take_down(talks, "--source", "a.mp4") == ({"run"}, False)
    (RUN / "lineage.parquet").unlink()
    assert take_down(talks, "--source", "a.mp4") == ({"run"}, True)


def test_only_the_link_of_a_repack_has_the_path_of_its_build(talks):
    files = [file for file in repack(talks, "whole").rglob("*") if file.is_file()]
    assert {file.parent.name for file in files if b"out/dataset" in file.read_bytes()} == {"derivatives"}


def test_a_split_in_place_knows_what_its_parent_has_learned(talks):
    assert " shares " not in train_briefly(RUN, talks.out, hold_out_people=0.5)
    train_briefly(BRANCH, talks.out, parent=RUN, hold_out_people=0)
    with pytest.raises(UserError, match=re.escape(f"the earlier run {BRANCH.absolute()} was trained on footage")):
        train_briefly(TWIG, talks.out, parent=BRANCH, hold_out_people=0.5)
    train_briefly(TWIG, talks.out, parent=BRANCH, hold_out_people=0)
    assert " shares " not in train_briefly("inheriting", talks.out, parent=RUN)

    source = "a.mp4" if takes_below(RUN) == {0, 1} else "b.mp4"
    assert take_down(talks, "--source", source) == ({"run", "branch", "twig", "inheriting"}, True)
    assert takes_below(RUN) == takes_below(TWIG) == set()
