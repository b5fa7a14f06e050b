"""Animates real people whom a model has not seen, with the pipeline of ``faceloom animate``, and tracks the results."""

import math
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np

from bench.training.learning.scoring import regress
from faceloom.animation.pipeline import PortraitAnimationPipeline
from faceloom.curation.character.face_chip import extract_face_chip
from faceloom.curation.face_tokens.encoder import align_face
from faceloom.evaluation.compare import _measure_eye_gap
from faceloom.evaluation.flicker import flicker
from faceloom.evaluation.footage import of_frames
from faceloom.evaluation.track import FaceTracker
from faceloom.landmarks.backend import load_backend
from faceloom.landmarks.drawing import draw, draw_clip
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.landmarks.stored import record_of
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.schema import FPS, HEIGHT, WIDTH, decode_field
from faceloom.shards.video import decode_video
from faceloom.training.config import RenderConfig, ValidationConfig
from faceloom.training.encoding.drawings import REFERENCE_STYLE, list_landmark_fields, place_points
from faceloom.training.validation.scores import _load_recogniser
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample

_RENDER = RenderConfig(mode="first")
_LOOKED_AT = 6
"""Frames of a result in which the person is recognised."""


class Strangers:
    """The first sample of each video in the dataset ``root``, which must have MediaPipe's landmarks. Close it after use."""

    def __init__(self, root: Path) -> None:
        self._backend = load_backend("mediapipe", "bench.learning")
        self._tracker = FaceTracker(landmarker_file("bench.learning"))
        self._samples = [*_read_samples(root)]
        self._truths = [self._tracker.track(of_frames(sample["frames"], FPS)) for sample in self._samples]
        pairs = [*zip(self._samples, self._truths, strict=True)]
        self._flickers = [np.nanmean(flicker(of_frames(sample["frames"], FPS), truth)) for sample, truth in pairs]
        self._people = [_embed(sample["frames"][0], truth.points_px[0]) for sample, truth in pairs]

    def close(self) -> None:
        """Free the tracker."""
        self._tracker.close()

    def score(self, model: Path, config: ValidationConfig, out: Path) -> dict[str, float]:
        """Means over the people, for the export ``model``. ``out`` gets each portrait beside another who drives it."""
        pipeline = PortraitAnimationPipeline.from_pretrained(model, device="cpu")
        pipeline.set_progress_bar_config(disable=True)
        rows = [self._score_person(number, pipeline, config, out) for number in range(len(self._samples))]
        return {name: float(np.nanmean([row[name] for row in rows])) for name in rows[0]} | {"people": len(rows)}

    def _score_person(
        self, number: int, pipeline: PortraitAnimationPipeline, config: ValidationConfig, out: Path
    ) -> dict[str, float]:
        other = (number + 1) % len(self._samples)
        sample, truth = self._samples[number], self._truths[number]
        portrait, points_px = sample["frames"][0], place_points(sample, self._backend, _RENDER)
        face, own = align_face(portrait, points_px[0]), draw(points_px[0], HEIGHT, WIDTH, REFERENCE_STYLE)

        def animate(points_px: np.ndarray) -> np.ndarray:
            drawings = draw_clip(points_px, HEIGHT, WIDTH, pipeline.style)
            return np.stack(
                [*pipeline(portrait, face, drawings, own, steps=config.video_steps, guidance=config.guidance)]
            )

        crossed_px = place_points(sample, self._backend, _RENDER, record_of(self._samples[other]))
        videos = [*map(animate, (points_px, np.roll(points_px, FPS, axis=0), crossed_px))]
        same, late, crossed = (self._tracker.track(of_frames(frames, FPS)) for frames in videos)
        beside = np.concatenate([self._samples[other]["frames"], videos[2]], axis=2)
        (out / f"{number}.mp4").write_bytes(encode_sample(beside, FPS, None, SampleVideoConfig(preset="ultrafast")))
        found = np.flatnonzero(crossed.found)
        seen = [_embed(videos[2][at], crossed.points_px[at]) for at in found[:: 1 + len(found) // _LOOKED_AT]]
        distances = [sum(math.dist(person, each) for each in seen) for person in self._people]
        lips, amplitude, share = regress(same.lip_gap_cm, truth.lip_gap_cm)
        return {
            "lips": lips,
            "lips_delayed": regress(late.lip_gap_cm, truth.lip_gap_cm)[0],
            "amplitude": amplitude,
            "eyes": regress(_measure_eye_gap(same), _measure_eye_gap(truth))[0],
            "lips_other": regress(crossed.lip_gap_cm, self._truths[other].lip_gap_cm)[0],
            "own_portrait": bool(seen) and np.argmin(distances) == number,
            "flicker_excess": np.nanmean(flicker(of_frames(videos[0], FPS), same)) - self._flickers[number],
            "face_share": share,
        }


def _read_samples(root: Path) -> Iterator[dict[str, Any]]:
    fields = [*list_landmark_fields("mediapipe"), "video.mp4"]
    dataset, sources = ShardedDataset(root, fields, leave_out=True), set()
    for number in range(len(dataset)):
        meta = dataset.read_file(number, "meta.json")
        if meta["source_key"] not in sources:
            sources.add(meta["source_key"])
            sample = {name: dataset.read_file(number, name) for name in fields}
            sample |= {name: decode_field(name, sample[name]) for name in fields if name in dataset.arrays}
            yield sample | {"frames": decode_video(sample["video.mp4"])[: meta["n_valid"]]}


def _embed(frame: np.ndarray, points_px: np.ndarray) -> np.ndarray:
    return np.asarray(_load_recogniser().dlib(extract_face_chip(frame, points_px)))
