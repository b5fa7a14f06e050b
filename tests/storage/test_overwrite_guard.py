"""No command takes a file from its user; what commands made, those of the first release too, is made anew."""

import logging
import os
import re
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.batch.pairs import Row
from faceloom.animation.batch.runner import plan_batch
from faceloom.audit.sheets.layout import sheet_name
from faceloom.errors import UserError
from faceloom.runtime.logs import log_file
from faceloom.storage.overwrite_guard import begins_with, has_columns, refuse_foreign
from faceloom.training.run_folder import claim
from faceloom.video.config import SampleVideoConfig
from faceloom.video.mp4 import Mp4Writer, is_video
from faceloom.video.sample_video import encode_sample
from tests import videos
from tests.animation.exports import save_export
from tests.conftest import Run
from tests.curation.ledgers import decided, write_whole_dataset
from tests.s3 import BUCKET, PREFIX, Endpoint

NOTE = b"mine"
is_note = begins_with(b"ours")


def frames(width: int) -> list[np.ndarray]:
    return [np.full((480, width, 3), 40 * i, np.uint8) for i in range(3)]


def test_what_is_not_there_or_empty_or_ours_may_be_written(tmp_path: Path) -> None:
    out = tmp_path / "out"
    refuse_foreign(out, is_note)
    out.touch()
    refuse_foreign(out, is_note)
    out.write_bytes(b"ours, all of it")
    refuse_foreign(out, is_note)


def test_a_file_of_another_is_refused_by_its_name_and_the_option(tmp_path: Path) -> None:
    out, link = tmp_path / "out", tmp_path / "link"
    out.write_bytes(NOTE)
    link.symlink_to(out)
    for path in (out, link):
        with pytest.raises(UserError, match=f"^{re.escape(str(path))} exists .*; choose another --exclusions, or"):
            refuse_foreign(path, is_note, "exclusions")


def test_an_input_is_refused_whoever_made_it_and_however_it_is_spelt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = tmp_path / "given"
    given.write_bytes(b"ours")
    (tmp_path / "link").symlink_to(given)
    os.link(given, tmp_path / "hard")
    (tmp_path / "folder").mkdir()
    monkeypatch.chdir(tmp_path)
    for out in (given, Path("given"), tmp_path / "folder" / ".." / "given", tmp_path / "link", tmp_path / "hard"):
        with pytest.raises(UserError, match="is an input of this command"):
            refuse_foreign(out, is_note, inputs=[tmp_path / "absent", given])


def test_a_parquet_file_is_known_by_its_columns(tmp_path: Path) -> None:
    is_table = has_columns(lambda names: names == ["a"])
    pq.write_table(pa.table({"a": [1]}), tmp_path / "a")
    pq.write_table(pa.table({"b": [1]}), tmp_path / "b")
    (tmp_path / "c").write_bytes(b"PAR1 or not")
    assert [is_table(tmp_path / name) for name in "abc"] == [True, False, False]


def test_a_video_of_a_command_is_told_from_a_sample_and_from_those_of_others(tmp_path: Path) -> None:
    (tmp_path / "landmarks.mp4").write_bytes(encode_sample(frames(1440), 12, None, SampleVideoConfig()))
    (tmp_path / "sample.mp4").write_bytes(encode_sample(frames(720), 12, None, SampleVideoConfig()))
    videos.write(tmp_path / "phone.mp4", frames(1440), rate=12)
    (tmp_path / "notes.mp4").write_bytes(NOTE)
    assert [path.name for path in sorted(tmp_path.iterdir()) if is_video(path)] == ["landmarks.mp4"]


def test_a_video_with_sound_that_begins_before_it_is_whole_is_ours_too(tmp_path: Path) -> None:
    sound = iter([np.zeros((1, 4800), np.float32)])
    with Mp4Writer(str(tmp_path / "a.mp4"), 12, sound, crf=30, preset="ultrafast", faststart=True) as writer:
        writer.add(frames(720)[0])
    assert is_video(tmp_path / "a.mp4")


@pytest.fixture
def files(tmp_path: Path) -> Path:
    """A folder with a dataset, footage, and under every name that a command below would write to a file of the user's."""
    write_whole_dataset(tmp_path / "dataset", [[decided(0, yaw_p95_deg=10), decided(1, yaw_p95_deg=30)]])
    save_export(tmp_path / "model")
    (tmp_path / "talks").mkdir()
    (tmp_path / "talks" / "a.mp4").write_bytes(b"a video")
    (tmp_path / "pairs.csv").write_text("name,result,reference,driving\na,a.mp4,,\n")
    (tmp_path / "candidates.csv").write_text("video,driving\na.mp4,b.mp4\n")
    (tmp_path / "sheets").mkdir()
    clip = decided(0).clip
    sheet = f"sheets/{sheet_name(clip.source_key, clip.t0_s, clip.t1_s)}.png"
    for name in ("mine", "new.recompute.parquet", "summary.json", sheet):
        (tmp_path / name).write_bytes(NOTE)
    return tmp_path


PAIR = ("--portrait", "absent.png", "--driving", "absent.mp4")


