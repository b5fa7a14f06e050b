"""Write folders of training clips as somebody else would, and run ``--check`` on them."""

import wave

import numpy as np

from faceloom.exports.checks.folder_check import check
from faceloom.exports.registry import TARGETS
from tests import videos
from tests.exports.writing import write_lists
from tests.recordings import tone


def sound(path, seconds, gains=(0.5,)):
    codes = np.round((tone(seconds, 16000).T * gains).clip(-1, 1) * 32767).astype("<i2")
    with wave.open(str(path), "wb") as writer:
        writer.setnchannels(len(gains))
        writer.setsampwidth(2)
        writer.setframerate(16000)
        writer.writeframes(codes.tobytes())


FLAT = [name for name, target in TARGETS.items() if target.folder == "videos" and not target.takes_samples]
FRAMES = {"musubi:h3": 124, "ai-toolkit:h3": 22, "diffusion-pipe:h3": 17}
SIZES = {"a": (96, 64), "b": (64, 96)}


def video(path, frames, fps, size=SIZES["a"], heard=1.0, **more):
    """``heard`` is the share of its length that has audio."""
    if heard:
        more["sound"] = 0.5 * tone(heard * frames / fps, videos.SOUND_RATE)
    return videos.write(path, [np.full((size[1], size[0], 3), 90, np.uint8)] * frames, rate=fps, **more)


def folder(out, trainer):
    """Two clips with the lists of an export. Returns the path of the first."""
    target, frames = TARGETS[trainer], FRAMES.get(trainer, 9)
    (out / "videos").mkdir()
    for name, size in SIZES.items():
        video(out / f"videos/{name}.mp4", frames, target.fps, size, heard=bool(target.track))
        (out / f"videos/{name}.txt").write_text("a man")
    write_lists(out, target, frames, [(name, "a man") for name in SIZES], SIZES)
    return out / "videos/a.mp4"


def told(given, trainer, frames=None):
    frames = frames or (9 if trainer == "ltx2" else None)
    return [f"{row.name}: {fault}" for row in check(given, TARGETS[trainer], frames) for fault in row.faults]
