"""Define what a sample contains: the layer, type and shape of every field, and how it is encoded in a tar.

A field's name is its file extension in the tar (``<clip_id>.landmarks.u16.npy``). :data:`_FIELD_TABLE` fixes the order
of a sample's members. To add a field, add a row. ``docs/reference/format.md`` states units and coordinate frames.

Encoding again with another model makes another layer of the same kind, whose name continues after a hyphen:
``latents``, ``latents-fp32``. Flow and face tokens are fields of the base, but may also come later, in the
:data:`ADDED_LAYERS`.

A user's own layer has fields without a row, which :mod:`faceloom.shards.format.own_arrays` names.

The less obvious fields are:

- ``landmarks.u16.npy``, ``blendshapes.npy`` and ``pose.npy``: MediaPipe's face landmarks, its expression coefficients,
  and the transform from head space to camera space, for each frame.
- ``smirk*.npy``: the parameters of the 3D head model FLAME that the network SMIRK predicts, and the affine map from
  SMIRK's crop to source pixels.
- ``flow.npy``: the foreground optical flow in pixels per frame, averaged over each latent cell. ``flow_pairs.npy`` has,
  for each pair of frames, the foreground threshold, the mean foreground flow, the 99.5th percentile and the maximum.
- ``face.jpg`` and ``face_tokens.npy``: the aligned face of one frame, and an image encoder's tokens for an aligned
  face.
- ``reference.jpg``: the frame of the video that serves as the reference image.
- ``*_moments.safetensors``: the VAE's means, followed by its log-variances, along the first axis. A codec without
  variance stores only the first half. ``landmark_latents.safetensors`` encodes drawings of the landmarks.
"""

import gzip
import io
import json
import re
import zlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import numpy as np
import safetensors

from faceloom.shards.format.own_arrays import (
    COMPRESSED_EXTENSION,
    EXTENSION_BY_DTYPE,
    MAX_SAMPLE_BYTES,
    OWN_PREFIX,
    find_own_layer,
    is_own_field,
)

SCHEMA_VERSION = 1

FRAMES = 49
HEIGHT = 480
WIDTH = 720
FPS = 12
LATENT_FRAMES = 13
LATENT_HEIGHT = 60
LATENT_WIDTH = 90
LANDMARKS = 478
BLENDSHAPES = 52
SMIRK_PARAMETERS = 61
"""The number of values that SMIRK predicts per frame: pose 3, camera 3, FLAME expression 50, eyelids 2 and jaw 3."""
SMIRK_SHAPE = 300
"""The number of FLAME shape coefficients."""
FACE_SIZE = 512
"""The side of the aligned face image, in pixels."""
FACE_TOKENS = 729
"""The number of tokens of the aligned face, a grid of 27×27."""
FACE_DIM = 1152
"""The number of channels of a face token."""

BASE_LAYER = "base"
LATENTS_LAYER = "latents"
FLOW_LAYER = "flow"
TOKENS_LAYER = "face-tokens"

ADDED_LAYERS = {FLOW_LAYER: ("flow.npy", "flow_pairs.npy"), TOKENS_LAYER: ("face_tokens.npy",)}
"""The layers that ``faceloom add`` makes, and the fields of the base that each supplies or replaces."""

CLIP_ID = re.compile(r"[0-9a-f]{16}")
LAYER_NAME = re.compile(r"[a-z]+(-[a-z0-9_-]+)?")


@dataclass(frozen=True)
class Field:
    """The definition of one field of a sample.

    Attributes:
        dtype: The type of an array, or None for other files. numpy has no bfloat16, so such an array is handled as its
            bits, in uint16.
        shape: The shape of an array, or None for other files. A length of None is chosen by the encoder.
        optional: Whether the field may be absent. It is then absent from all samples of a tar.
    """

    name: str
    dtype: str | None = None
    shape: tuple[int | None, ...] | None = None
    layer: str = BASE_LAYER
    optional: bool = False

    def fits(self, shape: tuple[int, ...] | None) -> bool:
        """Return whether the field may hold an array of ``shape``. Pass None for a value that is not an array."""
        if self.shape is None or shape is None:
            return self.shape is shape
        return len(self.shape) == len(shape) and all(
            expected_length in (None, length) for expected_length, length in zip(self.shape, shape, strict=True)
        )


