"""Audio in the exported videos: in time with the picture, and as long."""

import wave
from fractions import Fraction

import av
import numpy as np
import pytest

from faceloom.exports.registry import TARGETS
from faceloom.shards.dataset import DatasetRecord
from tests import videos
from tests.exports.numbered_footage import CROP, HEIGHT, WIDTH, dataset_of, export, phone
from tests.exports.writing import adapt_to_face_crop

SIZE = (384, 256)
HEARD = [name for name, target in TARGETS.items() if target.uses_audio or name == "folder"]
RATES = {rate: np.round(np.arange(7 * rate) / rate * 1000).astype(int) for rate in (24000 / 1001, 25, 30000 / 1001, 50)}
RATES["variable"] = np.concatenate([phone(), phone()[-1] + phone()[:60]])


def flashing(folder, times, late_s=0.0, more=None):
    """A dataset whose source turns white and black again at two frames, with a beep at each."""
    edges = [int(np.searchsorted(times, at)) for at in (900, 5200)]
    frames = [np.full((HEIGHT, WIDTH, 3), 255 * (edges[0] <= i < edges[1]), np.uint8) for i in range(len(times))]
    sound = videos.clicks(7, times[edges] / 1000 + late_s)
    videos.write(folder / "source.mp4", frames, times=times.tolist(), time_base=Fraction(1, 1000), sound=sound)
    framed = {"crop_xywh": list(CROP), "size": list(SIZE)}
    ends = [times[np.abs(times - at).argmin()] / 1000 for at in (400, 6300)]
    longer = {"pts_s": ends, "crop_xywh": list(CROP), "valid_x0x1": [0, 720], "framed": framed}
    dataset = dataset_of(folder, times, more={"audio": "kept", "framed": framed, "longer": longer} | (more or {}))
    config = {"window": {"longer_s": 5.8}, "export": {"sizes": [SIZE]}}
    DatasetRecord.load(dataset).model_copy(update={"config": config}).save(dataset)
    return dataset


def test_another_voice_beside_the_sample_costs_only_a_longer_clip_with_audio(tmp_path):
    longer = {"pts_s": [0.4, 6.32], "crop_xywh": list(CROP), "valid_x0x1": [0, 720], "other_voice": "two speak"}
    longer["framed"] = {"crop_xywh": list(CROP), "size": list(SIZE)}
    dataset = flashing(tmp_path, RATES[25], more={"longer": longer})
    told = [
        export(dataset, tmp_path / f"{target}{frames}", target, frames)[0][0]
        for target, frames in (("ltx2", 121), ("ltx2", 25), ("musubi", 81))
    ]
    assert [row["outcome"] for row in told] == ["left out", "exported", "exported"]
    assert told[0]["message"] == "two speak"


def flashes_and_beeps(out, target, clip_id):
    """The times of both in an exported clip, in frames."""
    with av.open(str(out / target.file("video", clip_id))) as container:
        white = np.array([frame.mean() > 128 for frame in videos.to_arrays(container.decode(video=0), "gray")])
        if target.track is None:
            assert not container.streams.audio
            with wave.open(str(out / target.file("sound", clip_id))) as file:
                rate, sound = file.getframerate(), np.frombuffer(file.readframes(10**7), "<i2") / 32768
            begin, seconds = target.delay, len(sound) / rate
        else:
            (audio,) = container.streams.audio
            assert (audio.rate, audio.channels) == target.track
            container.seek(0)
            blocks = [block for block in container.decode(audio) if block.time >= 0]
            rate, sound = audio.rate, np.concatenate([block.to_ndarray()[-1] for block in blocks])
            begin, seconds = blocks[0].time * target.fps, float(audio.duration * audio.time_base)
    assert seconds == pytest.approx(len(white) / target.fps, abs=0.001)
    loud = np.flatnonzero(np.abs(sound) > 0.3)
    beeps = loud[np.diff(loud, prepend=-rate) > rate / 10]
    return np.flatnonzero(np.diff(white)) + 1, begin + beeps / rate * target.fps


@pytest.mark.usefixtures("_imagined_face")
@pytest.mark.parametrize("rate", RATES)
def test_flashes_and_beeps_agree_within_a_frame_in_every_target_with_audio(tmp_path, monkeypatch, rate):
    for module in ("extractor", "videos"):
        monkeypatch.setattr(f"faceloom.exports.clips.{module}.has_skeleton", lambda _: False)
    monkeypatch.setattr("faceloom.exports.targets.target.has_skeleton", lambda _: False)
    monkeypatch.setattr("faceloom.exports.clips.reference_images.ReferenceImageWriter.write", lambda *_: None)
    dataset = flashing(tmp_path, RATES[rate])
    for number, name in enumerate(HEARD):
        adapt_to_face_crop(dataset, name, monkeypatch)
        # By default, S2V refuses samples that are too short for motion frames.
        (row,), _ = export(dataset, tmp_path / f"{number}", name, frames=64 if name == "videox-fun:s2v" else None)
        assert (row["outcome"], row["width"], row["height"]) == ("exported", *SIZE), (name, row)
        flashes, beeps = flashes_and_beeps(tmp_path / f"{number}", TARGETS[name], row["clip_id"])
        assert len(flashes) == len(beeps) >= 1, name
        assert np.abs(flashes - beeps).max() < 1, name


def test_audio_that_curation_has_shifted_is_shifted_in_the_export(tmp_path):
    dataset = flashing(tmp_path, RATES[25], late_s=0.2, more={"audio_moved_ms": -200})
    (row,), _ = export(dataset, tmp_path / "out", "ltx2")
    flashes, beeps = flashes_and_beeps(tmp_path / "out", TARGETS["ltx2"], row["clip_id"])
    assert np.abs(flashes - beeps).max() < 1


def test_a_clip_without_audio_is_left_out_for_a_model_that_trains_on_it(tmp_path):
    (row,), _ = export(flashing(tmp_path, RATES[25], more={"audio": "unreadable"}), tmp_path / "out", "ltx2")
    assert (row["outcome"], row["message"]) == ("left out", "its sound could not be decoded")
    assert not list((tmp_path / "out").rglob("*.mp4"))


def test_a_clip_that_is_silent_only_in_its_sample_has_its_audio(tmp_path):
    (row,), _ = export(flashing(tmp_path, RATES[25], more={"audio": "none"}), tmp_path / "out", "ltx2")
    assert len(flashes_and_beeps(tmp_path / "out", TARGETS["ltx2"], row["clip_id"])[1]) == 2
