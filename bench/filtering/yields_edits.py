"""Edits with a known truth, made in videos of single talkers, and how many of them a build notices."""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import cv2
import numpy as np
from rich.table import Table
from scenedetect import AdaptiveDetector, ContentDetector, detect

from bench.filtering.composites import KEEP_REPLAYS
from bench.filtering.yields_programmes import Talker, frames_of, written
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis.segment_analyser import SegmentAnalyser
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.segments import split_into_segments
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.video.probe import probe
from faceloom.weights.models import model_path

_APART_S, _REMOVED_S, _TRANSITION_S = (1.5, 2.0), (0.7, 2.0), 0.3
_NEAR_S = 0.15  # a cut that is found this near to an edit is that edit
_JUMPS, _TRANSITIONS = "jump cuts", ("flashes", "zooms", "wipes")

Edit = tuple[str, int, int]
"""Its kind, its first frame, and the first after it. A jump cut has no frames."""


def edits_table(talkers: Sequence[Talker], folder: Path) -> Table:
    """The edits that are found, by kind, and the false cuts in the talkers' own footage. Videos are written to ``folder``."""
    config = BuildRecipe(
        overrides=["character.silhouettes=false", "overlays.find=false", "window.min_frames=12", KEEP_REPLAYS]
    ).make_config()
    tools = FaceTools.load(model_path("face_landmarker", "bench.yields"), config)
    finders: dict[str, Callable[[Path], list[float]]] = {
        "faceloom build": partial(_boundaries_s, tools=tools, config=config),
        "PySceneDetect, content": partial(_scene_cuts_s, ContentDetector),
        "PySceneDetect, adaptive": partial(_scene_cuts_s, AdaptiveDetector),
    }
    made: Counter[str] = Counter()
    found = {name: Counter[str]() for name in finders}
    for number, talker in enumerate(talkers):
        (frames, fps), random = frames_of(talker), np.random.default_rng(number)
        versions = [
            (frames, []),
            *(_jumping(frames, fps, random) for _ in range(3)),
            _with_transitions(frames, fps, number),
        ]
        for version, (edited, edits) in enumerate(versions):
            path = written(folder / f"edits_{number}_{version}.mp4", edited, fps)
            made.update(kind for kind, _, _ in edits)
            for name, find in finders.items():
                cuts_s = np.array(find(path))
                for kind, first, end in edits:
                    found[name][kind] += bool(((first / fps - _NEAR_S < cuts_s) & (cuts_s < end / fps + _NEAR_S)).any())
                if not version:
                    false_s = [at for at in cuts_s if all(abs(at - real) > _NEAR_S for real in talker.cuts_s)]
                    found[name]["false"] += int((np.diff([-1, *false_s]) > _NEAR_S).sum())
    minutes = sum(talker.seconds for talker in talkers) / 60
    table = Table("", _JUMPS, *_TRANSITIONS, f"false cuts in {minutes:.1f} min")
    for name, counts in found.items():
        table.add_row(
            name, *(f"{counts[kind]} of {made[kind]}" for kind in (_JUMPS, *_TRANSITIONS)), str(counts["false"])
        )
    return table


def _boundaries_s(path: Path, tools: FaceTools, config: CurationConfig) -> list[float]:
    """The times that no window may span."""
    clip, clock = Clip("bench", "a", str(path)), StepClock()
    (segment,) = split_into_segments(clip, probe(clip.path), config.video)
    analyst = SegmentAnalyser(
        clip, SegmentReader(segment, AnalysisStore(clip.clip_id), tools, config, clock), tools.canonical, config, clock
    )
    found = set()
    for shot in analyst.analyse_shots():
        found.add(min(face_track.frame_time_s(0) for face_track in shot.face_tracks))
        for face_track in (face_track for face_track in shot.face_tracks if face_track.followed is not None):
            found |= {face_track.frame_time_s(int(at)) for at in np.flatnonzero(face_track.followed.track.starts)}
    return sorted(found - {0.0})


def _scene_cuts_s(detector: type, path: Path) -> list[float]:
    return [start.seconds for start, _ in detect(str(path), detector())[1:]]


def _jumping(frames: list[np.ndarray], fps: int, random: np.random.Generator) -> tuple[list[np.ndarray], list[Edit]]:
    edited: list[np.ndarray] = []
    edits, at = [], 0
    while at + (kept := round(random.uniform(*_APART_S) * fps)) <= len(frames):
        edits += [(_JUMPS, len(edited), len(edited))] * bool(edited)
        edited += frames[at : at + kept]
        at += kept + round(random.uniform(*_REMOVED_S) * fps)
    return edited, edits


def _with_transitions(frames: list[np.ndarray], fps: int, seed: int) -> tuple[list[np.ndarray], list[Edit]]:
    """Flashes and zooms lie over the talk as it goes on. A wipe leads to the same talk a second later."""
    edited, edits, length = list(frames), [], round(_TRANSITION_S * fps)
    first = 2 * fps
    while first + length + 2 * fps <= len(edited):
        kind = _TRANSITIONS[(seed + len(edits)) % len(_TRANSITIONS)]
        for at in range(first, first + length):
            edited[at] = _transition(kind, edited[at], edited[at + fps], (at - first + 1) / (length + 1))
        if kind == "wipes":
            del edited[first + length : first + length + fps]
        edits.append((kind, first, first + length))
        first += round(2.5 * fps)
    return edited, edits


def _transition(kind: str, frame: np.ndarray, later: np.ndarray, progress: float) -> np.ndarray:
    (height, width), strength = frame.shape[:2], 1 - abs(2 * progress - 1)
    if kind == "wipes":
        return np.hstack([later[:, : round(progress * width)], frame[:, round(progress * width) :]])
    if kind == "flashes":
        return np.asarray(cv2.convertScaleAbs(frame, alpha=1 - 0.6 * strength, beta=0.6 * strength * 255))
    zoom = cv2.getRotationMatrix2D((width / 2, height / 2), 0, 1 + 0.4 * strength)
    return np.asarray(cv2.warpAffine(frame, zoom, (width, height)))
