"""A takedown knows footage by its content, reaches what was made from it, and says what it has missed."""

import shutil
import zipfile

import numpy as np
import pytest
from PIL import Image

from faceloom.curation.additions import additions
from faceloom.curation.manifest.clips import Clip, open_manifest, record_batches, write_batches
from faceloom.evaluation.held_out.inputs import write_inputs
from faceloom.shards.dataset import NEXT_RECORD_NAME, DatasetRecord
from faceloom.shards.side_tables.receipts import read_receipts, write_receipt
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests.demo_man import CLOSE_UP, man
from tests.duplicates.copied_videos import tell_apart
from tests.histories.build_state import read_verdicts
from tests.histories.studio import Studio, film, takes_below


def forget_content(studio):
    """Make the receipts what a released version wrote."""
    for receipt in read_receipts(studio.dataset):
        keys = tuple(key for key in receipt.keys if not key.startswith(("content", "size")))
        write_receipt(studio.dataset, receipt.model_copy(update={"keys": keys, "complete": None}))


@pytest.fixture
def built(studio):
    studio.put("a", 0, 1)
    studio.put("b", 2, 3)
    studio.build()
    return studio


@pytest.fixture
def other(tmp_path):
    (tmp_path / "other").mkdir()
    other = Studio(tmp_path / "other")
    other.put("c", 4, 5)
    return other


@pytest.mark.parametrize("shape", ["renamed", "span", "archive", "released"])
def test_copied_receipts_stop_the_same_file(built, other, shape):
    built.take_down("--source", "a.mp4")
    if shape == "archive":
        with zipfile.ZipFile(other.footage / "all.zip", "w", zipfile.ZIP_DEFLATED) as archive:
            archive.writestr("x.mp4", film(0, 1))
    else:
        other.put("x", 0, 1)
    if shape == "span":
        other.write_list("path,id,start,end", "x.mp4,one,0,5", "c.mp4,two,,")
    if shape == "released":
        forget_content(built)
        other.write_list("path", f"{built.footage}/a.mp4", "c.mp4", name="more.csv")
    shutil.copytree(built.dataset / "takedowns", other.dataset / "takedowns")

    other.build()

    assert other.stored() == {4, 5}


def test_they_stop_it_in_any_manifest(built, other, tmp_path):
    built.take_down("--source", "a.mp4")
    shutil.copytree(built.dataset / "takedowns", other.dataset / "takedowns")
    other.put("x", 0, 1)
    (other.footage / "y.mp4").write_bytes(film(0, 1)[:-1] + b"?")  # the same size
    clips = [Clip("set", name, str(other.footage / f"{name}.mp4")) for name in "cxy"]
    write_batches(record_batches(clips), tmp_path / "clips.parquet")

    added = additions(open_manifest(tmp_path / "clips.parquet"), None, other.dataset, None)

    assert ([clip.source_key for clip in next(added.blocks(9))], added.num_taken_down) == (["c", "y"], 1)


@pytest.mark.parametrize("when", ["together", "later", "released"])
def test_another_dataset_loses_the_file_under_its_own_name(built, other, when):
    other.put("x", 0, 1)
    other.build()

    built.take_down(*[other.out] * (when == "together"), "--source", "a.mp4")
    if when == "released":
        forget_content(built)
    if when != "together":
        built.take_down(other.out)

    assert (built.stored(), other.stored()) == ({2, 3}, {4, 5})


def test_a_part_of_a_file_is_not_guessed_under_another_name(studio, other):
    studio.put("a", 0, 1)
    studio.write_list("path,person,start,end", "a.mp4,anna,0,4.2")
    studio.build()
    other.put("x", 0, 1)
    other.build()
    tell_apart(other.dataset)  # Otherwise the signatures would show which part it is.

    told = studio.take_down(other.out, "--person", "anna")

    assert "a part of x.mp4 was taken down under another name" in told
    assert "is incomplete" in told
    assert (studio.stored(), other.stored()) == (set(), {0, 1, 4, 5})


