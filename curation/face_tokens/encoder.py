"""Encode a person's identity: choose a frame, align the face in it to a template, and compute the face's tokens.

The alignment is that of SkyReels-A1's published code, which uses facexlib's 512 px template for five points. The points
come from the 478 landmarks that the sample already has, not from another detector.

An encoder's *fingerprint* is a hash of everything that determines its tokens. The driver computes it without loading
the model, and each worker process checks its own model against it. *The paper's model* is
``google/siglip-so400m-patch14-384``, and the paper is that of SkyReels-A1.

``models.toml`` lists the Hugging Face models that Faceloom knows, each with a pinned revision. ``hub.recorded`` returns
a model's entry there, ``hub.cached`` its downloaded snapshot, and ``hub.is_id`` whether a name is a hub id and not a
path.
"""

import hashlib
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

import cv2
import numpy as np
from PIL import Image
from safetensors import SafetensorError

from faceloom.curation.face_tokens import siglip_weights
from faceloom.curation.face_tokens.config import PAPER_MODEL, FaceConfig
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.gpu.device import Device, repeatable_inference, torch_device
from faceloom.landmarks.eyes import SHUT_EYE_THRESHOLD, select_open_eye_frames
from faceloom.landmarks.topology import BELOW_NOSE_TIP, EYES, MOUTH_CORNERS
from faceloom.shards.reading.local_copy import local_model
from faceloom.shards.schema import FACE_DIM, FACE_SIZE, FACE_TOKENS
from faceloom.weights import hub
from faceloom.weights.permissions import check_readable

if TYPE_CHECKING:
    from torch import Tensor

MAX_YAW_DEG = 30.0
"""A face that is turned further than this hides too much of itself to represent the person."""

TEMPLATE = np.array(
    [
        [192.98138, 239.94708],
        [318.90277, 240.1936],
        [256.63416, 314.01935],
        [201.26117, 371.41043],
        [313.08905, 371.15118],
    ],
    np.float64,
)
"""The target positions of the five points, in px of the 512×512 face.

The order is eye, eye, nose, mouth corner, mouth corner, with the image's left first. The source is facexlib's
``FaceRestoreHelper``, which took it from FFHQ.
"""

NOSE = BELOW_NOSE_TIP
"""The landmark that is aligned with the template's nose.

It is not the tip itself, because the template's nose lies lower. In SkyReels-A1's eight published driving
videos, this landmark is a median 1 px from the template's height after alignment, and the tip is 10 px above it.
"""
BORDER_RGB = (132, 133, 135)
"""The colour of everything outside the frame. facexlib writes (135, 133, 132) into a BGR image."""

_MODEL_KEY = "face.siglip_model"
"""The setting that selects the SigLIP model. Error messages name it."""
_PAPER_IMAGE_SIZE = 384
_PAPER_WEIGHTS_DIGEST = "2c04a1468c0b03452b76c1c2b9f0af16acdfd8be7e4cdd1fbdce94b0becdd39b"
"""The digest of the vision tower of the paper's model, at the revision in ``models.toml``.

With it, a run can be planned before the model is downloaded.
"""
_PAPERS_CHECKSUM = "d646944bc1223641397a1adc7cd29d31648865d30271dba81c1111ccab19f0c3"
"""The quick, CRC-based digest of the paper's vision tower. It spares each worker the SHA-256 of 1.7 GB."""


class FaceEncoder(Protocol):
    """An encoder that turns an aligned face into tokens for the identity projector."""

    name: str
    shape: tuple[int, int]
    """The number of tokens, and the number of values per token."""

    @property
    def fingerprint(self) -> str:
        """A SHA-256 over everything that determines the tokens of a given face."""

    def __call__(self, face: np.ndarray) -> np.ndarray:
        """Encode an aligned face (uint8 RGB ``[512, 512, 3]``), and return float16 tokens of :attr:`shape`."""


@dataclass(frozen=True)
class EncoderDescription:
    """The name, token shape and fingerprint of a :class:`FaceEncoder`, without its model."""

    name: str
    shape: tuple[int, int]
    fingerprint: str


