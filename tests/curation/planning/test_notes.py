"""What ``curate`` says about faces that are small in its samples."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.config import load
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import SCHEMA, Decision, row
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.notes import describe_small_faces
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.shards.dataset import ledger_path


def note(folder, rows, *settings):
    decisions = [Decision(Clip("set", str(number), "a.mp4"), *each) for number, each in enumerate(rows)]
    (folder / "ledger").mkdir()
    pq.write_table(pa.Table.from_pylist([row(each, None) for each in decisions], SCHEMA), ledger_path(folder, 0))
    return describe_small_faces(folder, load(CurationConfig, None, settings))


@pytest.mark.parametrize(("mode", "remedy"), [("mix", "crop.mode=portrait"), ("portrait", "window.tile=true")])
def test_small_faces_are_counted_also_in_rows_of_earlier_releases(mode, remedy, tmp_path):
    rows = [
        (Kept(), {"face_crop_share": 0.06}),
        (Kept(), {"face_crop_share": 0.15, "face_height_px": 67.0, "upscale": 0.5}),
        (Kept(), {"face_height_px": 67.0, "upscale": 480 / 1080}),
        (Kept(), {"face_height_px": 200.0, "upscale": 480 / 1080}),
        (Rejected("yaw", 50, 45), {"face_crop_share": 0.06}),
    ]
    told = note(tmp_path, rows, f"crop.mode={mode}")
    assert "in 2 of 4 samples, the face fills less than 15 %" in told
    assert f"--set {remedy}" in told


def test_without_small_faces_nothing_is_said(tmp_path):
    assert note(tmp_path, [(Kept(), {"face_crop_share": 0.3})]) is None
