"""Fits the weights ``laid_text`` to the videos of a folder that have labels and are for tuning.

    python -m bench.overlay_weights FOLDER [--labels FOLDER] [--write]

The model weighs nine cues, such as whether a line is bright, centred, pinned to the frame, or moves.
"""

import argparse
import json
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np
from scipy.special import expit

from bench.fitting.refitting import add_source_option, store_version
from bench.verdicts.labelling import OURS, Video, read_makers
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.config import CurationConfig
from faceloom.curation.overlays.laid_text import TextOverlayFeatures, bound_line, measure_text_features
from faceloom.curation.overlays.text_networks import Line
from faceloom.curation.overlays.views import POSSIBLE_PROBABILITY, SURE_PROBABILITY, OverlaySearchFrames
from faceloom.curation.planning.model_files import census_weights, list_overlay_weights
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.weights.models import file_sha256, model_path

_SECONDS = 16  # of each video
_RIDGE = 0.02


def label_lines(
    views: OverlaySearchFrames, lines: Sequence[Sequence[Line]], times_s: np.ndarray, video: Video
) -> Iterator[tuple[bool, TextOverlayFeatures]]:
    """Whether the middle of each line is in a labelled overlay, and its cues."""
    for at, present in enumerate(lines):
        shown = [each[2:] for each in video.overlays if each[0] - 0.2 <= times_s[at] <= each[1] + 0.2]
        for line in present:
            x, y = np.divide(bound_line(line).centre, views.greys[at].shape[::-1])
            yield (
                any(x0 <= x <= x1 and y0 <= y <= y1 for x0, y0, x1, y1 in shown),
                measure_text_features(views, at, line),
            )


def read_lines(path: Path, video: Video, tools: FaceTools) -> Iterator[tuple[bool, TextOverlayFeatures]]:
    """The same for the first shots of a video that show a face."""
    search, probed = tools.overlays, probe(str(path))
    assert search is not None
    pts_s = probed.pts_s - probed.pts_s[0]
    times_s = np.arange(0.1, min(pts_s[-1], _SECONDS), 0.5)
    for shot_s in (each for each in np.split(times_s, times_s.searchsorted(video.cuts)) if len(each) >= 6):
        frames = list(FrameReader(probed).frames(pts_s.searchsorted(shot_s)))
        faces = [[face.box for face in tools.finder.census(frame)] for frame in frames]
        for start, _, views in search.iter_frame_batches(frames, faces) if any(faces) else ():
            yield from label_lines(views, search.find_lines(views), shot_s[start:], video)


def print_fit(rows: Sequence[tuple[str, bool, TextOverlayFeatures]]) -> dict[str, float]:
    """Print and return the weights for rows of maker, label and cues. Each maker is judged by a fit to the others."""
    makers, laid, cues = map(np.array, zip(*rows, strict=True))
    counts = Counter(row[:2] for row in rows)
    shares = np.array([1 / (10 + counts[row[:2]]) for row in rows])  # so that no maker prevails
    inputs, ridge = (
        np.column_stack([np.ones(len(rows)), cues]),
        np.diag([1e-6, *[_RIDGE] * len(TextOverlayFeatures._fields)]),
    )

    def fit(counted: np.ndarray) -> np.ndarray:
        weights = np.zeros(len(ridge))
        for _ in range(12):  # Newton's method
            chances = expit(inputs @ weights)
            curvature = (inputs.T * counted * chances * (1 - chances)) @ inputs + ridge
            weights += np.linalg.solve(curvature, inputs.T @ (counted * (laid - chances)) - ridge @ weights)
        return weights

    unseen = np.zeros(len(rows))
    for maker in set(makers):
        unseen[makers == maker] = expit(inputs[makers == maker] @ fit(shares * (makers != maker)))
    fitted = dict(zip(("bias", *TextOverlayFeatures._fields), fit(shares).round(2).tolist(), strict=True))
    print(f"{fitted}\n{len(rows)} lines of {len(set(makers))} makers")
    for limit in (SURE_PROBABILITY, POSSIBLE_PROBABILITY):
        found, wrong = (np.average(unseen >= limit, weights=shares * kind) for kind in (laid, ~laid))
        print(f"chance of {limit} or more: {found:.2f} of the overlays, {wrong:.2f} of the other lines")
    return fitted


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--labels", type=Path, default=OURS)
    parser.add_argument("--write", action="store_true", help="store the fit as a new version of the weights")
    add_source_option(parser)
    given = parser.parse_args()
    config = CurationConfig.model_validate({"overlays": {"find": True}})
    tools = FaceTools.load(model_path("face_landmarker", "census"), config)
    paths = {file_sha256(path): path for path in given.folder.iterdir() if path.is_file()}
    videos = [(maker, video) for maker in read_makers(given.labels) if not maker.is_aside for video in maker.videos]
    rows = [
        (maker.repository, *row)
        for maker, video in videos
        if video.sha256 in paths
        for row in read_lines(paths[video.sha256], video, tools)
    ]
    if len({laid for _, laid, _ in rows}) < 2:
        parser.error(f"{given.folder} needs labelled videos with text in overlays, and with other text")
    text = json.dumps(print_fit(rows)) + "\n"
    if given.write:
        files = [paths[video.sha256] for _, video in videos if video.sha256 in paths]
        files += sorted(given.labels.glob("*.yaml"))
        networks = census_weights(config) | list_overlay_weights(config)
        store_version("laid_text", lambda path: path.write_text(text), files, given.sources, networks)


if __name__ == "__main__":
    main()
