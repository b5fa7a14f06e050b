"""Which sound is read, and how loud."""

import wave

import av
import numpy as np
import pytest

from faceloom.video.sample_video import read_sound
from tests.recordings import tone


def wav(path, sound):
    with wave.open(str(path), "wb") as writer:
        writer.setparams((len(sound), 2, 48_000, 0, "NONE", ""))
        writer.writeframes(np.round(sound.T * 32767).astype("<i2").tobytes())
    return str(path)


def with_tracks(path, tracks, layout="mono"):
    """A file with a track for each list of gains, one for each channel."""
    with av.open(str(path), "w") as container:
        streams = [container.add_stream("flac", rate=48_000, layout=layout) for _ in tracks]
        for stream, gains in zip(streams, tracks, strict=True):
            codes = np.round(tone(0.5).T * gains * 32767).astype(np.int16).reshape(1, -1)
            frame = av.AudioFrame.from_ndarray(codes, format="s16", layout=layout)
            frame.sample_rate, frame.pts = 48_000, 0
            container.mux([*stream.encode(frame), *stream.encode(None)])
    return str(path)


@pytest.mark.parametrize(
    ("layout", "gains"),
    [
        ("mono", [0.9]),
        ("stereo", [0.9, 0.9]),
        ("stereo", [0.9, -0.9]),
        ("stereo", [0.9, 0]),
        ("stereo", [0.003, 0.9]),
        ("5.1", [0, 0, 0.9, 0, 0, 0]),
        ("5.1", [0.9, 0.9, 0, 0, 0, 0]),
        ("5.1", [0.9] * 6),
        ("7.1", [0.9] * 8),
        (None, [0.9, 0.9]),  # cameras do not name their channels
        (None, [0, 0, 0, 0.9]),
        (None, [0, 0, 0, 0.9, 0, 0, 0, 0]),  # FFmpeg takes this channel for the subwoofer's
        (None, [0] * 8 + [0.9]),  # and has no layout for nine
    ],
)
def test_a_voice_keeps_its_level_in_whichever_channels_it_is(tmp_path, layout, gains):
    if layout:
        path = with_tracks(tmp_path / "x.mka", [gains], layout)
    else:
        path = wav(tmp_path / "x.wav", np.array(gains)[:, None] * tone(0.5))
    mono = read_sound(path, 0.1, 0.3, rate=16_000, max_channels=1)
    np.testing.assert_allclose(mono, 0.9 * tone(0.3, 16_000), atol=0.005)
    stereo = read_sound(path, 0.1, 0.3)
    assert np.abs(stereo).max() < 1
    assert stereo.mean(axis=0).max() > 0.3


def test_surround_has_the_standard_weights_in_stereo_and_in_mono(tmp_path):
    """ITU-R BS.775 adds the centre and each side's surround at -3 dB, and drops the subwoofer."""
    sound = np.random.default_rng(0).normal(0, 0.05, (6, 24_000)).astype(np.float32)
    left, right, centre, _, back_left, back_right = sound
    expected = np.stack([left + (centre + back_left) * 0.5**0.5, right + (centre + back_right) * 0.5**0.5])
    with av.open(path := str(tmp_path / "x.wav"), "w") as container:
        stream = container.add_stream("pcm_f32le", rate=48_000, layout="5.1")
        frame = av.AudioFrame.from_ndarray(sound, format="fltp", layout="5.1")
        frame.sample_rate = 48_000
        container.mux([*stream.encode(frame), *stream.encode(None)])
    np.testing.assert_allclose(read_sound(path, 0, 0.5), expected, atol=1e-5)
    assert np.corrcoef(read_sound(path, 0, 0.5, max_channels=1)[0], expected.sum(axis=0))[0, 1] > 0.9999


def test_ordinary_stereo_is_read_as_it_is_however_long(tmp_path):
    sound = np.random.default_rng(0).uniform(-1, 1, (2, 31 * 48_000))
    assert np.abs(read_sound(wav(tmp_path / "x.wav", sound), 0, 31) - sound).max() < 1e-4


def test_resampling_does_not_overshoot_full_scale(tmp_path):
    heard = read_sound(wav(tmp_path / "x.wav", np.sign(tone(0.5))), 0, 0.5, rate=16_000, max_channels=1)
    assert 0.99 < np.abs(heard).max() < 1


@pytest.mark.parametrize(
    ("gains", "heard"), [((0, 0.5), 0.5), ((0.002, 0, 0.5), 0.5), ((0.1, 0.9), 0.1), ((0, 0.005), 0.005), ((0, 0), 0)]
)
def test_the_first_track_that_is_not_silent_is_read(tmp_path, gains, heard):
    path = with_tracks(tmp_path / "x.mka", [[gain] for gain in gains])
    assert read_sound(path, 0, 0.5).max() == pytest.approx(heard, abs=1e-4)
