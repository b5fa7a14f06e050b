"""Fits the measure ``company`` on talkers who are pasted in front of COCO's photos, and tests it on halves left out.

    python -m bench.company COCO TALKERS [--write]

Each half of the makers and photos is judged by a fit on the other half.
"""

import argparse
import json
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import cv2
import numpy as np
import scipy
from PIL import Image

from bench.fitting.refitting import add_source_option, store_version
from faceloom.curation.character.config import CharacterConfig
from faceloom.curation.character.silhouettes import SEGMENTATION_FILE, SilhouetteFinder
from faceloom.curation.measure.company import Company, measure_company_fraction
from faceloom.curation.overlays.patches import load_patch_encoder

_OUTLINES = "annotations/instances_*.json"
_PX = 256
_VIEWS = 5  # of a photo with people; others get two
_DECAY = 0.01


class Example(NamedTuple):
    """The ``patches[R, C, 384]`` of a picture, and the share of each that ``others[R, C]`` fill."""

    kind: str
    half: int
    patches: np.ndarray
    others: np.ndarray


def read_photos(folder: Path) -> Iterator[tuple[np.ndarray, np.ndarray]]:
    """Each photo in COCO's layout, uint8 RGB ``[H, W, 3]``, with the mask of its people, float32 ``[H, W]``."""
    for file in sorted(folder.glob(_OUTLINES)):
        listed = json.loads(file.read_text())
        people = [each for each in listed["annotations"] if each["category_id"] == 1]
        for image in listed["images"]:
            photo = _read(_locate_photo(file, image["file_name"]))
            mask = np.zeros(photo.shape[:2], np.float32)
            for shape in (each["segmentation"] for each in people if each["image_id"] == image["id"]):
                if isinstance(shape, dict):  # a crowd, as lengths of runs down the columns
                    mask.T.flat[np.repeat(np.arange(len(shape["counts"])) % 2 == 1, shape["counts"])] = 1
                else:
                    cv2.fillPoly(mask, [np.array(part, np.int32).reshape(-1, 2) for part in shape], (1,))
            yield photo, mask


def make_examples(coco: Path, talkers: Path) -> Iterator[Example]:
    """The talkers as they are, then pasted. The halves share neither a maker nor a photo."""
    describe, segmenter, random = load_patch_encoder(), SilhouetteFinder(CharacterConfig()), np.random.default_rng(0)
    halves: tuple[list[np.ndarray], ...] = ([], [])
    for number, maker in enumerate(sorted(talkers.iterdir())):
        for talker in map(_read, sorted(maker.iterdir())):
            halves[number % 2].append(talker)
            patches = describe(talker)
            yield Example("alone", number % 2, patches, np.zeros(patches.shape[:2], np.float32))
    for number, (photo, mask) in enumerate(read_photos(coco)):
        for at in random.integers(len(halves[number % 2]), size=_VIEWS if mask.any() else 2):
            talker = halves[number % 2][at]
            shape = np.array(talker.shape[:2])
            size = (shape * (mask.shape / shape).min() * random.uniform(0.5, 1)).astype(int)
            y, x = random.integers(mask.shape - size + 1)
            behind, people = (_resize(each[y : y + size[0], x : x + size[1]]) for each in (photo, mask))
            own = segmenter._mask(_resize(talker), (0, 0, _PX, _PX))
            behind = cv2.GaussianBlur(behind, (0, 0), random.uniform(0.2, 2))
            patches = describe(cv2.blendLinear(_resize(talker), behind, own, 1 - own))
            others = _resize(people * (1 - own), len(patches))
            kind = "others fill 10 % or more" if others.mean() >= 0.1 else "others fill less"
            yield Example(kind if people.any() else "pasted, alone", number % 2, patches, others)


def fit(examples: Sequence[Example]) -> np.ndarray:
    """Weights and bias of a logistic regression over all patches: float32 ``[385]``."""
    truth = np.ravel([each.others for each in examples])
    patches = np.reshape([each.patches for each in examples], (len(truth), -1))
    mean, deviation = patches.mean(axis=0), patches.std(axis=0)
    patches = (patches - mean) / deviation

    def compute_loss(fitted: np.ndarray) -> tuple[float, np.ndarray]:
        weights = fitted[:-1]
        logits = patches @ weights.astype(np.float32) + float(fitted[-1])
        errors = (scipy.special.expit(logits) - truth) / len(truth)
        loss = np.mean(np.logaddexp(0, logits) - truth * logits) + _DECAY * weights @ weights / 2
        return float(loss), np.append(errors @ patches + _DECAY * weights, errors.sum())

    best = scipy.optimize.minimize(compute_loss, np.zeros(len(mean) + 1), jac=True, method="L-BFGS-B", tol=1e-6).x
    return np.append(best[:-1] / deviation, best[-1] - best[:-1] @ (mean / deviation)).astype(np.float32)


def _locate_photo(outlines: Path, name: str) -> Path:
    return outlines.parents[1] / outlines.stem.removeprefix("instances_") / name


def _list_inputs(coco: Path, talkers: Path) -> Iterator[Path]:
    yield from sorted(talkers.glob("*/*"))
    for file in sorted(coco.glob(_OUTLINES)):
        yield file
        yield from (_locate_photo(file, image["file_name"]) for image in json.loads(file.read_text())["images"])


def _read(file: Path) -> np.ndarray:
    return np.asarray(Image.open(file).convert("RGB"))


def _resize(picture: np.ndarray, side: int = _PX) -> np.ndarray:
    return np.asarray(cv2.resize(picture, (side, side), interpolation=cv2.INTER_AREA))


def main() -> None:
    """Print how many pictures of each kind are rejected."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("coco", type=Path, help="photos and annotations/instances_*.json")
    parser.add_argument("talkers", type=Path, help="a folder for each maker, with crops that show one person")
    parser.add_argument("--write", action="store_true", help="store a fit on both halves as a new version")
    add_source_option(parser)
    given = parser.parse_args()
    examples = list(make_examples(given.coco, given.talkers))
    without = [fit([each for each in examples if each.half != half]) for half in (0, 1)]
    limit = Company.model_fields["max_share"].default
    for kind in sorted({each.kind for each in examples}):
        over = [
            measure_company_fraction(each.patches, without[each.half]) > limit for each in examples if each.kind == kind
        ]
        print(f"{kind}: {sum(over)} of {len(over)} rejected")
    if given.write:
        files, networks = _list_inputs(given.coco, given.talkers), [*Company.models, SEGMENTATION_FILE]
        store_version("company", lambda path: np.save(path, fit(examples)), files, given.sources, networks)


if __name__ == "__main__":
    main()
