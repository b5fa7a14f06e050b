"""How often the measure `cover` takes a face for covered, and the fit of its weights.

    python -m bench.covers FOLDER [--fit]

FOLDER has a subfolder of portraits (JPEG or PNG) for each group of people or kind of cover. Each gets a row.

With `--fit`, all faces must be uncovered, and each subfolder counts alike. Hands, microphones, sunglasses and other things
are drawn at or near them, and the result is a new version of the weights `covers`.
"""

import argparse
import json
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import scipy
from PIL import Image

from bench.fitting.covers_drawn import draw_cover, wear
from bench.fitting.refitting import add_source_option, choose_newest, store_version
from faceloom.curation.measure.cover import Cover
from faceloom.curation.quality.config import DINO_FILE
from faceloom.curation.quality.covers import PARTS, CoverFinder
from faceloom.landmarks.landmarker import Landmarker
from faceloom.weights.models import model_path

_DRAWINGS, _LONGEST_PX = 1800, 400
_PENALTY = 0.03  # with less, the fit learns the drawings, and misses more real covers
_SPOTS = [0.8, 1.4]  # what the middle of the lips and a single eye count; with more, smiles and glasses are covers

Portrait = tuple[np.ndarray, np.ndarray]
"""A picture, and its landmarks ``[478, 2]`` in px."""


def read_portraits(folder: Path, landmarker: Landmarker) -> Iterator[Portrait]:
    """The pictures of ``folder`` that show a face."""
    for path in _list_pictures(folder):
        image = Image.open(path).convert("RGB")
        image.thumbnail((_LONGEST_PX, _LONGEST_PX))
        picture = np.array(image)
        for face in landmarker.faces(picture, (0, 0, *image.size))[:1]:
            yield picture, face.points[:, :2] * image.size


def _list_pictures(folder: Path) -> list[Path]:
    return sorted(each for each in folder.iterdir() if each.suffix.lower() in (".jpg", ".jpeg", ".png"))


def fit(groups: list[list[Portrait]], finder: CoverFinder, drawings: int = _DRAWINGS) -> dict[str, list[float]]:
    """The weights for each part of the face."""
    random, seen, hidden = np.random.default_rng(0), [], []
    for number in range(drawings):
        group, others = groups[number % len(groups)], groups[random.integers(len(groups))]
        picture, points = group[number // len(groups) % len(group)]
        opacity = np.zeros(picture.shape[:2])
        if random.random() < 0.75:
            picture, opacity = draw_cover(picture, points, others[0][0], random)
        if random.random() < 0.6:
            picture = wear(picture, random)
        seen.append(finder.extract_landmark_features(picture, points + random.normal(0, 2, 2)))
        hidden.append(scipy.ndimage.map_coordinates(opacity, points.T[::-1], order=1))
    return {
        part: _regress(np.concatenate([each[part] for each in seen]), np.array(hidden)[:, at].ravel())
        for part, at in PARTS.items()
    }


def _regress(seen: np.ndarray, hidden: np.ndarray) -> list[float]:
    """Logistic regression of ``hidden[N]`` on ``seen[N, D]``, by Newton's method."""
    weights, penalty = np.zeros(seen.shape[1]), np.diag(2 * _PENALTY * len(seen) * seen.var(axis=0))
    for _ in range(8):
        guess = scipy.special.expit(seen @ weights)
        curvature = (seen.T * guess * (1 - guess)) @ seen + penalty
        weights -= np.linalg.solve(curvature, seen.T @ (guess - hidden) + penalty @ weights)
    return [round(float(weight), 4) for weight in weights]


def main() -> None:
    """Print the table, or write the fit."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--fit", action="store_true")
    add_source_option(parser)
    given = parser.parse_args()
    finder = CoverFinder(model_path(DINO_FILE, "bench.covers"), choose_newest().locate("covers"))
    landmarker = Landmarker(model_path("face_landmarker", "bench.covers"))
    folders = sorted(given.folder.glob("*/"))
    groups = {folder.name: group for folder in folders if (group := [*read_portraits(folder, landmarker)])}
    if not groups:
        parser.error(f"no subfolder of {given.folder} has a picture of a face")
    if given.fit:
        text = json.dumps(fit([*groups.values()], finder) | {"spots": _SPOTS}) + "\n"
        files = [file for folder in folders for file in _list_pictures(folder)]
        store_version(
            "covers", lambda path: path.write_text(text), files, given.sources, [DINO_FILE, "face_landmarker"]
        )
        return
    print("| | faces | covered | mouth, highest | eyes, highest |\n|---|---|---|---|---|")
    for name, group in groups.items():
        shares = [finder.estimate(*portrait) for portrait in group]
        highest = " | ".join(f"{max(each[part] for each in shares):.2f}" for part in PARTS)
        print(f"| {name} | {len(group)} | {sum(map(Cover().is_covered, shares))} | {highest} |")


if __name__ == "__main__":
    main()
