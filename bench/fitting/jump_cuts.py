"""Fits the model that finds jump cuts, by leaving time out of labelled takes, and tests it on makers that it has not seen.

    python -m bench.jump_cuts FOOTAGE [--labels FOLDER] [--write]

Each fifth of bench.verdicts' makers for tuning is judged by a fit to the others.
Some steps are also compressed at about 256×144 px, with a key frame at the step.
"""

import argparse
import json
from collections import deque
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import av
import cv2
import numpy as np
from scipy.optimize import minimize
from scipy.special import expit

from bench.fitting.refitting import add_source_option, store_version
from bench.verdicts.labelling import OURS, Video, read_makers
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis.segment_analyser import SegmentAnalyser
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.segments import split_into_segments
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.frames.changes import ChangeFinder
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.model_files import census_weights
from faceloom.curation.shots.config import EditConfig
from faceloom.curation.shots.edits import compute_jump_scores
from faceloom.curation.shots.jumps import MIN_JUMP_LOG_ODDS, extract_jump_features, run_jump_model
from faceloom.curation.shots.steps import FrameStepFinder
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.weights.models import file_sha256, model_path

_MADE = {"time left out": 24, "punch-in": 2, "lost frames": 10, "jolt": 4, "light": 2, "key frame": 6}
"""The tries for each video."""
_CUTS = ("time left out", "punch-in", "labelled cut")
_GAPS_S, _SIDE_S = (0.3, 3.0), 0.27
_HIDDEN, _PENALTY, _FOLDS = 6, 3.0, 5
_THIN = ", compressed"


class Take(NamedTuple):
    """Small ``greys[N, h, w]`` at ``times_s[N]`` from the first, and ``faces[N, 4]`` in px of a source of this ``size``."""

    size: tuple[int, int]
    times_s: np.ndarray
    greys: np.ndarray
    faces: np.ndarray


class Example(NamedTuple):
    """One step. It has no ``features`` if it is no suspect. ``edits.min_jump`` limits its ``score``."""

    kind: str
    score: float
    features: np.ndarray | None

    @property
    def is_cut(self) -> bool:
        """The truth."""
        return self.kind.startswith(_CUTS)


def read_take(path: Path, tools: FaceTools, config: CurationConfig) -> Take:
    """A video with the largest face that a build follows in each frame."""
    clip, clock, probed = Clip("bench", "a", str(path)), StepClock(), probe(str(path))
    size, pts_s = (probed.width, probed.height), probed.pts_s
    footage = SegmentReader(
        split_into_segments(clip, probed, config.video)[0], AnalysisStore(clip.clip_id), tools, config, clock
    )
    faces = np.full((len(pts_s), 4), np.nan)
    for shot in SegmentAnalyser(clip, footage, tools.canonical, config, clock).analyse_shots():
        for face_track in sorted(
            shot.face_tracks, key=lambda face_track: face_track.statistics.get("face_height_px", 0)
        ):
            if face_track.followed is not None:
                every = np.arange(face_track.sampling.indices[0], face_track.sampling.indices[-1] + 1)
                faces[every] = face_track.followed.per_frame.boxes[face_track.sampling.indices.searchsorted(every)]
    greys: list[np.ndarray] = []
    ends, shape = np.array([0, len(pts_s) - 1]), ChangeFinder(size).shape
    deque(FrameReader(probed).iter_watched_frames(ends, shape, lambda _, grey: greys.append(grey)), maxlen=0)
    return Take(size, pts_s - pts_s[0], np.stack(greys), faces)


