"""Fits the weights ``patches`` on graphics that are pasted into crops of any footage, and tests them by maker.

    python -m bench.patches FOLDER... [--labels FOLDER] [--write]

A video without labels must be free of overlays and insets, and counts as its own maker. Makers kept aside are skipped.
Labelled overlays are never trained on. They are the test: each quarter of the makers is judged by a fit on the others.
"""

import argparse
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import cv2
import numpy as np

from bench.fitting.patches_drawn import paste_overlays, paste_surround, wear
from bench.fitting.refitting import add_source_option, store_version
from bench.verdicts.labelling import OURS, Video, read_makers
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.overlays.bars import BarFinder
from faceloom.curation.overlays.patches import PATCH_GRID_SIZE, compute_patch_logits, load_patch_encoder, score_patches
from faceloom.curation.quality.config import DINO_FILE
from faceloom.video.errors import VideoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.weights.models import file_sha256, model_path

_FRAMES, _CROPS, _PASTED, _FOLDS = 4, 2, 2, 4  # of a video, of a frame, of a crop, and of the makers
_SECONDS, _PX, _LEAST_FACE_PX = 12, 336, 60
_COVERED = 0.2  # of a patch
_STEPS, _BATCH, _DECAY = 1000, 512, 0.001


class Crop(NamedTuple):
    """A ``picture`` (uint8 RGB), and the share of each patch that is in the ``labelled[R, C]`` box of an overlay."""

    maker: str
    picture: np.ndarray
    labelled: np.ndarray


class Example(NamedTuple):
    """The ``patches[R, C, 384]`` of a ``crop``, and the share of each with a ``pasted[R, C, 2]`` overlay and surround."""

    crop: Crop
    patches: np.ndarray
    pasted: np.ndarray


def read_crops(path: Path, maker: str, video: Video | None, finder: FaceFinder) -> Iterator[Crop]:
    """Random crops around the largest face, within the bars. Raises :class:`VideoError`."""
    probed, bars, random = probe(str(path)), BarFinder(), np.random.default_rng(path.stat().st_size)
    times_s = probed.pts_s - probed.pts_s[0]
    at = np.unique(times_s.searchsorted(np.linspace(0.1, 0.9, _FRAMES) * min(times_s[-1], _SECONDS)))
    frames = [*FrameReader(probed).frames(at)]
    for frame in frames:
        bars.add(frame)
    corner, extent = np.reshape(bars.content(), (2, 2))
    for time_s, frame in zip(times_s[at], frames, strict=True):
        mask = np.zeros(frame.shape[:2], np.float32)
        for t0_s, t1_s, *box in video.overlays if video else ():
            if t0_s <= time_s <= t1_s:
                x0, y0, x1, y1 = np.multiply(box[:4], mask.shape[::-1] * 2).astype(int)
                mask[y0:y1, x0:x1] = 1
        for face in [
            each.box for each in finder.detect_large_faces(frame)[:1] if each.box.height >= _LEAST_FACE_PX
        ] * _CROPS:
            shape = np.array([(1.32, 0.76), (0.76, 1.32), (1, 1)][random.integers(3)])
            size = (shape * min(face.height * random.uniform(2.5, 6), *extent / shape)).astype(int)
            x, y = np.clip(face.centre - size * random.uniform(0.3, (0.7, 0.5)), corner, corner + extent - size)
            part = np.s_[int(y) : int(y) + size[1], int(x) : int(x) + size[0]]
            yield Crop(maker, _resize(frame[part], (shape * _PX).astype(int).tolist()), _resize(mask[part]))


def make_examples(crops: Sequence[Crop]) -> Iterator[Example]:
    """Each crop as it is, and those without a real overlay also with pasted graphics."""
    describe, random, empty = (
        load_patch_encoder(),
        np.random.default_rng(0),
        np.zeros((PATCH_GRID_SIZE, PATCH_GRID_SIZE), np.float32),
    )
    for crop in crops:
        yield Example(crop, describe(crop.picture), np.dstack([empty, empty]))
        for _ in range(0 if crop.labelled.any() else _PASTED):
            is_inset, other = random.random() < 0.35, crops[random.integers(len(crops))].picture
            own = cv2.convertScaleAbs(crop.picture[:, :: random.choice([1, -1])], alpha=random.uniform(0.7, 1.3))
            picture, mask = (paste_surround if is_inset else paste_overlays)(own, other, random)
            pasted = [empty, _resize(mask)] if is_inset else [_resize(mask), empty]
            yield Example(crop, describe(wear(picture, random)), np.dstack(pasted))


