"""How well the gap between the lips is measured, by the face mesh alone and after the correction of the lips.

    python -m bench.lip_gaps --closed neutral/*.jpg --parted smiling/*.jpg --talkers talks/*.mp4

Run it once for each group of people, none of whom may be among the inputs of ``weights.lips``.

A gap is measured between the middles of the inner lips. Lips are open from 3 % of the distance between the pupils, which
is about 2 mm, and barely parted from 4 to 8 %.

Each photo is filmed three times as in ``bench.skin``, with faces of 85, 120 and 200 px. The lips must meet in ``--closed``,
and be apart in ``--parted``. A take flickers if its 5th and 95th percentiles of the gap are more than 4 mm apart.

The videos in ``--talkers`` must be sharp. Their beginning is tracked at 12 fps as it is, and again with the face scaled to
100 px and compressed with H.264 at crf 28. The reference is the mesh alone on the sharp video, which is itself sometimes
wrong.
"""

import argparse
from collections.abc import Iterable, Iterator
from pathlib import Path

import cv2
import numpy as np

from bench.filtering.skin import Take, compress, film
from faceloom.landmarks.extract import extract, faces_of
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.landmarks.landmarker import Face, Landmarker, landmarker_file
from faceloom.landmarks.lips import locate_mouth
from faceloom.shards.schema import FPS
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.probe import probe

_FACES_PX = (85, 120, 200)
_SMALL_FACE_PX = 100
_PUPILS_MM = 63
_OPEN = 0.03
_BARELY_PARTED = (0.04, 0.08)
_FLICKER_MM = 4


def measure_gaps(frames: Iterable[np.ndarray], landmarker: Landmarker, canonical: CanonicalFace) -> np.ndarray:
    """Track the largest face, and return its gaps ``[2, T]``: the mesh's and the corrected ones. NaN without a face."""
    mesh_points = {}

    def note(index: int, frame: np.ndarray, face: Face | None) -> Face | None:
        if face := face or next(iter(faces_of(frame, landmarker)), None):
            mesh_points[index] = face.points
        return face

    record = extract(frames, landmarker, canonical, in_place=True, correct=note, fps=FPS)
    size = [record.width, record.height, record.width]
    gaps = np.full((2, len(record)), np.nan)
    for index, points in mesh_points.items():
        gaps[:, index] = [locate_mouth(points * size)[1], locate_mouth(record.points[index] * size)[1]]
    return gaps


def _film_photos(paths: Iterable[Path], landmarker: Landmarker) -> Iterator[Iterator[np.ndarray]]:
    """Yield the frames of each take."""
    random = np.random.default_rng(0)
    for path in paths:
        photo = cv2.imread(str(path), cv2.IMREAD_COLOR_RGB)
        if not (faces := faces_of(photo, landmarker)):
            raise SystemExit(f"{path}: no face was found")
        yield from (film(photo, faces[0], Take(face_px), random) for face_px in _FACES_PX)


def _measure_talker(path: Path, seconds: float, landmarker: Landmarker, canonical: CanonicalFace) -> np.ndarray:
    """Return the results of :func:`measure_gaps` for the sharp and the small video, ``[2, 2, T]``."""
    probed = probe(str(path))
    frames = list(FrameReader(probed).frames(sample_indices(probed.pts_s, FPS)[: round(seconds * FPS)]))
    if (face := next((face for frame in frames[10::10] for face in faces_of(frame, landmarker)), None)) is None:
        raise SystemExit(f"{path}: no face was found")
    x, y, w, h = face.box.square(2.6, probed.width, probed.height)
    frames = [frame[y : y + h, x : x + w] for frame in frames]
    size = [2 * round(side * _SMALL_FACE_PX / face.box.height / 2) for side in (w, h)]
    small_frames = compress((cv2.resize(frame, size, interpolation=cv2.INTER_AREA) for frame in frames), *size)
    return np.stack([measure_gaps(video, landmarker, canonical) for video in (frames, small_frames)])


def _print_fraction(title: str, is_wrong: np.ndarray) -> None:
    """Print a row for the flags ``[2, N]`` of the mesh and of the correction."""
    if is_wrong.size:
        print(f"{title}, of {is_wrong.shape[1]}", *(f"{row.sum()} ({row.mean():.1%})" for row in is_wrong), sep=" | ")


def _join_frames(takes: list[np.ndarray]) -> np.ndarray:
    """Concatenate arrays along their last axis, without the frames that lack a face."""
    gaps = np.concatenate(takes, axis=-1)
    return gaps[..., np.isfinite(gaps).reshape(-1, gaps.shape[-1]).all(axis=0)]


def main() -> None:
    """Print a table with a column for the mesh, and one for the correction."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("closed", "parted", "talkers"):
        parser.add_argument(f"--{name}", nargs="+", type=Path, default=[])
    parser.add_argument("--seconds", type=float, default=10, help="of each talker (default: %(default)s)")
    given = parser.parse_args()
    cv2.setNumThreads(1)
    task_file = landmarker_file("bench.lip_gaps")
    landmarker = Landmarker(task_file, blendshapes=False)
    canonical = read_geometry(task_file)

    print("figure | mesh | corrected")
    if takes := [measure_gaps(take, landmarker, canonical) for take in _film_photos(given.closed, landmarker)]:
        _print_fraction("closed lips: frames that measure open", _join_frames(takes) >= _OPEN)
        ranges = np.transpose([np.ptp(np.nanpercentile(take, [5, 95], axis=1), axis=0) for take in takes])
        _print_fraction("closed lips: takes that flicker", ranges * _PUPILS_MM > _FLICKER_MM)
    if takes := [measure_gaps(take, landmarker, canonical) for take in _film_photos(given.parted, landmarker)]:
        is_shut = _join_frames(takes) < _OPEN
        _print_fraction("parted lips: frames that measure shut", is_shut)
        _print_fraction("parted lips: the same where the mesh is right", is_shut[:, ~is_shut[0]])
    if takes := [_measure_talker(path, given.seconds, landmarker, canonical) for path in given.talkers]:
        sharp, small = _join_frames(takes)
        reference = sharp[0]
        is_wide = reference >= _BARELY_PARTED[1]
        is_barely_parted = (reference >= _BARELY_PARTED[0]) & ~is_wide
        for name, gaps in (("sharp", sharp), ("100 px", small)):
            _print_fraction(f"{name}: barely parted lips that measure shut", gaps[:, is_barely_parted] < _OPEN)
            _print_fraction(f"{name}: wider gaps that measure shut", gaps[:, is_wide] < _OPEN)
        _print_fraction("100 px: closed lips that measure open", small[:, reference < _OPEN] >= _OPEN)
        errors_mm = _PUPILS_MM * np.abs(small - reference).mean(axis=1)
        print(f"100 px: mean error in mm, of {len(reference)}", *(f"{error:.2f}" for error in errors_mm), sep=" | ")


if __name__ == "__main__":
    main()
