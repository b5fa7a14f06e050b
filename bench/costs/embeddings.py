"""What embeddings cost a build, and whether they are dlib's.

    python -m bench.embeddings VIDEO [--only cost|dlib] [--keep DIR]

``cost`` builds VIDEO with ``--for musubi``. It compares the CPU time of the step ``embeddings``, from the telemetry, with
that of the command and all of Ray's processes. Two builds, one of them without embeddings, would differ more by chance.

``dlib`` needs the package ``dlib``, and is left out without it. It takes every face in some frames of VIDEO, at their own
size and enlarged, so that the pyramid is used. Both get the same five points, rounded because dlib takes whole pixels.
It exits 1 if the embeddings disagree.
"""

import argparse
import importlib.util
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import cv2
import numpy as np
import pyarrow.compute as pc
import pyarrow.parquet as pq

from bench.costs.second_cut import run
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.dlib_resnet import DLIB_FILE, DlibResnet
from faceloom.curation.character.face_chip import CHIP_POINTS, CHIP_SIDE, extract_face_chip
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.model_files import census_weights
from faceloom.shards.dataset import TELEMETRY_FOLDER
from faceloom.shards.side_tables.analysis import ANALYSIS_FOLDER
from faceloom.shards.side_tables.people import EMBEDDINGS_TABLE
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.weights.node_models import bring_to_node

_FRAMES, _ENLARGED = 12, 4
_LIMITS = 1e-4, 0.02  # of the distance from dlib's embedding: on its chip, and on ours


def cost(video: Path, out: Path) -> None:
    """Build ``video`` into ``out``, and print the share of the embeddings."""
    total_s = run(["build", video.absolute(), "--out", out, "--for", "musubi"]).cpu_s
    steps = pq.read_table([*(out / "dataset" / TELEMETRY_FOLDER).glob("*.parquet")], columns=["stage", "cpu_s"])
    own_s = pc.sum(steps.filter(pc.field("stage") == "embeddings")["cpu_s"], min_count=0).as_py()
    face_tracks = pq.read_table(out / "dataset" / ANALYSIS_FOLDER / EMBEDDINGS_TABLE, columns=["frames", "stranger"])
    strangers = len(face_tracks) - face_tracks["stranger"].null_count
    print(f"{len(face_tracks)} lanes from {pc.sum(face_tracks['frames'])} faces; {strangers} with a stranger")
    print(f"embeddings: {own_s:.1f} of {total_s:.1f} CPU s, which adds {own_s / (total_s - own_s):.1%}", flush=True)


def faces_in(video: Path) -> Iterator[tuple[np.ndarray, np.ndarray]]:
    """Pictures, each with the landmarks ``[478, 2]`` of a face in whole px."""
    finder = FaceFinder(bring_to_node(census_weights(CurationConfig()))["face_landmarker"], CensusConfig())
    probed = probe(str(video))
    for frame in FrameReader(probed).frames(np.linspace(0, len(probed.pts_s) - 1, _FRAMES).astype(int)):
        large = cv2.resize(frame, None, fx=_ENLARGED, fy=_ENLARGED, interpolation=cv2.INTER_CUBIC)
        for face in finder.census(frame):
            for picture in (np.ascontiguousarray(frame), large):
                yield picture, np.rint(face.points[:, :2] * picture.shape[1::-1])


def agrees_with_dlib(video: Path) -> bool:
    """Print how far our chips and embeddings are from dlib's."""
    dlib = importlib.import_module("dlib")
    file = bring_to_node({DLIB_FILE: "bench.embeddings"})[DLIB_FILE]
    ours, theirs, found = DlibResnet(file), dlib.face_recognition_model_v1(str(file)), []
    for picture, points in faces_in(video):
        five = [dlib.point(int(x), int(y)) for x, y in points[CHIP_POINTS]]
        chip = dlib.get_face_chip(picture, dlib.full_object_detection(dlib.rectangle(), five), CHIP_SIDE, 0.25)
        own, expected = extract_face_chip(picture, points), np.array(theirs.compute_face_descriptor(chip))
        assert own is not None
        apart = [float(np.linalg.norm(ours(each) - expected)) for each in (chip, own)]
        found.append([*apart, cv2.absdiff(own, chip).mean()])
    if not found:
        sys.exit(f"no face was found in {video}; choose another video")
    most = np.max(found, axis=0)
    print(f"{len(found)} faces, against dlib {dlib.__version__}: median, largest")
    names = "distance on dlib's chip", "distance on our chip", "mean difference of a chip's pixels"
    for name, usual, largest in zip(names, np.median(found, axis=0), most, strict=True):
        print(f"  {name}: {usual:.2g}, {largest:.2g}")
    return bool((most[:2] <= _LIMITS).all())


def main() -> None:
    """Measure."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("video", type=Path)
    parser.add_argument("--only", choices=("cost", "dlib"))
    parser.add_argument("--keep", type=Path, metavar="DIR", help="a new folder for the build")
    given = parser.parse_args()
    if given.only != "dlib":
        with tempfile.TemporaryDirectory() as scratch:
            cost(given.video, given.keep or Path(scratch) / "build")
    if given.only == "cost":
        return
    if importlib.util.find_spec("dlib") is None:
        print("not compared with dlib, which is not installed")
    elif not agrees_with_dlib(given.video):
        sys.exit(1)


if __name__ == "__main__":
    main()