def fit(examples: Sequence[Example]) -> np.ndarray:
    """Weights and bias of both heads: float32 ``[385, 2]``."""
    import torch

    used = [each for each in examples if not each.crop.labelled.any()]
    patches = torch.from_numpy(np.stack([each.patches for each in used])).flatten(0, 2)
    pasted = torch.from_numpy(np.stack([each.pasted for each in used])).flatten(0, 2)
    counted = (pasted >= _COVERED) | (pasted.sum(1, keepdim=True) == 0)  # a surround may have text, and a banner is one
    torch.manual_seed(0)
    network = torch.nn.Linear(patches.shape[1], 2)
    optimiser = torch.optim.Adam(network.parameters(), weight_decay=_DECAY)
    for step, at in enumerate(torch.randint(len(patches), (_STEPS, _BATCH))):
        optimiser.param_groups[0]["lr"] = 0.005 * (1 - step / _STEPS)
        optimiser.zero_grad()
        torch.nn.BCEWithLogitsLoss(counted[at].float())(network(patches[at]), pasted[at].sign()).backward()
        optimiser.step()
    return torch.vstack([network.weight.T, network.bias]).detach().numpy()


def print_test(examples: Sequence[Example]) -> None:
    """Print how many real crops of unseen makers are over each limit."""
    makers, rows = sorted({each.crop.maker for each in examples}), []
    for unseen in (makers[fold::_FOLDS] for fold in range(_FOLDS)):
        fitted = fit([each for each in examples if each.crop.maker not in unseen])
        real = (each for each in examples if each.crop.maker in unseen and not each.pasted.any())
        rows += [
            (each.crop.labelled.sum(), score_patches(compute_patch_logits(each.patches, fitted)).max()) for each in real
        ]
    areas, scores = np.transpose(rows)
    for kind, own in ("with an overlay", scores[areas >= 1]), ("clean", scores[areas == 0]):
        print(f"{len(own)} crops {kind}:", ", ".join(f"{(own > limit).sum()} over {limit}" for limit in range(7)))


def _resize(picture: np.ndarray, size: Sequence[int] = (PATCH_GRID_SIZE, PATCH_GRID_SIZE)) -> np.ndarray:
    return np.asarray(cv2.resize(picture, size, interpolation=cv2.INTER_AREA))


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folders", type=Path, nargs="+")
    parser.add_argument("--labels", type=Path, default=OURS)
    parser.add_argument("--write", action="store_true", help="store a fit on all makers as a new version")
    add_source_option(parser)
    given = parser.parse_args()
    known = {video.sha256: (maker, video) for maker in read_makers(given.labels) for video in maker.videos}
    finder, crops = FaceFinder(model_path("face_landmarker", "census"), CensusConfig()), {}
    for path in (each for folder in given.folders for each in sorted(folder.rglob("*")) if each.is_file()):
        maker, video = known.get(file_sha256(path), (None, None))
        try:
            if not (maker and maker.is_aside):
                crops[path] = [*read_crops(path, maker.repository if maker else path.name, video, finder)]
        except VideoError as error:
            print(f"skipped {path}: {error}")
    examples = [*make_examples([crop for each in crops.values() for crop in each])]
    if len({each.crop.maker for each in examples if each.pasted.any()}) < _FOLDS:
        parser.error(f"the footage must show faces without overlays, from at least {_FOLDS} makers")
    print_test(examples)
    if given.write:
        files, networks = filter(crops.get, crops), [DINO_FILE, "face_landmarker"]
        store_version("patches", lambda path: np.save(path, fit(examples)), files, given.sources, networks)


if __name__ == "__main__":
    main()
