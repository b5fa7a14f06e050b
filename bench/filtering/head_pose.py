"""Compare the head angles that a build measures with public labels, in the middle of the frame and at its side.

    python -m bench.head_pose ~/AFLW2000 ~/HeadPoseImageDatabase

Each folder is searched with its subfolders, and gets its own tables. Two layouts are read:

- AFLW2000-3D (Zhu et al., 2016): each image has a .mat file beside it, with ``Pose_Para`` and ``pt3d_68``. As usual for
  this set, labels beyond 99° are skipped, and errors are in its own Euler angles, so they compare with published ones.
- Pointing'04 (Gourier et al., 2004): a name such as personne01157+15-45.jpg ends with the tilt and the pan. People
  looked at markers, partly with their eyes, so large labels may exaggerate. Roll has no label.

Each image is pasted into a grey 1280 × 720 frame, once in the middle and once at a fifth of the width. The face is
detected and tracked there as in a build. Errors are mean absolute differences over the faces that are found in both
places, up to a labelled yaw of 45° and beyond. The second table shows what yaw the ledger has for each labelled yaw.
"""

import argparse
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import cv2
import numpy as np
import scipy
from scipy.spatial.transform import Rotation

from faceloom import config
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.landmarks.head_pose import fit_as_seen
from faceloom.weights.models import model_path

_FRAME_SIZE = (1280, 720)
_IMAGE_SIDE_PX = 500
"""The longer side of an image in the frame."""
_PLACES = {"middle": 0.5, "side": 0.2}
"""The x of an image's centre, as a fraction of the frame's width."""
_IMAGE_SUFFIXES = {".bmp", ".jpeg", ".jpg", ".png"}
_POINTING_NAME = re.compile(r"personne\d+(?P<tilt>[+-]\d+)(?P<pan>[+-]\d+)")
_MAX_LABEL_DEG = 99
_MAX_MODERATE_YAW_DEG = 45
_YAW_STEP_DEG = 15


class LabelledImage(NamedTuple):
    """An image of a face with its head pose.

    Attributes:
        path: The image's file.
        angles_deg: The yaw, pitch and roll, with the signs of :func:`head_pose_deg`. NaN if there is no label.
        euler_order: The order of the intrinsic rotations that these angles describe, as SciPy spells it.
        centre: A point on the labelled face in px, or None if the largest face is meant.
    """

    path: Path
    angles_deg: np.ndarray
    euler_order: str
    centre: np.ndarray | None


def read_labels(folder: Path) -> Iterator[LabelledImage]:
    """Yield the images below ``folder`` that have a label in one of the two layouts."""
    for path in sorted(folder.rglob("*")):
        # macOS leaves hidden companions of images in archives.
        if path.suffix.lower() not in _IMAGE_SUFFIXES or path.name.startswith("."):
            continue
        if match := _POINTING_NAME.fullmatch(path.stem):
            yield LabelledImage(path, -np.array([float(match["pan"]), float(match["tilt"]), np.nan]), "YXZ", None)
        elif (label_path := path.with_suffix(".mat")).exists():
            try:
                label = scipy.io.loadmat(label_path)
                pitch, yaw, roll = np.degrees(label["Pose_Para"][0, :3])
                centre = label["pt3d_68"][:2].mean(axis=1)
            except (KeyError, OSError, ValueError, scipy.io.matlab.MatReadError) as error:
                raise SystemExit(f"{label_path} is no label of AFLW2000-3D ({error!r}); remove it") from error
            if max(abs(pitch), abs(yaw), abs(roll)) <= _MAX_LABEL_DEG:
                yield LabelledImage(path, -np.array([yaw, pitch, roll]), "XYZ", centre)


def find_landmarks(labelled: LabelledImage, place: float, finder: FaceFinder) -> np.ndarray | None:
    """Paste an image into a frame at ``place``, and return the labelled face's landmarks, or None if it is not found."""
    if (image := cv2.imread(str(labelled.path), cv2.IMREAD_COLOR_RGB)) is None:
        raise SystemExit(f"{labelled.path} cannot be read as an image; remove it")
    scale = _IMAGE_SIDE_PX / max(image.shape[:2])
    image = cv2.resize(image, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA if scale < 1 else cv2.INTER_CUBIC)
    frame = np.full((*_FRAME_SIZE[::-1], 3), 128, np.uint8)
    height, width = image.shape[:2]
    x = round(place * _FRAME_SIZE[0] - width / 2)
    y = (_FRAME_SIZE[1] - height) // 2
    frame[y : y + height, x : x + width] = image

    for face in finder.census(frame):
        if labelled.centre is None or face.box.holds(tuple(labelled.centre * scale + (x, y))):
            tracked = finder.follow(frame, face.box)
            return None if tracked is None else tracked.points
    return None


