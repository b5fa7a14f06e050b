"""Degrades sharp portraits by known amounts. Pictures are grey levels, float32 ``[H, W]``."""

from collections.abc import Iterator, Sequence

import av
import cv2
import numpy as np
from numpy.random import Generator
from PIL import Image

from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.quality.picture_network import COARSE_PX, EYES, FINE_PX, MOUTH_CORNER_INDICES, crop_patch

_MASTER_PX = 480
_FILTERS = (Image.Resampling.BICUBIC, Image.Resampling.LANCZOS)


def compress(frames: Sequence[np.ndarray], crf: float, preset: str = "veryfast") -> np.ndarray:
    """The last of ``frames`` after x264."""
    encoder, decoder = av.CodecContext.create("libx264", "w"), av.CodecContext.create("h264", "r")
    encoder.height, encoder.width = frames[0].shape
    encoder.pix_fmt, encoder.framerate, encoder.thread_count, decoder.thread_count = "gray", 25, 1, 1
    encoder.options = {"crf": f"{crf:.1f}", "preset": preset, "bf": "0"}
    packets = []
    for at, levels in enumerate(frames):
        frame = av.VideoFrame.from_ndarray(levels.clip(0, 255).round().astype(np.uint8), "gray")
        frame.pts = at
        packets += encoder.encode(frame)
    *_, last = (frame for packet in [*packets, *encoder.encode(None), None] for frame in decoder.decode(packet))
    return np.frombuffer(last.planes[0], np.uint8).reshape(last.height, -1)[:, : last.width].astype(np.float32)


def _resize(picture: np.ndarray, side: int, rng: Generator) -> np.ndarray:
    return np.asarray(Image.fromarray(picture).resize((side, side), _FILTERS[rng.integers(2)]))


def _draw_field(side: int, cells: int, rng: Generator) -> np.ndarray:
    return cv2.resize(rng.standard_normal((cells, cells), np.float32), (side, side), interpolation=cv2.INTER_CUBIC)


def _stage(grey: np.ndarray, points: np.ndarray, rng: Generator) -> tuple[np.ndarray, np.ndarray]:
    """A square of the face's height in random light, and the place of one eye in shares of it."""
    centre = points[[*EYES[0], *EYES[1], *MOUTH_CORNER_INDICES, *MOUTH_CORNER_INDICES]].mean(axis=0)
    move = cv2.getRotationMatrix2D(centre.tolist(), rng.normal(0, 8), _MASTER_PX / float(face_height_px(points, 1, 1)))
    move[:, 2] += _MASTER_PX / 2 - centre + rng.normal(0, (35, 15))
    face: np.ndarray = cv2.warpAffine(
        grey, move, (_MASTER_PX, _MASTER_PX), flags=cv2.INTER_CUBIC, borderMode=cv2.BORDER_REFLECT
    )
    eyes = points[np.array(EYES)].mean(axis=1) @ move[:, :2].T + move[:, 2]
    if rng.random() < 0.25:  # glasses
        axes, level, width = rng.integers((60, 35), (85, 65)).tolist(), rng.uniform(0, 220), int(rng.integers(2, 12))
        for eye in eyes.astype(int).tolist():
            cv2.ellipse(face, eye, axes, 0, 0, 360, level, width, cv2.LINE_AA)
    face = face.astype(np.float32)
    if rng.random() < 0.6:  # phones smooth the skin, and keep the edges
        texture = face - cv2.blur(face, (13, 13))
        face -= texture / (1 + cv2.blur(texture**2, (13, 13)) / rng.uniform(2, 12) ** 2)
    light = rng.uniform(110, 290) * np.exp(rng.uniform(0, 0.35) * _draw_field(_MASTER_PX, 4, rng))
    return np.minimum(light * (face.clip(0) / 255) ** rng.uniform(0.7, 1.5), 255), eyes[rng.integers(2)] / _MASTER_PX


def _animate(face: np.ndarray, rng: Generator) -> list[np.ndarray]:
    """A few frames that move unevenly, and end in ``face``."""
    side = len(face)
    grid = np.indices(face.shape, np.float32)[::-1]
    step = np.stack([_draw_field(side, 6, rng) + rng.normal() for _ in "xy"]) * (side * rng.uniform(0, 0.012))
    maps = (grid + n * step for n in range(rng.integers(1, 5), 0, -1))
    return [*(cv2.remap(face, x, y, cv2.INTER_CUBIC, borderMode=cv2.BORDER_REFLECT) for x, y in maps), face]


def _blur(picture: np.ndarray, sigma: float) -> np.ndarray:
    return np.asarray(cv2.GaussianBlur(picture, (0, 0), sigma))


def _cut_middle(face: np.ndarray) -> np.ndarray:
    return crop_patch(face, np.full(2, len(face) / 2), COARSE_PX / len(face))


def _soften(master: np.ndarray, px: int, rng: Generator) -> np.ndarray:
    """A face with ``px`` of detail: small, enlarged or out of focus, and sometimes sharpened."""
    side = 2 * round(rng.uniform(max(px, 80), max(px, 320)) / 2) if px < 56 or rng.random() < 0.4 else px
    if side > 1.5 * px and rng.random() < 0.4:
        face = _blur(_resize(master, side, rng), 0.5 * np.sqrt((side / px) ** 2 - 1))
    else:
        face = _resize(_resize(master, px, rng), side, rng)
    return face + rng.uniform(0, 1) * (face - _blur(face, 1.2)) if rng.random() < 0.3 else face


def _disguise(face: np.ndarray, px: int, rng: Generator) -> np.ndarray:
    """Another size, noise and a clean encoding, none of which may change the result."""
    face = _resize(face, 2 * round(np.clip(len(face) * rng.uniform(0.7, 2), px, _MASTER_PX) / 2), rng)
    if rng.random() < 0.5:
        face = (
            face + _blur(rng.standard_normal(face.shape, np.float32), rng.uniform(0.2, 0.8)) * rng.uniform(0, 3.5) ** 2
        )
    return compress([face], rng.uniform(10, 20)) if rng.random() < 0.4 else face.round()


def make_examples(grey: np.ndarray, points: np.ndarray, rng: Generator) -> Iterator[tuple[np.ndarray, list[float]]]:
    """Patches of a uint8 portrait with ``points[478, 2]`` in px, each with what ``run_quality_model`` should give, or NaN."""
    master, eye = _stage(grey, points, rng)
    px = 2 * round(np.exp(rng.uniform(np.log(14), np.log(220))))
    clean = _soften(master, px, rng)
    face = clean.round()
    if rng.random() < 0.85:
        crf = rng.uniform(14, 46)
        face = compress(_animate(clean, rng), crf, "ultrafast" if rng.random() < 0.12 else "veryfast")
    before, after = (_blur(patch, 0.7) - _blur(patch, 2) for patch in map(_cut_middle, (clean, face)))
    compression = np.abs(before - after).mean() / np.abs(before).mean()
    # Compression takes detail, too: only a share of the finest structure survives, along two axes.
    before, after = (cv2.Laplacian(_blur(each, 0.7 * len(face) / px), -1) for each in (clean, face))
    detail_px = px * np.sqrt(np.clip((before * after).sum() / (before**2).sum(), 0.1, 1))
    coarse, fine = (np.log(min(detail_px / height, 1.3)) for height in (COARSE_PX, FINE_PX))
    for shown in (face, _disguise(face, px, rng)):
        yield _cut_middle(shown), [coarse, np.nan, compression]
        if px > 90 and compression < 0.6:
            yield crop_patch(shown, eye * len(shown), FINE_PX / len(shown)), [np.nan, fine, np.nan]
