"""Small videos, ways to damage them, and what plain FFmpeg makes of them."""

import zlib
from collections.abc import Sequence
from fractions import Fraction
from pathlib import Path

import av
import numpy as np

from faceloom.video.damage.decoding import DamageInspection
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from tests.videos import add_audio, add_video

FPS, FRAMES, GROUP = 25, 100, 12
RATE = 48_000
CLICKS_S = (0.5, 1.5, 2.5, 3.5)


def write_film(
    path: Path,
    codec: str,
    *,
    open_groups: bool = False,
    shape: str = "",
    options: dict[str, str] | None = None,
    ticks: Sequence[int] = range(FRAMES),
) -> Path:
    """4 s of a moving texture with B-frames, a key frame every :data:`GROUP` frames, and clicks at :data:`CLICKS_S`."""
    rng = np.random.default_rng(0)
    texture = rng.integers(0, 220, (24, 90, 3)).repeat(4, 0).repeat(4, 1)
    shape = f"keyint={GROUP}:min-keyint={GROUP}:scenecut=0:bframes=3:b-adapt=0:open-gop={int(open_groups)}{shape}"
    settings = {
        "libx264": {"preset": "veryfast", "x264-params": shape},
        "libx265": {"preset": "ultrafast", "crf": "30", "x265-params": shape},
    }.get(codec, {"g": str(GROUP), "bf": "2"})
    sound = rng.normal(0, 0.003, (1, FRAMES * RATE // FPS)).astype(np.float32)
    for time_s in CLICKS_S:
        sound[0, round(time_s * RATE) :][:8] = 0.9
    with av.open(str(path), "w", options={"fflags": "+bitexact", **(options or {})}) as out:
        video = add_video(out, codec, FPS, settings, width=128, height=96)
        audio = add_audio(out, "mp2" if path.suffix == ".mpg" else "aac", RATE, layout="mono", bit_rate=32_000)
        for number, heard in enumerate(np.split(sound, FRAMES, axis=1)):
            pixels = texture[:, 2 * number :][:, :128] + rng.integers(0, 35, (96, 128, 1))
            frame = av.VideoFrame.from_ndarray(pixels.astype(np.uint8))
            frame.pts, frame.time_base = ticks[number], Fraction(1, FPS)
            block = av.AudioFrame.from_ndarray(heard, "fltp", "mono")
            block.sample_rate, block.pts = RATE, number * RATE // FPS
            out.mux([*video.encode(frame), *audio.encode(block)])
        out.mux([*video.encode(), *audio.encode()])
    return path


def list_packets(path: Path, kind: str = "video") -> list[tuple[int, int, bool]]:
    """Where each packet lies, its size, and whether it is a key frame."""
    with av.open(str(path)) as container:
        return [
            (each.pos, each.size, each.is_keyframe) for each in container.demux({kind: 0}) if each.size and each.pos
        ]


def damage_at_random(whole: Path, path: Path, rng: np.random.Generator) -> Path:
    """A copy with zeros or noise at one place among the pictures, or without some packets of a transport stream."""
    data, packets = bytearray(whole.read_bytes()), list_packets(whole)
    size = int(rng.choice([16, 512, 4096]))
    at = int(rng.integers(packets[1][0], packets[-1][0] - size))
    kind = rng.integers(3 if whole.suffix == ".ts" else 2)
    if kind == 2:
        del data[at // 188 * 188 : (at + size + 188) // 188 * 188]
    else:
        data[at : at + size] = rng.bytes(size) if kind else bytes(size)
    path.write_bytes(data)
    return path


def play(path: Path) -> tuple[list[int], bool]:
    """A checksum of each frame as a player decodes it, and whether FFmpeg reports anything: by error, flag or warning."""
    frames, reported = [], False
    av.logging.set_level(av.logging.WARNING)
    av.logging.set_skip_repeated(False)
    try:
        with av.logging.Capture() as lines, av.open(str(path)) as container:
            container.streams.video[0].thread_count = 1
            for packet in container.demux(video=0):
                reported |= packet.is_corrupt
                try:
                    for frame in container.streams.video[0].decode(packet):
                        frames.append(zlib.crc32(frame.to_ndarray().tobytes()))
                        reported |= frame.is_corrupt
                except av.FFmpegError:
                    reported = True
            reported |= bool(lines)
    except av.FFmpegError, IndexError:
        reported = True
    finally:
        av.logging.set_level(None)
        av.logging.set_skip_repeated(True)
    return frames, reported


def salvage(path: Path, pieces: int = 1) -> tuple[dict[float, int], list[tuple[float, float]]]:
    """A checksum of each frame that a build may use, by its time; and the damaged times."""
    probed, used, damaged = probe(str(path), salvage=True), {}, set()
    for piece in np.array_split(np.arange(len(probed.pts_s)), pieces):
        spans = DamageInspection(probed, piece[0], piece[-1]).finish()
        damaged.update(spans)
        sides = np.searchsorted(np.ravel(spans), probed.pts_s[piece] + 1e-6)
        for side in np.unique(sides[sides % 2 == 0]):
            for index, frame in FrameReader(probed).decode_frames(piece[sides == side].tolist(), set()):
                used[round(float(probed.pts_s[index]), 3)] = zlib.crc32(frame.to_ndarray().tobytes())
    return used, sorted(damaged)
