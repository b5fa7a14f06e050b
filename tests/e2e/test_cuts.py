"""A reviewer's cuts, from the decision to a takedown. Each frame of the footage shows its number as a grey level."""

import shutil

import cv2
import numpy as np
import pytest

from faceloom.audit.what_if import what_if_of
from faceloom.curation.ledger import read_ledger
from faceloom.curation.run import Runner
from faceloom.review.export_update import update_export
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import ReviewDecision, read_decisions
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S, get_face_span, read_sample_spans
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.decisions.trims import read_trims
from faceloom.shards.side_tables.captions import Caption, read_captions, write_captions
from faceloom.shards.side_tables.people import read_people
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests import fetched
from tests.e2e.command import BARE
from tests.e2e.takedown_traces import sets
from tests.shards.decided import decide, saved, undo
from tests.stored_data.content import done, taken_down

pytestmark = pytest.mark.e2e

CHEAP = (
    *BARE,
    *sets("run.face.workers=1", "run.flow.workers=1", "overlays.find=false", "motion.min_head_range_deg=0.1"),
    *sets("edits.replays=false"),  # her last second runs backwards
)


def write_footage(folder):
    folder.mkdir()
    woman = np.stack(fetched.frames("demo/woman.mp4"))[[*range(240, 350), *range(348, 328, -1)]]
    small = np.stack(
        [cv2.resize(frame, (128, 128 * frame.shape[0] // frame.shape[1] // 2 * 2)) for frame in woman[:56]]
    )
    woman[:, :16, :16] = 20 + 1.75 * np.arange(130)[:, None, None, None]
    for name, frames in {"a": woman, "small": small}.items():
        (folder / f"{name}.mp4").write_bytes(encode_sample(frames, 18, None, SampleVideoConfig(preset="ultrafast")))
    return woman.shape[2], woman.shape[1]


def list_exported(out):
    """The samples that have a video in the export, in the order of the footage, with their prompts."""
    rows = read_sample_spans(out / "dataset").sort_by([("source_key", "ascending"), ("t0_s", "ascending")]).to_pylist()
    videos = ((row, out / "export/videos" / f"{row['clip_id']}.mp4") for row in rows)
    return [
        row | {"video": path, "text": path.with_suffix(".txt").read_text()} for row, path in videos if path.exists()
    ]


def read_start(row):
    """The second of the source at which the video begins, and its frames."""
    video = cv2.VideoCapture(str(row["video"]))
    return (video.read()[1][:3, :3].mean() - 20) / 1.75 / 18, video.get(cv2.CAP_PROP_FRAME_COUNT)


def test_cuts_are_made_resumed_inherited_undone_and_taken_down(tmp_path, run, monkeypatch):
    footage, out, other = (tmp_path / name for name in ("footage", "out", "other"))
    (width, height), dataset = write_footage(footage), out / "dataset"
    build = ("build", footage, "--for", "musubi", *CHEAP)
    done(run(*build, "--out", out, "--frames", 41, "--size", "256x256"))
    first, *_, last = list_exported(out)
    assert last["source_key"] == "a.mp4"
    write_captions(dataset, 0, read_captions(dataset, 0) | {last["clip_id"]: Caption("from a table", "table")})
    decide(dataset, "caption", "a.mp4", first["t0_s"], text="my words")
    update_export(dataset, out / "export")
    first["video"].with_suffix(".txt").write_text("typed into the file")
    before = [(row["t0_s"], row["text"], row["video"].read_bytes()) for row in list_exported(out)]
    people = set(read_people(dataset)["person"].to_pylist())

    (tmp_path / "marks.csv").write_text(f"clip_id,stars\n{first['clip_id']},5\n")
    done(run("measure", dataset, "--table", tmp_path / "marks.csv"))

    def cut(row, t0_s, **more):
        place = get_face_span(row | {"t0_s": t0_s, "t1_s": t0_s + 41 / 16})
        return saved(dataset, ReviewDecision(action="cut", of="clip", places=(place,), **more))

    drop, side = decide(dataset, "drop", "a.mp4", last["t0_s"]), 0.9 * min(width, height)
    moved = cut(last, 4.0, others=drop.places, crop=(0, 0, side / width, side / height))
    rescued = cut(first | {"source_key": "small.mp4", "face": None}, 0.25)
    nobody = cut(first | {"face": (0, 0, 0.05, 0.05)}, 1.0)

    shutil.move(footage, tmp_path / "away")
    assert "was postponed" in update_export(dataset, out / "export")[-2]
    assert not read_replaced(dataset)
    shutil.move(tmp_path / "away", footage)
    with monkeypatch.context() as patch:
        patch.setattr(Runner, "engine", lambda _: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            update_export(dataset, out / "export")
    *_, refused, outdated, uncaptioned = update_export(dataset, out / "export")
    assert "measures/marks was joined before" in outdated
    assert "may have captions for 2 new samples" in uncaptioned
    assert "a.mp4 at 1.0 s cannot be applied" in refused

    *staying, own, small = list_exported(out)
    assert [(row["t0_s"], row["text"], row["video"].read_bytes()) for row in staying] == before[:-1]
    assert (*read_start(own), own["text"]) == (pytest.approx(4.0, abs=0.15), 41, "from a table")
    cuts = read_trims(dataset, read_decisions(dataset))
    assert (cuts.samples, [*cuts.refused]) == ({own["clip_id"]: moved.id, small["clip_id"]: rescued.id}, [nobody.id])
    assert set(read_people(dataset)["person"].to_pylist()) == people
    assert "a reviewer" in done(run("explain", dataset, small["clip_id"]))
    again = what_if_of(dataset)
    assert again.now.outcome.tolist() == again.before.outcome.tolist()
    done(run(*build, "--out", out))
    done(run("verify", dataset))
    assert len(DatasetRecord.load(dataset).revisions) == 1

    undo(dataset, drop)  # with 45 frames, the first clip reaches into the dropped time, and would be dropped too
    assert "made 2 cuts" in done(run(*build, "--out", other, "--reuse", out, "--frames", 45, "--size", "192x192"))
    inherited = list_exported(other)
    assert inherited[0]["t1_s"] > last["t0_s"] + OVERLAP_TOLERANCE_S
    assert (*read_start(inherited[-2]), inherited[0]["text"]) == (pytest.approx(4.0, abs=0.15), 45, "my words")

    undo(dataset, moved)
    assert "undid 1 cut" in done(run("build", footage, "--out", out, *CHEAP))
    assert [(row["t0_s"], row["text"], row["video"].read_bytes()) for row in list_exported(out)[:-1]] == before

    taken_down(run("takedown", out, "--track", first["clip_id"], "--reason", "asked"))
    assert "a.mp4" not in (dataset / "decisions.jsonl").read_text()
    cut(first, 1.0)
    update_export(dataset, out / "export")
    assert "a.mp4" not in read_ledger(dataset)["source_key"].to_pylist()
