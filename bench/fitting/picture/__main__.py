"""The measure ``picture`` and ``sharpness`` across skin tones: python -m bench.picture FOLDER... [--fit].

The folders hold sharp JPEG portraits whose faces are about 500 px high. Each is scaled to a face of 240 px, and degraded.
Cells give the median and the share that the default limit rejects: for the darkest sixth by their cheeks / the lightest half.
With --fit, the network is fitted to the portraits instead, and stored as a new version.

x264 changes a larger share of a dark face, so compression is weighted by the face's brightness, from 0.88 to 1.05. That
weight was chosen on the neutral photos of the London Set; the recorded figure for usable footage is without it.

The recorded figures of real videos are from a few frames each. For enlargement, ten were shrunk, enlarged to 480, 720 or
1080 lines (bicubic, bilinear, Lanczos), and encoded at crf 18 or 23. In other videos, the strongest mirror in the spectrum
leads by 0.05; the limit is 0.1. The stretch is 0.87 to 1.20 in videos, and 0.69 for 16:9 in a square.
"""

import argparse
from collections.abc import Callable
from itertools import zip_longest
from pathlib import Path

import cv2
import numpy as np
from PIL import Image
from safetensors.numpy import save_file

from bench.fitting.picture.examples import compress, make_examples
from bench.fitting.picture.fitting import fit
from bench.fitting.refitting import add_source_option, choose_newest, store_version
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.measure.picture import Picture, measure_face
from faceloom.curation.quality.config import QualityConfig
from faceloom.curation.quality.picture_network import normalise_patch
from faceloom.curation.quality.quality import face_sharpness
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import landmark_box

_Portrait = tuple[np.ndarray, np.ndarray]
_ROUNDS, _FACE_PX, _CHEEKS = 14, 240, [50, 101, 205, 280, 330, 425]


def _resize(grey: np.ndarray, scale: float) -> np.ndarray:
    return np.asarray(Image.fromarray(grey).resize((round(grey.shape[1] * scale), round(len(grey) * scale))))


_FAULTS: dict[str, Callable[[np.ndarray], np.ndarray]] = {
    "none": lambda grey: grey,
    "enlarged from 96 px": lambda grey: _resize(_resize(grey, 0.4), 2.5),
    "the same, at half the brightness": lambda grey: _resize(_resize(grey, 0.4), 2.5) / 2,
    "blur, σ 3": lambda grey: cv2.GaussianBlur(grey, (0, 0), 3),
    "the same, with noise of σ 6": lambda grey: np.random.default_rng(0).normal(cv2.GaussianBlur(grey, (0, 0), 3), 6),
    "crf 28": lambda grey: compress([grey], 28),
    "crf 37": lambda grey: compress([grey], 37),
    "crf 40": lambda grey: compress([grey], 40),
}


def _read(path: Path, reader: FaceReader) -> _Portrait:
    """The grey head, and its landmarks in px."""
    image = Image.open(path).convert("RGB")
    points = reader.still(np.asarray(image)).points[0, :, :2] * image.size
    x, y, w, h = landmark_box(points, 1, 1).square(1.5, *image.size)
    return np.asarray(image.crop((x, y, x + w, y + h)).convert("L")), points - (x, y)


def _compare_tones(portraits: list[_Portrait]) -> None:
    picture, portraits = (
        Picture().with_weight_versions(choose_newest()),
        sorted(portraits, key=lambda each: each[0].T[*each[1][_CHEEKS].T.astype(int)].mean()),
    )
    weights, groups = picture.load("cpu"), (portraits[: len(portraits) // 6], portraits[len(portraits) // 2 :])
    limits = np.array([QualityConfig().min_sharpness, picture.max_blur_px, picture.max_compression])

    def measure(fault: str, grey: np.ndarray, points: np.ndarray) -> tuple[float, ...]:
        scale = _FACE_PX / float(face_height_px(points, 1, 1))
        frame = np.dstack([_FAULTS[fault](_resize(grey, scale)).clip(0, 255).astype(np.uint8)] * 3)
        found = measure_face(weights, frame, points * scale)
        return (
            face_sharpness(frame, landmark_box(points * scale, 1, 1)),
            found["blur_px"],
            found["compression"],
            found["detail_px"],
        )

    print("| fault | `sharpness` | blur, px | compression | detail, px |\n|---|---|---|---|---|")
    for fault in _FAULTS:
        cells = []
        for group in groups:
            found = np.array([measure(fault, *each) for each in group])
            medians, rejected = np.median(found, axis=0), ((found[:, :3] - limits) * (1, -1, -1) < 0).mean(axis=0)
            cells.append(
                [
                    f"{median:.3g}" + (f" ({share:.0%})" if share else "")
                    for median, share in zip_longest(medians, rejected)
                ]
            )
        print(f"| {fault} | {' | '.join(map(' / '.join, zip(*cells, strict=True)))} |")


def main() -> None:
    """Print the table, or fit."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folders", nargs="+", type=Path, metavar="FOLDER")
    parser.add_argument("--fit", action="store_true")
    add_source_option(parser)
    given = parser.parse_args()
    files = [path for folder in given.folders for path in sorted(folder.glob("[!.]*.jpg"))]
    with FaceReader("mediapipe", "bench.picture") as reader:
        portraits = [_read(path, reader) for path in files]
    if not given.fit:
        _compare_tones(portraits)
        return
    rng = np.random.default_rng(0)
    patches, targets = zip(*(each for one in portraits * _ROUNDS for each in make_examples(*one, rng)), strict=True)
    fitted = fit(np.array([*map(normalise_patch, patches)], np.float16), np.array(targets, np.float32))
    store_version("picture", lambda path: save_file(fitted, path), files, given.sources, ["face_landmarker"])


if __name__ == "__main__":
    main()
