"""A grey sample whose landmarks and motion are at known places."""

from functools import cache

import cv2
import numpy as np

from faceloom.curation.manifest.clips import Clip
from faceloom.landmarks.record import quantise
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests.curation.datasets import blank_sample

KEPT = Clip("set", "dîner 晚饭.mp4", "/videos/a.mp4", licence="CC0")
SOURCE_WH = (1600, 900)
CROP_XYWH = (100.0, 50.0, 1200.0, 800.0)
NOSE_TIP = 4
GREY, RED, GREEN = (90, 90, 90), (200, 0, 0), (0, 200, 0)


def jpeg(colour: tuple[int, int, int], height: int, width: int) -> bytes:
    return bytes(cv2.imencode(".jpg", np.full((height, width, 3), colour[::-1], np.uint8))[1])


@cache
def grey_video() -> bytes:
    frames = [np.full((HEIGHT, WIDTH, 3), GREY, np.uint8)] * FRAMES
    return encode_sample(frames, 12.0, None, SampleVideoConfig(preset="ultrafast"))


def sample(clip: Clip) -> dict[str, object]:
    """Grey frames; the nose tip in the middle of the crop, all else in its corner; motion in the frame's right third."""
    points = np.zeros((FRAMES, 478, 3), np.float32)
    points[:, NOSE_TIP, :2] = 700 / SOURCE_WH[0], 450 / SOURCE_WH[1]
    flow = np.zeros((13, 60, 90), np.float16)
    flow[:, :, 60:] = 20
    blank = blank_sample(clip)
    meta = blank["meta.json"] | {
        "n_valid": 40,
        "source_wh": list(SOURCE_WH),
        "crop_xywh": list(CROP_XYWH),
        "crop_mode": "wide",
        "found": [i != 8 for i in range(FRAMES)],
        "reference_frame": 3,
        "face_frame": 5,
        "face_encoder": "patches",
        "flow": {"model": "raft-small", "scale": 1.0, "iterations": 12, "p995": 20.0},
        "statistics": {"yaw_range_deg": 12.5},
    }
    return blank | {
        "video.mp4": grey_video(),
        "landmarks.u16.npy": quantise(points),
        "flow.npy": flow,
        "face.jpg": jpeg(RED, 512, 512),
        "reference.jpg": jpeg(GREEN, HEIGHT, WIDTH),
        "meta.json": meta,
    }