_LATENT_SHAPE = (LATENT_FRAMES, LATENT_HEIGHT, LATENT_WIDTH)

_FIELD_TABLE = (
    Field("video.mp4"),
    Field("landmarks.u16.npy", "uint16", (FRAMES, LANDMARKS, 3)),
    Field("blendshapes.npy", "float16", (FRAMES, BLENDSHAPES)),
    Field("pose.npy", "float32", (FRAMES, 4, 4)),
    Field("smirk.npy", "float32", (FRAMES, SMIRK_PARAMETERS), optional=True),
    Field("smirk_shape.npy", "float32", (SMIRK_SHAPE,), optional=True),
    Field("smirk_crop.npy", "float32", (FRAMES, 2, 3), optional=True),
    Field("flow.npy", "float16", (LATENT_FRAMES, LATENT_HEIGHT, LATENT_WIDTH)),
    Field("flow_pairs.npy", "float32", (FRAMES - 1, 4)),
    Field("face.jpg"),
    Field("face_tokens.npy", "float16", (FACE_TOKENS, FACE_DIM), optional=True),
    Field("reference.jpg"),
    Field("meta.json"),
    Field("video_moments.safetensors", "bfloat16", (None, *_LATENT_SHAPE), LATENTS_LAYER),
    Field("landmark_latents.safetensors", "bfloat16", (None, *_LATENT_SHAPE), LATENTS_LAYER),
    Field("reference_moments.safetensors", "bfloat16", (None, 1, *_LATENT_SHAPE[1:]), LATENTS_LAYER),
    Field("flow.json", layer=FLOW_LAYER),
)
"""All fields, in the order of a sample's members in a tar."""
FIELDS: dict[str, Field] = {field.name: field for field in _FIELD_TABLE}

META_KEYS = (
    "clip_id",
    "dataset",
    "source_key",
    "person_id",
    "licence",
    "fps",
    "n_valid",
    "source_wh",
    "pts_s",
    "crop_xywh",
    "valid_x0x1",
    "crop_mode",
    "found",
    "landmark_backend",
    "audio",
    "reference_frame",
    "face_frame",
    "face_encoder",
    "flow",
    "statistics",
)
"""The keys that every ``meta.json`` must have."""
TOKENS_FROM_KEY = "face_tokens_from"
"""The key of ``meta.json`` that names the sample whose face tokens this one has, if they are not its own."""
EYES_OPEN_KEY = "eyes_open"
"""The key of ``meta.json`` that says whether any frame has both eyes open. It may be absent."""
_REQUIRED_JSON_KEYS = {"meta.json": META_KEYS, "flow.json": ("flow", "statistics")}

_BFLOAT16 = "bfloat16"
_EXPONENT_MASKS = {_BFLOAT16: np.uint16(0x7F80), "float16": np.uint16(0x7C00)}
"""The exponent bits of the 16-bit float types. A value in which all of them are set is infinite or NaN. They are tested
directly, because ``np.isfinite`` does not know bfloat16 and is slow on float16.
"""
_TENSOR_NAME = "data"
"""The name of the single tensor in a ``.safetensors`` field."""

_GZIP_LEVEL = 6
"""zlib's default level. Python's is 9, which takes several times as long for a mask, and saves little."""
_MAX_NPY_HEADER_BYTES = 10 + 0xFFFF

_MAGIC_BYTES = {".mp4": (4, b"ftyp"), ".jpg": (0, b"\xff\xd8\xff")}
"""For each extension, the offset and the bytes by which such a file is recognised."""


