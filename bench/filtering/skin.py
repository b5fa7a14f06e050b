"""Whether the landmarks err more for some people, and whether the rule on motion asks more of those with darker skin.

    python -m bench.skin --photos portraits/*.jpg [--people 4]
    python -m bench.skin --photos neutral_front/*.jpg --groups london_info.csv

The portraits must be lit alike. The darkest, the middle and the lightest faces are each filmed as a still photo: for 3 s, by
a camera that drifts, with noise and H.264. So all motion that is measured is an error. A silent turn of 10° is then added
to the poses, which should count as motion.

The five takes are large, small, dim, both, and with sunglasses. The limits per cm of jitter were chosen on other takes.

With --groups, the landmarks are instead compared with the points that the makers of the Face Research Lab London Set placed
(DeBruine & Jones, 2017; CC BY 4.0). Each photo needs its .tem file beside it. The repository debruine/webmorphR.stim has them
in inst/neutral_front, and the table in data-raw. Photos are scaled to a sample's height. An error is the distance between two
points with the same meaning, in % of the distance between the pupils; no offset between the two conventions is removed.
Lips are closed if their inner middles are less than 3 % of that distance apart, which is about 2 mm.
These are the landmarks of the mesh alone; ``bench.lip_gaps`` measures the correction of the lips.
"""

import argparse
import csv
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from fractions import Fraction
from pathlib import Path
from typing import NamedTuple

import av
import cv2
import numpy as np
from scipy.spatial.transform import Rotation

from bench.filtering.noise_floor import SIGMA, followed
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.measure.occlusion import skin_colours, skin_points
from faceloom.curation.motion.statistics import MotionConfig, keep_own_motion, measure_jitter_cm, statistics_of_motion
from faceloom.landmarks.extract import measured_record
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.landmarks.landmarker import Face
from faceloom.landmarks.mouth import lip_gap_cm, mouth_aspect_ratio
from faceloom.shards.schema import FPS, HEIGHT
from faceloom.weights.models import model_path

_HEADINGS = (
    *(
        "skin",
        "takes",
        "false head range, median",
        "largest",
        "largest per cm of jitter",
        "the same for the expression",
    ),
    "turns that count",
)
_FRAMES, _TURN_DEG = 36, 10.0
_IRISES = [468, 473]
_SAME_POINTS = {
    "pupils": {468: 0, 473: 1},
    "lids": {159: 20, 145: 29, 386: 25, 374: 32},
    "eye corners": {33: 18, 133: 22, 362: 23, 263: 27},
    "lips": {0: 90, 13: 96, 14: 101, 17: 106},
    "mouth corners": {61: 87, 291: 93},
}
"""MediaPipe's numbers, and those of the London Set. Lids and lips are compared at their middles."""
_CLOSED_PERCENT = 3.0


class Take(NamedTuple):
    """How a photo is filmed. ``light`` multiplies its levels."""

    face_px: int
    light: float = 1.0
    sunglasses: bool = False


_TAKES = Take(160), Take(160, 0.35), Take(75), Take(75, 0.35), Take(75, sunglasses=True)


