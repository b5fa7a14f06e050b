"""``make_samples``: the fields of a sample agree with its own pixels, and a user's networks take the place of ours."""

import json
import multiprocessing
import pickle
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import cv2
import numpy as np
import pytest
import ray
import torch

import faceloom
from faceloom.curation.face_tokens.encoder import TEMPLATE, five_points
from faceloom.curation.rules.outcome import Failed, Rejected
from faceloom.errors import UserError
from faceloom.landmarks.extract import faces_of
from faceloom.landmarks.landmarker import Landmarker
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.schema import decode_field
from faceloom.shards.video import decode_video
from tests import fetched
from tests.torch_settings import read_settings, use_unusual_settings
from tests.videos import write

SMALL = {"character.min_face_px": 36, "crop.max_upscale": 6, "motion.max_roll_deg": 40, "measures.picture": False}
BARE = {"flow.model": "none", "face.encoder": "none"}


def move_top(before, _after):
    flow = np.zeros((*before.shape[:2], 2))
    flow[: len(flow) // 2] = 3, 4
    before[:] = 0  # must not reach the sample
    return flow


def mean_red(face):
    return np.full((729, 1152), face[..., 0].mean())


def decode_face(sample):
    return cv2.imdecode(np.frombuffer(sample["face.jpg"], np.uint8), cv2.IMREAD_COLOR)[..., ::-1].copy()


def write_man(folder, rate):
    """The picture is narrow, so that samples have bars."""
    man = fetched.frames("demo/carphone_pristine.mp4")[:, :, 20:140]
    (folder / "footage").mkdir()  # its name is in the ids, which draw the face's frame
    return write(folder / "footage/man.mp4", [cv2.resize(frame, None, fx=2, fy=2) for frame in man], rate=rate)


@pytest.fixture(scope="module")
def made_sample(tmp_path_factory):
    video = write_man(tmp_path_factory.mktemp("man"), 28)
    settings = SMALL | {"flow.scale": 1, "flow.subtract_camera": False}
    with ThreadPoolExecutor(1) as thread:
        made = faceloom.make_samples(video, settings=settings, flow=move_top, encoder=mean_red)
        ((decision, fields),) = thread.submit(list, made).result()
    assert fields, decision.outcome
    return fields


@pytest.fixture(scope="module")
def sample(made_sample):
    return {name: decode_field(name, data) for name, data in made_sample.items()}


@pytest.fixture(scope="module")
def landmarker(task_file):
    with closing(Landmarker(task_file)) as loaded:
        yield loaded


def test_landmarks_lie_on_the_face_in_the_video(sample, landmarker):
    meta = sample["meta.json"]
    stored = to_crop(dequantise(sample["landmarks.u16.npy"]), meta["source_wh"], meta["crop_xywh"], (720, 480))
    video = decode_video(sample["video.mp4"])
    for at in (0, 10, 35):
        (face,) = faces_of(video[at], landmarker)
        assert np.abs(face.points[:, :2] * (720, 480) - stored[at]).mean() < 5


def test_skin_is_more_red_than_blue(sample):
    red, _, blue = decode_face(sample)[260:340, 200:310].mean(axis=(0, 1))
    assert red > blue + 10


def test_the_aligned_face_lies_on_the_template(sample, landmarker):
    (face,) = faces_of(decode_face(sample), landmarker)
    assert np.abs(five_points(face.points[:, :2] * 512) - TEMPLATE).mean() < 8


def test_own_flow_is_stored_between_the_bars_and_named(sample):
    x0, x1 = sample["meta.json"]["valid_x0x1"]
    assert x0 > 16
    expected = np.zeros((480, 720))
    expected[:240, x0:x1] = 5
    assert sample["flow.npy"][1] == pytest.approx(expected.reshape(60, 8, 90, 8).mean(axis=(1, 3)), abs=0.01)
    assert sample["meta.json"]["flow"]["model"] == "own:move_top"


def test_own_tokens_are_of_the_stored_face_and_named(sample):
    assert sample["face_tokens.npy"][0, 0] == pytest.approx(decode_face(sample)[..., 0].mean(), abs=1)
    assert sample["meta.json"]["face_encoder"] == "own:mean_red"


def test_a_sample_is_a_dictionary_of_bytes_that_prints_briefly(made_sample, sample):
    assert isinstance(made_sample, dict)
    assert {type(value) for value in made_sample.values()} == {bytes}
    restored = pickle.loads(pickle.dumps(made_sample))  # noqa: S301
    assert restored == dict(made_sample)
    assert repr(restored) == f"<sample {sample['meta.json']['clip_id']}: {', '.join(sample)}>"


def test_a_sample_decodes_to_the_inputs_of_a_model(made_sample, sample):
    meta = sample["meta.json"]
    tensors = made_sample.torch()
    assert list(tensors) == ["__key__", "video", "landmarks", "valid", "prompt"]
    assert (tensors["__key__"], int(tensors["valid"].sum())) == (meta["clip_id"], meta["n_valid"])
    assert (tensors["video"].numpy() == decode_video(sample["video.mp4"])).all()
    points = to_crop(dequantise(sample["landmarks.u16.npy"]), meta["source_wh"], meta["crop_xywh"], (720, 480))
    assert tensors["landmarks"][..., :2].numpy() == pytest.approx(points, abs=1e-3)
    assert made_sample.torch("flow")["flow"].shape == (13, 60, 90)
    for field in ("vidoe", "depth.npy"):
        with pytest.raises(UserError, match=f"has no field '{field}'"):
            made_sample.torch(field)


def test_a_sample_decodes_to_its_role_and_masks(made_sample, sample):
    assert isinstance(made_sample.texts, dict)
    assert made_sample.torch("speech_role")["speech_role"] == "", "its video has no audio"
    spoken = pickle.loads(pickle.dumps(made_sample))  # noqa: S301
    spoken["meta.json"] = json.dumps(sample["meta.json"] | {"audio": "kept", "fps": 12, "audio_moved_ms": 250}).encode()
    spoken.texts = {"turns": '[[-0.6,1,"speaking"],[1,9,"silent"]]'}
    tensors = spoken.torch(["speech_role", "speaking_mask"])
    assert (tensors["speech_role"], tensors["speaking_mask"].tolist()) == ("speaking", [True] * 15 + [False] * 34)


def test_the_callers_torch_settings_change_no_byte_and_hold_between_samples(tmp_path):
    def multiply(_face):
        """Return tokens that both autocast and a default dtype of bfloat16 would round."""
        return (torch.full((729, 1), 1.003) @ torch.ones(1, 1152)).float().numpy()

    video = write_man(tmp_path, 28)
    options = {"settings": SMALL | {"flow.model": "none"}, "encoder": multiply}
    ((_, expected),) = faceloom.make_samples(video, **options)
    with use_unusual_settings(torch.bfloat16):
        before = read_settings()
        seen = [(fields, read_settings()) for _, fields in faceloom.make_samples(video, **options)]
        assert read_settings() == before
    assert expected
    assert seen == [(expected, before)]


def write_blank(path, brightness):
    path.parent.mkdir(parents=True)
    return write(path, [np.full((360, 640, 3), brightness, np.uint8)] * 5)


def list_clips(footage):
    return [decision.clip for decision, _ in faceloom.make_samples(footage, settings=BARE)]


def test_one_call_never_gives_an_id_twice(tmp_path):
    jan, feb = (write_blank(tmp_path / f"{month}/videos/1.mp4", value) for month, value in (("jan", 0), ("feb", 99)))
    backup = shutil.copytree(jan.parent, tmp_path / "backup/videos")
    clips = list_clips([jan, feb.parent, backup])
    assert [(clip.source_key, clip.path) for clip in clips] == [
        ("jan/videos/1.mp4", str(jan)),
        ("feb/videos/1.mp4", str(feb)),
    ]
    assert [clip.source_key for clip in list_clips([jan, backup])] == ["1.mp4"]


def test_overlapping_clips_yield_the_sample_that_they_share_once(tmp_path):
    video = write_man(tmp_path, 12)
    (clips := video.with_name("clips.csv")).write_text("video,start,end\nman.mp4,0,9.5\nman.mp4,0,9.55\n")
    decisions = [decision for decision, sample in faceloom.make_samples(clips, settings=SMALL | BARE) if sample]
    assert [decision.of_clip is None for decision in decisions] == [True, False, True]
    assert len({decision.clip.clip_id for decision in decisions}) == 3


def test_it_works_in_the_worker_of_a_pool(tmp_path):
    video = write_blank(tmp_path / "videos/1.mp4", 0)
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert [clip.path for clip in pool.apply(list_clips, [video])] == [str(video)]


def test_a_bad_answer_fails_one_sample_and_the_next_gets_its_own_tokens(tmp_path):
    answers = [np.ones((729, 1152)), np.ones(512)]
    settings = SMALL | {"face.per": "shot"}
    made = faceloom.make_samples(
        write_man(tmp_path, 12), settings=settings, flow=move_top, encoder=lambda _: answers.pop()
    )
    (first, nothing), (_, fields), *_ = made
    assert nothing is None
    assert "shape [512], but [729, 1152] is expected" in first.outcome.message
    assert (decode_field("face_tokens.npy", fields["face_tokens.npy"]) == 1).all()


def test_bad_videos_come_with_their_reason_and_the_caller_keeps_its_threads(tmp_path, request, monkeypatch):
    monkeypatch.setattr(ray, "init", lambda *_, **__: pytest.fail("Ray was started"))
    monkeypatch.setattr("faceloom.runtime.executor.LocalActor.__init__", lambda *_: pytest.fail("a worker was started"))
    for get, put in ((torch.get_num_threads, torch.set_num_threads), (cv2.getNumThreads, cv2.setNumThreads)):
        request.addfinalizer(lambda put=put, count=get(): put(count))  # noqa: B008
        put(3)
    (broken := tmp_path / "broken.mp4").write_bytes(b"no video")
    short = write(tmp_path / "short.mp4", [np.zeros((360, 640, 3), np.uint8)] * 5)
    seen = [
        (type(decision.outcome), fields, torch.get_num_threads(), cv2.getNumThreads())
        for decision, fields in faceloom.make_samples([broken, str(short)], settings=BARE)
    ]
    assert seen == [(Failed, None, 3, 3), (Rejected, None, 3, 3)]


@pytest.mark.parametrize("own", [{"flow": "raft"}, {"encoder": mean_red, "settings": BARE}])
def test_a_network_that_would_not_run_is_refused(own):
    with pytest.raises(UserError, match="must be a function"):
        next(faceloom.make_samples([], **own))
