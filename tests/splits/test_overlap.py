"""Held-out footage and people stay out of training, in whichever dataset and under whichever name they return."""

import json
import shutil

import pytest

from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.training.left_out import LeftOutSamples
from faceloom.training.runs.split import refuse_validating_on_data
from tests.duplicates.copied_videos import CAMERA, OTHER, PROXY, built
from tests.shards.casts import Role, cast, in_file, scene
from tests.shards.decided import decide
from tests.splits.casts import film, make_job, read, show, skip_held_out


def list_trained(data, held_out=None, column="source_key"):
    skipped = LeftOutSamples.from_job(make_job(data, held_out)).data
    return [show(root, skipped, column) for root in data]


@pytest.mark.parametrize("is_repacked", [False, True])
def test_a_held_out_face_leaves_a_second_dataset_and_a_namesake_stays(tmp_path, is_repacked):
    january = film(tmp_path / "jan", a="anna", b="bo")
    other = february = film(tmp_path / "feb", a="cy", b="dee", c="anna", d="bo")
    if is_repacked:
        repack(february, other := tmp_path / "packed", 9)
    skipped = skip_held_out([january, other], 0.5)
    (trained,) = show(january, skipped)
    assert show(other, skipped) == {"a", "b", {"a": "c", "b": "d"}[trained]}


def test_faces_that_cannot_be_compared_are_refused(tmp_path):
    january = film(tmp_path / "jan", a="anna", b="bo")
    repack(film(tmp_path / "feb", c="anna"), tmp_path / "packed", 9)
    shutil.rmtree(tmp_path / "feb")
    with pytest.raises(UserError, match=r"packed may show .* cannot be compared.*--held-out"):
        skip_held_out([january, tmp_path / "packed"], 0.5)

    repack(january, half := tmp_path / "half", 9, hold_out_people=0.5)
    data = [half, tmp_path / "packed"]
    copy = tmp_path / "half-held-out-footage"
    with pytest.raises(UserError, match=f"packed may show .*faceloom shards repack {half}-held-out --out {copy}"):
        list_trained(data, tmp_path / "half-held-out")

    # The way out holds out the same samples, and no other dataset is needed for the halves themselves.
    repack(tmp_path / "half-held-out", copy, 9)
    assert read(copy) == read(tmp_path / "half-held-out")
    assert list_trained(data, copy) == [show(half, None), {"c"}]
    shutil.rmtree(january)
    assert list_trained([half], (tmp_path / "half-held-out").rename(tmp_path / "renamed")) == [show(half, None)]


@pytest.mark.parametrize("is_repacked", [False, True])
def test_a_held_out_file_is_not_trained_on_but_its_person_and_its_namesake_are(tmp_path, is_repacked):
    data = cast(tmp_path / "data", *(in_file(f"1:{name}", scene(name, Role("anna", samples=2))) for name in "abc"))
    held_out = cast(
        tmp_path / "test",
        in_file("1:a+2:dubbed", scene("renamed", Role("anna", samples=2))),
        in_file("1:other", scene("b", Role("anna", samples=2))),
    )
    if is_repacked:
        repack(held_out, tmp_path / "packed", 9)
        shutil.rmtree(held_out)
        held_out = tmp_path / "packed"
    assert list_trained([data], held_out) == [{"b", "c"}]
    assert "2 samples whose footage is in the held-out set" in LeftOutSamples.from_job(make_job([data], held_out)).note


def test_other_passages_and_people_of_a_held_out_video_are_trained_on(tmp_path):
    data = cast(tmp_path / "data", in_file("1:a", scene("a", Role("anna", samples=4), Role("bo", 0.5, lane=1))))
    held_out = cast(tmp_path / "test", in_file("1:a", scene("b", Role("anna", 2.0))))
    assert list_trained([data], held_out, "t0_s") == [{8.0, 12.0, 0.5}]


@pytest.mark.parametrize(("trained", "tested"), [(CAMERA, PROXY), (PROXY, CAMERA)])
def test_a_copy_of_a_held_out_video_is_not_trained_on_even_if_only_its_repack_is_left(tmp_path, trained, tested):
    repack(built(tmp_path / "test", tested), tmp_path / "packed", 9)
    shutil.rmtree(tmp_path / "test")
    assert list_trained([built(tmp_path / "data", trained, OTHER)], tmp_path / "packed") == [{"other.mp4"}]


def test_the_halves_of_one_video_lose_nothing_and_their_build_loses_the_held_out_end(tmp_path):
    root = cast(tmp_path / "set", in_file("1:a", scene("a", Role("anna", samples=10))))
    repack(root, tmp_path / "half", 9, hold_out_people=0.2)
    held_out = (tmp_path / "half-held-out").rename(tmp_path / "renamed")
    assert LeftOutSamples.from_job(make_job([tmp_path / "half"], held_out)).note is None
    assert read(root, LeftOutSamples.from_job(make_job([root], held_out)).data) == read(root) - read(held_out)


def test_training_on_nothing_but_held_out_footage_is_refused(tmp_path):
    data, held_out = (cast(tmp_path / name, in_file("1:a", scene(name, Role("anna")))) for name in ("data", "test"))
    with pytest.raises(UserError, match="nothing to train on but 1 sample whose footage is in the held-out set"):
        LeftOutSamples.from_job(make_job([data], held_out))
    with pytest.raises(UserError, match=r"is the same dataset as --data .*--hold-out-people"):
        refuse_validating_on_data(make_job([data], shutil.copytree(data, tmp_path / "copy")))
    refuse_validating_on_data(make_job([data], held_out))


def test_a_resumed_run_keeps_its_samples_and_refuses_new_validation_data_that_it_trains_on(tmp_path):
    data = cast(tmp_path / "data", *(in_file(f"1:{name}", scene(name, Role(name))) for name in "ab"))
    seen, also_seen, unseen = (
        cast(tmp_path / name, in_file(checksum, scene(name, Role("a"))))
        for name, checksum in (("seen", "1:a"), ("also", "1:b"), ("unseen", "1:c"))
    )
    # Releases trained on the shared footage, and the earliest ones stored no lists.
    (tmp_path / "run").mkdir()
    (tmp_path / "run/run.json").write_text(json.dumps({"config": {}, "deciding": {}, "held_out": str(seen)}))
    for held_out in (seen, unseen):
        assert LeftOutSamples.from_job(make_job([data], held_out, resume=True)).data == {}
    with pytest.raises(UserError, match="trains on some of this footage"):
        LeftOutSamples.from_job(make_job([data], also_seen, resume=True))


def test_several_datasets_are_trained_on_as_a_mix_reads_them(tmp_path):
    first = cast(tmp_path / "first", *(in_file(f"1:{name}", scene(name, Role(name))) for name in "ab"))
    second = cast(tmp_path / "second", *(in_file(f"1:{name}", scene(name.upper(), Role(name))) for name in "abc"))
    decide(first, "drop", "a")
    assert list_trained([first, second]) == [{"b"}, {"C"}]
    assert list_trained([second, second]) == [{"A", "B", "C"}] * 2
