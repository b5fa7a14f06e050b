"""The work of the flow pool: optical flow, the aligned face, its tokens and the reference frame of a draft.

Everything here is computed from the *decoded* video of the sample, so that all fields of a sample describe the same pixels,
and so that flow and tokens can be computed later from the stored sample, with the same result.
"""

import gc
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import cv2
import numpy as np

from faceloom.curation._clock import StepClock
from faceloom.curation._cut.drafts import Draft
from faceloom.curation._worker_memory import needs_flow_pool
from faceloom.curation.config import CurationConfig
from faceloom.curation.face_tokens._face_tokens import (
    FaceEncoder,
    _choose_open_eyes_frame,
    align_face,
    choose_frame,
    face_encoder,
    fetch_encoder,
)
from faceloom.curation.flow._flow import FlowEstimator, clip_flow
from faceloom.curation.model_files import flow_weights
from faceloom.errors import UserError
from faceloom.landmarks._eyes import measure_eye_opening
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.runtime.failures import machine_is_at_fault, message_of
from faceloom.shards.schema import _TOKENS_FROM_KEY, HEIGHT, WIDTH, decode_field, encode_field
from faceloom.shards.video import _decode_selected_frames, decode_video
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node

_JPEG_QUALITY = 95
_LANDMARKS = "landmarks.u16.npy"
_FLOW_FIELDS = ("flow.npy", "flow_pairs.npy")


@dataclass(frozen=True)
class FlowTools:
    """The models that a flow worker keeps loaded between clips."""

    estimator: FlowEstimator | None
    encoder: FaceEncoder | None

    @classmethod
    def load(cls, config: CurationConfig, planned: str | None = None) -> "FlowTools":
        """Load RAFT and the face encoder.

        Raises :class:`faceloom.errors.UserError` if weights are missing, or if the encoder's fingerprint is not ``planned``.
        """
        return cls(_estimator(config), face_encoder(config.face, planned=planned))

    @classmethod
    def for_worker(cls, config: CurationConfig, planned: str | None) -> "FlowTools":
        """Like :meth:`load`, but first set the threads of this process and fetch the weights that its node lacks."""
        cv2.setNumThreads(1)
        bring_to_node(flow_weights(config))
        with _pause_collector():
            if needs_flow_pool(config):
                _set_threads(config)
            return cls.load(config, planned)


class CannotLoad(UserError):
    """A network was needed and could not be loaded. No sample is to blame, so the run must stop."""


class LateFlowTools:
    """As :class:`FlowTools`, but each network is loaded at first use, which raises :class:`CannotLoad` if that fails.

    Missing weights are still fetched, or refused with :class:`UserError`, at once.
    """

    def __init__(self, config: CurationConfig, planned: str | None) -> None:
        cv2.setNumThreads(1)
        bring_to_node(flow_weights(config))
        fetch_encoder(config.face)
        self._config = config
        self._planned = planned

    @cached_property
    def estimator(self) -> FlowEstimator | None:
        """RAFT."""
        with self._loading(network=self._config.flow.model != "none"):
            return _estimator(self._config)

    @cached_property
    def encoder(self) -> FaceEncoder | None:
        """The face encoder."""
        with self._loading(network=self._config.face.encoder == "siglip"):
            return face_encoder(self._config.face, planned=self._planned)

    @contextmanager
    def _loading(self, *, network: bool) -> Iterator[None]:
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
    """Garbage collection would take a fifth of the time to import torch."""
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_on:
            gc.enable()


def _estimator(config: CurationConfig) -> FlowEstimator | None:
    model = config.flow.model
    return None if model == "none" else FlowEstimator(config.flow, model_path(model, "flow.model"))


def _set_threads(config: CurationConfig) -> None:
    import torch

    # A network's last bits depend on the number of threads, so the config sets it, not the machine.
    torch.set_num_threads(config.flow.threads)


