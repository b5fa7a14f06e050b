"""What exports give to models that can read a body pose."""

import json

from faceloom.exports.checks.run import check
from faceloom.exports.clips.cutting import write_black
from faceloom.exports.registry import TARGETS
from tests import videos
from tests.exports.test_exports import dataset_of, export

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
    write_black(out, 16, 9)
    (out / "metadata.json").write_text(json.dumps([released]))
    assert faults(out) == []
    (out / "metadata.json").write_text(json.dumps([row, released]))
    assert faults(out) == ["s2v_pose_video missing"]


def test_an_export_for_wan_animate_has_a_pose_video_that_the_check_accepts(tmp_path):
    out = tmp_path / "out"
    (clip,), told = export(dataset_of(tmp_path), out, "videox-fun:animate", frames=5)
    (row,) = json.loads((out / "metadata.json").read_bytes())
    assert (row["control_file_path"], "note:" in told) == (f"pose/{clip['clip_id']}.mp4", False)
    (checked,) = check(out, TARGETS["videox-fun:animate"], 5)
    assert [fault.what.split(":")[0] for fault in checked.faults] == ["ref_file_path"]  # this dataset has no real one