def layer_fields(layer: str, present: Collection[str]) -> tuple[Field, ...]:
    """Return the fields of a layer in member order: the required ones, and the optional ones that ``present`` names.

    All fields of the :data:`ADDED_LAYERS` count as required. In a user's layer, all are optional, and their types and
    shapes are left open.

    Raises:
        ValueError: If the schema does not know this kind of layer.
    """
    if layer.startswith(OWN_PREFIX):
        names = sorted(name for name in present if is_own_field(name) and find_own_layer(name) == layer)
        return tuple(Field(name, layer=layer, optional=True) for name in names)
    if layer in ADDED_LAYERS:
        return tuple(field for field in _FIELD_TABLE if field.name in ADDED_LAYERS[layer] or field.layer == layer)

    # An added layer has no variants with a suffix, so a name such as `flow-x` is refused below.
    kind = layer.partition("-")[0]
    fields = tuple(field for field in _FIELD_TABLE if field.layer == kind)
    if not fields or kind in ADDED_LAYERS or not LAYER_NAME.fullmatch(layer):
        known_layers = ", ".join([BASE_LAYER, LATENTS_LAYER, *ADDED_LAYERS])
        raise ValueError(f"unknown layer {layer!r}; the schema has: {known_layers}")
    return tuple(field for field in fields if not field.optional or field.name in present)


def stored_fields(layer: str, present: Collection[str]) -> tuple[Field, ...]:
    """Return the fields that each sample of a tar must have, given the names of the fields that occur in it.

    The result is that of :func:`layer_fields`, except that a tar of the base may lack all flow fields.
    """
    fields = layer_fields(layer, present)

    # A dataset that was curated with `flow.model=none` has no flow in its base.
    flow_fields = ADDED_LAYERS[FLOW_LAYER]
    if layer != BASE_LAYER or any(name in present for name in flow_fields):
        return fields
    return tuple(field for field in fields if field.name not in flow_fields)


def encode_field(name: str, value: Any) -> bytes:
    """Encode the value of a field as it is stored in a tar. Equal values give equal bytes.

    Arrays become ``.npy`` or ``.npy.gz`` without a cast. The bits of bfloat16 arrays become a ``.safetensors`` with one
    tensor, and dictionaries become JSON with sorted keys. Encoded files (``.mp4``, ``.jpg``) are not changed.

    Raises:
        ValueError: If the schema does not allow the dtype, the shape or the file's magic bytes, if a number is not
            finite, or if a JSON field lacks a required key. The message names the field.
    """
    field = describe_own_field(name, value) if is_own_field(name) else _get_field(name)
    if field.dtype is not None:
        _check_array(field, value)
        if field.dtype == _BFLOAT16:
            return _write_bfloat16(np.ascontiguousarray(value))
        stream = io.BytesIO()
        np.lib.format.write_array(stream, np.ascontiguousarray(value), version=(1, 0), allow_pickle=False)
        if name.endswith(COMPRESSED_EXTENSION):
            return gzip.compress(stream.getbuffer(), _GZIP_LEVEL, mtime=0)
        return stream.getvalue()
    if name.endswith(".json"):
        _check_json_keys(name, value)
        try:
            text = json.dumps(value, sort_keys=True, ensure_ascii=False, allow_nan=False)
        except (TypeError, ValueError) as error:
            raise ValueError(f"{name}: {error}") from None
        return text.encode()
    _check_magic_bytes(name, value)
    return bytes(value)


def decode_field(name: str, data: bytes) -> Any:
    """Decode the stored bytes of a field into an array, a dictionary, or the unchanged bytes of a video or image.

    This is the inverse of :func:`encode_field`. Arrays are read-only views of ``data`` or, for a ``.npy.gz``, of its
    decompressed bytes.

    Raises:
        ValueError: If the bytes do not match the extension, or the schema does not allow the value. The message names
            the field.
    """
    if find_own_layer(name):
        return _decode_own_array(name, data)
    field = _get_field(name)
    if field.dtype is not None:
        array = _read_bfloat16(name, data) if field.dtype == _BFLOAT16 else _read_npy(name, data)
        _check_array(field, array)
        return array
    if name.endswith(".json"):
        try:
            value = json.loads(data)
        except ValueError as error:
            raise ValueError(f"{name}: not JSON: {error}") from None
        _check_json_keys(name, value)
        return value
    _check_magic_bytes(name, data)
    return data