def face_encoder(config: FaceConfig, planned: str | None = None) -> FaceEncoder | None:
    """Create the encoder that ``config`` selects, or return None for ``none``. Its model is fetched if this machine
    lacks it.

    Args:
        planned: The fingerprint that a SigLIP encoder must have, from :func:`describe_encoder`. For the paper's model,
            it defaults to the known one.

    Raises:
        UserError: If the model is not available, or if its fingerprint is not the planned one.
    """
    if config.encoder != "siglip":
        return PatchTokens() if config.encoder == "patches" else None
    model = config.siglip_model
    encoder = SiglipTokens(model, config.device)
    if planned is None and is_paper_model(model):
        planned = _siglip_fingerprint(_PAPER_IMAGE_SIZE, _PAPER_WEIGHTS_DIGEST)
    if planned is not None and encoder.fingerprint != planned:
        raise UserError(
            f"{_MODEL_KEY}: the weights in {find_model_folder(model)} on {socket.gethostname()} differ from those "
            "that the run was planned with; delete that copy of the model and download it again"
        )
    return encoder


def describe_encoder(config: FaceConfig) -> EncoderDescription | None:
    """Describe the encoder that :func:`face_encoder` would create, or return None for ``none``.

    This builds no model, and asks the Hugging Face hub for nothing. The paper's SigLIP need not be on this machine.

    Raises:
        UserError: If another model is missing or incomplete.
    """
    if config.encoder == "none":
        return None
    if config.encoder == "patches":
        return EncoderDescription(PatchTokens.name, PatchTokens.shape, PatchTokens.fingerprint)
    model = config.siglip_model
    if is_paper_model(model):
        size = _PAPER_IMAGE_SIZE
        shape = (FACE_TOKENS, FACE_DIM)
        weights_digest = _PAPER_WEIGHTS_DIGEST
    else:
        folder = find_model_folder(model)
        with _loading(model):
            size, shape = _get_sizes(siglip_weights.vision_settings(folder))
            weights_digest = _digest_weights(lambda: siglip_weights.vision_tensors(folder))
    return EncoderDescription(SiglipTokens.name, shape, _siglip_fingerprint(size, weights_digest))


def fetch_encoder(config: FaceConfig) -> None:
    """Download the encoder's model if it is on the Hugging Face hub and this machine lacks it.

    Raises:
        UserError: If that fails, which takes only seconds if the hub cannot be reached. The message's first line is the
            reason.
    """
    if config.encoder == "siglip":
        _fetch_model(config.siglip_model)


def choose_frame(clip_id: str, purpose: str, found: np.ndarray, yaw_deg: np.ndarray) -> int:
    """Draw a frame that represents the person uniformly from the suitable ones (SkyReels-A1 §5.1), and return its index.

    A frame is suitable if it shows the face, turned by at most 30°. If there is none, the most frontal frame with a
    face is returned. The draw is seeded by ``clip_id`` and ``purpose`` alone, so a sample gets the same frame in every
    run.

    Args:
        purpose: What the frame is for, such as the aligned face or a reference image. Different purposes draw
            independently.
        found: Whether each frame shows the face, bool ``[T]``.
        yaw_deg: The head's yaw, ``[T]``. It may have any value in frames without a face.

    Raises:
        ValueError: If no frame has a face.
    """
    if not found.any():
        raise ValueError(f"sample {clip_id}: no frame with a face to choose from")
    abs_yaw_deg = np.where(found, np.abs(yaw_deg), np.inf)
    candidates = np.flatnonzero(abs_yaw_deg <= MAX_YAW_DEG)
    if len(candidates) == 0:
        return int(abs_yaw_deg.argmin())
    draw = int.from_bytes(hashlib.sha256(f"{clip_id}:{purpose}".encode()).digest(), "big")
    return int(candidates[draw % len(candidates)])