def test_a_track_that_shows_a_removed_part_goes_under_any_name(studio, other):
    studio.put("a", 0, 1)
    studio.write_list("path,person,start,end", "a.mp4,anna,0,4.2")
    studio.build()
    other.put("x", 0, 1)
    other.build()

    told = studio.take_down(other.out, "--person", "anna")

    assert "is complete" in told
    assert (studio.stored(), other.stored()) == (set(), {4, 5})


def test_a_takedown_reaches_all_that_was_made_and_the_receipt_says_so(built, tmp_path):
    made = tmp_path / "made"
    made.mkdir()
    built.run("shards repack", "--out", made / "training", "--hold-out-people", 0.5)
    built.export_to(made / "clips")
    built.build(out=made / "again", reuse=built.out)
    built.run("shards repack", "--out", made / "of again", dataset=made / "again")
    names = ["again/dataset", "again/export", "clips", "of again", "training", "training-held-out"]

    told = built.take_down("--source", "a.mp4", "--no-everywhere")

    assert [name for name in names if f"  {made / name}: " not in told] == []
    assert (takes_below(made), read_verdicts(built)) == ({0, 1, 2, 3}, [(False, {"derivatives": 6})])

    (moved := tmp_path / "moved").mkdir()
    built.out, made = built.out.rename(moved / "out"), made.rename(moved / "made")
    built.take_down("--source", "a.mp4")

    assert (takes_below(moved), read_verdicts(built)) == ({2, 3}, [(True, {})])
    assert takes_below(made / "clips") == takes_below(made / "of again") == {2, 3}
    assert "nothing to do" in built.take_down("--source", "a.mp4")


def test_a_named_repack_takes_its_held_out_half_along(built, tmp_path):
    built.run("shards repack", "--out", tmp_path / "training", "--hold-out-people", 0.5)
    source = "a.mp4" if 0 in takes_below(tmp_path / "training-held-out") else "b.mp4"

    built.take_down(tmp_path / "training", "--source", source, "--no-everywhere")

    assert takes_below(tmp_path / "training-held-out") == set()


@pytest.mark.parametrize(("label", "at_once"), [("person", True), ("licence", False)])
def test_a_repack_loses_the_clips_whose_label_was_corrected_since(studio, tmp_path, label, at_once):
    studio.put("a", 0, 1)
    studio.put("b", 2, 3)
    for name in ("wrong", "right"):
        studio.write_list(f"path,{label}", f"a.mp4,{name}", "b.mp4,other")
        studio.build()
        studio.run("shards repack", "--out", tmp_path / name)

    if not at_once:
        studio.take_down(f"--{label}", "right", "--no-everywhere")
    studio.take_down(f"--{label}", "right")

    assert takes_below(tmp_path / "wrong") == {2, 3}


def test_what_has_taken_the_place_of_a_derivative_is_left_alone(built, other, tmp_path):
    other.put("a", 6, 7)
    other.build()
    for studio in (built, other):
        (tmp_path / "made").mkdir()
        studio.run("shards repack", "--out", tmp_path / "made/packed")
        studio.export_to(tmp_path / "made/clips")
        if studio is built:
            (tmp_path / "made").rename(moved := tmp_path / "moved")

    assert built.take_down("--source", "a.mp4").count("it is no longer there") == 2
    assert "add the dataset that it was made from" in built.run("takedown", tmp_path / "made/clips")[1]
    assert takes_below(tmp_path / "made/clips") == takes_below(tmp_path / "made/packed") == {4, 5, 6, 7}

    assert built.take_down(moved / "packed", moved / "clips").count("it is no longer there") == 1
    built.run("verify", "--forget", "derivatives")
    built.take_down()
    assert (takes_below(moved), read_verdicts(built)) == ({2, 3}, [(True, {})])
    assert "2 folders not cleaned" in built.take_down("--source", "b.mp4", "--plan", "--no-everywhere")


def test_an_older_backup_does_not_empty_the_exports_of_the_dataset(built, tmp_path):
    built.export_to(clips := tmp_path / "clips")
    backup = shutil.copytree(built.dataset, tmp_path / "backup")
    built.put("c", 4, 5)
    built.build()
    built.export_to(clips)

    away = built.out.rename(tmp_path / "away")
    assert "clips that are unknown to" in built.take_down("--source", "a.mp4", dataset=backup)
    assert takes_below(clips) == {0, 1, 2, 3, 4, 5}
    away.rename(built.out)
    assert "is complete" in built.take_down(built.out, dataset=backup)
    assert takes_below(clips) == {2, 3, 4, 5}


