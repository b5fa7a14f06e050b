"""Measures everything about one result, in a process that a bad file may crash."""

import os
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.curation.character._face_chip import extract_face_chip
from faceloom.curation.character._recognition import TEMPLATE as RECOGNITION
from faceloom.curation.character._recognition import align
from faceloom.curation.face_tokens._face_tokens import TEMPLATE as FACE
from faceloom.curation.face_tokens._face_tokens import align_face, five_points
from faceloom.curation.footage.video import VideoError, probe
from faceloom.errors import UserError
from faceloom.evaluation._subject import PortraitFace
from faceloom.evaluation.compare import Curves, against_driver, against_truth, steadiness
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.footage import Footage, Frame, of_file, of_frames, reference_image
from faceloom.evaluation.legacy_video import legacy_measures
from faceloom.evaluation.measure import LEAST_FRAMES, Measure, absent
from faceloom.evaluation.metrics import Mode
from faceloom.evaluation.networks import Networks, load_networks
from faceloom.evaluation.pairs import Pair
from faceloom.evaluation.similarity import _measure_distance, face_similarity
from faceloom.evaluation.track import FaceTrack, FaceTracker
from faceloom.host._gpu_errors import GpuError, is_caused_by_gpu, summarise_gpu_error
from faceloom.landmarks.angles import Floats
from faceloom.landmarks.block_means import block_means, in_blocks
from faceloom.storage.location import AnyPath, location

_BATCH = 16
_SAME_LENGTH_S = 0.1
_Align = Callable[[Frame, Floats], Frame | None]


@dataclass(frozen=True, eq=False)
class VideoReport:
    """All measurements of one result. If there is a ``failure``, everything else is empty.

    ``curves`` have one value for each of the result's ``frames``, at ``fps`` frames per second. ``made`` and ``real`` are
    Inception features ``[N, 2048]`` of the faces in the result, and in the ground truth or else the driving video.
    ``notes`` say why the numbers may mislead.
    """

    name: str
    failure: str = ""
    measures: dict[str, Measure] = field(default_factory=dict)
    curves: Curves = field(default_factory=dict)
    fps: float = 0.0
    frames: int = 0
    made: NDArray[np.float32] | None = None
    real: NDArray[np.float32] | None = None
    notes: tuple[str, ...] = ()


class Measurer:
    """Measures videos one after the other in one process."""

    def __init__(self, faces: FaceTracker, networks: Networks, modes: Collection[Mode], config: EvaluateConfig) -> None:
        self._faces = faces
        self._networks = networks
        self._modes = modes
        self._config = config

    def measure(self, pair: Pair) -> VideoReport:
        """Measure every metric of the chosen modes for which the files exist.

        Raises :class:`VideoError` or :class:`UserError` for a file that cannot be read, and for a result with panels.
        """
        if not pair.result.exists():
            raise UserError(f"there is no result {pair.result}")
        reference = None if pair.reference is None else reference_image(pair.reference)
        result = of_file(pair.result)
        subject = PortraitFace(reference, self._faces)
        casting = subject.make_casting(result)
        notes = []
        if panels := subject.describe_panels(result, casting):
            if "v2" in self._modes or pair.truth is not None:
                raise UserError(panels)
            notes.append(panels)  # the release's scripts measure it anyway
        measures: dict[str, Measure] = {}
        curves: Curves = {}
        made = real = None
        if "legacy" in self._modes:
            measures |= legacy_measures(pair.result, reference, pair.driving, self._networks)
        if "v2" in self._modes or pair.truth is not None:
            face = self._faces._track_person(result, casting)
            notes += (
                subject.describe_ambiguity(result, casting) if face.found.any() else [f"{pair.result} shows no face"]
            )
            driver = truth = None
            if "v2" in self._modes:
                measures |= self._measure_similarities(result, face, reference)
            if "v2" in self._modes and pair.driving is not None:
                driver = of_file(pair.driving, result.fps, len(result) + self._config.max_offset)
                drivers = self._faces._make_casting(driver)
                driving = self._faces._track_person(driver, drivers)
                notes += drivers.describe_people(pair.driving, "the result is compared with")
                notes += _compare_lengths(pair.result, pair.driving)
                if not driving.found.any():
                    notes.append(f"{pair.driving} shows no face")
                for compared in (
                    against_driver(face, driving, self._config.max_offset),
                    steadiness(result, face, driver, driving),
                ):
                    measures |= compared.measures
                    curves |= compared.curves
                real = self._extract_features(driver, driving)
            if pair.truth is not None:
                truth = of_file(pair.truth, result.fps, len(result))
                true = self._faces._track_person(truth, subject.make_casting(truth))
                notes += _compare_lengths(pair.result, pair.truth)
                compared = against_truth(result, face, truth, true)
                measures |= compared.measures
                curves |= compared.curves
                real = self._extract_features(truth, true)
            made = self._extract_features(result, face)
        return VideoReport(
            pair.name, "", measures, curves, result.fps, len(result), made, real, (*dict.fromkeys(notes),)
        )

    def _measure_similarities(self, result: Footage, face: FaceTrack, reference: Frame | None) -> dict[str, Measure]:
        networks = {"facesim_arc": self._networks.arcface, "facesim_cur": self._networks.curricularface}
        there: dict[str, tuple[_Align, Callable[..., Measure]]] = {
            name: (_align, partial(face_similarity, network))
            for name, network in networks.items()
            if network is not None
        }
        if self._networks.dlib is not None:
            there["identity_distance"] = extract_face_chip, partial(_measure_distance, self._networks.dlib)
        if not there or reference is None:
            return dict.fromkeys(there, absent("there is no reference image"))
        looked_at = _sample_frames(face.found[: len(result)], self._config.similarity_frames)
        person = self._faces.track(of_frames(reference[None], 1))
        if not person.found[0]:  # only then, so that other portraits keep their scores
            person, _ = self._faces._find_portrait(reference)
        seen: dict[_Align, list[Frame]] = {cut: [] for cut, _ in there.values()}
        for number, frame in _at(result, looked_at[face.found[looked_at]]):
            for cut, faces in seen.items():
                if (aligned := cut(frame, face.points_px[number])) is not None:
                    faces.append(aligned)
        return {
            name: compare(cut(reference, person.points_px[0]) if person.found[0] else None, seen[cut], len(looked_at))
            for name, (cut, compare) in there.items()
        }

    def _extract_features(self, footage: Footage, face: FaceTrack) -> NDArray[np.float32] | None:
        network = self._networks.inception
        if network is None or "v2" not in self._modes:
            return None
        batch: list[Frame] = []
        features = [network.features([], normalised=True)]
        for number, frame in enumerate(footage):
            if number < len(face) and face.found[number]:
                batch.append(align_face(*shrunk(frame, face.points_px[number], FACE)))
            if len(batch) == _BATCH:
                features.append(network.features(batch, normalised=True))
                batch = []
        features.append(network.features(batch, normalised=True))
        return np.concatenate(features)


