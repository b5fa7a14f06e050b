from dataclasses import replace

import av
import cv2
import numpy as np
import pytest
import torch

from faceloom.animation.animate import ANIMATING, FINDING, Pair, animate, prepare
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.checkpoint import RELEASE
from faceloom.config import load
from faceloom.errors import UserError
from faceloom.shards.video import decode_video
from faceloom.training.config import EncodeConfig
from faceloom.video.sample_video import read_sound
from tests import videos
from tests.animation.conftest import Inverting
from tests.videos import write_image

QUICK = AnimateConfig.model_validate({"video": {"preset": "ultrafast"}})
UNSTITCHED = load(AnimateConfig, None, ["portrait.stitch=never"], QUICK)
STEPS_OF_ALL = {"steps": 10, "guidance": 3.0, "seed": 0, "overlap": 8, "seams": "faded"}


@pytest.fixture(scope="module")
def pair(man, tmp_path_factory):
    """A second of the man talking, with sound, and the man as a portrait."""
    folder = tmp_path_factory.mktemp("pair")
    driving = videos.write(folder / "talking.mp4", list(man[:30]), rate=30, sound=videos.clicks(1, [0.5]))
    return Pair(write_image(folder / "man.png", man[0]), driving, folder / "out.mp4")


def test_a_portrait_and_a_video_become_a_video_with_its_sound(pair, reader, tmp_path):
    model, told = Inverting(), []
    pair = replace(pair, out=tmp_path / "out.mp4", side_by_side=tmp_path / "three.mp4")
    prepared = prepare(pair, model, reader, UNSTITCHED, lambda *progress: told.append(progress))
    made = animate(prepared, model, QUICK, lambda *progress: told.append(progress))
    assert (made.frames, made.fps, made.width, made.height, made.seed) == (12, 12, 720, 480, 0)
    assert made.duration_s == 1.0
    assert made.sound
    assert not made.stitched
    frames = decode_video(pair.out.read_bytes())
    assert frames.shape == (12, 480, 720, 3)
    # The model got the portrait on its canvas, and a drawing for each frame, no two of them alike.
    (call,) = model.calls
    assert {name: call[name] for name in STEPS_OF_ALL} == STEPS_OF_ALL
    outside = np.s_[:, :60]
    assert np.abs(frames[0][outside].astype(int) - (255 - call["canvas"][outside])).mean() < 4
    assert call["reference_drawing"].any()
    assert videos.first_click_s(read_sound(str(pair.out), 0.0, 1.0)) == pytest.approx(0.5, abs=0.012)
    assert decode_video(pair.side_by_side.read_bytes()).shape == (12, 480, 720 + 586 + 720, 3)
    assert [progress for progress in told if progress[0] == FINDING][-1] == (FINDING, 11, 12)
    assert [progress for progress in told if progress[0] == ANIMATING] == [(ANIMATING, 8, 12), (ANIMATING, 12, 12)]


def test_equal_settings_give_equal_bytes(pair, reader, tmp_path):
    written = []
    for name in ("a.mp4", "b.mp4"):
        again = replace(pair, out=tmp_path / name)
        animate(prepare(again, Inverting(), reader, QUICK), Inverting(), QUICK)
        written.append(again.out.read_bytes())
    assert written[0] == written[1]


def test_rate_and_settings_are_those_that_are_asked_for(pair, reader, tmp_path):
    config = QUICK.model_copy(
        update={"fps": 25, "steps": 20, "guidance": 1.5, "seed": 7, "overlap": 12, "seams": "release"}
    )
    model = Inverting()
    made = animate(prepare(replace(pair, out=tmp_path / "x.mp4"), model, reader, config), model, config)
    assert (made.frames, made.fps) == (25, 25)
    with av.open(str(made.out)) as container:
        assert container.streams.video[0].average_rate == 25
    assert {name: model.calls[0][name] for name in STEPS_OF_ALL} == {
        "steps": 20,
        "guidance": 1.5,
        "seed": 7,
        "overlap": 12,
        "seams": "release",
    }


def test_the_model_is_driven_at_its_own_rate_and_the_result_has_the_rate_asked_for(pair, reader, tmp_path):
    class Counting(Inverting):
        def __call__(self, canvas, face, drawings, *rest, **settings):
            self.driven = len(drawings)
            return super().__call__(canvas, face, drawings, *rest, **settings)

    for fps, driven in ((24, 12), (8, 8)):
        config, model = QUICK.model_copy(update={"fps": fps}), Counting()
        beside = tmp_path / f"{fps}_beside.mp4"
        prepared = prepare(replace(pair, out=tmp_path / f"{fps}.mp4", side_by_side=beside), model, reader, config)
        made = animate(prepared, model, config)
        assert model.driven == driven
        assert (made.frames, made.fps, made.duration_s) == (fps, fps, 1.0)
        assert len(decode_video(made.out.read_bytes())) == len(decode_video(beside.read_bytes())) == fps
        assert videos.first_click_s(read_sound(str(made.out), 0.0, 1.0)) == pytest.approx(0.5, abs=0.012)
        assert any("interpolated" in note for note in made.notes) is (fps == 24)


