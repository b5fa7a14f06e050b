"""How well `text_share` separates footage with text from footage without, and what a sampled frame costs.

    python -m bench.text --videos DIR --with-text FILE [--looks 4]

FILE names the videos that show text, one per line. Frames are sampled a second apart around the middle of each video, in
the largest centre crop. The largest face counts as the tracked one. A video is flagged if its `text_share` exceeds the
threshold.
"""

import argparse
import time
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.crop.config import CropConfig
from faceloom.curation.crop.window import choose_window
from faceloom.curation.measure.text import TEXT_FILES
from faceloom.curation.overlays.text_lines import find_text
from faceloom.curation.overlays.text_networks import TextFinder
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.weights.models import model_path

LIMITS = (0.001, 0.002, 0.005, 0.01, 0.02)


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=Path, required=True, metavar="DIR")
    parser.add_argument("--with-text", type=Path, required=True, metavar="FILE", help="names of the videos with text")
    parser.add_argument("--looks", type=int, default=4, help="looks at each video (default: %(default)s)")
    args = parser.parse_args()
    cv2.setNumThreads(1)

    lines, characters = (model_path(name, "bench.text") for name in TEXT_FILES)
    finder = TextFinder(lines, characters)
    videos = sorted(args.videos.glob("*.mp4"))
    labelled = set(args.with_text.read_text("utf-8").split("\n")) - {""}
    if unknown := labelled - {video.name for video in videos}:
        parser.error(f"{args.videos} has no {', '.join(sorted(unknown))}")
    faces = FaceFinder(landmarker_file("bench.text"), CensusConfig(tiles=1))
    shares, cpu_s = [], 0.0
    for video in videos:
        share, seconds = share_of(video, args.looks, finder, faces)
        shares.append(share)
        cpu_s += seconds
        print(f"{video.name:<60}{shares[-1]:8.4f}{'  text' if video.name in labelled else ''}", flush=True)
    print(f"\n{cpu_s / len(videos) / args.looks:.2f} CPU seconds a look")
    shown = np.array([video.name in labelled for video in videos])
    print(f"{len(videos)} videos, {shown.sum()} with text\n{'limit':>6}{'found':>8}{'recall':>8}{'precision':>11}")
    for limit in LIMITS:
        found = np.array(shares) > limit
        right = np.sum(found & shown)
        print(f"{limit:6g}{found.sum():8}{right / max(1, shown.sum()):8.2f}{right / max(1, found.sum()):11.2f}")


def share_of(video: Path, looks: int, finder: TextFinder, faces: FaceFinder) -> tuple[float, float]:
    """The ``text_share`` of a video, and the CPU seconds that it took without decoding and without finding the face."""
    probed = probe(str(video))
    width, height = probed.width, probed.height
    middle = np.array([[width / 2, height / 2, width / 2, height / 2]])
    crop = choose_window(middle, 1.0, (0, 0, width, height), video.name, CropConfig(mode="wide"))
    times_s = float(np.mean(probed.pts_s[[0, -1]])) + np.arange(looks) - (looks - 1) / 2
    at = np.searchsorted(probed.pts_s, np.clip(times_s, probed.pts_s[0], probed.pts_s[-1]))
    frames = [frame.copy() for frame in FrameReader(probed).frames(at)]
    found = [faces.census(frame) for frame in frames]
    nobody = np.full((478, 3), 0.5)
    points = np.stack([someone[0].points if someone else nobody for someone in found])
    began = time.process_time()
    return find_text(frames, points, crop, finder).share, time.process_time() - began


if __name__ == "__main__":
    main()
