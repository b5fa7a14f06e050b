"""`landmarks retarget --like`, compared with the control video that an export has of the same motion."""

import re
import shutil
from fractions import Fraction
from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import Image, PngImagePlugin

from faceloom.curation.crop.config import ExportConfig
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.targets.contents import TrainerListEntry
from faceloom.exports.targets.lists import write_all_lists
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.record import quantise
from faceloom.storage.location import location
from tests import videos
from tests.exports.drawings import has_thick_lines
from tests.exports.numbered_footage import dataset_of, decoded, export

PAIR = "me.png", "talk.mp4"


@pytest.fixture(scope="module")
def reader(task_file):
    with FaceReader("mediapipe", "the test") as reader:
        yield reader


@pytest.fixture
def retarget(run, man, task_file, tmp_path, monkeypatch):
    """The command, in a folder with :data:`PAIR` and a build ``wan``. The video has 12 frames at 16 fps."""
    monkeypatch.chdir(tmp_path)
    videos.write_image(Path("me.png"), man[0])
    videos.write(Path("talk.mp4"), man[56:92:3], rate=16)
    describe("wan/export")
    return lambda *arguments, like="wan": run("landmarks", "retarget", *arguments, "--like", like)


def describe(folder, trainer="musubi", frames=9, framing="wide"):
    (folder := location(folder)).mkdir(parents=True)
    crops = ExportConfig(sizes=((160, 128), (96, 160)), framing=framing)
    record = ExportRecord(dataset="", trainer=trainer, frames=frames, caption="a", crops=crops, control=("landmarks",))
    record.write(folder / "export.json")


def gaps_px(drawings, others):
    """For each frame, the mean distance from a drawn pixel to the nearest of the other drawing."""
    away = (cv2.distanceTransform(np.uint8(each.max(axis=2) < 40), cv2.DIST_L2, 3) for each in others)
    return np.array([far[each.max(axis=2) >= 40].mean() for each, far in zip(drawings, away, strict=False)])


def test_an_exported_clip_on_its_own_first_frame_gives_its_control_video(retarget, man, reader, tmp_path):
    frames = man[56:105]  # he leans over
    videos.write(tmp_path / "source.mp4", frames, rate=12)
    arrays = {"landmarks.u16.npy": quantise(reader.moving(lambda: frames).points)}
    meta = {"source_wh": [176, 144], "crop_xywh": [4, 10, 168, 112]}
    dataset = dataset_of(tmp_path, np.arange(49) * 1000 / 12, more=meta, start=0, arrays=arrays)
    export(dataset, tmp_path / "out", frames=25, control="landmarks")
    moved = Path("out").rename("moved")
    shutil.rmtree(dataset)
    (clip,), (control,) = moved.glob("video/*"), moved.glob("control/*")
    videos.write_image(Path("first.png"), first := decoded(clip)[1][0])
    assert retarget("first.png", clip, "--out", "c.mp4", like=moved)[0] == 0
    (rate, made), (_, wanted) = decoded("c.mp4"), decoded(control)
    assert (rate, np.shape(made)) == (16, np.shape(wanted))
    assert np.array_equal(Image.open("c_portrait.png"), first)
    gaps = gaps_px(made, wanted)
    assert np.median(gaps) < 1.2  # 0.5 % of the face; in single frames, MediaPipe wavers at his grimace
    assert gaps.mean() < 0.7 * min(gaps_px(made[1:], wanted).mean(), gaps_px(made, wanted[1:]).mean())
    assert np.sum(made, axis=(0, 1, 2)) == pytest.approx(np.sum(wanted, axis=(0, 1, 2)), rel=0.05)
    assert "was not written by this command" in retarget(*PAIR, "--out", control)[2]


def test_files_from_a_phone_give_the_same_as_upright_and_steady_ones(retarget, man):
    exif = Image.Exif()
    exif[0x0112] = 6
    Image.fromarray(np.rot90(man[0])).save("phone.png", exif=exif)
    ticks = [0, 1, 2, 3, 4, 6, 9, 12, 15, 16, 18, 21, 24]
    frames = [np.rot90(man[56 + tick]) for tick in ticks]
    videos.rotate(videos.write(Path("phone.mp4"), frames, times=ticks, time_base=Fraction(1, 48)), 90)
    assert (retarget(*PAIR)[0], retarget("--portrait", "phone.png", "--driving", "phone.mp4")[0]) == (0, 0)
    assert Path("phone_phone_portrait.png").read_bytes() == Path("me_talk_portrait.png").read_bytes()
    gaps = gaps_px(decoded("phone_phone.mp4")[1], decoded("me_talk.mp4")[1])
    assert (len(gaps), gaps.max() < 0.3) == (9, True)


