"""Stills from the option to a takedown. Only the woman is in colour, so her pictures are known without a network."""

import json
import shutil
import sys
from unittest.mock import Mock

import cv2
import numpy as np
import pyarrow as pa
import pytest
import ray
from PIL import Image

from faceloom.review.export_update import update_export
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.shards.decisions.decisions import TAKEDOWN_DOUBT_RULE, ReviewDecision, append_decisions
from faceloom.shards.decisions.places import choose_anchor_spans, get_face_span
from faceloom.shards.decisions.stills import (
    get_still_span,
    get_stills_per_person,
    read_stills,
    resolve_still_decisions,
    write_stills,
)
from faceloom.shards.side_tables.people import read_people
from faceloom.stills import runner
from faceloom.stills.checks import StillChecker
from faceloom.stills.frames import StillCandidateFinder
from faceloom.stills.request import StillsRequest
from faceloom.stills.update import update_stills
from faceloom.storage.location import location
from faceloom.storage.outage import OutageError
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests import fetched
from tests.e2e.stills_build import CHEAP, decide, make_build, prompts, still_of
from tests.e2e.takedown_traces import holders, shows_her, traces
from tests.s3 import BUCKET
from tests.stored_data.content import done, taken_down

pytestmark = pytest.mark.e2e


@pytest.fixture
def out(once, tmp_path):
    return shutil.copytree(once("stills", make_build) / "out", tmp_path / "out")


@pytest.fixture
def build(once, out, run, monkeypatch):
    """Runs the build again. It fails if it starts Ray."""
    disconnect()  # the first build may have run in this process, and workers would not see what a test patches
    monkeypatch.delattr(ray, "init")
    footage = once("stills", make_build) / "footage"
    return lambda *more: done(run("build", footage, "--out", out, "--for", "musubi", *CHEAP, *more))


def rows_of(out, **values):
    return [row for row in read_stills(out / "dataset").to_pylist() if values.items() <= row.items()]


def test_photos_come_first_and_the_number_stays_until_another_is_given(out, build, run):
    photo, other, frame = (still_of(out, name) for name in ("her.jpg", "astronaut.png", ".mp4"))
    first = prompts(out)
    assert first.keys() == {each["still_id"] for each in (photo, other, frame)}
    assert first[photo["still_id"]] == "zxq, a woman at home"
    assert all(text.startswith("zxq, ") and "video" not in text for text in first.values())
    assert holders(out, lambda data: b"the photographer" in data) == set()
    x0, y0, x1, y1 = photo["crop"]
    upright = fetched.frames("demo/woman.mp4")[290][:, ::-1][y0:y1, x0:x1]
    assert cv2.PSNR(np.asarray(Image.open(out / "export/images" / photo["file"])), upright) > 35

    def written():
        return {path: path.stat().st_mtime_ns for path in (*out.glob("*/stills*"), *out.glob("export/images/*"))}

    before = written()
    # Her face in the photo of both is an unsure match, and so a third person.
    assert "stills: 2 photos and 1 video frame of 2 people; 2 people have fewer than 2" in (told := build())
    assert "1 photo rejected" in told
    assert "zxq is used for 2 different people" in told
    assert written() == before
    build("--stills", 1, "--person", photo["person"], "--trigger", "ohwx")
    assert prompts(out) == {photo["still_id"]: "ohwx, a woman at home"}
    assert "has enough stills" in done(run("explain", out, frame["still_id"]))
    assert "did not choose" in json.loads(done(run("explain", out, "astronaut.png", "--json")))["stills"][0]["left_out"]
    build("--stills", 3)
    assert prompts(out).keys() > {photo["still_id"], frame["still_id"]}


def test_the_export_follows_the_review_and_keeps_an_edited_prompt(out, build):
    photo, frame = still_of(out, "her.jpg"), still_of(out, ".mp4")
    (out / f"export/images/{frame['still_id']}.txt").write_text("by hand")
    first, people = prompts(out), read_people(out / "dataset")
    (face_track,) = (each for each in people.to_pylist() if each["lane_id"] == frame["lane_id"])
    hers = choose_anchor_spans(people.filter(people["person"].to_numpy() == frame["person"]))
    for of, places, left in (
        ("still", [get_still_span(frame)], 3),
        ("shot", [get_face_span(face_track)], 3),
        ("person", hers, 1),
    ):
        drop = decide(out, "drop", of, places=places)
        assert (len(prompts(out)), frame["still_id"] in prompts(out)) == (left, False)
        decide(out, "undo", undoes=drop)
        assert prompts(out) == first
    decide(out, "caption", "still", places=map(get_still_span, (photo, frame)), text="reviewed")
    assert prompts(out) == first | {photo["still_id"]: "zxq, reviewed"}


