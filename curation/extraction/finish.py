"""Turn a draft into a finished sample, by adding optical flow, the aligned face, its tokens and the reference frame.

A draft is finished by a *flow worker*, the process that runs RAFT and the face encoder.

Everything here is computed from the *decoded* video of the sample, so that all fields of a sample describe the same
pixels, and so that flow and tokens can be computed later from the stored sample, with the same result.

A draft's ``meta`` becomes ``meta.json``. In it, ``n_valid`` is the number of frames before the padding, ``found`` says
which frames show the face, and ``valid_x0x1`` gives the columns between the black side bars. If the draft's video was
reused from an earlier build, ``draft.reusable_fields`` holds the fields of that build's sample which were made as they
would be now.
"""

import gc
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import cv2
import numpy as np

from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.face_tokens.encoder import (
    FaceEncoder,
    align_face,
    choose_open_eyes_frame,
    face_encoder,
    fetch_encoder,
)
from faceloom.curation.flow.estimator import FlowEstimator
from faceloom.curation.flow.foreground import compute_sample_flow
from faceloom.curation.planning.model_files import flow_weights
from faceloom.curation.planning.worker_memory import needs_flow_pool
from faceloom.curation.stored_settings import store_section
from faceloom.errors import UserError
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.eyes import measure_eye_opening
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.runtime.failures import machine_is_at_fault, message_of
from faceloom.shards.schema import HEIGHT, TOKENS_FROM_KEY, WIDTH, decode_field, encode_field
from faceloom.shards.video import decode_selected_frames, decode_video
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node

_JPEG_QUALITY = 95
_LANDMARKS_FIELD = "landmarks.u16.npy"
_FLOW_FIELDS = ("flow.npy", "flow_pairs.npy")


@dataclass(frozen=True)
class FlowTools:
    """The models that a flow worker keeps loaded between samples: the flow estimator and the face encoder.

    Either may be off.
    """

    estimator: FlowEstimator | None
    encoder: FaceEncoder | None

    @classmethod
    def load(cls, config: CurationConfig, planned: str | None = None) -> "FlowTools":
        """Load RAFT and the face encoder, as far as ``config`` asks for them.

        Args:
            planned: The fingerprint of the encoder with which the run was planned, if it is known.

        Raises:
            UserError: If weights are missing, or if the encoder has another fingerprint.
        """
        return cls(_estimator(config), face_encoder(config.face, planned=planned))

    @classmethod
    def for_worker(cls, config: CurationConfig, planned: str | None) -> "FlowTools":
        """Set the thread counts of this process, fetch the weights that its node lacks, and then call :meth:`load`."""
        cv2.setNumThreads(1)
        bring_to_node(flow_weights(config))
        with _pause_collector():
            # PyTorch is needed only if RAFT or SigLIP runs. Setting its threads would import it.
            if needs_flow_pool(config):
                _set_threads(config)
            return cls.load(config, planned)


class CannotLoad(UserError):
    """A model was needed and could not be loaded. No sample is to blame, so the run must stop."""


class LateFlowTools:
    """A variant of :class:`FlowTools` that loads each model at its first use.

    It suits runs that may reuse all earlier results. A failure to load raises :class:`CannotLoad`. Missing weights are
    still fetched at once, or refused with :class:`UserError`.

    Args:
        planned: The fingerprint of the encoder with which the run was planned, if it is known.
    """

    def __init__(self, config: CurationConfig, planned: str | None) -> None:
        cv2.setNumThreads(1)
        bring_to_node(flow_weights(config))
        fetch_encoder(config.face)
        self._config = config
        self._planned = planned

    @cached_property
    def estimator(self) -> FlowEstimator | None:
        """The RAFT flow estimator, or None if flow is off."""
        with self._loading(network=self._config.flow.model != "none"):
            return _estimator(self._config)

    @cached_property
    def encoder(self) -> FaceEncoder | None:
        """The face encoder, or None if it is off."""
        with self._loading(network=self._config.face.encoder == "siglip"):
            return face_encoder(self._config.face, planned=self._planned)

    @contextmanager
    def _loading(self, *, network: bool) -> Iterator[None]:
        """Wrap the loading of a model, and convert its errors to :class:`CannotLoad` unless the machine is at fault.

        Args:
            network: Whether the model runs on PyTorch, whose thread count must then be set first.
        """
        try:
            with _pause_collector():
                if network:
                    _set_threads(self._config)
                yield
        except Exception as error:
            if machine_is_at_fault(error):
                raise
            raise CannotLoad(message_of(error)) from error