def make_examples(take: Take, video: Video) -> Iterator[Example]:
    """The suspects of ``take`` itself, then steps that are made of it."""
    cuts_s, (scores, suspects) = np.array([*video.cuts, *video.jump_cuts, np.inf]), _describe(take)
    fps, count = 1 / np.median(np.diff(take.times_s)), len(take.times_s)
    for at, features in suspects.items():
        time_s = take.times_s[at]
        words = {word for span in video.spans if span.t0_s - 0.1 < time_s < span.t1_s + 0.1 for word in span.words}
        if (apart_s := np.abs(cuts_s - time_s).min()) < 0.5 / fps:
            yield Example("labelled cut", scores[at], features)
        elif apart_s > _SIDE_S and "transition" not in words:
            yield Example("other suspects", scores[at], features)
    side, random = max(8, round(_SIDE_S * fps)), np.random.default_rng(int(video.sha256[:8], 16))
    if count <= side or any("still" in span.words for span in video.spans):
        return
    for kind in (kind for kind, tries in _MADE.items() for _ in range(tries)):
        gaps_s = {"time left out": np.exp(random.uniform(*np.log(_GAPS_S))), "lost frames": random.integers(1, 3) / 30}
        stop = int(random.integers(side, count))
        start = stop + (max(1, round(gaps_s[kind] * fps)) if kind in gaps_s else 0)
        kept = np.r_[stop - side : stop, start : start + side]
        if kept[-1] >= count or np.isnan(take.faces[[stop, start]]).any():
            continue
        if not ((take.times_s[kept[0]] - 0.1 < cuts_s) & (cuts_s < take.times_s[kept[-1]] + 0.1)).any():
            greys = take.greys[kept]
            greys[side:] = _disturb(greys[side:], kind, random)
            if is_thin := kind == "key frame" or random.random() < 0.25:
                crf = random.integers(26, 42) if kind == "key frame" else random.integers(20, 34)
                greys = np.concatenate([_compress(half, int(crf)) for half in np.split(greys, 2)])
            scores, suspects = _describe(Take(take.size, np.arange(2 * side) / fps, greys, take.faces[kept]))
            yield Example(kind + _THIN * is_thin, scores[side], suspects.get(side))


def fit(examples: Sequence[Example]) -> list[np.ndarray]:
    """The weights for :func:`run_jump_model`."""
    raw = np.array([each.features for each in examples if each.features is not None])
    is_cut = np.array([each.is_cut for each in examples if each.features is not None])
    mean, spread = raw.mean(axis=0), raw.std(axis=0) + 1e-6
    features = (raw - mean) / spread

    def unpack(flat: np.ndarray) -> list[np.ndarray]:
        rows = flat[:-1].reshape(-1, _HIDDEN)
        return [rows[:-2], rows[-2], rows[-1], flat[-1]]

    def measure_loss(flat: np.ndarray) -> tuple[float, np.ndarray]:
        first, bias, second, _ = weights = unpack(flat)
        hidden, odds = np.tanh(features @ first + bias), run_jump_model(features, weights)
        error = expit(odds) - is_cut
        inner = error[:, None] * second * (1 - hidden**2)
        slope = np.r_[(features.T @ inner).ravel(), inner.sum(axis=0), error @ hidden, error.sum()]
        return (np.logaddexp(0, odds) - is_cut * odds).sum() + _PENALTY * flat @ flat / 2, slope + _PENALTY * flat

    begun = np.random.default_rng(0).normal(0, 0.2, (len(mean) + 2) * _HIDDEN + 1)
    first, bias, *second = unpack(minimize(measure_loss, begun, jac=True, method="L-BFGS-B").x)
    return [first / spread[:, None], bias - (mean / spread) @ first, *second]


def print_report(by_maker: Sequence[Sequence[Example]]) -> None:
    """How many steps of each kind are taken for cuts. Each fifth of the makers is judged by a fit to the others."""
    found: dict[str, list[tuple[bool, bool]]] = {}
    for fold in range(_FOLDS):
        weights = fit([each for at, own in enumerate(by_maker) if at % _FOLDS != fold for each in own])
        for kind, score, features in (each for own in by_maker[fold::_FOLDS] for each in own):
            is_cut = features is not None and bool(run_jump_model(features, weights) > MIN_JUMP_LOG_ODDS)
            found.setdefault(kind, []).append((score >= EditConfig().min_jump, is_cut))
    print("| | steps | cuts by the plain jump score | by the model |\n|---|---|---|---|")
    for kind, rows in sorted(found.items()):
        by_score, by_model = np.sum(rows, axis=0)
        print(f"| {kind} | {len(rows)} | {by_score} | {by_model} |")