def _get_field(name: str) -> Field:
    """Return the definition of the field ``name``. Raise ``ValueError`` if the schema has no such field."""
    try:
        return FIELDS[name]
    except KeyError:
        raise ValueError(f"unknown field {name!r}; the schema has: {', '.join(FIELDS)}") from None


def describe_own_field(name: str, array: np.ndarray) -> Field:
    """Return the definition of the field ``name`` of a user's layer, from one of its arrays.

    Raises:
        ValueError: If a file with this extension cannot hold the array's type.
    """
    dtype = _BFLOAT16 if name.endswith(EXTENSION_BY_DTYPE[_BFLOAT16]) else array.dtype.name
    if dtype not in EXTENSION_BY_DTYPE or not name.endswith(EXTENSION_BY_DTYPE[dtype]):
        raise ValueError(f"{name}: cannot hold {dtype}")
    return Field(name, dtype, array.shape, str(find_own_layer(name)))


def _decode_own_array(name: str, data: bytes) -> np.ndarray:
    """Decode and check an array of a user's layer. Readers name it without its extension, so its bytes tell the format."""
    if data[:2] == b"\x1f\x8b":  # A `.safetensors` file starts with the length of its header, which is far smaller.
        data = decompress(name, data)
    is_npy = data[: len(np.lib.format.MAGIC_PREFIX)] == np.lib.format.MAGIC_PREFIX
    array = _read_npy(name, data) if is_npy else _read_bfloat16(name, data)
    _check_array(Field(name, array.dtype.name if is_npy else _BFLOAT16, array.shape), array)
    return array


def decompress(name: str, data: bytes, nbytes: int = MAX_SAMPLE_BYTES) -> bytes:
    """Return the ``.npy`` file in a ``.npy.gz``. Raise ``ValueError`` if it is damaged.

    Args:
        nbytes: The largest size that the array's values may have. It keeps a small file from filling the memory.
    """
    decompressor = zlib.decompressobj(wbits=zlib.MAX_WBITS | 16)  # The extra bit selects the gzip format.
    try:
        content = decompressor.decompress(data, nbytes + _MAX_NPY_HEADER_BYTES)
    except zlib.error as error:
        raise ValueError(f"{name}: not a valid gzip file: {error}") from None
    if not decompressor.eof:
        raise ValueError(f"{name}: is truncated, or contains more than {nbytes:,} bytes")
    return content


def _read_npy(name: str, data: bytes) -> np.ndarray:
    """Return the array in the bytes of an ``.npy`` file, as a view. Raise ``ValueError`` if the file is not usable."""
    try:
        # In version 1.0, bytes 8 and 9 hold the length of the header text that follows them.
        offset = 10 + int.from_bytes(data[8:10], "little")
        shape, dtype = _parse_npy_header(bytes(data[:offset]))
        return np.frombuffer(data, dtype, offset=offset).reshape(shape)
    except ValueError as error:
        raise ValueError(f"{name}: not a valid .npy file: {error}") from None


@lru_cache(maxsize=64)
def _parse_npy_header(header: bytes) -> tuple[tuple[int, ...], np.dtype[Any]]:
    """Return the shape and the dtype in the header of an ``.npy`` file of version 1.0.

    The result is cached, because NumPy parses a header as Python, which is slow, and all samples have the same few
    headers.
    """
    stream = io.BytesIO(header)
    version = np.lib.format.read_magic(stream)
    if version != (1, 0):
        raise ValueError(f"npy version {version}, expected (1, 0)")
    shape, fortran_order, dtype = np.lib.format.read_array_header_1_0(stream)
    if fortran_order or dtype.hasobject:
        raise ValueError("expected plain numbers in C order")
    return shape, dtype