def choose_open_eyes_frame(
    clip_id: str, purpose: str, is_candidate: np.ndarray, yaw_deg: np.ndarray, opening: np.ndarray
) -> int:
    """Draw a frame with :func:`choose_frame`, but from the frames with open eyes if there are any.

    A turned face with open eyes is preferred to a frontal one with shut eyes.

    Args:
        is_candidate: Whether each frame shows the face, bool ``[T]``.
        opening: The gap between the lids divided by the eye's width, for the narrower eye, ``[T]``. See
            :func:`faceloom.landmarks.eyes.measure_eye_opening`.
    """
    first_draw = choose_frame(clip_id, purpose, is_candidate, yaw_deg)

    # Narrow the candidates to eyes that are not shut, and then to frontal faces, but skip a step that would leave none.
    # Of the rest, keep those whose eyes are nearly as wide open as in the best.
    for is_preferred in (opening >= SHUT_EYE_THRESHOLD, np.abs(yaw_deg) <= MAX_YAW_DEG):
        if (is_candidate & is_preferred).any():
            is_candidate = is_candidate & is_preferred
    is_suitable = select_open_eye_frames(is_candidate, opening)
    # Keep the first draw if it is suitable, so that an earlier build's tokens can be reused. The result is still
    # uniform.
    return first_draw if is_suitable[first_draw] else choose_frame(clip_id, f"{purpose} again", is_suitable, yaw_deg)


def five_points(points_px: np.ndarray) -> np.ndarray:
    """Return the eye centres, the nose and the mouth corners as float64 ``[5, 2]``, in the order of :data:`TEMPLATE`.

    ``points_px`` are the face's landmarks in px, ``[478, 2]``.
    """
    points = points_px.astype(np.float64)
    eyes = [points[list(eye.contour)].mean(axis=0) for eye in EYES]
    return np.stack([*eyes, points[NOSE], *points[list(MOUTH_CORNERS)]])


def align_face(frame: np.ndarray, points_px: np.ndarray) -> np.ndarray:
    """Warp a face to the position of :data:`TEMPLATE`, and return it as uint8 RGB ``[512, 512, 3]``.

    The warp is the similarity transform (rotation, one scale and shift, never a reflection) that brings the five points
    closest to the template by the least median of squares, as in facexlib.

    Args:
        frame: uint8 RGB ``[H, W, 3]``.
        points_px: The face's landmarks in px of the frame, ``[478, 2]``.

    Raises:
        ValueError: If the points do not determine a transform.
    """
    matrix, _ = cv2.estimateAffinePartial2D(five_points(points_px), TEMPLATE, method=cv2.LMEDS)
    if matrix is None:
        raise ValueError(
            "the five points of the face coincide or are not finite, so no similarity transform maps them to the "
            "template"
        )
    face: np.ndarray = cv2.warpAffine(
        frame, matrix, (FACE_SIZE, FACE_SIZE), borderMode=cv2.BORDER_CONSTANT, borderValue=BORDER_RGB
    )
    return face


class PatchTokens:
    """An encoder without weights, whose tokens are simply the pixels of the face.

    The face is shrunk to 378 px and split into 27×27 patches of 14 px, row by row. A token holds one patch in [−1, 1] as
    ``[3, 14, 14]``, which is what SigLIP's first layer multiplies by its weights. It is padded with zeros to SigLIP's
    width.
    """

    PATCH = 14
    GRID = 27

    name = "patches"
    shape = (FACE_TOKENS, FACE_DIM)
    fingerprint = fingerprint(encoder="patches", version=1, patch=PATCH, grid=GRID, resize="area")

    def __call__(self, face: np.ndarray) -> np.ndarray:
        """Encode an aligned face (uint8 RGB ``[512, 512, 3]``), and return float16 tokens ``[729, 1152]``."""
        side = self.GRID * self.PATCH
        pixels = cv2.resize(face, (side, side), interpolation=cv2.INTER_AREA).astype(np.float32) / 127.5 - 1
        patches = pixels.reshape(self.GRID, self.PATCH, self.GRID, self.PATCH, 3).transpose(0, 2, 4, 1, 3)
        tokens = np.zeros(self.shape, np.float16)
        tokens[:, : 3 * self.PATCH**2] = patches.reshape(len(tokens), -1)
        return tokens


