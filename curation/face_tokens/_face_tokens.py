"""Who the person is: chooses a frame for the face, aligns the face to a template, and computes its tokens.

The alignment is that of the release: facexlib's 512 px template for five points. The points come from the 478 landmarks that
the clip already has, not from another detector.
"""

import hashlib
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Protocol

import cv2
import numpy as np
from PIL import Image
from pydantic import Field
from safetensors import SafetensorError

from faceloom.config import Section
from faceloom.curation.face_tokens import _siglip_weights as siglip_weights
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.device import Device, repeatable_inference, torch_device
from faceloom.landmarks._eyes import SHUT_EYE_THRESHOLD, select_open_eye_frames
from faceloom.landmarks.topology import EYES, MOUTH_CORNERS
from faceloom.shards._reading.local_copy import local_model
from faceloom.shards.schema import FACE_DIM, FACE_SIZE, FACE_TOKENS
from faceloom.weights import hub

if TYPE_CHECKING:
    from torch import Tensor

MAX_YAW_DEG = 30.0
"""A face that is turned further hides too much of itself to represent the person."""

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
"""Where the five points go, in px of the 512×512 face: eye, eye, nose, mouth corner, mouth corner, the image's left first.
Source: facexlib `FaceRestoreHelper`, which has it from FFHQ."""

# Not landmark 4, the tip itself, because the template's nose lies lower. In the release's eight driving videos, landmark 1 is
# a median 1 px from the template's height after alignment, and landmark 4 is 10 px above it.
NOSE = 1
BORDER_RGB = (132, 133, 135)
"""Colour of everything outside the frame. facexlib writes (135, 133, 132) into a BGR image."""

_KEY = "face.siglip_model"
_PAPERS_MODEL = "google/siglip-so400m-patch14-384"
_PAPERS_SIZE = 384
_PAPER_WEIGHTS_DIGEST = "2c04a1468c0b03452b76c1c2b9f0af16acdfd8be7e4cdd1fbdce94b0becdd39b"
"""The digest of its vision tower at the revision in ``models.toml``. With it, a run can be planned before the download."""
_PAPERS_CHECKSUM = "d646944bc1223641397a1adc7cd29d31648865d30271dba81c1111ccab19f0c3"
"""The quick digest of the same tensors. It spares each worker the sha256 of 1.7 GB."""


class FaceConfig(Section):
    """Which face tokens a sample holds. The aligned face itself is always stored, so tokens can be computed later."""

    encoder: Literal["patches", "siglip", "none"] = "patches"
    """``patches``: the pixels themselves, without a network. ``siglip``: the tokens that SkyReels-A1 is trained on. ``none``:
    no tokens."""
    siglip_model: str = _PAPERS_MODEL
    """A folder, or the id of a model on the Hugging Face hub, which every node fetches at first use."""
    device: Device = "auto"
    """``auto`` uses a GPU if torch finds one."""
    per: Literal["sample", "shot"] = Field("sample", exclude_if=lambda per: per == "sample")
    """``shot``: all samples of one person in one shot get the tokens of the first, so the encoder runs once for them. A build
    without GPUs chooses this for SigLIP. `faceloom add` always computes each sample's own."""
    open_eyes: bool = Field(False, exclude_if=lambda on: not on)
    """Whether the aligned face and reference images, also those of exports, are from frames with both eyes open, if the
    sample has any. Otherwise they may show a blink. `faceloom add` keeps the frame that the sample has."""


class FaceEncoder(Protocol):
    """Turns an aligned face into tokens for the identity projector."""

    name: str
    shape: tuple[int, int]  # tokens, values per token

    @property
    def fingerprint(self) -> str:
        """Sha256 over everything that determines the tokens of a given face."""

    def __call__(self, face: np.ndarray) -> np.ndarray:
        """``face`` uint8 [512, 512, 3] RGB → float16 ``[*shape]``."""


@dataclass(frozen=True)
class EncoderDescription:
    """The attributes of a :class:`FaceEncoder`, without its network."""

    name: str
    shape: tuple[int, int]
    fingerprint: str