def film(photo: np.ndarray, face: Face, take: Take, random: np.random.Generator) -> Iterator[np.ndarray]:
    """Square frames (uint8 RGB) around the ``face`` in ``photo``."""
    scale = take.face_px / float(face_height_px(face.points, *photo.shape[1::-1]))
    small, side = cv2.resize(photo, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA), 2 * take.face_px
    for eye in face.points[_IRISES, :2] * small.shape[1::-1] if take.sunglasses else ():
        cv2.circle(small, eye.round().astype(int), take.face_px // 7, (10, 10, 10), -1, cv2.LINE_AA)
    drifts = random.normal(0, 1, (_FRAMES, 2)).cumsum(axis=0)
    views = (cv2.getRectSubPix(small, (side, side), np.multiply(face.box.centre, scale) + drift) for drift in drifts)
    frames = (np.clip(random.normal(take.light * view, SIGMA), 0, 255).astype(np.uint8) for view in views)
    return compress(frames, side, side)


def compress(frames: Iterable[np.ndarray], width: int, height: int) -> Iterator[np.ndarray]:
    """Yield uint8 RGB frames of this size as H.264 at crf 28 leaves them."""
    encoder, decoder = av.CodecContext.create("libx264", "w"), av.CodecContext.create("h264", "r")
    encoder.width, encoder.height, encoder.pix_fmt, encoder.time_base = (
        width,
        height,
        "yuv420p",
        Fraction(1, round(FPS)),
    )
    encoder.options = {"crf": "28", "preset": "veryfast", "tune": "zerolatency", "threads": "1"}
    for number, pixels in enumerate(frames):
        frame = av.VideoFrame.from_ndarray(pixels)
        frame.pts = number
        for packet in encoder.encode(frame):
            yield from (each.to_ndarray(format="rgb24") for each in decoder.decode(packet))


def measure(frames: list[np.ndarray], finder: FaceFinder, canonical: CanonicalFace) -> list[float] | None:
    """The false head range, both statistics over the jitter, and whether a turn counts. None without a face."""
    if not (found := finder.census(frames[0])):
        return None
    faces, size = list(followed(frames, found[0].box, finder)), frames[0].shape[:2]
    points, blendshapes = np.stack([face.points for face in faces]), np.stack([face.blendshapes for face in faces])
    record, metric = measured_record(points, blendshapes, *size, canonical)
    still = statistics_of_motion(record.pose, mouth_aspect_ratio(points, *size), lip_gap_cm(metric), blendshapes, FPS)
    jitter_cm, pose = measure_jitter_cm(metric[:, canonical.basis]), record.pose.copy()
    turn = Rotation.from_euler("y", _TURN_DEG / 2 * np.sin(np.linspace(0, 2 * np.pi, len(pose)))[:, None], degrees=True)
    pose[:, :3, :3] = turn.as_matrix() @ pose[:, :3, :3]
    silent = statistics_of_motion(pose, mouth_aspect_ratio(points, *size), np.zeros(len(pose)), blendshapes, FPS)
    return [
        *(still["head_range_deg"], still["head_range_deg"] / jitter_cm, still["expression_activity"] / jitter_cm),
        keep_own_motion(silent, jitter_cm)["head_range_deg"] >= MotionConfig().min_head_range_deg,
    ]


def compare_points(path: Path, finder: FaceFinder) -> list[float]:
    """The mean error of each part, then the makers' gap between the lips and ours. All in % of the pupils' distance."""
    photo = cv2.imread(str(path), cv2.IMREAD_COLOR_RGB)
    small = cv2.resize(photo, None, fx=HEIGHT / len(photo), fy=HEIGHT / len(photo), interpolation=cv2.INTER_AREA)
    if not (found := finder.census(small)) or (face := finder.follow(small, found[0].box)) is None:
        raise SystemExit(f"{path}: no face was found")
    ours = face.points[:, :2] * photo.shape[1::-1]
    theirs = np.loadtxt(path.with_suffix(".tem"), skiprows=1, max_rows=189)
    errors = [np.mean([math.dist(ours[a], theirs[b]) for a, b in same.items()]) for same in _SAME_POINTS.values()]
    gaps = theirs[101, 1] - theirs[96, 1], ours[14, 1] - ours[13, 1]
    return [100 * each / math.dist(theirs[0], theirs[1]) for each in (*errors, *gaps)]


def print_errors(photos: list[Path], table: Path, finder: FaceFinder) -> None:
    """Print the mean and the largest errors for each group of the makers' ``table``."""
    people = {row["face_id"]: row for row in csv.DictReader(table.read_text().splitlines())}
    groups = defaultdict(list)
    for path in photos:
        person, row = people[path.stem.partition("_")[0]], compare_points(path, finder)
        for group in ("all", person["face_eth"], person["face_gender"]):
            groups[group].append(row)
    print("group", "people", *_SAME_POINTS, "closed lips that measure open", "their widest gap", sep=" | ")
    for group, rows in sorted(groups.items()):
        *errors, their_gaps, our_gaps = np.transpose(rows)
        gaps = our_gaps[their_gaps < _CLOSED_PERCENT]
        opened = f"{(gaps >= _CLOSED_PERCENT).sum()} of {len(gaps)}"
        figures = (f"{each.mean():.1f}, {each.max():.1f}" for each in errors)
        print(group, len(rows), *figures, opened, f"{gaps.max(initial=0):.1f}", sep=" | ")


def main() -> None:
    """Print a row for each tone or group."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--photos", nargs="+", type=Path, required=True)
    parser.add_argument("--people", type=int, default=4, help="of each tone (default: %(default)s)")
    parser.add_argument("--groups", type=Path, help="the London Set's table of people; measures the landmarks' error")
    given = parser.parse_args()
    cv2.setNumThreads(1)
    task_file, random = model_path("face_landmarker", "bench.skin"), np.random.default_rng(0)
    finder, canonical = FaceFinder(task_file, CensusConfig()), read_geometry(task_file)
    if given.groups:
        print_errors(given.photos, given.groups, finder)
        return
    photos = (cv2.imread(str(path), cv2.IMREAD_COLOR_RGB) for path in given.photos)
    people = [(photo, face) for photo in photos for face in finder.census(photo)[:1]]
    people.sort(key=lambda each: skin_colours(*each, skin_points(canonical)[0]).mean())
    print(*_HEADINGS, sep=" | ")
    for step, tone in enumerate(("darkest", "middle", "lightest")):
        chosen = people[step * (len(people) - given.people) // 2 :][: given.people]
        takes = (list(film(*person, take, random)) for person in chosen for take in _TAKES)
        rows = np.array([row for frames in takes if (row := measure(frames, finder, canonical))])
        figures = len(rows), np.median(rows[:, 0]), *rows[:, :3].max(axis=0), *rows[:, 3:].sum(axis=0)
        print(tone, *(f"{each:.2g}" for each in figures), sep=" | ")


if __name__ == "__main__":
    main()
