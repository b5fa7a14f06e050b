"""Whether the flow is true, and whether it lies on the face, on the samples of a dataset.

    python -m bench.flow_quality DATASET [--samples 60] [--seed 0] [--sources GLOB] [--try A=B,C=D ...]

Samples are taken from the sources in turn, and each gives one latent frame, chosen at random. RAFT at full size is no
reference, because it follows lips no better than the cheap settings. The columns are:

- lips: the mean distance between the flow, including the camera's, and the steps of the lower lip's landmarks. Those
  jitter, so it cannot reach 0.
- warp: the mean error on the face, when one frame is warped by a known nod and an opening jaw.
- share: how much of the foreground flow (Eq. 6) lies on the face, on average.
- shaken: how much of that share is left when each frame is shifted at random, with a standard deviation of 6 px along each
  axis. Both runs lack a margin, so that no border moves. The median and the least are given for textured backgrounds, and
  the median for plain ones. A background is textured if a tenth of it has edges. Shares below 0.05 are left out.

The rows are the flow of a build on CPUs with ``raft-large`` and all refinements, with the camera, and as it is. ``--try``
adds the last with other keys of the section ``flow``. ``bench.cost`` measures the time.

The recorded table has ``--seed 1``. The recorded times are paired and in float32: of five real samples, with decoding, and
for ``flow.quick`` of three.
"""

import argparse
import itertools
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

import cv2
import numpy as np
import torch
from rich.table import Table

from bench.costs.curation import console
from faceloom.config import load
from faceloom.curation.config import CurationConfig
from faceloom.curation.flow.camera import _mask_background
from faceloom.curation.flow.config import STRIDE
from faceloom.curation.flow.estimator import FlowEstimator, resize_flow
from faceloom.curation.flow.foreground import extract_foreground
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.landmarks.topology import LIPS
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import read_field, read_index
from faceloom.shards.reading.motion_weight import FACE_GROWTH
from faceloom.shards.schema import HEIGHT, WIDTH, decode_field
from faceloom.shards.video import decode_video
from faceloom.weights.node_models import bring_to_node

ROWS = {
    "raft-large, with the camera": "model=raft-large,coarse=false,subtract_camera=false",
    "with the camera": "subtract_camera=false",
    "a build on CPUs": "",
}
SHAKE_PX, MARGIN_PX = 6, 16
LEAST_SHARE = 0.05
LOWER_LIP = [point for _, lower in LIPS[:2] for point in lower]
NOD_PX, JAW_PX = (0, 1, 3, 6, 8, 9), (0, 0, 4, 8, 5, 1)
EDGE, TEXTURED = 1.0, 0.1  # grey levels per px, and the share of the background that has so many


@dataclass(frozen=True)
class Excerpt:
    """The five frames whose pairs make one latent frame, and the frame in front of them, without bars."""

    frames: np.ndarray  # uint8 [6, H, W, 3]
    points_px: np.ndarray  # [6, 478, 2]

    def shake(self, px: float, seed: int) -> "Excerpt":
        """Cut off a margin, with a window whose place has a standard deviation of ``px``."""
        shifts = np.random.default_rng(seed).normal(0, px, (len(self.frames), 2))
        corners = MARGIN_PX + shifts.round().clip(-MARGIN_PX, MARGIN_PX).astype(int)
        height, width = (side - 2 * MARGIN_PX for side in self.frames.shape[1:3])
        frames = [frame[y : y + height, x : x + width] for frame, (x, y) in zip(self.frames, corners, strict=True)]
        return Excerpt(np.stack(frames), self.points_px - corners[:, None])

    def warp(self) -> tuple["Excerpt", np.ndarray]:
        """Animate the first frame. Also returns the true flow, which is downwards: ``[4, H, W]`` px."""
        points = self.points_px[0]
        rows, columns = np.indices(self.frames.shape[1:3], np.float32)
        head, jaw = (
            np.exp(-((np.hypot(columns - x, rows - y) / (reach * np.ptp(points[:, 1]))) ** 4))
            for (x, y), reach in ((points.mean(axis=0), 0.7), (points[LOWER_LIP].mean(axis=0), 0.2))
        )
        origins = [(rows - nod * head - gap * jaw).astype(np.float32) for nod, gap in zip(NOD_PX, JAW_PX, strict=True)]
        frames = [cv2.remap(self.frames[0], columns, y, cv2.INTER_CUBIC, None, cv2.BORDER_REFLECT) for y in origins]
        # A pixel goes to the row of the next frame that has the same origin.
        goals = [
            np.transpose([np.interp(now, then, rows[:, 0]) for now, then in zip(before.T, after.T, strict=True)])
            for before, after in itertools.pairwise(origins[1:])
        ]
        return Excerpt(np.stack(frames), np.stack([points] * len(frames))), np.stack(goals) - rows

    def mask_faces(self, growth: float) -> np.ndarray:
        """Mark the enlarged hull of the landmarks in the earlier frame of each pair: bool ``[4, H, W]``."""
        masks = np.zeros((STRIDE, *self.frames.shape[1:3]), np.uint8)
        for mask, points in zip(masks, self.points_px[1:-1], strict=True):
            middle = (points.min(axis=0) + points.max(axis=0)) / 2
            cv2.fillConvexPoly(mask, cv2.convexHull((middle + growth * (points - middle)).astype(np.int32)), (1,))
        return masks > 0

    def is_textured(self) -> bool:
        """Whether enough of the background has edges."""
        grey = cv2.GaussianBlur(self.frames[0].mean(axis=2), (0, 0), 2)
        height, width = grey.shape
        edges = (
            np.hypot(*np.gradient(grey))[_mask_background(self.points_px[0] / (width, height), width, height)] > EDGE
        )
        return bool(edges.sum() > TEXTURED * edges.size)


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dataset", type=Path)
    parser.add_argument("--samples", type=int, default=60)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--sources", default="*", metavar="GLOB", help="only sources with such a key")
    parser.add_argument("--try", dest="tried", nargs="+", default=[], metavar="A=B,C=D")
    args = parser.parse_args()
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    excerpts = list(itertools.islice(read_excerpts(args.dataset, args.seed, args.sources), args.samples))
    if not excerpts:
        parser.error(f"{args.dataset} has no sample whose source matches {args.sources}")
    textured = np.array([excerpt.is_textured() for excerpt in excerpts])
    shaken = f"shaken: {textured.sum()} textured", "least", f"{(~textured).sum()} plain"
    table = Table(f"{len(excerpts)} samples", "lips, px", "warp, px", "share", *shaken, box=None)
    for name, keys in (ROWS | {keys: keys for keys in args.tried}).items():
        estimator = load_estimator(keys)
        lips, warp, share, left = np.transpose([score(each, estimator, seed) for seed, each in enumerate(excerpts)])
        rich, plain = (left[chosen] if chosen.any() else np.array([np.nan]) for chosen in (textured, ~textured))
        cells = lips.mean(), warp.mean(), share.mean(), np.nanmedian(rich), np.nanmin(rich), np.nanmedian(plain)
        table.add_row(name, *(f"{cell:.2f}" for cell in cells))
    console.print(table)


