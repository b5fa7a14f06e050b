"""Compute all per-video metrics of one generated video, in a worker process that a bad file may crash.

If the result or the ground truth shows several people, the one who is where the portrait has its face is preferred.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats, Frame
from faceloom.curation.character.face_chip import extract_face_chip
from faceloom.curation.character.recognition import TEMPLATE as RECOGNITION
from faceloom.curation.character.recognition import align
from faceloom.curation.face_tokens.encoder import TEMPLATE as FACE
from faceloom.curation.face_tokens.encoder import align_face, five_points
from faceloom.errors import UserError
from faceloom.evaluation.compare import Curves, against_truth, compare_with_driver, steadiness
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.footage import Footage, of_file, of_frames, reference_image
from faceloom.evaluation.measure import MIN_FRAMES, Measure, absent
from faceloom.evaluation.metrics import Mode
from faceloom.evaluation.networks.loader import Networks, load_networks
from faceloom.evaluation.pairs import Pair
from faceloom.evaluation.paper_scripts.video import legacy_measures
from faceloom.evaluation.similarity import face_similarity, measure_distance
from faceloom.evaluation.subject import PortraitFace
from faceloom.evaluation.track import FaceTrack, FaceTracker
from faceloom.host.gpu.errors import GpuError, is_caused_by_gpu, summarise_gpu_error
from faceloom.host.stderr import silence_stderr
from faceloom.landmarks.mediapipe.block_means import block_means, in_blocks
from faceloom.storage.disk_space import find_disk_fault
from faceloom.storage.location import AnyPath, location
from faceloom.video.errors import VideoError
from faceloom.video.probe import probe

_BATCH_SIZE = 16
"""The number of aligned faces that are collected before their Inception features are computed."""
_LENGTH_TOLERANCE_S = 0.1
"""A difference in length up to which two videos count as equally long. Low frame rates allow more."""
_AlignFace = Callable[[Frame, AnyFloats], Frame | None]
"""A function that crops the aligned face from a frame, given its landmarks in px. It returns None if that is impossible.
"""


@dataclass(frozen=True, eq=False)
class VideoReport:
    """All measurements of one generated video.

    Attributes:
        failure: Why the video could not be measured. If it is set, all fields but the name are empty.
        measures: The value of each metric, keyed by name.
        curves: Named arrays with one value for each frame of the video.
        frames: The number of frames.
        generated_features: The Inception features ``[N, 2048]`` of the generated faces, if they were computed.
        real_features: The Inception features of the faces in the ground truth, or else in the driving video, if they were
            computed.
        notes: Reasons why the numbers may mislead.
    """

    name: str
    failure: str = ""
    measures: dict[str, Measure] = field(default_factory=dict)
    curves: Curves = field(default_factory=dict)
    fps: float = 0.0
    frames: int = 0
    generated_features: NDArray[np.float32] | None = None
    real_features: NDArray[np.float32] | None = None
    notes: tuple[str, ...] = ()


class Measurer:
    """Measures videos one after another, with models that are loaded once per process."""

    def __init__(self, faces: FaceTracker, networks: Networks, modes: Collection[Mode], config: EvaluateConfig) -> None:
        self._faces = faces
        self._networks = networks
        self._modes = modes
        self._config = config

    def measure(self, pair: Pair) -> VideoReport:
        """Compute the metrics of the chosen modes, as far as the pair's files and the loaded models allow.

        Raises:
            VideoError: If a video cannot be read.
            UserError: If the result is missing or the portrait cannot be read. Also if the result seems to have panels,
                unless only the legacy metrics are computed.
        """
        if not pair.result.exists():
            raise UserError(f"the result {pair.result} does not exist")
        reference = None if pair.reference is None else reference_image(pair.reference)
        result = of_file(pair.result)
        portrait_face = PortraitFace(reference, self._faces)
        result_casting = portrait_face.make_casting(result)
        notes = []
        if panels_message := portrait_face.describe_panels(result, result_casting):
            if "v2" in self._modes or pair.truth is not None:
                raise UserError(panels_message)
            notes.append(panels_message)  # SkyReels-A1's scripts would measure it anyway.

        measures: dict[str, Measure] = {}
        curves: Curves = {}
        generated_features = real_features = None
        if "legacy" in self._modes:
            measures |= legacy_measures(pair.result, reference, pair.driving, self._networks)
        if "v2" in self._modes or pair.truth is not None:
            # The metrics of ``v2``, and those against a ground truth, need the tracked face. The legacy metrics detect
            # faces by themselves.
            result_face = self._faces.track_person(result, result_casting)
            notes += (
                portrait_face.describe_ambiguity(result, result_casting)
                if result_face.found.any()
                else [f"{pair.result} shows no face"]
            )
            driving_video = truth_video = None
            if "v2" in self._modes:
                measures |= self.measure_similarities(result, result_face, reference)

            if "v2" in self._modes and pair.driving is not None:
                # Read a few frames beyond the result's end, because the comparison searches for the best time offset.
                driving_video = of_file(pair.driving, result.fps, len(result) + self._config.max_offset)
                driving_casting = self._faces.make_casting(driving_video)
                driving_face = self._faces.track_person(driving_video, driving_casting)
                notes += driving_casting.describe_people(pair.driving, "the result is compared with")
                notes += _compare_lengths(pair.result, pair.driving)
                if not driving_face.found.any():
                    notes.append(f"{pair.driving} shows no face")
                for comparison in (
                    compare_with_driver(result_face, driving_face, self._config.max_offset),
                    steadiness(result, result_face, driving_video, driving_face),
                ):
                    measures |= comparison.measures
                    curves |= comparison.curves
                real_features = self._extract_features(driving_video, driving_face)

            if pair.truth is not None:
                truth_video = of_file(pair.truth, result.fps, len(result))
                truth_face = self._faces.track_person(truth_video, portrait_face.make_casting(truth_video))
                notes += _compare_lengths(pair.result, pair.truth)
                comparison = against_truth(result, result_face, truth_video, truth_face)
                measures |= comparison.measures
                curves |= comparison.curves

                # The ground truth replaces the driving video as the source of real faces for the FID.
                real_features = self._extract_features(truth_video, truth_face)

            generated_features = self._extract_features(result, result_face)
        return VideoReport(
            pair.name,
            "",
            measures,
            curves,
            result.fps,
            len(result),
            generated_features,
            real_features,
            (*dict.fromkeys(notes),),
        )

    def measure_similarities(self, result: Footage, face: FaceTrack, reference: Frame | None) -> dict[str, Measure]:
        """Compare the faces in sampled frames with the portrait's face, with each recognition model that is loaded."""
        embedders = {"facesim_arc": self._networks.arcface, "facesim_cur": self._networks.curricularface}
        scorers: dict[str, tuple[_AlignFace, Callable[..., Measure]]] = {
            name: (_align_for_recognition, partial(face_similarity, network))
            for name, network in embedders.items()
            if network is not None
        }
        if self._networks.dlib is not None:
            scorers["identity_distance"] = extract_face_chip, partial(measure_distance, self._networks.dlib)
        if not scorers or reference is None:
            return dict.fromkeys(scorers, absent("there is no reference image"))

        frame_indices = _sample_frames(face.found[: len(result)], self._config.similarity_frames)
        reference_face = self._faces.track(of_frames(reference[None], 1))
        # ``find_portrait`` searches more thoroughly than the tracker. It is only a fallback, so that it does not change
        # the scores of portraits whose face the tracker finds.
        if not reference_face.found[0]:
            reference_face, _ = self._faces.find_portrait(reference)

        # Align each face once per alignment function, because ArcFace and CurricularFace share theirs.
        aligned_faces: dict[_AlignFace, list[Frame]] = {align_fn: [] for align_fn, _ in scorers.values()}
        for frame_index, frame in _select_frames(result, frame_indices[face.found[frame_indices]]):
            for align_fn, faces in aligned_faces.items():
                if (aligned_face := align_fn(frame, face.points_px[frame_index])) is not None:
                    faces.append(aligned_face)
        return {
            name: compare(
                align_fn(reference, reference_face.points_px[0]) if reference_face.found[0] else None,
                aligned_faces[align_fn],
                len(frame_indices),
            )
            for name, (align_fn, compare) in scorers.items()
        }

    def _extract_features(self, footage: Footage, face: FaceTrack) -> NDArray[np.float32] | None:
        """Return the Inception features ``[N, 2048]`` of the face in each frame that shows it.

        Return None if Inception is not loaded, or if the mode ``v2`` is off.
        """
        inception = self._networks.inception
        if inception is None or "v2" not in self._modes:
            return None

        # Start with an empty array ``[0, 2048]``. Each face is aligned as for the face tokens of a training sample,
        # whose template is ``FACE``.
        batch: list[Frame] = []
        feature_batches = [inception.features([], normalised=True)]
        for frame_index, frame in enumerate(footage):
            if frame_index < len(face) and face.found[frame_index]:
                batch.append(align_face(*shrunk(frame, face.points_px[frame_index], FACE)))
            if len(batch) == _BATCH_SIZE:
                feature_batches.append(inception.features(batch, normalised=True))
                batch = []
        feature_batches.append(inception.features(batch, normalised=True))
        return np.concatenate(feature_batches)


