"""decord as the decoder of samples, compared with the default."""

import subprocess
import sys

import av
import numpy as np
import pytest

from faceloom.errors import UserError
from faceloom.shards.reading.decord_reader import import_decord
from faceloom.shards.video import decode_video
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests import videos


@pytest.fixture(scope="module")
def video(man):
    return encode_sample(man[:49], 12.09, np.zeros((1, 190_000), np.float32), SampleVideoConfig())


def test_all_49_frames_are_those_of_the_default(video):
    frames = decode_video(video, "decord")
    assert len(frames) == 49
    np.testing.assert_array_equal(frames, decode_video(video), strict=True)


def test_the_bridge_that_a_trainer_has_set_changes_nothing(video):
    with import_decord().bridge.use_torch():
        frames = decode_video(video, "decord")
    assert isinstance(frames, np.ndarray)
    np.testing.assert_array_equal(frames, decode_video(video))


@pytest.mark.parametrize("decoder", ["pyav", "decord"])
def test_both_refuse_the_same_with_the_same_error(video, decoder, tmp_path):
    third = len(video) // 3
    other_format = videos.write(tmp_path / "a.mkv", [videos.numbered(0)] * 3).read_bytes()
    for bad in (video[:100], video[:third] + bytes(third) + video[2 * third :], other_format):
        with pytest.raises(av.FFmpegError):
            decode_video(bad, decoder)


def test_a_missing_or_unknown_decoder_is_named(video, monkeypatch):
    monkeypatch.setitem(sys.modules, "decord", None)
    assert len(decode_video(video)) == 49
    with pytest.raises(UserError, match="pip install 'decord2"):
        decode_video(video, "decord")
    with pytest.raises(ValueError, match="not 'opencv'"):
        decode_video(video, "opencv")


def test_torch_still_computes_if_decord_came_first(video):
    code = """
import sys
from faceloom.shards.video import decode_video
decode_video(sys.stdin.buffer.read(), "decord")
assert "torch" not in sys.modules
import torch
assert (torch.ones(64, 64) @ torch.ones(64, 64)).sum() == 64**3
"""
    done = subprocess.run([sys.executable, "-c", code], input=video, capture_output=True)
    assert (done.returncode, done.stderr) == (0, b"")
