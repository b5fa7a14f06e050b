"""What x264's presets cost at the same picture quality, on the middle of each video.

    python -m bench.presets VIDEO...

Each clip has the length, the rate and as many pixels as a sample. Quality is that of the luma that x264 is given.
"""

import argparse
import io
import time
from pathlib import Path

import av
import cv2
import numpy as np

from faceloom.video.config import SampleVideoConfig
from faceloom.video.probe import FrameReader, probe, sample_indices
from faceloom.video.sample_video import encode_sample

FRAMES, FPS, PIXELS = 49, 12, 720 * 480
TRIED = (("veryfast", "crf", 11), ("ultrafast", "qp", 12), ("ultrafast", "crf", 13))


def main() -> None:
    """Print each preset's median over the videos, as compared with the first preset."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("videos", type=Path, nargs="+")
    found = np.array([[cost(clip, *each) for each in TRIED] for clip in map(middle_of, parser.parse_args().videos)])
    for at, (preset, rate, crf) in enumerate(TRIED):
        cpu, size = np.median(found[:, at, :2] / found[:, 0, :2], axis=0)
        gain = found[:, at, 2] - found[:, 0, 2]
        print(
            f"{preset} at {rate} {crf}: CPU time {cpu:.2f}, bytes {size:.2f}, PSNR {np.median(found[:, at, 2]):.1f} dB "
            f"({np.median(gain):+.2f}; {gain.min():+.1f} to {gain.max():+.1f})"
        )


def middle_of(video: Path) -> list[np.ndarray]:
    """The frames of the clip, uint8 RGB."""
    probed = probe(str(video))
    shown, scale = sample_indices(probed.pts_s, FPS), (PIXELS / probed.width / probed.height) ** 0.5
    size = [2 * round(side * scale / 2) for side in (probed.width, probed.height)]
    frames = FrameReader(probed).frames(shown[len(shown) // 2 :][:FRAMES])
    return [cv2.resize(frame, size, interpolation=cv2.INTER_AREA) for frame in frames]


def cost(frames: list[np.ndarray], preset: str, rate: str, crf: int) -> tuple[float, int, float]:
    """CPU seconds to encode the ``frames`` and decode them once, as an export does; the bytes; and the PSNR in dB."""
    begun = time.process_time()
    video = encode_sample(frames, FPS, None, SampleVideoConfig(preset=preset, crf=crf, constant_qp=rate == "qp"))
    with av.open(io.BytesIO(video)) as container:
        decoded = list(container.decode(video=0))
    cpu_s = time.process_time() - begun
    given = [av.VideoFrame.from_ndarray(frame, format="rgb24") for frame in frames]
    lumas = (np.vstack([f.to_ndarray(format="yuv420p")[: f.height] for f in each]) for each in (given, decoded))
    return cpu_s, len(video), cv2.PSNR(*lumas)


if __name__ == "__main__":
    main()