def test_a_copy_reaches_the_recorded_exports_of_its_original_only_once_that_is_gone(built, tmp_path):
    built.export_to(clips := tmp_path / "clips")
    backup = shutil.copytree(built.dataset, tmp_path / "backup")
    built.take_down("--source", "a.mp4", dataset=backup)
    assert takes_below(clips) == built.stored() == {0, 1, 2, 3}
    shutil.rmtree(built.out)
    built.take_down("--source", "a.mp4", dataset=backup)
    assert takes_below(clips) == {2, 3}


def test_a_restored_dataset_still_cleans_its_own_export(built, tmp_path):
    backup = shutil.copytree(built.dataset, tmp_path / "backup")
    built.put("c", 4, 5)
    built.build()
    shutil.rmtree(built.dataset)
    backup.rename(built.dataset)

    built.take_down("--source", "a.mp4")

    assert built.stored() == {2, 3}


def test_a_dataset_that_cannot_be_written_is_still_repacked_and_exported(built, tmp_path):
    (built.dataset / "derivatives").touch()  # unlike permissions, this also stops root

    code, told = built.run("shards repack", "--out", tmp_path / "packed")
    built.export_to(tmp_path / "clips")

    assert (code, "a takedown will find it only if" in " ".join(told.split())) == (0, True)
    assert takes_below(tmp_path / "packed") == takes_below(tmp_path / "clips") == {0, 1, 2, 3}


def test_failed_downloads_and_unread_photos_are_named_and_remembered(built, capsys):
    (built.footage / "broken.mp4").write_bytes(film(4, 5)[:5000])
    Image.fromarray(man()[0][0]).save(built.footage / "portrait.jpg")
    built.build()
    person = built.trained("person")[0][2]

    told = built.take_down("--person", person)

    assert "not searched for in the footage of broken.mp4 that failed" in told
    assert f"not searched for in 1 photo in {built.footage}" in told
    assert read_verdicts(built) == [(False, {"unsearched": 2})]

    built.put("broken", 4, 5)
    built.build(quiet=False)
    assert "broken.mp4: this video could not be searched when a person" in " ".join(
        "".join(capsys.readouterr()).split()
    )
    assert "broken.mp4 could not be searched when" in built.take_down("--person", person)
    assert read_verdicts(built) == [(False, {"unsearched": 2})]

    built.take_down("--person", person, "--checked")
    assert "is complete" in built.take_down("--person", person)
    assert read_verdicts(built) == [(True, {})]


def test_taking_the_unsearched_source_down_completes_the_first_receipt(built):
    (built.footage / "short.mp4").write_bytes(
        encode_sample(man()[0][:14, *CLOSE_UP].copy(), 14, None, SampleVideoConfig())
    )
    built.build()
    told = built.take_down("--person", person := built.trained("person")[0][2])
    assert "footage of short.mp4 that was rejected before any face was compared" in told

    told = built.take_down("--person", person, "--source", "short.mp4")
    assert "were not searched" not in told, "no copy of one second could be recognised, even with a tracked face"
    assert "before any face was compared" not in told

    assert read_verdicts(built) == [(True, {})] * 2


