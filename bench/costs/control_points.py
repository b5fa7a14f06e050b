"""Whether exported landmarks are where Google's ``mediapipe`` package finds them in the exported video.

    python -m bench.control_points VIDEO... --out FOLDER

Each video needs one person who talks for over 5 s. It is taken as it is, stored on its side with a display matrix, and with a
quarter of its frames dropped at random. These are built for Wan, so clips are longer than their samples, and exported as
shards at each rate and in another size. Exports that FOLDER has are only compared. The package sends Google usage metrics.

error   median distance of all points, and of the lips', in % of the face's height
lag     the shift in frames at which the openings of the lips correlate best
range   the deviation of that opening, as a share of Google's
jitter  median second difference of all points, as a share of Google's

The recorded clips have 16, 24 and 30 fps. Both videos were recropped and rotated, and one got a variable rate.
"""

import argparse
import io
import json
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import closing
from fractions import Fraction
from pathlib import Path

import av
import numpy as np

from faceloom.landmarks.landmarker import landmarker_file
from faceloom.landmarks.mediapipe.mediapipe_graph import FaceGraph
from faceloom.landmarks.topology import LIPS
from tests import videos

EXPORTS = (16, "480p"), (24, "480p"), (30, "480p"), (24, "384x512")
_KEEP_ALL = "--set=copies.keep=all", "--set=video.max_repeated_share=0.6", "--set=edits.find=false"
"""The variants are copies, and dropped frames may look like jump cuts."""
_LAGS = range(-3, 4)


def main() -> None:
    """Print a row for each exported clip."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("videos", type=Path, nargs="+", metavar="VIDEO")
    parser.add_argument("--out", type=Path, required=True)
    args = parser.parse_args()
    if not (build := args.out / "build").exists():
        for video in args.videos:
            _write_variants(video, args.out / "footage")
        _run("build", args.out / "footage", "--out", build, "--for", "musubi", "--control", "landmarks", *_KEEP_ALL)
    for fps, size in EXPORTS:
        if not (out := args.out / f"{fps}-{size}").exists():
            options = "--for", "webdataset", "--fps", fps, "--frames", 5 * fps - 1, "--size", size
            _run("export-clips", build, "--out", out, *options, "--control", "landmarks,face-mask,lip-mask")
        for source, points, frames in _read_clips(out):
            figures = "  ".join(f"{name} {value:.2f}" for name, value in compare(points, find_points(frames)).items())
            print(f"{fps} fps  {size:8} {source:32} {figures}", flush=True)


def find_points(frames: list[np.ndarray]) -> np.ndarray:
    """Google's points ``[T, 478, 2]`` in px of RGB ``frames``; NaN where it finds no face."""
    with closing(FaceGraph(landmarker_file("bench.control_points"), 1)) as graph:
        found = [faces[0][0][:, :2] if faces else np.full((478, 2), np.nan) for faces in map(graph.fit, frames)]
    return np.asarray(np.stack(found) * frames[0].shape[1::-1])


def compare(ours: np.ndarray, theirs: np.ndarray) -> dict[str, float]:
    """The figures for two sets of points ``[T, 478, 2]``, and the share of the frames in which ``theirs`` are found."""
    found = np.isfinite(theirs).all(axis=(1, 2))
    ours, theirs = ours[found], theirs[found]
    errors = 100 * np.linalg.norm(ours - theirs, axis=2) / np.ptp(theirs[..., 1], axis=1)[:, None]
    own, other = (np.linalg.norm(each[:, 13] - each[:, 14], axis=1) for each in (ours, theirs))
    inner = slice(_LAGS[-1], _LAGS[0])
    jitter = [np.median(np.linalg.norm(np.diff(each, 2, axis=0), axis=2)) for each in (ours, theirs)]
    return {
        "error": np.median(errors),
        "lips": np.median(errors[:, np.ravel(LIPS)]),
        "lag": max(_LAGS, key=lambda lag: np.corrcoef(np.roll(own, -lag)[inner], other[inner])[0, 1]),
        "range": own.std() / other.std(),
        "jitter": jitter[0] / jitter[1],
        "found": float(found.mean()),
    }


def _run(*arguments: object) -> None:
    subprocess.run([sys.executable, "-m", "faceloom", *map(str, arguments)], check=True, stdout=sys.stderr)


def _write_variants(video: Path, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    with av.open(str(video)) as container:
        rate = Fraction(container.streams.video[0].average_rate or 25)
        frames = videos.to_arrays(frame for frame in container.decode(video=0) if frame.time < 7)
    kept = [at for at, draw in enumerate(np.random.default_rng(0).random(len(frames))) if at % 2 == 0 or draw < 0.5]
    for name, pictures, times in (
        ("plain", frames, None),
        ("variable", [frames[at] for at in kept], kept),
        ("rotated", [np.rot90(frame).copy() for frame in frames], None),
    ):
        path = videos.write(
            folder / f"{video.stem}-{name}.mp4", pictures, rate=rate, times=times, options={"crf": "14"}
        )
    videos.rotate(path, 90)


def _read_clips(export: Path) -> Iterator[tuple[str, np.ndarray, list[np.ndarray]]]:
    for path in sorted(export.rglob("*.tar")):
        with tarfile.open(path) as tar:
            files = {each.name: io.BytesIO(file.read()) for each in tar if (file := tar.extractfile(each))}
        for key in sorted({name.partition(".")[0] for name in files}):
            with av.open(files[f"{key}.video.mp4"], "r") as container:
                frames = videos.to_arrays(container.decode(video=0))
            yield (
                json.load(files[f"{key}.meta.json"])["source"],
                np.load(files[f"{key}.landmarks.npy"])[..., :2],
                frames,
            )


if __name__ == "__main__":
    main()