class SiglipTokens:
    """An encoder that returns SigLIP's last hidden state, on which SkyReels-A1's published identity projector was
    trained.

    The face is resized to the model's own input size with antialiased bicubic interpolation and scaled to [−1, 1], as
    in SigLIP's image processor. The model runs in float32. On a CPU, the last bits depend on torch's number of threads.

    Args:
        model: A folder, a URL, or the id of a model on the Hugging Face hub, which is fetched at first use.

    Attributes:
        size: The side of the model's input in px.
        shape: The shape of the tokens, which is ``(729, 1152)`` for the paper's model.
    """

    name = "siglip"

    def __init__(self, model: str, device: Device = "auto") -> None:
        self.device = torch_device(device, "face.device")
        self._settings, weights = _load_weights(model)
        self._weights = {name: value.to(self.device) for name, value in weights.items()}
        self._fingerprint: str | None = None
        self.size, self.shape = _get_sizes(self._settings)

    @property
    def fingerprint(self) -> str:
        """A hash of the input size and of the weights themselves, wherever they were loaded from. The first use may
        take seconds.
        """
        if self._fingerprint is None:
            weights_digest = _digest_weights(
                lambda: ((name, value.cpu().numpy()) for name, value in self._weights.items())
            )
            self._fingerprint = _siglip_fingerprint(self.size, weights_digest)
        return self._fingerprint

    def __call__(self, face: np.ndarray) -> np.ndarray:
        """Encode an aligned face (uint8 RGB ``[512, 512, 3]``), and return float16 tokens of :attr:`shape`."""
        import torch

        from faceloom.curation.face_tokens.siglip_tower import run_tower

        pixels = torch.from_numpy(self.pixels(face)).to(self.device)
        with repeatable_inference():
            hidden = run_tower(self._weights, self._settings, pixels[None])[0]
        tokens: np.ndarray = hidden.cpu().numpy().astype(np.float16)
        return tokens

    def pixels(self, face: np.ndarray) -> np.ndarray:
        """Convert an aligned face to the model's input, float32 ``[3, size, size]`` in [−1, 1]."""
        return siglip_pixels(face, self.size)


def siglip_pixels(face: np.ndarray, size: int) -> np.ndarray:
    """Preprocess a face (uint8 RGB ``[512, 512, 3]``) like SigLIP's image processor, to float32 ``[3, size, size]`` in
    [−1, 1].
    """
    resized = Image.fromarray(face).resize((size, size), Image.Resampling.BICUBIC)
    return np.ascontiguousarray((np.asarray(resized, np.float32) / 127.5 - 1).transpose(2, 0, 1))


def load_siglip(model: str) -> Any:
    """Load the vision tower of a SigLIP checkpoint with transformers, in float32 and evaluation mode.

    Args:
        model: A folder, a URL, or the id of a model on the Hugging Face hub, which is fetched at first use. The
            checkpoint may also have a text tower.

    Raises:
        UserError: If the model is not available, or if any parameter would keep its random initial value.
    """
    _fetch_model(model)  # before the imports, which take seconds
    folder = find_model_folder(model)

    import torch
    from transformers import SiglipVisionModel

    with _loading(model), suppress_load_warnings():
        tower, loading_info = SiglipVisionModel.from_pretrained(
            folder, dtype=torch.float32, local_files_only=True, use_safetensors=True, output_loading_info=True
        )
    if loading_info["missing_keys"]:
        missing = sorted(loading_info["missing_keys"])
        raise UserError(
            f"{_MODEL_KEY}: {model!r} is not a SigLIP checkpoint: it is missing {missing[0]} (and {len(missing) - 1} "
            "more)\n" + _format_advice(model)
        )
    return tower.eval()


def _load_weights(model: str) -> tuple[dict[str, Any], dict[str, "Tensor"]]:
    """Return the settings and the tensors of the vision tower of ``model``, which is fetched if necessary.

    Raises:
        UserError: If the model is not available or is incomplete.
    """
    _fetch_model(model)
    folder = find_model_folder(model)
    with _loading(model):
        return siglip_weights.vision_settings(folder), siglip_weights.map_tensors(folder)