def _sample_frames(has_face: NDArray[np.bool_], num_samples: int) -> NDArray[np.int64]:
    """Return the indices of evenly spaced frames, doubling their number until enough of them show the face.

    Enough is :data:`MIN_FRAMES`, or all frames with a face if there are fewer.

    Args:
        has_face: Which frames show the face, ``[T]``.
    """
    frame_indices = np.unique(np.linspace(0, len(has_face) - 1, num_samples, dtype=np.int64))
    return (
        frame_indices
        if has_face[frame_indices].sum() >= min(MIN_FRAMES, int(has_face.sum()))
        else _sample_frames(has_face, 2 * num_samples)
    )


def _compare_lengths(result: Path, other: Path) -> list[str]:
    """Return a list with one note if two videos differ in length by more than resampling explains, or else an empty list."""
    video_infos = [probe(str(path)) for path in (result, other)]
    frame_intervals_s = [1 / video_info.fps if video_info.fps else 0.0 for video_info in video_infos]

    # ``duration_s`` runs from the first frame to the last, so add the time for which the last one is shown.
    result_s, other_s = (
        video_info.duration_s + interval_s
        for video_info, interval_s in zip(video_infos, frame_intervals_s, strict=True)
    )
    if abs(result_s - other_s) <= max(_LENGTH_TOLERANCE_S, 1.5 * max(frame_intervals_s)):
        return []
    return [
        f"{result} lasts {result_s:.2f} s, but {other} lasts {other_s:.2f} s; frames are matched by time, so check the "
        "result's frame rate"
    ]