@pytest.mark.parametrize(
    "command",
    [
        ("ingest", "folder", "--root", "talks", "--out", "mine"),
        ("ingest", "folder", "--root", "talks", "--out", "new", "--exclusions", "mine"),
        ("audit", "dataset", "--out", "mine"),
        ("apply", "dataset", "--out", "new", "--set", "motion.max_yaw_deg=25"),
        ("inspect", "dataset", "--out", "sheets"),
        ("landmarks", "render", "dataset", "0.mp4", "--out", "mine"),
        ("landmarks", "retarget", *PAIR, "--out", "mine"),
        ("animate", "--checkpoint", "model", *PAIR, "--out", "mine"),
        ("animate", "--checkpoint", "model", *PAIR, "--out", "new", "--side-by-side", "mine"),
        ("evaluate", "--pairs", "pairs.csv", "--out", "."),
        ("pairs", "candidates.csv", "--out", "mine"),
        ("export", "run/checkpoints/step-00000001", "--layout", "diffusers", "--out", "mine"),
    ],
    ids=" ".join,
)
@pytest.mark.usefixtures("task_file")
def test_no_command_writes_over_a_file_that_it_did_not_make(
    files: Path, run: Run, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    monkeypatch.chdir(files)
    before = {path: path.read_bytes() for path in files.rglob("*") if path.is_file()}
    code, _, error = run(*command)
    assert code == 2
    assert re.search(r"exists and was not written by this command|is not a folder; .*checkpoint", error)
    assert {path: path.read_bytes() for path in files.rglob("*") if path.is_file()} == before


def test_what_a_command_made_it_makes_anew(files: Path, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(files)
    for command in (
        ("ingest", "folder", "--root", "talks", "--out", "m.parquet", "--exclusions", "left_out.csv"),
        ("audit", "dataset", "--out", "audit.html"),
    ):
        assert [run(*command)[0] for _ in range(2)] == [0, 0]


def test_behind_a_url_it_is_the_same(run: Run, s3: Endpoint) -> None:
    s3.client().put_object(Bucket=BUCKET, Key=f"{PREFIX}/talks/a.mp4", Body=b"video")
    command = (
        "ingest",
        "folder",
        "--root",
        f"s3://footage/{PREFIX}/talks",
        "--out",
        f"s3://footage/{PREFIX}/m.parquet",
    )
    assert [run(*command)[0] for _ in range(2)] == [0, 0]
    s3.client().put_object(Bucket=BUCKET, Key=f"{PREFIX}/m.parquet", Body=NOTE)
    code, _, error = run(*command)
    assert (code, f"s3://footage/{PREFIX}/m.parquet exists and was not written by this command" in error) == (2, True)


def test_the_manifest_is_not_the_list_of_exclusions(files: Path, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(files)
    code, _, error = run("ingest", "folder", "--root", "talks", "--out", "new", "--exclusions", "talks/../new")
    assert (code, "cannot be both" in error) == (2, True)


def test_a_log_goes_on_in_a_log_and_in_no_other_file(tmp_path: Path) -> None:
    mine, log = tmp_path / "mine", tmp_path / "log.jsonl"
    mine.write_bytes(NOTE)
    with pytest.raises(UserError, match="choose another --log-file"), log_file(mine):
        pass
    for _ in range(2):
        with log_file(log):
            logging.getLogger("faceloom.test").warning("lost a worker")
    assert log.read_text().count("lost a worker") == 2
    with log_file(Path("/dev/null")):
        pass
    (tmp_path / "log.jsonl.1").write_bytes(NOTE)  # where a long log would be set aside
    with pytest.raises(UserError, match=r"log.jsonl.1 exists"), log_file(log):
        pass


def test_a_run_begins_in_no_folder_with_metrics_or_checkpoints_of_others(tmp_path: Path) -> None:
    (tmp_path / "metrics.jsonl").write_bytes(NOTE)
    with pytest.raises(UserError, match=r"metrics.jsonl exists, but was not written by a run of Faceloom"):
        claim(tmp_path, {}, resume=False)
    (tmp_path / "run.json").write_text('{"mine": 1}')
    with pytest.raises(UserError, match=r"run.json does not describe a run"):
        claim(tmp_path, {"deciding": {}}, resume=True)


def test_a_batch_takes_neither_a_file_of_another_nor_the_driver_of_another_pair(tmp_path: Path) -> None:
    model, out = save_export(tmp_path / "model"), tmp_path / "out"
    out.mkdir()
    rows = [Row("a", tmp_path / "a.png", tmp_path / "talk.mp4", 0), Row("b", tmp_path / "a.png", out / "a.mp4", 0)]
    (out / "a.mp4").write_bytes(NOTE)
    with pytest.raises(UserError, match=r"a.mp4 exists and was not written by this command"):
        plan_batch(model, AnimateConfig(), rows[:1], out)
    (out / "a.mp4").write_bytes(encode_sample(frames(1440), 12, None, SampleVideoConfig()))
    assert len(plan_batch(model, AnimateConfig(), rows[:1], out).remaining) == 1
    with pytest.raises(UserError, match=r"a.mp4 is an input of this command"):
        plan_batch(model, AnimateConfig(), rows, out)