def _get_sizes(settings: Mapping[str, Any]) -> tuple[int, tuple[int, int]]:
    """Return the side of the model's input in px, and the shape of its tokens."""
    size = settings["image_size"]
    return size, ((size // settings["patch_size"]) ** 2, settings["hidden_size"])


def _digest_weights(read_tensors: Callable[[], Iterator[tuple[str, np.ndarray]]]) -> str:
    """Return the SHA-256 digest of a vision tower. For the paper's weights, a quick checksum spares computing it.

    Args:
        read_tensors: Returns a new iterator over the names and tensors, sorted by name.
    """
    is_paper_weights = siglip_weights.digest(read_tensors(), quick=True) == _PAPERS_CHECKSUM
    return _PAPER_WEIGHTS_DIGEST if is_paper_weights else siglip_weights.digest(read_tensors())


def _siglip_fingerprint(size: int, weights_digest: str) -> str:
    """Return the fingerprint of a SigLIP encoder from the side of its input in px and the digest of its weights."""
    return fingerprint(encoder="siglip", version=1, size=size, weights=weights_digest)


def is_paper_model(model: str) -> bool:
    """Return whether ``model`` is the paper's at the revision in ``models.toml``, or will be once it is fetched."""
    entry = hub.recorded(model)
    if entry is None or model != PAPER_MODEL or not hub.is_id(model):
        return False

    # The folder of a cached snapshot is named after its revision.
    folder = hub.cached(model)
    return folder is None or folder.name == entry.revision


def is_memory_mapped(model: str) -> bool:
    """Return whether CPU workers share the memory of the weights of ``model``. False if that cannot be known without a
    download.
    """
    # Weights are mapped from their file, and so shared, only if they are stored as float32, as the paper's are.
    if model == PAPER_MODEL and hub.is_id(model):
        return True
    folder = Path(model) if Path(model).is_dir() else hub.cached(model)
    try:
        with _loading(model):
            return folder is not None and siglip_weights.has_float32(folder)
    except UserError:  # describe_encoder reports it
        return False


def _fetch_model(model: str) -> None:
    """Download ``model`` if it is a hub id that this machine lacks, and add advice to a :class:`UserError` if that fails."""
    try:
        hub.fetch(model, wanted_by=_MODEL_KEY)
    except UserError as error:
        raise UserError(f"{error}\n{_format_advice(model)}") from None


def find_model_folder(model: str) -> Path:
    """Return the local folder of ``model``, which is a folder, a URL or a cached hub id.

    The files below a remote URL are downloaded into the cache if necessary. A model on the hub is not.

    Raises:
        UserError: If there is no such folder, or if it has no ``config.json``.
    """
    path = Path(local_model(model))
    folder = path if path.is_dir() else hub.cached(model)
    if folder is None or not (folder / "config.json").is_file():
        reason = "neither a folder that contains a model nor the id of a model in the local Hugging Face cache"
        raise UserError(f"{_MODEL_KEY}: {model!r} is {reason}\n{_format_advice(model)}")
    check_readable(folder)
    return folder


@contextmanager
def _loading(model: str) -> Iterator[None]:
    """Turn the errors of reading a checkpoint into a :class:`UserError` with advice."""
    try:
        yield
    except (OSError, RuntimeError, ValueError, SafetensorError) as error:
        reason = str(error).strip().splitlines()[0]
        raise UserError(f"{_MODEL_KEY}: cannot load {model!r}: {reason}\n{_format_advice(model)}") from error


@contextmanager
def suppress_load_warnings() -> Iterator[None]:
    """Keep transformers from listing all tensors of the published SigLIP's text tower, which are left out on purpose."""
    from transformers.utils import logging

    previous_verbosity = logging.get_verbosity()
    logging.set_verbosity_error()
    try:
        yield
    finally:
        logging.set_verbosity(previous_verbosity)


def _format_advice(model: str) -> str:
    """Return the lines of an error message that say how to get the model, or how to continue without it."""
    source = model if hub.is_id(model) else PAPER_MODEL
    return (
        f"to use a local copy: hf download {source} --local-dir DIR, then --set {_MODEL_KEY}=DIR\n"
        "to continue without face tokens, which can be added later: --set face.encoder=none"
    )