def shrunk(frame: Frame, points_px: AnyFloats, template: AnyFloats) -> tuple[Frame, AnyFloats]:
    """Downscale a frame and its landmarks by a whole factor, if the face is at least twice as large as a model needs it.

    Args:
        points_px: The face's landmarks, ``[478, 2]``.
        template: Where the model expects the five alignment points, in px of its input.

    Returns:
        The frame and the landmarks in its px. They are unchanged if the face is smaller.
    """
    left_eye, right_eye = five_points(points_px)[:2]
    shrink_factor = int(np.linalg.norm(right_eye - left_eye) / np.linalg.norm(template[1] - template[0]))
    return (
        (block_means(frame, shrink_factor), in_blocks(points_px, shrink_factor))
        if shrink_factor > 1
        else (frame, points_px)
    )


def _align_for_recognition(frame: Frame, points_px: AnyFloats) -> Frame | None:
    """Return the face aligned for ArcFace and CurricularFace, uint8 RGB ``[112, 112, 3]``, or None if alignment fails."""
    return align(*shrunk(frame, points_px, RECOGNITION))


def _select_frames(footage: Footage, frame_indices: NDArray[np.int64]) -> Iterator[tuple[int, Frame]]:
    """Return an iterator over ``(index, frame)`` for the frames with these indices."""
    index_set = set(frame_indices.tolist())
    return ((index, frame) for index, frame in enumerate(footage) if index in index_set)


_measurer: Measurer | None = None


def start(task_file: AnyPath, available: Collection[str], modes: Collection[Mode], config: EvaluateConfig) -> None:
    """Prepare a worker process for :func:`measure`, by silencing its stderr and loading the models.

    Args:
        task_file: The path of MediaPipe's model bundle.
        available: The names of the metrics' models to load.
    """
    global _measurer  # A worker process has no other place to keep its models between videos.
    silence_stderr()
    cv2.setNumThreads(1)
    _measurer = Measurer(FaceTracker(location(task_file)), load_networks(available, config.device), modes, config)


def measure(pair: Pair) -> VideoReport | GpuError:
    """Measure one pair in a worker process that :func:`start` has prepared.

    Returns:
        The report, which has a failure if the pair could not be measured. If the GPU failed, the error is returned
        instead.
    """
    assert _measurer is not None
    try:
        return _measurer.measure(pair)
    except Exception as error:  # A decoder or a model may raise anything, and the other videos must still be measured.
        if find_disk_fault(error):
            raise
        if is_caused_by_gpu(error):
            return GpuError(
                f"the GPU has failed ({summarise_gpu_error(error)}); fix it or use fewer workers, and run this again"
            )
        if isinstance(error, VideoError | UserError):
            return VideoReport(pair.name, str(error))
        return VideoReport(pair.name, f"{type(error).__name__}: {error}")