@pytest.mark.parametrize("fps", [12, 24])
def test_a_small_face_is_animated_in_a_window_and_put_back(man, pair, reader, tmp_path, fps):
    wall = np.full((433, 301, 3), (70, 110, 90), np.uint8)
    wall[30:174, 90:266] = man[0]
    pair = replace(pair, portrait=write_image(tmp_path / "body.png", wall), out=tmp_path / "out.mp4")
    config = QUICK.model_copy(update={"fps": fps})
    made = animate(prepare(pair, Inverting(), reader, config), Inverting(), config)
    assert made.stitched
    assert (made.width, made.height) == (300, 432)
    frame = decode_video(made.out.read_bytes())[5].astype(int)
    # The model inverts what it is given: only the window around the face, so the wall below is what it was.
    assert np.abs(frame[250:] - wall[250:432, :300]).mean() < 4
    assert np.abs(frame[60:120, 150:200] - wall[60:120, 150:200]).mean() > 30


def test_what_is_held_is_told(man, pair, reader, tmp_path):
    shots = [man[0], man[5], *[np.full_like(man[0], 128)] * 6, man[10]]
    driving = videos.write(tmp_path / "gaps.mp4", shots, rate=12)
    prepared = prepare(replace(pair, driving=driving), Inverting(), reader, QUICK)
    assert prepared.notes == (
        f"{driving} shows no face in 6 of 9 frames, in gaps that are too long to interpolate; "
        "the portrait holds still during these gaps",
    )


@pytest.mark.parametrize("error", [torch.OutOfMemoryError("CUDA out of memory."), MemoryError()])
def test_running_out_of_memory_is_told_with_a_remedy(pair, reader, tmp_path, error):
    class Full(Inverting):
        def __call__(self, *_, **__):
            raise error
            yield

    pair = replace(pair, out=tmp_path / "out.mp4")
    with pytest.raises(UserError, match="ran out of memory; close other programs"):
        animate(prepare(pair, Full(), reader, QUICK), Full(), QUICK)
    assert not pair.out.exists()


def test_a_result_never_takes_the_place_of_what_it_is_made_from(pair, reader, tmp_path):
    for change in ({"out": pair.driving}, {"side_by_side": pair.portrait}):
        with pytest.raises(UserError, match="is an input of this command"):
            prepare(replace(pair, **change), Inverting(), reader, QUICK)
    with pytest.raises(UserError, match=r"are the same file, .*; choose another --side-by-side"):
        prepare(replace(pair, side_by_side=pair.out), Inverting(), reader, QUICK)
    with pytest.raises(UserError, match="no such folder; pass a file in an existing folder with --side-by-side"):
        prepare(replace(pair, side_by_side=tmp_path / "absent/x.mp4"), Inverting(), reader, QUICK)


def test_an_adapter_gets_a_head_that_travels_like_the_driving_one_within_the_picture(man, reader, tmp_path):
    def place(scale, x_px, size=(432, 288)):
        return cv2.warpAffine(man[0], np.array([[scale, 0, x_px], [0, scale, 0]], float), size)

    driving = videos.write(tmp_path / "walk.mp4", [place(1.6 + 0.04 * t, 8 * t) for t in range(10)], rate=12)
    adapted = replace(RELEASE, render=load(EncodeConfig, "lora").landmarks)

    def draw(picture, model=adapted):
        made = prepare(
            Pair(write_image(tmp_path / "p.png", picture), driving, tmp_path / "o.mp4"), model, reader, QUICK
        )
        return made.drawings._points_px, made.portrait.in_canvas(made.driving.record.points)

    def measure_way(points):
        return np.ptp(points[..., 0].mean(axis=1))

    drawn, true = draw(place(1.6, 0))
    assert measure_way(true) > 150
    assert np.linalg.norm(drawn - true, axis=-1).mean(axis=1).max() < 5
    assert measure_way(draw(place(1.6, 0), RELEASE)[0]) < 10
    np.testing.assert_array_equal(draw(place(1.6, 0), replace(RELEASE, render=EncodeConfig().landmarks))[0], drawn)
    assert measure_way(draw(place(2.4, -80))[0]) == pytest.approx(1.5 * measure_way(true), rel=0.1)
    assert draw(place(1.6, 220))[0][..., 0].mean(axis=1).max() < 690
    assert draw(place(1.6, 200, (800, 230)))[0][..., 0].max() < 640  # the ear stays clear of a seam at 682


@pytest.mark.parametrize("ignores_bars", [False, True])
def test_bars_that_a_model_never_learned_are_black(pair, man, reader, tmp_path, ignores_bars):
    model = Inverting()
    model.trained_on = replace(RELEASE, ignores_bars=ignores_bars)
    pair = Pair(write_image(tmp_path / "upright.png", man[0][:, 30:140]), pair.driving, tmp_path / "out.mp4")
    animate(prepare(pair, model, reader, UNSTITCHED), model, UNSTITCHED)
    frames = decode_video(pair.out.read_bytes())
    assert (frames[:, :, np.r_[:150, 570:720]].max() < 5) == ignores_bars
    assert frames[:, :, 200:520].mean() > 50