def measure_poses(
    labelled: LabelledImage, finder: FaceFinder, canonical: CanonicalFace
) -> dict[str, np.ndarray] | None:
    """Return the face's pose ``[4, 4]`` for each place, or None if it is missed in a place."""
    poses = {}
    for place_name, place in _PLACES.items():
        if (points := find_landmarks(labelled, place, finder)) is None:
            return None
        poses[place_name] = fit_as_seen(points[None], *_FRAME_SIZE, canonical).pose[0]
    return poses


def measure_errors_deg(labelled: LabelledImage, pose: np.ndarray) -> np.ndarray:
    """Return the absolute errors of yaw, pitch and roll, in the label's own Euler angles."""
    angles_deg = Rotation.from_matrix(pose[:3, :3]).as_euler(labelled.euler_order, degrees=True)
    differences_deg = angles_deg[[labelled.euler_order.index(axis) for axis in "YXZ"]] - labelled.angles_deg
    return np.asarray(np.abs((differences_deg + 180) % 360 - 180))


def print_tables(
    images: Sequence[LabelledImage], poses: Sequence[dict[str, np.ndarray] | None], max_yaw_deg: float
) -> None:
    """Print the mean errors, and the measured yaw for each labelled yaw. ``max_yaw_deg`` is a build's limit."""
    found = [(image, by_place) for image, by_place in zip(images, poses, strict=True) if by_place]
    print("labelled yaw | faces | place | errors of yaw | pitch | roll")
    for is_moderate, name in ((True, "up to"), (False, "beyond")):
        group = [pair for pair in found if (abs(pair[0].angles_deg[0]) <= _MAX_MODERATE_YAW_DEG) == is_moderate]
        for place in sorted(group[0][1]) if group else ():
            errors_deg = np.mean([measure_errors_deg(image, by_place[place]) for image, by_place in group], axis=0)
            cells = ("" if np.isnan(error_deg) else f"{error_deg:.1f}°" for error_deg in errors_deg)
            print(f"{name} {_MAX_MODERATE_YAW_DEG}°", len(group), place, *cells, sep=" | ")

    def round_yaw(image: LabelledImage) -> int:
        return _YAW_STEP_DEG * round(abs(image.angles_deg[0]) / _YAW_STEP_DEG)

    print(f"\nlabelled yaw | images | found | median measured yaw | within max_yaw_deg of {max_yaw_deg:g}")
    for label_deg in sorted({*map(round_yaw, images)}):
        group_poses = [by_place["middle"] for image, by_place in found if round_yaw(image) == label_deg]
        yaws_deg = np.abs(head_pose_deg(np.reshape(group_poses, (-1, 4, 4)))[:, 0])
        num_images = sum(round_yaw(image) == label_deg for image in images)
        median = f"{np.median(yaws_deg):.0f}°" if group_poses else ""
        print(f"{label_deg}°", num_images, len(yaws_deg), median, (yaws_deg <= max_yaw_deg).sum(), sep=" | ")


def main() -> None:
    """Print the tables for each folder."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folders", nargs="+", type=Path, help="copies of AFLW2000-3D or Pointing'04, or parts of them")
    images_by_folder = {folder: [*read_labels(folder)] for folder in parser.parse_args().folders}
    for folder, images in images_by_folder.items():
        if not images:
            parser.error(f"{folder} has no image with a .mat file beside it, or with a name like personne01157+15-45")

    cv2.setNumThreads(1)
    settings = config.load(CurationConfig, "build")
    task_file = model_path("face_landmarker", "bench.head_pose")
    finder = FaceFinder(task_file, settings.census)
    canonical = read_geometry(task_file)
    for folder, images in images_by_folder.items():
        poses = [measure_poses(image, finder, canonical) for image in images]
        print(f"\n{folder}: {sum(by_place is not None for by_place in poses)} of {len(images)} faces were found\n")
        print_tables(images, poses, settings.motion.max_yaw_deg)


if __name__ == "__main__":
    main()