def finish(
    draft: Draft,
    tools: FlowTools | LateFlowTools,
    config: CurationConfig,
    statistics: dict[str, float],
    clock: StepClock,
) -> dict[str, bytes]:
    """The encoded fields of the finished sample. Adds the statistics of its flow to ``statistics``.

    What the earlier sample with the same video has is not computed again. Face tokens that the draft borrows are left to
    :mod:`faceloom.curation._cut.shared_tokens`.
    """
    meta = {**draft.meta, "flow": None}
    fields = dict(draft.fields)
    n_valid = meta["n_valid"]
    earlier = draft._earlier if "meta.json" in draft._earlier else {}
    was = decode_field("meta.json", earlier["meta.json"]) if earlier else {}

    frames: np.ndarray | Mapping[int, np.ndarray] | None = None
    with clock.step("flow"):
        same_background = not config.flow.subtract_camera or earlier.get(_LANDMARKS) == fields[_LANDMARKS]
        if same_background and all(name in earlier for name in _FLOW_FIELDS):
            fields |= {name: earlier[name] for name in _FLOW_FIELDS}
            meta["flow"] = was["flow"]
            pairs = decode_field("flow_pairs.npy", earlier["flow_pairs.npy"])
            statistics |= _flow_statistics(pairs, n_valid, was["flow"]["p995"])
        elif tools.estimator is not None:
            frames = decode_video(fields["video.mp4"])
            landmarks = decode_field(_LANDMARKS, fields[_LANDMARKS])
            flow, meta["flow"], measured = sample_flow(frames, meta, tools.estimator, landmarks)
            fields |= flow
            statistics |= measured

    with clock.step("identity"):
        meta["face_frame"] = _draw_frame(draft, "face", config)
        meta["reference_frame"] = _draw_frame(draft, "reference", config)
        borrows = _TOKENS_FROM_KEY in meta
        same = ["reference.jpg"] if was.get("reference_frame") == meta["reference_frame"] else []
        if was.get("face_frame") == meta["face_frame"] and earlier.get(_LANDMARKS) == fields[_LANDMARKS]:
            same += ["face.jpg"] if borrows or _TOKENS_FROM_KEY in was else ["face.jpg", "face_tokens.npy"]
        fields |= {name: earlier[name] for name in same if name in earlier}
        encoder = None if borrows or "face_tokens.npy" in fields else tools.encoder
        if encoder is not None or not fields.keys() >= {"face.jpg", "reference.jpg"}:
            if frames is None:
                frames = _decode_selected_frames(fields["video.mp4"], (meta["face_frame"], meta["reference_frame"]))
            face = sample_face(frames, meta, decode_field(_LANDMARKS, fields[_LANDMARKS]))
            if encoder is not None:
                fields["face_tokens.npy"] = encode_field("face_tokens.npy", encoder(face))
            fields |= {"face.jpg": _jpeg(face), "reference.jpg": _jpeg(frames[meta["reference_frame"]])}

    meta |= {"face_encoder": config.face.encoder, "statistics": as_stored(statistics)}
    return fields | {"meta.json": encode_field("meta.json", meta)}


def _draw_frame(draft: Draft, purpose: str, config: CurationConfig) -> int:
    meta = draft.meta
    own = slice(draft.meta["n_valid"])
    yaw = head_pose_deg(decode_field("pose.npy", draft.fields["pose.npy"]))[own, 0]
    found = np.array(meta["found"])[own]
    if not config.face.open_eyes:
        return choose_frame(meta["clip_id"], purpose, found, yaw)
    points = dequantise(decode_field(_LANDMARKS, draft.fields[_LANDMARKS])[own])
    return _choose_open_eyes_frame(meta["clip_id"], purpose, found, yaw, measure_eye_opening(points, meta["source_wh"]))


def sample_flow(
    frames: np.ndarray, meta: Mapping[str, Any], estimator: FlowEstimator, landmarks: np.ndarray | None = None
) -> tuple[dict[str, bytes], dict[str, Any], dict[str, float]]:
    """The flow of ``frames`` uint8 [49, 480, 720, 3]: its encoded fields, its entry in ``meta.json`` and its statistics.

    ``landmarks`` are uint16 [49, 478, 3]; ``flow.subtract_camera`` finds the background with them.
    """
    n_valid = meta["n_valid"]
    config = estimator.config
    points_px = None
    if landmarks is not None and config.subtract_camera:
        points_px = to_crop(dequantise(landmarks), meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    result = clip_flow(frames, tuple(meta["valid_x0x1"]), n_valid, estimator, points_px)
    fields = {
        "flow.npy": encode_field("flow.npy", result.flow),
        "flow_pairs.npy": encode_field("flow_pairs.npy", result.pairs),
    }
    entry = {
        "model": config.model,
        "scale": config.scale,
        "iterations": config.iterations,
        **({} if config.every == 1 else {"every": config.every}),
        **config.model_dump(include={"subtract_camera", "coarse"}),
        "p995": result.p995,
        **({} if estimator.dtype == "fp32" else {"dtype": estimator.dtype}),
    }
    return fields, entry, _flow_statistics(result.pairs, n_valid, result.p995)


def _flow_statistics(pairs: np.ndarray, n_valid: int, p995: float) -> dict[str, float]:
    return {"flow_mean_px": float(pairs[: n_valid - 1, 0].mean()), "flow_p995_px": p995}


def sample_face(
    frames: np.ndarray | Mapping[int, np.ndarray], meta: Mapping[str, Any], landmarks: np.ndarray
) -> np.ndarray:
    """The aligned face uint8 [512, 512, 3] RGB in the sample's ``face_frame``. ``landmarks`` are uint16 [49, 478, 3]."""
    points_px = to_crop(dequantise(landmarks), meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    return align_face(frames[meta["face_frame"]], points_px[meta["face_frame"]])


def as_stored(statistics: Mapping[str, float]) -> dict[str, float]:
    """Statistics as ``meta.json`` has them."""
    return {name: round(value, 6) for name, value in sorted(statistics.items())}


def _jpeg(image: np.ndarray) -> bytes:
    encoded = cv2.imencode(".jpg", image[..., ::-1], [cv2.IMWRITE_JPEG_QUALITY, _JPEG_QUALITY])[1]
    return bytes(encoded)