def face_encoder(config: FaceConfig, planned: str | None = None) -> FaceEncoder | None:
    """The encoder that ``config`` names; None for ``none``. Fetches its model if this machine lacks it.

    Raises :class:`UserError` if the model is not available, or if its fingerprint is not the ``planned`` one, which the
    driver got from :func:`describe_encoder`.
    """
    if config.encoder != "siglip":
        return PatchTokens() if config.encoder == "patches" else None
    model = config.siglip_model
    encoder = SiglipTokens(model, config.device)
    if planned is None and _is_paper_model(model):
        planned = _siglip_fingerprint(_PAPERS_SIZE, _PAPER_WEIGHTS_DIGEST)
    if planned is not None and encoder.fingerprint != planned:
        raise UserError(
            f"{_KEY}: {_find_model_folder(model)} on {socket.gethostname()} holds other weights than the run was planned with; "
            "delete that copy of the model and get it again"
        )
    return encoder


def describe_encoder(config: FaceConfig) -> EncoderDescription | None:
    """Name, shape and fingerprint of :func:`face_encoder`. Loads no network, and asks the hub for nothing.

    The paper's SigLIP need not be on this machine. Raises :class:`UserError` if another model is missing or incomplete.
    """
    if config.encoder == "none":
        return None
    if config.encoder == "patches":
        return EncoderDescription(PatchTokens.name, PatchTokens.shape, PatchTokens.fingerprint)
    model = config.siglip_model
    if _is_paper_model(model):
        size = _PAPERS_SIZE
        shape = (FACE_TOKENS, FACE_DIM)
        weights = _PAPER_WEIGHTS_DIGEST
    else:
        folder = _find_model_folder(model)
        with _loading(model):
            size, shape = _get_sizes(siglip_weights.vision_settings(folder))
            weights = _digest(lambda: siglip_weights.vision_tensors(folder))
    return EncoderDescription(SiglipTokens.name, shape, _siglip_fingerprint(size, weights))


def fetch_encoder(config: FaceConfig) -> None:
    """Fetch the encoder's model if it is one of the hub that this machine lacks.

    Raises :class:`UserError` if that fails: within seconds if the hub cannot be reached. Its first line is the reason.
    """
    if config.encoder == "siglip":
        _fetch(config.siglip_model)


def choose_frame(clip_id: str, purpose: str, found: np.ndarray, yaw_deg: np.ndarray) -> int:
    """A frame of the clip that shows the person, drawn uniformly from the suitable ones (SkyReels-A1 §5.1).

    In a suitable frame, a face was ``found`` [T] bool, and is turned by at most 30° (``yaw_deg`` [T], any value where not
    found). If there is none, this is the most frontal frame with a face. The draw depends only on ``clip_id`` and
    ``purpose``. So a clip gets the same frame in every run, and different purposes (face, reference) draw independently.
    Raises ``ValueError`` if no frame has a face.
    """
    if not found.any():
        raise ValueError(f"clip {clip_id}: no frame with a face to choose from")
    turned = np.where(found, np.abs(yaw_deg), np.inf)
    candidates = np.flatnonzero(turned <= MAX_YAW_DEG)
    if len(candidates) == 0:
        return int(turned.argmin())
    draw = int.from_bytes(hashlib.sha256(f"{clip_id}:{purpose}".encode()).digest(), "big")
    return int(candidates[draw % len(candidates)])


def _choose_open_eyes_frame(
    clip_id: str, purpose: str, found: np.ndarray, yaw_deg: np.ndarray, opening: np.ndarray
) -> int:
    """As :func:`choose_frame`, among the frames with open eyes. ``opening`` [T] is that of ``measure_opening``.

    A turned face with open eyes is preferred to a frontal one with shut eyes.
    """
    first = choose_frame(clip_id, purpose, found, yaw_deg)
    for wanted in (opening >= SHUT_EYE_THRESHOLD, np.abs(yaw_deg) <= MAX_YAW_DEG):
        if (found & wanted).any():
            found = found & wanted
    suitable = select_open_eye_frames(found, opening)
    # A good first draw stands, so that an earlier build's tokens can be reused. Both draws together are still uniform.
    return first if suitable[first] else choose_frame(clip_id, f"{purpose} again", suitable, yaw_deg)


def five_points(points_px: np.ndarray) -> np.ndarray:
    """Eye centres, nose and mouth corners float64 [5, 2], in the template's order, from ``points_px`` [478, 2]."""
    points = points_px.astype(np.float64)
    eyes = [points[list(eye.contour)].mean(axis=0) for eye in EYES]
    return np.stack([*eyes, points[NOSE], *points[list(MOUTH_CORNERS)]])