def test_a_dropped_frame_is_replaced_by_another_moment_of_the_same_pose(tmp_path, run):
    (footage := tmp_path / "footage").mkdir()
    frames = np.stack(fetched.frames("demo/woman.mp4"))[[*range(256, 268), *range(268, 256, -1)] * 4]
    (footage / "one pose.mp4").write_bytes(encode_sample(frames, 24, None, SampleVideoConfig()))
    done(run("build", footage, "--out", out := tmp_path / "out", "--for", "musubi", "--stills", 2, *CHEAP))
    (first,) = resolve_still_decisions(out / "dataset")

    drop = decide(out, "drop", "still", places=[get_still_span(first)])

    (second,) = (row for row in resolve_still_decisions(out / "dataset") if not row["left_out"])
    assert prompts(out).keys() == {second["still_id"]}
    assert abs(second["time_s"] - first["time_s"]) >= 1
    decide(out, "undo", undoes=drop)
    assert prompts(out).keys() == {first["still_id"]}


def test_a_reviewer_keeps_a_rejected_photo_without_the_other_person(out, build):
    first, (astronaut,) = prompts(out), (row for row in rows_of(out, source_key="pair.jpg") if row["face"][0] > 0.5)
    for _ in range(2):
        keep = decide(out, "keep", "still", places=[get_still_span(astronaut)])
        assert prompts(out).keys() == {*first, astronaut["still_id"]}
        assert still_of(out, "pair.jpg")["crop"][0] >= 280
        decide(out, "undo", undoes=keep)
        assert (prompts(out), len([*out.glob("dataset/stills/*")])) == (first, 3)


def test_a_still_that_has_come_together_with_its_like_is_replaced(out, build):
    table, (photo,) = read_stills(out / "dataset"), rows_of(out, source_key="her.jpg")
    twin = photo | {"still_id": "f" * 16, "time_s": 0.5}
    write_stills(out / "dataset", pa.Table.from_pylist([twin, *table.to_pylist()], table.schema))
    first = prompts(out)
    update_export(out / "dataset", out / "export")
    assert (prompts(out), rows_of(out)[0]["rule"]) == (first, "nearly_the_same")


def forget_stills(dataset):
    for picture in dataset.glob("stills/*"):
        picture.unlink()
    update_stills(dataset, StillsRequest(0), None)


@pytest.mark.parametrize("upgraded", [False, True])
def test_a_picture_that_raises_or_ends_the_process_is_one_failed_row(out, build, monkeypatch, upgraded):
    her, check, find = still_of(out, "her.jpg"), StillChecker.find_clear_region, StillCandidateFinder.find
    forget_stills(out / "dataset")
    (out / f"dataset/stills/{her['still_id']}.txt").write_text("xx")
    with monkeypatch.context() as patch:
        patch.setattr(
            StillChecker,
            "find_clear_region",
            lambda self, frame, *more: check(self, frame, *more) if frame.time_s else 1 / 0,
        )
        patch.setattr(
            StillCandidateFinder,
            "find",
            lambda self, face_tracks: int("") if "dim.mp4" in str(face_tracks) else find(self, face_tracks),
        )
        assert "--retry-failed" in update_stills(out / "dataset", StillsRequest(2), None).lines[-1]
    failed = {row["source_key"]: row["rule"] for row in rows_of(out, outcome="failed")}
    assert failed == {"her.jpg": "WorkerDied", "astronaut.png": "ZeroDivisionError", "dim.mp4": "ValueError"}
    update_stills(out / "dataset", StillsRequest(), None)
    assert {row["source_key"] for row in rows_of(out, outcome="failed")} == failed.keys()
    if upgraded:
        monkeypatch.setattr("faceloom.stills.update.identify_installation", lambda: "another")
    update_stills(out / "dataset", StillsRequest(retry_failed=not upgraded), None)
    assert not rows_of(out, outcome="failed")
    assert still_of(out, "her.jpg")["sha256"] == her["sha256"]


def test_outages_cost_no_still_of_people_who_share_a_task(out, build, monkeypatch):
    before = {row["still_id"]: row["sha256"] for row in rows_of(out, outcome="kept")}
    wanted, run_task = get_stills_per_person(read_stills(out / "dataset")), runner._run_task
    forget_stills(out / "dataset")

    def run_until_it_works(*arguments):
        for task in (b"first", b"second", b"third"):
            with monkeypatch.context() as patch:
                patch.setattr(runner, "_name_attempt", Mock(return_value=task))
                patch.setattr(runner, "read_source_frames", Mock(side_effect=OutageError))
                with pytest.raises(OutageError):
                    run_task(*arguments)
        return run_task(*arguments)

    monkeypatch.setattr(runner, "MIN_TASKS", 1)
    monkeypatch.setattr(runner, "_run_task", tasks := Mock(wraps=run_until_it_works))
    update_stills(out / "dataset", StillsRequest(wanted), None)
    assert {row["still_id"]: row["sha256"] for row in rows_of(out, outcome="kept")} == before
    assert tasks.call_count == 1


