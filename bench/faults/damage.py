"""How much of the damage at random places FFmpeg reports, and how much a build finds.

    python -m bench.damage ~/footage/talk.mp4

It encodes about 5 s of each video, 360 px high, as H.264 and HEVC in MP4, MKV and TS, and damages copies of these.
Frames and audio are read as an export reads them, and compared with the whole file's.

Each format gets twelve copies of a video. One is cut off; in the others, 16 to 4096 bytes are zeroed, scrambled or, in TS,
removed.
"""

import argparse
from collections import Counter, defaultdict
from itertools import product, takewhile
from pathlib import Path
from tempfile import TemporaryDirectory

import av
import numpy as np

from faceloom.video.audio.voice_reader import read_voice_audio
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.errors import VideoError
from faceloom.video.probe import probe
from tests.damage import damage_at_random, play, salvage
from tests.videos import add_audio

SECONDS, HEIGHT, RATE = 5, 360, 8000
SUFFIXES = "mp4", "mkv", "ts"


def encode(source: str, codec: str, folder: str) -> list[Path]:
    """The start of ``source`` in each container, with a key frame every 25 frames."""
    paths = [Path(folder, f"whole.{suffix}") for suffix in SUFFIXES]
    settings = {"preset": "veryfast", "g": "25", "threads": "1", "x265-params": "log-level=none:pools=none"}
    with av.open(source) as given, av.open(str(paths[0]), "w", options={"movflags": "faststart"}) as out:
        like = given.streams.video[0]
        video, audio = out.add_stream(codec, like.guessed_rate, settings), add_audio(out, "aac", 48_000)
        assert isinstance(video, av.VideoStream)
        video.width, video.height = like.width * HEIGHT // like.height // 2 * 2, HEIGHT
        for packet in takewhile(
            lambda _: video.frames < SECONDS * (like.guessed_rate or 25), given.demux(video=0, audio=0)
        ):
            for frame in packet.decode():
                if isinstance(frame, av.VideoFrame):
                    frame.pict_type = av.video.frame.PictureType.NONE
                    out.mux(video.encode(frame))
                elif isinstance(frame, av.AudioFrame):
                    out.mux(audio.encode(frame))
        out.mux([*video.encode(), *audio.encode()])
    for path in paths[1:]:
        with av.open(str(paths[0])) as given, av.open(str(path), "w", options={"fflags": "+bitexact"}) as out:
            streams = [out.add_stream_from_template(stream) for stream in given.streams]
            for packet in given.demux():
                if packet.size:
                    packet.stream = streams[packet.stream.index]
                    out.mux(packet)
    return paths


def measure_offset_ms(whole: Path, path: Path, end_s: float) -> float:
    """How far the last half second before ``end_s`` has moved in the audio, up to 250 ms. All of it is read."""
    true, found = (
        read_voice_audio(probe(str(each), salvage=True), VoiceSource(), 0, end_s, RATE, 1) for each in (whole, path)
    )
    assert true is not None
    assert found is not None
    last = found[0, -RATE // 2 :].clip(-1, 1)
    fits = np.correlate(np.pad(true[0, -RATE // 2 :], RATE // 4), last)
    return abs(int(fits.argmax()) - RATE // 4) * 1000 / RATE


def count_outcomes(whole: Path, trials: int, rng: np.random.Generator) -> Counter[str]:
    """Counts what happens to damaged copies of ``whole``. The first is cut off."""
    exact, counts, path = salvage(whole)[0], Counter[str](), whole.with_stem("damaged")
    for trial in range(trials):
        if trial:
            damage_at_random(whole, path, rng)
        else:
            path.write_bytes(whole.read_bytes()[: int(whole.stat().st_size * rng.uniform(0.5, 0.9))])
        frames, reported = play(path)
        try:
            used = salvage(path, pieces=1 + trial % 3)[0]
        except VideoError:
            counts.update(failed=1)
            continue
        harmed, missed = frames != [*exact.values()], not used.items() <= exact.items()
        marks = {"harmed": harmed, "reported": harmed and reported, "wrong frames used": missed}
        marks |= {
            "although reported": missed and reported,
            "audio moved": measure_offset_ms(whole, path, max(used)) > 2,
        }
        counts.update({name: int(mark) for name, mark in marks.items()})
    return counts


def main() -> None:
    """Print a row for each codec and container."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("videos", nargs="+", help="with audio")
    parser.add_argument("--trials", type=int, default=12, help="for each video, codec and container")
    given, rng = parser.parse_args(), np.random.default_rng(0)
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    with TemporaryDirectory() as folder:
        for source, codec in product(given.videos, ("libx264", "libx265")):
            for whole in encode(source, codec, folder):
                counts[f"{codec} in {whole.suffix}"].update(count_outcomes(whole, given.trials, rng))
    for name, each in counts.items():
        print(name, dict(each))


if __name__ == "__main__":
    main()