@pytest.mark.parametrize(("columns", "shape"), [(slice(None), (128, 160, 3)), (slice(45, 135), (160, 96, 3))])
def test_the_drawing_lies_on_the_portrait_in_the_shape_that_suits_it(retarget, man, reader, columns, shape):
    videos.write_image(Path("me.png"), man[0, :, columns])
    retarget(*PAIR)
    portrait, drawing = np.array(Image.open("me_talk_portrait.png")), decoded("me_talk.mp4")[1][0]
    assert portrait.shape == drawing.shape == shape
    corners = reader.still(portrait).points[0, [33, 263, 61, 291], 1::-1] * shape[:2]  # of eyes and mouth
    assert np.linalg.norm(np.argwhere(drawing.max(axis=2) > 40)[:, None] - corners, axis=2).min(axis=0).max() < 2


@pytest.mark.parametrize(("framing", "share"), [("close", 0.5), ("upper", 0.25)])
def test_the_portrait_has_the_exports_framing(retarget, man, reader, framing, share):
    videos.write_image(Path("me.png"), np.pad(man[0], ((50, 50), (80, 80), (0, 0))))
    describe(framing, frames=5, framing=framing)
    retarget(*PAIR, like=framing)
    face = reader.still(np.array(Image.open("me_talk_portrait.png")))
    assert np.ptp(face.points[0, :, 1]) == pytest.approx(share, rel=0.15)


def test_rate_and_length_are_the_models(retarget, tmp_path):
    describe(url := f"memory://{tmp_path.name}/export", "ltx2")
    assert "all of it, add --frames 17" in retarget(*PAIR, like=url)[1]
    assert len(decoded("me_talk.mp4")[1]) == 9
    retarget(*PAIR, "--frames", 17, like=url)
    rate, frames = decoded("me_talk.mp4")
    assert (rate, len(frames)) == (24, 17)
    describe("long", frames=81)
    assert "9 frames at 16" in retarget(*PAIR, like="long")[1]


def test_the_drawing_holds_still_while_the_face_is_gone(retarget, man):
    videos.write(Path("talk.mp4"), [*man[:3], *np.zeros_like(man[:6])], rate=16)
    assert "no face in 6 frames" in retarget(*PAIR)[1]
    frames = decoded("me_talk.mp4")[1]
    assert gaps_px(frames[-1:], frames[2:]) < 0.1


@pytest.mark.parametrize(
    ("arguments", "like", "told"),
    [
        (["--frames", 10], "wan", "accepts 4n + 1 frames"),
        (["--frames", 13], "wan", "talk.mp4: it has only 12 frames"),
        (["--style", "fye"], "wan", "remove --style"),
        (["--out", "talk.mp4"], "wan", "is an input"),
        (["third.mp4"], "wan", "one portrait and one driving video"),
        ([], "absent", "no export.json"),
    ],
)
def test_a_refusal_writes_nothing(retarget, tmp_path, arguments, like, told):
    before = set(tmp_path.iterdir())
    assert told in retarget(*PAIR, *arguments, like=like)[2]
    assert set(tmp_path.iterdir()) == before


def test_a_retouched_portrait_is_not_overwritten(retarget):
    retarget(*PAIR)
    mark = PngImagePlugin.PngInfo()
    with Image.open("me_talk_portrait.png") as image:
        mark.add_text(*image.info.popitem())
        image.rotate(1).save("me_talk_portrait.png", pnginfo=mark)
    assert "me_talk_portrait.png exists and was not written by this command" in retarget(*PAIR)[2]


def test_the_exports_readme_trains_and_generates_with_the_control_videos(tmp_path):
    target = ExportRecord(dataset="", trainer="musubi", frames=77, caption="a", control=("landmarks",)).target
    write_all_lists(tmp_path, target, (77,), [TrainerListEntry("a", "a man", (480, 832), 77, False)])
    blocks = "".join(re.findall(r"```bash\n(.*?)```", (tmp_path / "README.md").read_text(), re.DOTALL))
    *_, latents, _, training, generating = blocks.splitlines()
    assert {"--i2v", "--clip"} <= {*latents.split()}
    model = "--task i2v-14B-FC --dit Wan2.1-Fun-14B-Control/"
    assert model in training
    assert model in generating
    assert training.endswith("--output_dir lora --output_name faces")
    files = "--lora_weight lora/faces.safetensors --image_path control_portrait.png --control_path control.mp4"
    assert f"{files} --video_size 840 480 --video_length 77 --fps 16" in generating


@pytest.mark.parametrize(("recorded", "is_thick"), [(1, False), (0, True)])
def test_an_upright_drawing_has_the_lines_of_its_export(retarget, recorded, is_thick):
    change = {"crops": ExportConfig(sizes=((480, 832),)), "line_thickness": recorded}
    read_record("wan/export").model_copy(update=change).write(Path("wan/export/export.json"))
    assert retarget(*PAIR, "--frames", "5")[0] == 0
    assert has_thick_lines("me_talk.mp4") == is_thick
