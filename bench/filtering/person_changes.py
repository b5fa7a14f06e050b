"""Measure which check notices that one person is replaced by another, and how often each one does so wrongly.

    python -m bench.person_changes --videos DIR [--dataset DATASET]

Each video in DIR shows another person alone for at least 3 s. Its first 3 s are moved and scaled so that all faces have
the same place and size, and are joined to those of the next video by name. Names should therefore keep the videos of
one studio together, which makes the hardest pairs. The joins are a cut, dissolves of 1 and 2 s, and a swap of only the
face, at once or over 1 s.

A new build's analysis then runs on each result. A change is *split* if no tracked span contains both people, because a
detector of cuts, dissolves, edits or leaps has ended the shot. The others are left to two checks: the change of the
head's shape (``identity_check.max_shift_cm``), and the embeddings (``identity_check.min_similarity``).

With ``--dataset``, a build of ordinary footage, the spans that each check would reject are listed from its stored
analysis. Look at them: those with one person are false rejections.
"""

import argparse
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import cv2
import numpy as np

from faceloom import config as settings
from faceloom.audit.cuts import read_shots
from faceloom.audit.prediction.block import COLUMNS
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.segment_analyser import SegmentAnalyser
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.segments import split_into_segments
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import manifest_rows, read_fragments
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.selection.trial import WindowTrial
from faceloom.curation.stored_settings import recorded_config
from faceloom.landmarks.extract import extract
from faceloom.landmarks.landmarker import Landmarker
from faceloom.landmarks.record import interpolate_missing
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.side_tables.analysis import BlockAnalysis, list_analysed_blocks
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.weights.models import model_path
from tests import videos

_FPS = 25
_TAKE_FRAMES = 3 * _FPS
_SIZE = (384, 288)
_FACE_PX = 130
_MAX_SHIFT_CM = 0.42
"""The default of ``identity_check.max_shift_cm``, which a new build turns off."""


@dataclass(frozen=True)
class Take:
    """The frames ``[T, H, W, 3]`` of one person, with the landmarks ``[T, 478, 2]`` in px."""

    frames: np.ndarray
    points_px: np.ndarray


Join = Callable[[Take, Take], tuple[list[np.ndarray], np.ndarray]]
"""Makes a video of two takes. It returns the frames, and how much of the second person each shows, from 0 to 1."""


def read_take(path: Path, landmarker: Landmarker, tools: FaceTools) -> Take:
    """Read the start of a video, and move and scale it so that the face is in the middle and has the usual size."""
    probed = probe(str(path))
    times_s = probed.pts_s[0] + np.arange(_TAKE_FRAMES) / _FPS
    frames = list(FrameReader(probed).frames(np.abs(probed.pts_s - times_s[:, None]).argmin(axis=1)))
    record = interpolate_missing(extract(frames, landmarker, tools.canonical), _TAKE_FRAMES)
    points_px = record.points[..., :2] * [record.width, record.height]
    scale = _FACE_PX / np.median(face_height_px(record.points, record.width, record.height))
    shift = np.divide(_SIZE, 2) - scale * np.median(points_px.mean(axis=1), axis=0)
    matrix = np.column_stack([np.eye(2), shift])
    resized = (cv2.resize(frame, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA) for frame in frames)
    moved = [cv2.warpAffine(frame, matrix, _SIZE, borderMode=cv2.BORDER_REPLICATE) for frame in resized]
    return Take(np.stack(moved), scale * points_px + shift)


def dissolve(first: Take, second: Take, seconds: float) -> tuple[list[np.ndarray], np.ndarray]:
    """Join two takes with a dissolve, or with a cut if it lasts no time."""
    overlap = round(seconds * _FPS)
    start = _TAKE_FRAMES - overlap
    weights = ((np.arange(start + _TAKE_FRAMES) - start + 1) / (overlap + 1)).clip(0, 1)
    frames = [
        cv2.addWeighted(first.frames[min(i, _TAKE_FRAMES - 1)], 1 - weight, second.frames[max(i - start, 0)], weight, 0)
        for i, weight in enumerate(weights)
    ]
    return frames, weights


