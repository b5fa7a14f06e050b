"""The CPU time, size and PSNR of encoder settings, on a clip from the middle of each video.

    python -m bench.presets VIDEO... [--for samples|clips]

Each clip shows the whole frame, and has the length, the rate and as many pixels as a sample or an exported clip. The
time is that of scaling the decoded frames, encoding them, and decoding the result once, as a trainer does. The PSNR is
that of the luma. It is measured against the frames that x264 was given, and against the source as FFmpeg's Lanczos
filter scales it, which also counts the error of Faceloom's own scaling. Each row is compared with the first.
"""

import argparse
import io
import time
from dataclasses import dataclass, replace
from pathlib import Path

import av
import cv2
import numpy as np

from faceloom.curation.crop.planes import FrameCropper
from faceloom.curation.crop.window import CropWindow
from faceloom.video.config import SampleVideoConfig
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.mp4 import as_frame
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample


@dataclass(frozen=True)
class _Workload:
    """The format of the clips, and the settings to compare on them."""

    frames: int
    fps: int
    pixels: int
    settings: tuple[SampleVideoConfig, ...]


def _make_quick(preset: str, crf: int, *, constant_qp: bool = False) -> SampleVideoConfig:
    return SampleVideoConfig.model_validate({"preset": preset, "crf": crf, "quick": True, "constant_qp": constant_qp})


_WORKLOADS = {
    "samples": _Workload(
        49,
        12,
        720 * 480,
        (_make_quick("veryfast", 11), _make_quick("ultrafast", 12, constant_qp=True), _make_quick("ultrafast", 13)),
    ),
    "clips": _Workload(
        81,
        24,
        832 * 480,
        (
            SampleVideoConfig(preset="medium", crf=14),
            _make_quick("veryfast", 11),
            _make_quick("superfast", 13),
            _make_quick("ultrafast", 13, constant_qp=True),
            _make_quick("ultrafast", 13),
            _make_quick("ultrafast", 15),
        ),
    ),
}


def _read_luma(frames: list[av.VideoFrame]) -> np.ndarray:
    """Return the luma planes of all frames as one tall image."""
    return np.vstack([frame.to_ndarray(format="yuv420p")[: frame.height] for frame in frames])


def measure_video(video: Path, workload: _Workload) -> list[tuple[float, int, float, float]]:
    """Return the CPU seconds, the bytes and both PSNRs in dB of each setting, on the middle of one video."""
    probed = probe(str(video))
    indices = sample_indices(probed.pts_s, workload.fps)
    indices = indices[max(0, len(indices) - workload.frames) // 2 :][: workload.frames]
    scale = (workload.pixels / probed.width / probed.height) ** 0.5
    width, height = (2 * round(side * scale / 2) for side in (probed.width, probed.height))
    window = CropWindow(0, 0, probed.width, probed.height, "wide", (0, probed.width), (width, height))
    reader = FrameReader(probed)
    source_frames = list(reader.iter_raw_frames(indices))

    # An unscaled crop has the colours that the encoded clip should have.
    whole_frame = FrameCropper(reader, replace(window, size=(probed.width, probed.height)), quick=False)
    source_luma = _read_luma(
        [
            as_frame(whole_frame.render(frame, index)).reformat(
                width, height, "yuv420p", interpolation="LANCZOS", threads=1
            )
            for index, frame in source_frames
        ]
    )

    results = []
    for setting in workload.settings:
        start_s = time.process_time()
        cropper = FrameCropper(reader, window, setting.quick)
        frames = [as_frame(cropper.render(frame, index)) for index, frame in source_frames]
        encoded = encode_sample(frames, workload.fps, None, setting)
        with av.open(io.BytesIO(encoded)) as container:
            container.streams.video[0].codec_context.thread_count = 1
            decoded = list(container.decode(video=0))
        cpu_s = time.process_time() - start_s
        luma = _read_luma(decoded)
        results.append((cpu_s, len(encoded), cv2.PSNR(luma, _read_luma(frames)), cv2.PSNR(luma, source_luma)))
    return results


def main() -> None:
    """Print a row for each setting, with medians over the videos and the range of the gains in PSNR."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("videos", type=Path, nargs="+")
    parser.add_argument("--for", dest="workload", choices=_WORKLOADS, default="clips")
    arguments = parser.parse_args()
    workload = _WORKLOADS[arguments.workload]
    cv2.setNumThreads(1)
    results = np.array([measure_video(video, workload) for video in arguments.videos])

    cpu_s, num_bytes = np.median(results[:, 0, :2], axis=0)
    print(f"The first row takes {cpu_s:.2f} s and {num_bytes / 1e6:.2f} MB.\n")
    print("| x264 | CPU time | bytes | PSNR to its input, dB | to the source |\n|---|---|---|---|---|")
    for row, setting in enumerate(workload.settings):
        cells = [f"{ratio:.2f}" for ratio in np.median(results[:, row, :2] / results[:, 0, :2], axis=0)]
        for column in (2, 3):
            gains = results[:, row, column] - results[:, 0, column]
            cells.append(f"{np.median(results[:, row, column]):.1f} ({gains.min():+.1f} to {gains.max():+.1f})")
        print(f"| {setting.preset}, {'qp' if setting.constant_qp else 'crf'} {setting.crf} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