def align_face(frame: np.ndarray, points_px: np.ndarray) -> np.ndarray:
    """The face in the template's position: uint8 [512, 512, 3] RGB.

    ``frame`` is uint8 [H, W, 3] RGB, and ``points_px`` [478, 2] are the landmarks in px of it. The map is the similarity
    (rotation, one scale and shift, never a mirror image) that brings the five points closest to the template by the least
    median of squares, as in facexlib. Raises ``ValueError`` if the points do not determine one.
    """
    matrix, _ = cv2.estimateAffinePartial2D(five_points(points_px), TEMPLATE, method=cv2.LMEDS)
    if matrix is None:
        raise ValueError(
            "the five points of the face coincide or are not finite; no similarity maps them to the template"
        )
    face: np.ndarray = cv2.warpAffine(
        frame, matrix, (FACE_SIZE, FACE_SIZE), borderMode=cv2.BORDER_CONSTANT, borderValue=BORDER_RGB
    )
    return face


class PatchTokens:
    """The pixels of the face as tokens. It has no weights, and the tokens say nothing more than the pixels do.

    The face is shrunk to 378 px and cut into 27×27 patches of 14 px, row by row. A token holds one patch in [−1, 1] as
    [3, 14, 14], which is what SigLIP's first layer multiplies by its weights. Zeros fill it up to SigLIP's width.
    """

    PATCH = 14
    GRID = 27

    name = "patches"
    shape = (FACE_TOKENS, FACE_DIM)
    fingerprint = fingerprint(encoder="patches", version=1, patch=PATCH, grid=GRID, resize="area")

    def __call__(self, face: np.ndarray) -> np.ndarray:
        """``face`` uint8 [512, 512, 3] RGB → float16 [729, 1152]."""
        side = self.GRID * self.PATCH
        pixels = cv2.resize(face, (side, side), interpolation=cv2.INTER_AREA).astype(np.float32) / 127.5 - 1
        patches = pixels.reshape(self.GRID, self.PATCH, self.GRID, self.PATCH, 3).transpose(0, 2, 4, 1, 3)
        tokens = np.zeros(self.shape, np.float16)
        tokens[:, : 3 * self.PATCH**2] = patches.reshape(len(tokens), -1)
        return tokens


class SiglipTokens:
    """SigLIP's last hidden state, which the released identity projector was trained on.

    The face is resized to the model's own input size with antialiased bicubic interpolation and scaled to [−1, 1], as in
    SigLIP's image processor. ``shape`` follows from the model; the paper's gives [729, 1152]. The network runs in float32. On
    a CPU, its last bits depend on torch's number of threads.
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
        """Over the weights themselves, wherever they were loaded from. May take seconds at first use."""
        if self._fingerprint is None:
            weights = _digest(lambda: ((name, value.cpu().numpy()) for name, value in self._weights.items()))
            self._fingerprint = _siglip_fingerprint(self.size, weights)
        return self._fingerprint

    def __call__(self, face: np.ndarray) -> np.ndarray:
        """``face`` uint8 [512, 512, 3] RGB → float16 ``[*shape]``."""
        import torch

        from faceloom.curation.face_tokens._siglip_tower import run_tower

        pixels = torch.from_numpy(self.pixels(face)).to(self.device)
        with repeatable_inference():
            hidden = run_tower(self._weights, self._settings, pixels[None])[0]
        tokens: np.ndarray = hidden.cpu().numpy().astype(np.float16)
        return tokens

    def pixels(self, face: np.ndarray) -> np.ndarray:
        """The model's input float32 [3, size, size] in [−1, 1]."""
        return siglip_pixels(face, self.size)


def siglip_pixels(face: np.ndarray, size: int) -> np.ndarray:
    """``face`` uint8 [512, 512, 3] RGB as SigLIP's image processor prepares it: float32 [3, size, size] in [−1, 1]."""
    resized = Image.fromarray(face).resize((size, size), Image.Resampling.BICUBIC)
    return np.ascontiguousarray((np.asarray(resized, np.float32) / 127.5 - 1).transpose(2, 0, 1))