def swap_face(first: Take, second: Take, seconds: float) -> tuple[list[np.ndarray], np.ndarray]:
    """Blend the second face over the first in the middle of the take. Hair, body and background stay."""
    overlap = round(seconds * _FPS)
    weights = ((np.arange(_TAKE_FRAMES) - (_TAKE_FRAMES - overlap) // 2 + 1) / (overlap + 1)).clip(0, 1)
    frames = []
    for i, weight in enumerate(weights):
        matrix, _ = cv2.estimateAffinePartial2D(second.points_px[i], first.points_px[i], method=cv2.LMEDS)
        mask = np.zeros(_SIZE[::-1], np.float32)
        cv2.fillConvexPoly(mask, cv2.convexHull(first.points_px[i].astype(np.int32)), float(weight))
        mask = cv2.GaussianBlur(mask, (0, 0), 4)
        face = cv2.warpAffine(second.frames[i], matrix, _SIZE, borderMode=cv2.BORDER_REPLICATE)
        frames.append(cv2.blendLinear(face, first.frames[i], mask, 1 - mask))
    return frames, weights


_JOINS: dict[str, Join] = {
    "cut": partial(dissolve, seconds=0),
    "dissolve of 1 s": partial(dissolve, seconds=1),
    "dissolve of 2 s": partial(dissolve, seconds=2),
    "face swapped at once": partial(swap_face, seconds=0),
    "face swapped over 1 s": partial(swap_face, seconds=1),
}


def analyse(path: Path, tools: FaceTools, config: CurationConfig) -> list[AnalysedFaceTrack]:
    """Return the face tracks of a video: one for each person in each shot."""
    clip = Clip("bench", path.name, str(path))
    clock = StepClock()
    (segment,) = split_into_segments(clip, probe(clip.path), config.video)
    reader = SegmentReader(segment, AnalysisStore(clip.clip_id), tools, config, clock)
    analyser = SegmentAnalyser(clip, reader, tools.canonical, config, clock)
    return [face_track for shot in analyser.analyse_shots() for face_track in shot.face_tracks]


def iter_spans(
    face_tracks: Sequence[AnalysedFaceTrack], config: CurationConfig
) -> Iterator[tuple[np.ndarray, dict[str, bool]]]:
    """Yield the frame times of each tracked span that is long enough for a sample, and whether each check rejects it."""
    for face_track in face_tracks:
        if face_track.followed is None or face_track.rejection:
            continue
        for start, stop in face_track.followed.shots(config.character.max_gap):
            if stop - start >= config.window.min_frames:
                trial = WindowTrial(face_track.followed, (start, stop), (start, stop), config)
                statistics = trial._identity
                rejects = {
                    "shape": statistics.get("shot_identity_shift_cm", 0.0) > _MAX_SHIFT_CM,
                    "embeddings": statistics.get("identity_similarity", 1.0) < config.identity_check.min_similarity,
                }
                yield face_track.sampling.times_s[start:stop], rejects


def report_catches(folder: Path) -> None:
    """Join the videos of a folder in pairs, and print what notices each kind of change."""
    config = settings.load(
        CurationConfig, "build", ["overlays.find=false", "character.silhouettes=false", "measures={}"]
    )
    model_file = model_path("face_landmarker", "bench.person_changes")
    tools = FaceTools.load(model_file, config)
    landmarker = Landmarker(model_file)
    takes = [read_take(path, landmarker, tools) for path in sorted(folder.iterdir())]

    print("| change | pairs | split | left | of those, by shape | by embeddings |\n|---|---|---|---|---|---|")
    for name, join in _JOINS.items():
        counts = Counter[str]()
        for first, second in zip(takes, [*takes[1:], takes[0]], strict=True):
            frames, weights = join(first, second)
            with tempfile.TemporaryDirectory() as scratch:
                path = videos.write(Path(scratch, "joined.mp4"), frames, rate=_FPS, options={"crf": "20"}, gop=250)
                face_tracks = analyse(path, tools, config)
            for times_s, rejects in iter_spans(face_tracks, config):
                first_weight, last_weight = np.interp(times_s[[0, -1]] * _FPS, np.arange(len(weights)), weights)
                if first_weight < 0.25 and last_weight > 0.75:
                    counts.update({"left": 1, **rejects})
        cells = len(takes), len(takes) - counts["left"], counts["left"], counts["shape"], counts["embeddings"]
        print(f"| {name} | {' | '.join(map(str, cells))} |", flush=True)


def report_rejections(dataset: Path) -> None:
    """Print the spans of a build that each check would reject."""
    config = recorded_config(DatasetRecord.load(dataset).config)
    counts = Counter[str]()
    for block in list_analysed_blocks(dataset):
        analysis = BlockAnalysis(dataset, block)
        (fragment,) = read_fragments([ledger_path(dataset, block)], COLUMNS)
        for row in manifest_rows(fragment).to_pylist():
            face_tracks = [
                face_track
                for shot in read_shots(row, analysis.read_clip_tables(row["clip_id"]), config)
                for face_track in shot
            ]
            for times_s, rejects in iter_spans(face_tracks, config):
                counts.update({"spans": 1, **rejects})
                if checks := [check for check, is_rejected in rejects.items() if is_rejected]:
                    print(f"{row['source_key']}, {times_s[0]:.1f} to {times_s[-1]:.1f} s: {' and '.join(checks)}")
    print(f"of {counts['spans']} spans, shape rejects {counts['shape']}, and embeddings {counts['embeddings']}")


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=Path, help="a folder with one video of each person")
    parser.add_argument("--dataset", type=Path, help="the dataset of a build of ordinary footage")
    arguments = parser.parse_args()
    if not arguments.videos and not arguments.dataset:
        parser.error("pass --videos, --dataset or both")
    if arguments.videos:
        report_catches(arguments.videos)
    if arguments.dataset:
        report_rejections(arguments.dataset)


if __name__ == "__main__":
    main()