def _sample_frames(found: NDArray[np.bool_], count: int) -> NDArray[np.int64]:
    """``count`` evenly spaced frames, or more if too few of them show the face. ``found[T]`` says which frames do."""
    chosen = np.unique(np.linspace(0, len(found) - 1, count, dtype=np.int64))
    return chosen if found[chosen].sum() >= min(LEAST_FRAMES, found.sum()) else _sample_frames(found, 2 * count)


def _compare_lengths(result: Path, other: Path) -> list[str]:
    """A note if the lengths differ by more than resampling explains."""
    files = [probe(str(path)) for path in (result, other)]
    steps_s = [1 / each.fps if each.fps else 0.0 for each in files]
    made_s, other_s = (each.duration_s + step_s for each, step_s in zip(files, steps_s, strict=True))
    if abs(made_s - other_s) <= max(_SAME_LENGTH_S, 1.5 * max(steps_s)):
        return []
    return [
        f"{result} lasts {made_s:.2f} s, but {other} {other_s:.2f} s; frames are matched by time, so check its frame rate"
    ]


def shrunk(frame: Frame, points_px: Floats, template: Floats) -> tuple[Frame, Floats]:
    """``frame`` and the landmarks ``points_px[478, 2]`` in it, shrunk if a network would see less than half of its pixels.

    ``template`` is where the network expects the five points.
    """
    left, right = five_points(points_px)[:2]
    block = int(np.linalg.norm(right - left) / np.linalg.norm(template[1] - template[0]))
    return (block_means(frame, block), in_blocks(points_px, block)) if block > 1 else (frame, points_px)


def _align(frame: Frame, points_px: Floats) -> Frame | None:
    return align(*shrunk(frame, points_px, RECOGNITION))


def _at(footage: Footage, numbers: NDArray[np.int64]) -> Iterator[tuple[int, Frame]]:
    wanted = set(numbers.tolist())
    return ((number, frame) for number, frame in enumerate(footage) if number in wanted)


_measurer: Measurer | None = None


def start(task_file: AnyPath, available: Collection[str], modes: Collection[Mode], config: EvaluateConfig) -> None:
    """Prepare this process for measuring videos."""
    global _measurer  # a worker process has no other place to keep its networks between videos
    # MediaPipe and FFmpeg write to stderr directly, which would garble the progress display.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    cv2.setNumThreads(1)
    _measurer = Measurer(FaceTracker(location(task_file)), load_networks(available, config.device), modes, config)


def measure(pair: Pair) -> VideoReport | GpuError:
    """The report on one result, or the error of a GPU. For a bad file, the report has a failure. Call :func:`start` first."""
    assert _measurer is not None
    try:
        return _measurer.measure(pair)
    except Exception as error:  # a decoder or a model may raise anything; the other videos must go on
        if is_caused_by_gpu(error):
            return GpuError(
                f"the GPU has failed ({summarise_gpu_error(error)}); fix it or lower workers, and run this again"
            )
        if isinstance(error, VideoError | UserError):
            return VideoReport(pair.name, str(error))
        return VideoReport(pair.name, f"{type(error).__name__}: {error}")