def load_siglip(model: str) -> Any:
    """The vision tower of a SigLIP checkpoint (vision-only or with text), in float32 and evaluation mode.

    ``model`` is a folder, a URL, or the id of a model on the Hugging Face hub, which is fetched at first use. Raises
    :class:`UserError` if it is not there, or if any parameter would keep its random initial value.
    """
    _fetch(model)  # in front of the imports, which take seconds
    folder = _find_model_folder(model)

    import torch
    from transformers import SiglipVisionModel

    with _loading(model), _suppress_load_warnings():
        tower, report = SiglipVisionModel.from_pretrained(
            folder, dtype=torch.float32, local_files_only=True, use_safetensors=True, output_loading_info=True
        )
    if report["missing_keys"]:
        absent = sorted(report["missing_keys"])
        raise UserError(
            f"{_KEY}: {model!r} is not a SigLIP checkpoint: it lacks {absent[0]} (and {len(absent) - 1} more)\n"
            + _remedy(model)
        )
    return tower.eval()


def _load_weights(model: str) -> tuple[dict[str, Any], dict[str, "Tensor"]]:
    """The settings and the tensors of the vision tower. Fetches and raises like :func:`load_siglip`."""
    _fetch(model)
    folder = _find_model_folder(model)
    with _loading(model):
        return siglip_weights.vision_settings(folder), siglip_weights.map_tensors(folder)


def _get_sizes(settings: Mapping[str, Any]) -> tuple[int, tuple[int, int]]:
    """The side of the input in px, and the shape of the tokens."""
    size = settings["image_size"]
    return size, ((size // settings["patch_size"]) ** 2, settings["hidden_size"])


def _digest(read_tensors: Callable[[], Iterator[tuple[str, np.ndarray]]]) -> str:
    is_papers = siglip_weights.digest(read_tensors(), quick=True) == _PAPERS_CHECKSUM
    return _PAPER_WEIGHTS_DIGEST if is_papers else siglip_weights.digest(read_tensors())


def _siglip_fingerprint(size: int, weights: str) -> str:
    return fingerprint(encoder="siglip", version=1, size=size, weights=weights)


def _is_paper_model(model: str) -> bool:
    """Whether ``model`` is the paper's at its recorded revision, or will be once it is fetched."""
    row = hub.recorded(model)
    if row is None or model != _PAPERS_MODEL or not hub.is_id(model):
        return False
    folder = hub.cached(model)
    return folder is None or folder.name == row.revision


def _is_memory_mapped(model: str) -> bool:
    """Whether workers on CPUs share the weights of ``model``. False if that cannot be known without a download."""
    if model == _PAPERS_MODEL and hub.is_id(model):
        return True
    folder = Path(model) if Path(model).is_dir() else hub.cached(model)
    try:
        with _loading(model):
            return folder is not None and siglip_weights.has_float32(folder)
    except UserError:  # describe_encoder reports it
        return False


def _fetch(model: str) -> None:
    try:
        hub.fetch(model, wanted_by=_KEY)
    except UserError as error:
        raise UserError(f"{error}\n{_remedy(model)}") from None


def _find_model_folder(model: str) -> Path:
    path = Path(local_model(model))
    folder = path if path.is_dir() else hub.cached(model)
    if folder is None or not (folder / "config.json").is_file():
        reason = "neither a folder that holds a model nor the id of one in the local Hugging Face cache"
        raise UserError(f"{_KEY}: {model!r} is {reason}\n{_remedy(model)}")
    return folder


@contextmanager
def _loading(model: str) -> Iterator[None]:
    try:
        yield
    except (OSError, RuntimeError, ValueError, SafetensorError) as error:
        reason = str(error).strip().splitlines()[0]
        raise UserError(f"{_KEY}: cannot load {model!r}: {reason}\n{_remedy(model)}") from error


@contextmanager
def _suppress_load_warnings() -> Iterator[None]:
    """Keep transformers from listing all tensors of the published SigLIP's text tower, which are left out on purpose."""
    from transformers.utils import logging

    before = logging.get_verbosity()
    logging.set_verbosity_error()
    try:
        yield
    finally:
        logging.set_verbosity(before)


def _remedy(model: str) -> str:
    source = model if hub.is_id(model) else _PAPERS_MODEL
    return (
        f"to use a copy in a folder: hf download {source} --local-dir DIR, then --set {_KEY}=DIR\n"
        "to go on without tokens, which can be added later: --set face.encoder=none"
    )