@contextmanager
def _pause_collector() -> Iterator[None]:
    """Disable garbage collection within the block. It would otherwise take a fifth of the time to import torch."""
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_on:
            gc.enable()


def _estimator(config: CurationConfig) -> FlowEstimator | None:
    """Load the flow estimator, or return None if ``flow.model`` is ``none``."""
    model = config.flow.model
    return None if model == "none" else FlowEstimator(config.flow, model_path(model, "flow.model"))


def _set_threads(config: CurationConfig) -> None:
    """Set PyTorch's thread count to ``flow.threads``."""
    import torch

    # The last bits of a model's output depend on the number of threads, so the config sets it, not the machine.
    torch.set_num_threads(config.flow.threads)


def finish(
    draft: Draft,
    tools: FlowTools | LateFlowTools,
    config: CurationConfig,
    statistics: dict[str, float],
    clock: StepClock,
) -> dict[str, bytes]:
    """Add flow, the aligned face, its tokens and the reference frame to a draft, and return all its encoded fields.

    Fields of an earlier build's sample with the same video are reused where they still apply. Face tokens that the
    draft borrows from another sample are added later, by :mod:`faceloom.curation.extraction.shared_tokens`.

    Args:
        statistics: The sample's statistics. Those of the flow are added to it in place.
    """
    if draft.is_finished:
        return draft.fields | {"meta.json": encode_field("meta.json", draft.meta)}
    meta: dict[str, Any] = {**draft.meta, "flow": None}
    fields = dict(draft.fields)
    num_valid = meta["n_valid"]

    # The earlier fields are usable only with their metadata, which says how they were made.
    earlier_fields = draft.reusable_fields if "meta.json" in draft.reusable_fields else {}
    earlier_meta = decode_field("meta.json", earlier_fields["meta.json"]) if earlier_fields else {}

    frames: np.ndarray | Mapping[int, np.ndarray] | None = None

    with clock.step("flow"):
        # Subtracting the camera's motion uses the landmarks, so earlier flow is then valid only if they are unchanged.
        has_same_background = (
            not config.flow.subtract_camera or earlier_fields.get(_LANDMARKS_FIELD) == fields[_LANDMARKS_FIELD]
        )
        if has_same_background and all(name in earlier_fields for name in _FLOW_FIELDS):
            fields |= {name: earlier_fields[name] for name in _FLOW_FIELDS}
            meta["flow"] = earlier_meta["flow"]
            pairs = decode_field("flow_pairs.npy", earlier_fields["flow_pairs.npy"])
            statistics |= _compute_flow_statistics(pairs, num_valid, earlier_meta["flow"]["p995"])
        elif tools.estimator is not None:
            frames = decode_video(fields["video.mp4"])
            landmarks = decode_field(_LANDMARKS_FIELD, fields[_LANDMARKS_FIELD])
            flow_fields, meta["flow"], flow_statistics = sample_flow(frames, meta, tools.estimator, landmarks)
            fields |= flow_fields
            statistics |= flow_statistics

    with clock.step("identity"):
        meta["face_frame"] = _choose_identity_frame(draft, "face")
        meta["reference_frame"] = _choose_identity_frame(draft, "reference")

        # To save passes of the encoder, samples of one person in one shot may share tokens. This key then names the
        # sample that computes them.
        borrows_tokens = TOKENS_FROM_KEY in meta

        # Reuse the earlier images and tokens if they come from the same frame, and compute what is still missing.
        reusable_names = ["reference.jpg"] if earlier_meta.get("reference_frame") == meta["reference_frame"] else []

        # The face is aligned by the landmarks, so they must be unchanged too. Tokens are reused only if they were the
        # earlier sample's own, and this sample needs its own.
        if (
            earlier_meta.get("face_frame") == meta["face_frame"]
            and earlier_fields.get(_LANDMARKS_FIELD) == fields[_LANDMARKS_FIELD]
        ):
            reusable_names += (
                ["face.jpg"] if borrows_tokens or TOKENS_FROM_KEY in earlier_meta else ["face.jpg", "face_tokens.npy"]
            )
        fields |= {name: earlier_fields[name] for name in reusable_names if name in earlier_fields}
        encoder = None if borrows_tokens or "face_tokens.npy" in fields else tools.encoder
        if encoder is not None or not fields.keys() >= {"face.jpg", "reference.jpg"}:
            if frames is None:
                frames = decode_selected_frames(fields["video.mp4"], (meta["face_frame"], meta["reference_frame"]))
            face = sample_face(frames, meta, decode_field(_LANDMARKS_FIELD, fields[_LANDMARKS_FIELD]))
            if encoder is not None:
                fields["face_tokens.npy"] = encode_field("face_tokens.npy", encoder(face))
            fields |= {"face.jpg": _encode_jpeg(face), "reference.jpg": _encode_jpeg(frames[meta["reference_frame"]])}

    meta |= {"face_encoder": config.face.encoder, "statistics": as_stored(statistics)}
    return fields | {"meta.json": encode_field("meta.json", meta)}