def test_stills_are_cut_exported_and_taken_down_on_s3(out, build, run, s3, tmp_path):
    her, other = still_of(out, "her.jpg"), still_of(out, "astronaut.png")
    for folder in ("dataset/stills", "export/images"):
        (out / folder / her["file"]).unlink()
    url = s3.put_folder(out, "out")
    update_export(location(f"{url}/dataset"), location(f"{url}/export"))
    cached = f"out/export/cache/images/{her['still_id']}_0640x0480_wan.safetensors"
    s3.client().put_object(Bucket=BUCKET, Key=cached, Body=s3.objects("out/export/images/")[her["file"]])
    taken_down(run("takedown", url, "--person", her["person"]))
    left = s3.get_folder("out", tmp_path / "left")
    assert (holders(left, shows_her), [*prompts(left)]) == (set(), [other["still_id"]])


def test_the_stills_of_a_doubtful_track_leave_the_export_with_a_takedown(out, run):
    photo, other, frame = (still_of(out, name) for name in ("her.jpg", "astronaut.png", ".mp4"))
    (face_track,) = (row for row in read_people(out / "dataset").to_pylist() if row["lane_id"] == frame["lane_id"])
    append_decisions(
        out / "dataset",
        [ReviewDecision(action="drop", of="shot", rule=TAKEDOWN_DOUBT_RULE, places=[get_face_span(face_track)])],
    )
    taken_down(run("takedown", out, "--person", other["person"]))
    assert prompts(out).keys() == {photo["still_id"]}


def test_a_takedown_leaves_nothing_of_people_without_clips(out, build, run, monkeypatch):
    photo, other, frame = (still_of(out, name) for name in ("her.jpg", "astronaut.png", ".mp4"))
    (out / f"export/images/{frame['still_id']}.txt").write_text("by her hand")
    decide(out, "drop", "still", places=[get_still_span(frame)])
    decide(out, "caption", "still", places=[get_still_span(other)], text="in orbit")
    (cache := out / "export/cache/images").mkdir(parents=True, exist_ok=True)
    shutil.copy(out / "export/images" / photo["file"], cache / f"{photo['still_id']}_0640x0480_wan.safetensors")
    hers = [row["still_id"] for row in resolve_still_decisions(out / "dataset") if row["person"] == photo["person"]]
    assert f"export/images/{photo['file']}" in holders(out, shows_her)

    decide(out, "keep", "still", places=map(get_still_span, rows_of(out, source_key="pair.jpg")))
    shutil.copy(out / "export/images" / photo["file"], out / f"dataset/stills/{'0' * 16}.jpg")  # of a killed run
    (out / "export/stills.parquet").unlink()
    own = [out / f"export/images/{'1' * 16}.{suffix}" for suffix in ("jpg", "txt")]
    for path in own:
        path.write_text("mine")

    with monkeypatch.context() as patch:
        patch.setattr("faceloom.takedown.takedown.remove_stray_stills", lambda _: sys.exit(1))
        assert run("takedown", out, "--person", photo["person"])[0]
    assert "4 stills removed" in taken_down(run("takedown", out, "--person", photo["person"]))
    for _ in range(2):
        assert holders(out, shows_her) == traces(out, [*hers, "her.jpg", "at home", "by her hand"]) == set()
        assert prompts(out) == {other["still_id"]: "zxq, in orbit", "1" * 16: "mine"}
        build("--stills", 5)
    taken_down(run("takedown", out, "--person", other["person"]))
    build()
    assert traces(out, [other["still_id"], "astronaut", "in orbit"]) == set()
    assert [*out.rglob("*.??g")] == own[:1]
    done(run("verify", out))


@pytest.mark.parametrize(
    ("options", "told"),
    [
        (("--stills", -1, "--for", "musubi"), "from 0 to 1000"),
        (("--stills", 5), "pass --for with one of"),
        (("--stills", 5, "--for", "nemo"), "pass --for with one of"),
        (("--stills", 5, "--for", "musubi", "--set", "people.find=false"), "needs people.find=true"),
    ],
)
def test_what_cannot_work_is_refused_before_anything_is_written(run, tmp_path, options, told):
    code, _, error = run("build", tmp_path, "--out", tmp_path / "out", *options)
    assert (code, told in error, [*tmp_path.iterdir()]) == (2, True, [])
