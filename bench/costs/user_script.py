"""The paper's data pipeline as a user would write it with decord, MediaPipe, OpenCV and FFmpeg. It imports no Faceloom.

    python bench/costs/user_script.py face_landmarker.task samples.tar VIDEO [VIDEO ...]

It splits videos at cuts, keeps runs of 49 frames with exactly one face, filters them by size, head angle and motion, and
writes the cropped video and the landmarks to a tar. It decodes each frame once, uses one thread, and tracks the face
instead of detecting it in each frame. It checks no overlays, covers, damage or audio, and makes no flow or face tokens.
"""

import io
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import cv2
import decord
import mediapipe
import numpy as np
from mediapipe.tasks.python import BaseOptions, vision

FPS = 12
FRAMES = 49
WIDTH = 720
HEIGHT = 480
MIN_FACE_PX = 76
MAX_YAW_DEG = 60
MIN_HEAD_RANGE_DEG = 10
MIN_MOUTH_RANGE = 0.1
"""The least change of the gap between the lips, as a fraction of the mouth's width."""
MIN_CUT_CHANGE = 27
"""The mean change in HSV from which two frames belong to different shots. It is PySceneDetect's default."""
CROP_FACE_HEIGHTS = 2.6


class TrackedFrame(NamedTuple):
    """An RGB frame with the landmarks ``[478, 3]`` and the pose ``[4, 4]`` of its only face."""

    pixels: np.ndarray
    points: np.ndarray
    pose: np.ndarray


def read_frames(path: str) -> Iterator[np.ndarray]:
    """Yield the frames of a video at 12 fps, without converting those in between."""
    reader = decord.VideoReader(path, num_threads=1)
    position = 0
    for index in np.unique(np.arange(0, len(reader) - 0.5, reader.get_avg_fps() / FPS).round().astype(int)).tolist():
        if index > position:
            reader.skip_frames(index - position)
        position = index + 1
        yield reader.next().asnumpy()


def find_windows(path: str, model: str) -> Iterator[list[TrackedFrame]]:
    """Yield each run of 49 frames that has no cut and shows exactly one face."""
    options = vision.FaceLandmarkerOptions(
        BaseOptions(model_asset_path=model),
        vision.RunningMode.VIDEO,
        num_faces=2,
        output_facial_transformation_matrixes=True,
    )
    window: list[TrackedFrame] = []
    previous = None
    with vision.FaceLandmarker.create_from_options(options) as landmarker:
        for number, pixels in enumerate(read_frames(path)):
            thumbnail = cv2.cvtColor(cv2.resize(pixels, (128, 72)), cv2.COLOR_RGB2HSV)
            is_cut = previous is not None and cv2.absdiff(thumbnail, previous).mean() > MIN_CUT_CHANGE
            previous = thumbnail
            image = mediapipe.Image(mediapipe.ImageFormat.SRGB, pixels)
            result = landmarker.detect_for_video(image, 1000 * number // FPS)
            if is_cut or len(result.face_landmarks) != 1:
                window = []
            if len(result.face_landmarks) == 1:
                points = np.array([(point.x, point.y, point.z) for point in result.face_landmarks[0]])
                window.append(TrackedFrame(pixels, points, result.facial_transformation_matrixes[0]))
            if len(window) == FRAMES:
                yield window
                window = []


def choose_crop(window: list[TrackedFrame]) -> tuple[int, int, int, int] | None:
    """Return the crop ``(x, y, width, height)`` around the face, or None if the window fails a filter."""
    height, width = window[0].pixels.shape[:2]
    points = np.array([frame.points[:, :2] for frame in window]) * (width, height)
    angles_deg = np.array([cv2.RQDecomp3x3(frame.pose[:3, :3])[0] for frame in window])
    lip_gaps = np.linalg.norm(points[:, 13] - points[:, 14], axis=1)
    mouth_widths = np.linalg.norm(points[:, 61] - points[:, 291], axis=1)
    face_px = np.median(np.ptp(points[..., 1], axis=1))
    moves = np.ptp(angles_deg, axis=0).max() >= MIN_HEAD_RANGE_DEG or np.ptp(lip_gaps / mouth_widths) >= MIN_MOUTH_RANGE
    if face_px < MIN_FACE_PX or np.abs(angles_deg[:, 1]).max() > MAX_YAW_DEG or not moves:
        return None

    crop_height = int(min(height, max(HEIGHT, CROP_FACE_HEIGHTS * face_px)))
    crop_width = min(width, crop_height * WIDTH // HEIGHT)
    centre_x, centre_y = points.mean(axis=(0, 1))
    x = int(np.clip(centre_x - crop_width / 2, 0, width - crop_width))
    y = int(np.clip(centre_y - crop_height / 2, 0, height - crop_height))
    return x, y, crop_width, crop_height


def encode_video(window: list[TrackedFrame], crop: tuple[int, int, int, int]) -> bytes:
    """Return the cropped frames as an MP4 file of 720 × 480 px, with the settings of x264 that a build uses."""
    x, y, width, height = crop
    scaled_width = min(WIDTH, round(width * HEIGHT / height))
    left = (WIDTH - scaled_width) // 2
    canvas = np.zeros((HEIGHT, WIDTH, 3), np.uint8)
    reading = f"ffmpeg -v error -filter_threads 1 -f rawvideo -pix_fmt rgb24 -s {WIDTH}x{HEIGHT} -r {FPS} -i -"
    writing = "-threads 1 -c:v libx264 -preset ultrafast -qp 12 -pix_fmt yuv420p"
    with tempfile.TemporaryDirectory() as folder:
        output = Path(folder) / "video.mp4"
        with subprocess.Popen([*reading.split(), *writing.split(), output], stdin=subprocess.PIPE) as ffmpeg:
            for frame in window:
                canvas[:, left : left + scaled_width] = cv2.resize(
                    frame.pixels[y : y + height, x : x + width], (scaled_width, HEIGHT), interpolation=cv2.INTER_AREA
                )
                ffmpeg.stdin.write(canvas.data)
        return output.read_bytes()


def main() -> None:
    """Write the samples of all videos to the tar."""
    model, output, *paths = sys.argv[1:]
    cv2.setNumThreads(1)
    with tarfile.open(output, "w") as tar:
        for video_number, path in enumerate(paths):
            for window_number, window in enumerate(find_windows(path, model)):
                if (crop := choose_crop(window)) is None:
                    continue
                landmarks = io.BytesIO()
                np.save(landmarks, np.array([frame.points for frame in window], np.float16))
                for suffix, data in {"mp4": encode_video(window, crop), "npy": landmarks.getvalue()}.items():
                    member = tarfile.TarInfo(f"{video_number}_{window_number}.{suffix}")
                    member.size = len(data)
                    tar.addfile(member, io.BytesIO(data))


if __name__ == "__main__":
    main()