@pytest.mark.parametrize("at_once", [True, False])
def test_a_second_cut_loses_the_track_and_not_the_one_that_has_its_id(studio, tmp_path, at_once):
    """Take 2 is too short for the first build. In the second cut, it is the clip's first track."""
    frames, shots = man()[0][::2, *CLOSE_UP], []
    for take, length in ((2, 45), (0, 75), (4, 110)):
        shot = np.concatenate([frames, frames[::-1]])[:length]
        shot[:, 36:60, :20] = 40 + 20 * take
        shots += [shot, np.full_like(shot[:14], 128)]
    video = encode_sample(np.concatenate(shots), 14, None, SampleVideoConfig(crf=0, preset="ultrafast"))
    (studio.footage / "a.mp4").write_bytes(video)
    studio.write_list("path,start,end", "a.mp4,0,10.4", "a.mp4,10.6,18")
    studio.build()
    again = {"out": (cut := tmp_path / "cut"), "reuse": studio.out, "frames": 33}
    studio.build(**again)
    track = studio.trained("track")[0][2]
    assert (2, "plain", track) in studio.trained("track", dataset=cut / "dataset")

    studio.take_down("--track", track, *["--no-everywhere"] * (not at_once))
    studio.take_down("--track", track)
    studio.build(**again)

    assert takes_below(cut) == {take for take, _ in studio.trained(dataset=cut / "dataset")} == {2, 4}


def test_further_footage_of_the_person_in_a_second_cut_keeps_it_incomplete(built, tmp_path):
    built.put("c", 4, 5)
    built.build(out=tmp_path / "cut", reuse=built.out)
    built.take_down("--person", built.trained("person")[0][2], "--no-everywhere")

    assert "incomplete: 1 doubtful track" in built.take_down()
    assert "is incomplete" in built.take_down("--no-everywhere")
    assert takes_below(tmp_path / "cut/export/videos") == {2, 3}


def test_what_went_only_from_a_repack_stays_in_its_original(built, tmp_path):
    built.run("shards repack", "--out", packed := tmp_path / "packed")
    built.run("takedown", "--source", "b.mp4", dataset=packed)
    built.take_down("--source", "a.mp4", "--no-everywhere")

    built.take_down()

    assert (built.stored(), takes_below(packed)) == ({2, 3}, set())


def test_a_repack_of_one_person_does_not_take_the_others_of_their_video_along(studio, tmp_path):
    studio.put("a", 0, 1)
    studio.write_list("path,person,start,end", "a.mp4,anna,0,4.2", "a.mp4,ben,4.2,8.4")
    studio.build()
    studio.run("shards repack", "--out", packed := tmp_path / "packed", "--where", "t0_s < 4")
    assert studio.run("takedown", "--person", "anna", dataset=packed)[0] == 0

    studio.take_down("--person", "anna")

    assert (studio.stored(), takes_below(packed)) == ({1}, set())


def test_a_damaged_repack_does_not_keep_the_footage_in_the_export(built, tmp_path):
    built.run("shards repack", "--out", tmp_path / "packed")
    shutil.rmtree(tmp_path / "packed/shards")

    code, told = built.run("takedown", "--source", "a.mp4")

    assert (code, "incomplete" in told, built.stored(), read_verdicts(built)) == (2, True, {2, 3}, [(False, {})])


def test_an_evaluation_and_a_condition_with_the_name_are_left_to_the_user(built, tmp_path):
    person = built.trained("person")[0][2]
    built.run("shards repack", "--out", tmp_path / "packed", "--where", f"person != '{person}'")
    write_inputs(built.out, tmp_path / "scores", 9)

    told = built.take_down("--person", person)

    assert "packed: its record contains the person's name" in told
    assert "scores: an evaluation has copied" in told
    assert read_verdicts(built) == [(False, {"derivatives": 2})]
    assert "2 folders not cleaned" in built.take_down()


def test_copied_receipts_let_other_footage_and_another_licence_in(built, other):
    built.take_down("--source", "a.mp4")
    built.take_down("--licence", "unknown")
    built.put("a", 6, 7)
    other.write_list("path,licence", *(f"{built.footage}/{name}.mp4,bought" for name in "ab"), name="more.csv")
    shutil.copytree(built.dataset / "takedowns", other.dataset / "takedowns")

    other.build()

    assert other.stored() == {2, 3, 6, 7}


def test_the_record_that_a_finished_growth_has_left_does_not_undo_a_takedown(built):
    built.put("c", 4)
    built.build()
    DatasetRecord.load(built.dataset).model_copy(update={"complete": False}).save(built.dataset, NEXT_RECORD_NAME)
    built.take_down("--source", "a.mp4")
    record = DatasetRecord.load(built.dataset)
    built.build()
    assert DatasetRecord.load(built.dataset) == record