def _describe(take: Take) -> tuple[np.ndarray, dict[int, np.ndarray]]:
    watcher = ChangeFinder(take.size)
    finder = FrameStepFinder(watcher)
    for time_s, grey in zip(take.times_s, take.greys, strict=True):
        watcher.add(time_s, grey)
        finder.add(grey)
    changes = watcher.changes()
    return compute_jump_scores(changes, take.faces), extract_jump_features(changes, finder.steps(), take.faces)


def _disturb(greys: np.ndarray, kind: str, random: np.random.Generator) -> np.ndarray:
    _, height, width = greys.shape
    if kind == "light":
        return np.asarray(np.clip(greys * random.uniform(0.85, 1.15), 0, 255))
    if kind == "jolt":
        move = np.c_[np.eye(2), random.normal(0, 2, 2)]
    elif kind == "punch-in":
        move = cv2.getRotationMatrix2D((width / 2, height / 2), 0, random.uniform(1.08, 1.3))
    else:
        return greys
    return np.array(
        [cv2.warpAffine(each, move, (width, height), None, cv2.INTER_CUBIC, cv2.BORDER_REFLECT) for each in greys]
    )


def _compress(greys: np.ndarray, crf: int) -> np.ndarray:
    """``greys`` after H.264, which begins with a key frame."""
    encoder, decoder = av.CodecContext.create("libx264", "w"), av.CodecContext.create("h264", "r")
    encoder.height, encoder.width = greys.shape[1:]
    encoder.pix_fmt, encoder.options = "yuv420p", {"crf": str(crf), "preset": "veryfast", "threads": "1"}
    frames = [av.VideoFrame.from_ndarray(grey, "gray") for grey in greys]
    packets = [packet for frame in [*frames, None] for packet in encoder.encode(frame)]
    return np.array(
        [frame.to_ndarray(format="gray") for packet in [*packets, None] for frame in decoder.decode(packet)]
    )


def main() -> None:
    """Makers that are kept aside are not used."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("footage", type=Path, help="a folder with labelled videos of two makers or more")
    parser.add_argument("--labels", type=Path, default=OURS, help="as for bench.verdicts")
    parser.add_argument("--write", action="store_true", help="store the fit as a new version of the weights")
    add_source_option(parser)
    given = parser.parse_args()
    config = BuildRecipe(
        overrides=["character.silhouettes=false", "overlays.find=false", "edits.find=false"]
    ).make_config()
    tools = FaceTools.load(model_path("face_landmarker", "bench.jump_cuts"), config)
    paths = {file_sha256(path): path for path in given.footage.rglob("*") if path.is_file()}
    used = [
        videos
        for maker in read_makers(given.labels)
        if not maker.is_aside and (videos := [video for video in maker.videos if video.sha256 in paths])
    ]
    by_maker = [
        [each for video in videos for each in make_examples(read_take(paths[video.sha256], tools, config), video)]
        for videos in used
    ]
    if len(by_maker) < 2:
        parser.error(f"{given.footage} needs labelled videos of two makers or more")
    print_report(by_maker)
    if given.write:
        weights = fit([each for own in by_maker for each in own])
        text = json.dumps([each.round(4).tolist() for each in weights]) + "\n"
        files = [*(paths[video.sha256] for videos in used for video in videos), *sorted(given.labels.glob("*.yaml"))]
        store_version("jumps", lambda path: path.write_text(text), files, given.sources, census_weights(config))


if __name__ == "__main__":
    main()
