"""A real voice, and files that hold it in any tracks and channels."""

from functools import cache

import av
import numpy as np

from faceloom.curation.audio.config import VoiceConfig
from faceloom.curation.audio.voice_search import VoiceSearch, load_speech_finder
from faceloom.video.audio.voice_reader import read_voice_audio
from faceloom.video.sample_video import read_sound
from tests import fetched
from tests.videos import add_audio, add_video

RATE, FPS, FIRST, FRAMES = 48_000, 12, 48, 54
SECONDS = FRAMES / FPS
GREY = [np.full((32, 32, 3), 90, np.uint8)] * FRAMES
TIME = np.arange(round(SECONDS * RATE)) / RATE
MUSIC = sum(0.08 * np.sin(2 * np.pi * hz * TIME) for hz in (220, 277, 330))
NOTHING = 0 * MUSIC
LAYOUTS = {1: "mono", 2: "stereo", 4: "4.0", 6: "5.1", 8: "7.1"}


@cache
def read_voice(name="demo/two_men.mp4", start_s=FIRST / FPS):
    """At -23 dB."""
    fetched.model("silero_vad")
    sound = read_sound(str(fetched.model(name)), start_s, SECONDS, max_channels=1)[0]
    return sound * 10 ** (-23 / 20) / sound.std()


def write(path, *tracks, frames=GREY, codec="flac", rate=RATE, clock_s=0, audio_start_s=0):
    """A file with these ``tracks``, each a list of channels. PCM in Matroska has no layout, FLAC has the usual one."""
    with av.open(str(path), "w") as container:
        layouts = [LAYOUTS.get(len(track), f"{len(track)} channels") for track in tracks]
        streams = [add_audio(container, codec, rate, layout=layout) for layout in layouts]
        if frames:
            video = add_video(container, "libx264", FPS, {"preset": "ultrafast", "crf": "14"})
            video.height, video.width = frames[0].shape[:2]
            for number, pixels in enumerate(frames):
                frame = av.VideoFrame.from_ndarray(np.ascontiguousarray(pixels), format="rgb24")
                frame.pts = number + clock_s * FPS
                container.mux(video.encode(frame))
            container.mux(video.encode(None))
        for stream, track, layout in zip(streams, tracks, layouts, strict=True):
            frame = av.AudioFrame.from_ndarray(
                np.array(track, np.float32).T.reshape(1, -1), format="flt", layout=layout
            )
            frame.sample_rate, frame.pts = RATE, round(audio_start_s * RATE)
            container.mux([*stream.encode(frame), *stream.encode(None)])
    return str(path)


def found(probed, **settings):
    """The hearing, and what is heard with it."""
    span = float(probed.pts_s[0]), SECONDS
    hearing = VoiceSearch(probed, VoiceConfig(find=True, **settings), load_speech_finder("this test")).find(*span)
    return hearing, read_voice_audio(probed, hearing, *span)


def db(sound):
    return 20 * np.log10(sound.std())


def likeness(sound, voice):
    """Near 1 only if every channel is the voice, to the sample."""
    count = min(sound.shape[1], len(voice))
    return min(np.corrcoef(channel[:count], voice[:count])[0, 1] for channel in sound)
