"""A failed clip leaves no files, and a full disk fails none."""

import errno

import pytest

from faceloom.errors import UserError
from faceloom.exports.clips.takes import Extraction
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.runtime.failures import Failure
from tests.duplicates.copied_videos import CAMERA, OTHER, built, ids
from tests.exports.empty_exports import Pretending, export


def export_with_half_clips(dataset, end):
    """Write every clip's video, but let ``end`` give the result of the other video's clip."""
    plan = prepare(dataset, dataset.with_name("export"), "diffsynth", ExportOptions(17, caption="a person"))
    runner = Pretending(plan, lambda _: None)
    write = runner._cut

    def write_and_end(clip):
        extraction = write(clip)
        return end(clip) if clip.clip_id in ids(OTHER) else extraction

    runner._cut = write_and_end
    runner.run({})


def list_videos(folder):
    return {path.stem for path in folder.rglob("*.mp4")}


@pytest.mark.parametrize(
    "outcome", [{"failure": Failure("cut", "VideoError", "it broke")}, {"exclusion_reason": "has no sound"}]
)
def test_a_clip_that_fails_or_is_unfit_leaves_no_files(tmp_path, outcome):
    export_with_half_clips(built(tmp_path / "set", CAMERA, OTHER), lambda clip: Extraction(clip, **outcome))
    assert list_videos(tmp_path / "export") == {*ids(CAMERA)}


def test_a_full_disk_leaves_no_half_clip_and_the_next_run_finishes(tmp_path):
    def fill_up(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    with pytest.raises(UserError, match=f"{tmp_path}/export.*No space left"):
        export_with_half_clips(built(tmp_path / "set", CAMERA, OTHER), fill_up)
    assert list_videos(tmp_path / "export") == {*ids(CAMERA)}
    assert export(tmp_path / "set")[0] == {*ids(CAMERA, OTHER)}


def test_a_full_disk_deletes_no_video_of_the_user(tmp_path):
    def fill_up(clip):
        next((tmp_path / "export").rglob(f"{clip.clip_id}.mp4")).with_stem("0123456789abcdef").write_text("mine")
        raise OSError(errno.ENOSPC, "No space left on device")

    with pytest.raises(UserError, match="No space left"):
        export_with_half_clips(built(tmp_path / "set", CAMERA, OTHER), fill_up)
    assert list_videos(tmp_path / "export") == {*ids(CAMERA), "0123456789abcdef"}


def test_a_clip_that_is_stored_as_failed_for_a_full_disk_is_retried(tmp_path):
    failure = Failure("export", "OSError", "the export worker was lost twice on this clip")
    export_with_half_clips(built(tmp_path / "set", CAMERA, OTHER), lambda clip: Extraction(clip, failure))
    assert export(tmp_path / "set")[0] == {*ids(CAMERA, OTHER)}
