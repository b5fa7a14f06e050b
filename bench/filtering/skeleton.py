"""How steady the skeleton of exported clips is, whether it lags, and what it costs.

    python -m bench.skeleton VIDEO... [--fps 30] [--frames 61] [--noise 4]

Each video's first frame becomes two clips, with new Gaussian noise in every frame. In one, the picture stands still. In the
other, it sways sideways by a quarter of the face's height, once a second.

jitter  RMS step of a point of the still clip between two frames that the networks saw, in px of a picture 720 px high
lag     the delay of the sine that fits the points of the swaying clip best; negative if they are early
kept    the amplitude of that sine, as a share of the true one
CPU     per frame of the still clip, on one thread, with smoothing but without decoding

Raw points are those of single frames. Only points that are shown throughout count. Rows give the median and the worst video.
"""

import argparse
import time
from collections import defaultdict
from pathlib import Path

import av
import cv2
import numpy as np

from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.exports.body.skeleton import HEAD, NECK, POINTS
from faceloom.exports.clips.poses import PoseModels
from faceloom.landmarks.landmarker import Box, landmarker_file

PARTS = {"head": HEAD, "body": [i for i in range(20) if i not in (*HEAD, NECK)], "hands": list(range(20, POINTS))}
SWAY_HZ, SWAY_FACES = 1.0, 0.25


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("videos", type=Path, nargs="+", metavar="VIDEO")
    parser.add_argument("--fps", type=float, default=30, help="of the clips (default: %(default)s)")
    parser.add_argument("--frames", type=int, default=61, help="of each clip (default: %(default)s)")
    parser.add_argument("--noise", type=float, default=4, help="deviation, of 255 (default: %(default)s)")
    args = parser.parse_args()
    cv2.setNumThreads(1)

    poses, faces = PoseModels(), FaceFinder(landmarker_file("bench.skeleton"), CensusConfig())
    rows: dict[str, list[list[float]]] = defaultdict(list)
    cpu_ms = []
    for video in args.videos:
        with av.open(str(video)) as container:
            picture = next(container.decode(video=0)).to_ndarray(format="rgb24")
        if not (found := faces.census(picture)):
            print(f"{video.name}: no face in the first frame")
            continue
        face = max((one.box for one in found), key=lambda box: box.area)
        phase = 2 * np.pi * SWAY_HZ * np.arange(args.frames) / args.fps
        amplitude = SWAY_FACES * face.height
        raw, still, every, seconds = follow(poses, picture, face, 0 * phase, args.fps, args.noise)
        _, swaying, _, _ = follow(poses, picture, face, amplitude * np.sin(phase), args.fps, args.noise)
        cpu_ms.append(1000 * seconds / args.frames)
        shown = (still[..., 2] > 0).all(axis=0) & (swaying[..., 2] > 0).all(axis=0) & (raw[..., 2] > 0).all(axis=0)
        for part, indices in PARTS.items():
            if chosen := [index for index in indices if shown[index]]:
                steps = [720 / len(picture) * jitter(points[:, chosen]) for points in (raw, still[::every])]
                lag_ms, swing = fitted_sine(swaying[:, chosen, 0].mean(axis=1), phase)
                rows[part].append([*steps, lag_ms, swing / amplitude])
    print(f"{'':14}{'videos':>7}{'raw px':>8}{'smoothed px':>13}{'lag ms':>8}{'kept':>6}")
    for part, values in rows.items():
        table = np.array(values)
        worst = table[np.abs(table - [0, 0, 0, 1]).argmax(axis=0), range(4)]
        for name, (before, after, lag_ms, kept) in ((part, np.median(table, axis=0)), ("  worst", worst)):
            print(f"{name:14}{len(table):7}{before:8.2f}{after:13.2f}{lag_ms:8.1f}{kept:6.2f}")
    if cpu_ms:
        print(f"CPU per frame: median {np.median(cpu_ms):.0f} ms, at most {max(cpu_ms):.0f} ms")


def follow(
    poses: PoseModels, picture: np.ndarray, face: Box, shifts: np.ndarray, fps: float, noise: float
) -> tuple[np.ndarray, np.ndarray, int, float]:
    """Follow ``picture``, moved right by ``shifts[T]`` px: raw points, final points, frames per look, and CPU seconds."""
    follower, grain, seconds = poses.start_tracking(fps), np.empty(picture.shape, np.int16), 0.0
    cv2.setRNGSeed(0)
    for shift in shifts:
        moved = cv2.warpAffine(
            picture, np.array([[1, 0, shift], [0, 1, 0]]), picture.shape[1::-1], borderMode=cv2.BORDER_REPLICATE
        )
        cv2.randn(grain, np.zeros(3), np.full(3, noise))
        frame = cv2.add(moved, grain, dtype=cv2.CV_8U)
        began = time.process_time()
        follower.add(frame, (face.x0 + shift, face.y0, face.x1 + shift, face.y1))
        seconds += time.process_time() - began
    began = time.process_time()
    points = follower.compute_points()
    return follower._tracker.build_skeletons(), points, follower._every, seconds + time.process_time() - began


def jitter(points: np.ndarray) -> float:
    """The RMS step in px of ``points[N, P, 3]``."""
    return float(np.sqrt(np.mean(np.sum(np.diff(points[..., :2], axis=0) ** 2, axis=-1))))


def fitted_sine(x: np.ndarray, phase: np.ndarray) -> tuple[float, float]:
    """The delay in ms and the amplitude of ``x[T]``, which should follow the sine of ``phase[T]``."""
    sin, cos, _ = np.linalg.lstsq(np.column_stack([np.sin(phase), np.cos(phase), np.ones_like(phase)]), x)[0]
    return float(-1000 * np.arctan2(cos, sin) / (2 * np.pi * SWAY_HZ)), float(np.hypot(sin, cos))


if __name__ == "__main__":
    main()