def _write_bfloat16(bits: np.ndarray) -> bytes:
    """Serialise the uint16 bits of a bfloat16 array as a ``.safetensors`` file with one tensor."""
    # Written by hand, because the arguments of safetensors.serialize differ between versions.
    tensor = {"dtype": "BF16", "shape": bits.shape, "data_offsets": [0, bits.nbytes]}
    header = json.dumps({_TENSOR_NAME: tensor}, separators=(",", ":")).encode()

    # The file is the header's length, the header padded to a multiple of 8 bytes, and the values.
    header += b" " * (-len(header) % 8)
    return len(header).to_bytes(8, "little") + header + bits.tobytes()


def _read_bfloat16(name: str, data: bytes) -> np.ndarray:
    """Return the bits of the single bfloat16 tensor in a ``.safetensors`` file, as a uint16 view of ``data``."""
    try:
        tensors = dict(safetensors.deserialize(data))  # type: ignore[no-untyped-call]
        tensor = tensors.pop(_TENSOR_NAME)
        if tensors or tensor["dtype"] != "BF16":
            raise ValueError(f"expected one tensor {_TENSOR_NAME!r} of BF16")
    except (safetensors.SafetensorError, KeyError, ValueError) as error:
        raise ValueError(f"{name}: not a valid .safetensors file: {error}") from None

    # The values are the last bytes of the file, so they can be viewed in place.
    nbytes = len(tensor["data"])
    return np.frombuffer(data, np.uint16, offset=len(data) - nbytes).reshape(tensor["shape"])


def _check_array(field: Field, value: Any) -> None:
    """Raise ``ValueError`` unless ``value`` is an array with the field's dtype and shape, and only finite values."""
    if not isinstance(value, np.ndarray):
        raise ValueError(f"{field.name}: expected an array, got {type(value).__name__}")
    dtype = np.dtype("uint16" if field.dtype == _BFLOAT16 else str(field.dtype))
    if value.dtype != dtype or not field.fits(value.shape):
        shape = ", ".join("any" if length is None else str(length) for length in field.shape or ())
        raise ValueError(f"{field.name}: expected {dtype} [{shape}], got {value.dtype} {list(value.shape)}")
    if exponent_mask := _EXPONENT_MASKS.get(str(field.dtype)):
        is_finite = value.view(np.uint16) & exponent_mask != exponent_mask
    else:
        is_finite = np.isfinite(value) if value.dtype.kind == "f" else True
    if not np.all(is_finite):
        raise ValueError(f"{field.name}: contains a value that is not finite")


def _check_json_keys(name: str, value: Any) -> None:
    """Raise ``ValueError`` unless ``value`` is a dictionary with all keys that the JSON field ``name`` requires."""
    if not isinstance(value, dict):
        raise ValueError(f"{name}: expected a mapping, got {type(value).__name__}")
    missing_keys = [key for key in _REQUIRED_JSON_KEYS[name] if key not in value]
    if missing_keys:
        raise ValueError(f"{name}: lacks {', '.join(missing_keys)}")


def _check_magic_bytes(name: str, value: Any) -> None:
    """Raise ``ValueError`` unless ``value`` holds bytes that start like a file with the extension of ``name``."""
    if not isinstance(value, bytes | bytearray | memoryview):
        raise ValueError(f"{name}: expected bytes, got {type(value).__name__}")
    start, magic = _MAGIC_BYTES[name[name.rindex(".") :]]
    if bytes(value[start : start + len(magic)]) != magic:
        raise ValueError(f"{name}: the bytes do not start like a file of that kind")


def get_audio_start_s(meta: Mapping[str, Any]) -> float:
    """Return the time in the source at which a sample's audio begins, allowing for a correction of its sync.

    Args:
        meta: The sample's ``meta.json``.
    """
    return float(meta["pts_s"][0] - meta.get("audio_moved_ms", 0) / 1000)