def _choose_identity_frame(draft: Draft, purpose: str) -> int:
    """Return the index of a pseudo-random frame that shows the face well, with open eyes if possible.

    Args:
        purpose: ``"face"`` or ``"reference"``. Together with the clip id, it seeds the choice.
    """
    meta = draft.meta
    valid_frames = slice(draft.meta["n_valid"])
    yaw = head_pose_deg(decode_field("pose.npy", draft.fields["pose.npy"]))[valid_frames, 0]
    face_found = np.array(meta["found"])[valid_frames]
    points = dequantise(decode_field(_LANDMARKS_FIELD, draft.fields[_LANDMARKS_FIELD])[valid_frames])
    return choose_open_eyes_frame(
        meta["clip_id"], purpose, face_found, yaw, measure_eye_opening(points, meta["source_wh"])
    )


def sample_flow(
    frames: np.ndarray, meta: Mapping[str, Any], estimator: FlowEstimator, landmarks: np.ndarray | None = None
) -> tuple[dict[str, bytes], dict[str, Any], dict[str, float]]:
    """Compute the optical flow of a sample.

    Args:
        frames: The sample's decoded frames, uint8 ``[49, 480, 720, 3]``.
        landmarks: Its stored landmarks, uint16 ``[49, 478, 3]``. ``flow.subtract_camera`` finds the background with them.

    Returns:
        The encoded flow fields, the ``flow`` entry of ``meta.json``, and the flow's statistics.
    """
    num_valid = meta["n_valid"]
    config = estimator.config
    points_px = None
    if landmarks is not None and config.subtract_camera:
        points_px = to_crop(dequantise(landmarks), meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    result = compute_sample_flow(frames, tuple(meta["valid_x0x1"]), num_valid, estimator, points_px)
    fields = {
        "flow.npy": encode_field("flow.npy", result.flow),
        "flow_pairs.npy": encode_field("flow_pairs.npy", result.pairs),
    }
    stored_settings = store_section("flow", config)
    meta_entry: dict[str, Any] = {
        "model": config.model,
        "scale": config.scale,
        "iterations": config.iterations,
        **{key: stored_settings[key] for key in ("every", "subtract_camera", "coarse") if key in stored_settings},
        "p995": result.p995,
        **({} if estimator.dtype == "fp32" else {"dtype": estimator.dtype}),
    }
    return fields, meta_entry, _compute_flow_statistics(result.pairs, num_valid, result.p995)


def _compute_flow_statistics(pairs: np.ndarray, num_valid: int, p995: float) -> dict[str, float]:
    """Return the mean flow over the frame pairs before the padding, and the flow's 99.5th percentile ``p995``, in pixels."""
    # Each row of ``pairs`` describes one pair of consecutive frames. Its first column is tau, the mean magnitude of the
    # flow.
    return {"flow_mean_px": float(pairs[: num_valid - 1, 0].mean()), "flow_p995_px": p995}


def sample_face(
    frames: np.ndarray | Mapping[int, np.ndarray], meta: Mapping[str, Any], landmarks: np.ndarray
) -> np.ndarray:
    """Return the aligned face in the frame ``meta["face_frame"]`` of a sample, as uint8 RGB ``[512, 512, 3]``.

    Args:
        frames: The sample's decoded frames by index. Only that one frame is needed.
        landmarks: The sample's stored landmarks, uint16 ``[49, 478, 3]``.
    """
    points_px = to_crop(dequantise(landmarks), meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    return align_face(frames[meta["face_frame"]], points_px[meta["face_frame"]])


def as_stored(statistics: Mapping[str, float]) -> dict[str, float]:
    """Return statistics in the form that ``meta.json`` stores: sorted by name, and rounded to six places."""
    return {name: round(value, 6) for name, value in sorted(statistics.items())}


def _encode_jpeg(image: np.ndarray) -> bytes:
    """Encode a uint8 RGB image as JPEG."""
    encoded = cv2.imencode(".jpg", image[..., ::-1], [cv2.IMWRITE_JPEG_QUALITY, _JPEG_QUALITY])[1]
    return bytes(encoded)
