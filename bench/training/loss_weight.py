"""Where each variant of the loss weight lies in the samples of a dataset, and how much it changes the loss.

It computes the trainer's weight for every sample, with the default δ and the layout ``contiguous49``. Padding does not
count. A cell without extra weight weighs 1.

- mouth and eyes: a sample's mean weight inside their outlines;
- mostly beside the face: the samples with more than half of their extra weight outside the region of the variant ``face``.

The picture shows ``norm`` and ``face`` on each sample: in the middle of the clip, and as means over the clip.
"""

import argparse
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from faceloom.audit.sheets.heat import LEGEND_HEIGHT, draw_legend, overlay_heatmap
from faceloom.audit.sheets.layout import BACKGROUND, GAP, LINE, Picture, paste, resized, write_text
from faceloom.curation.samples import kept_samples
from faceloom.errors import UserError
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.reading.motion_weight import DELTAS, Weights, face_region, motion_weight, valid_shares
from faceloom.shards.video import decode_video
from faceloom.training.batches.loss_weight import _mask_mouth_and_eyes, read_points_px
from faceloom.training.encoding.latents import STRIDE

_SHOWN = ("norm", "face")
_TILE_HEIGHT, _TILE_WIDTH = 160, 240


def measure(dataset: Path, picture: Path | None = None) -> None:
    """Print a table with a row per variant, and write the ``picture``."""
    found, sources, flows, strips = defaultdict(list), set(), set(), []
    for sample in kept_samples(find_dataset(dataset), None):
        if "flow.npy" not in sample:
            raise UserError(f"{dataset} has samples without flow; add it with: faceloom add {dataset} flow")
        meta = sample["meta.json"]
        sources.add(meta["source_key"])
        flows.add("{model}, scale {scale:.3g}, {iterations} iterations".format(**meta["flow"]))
        points_px = read_points_px(sample)
        shares = valid_shares(meta["n_valid"])
        face = face_region(points_px)
        features = _mask_mouth_and_eyes(points_px) * shares[:, None, None]
        shown = {}
        for variant in DELTAS:
            weight = motion_weight(sample["flow.npy"], meta["flow"]["p995"], variant, face=face)
            on_features = np.average(weight, weights=features)
            extra = weight[shares > 0] - 1
            is_beside = (extra * face[shares > 0]).sum() < extra.sum() / 2
            found[variant].append((on_features, is_beside, 1 + extra.mean(), (extra > 0).mean()))
            if variant in _SHOWN:
                shown[f"{variant} (mouth and eyes {on_features:.2f})"] = extra
        if picture:
            strips.append(_draw_strip(sample, shown))
    print(f"{len(found['norm'])} samples of {len(sources)} videos; flow: {'; '.join(sorted(flows))}\n")
    print("| variant | mouth and eyes, median | worst | mostly beside the face | mean weight (range) | cells above 1 |")
    print("|---" * 6 + "|")
    for variant, rows in found.items():
        on_features, beside, means, above_1 = np.transpose(rows)
        print(
            f"| `{variant}` | {np.median(on_features):.3f} | {on_features.min():.3f} | {beside.sum():.0f} | "
            f"{means.mean():.3f} ({means.min():.3f}–{means.max():.3f}) | {100 * above_1.mean():.1f} % |"
        )
    if picture:
        Image.fromarray(_arrange(strips)).save(picture)


def _draw_strip(sample: Mapping[str, Any], extras: Mapping[str, Weights]) -> Picture:
    """Draw two tiles for each of ``extras``: a caption, and the weight above 1 of the clip's own latents [F, 60, 90]."""
    meta = sample["meta.json"]
    frames = [resized(each, _TILE_HEIGHT, _TILE_WIDTH) for each in decode_video(sample["video.mp4"])[: meta["n_valid"]]]
    blurred = np.mean(frames, axis=0).astype(np.uint8)
    latent = len(frames) // 2 // STRIDE
    strip = np.full((_TILE_HEIGHT + 2 * LINE, 2 * len(extras) * _TILE_WIDTH + GAP, 3), BACKGROUND, np.uint8)
    write_text(strip, 0, 0, f"{meta['source_key']} at {meta['pts_s'][0]:.1f} s", bold=True)
    for at, (caption, extra) in enumerate(extras.items()):
        x = 2 * at * _TILE_WIDTH
        write_text(strip, x, LINE, f"{caption}: frame {latent * STRIDE}, and the clip's mean")
        paste(strip, x, 2 * LINE, overlay_heatmap(frames[latent * STRIDE], extra[latent], 1))
        paste(strip, x + _TILE_WIDTH, 2 * LINE, overlay_heatmap(blurred, extra.mean(axis=0), 1))
    return strip


def _arrange(strips: list[Picture]) -> Picture:
    """Put the strips into two columns below the legend."""
    height, width = strips[0].shape[:2]
    sheet = np.full((LEGEND_HEIGHT + (len(strips) + 1) // 2 * height, 2 * width, 3), BACKGROUND, np.uint8)
    paste(sheet, 0, 0, draw_legend("extra weight", 1))
    for at, strip in enumerate(strips):
        paste(sheet, at % 2 * width, LEGEND_HEIGHT + at // 2 * height, strip)
    return sheet


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dataset", type=Path, help="a build or dataset with flow")
    parser.add_argument("--picture", type=Path, help="write this PNG or JPEG, with the weight laid over each sample")
    args = parser.parse_args()
    try:
        measure(args.dataset, args.picture)
    except UserError as error:
        parser.error(str(error))
