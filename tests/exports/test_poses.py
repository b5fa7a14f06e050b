"""What exports give to models that can read a body pose."""

import json
import shutil
from unittest.mock import patch

import numpy as np
import pytest

from faceloom.exports.body.skeleton import HEAD
from faceloom.exports.checks.folder_check import check
from faceloom.exports.record import read_record
from faceloom.exports.registry import TARGETS
from faceloom.landmarks.record import quantise
from faceloom.video.frame_reader import FrameReader
from tests import videos
from tests.exports.numbered_footage import dataset_of, decoded, export
from tests.exports.real_faces import WOMAN, some_frames

S2V = "diffsynth:s2v"


def faults(out):
    return [fault.what for row in check(out, TARGETS[S2V], 9) for fault in row.faults]


def test_diffsynth_s2v_gets_no_pose_but_a_list_that_has_one_is_still_checked(tmp_path):
    dataset, out = dataset_of(tmp_path, more={"audio": "kept"}, sound=videos.clicks(5, [0.6])), tmp_path / "out"
    _, told = export(dataset, out, S2V, frames=9)
    (row,) = json.loads((out / "metadata.json").read_bytes())
    assert row.keys() == {"video", "input_audio", "prompt"}
    assert "--data_file_keys video,input_audio --extra_inputs input_image,input_audio --width" in told
    assert (faults(out), (out / "black.mp4").exists()) == ([], False)

    released = row | {"s2v_pose_video": "black.mp4"}
    videos.write(out / "black.mp4", np.zeros((9, 480, 720, 3), np.uint8), rate=16)
    (out / "metadata.json").write_text(json.dumps([released]))
    assert faults(out) == []
    (out / "metadata.json").write_text(json.dumps([row, released]))
    assert faults(out) == ["s2v_pose_video missing"]


def test_only_the_frames_that_the_pose_models_see_are_converted_to_rgb(tmp_path):
    dataset = dataset_of(tmp_path)
    with patch.object(FrameReader, "to_display_rgb", autospec=True, side_effect=FrameReader.to_display_rgb) as convert:
        (clip,), _ = export(dataset, tmp_path / "out", "folder", frames=9, fps=25)
    assert [call.args[2] for call in convert.call_args_list] == [10, 12, 14, 16, 18]
    assert np.load(tmp_path / f"out/clips/{clip['clip_id']}.npy").shape == (9, 62, 3)


def test_an_export_for_wan_animate_has_a_pose_video_that_the_check_accepts(tmp_path):
    out = tmp_path / "out"
    (clip,), told = export(dataset_of(tmp_path), out, "videox-fun:animate", frames=5)
    (row,) = json.loads((out / "metadata.json").read_bytes())
    assert (row["control_file_path"], "note:" in told) == (f"pose/{clip['clip_id']}.mp4", False)
    (checked,) = check(out, TARGETS["videox-fun:animate"], 5)
    assert [fault.what.split(":")[0] for fault in checked.faults] == ["ref_file_path"]  # this dataset has no real one


@pytest.mark.parametrize(
    ("trainer", "part", "placeholder"),
    [("diffsynth:animate1", "pose", "black.mp4"), ("videox-fun:animate", "pose", None), ("folder", "points", None)],
)
def test_an_export_from_before_skeletons_gets_them_and_keeps_its_clips(tmp_path, trainer, part, placeholder):
    source = videos.write(tmp_path / "source.mp4", np.repeat(some_frames("demo/woman.mp4", 95, 96), 110, axis=0))
    x0, y0, x1, y1 = WOMAN
    points = np.tile([[x0 / 640, y0 / 360, 0], [x1 / 640, y1 / 360, 0]], (49, 239, 1))
    meta = {"source_wh": [640, 360], "crop_xywh": [100, 0, 540, 360], "reference_frame": 0}
    reference = videos.write_image(tmp_path / "reference.jpg", np.zeros((480, 720, 3), np.uint8)).read_bytes()
    arrays = {"landmarks.u16.npy": quantise(points), "reference.jpg": reference}
    dataset = dataset_of(tmp_path, more=meta, start=0.0, arrays=arrays)
    out = tmp_path / "out"
    (clip,), _ = export(dataset, out, trainer, frames=5)
    assert clip["outcome"] == "exported", clip["message"]
    new = shutil.copytree(out, tmp_path / "new")
    skeleton, video = (TARGETS[trainer].file(kind, clip["clip_id"]) for kind in (part, "video"))

    (out / skeleton).unlink()
    read_record(out).model_copy(update={"skeleton": False}).as_complete().write(out / "export.json")
    if part == "pose":
        (out / "pose").rmdir()
        listing = (out / "metadata.json").read_text()
        (out / "metadata.json").write_text(listing.replace(json.dumps(skeleton), json.dumps(placeholder)))
    source.unlink()

    (row,), _ = export(dataset, out, trainer, frames=5)

    assert (row["outcome"], (out / video).read_bytes()) == ("exported", (new / video).read_bytes())
    if part == "pose":
        assert (out / "metadata.json").read_text() == listing
        found, expected = (np.array(decoded(folder / skeleton)[1]).max(axis=-1) > 60 for folder in (out, new))
        assert found.shape == expected.shape
        assert np.argwhere(found).mean(axis=0) == pytest.approx(np.argwhere(expected).mean(axis=0), abs=20)
    else:
        found, expected = (np.load(folder / skeleton)[:, HEAD] for folder in (out, new))
        assert (found[..., 2] > 0).all()
        assert found == pytest.approx(expected, abs=8)
    written = (out / skeleton).stat().st_mtime_ns
    export(dataset, out, trainer, frames=5)
    assert (out / skeleton).stat().st_mtime_ns == written