def read_excerpts(dataset: Path, seed: int, sources: str) -> Iterator[Excerpt]:
    """Read one excerpt of each sample whose source matches the glob ``sources``."""
    by_source = defaultdict(list)
    for block in sorted({shard.part for shard in DatasetRecord.load(dataset).shards}):
        index, tar = read_index(index_path(dataset, block)), tar_path(dataset, block)
        for key in index.keys:
            meta = decode_field("meta.json", read_field(tar, index.entry(key, "meta.json")))
            if fnmatch(meta["source_key"], sources):
                by_source[meta["source_key"]].append((meta, tar, index, key))
    random = np.random.default_rng(seed)
    for meta, tar, index, key in filter(None, itertools.chain(*itertools.zip_longest(*by_source.values()))):
        first = STRIDE * random.integers((meta["n_valid"] - 2) // STRIDE)
        span = slice(first, first + STRIDE + 2)
        x0, x1 = meta["valid_x0x1"]
        frames = decode_video(read_field(tar, index.entry(key, "video.mp4")))
        landmarks = decode_field("landmarks.u16.npy", read_field(tar, index.entry(key, "landmarks.u16.npy")))
        points_px = to_crop(dequantise(landmarks), meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
        yield Excerpt(frames[span, :, x0:x1].copy(), points_px[span] - (x0, 0))


def load_estimator(keys: str) -> FlowEstimator:
    """Load the flow of a build on CPUs, with ``keys`` such as ``scale=0.5,every=1``."""
    config = load(CurationConfig, "build", [f"flow.{key}" for key in keys.split(",") if key]).flow
    return FlowEstimator(config, bring_to_node({config.model: "flow.model"})[config.model])


def score(excerpt: Excerpt, estimator: FlowEstimator, seed: int) -> tuple[float, float, float, float]:
    """Measure lips, warp, share and shaken, as the module's docstring defines them."""
    steady = excerpt.shake(0, seed)
    whole, share = estimate(steady, estimator)
    warped, truth = steady.warp()
    found, _ = estimate(warped, estimator)
    warp_px = np.hypot(found[..., 0], found[..., 1] - truth)[warped.mask_faces(1)].mean()
    _, shaken = estimate(excerpt.shake(SHAKE_PX, seed), estimator)
    return measure_lips(steady, whole), float(warp_px), share, shaken / share if share > LEAST_SHARE else np.nan


def measure_lips(excerpt: Excerpt, flows: np.ndarray) -> float:
    """Measure the mean distance in px between ``flows`` ``[4, H, W, 2]`` and the steps of the lower lip."""
    lip = excerpt.points_px[1:, LOWER_LIP]
    places = lip[:-1].round().astype(int).clip(0, np.array(flows.shape[2:0:-1]) - 1)
    found = flows[np.arange(STRIDE)[:, None], places[..., 1], places[..., 0]]
    return float(np.linalg.norm(found - np.diff(lip, axis=0), axis=2).mean())


def estimate(excerpt: Excerpt, estimator: FlowEstimator) -> tuple[np.ndarray, float]:
    """Estimate the latent frame's flow with the camera's, ``[4, H, W, 2]``, and the face's share of its foreground."""
    # The pair in front is computed too, so that the steps of RAFT lie as in a whole sample.
    first = 0 if estimator.config.every > 1 else 1
    pairs = list(estimator.split_pairs(excerpt.frames[first:], excerpt.points_px[first:]))[-STRIDE:]
    height, width = excerpt.frames.shape[1:3]
    whole = [resize_flow(own if camera is None else own + camera, height, width).cpu().numpy() for own, camera in pairs]
    foregrounds = [extract_foreground(own.norm(dim=2))[0].cpu().numpy() for own, _ in pairs]
    kept = np.stack([cv2.resize(foreground, (width, height)) for foreground in foregrounds])
    return np.stack(whole), float(kept[excerpt.mask_faces(FACE_GROWTH)].sum() / max(kept.sum(), 1e-6))


if __name__ == "__main__":
    main()
