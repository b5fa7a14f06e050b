from pathlib import Path

import cv2
import numpy as np
import pytest

from faceloom.audit.sheets import kept_samples
from faceloom.audit.sheets.kept_samples import draw_sheet
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Failed, Kept, Rejected
from faceloom.errors import UserError
from faceloom.shards.dataset import tar_path
from tests.audit.grey_samples import GREEN, GREY, KEPT, RED, sample
from tests.curation.datasets import write_dataset

ALSO_KEPT = Clip("set", "b.mp4", "/videos/b.mp4")
STILL = Clip("set", "still.mp4", "/videos/c.mp4")
BROKEN = Clip("set", "broken.mp4", "/videos/d.mp4")


def write_sheets(dataset, out, clip=None):
    return list(kept_samples.inspect(dataset, out, clip, by_source=False))


@pytest.fixture(scope="module")
def sheet() -> np.ndarray:
    return draw_sheet(sample(KEPT))


@pytest.fixture
def dataset(tmp_path) -> Path:
    """Two blocks: one clip kept and one refused in the first, the same in the second."""
    root = tmp_path / "set"
    blocks = [
        [Decision(KEPT, Kept()), Decision(STILL, Rejected("motion", 0.25, 1.0))],
        [Decision(BROKEN, Failed("probe", "EmptyFileError", "it has zero bytes")), Decision(ALSO_KEPT, Kept())],
    ]
    write_dataset(root, blocks, {clip: sample(clip) for clip in (KEPT, ALSO_KEPT)})
    return root


def patches_of(sheet: np.ndarray, colour: tuple[int, int, int]) -> np.ndarray:
    """Where the sheet has ``colour``, within what JPEG and H.264 change."""
    return np.abs(sheet.astype(int) - colour).max(axis=2) <= 6


def test_face_and_reference_are_shown_in_their_colours(sheet):
    for colour, height, width in ((RED, 384, 384), (GREEN, 384, 576)):
        ys, xs = np.nonzero(patches_of(sheet, colour))
        assert (ys.max() - ys.min() + 1, xs.max() - xs.min() + 1) == (height, width)


def test_landmarks_lie_where_the_crop_puts_them(sheet):
    grey = patches_of(sheet, GREY)
    top = np.flatnonzero(grey.mean(axis=1) > 0.5)[0]
    left = np.flatnonzero(grey[top : top + 20].all(axis=0))[0]
    first = sheet[top:, left:][: kept_samples.THUMB_HEIGHT, : kept_samples.THUMB_WIDTH]
    nose_yx = np.argwhere((first == 255).all(axis=2)).mean(axis=0)
    # The crop's middle is the picture's middle.
    np.testing.assert_allclose(nose_yx, [kept_samples.THUMB_HEIGHT / 2, kept_samples.THUMB_WIDTH / 2], atol=1)


def test_the_mask_shows_also_where_motion_is_too_slow_for_the_loss_weight(sheet):
    slow = sample(KEPT)
    slow["flow.npy"][:, :, 30:60] = 0.5  # of 20 px; the default weight begins at half of that
    top = np.flatnonzero(patches_of(sheet, GREY).mean(axis=1) > 0.5)[0]
    line = draw_sheet(slow)[top + kept_samples.THUMB_HEIGHT * 3 // 2, kept_samples.GAP :].astype(int)
    for thumb in line.reshape(kept_samples.THUMBS, -1, 3):
        still, purple, yellow = thumb[[44, 132, 220]]
        assert still.max() < 60
        assert min(purple[0], purple[2]) > purple[1] + 30
        assert yellow[:2].min() > 150


def test_a_sample_without_flow_has_a_sheet_without_that_row(sheet):
    bare = sample(KEPT)
    del bare["flow.npy"]
    bare["meta.json"]["flow"] = None
    drawn = draw_sheet(bare)
    assert (
        len(sheet) - len(drawn)
        == kept_samples.THUMB_HEIGHT + kept_samples.LINE + kept_samples.GAP + kept_samples.LEGEND_HEIGHT
    )
    np.testing.assert_array_equal(drawn[-400:], sheet[-400:])


def test_frames_that_are_not_as_they_seem_say_so():
    meta = sample(KEPT)["meta.json"]
    assert kept_samples._format_frame_caption(meta, 0) == "frame 0, 0.00 s"
    assert kept_samples._format_frame_caption(meta, 8) == "frame 8, 0.67 s, landmarks interpolated"
    assert kept_samples._format_frame_caption(meta, 40) == "frame 40, 3.33 s, repeated"


def test_one_picture_for_every_kept_clip(dataset, sheet, tmp_path):
    written = write_sheets(dataset, tmp_path / "new" / "out")
    assert [path.name for path in written] == [f"{KEPT.clip_id}.png", f"{ALSO_KEPT.clip_id}.png"]
    read = cv2.imread(str(written[0]))[..., ::-1]
    np.testing.assert_array_equal(read, sheet)


def test_the_command_names_them_for_their_sources_or_for_their_ids(dataset, tmp_path, run):
    for options, names in (
        ([], ["dîner 晚饭.mp4.png", "b.mp4.png"]),
        (["--by-id"], [f"{KEPT.clip_id}.png", f"{ALSO_KEPT.clip_id}.png"]),
    ):
        code, out, _ = run("inspect", dataset, "--out", tmp_path / "out", *options)
        assert (code, [Path(line).name for line in out.splitlines()]) == (0, names)


@pytest.mark.parametrize("name", [ALSO_KEPT.clip_id, ALSO_KEPT.source_key])
def test_a_clip_goes_by_its_id_or_its_source_key(dataset, tmp_path, name):
    assert [path.stem for path in write_sheets(dataset, tmp_path, name)] == [ALSO_KEPT.clip_id]


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("still.mp4", r"rejected by the filter motion \(0.25, threshold 1\)"),
        (BROKEN.clip_id, r"failed in probe \(EmptyFileError: it has zero bytes\)"),
        ("nobody", "no video or sample with the id or source key nobody"),
    ],
)
def test_a_clip_without_a_sample_says_why(dataset, tmp_path, name, reason):
    with pytest.raises(UserError, match=reason):
        list(kept_samples._write_kept_sheets(dataset, tmp_path / "out", name, by_source=False))


def test_a_damaged_sample_is_named(dataset, tmp_path):
    tar = tar_path(dataset, 1)
    data = bytearray(tar.read_bytes())
    data[len(data) // 2] ^= 1
    tar.write_bytes(data)
    with pytest.raises(UserError, match=rf"{ALSO_KEPT.clip_id}\.\S+ is damaged.*faceloom verify"):
        write_sheets(dataset, tmp_path / "out", ALSO_KEPT.clip_id)


def test_a_folder_that_is_no_dataset_is_refused(tmp_path):
    with pytest.raises(UserError, match="no readable dataset"):
        write_sheets(tmp_path, tmp_path / "out")
