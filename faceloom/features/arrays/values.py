"""Check the arrays that a user's layer declares, and convert those that it returns into stored fields."""

import math
from collections.abc import Iterable, Mapping
from numbers import Integral
from typing import Any

import numpy as np

from faceloom.curation.measure.layer import Layer
from faceloom.curation.measure.loading.own import get_measure_name
from faceloom.errors import UserError
from faceloom.shards.format.own_arrays import (
    EXTENSION_BY_DTYPE,
    MAX_SAMPLE_BYTES,
    RESERVED_NAMES,
    find_own_layer,
    format_own_field,
)
from faceloom.shards.schema import FRAMES, encode_field

_EXAMPLE = 'arrays = {"name": ("float16", ("frames", 768), "meaning")}'


class ArrayError(Exception):
    """A layer returned something that does not match its declaration."""


def check_declaration(layer: Layer) -> None:
    """Raise :class:`UserError` unless ``layer`` declares arrays that can be stored, and no results of a measure."""
    name = get_measure_name(layer)
    if layer.statistics or layer.text_columns or layer.limits:
        raise UserError(f"the layer {name} has statistics, text columns or limits; move them into a faceloom.Measure")
    if not layer.arrays or not isinstance(layer.arrays, Mapping):
        raise UserError(f"the layer {name} has no arrays; declare them as: {_EXAMPLE}")

    for array, declaration in layer.arrays.items():
        short_name = f"{name}.{array}"
        if short_name.count(".") > 1 or not find_own_layer(short_name):
            raise UserError(
                f"{short_name}: layer and array names must consist of a-z, 0-9 and _, begin with a letter, and have "
                f"at most 32 characters; an array cannot be called {', '.join(RESERVED_NAMES)}"
            )
        match declaration:
            case (dtype, shape, str()):
                if not isinstance(dtype, str) or dtype not in EXTENSION_BY_DTYPE:
                    choices = ", ".join(f'"{choice}"' for choice in EXTENSION_BY_DTYPE)
                    raise UserError(f"{short_name} has the type {dtype!r}; use one of {choices}")
                if not _is_fixed_shape(shape):
                    raise UserError(
                        f"{short_name} has the shape {shape!r}; a shape must be a tuple of one or more positive "
                        'lengths, such as (768,), and only the first may be "frames"; resample or pad dimensions '
                        "whose length varies"
                    )
            case _:
                raise UserError(f"{short_name} needs a type, a shape and a description: {_EXAMPLE}")

    if (nbytes := count_bytes(layer.arrays.values())) > MAX_SAMPLE_BYTES:
        raise UserError(
            f"the arrays of the layer {name} take {nbytes / 2**30:,.2f} GiB per sample, but at most "
            f"{MAX_SAMPLE_BYTES / 2**30:g} GiB can be stored; use smaller shapes or types"
        )


def _is_fixed_shape(shape: object) -> bool:
    """Return whether ``shape`` is a sequence of positive integers, of which the first may be ``"frames"`` instead."""
    if not isinstance(shape, tuple | list) or not shape:
        return False
    lengths = shape[1:] if shape[0] == "frames" else shape
    return all(isinstance(length, Integral) and int(length) > 0 for length in lengths)


def count_bytes(declarations: Iterable[tuple[str, Iterable[int | str], str]]) -> int:
    """Return the uncompressed size of one sample's arrays, given the type, shape and meaning of each."""
    return sum(
        math.prod(FRAMES if length == "frames" else int(length) for length in shape)
        * (2 if dtype == "bfloat16" else np.dtype(dtype).itemsize)
        for dtype, shape, _ in declarations
    )


def encode_arrays(layer: Layer, results: object, num_frames: int) -> dict[str, bytes]:
    """Validate what ``layer`` has returned for one sample, and return the encoded fields by name.

    Args:
        num_frames: The length of the sample's window, without padding.

    Raises:
        ArrayError: If an array is missing or undeclared, has another shape, or has a value that its type cannot hold.
    """
    name = get_measure_name(layer)
    if not isinstance(results, Mapping) or results.keys() != layer.arrays.keys():
        description = f"the keys {list(results)}" if isinstance(results, Mapping) else f"a {type(results).__name__}"
        raise ArrayError(f"it returned {description}, but must return None or a dict with {list(layer.arrays)}")

    fields = {}
    for array, (dtype, shape, _) in layer.arrays.items():
        expected_shape = [num_frames if length == "frames" else length for length in shape]
        try:
            values = _to_numpy(results[array])
            if list(values.shape) != expected_shape:
                length_note = (
                    f" (this sample has {num_frames} frames before padding)"
                    if "frames" in shape and num_frames < FRAMES
                    else ""
                )
                raise ValueError(f"expected the shape {expected_shape}, got {list(values.shape)}{length_note}")
            values = _cast(values, dtype)
        except (TypeError, ValueError) as error:
            raise ArrayError(f"{name}.{array}: {error}") from None
        if shape[0] == "frames" and num_frames < FRAMES:
            values = values[np.minimum(np.arange(FRAMES), num_frames - 1)]
        field = format_own_field(name, array, dtype)
        fields[field] = encode_field(field, values)
    return fields


def _to_numpy(value: Any) -> np.ndarray:
    """Convert a tensor on any device, an array or a nested list to an array. Raise ``ValueError`` unless it has numbers."""
    if hasattr(value, "detach"):  # This recognises a tensor without importing PyTorch.
        value = value.detach().cpu()
        # NumPy has neither bfloat16 nor 8-bit floats, and float32 holds them exactly.
        value = (value.float() if value.is_floating_point() and value.element_size() < 4 else value).numpy()
    values = np.asarray(value)
    if values.dtype.kind not in "biuf":
        raise ValueError(
            f"expected an array or tensor of numbers, got {type(value).__name__} ({values.dtype}); to skip the sample, "
            "return None instead of a dict"
        )
    return values


def _cast(values: np.ndarray, dtype: str) -> np.ndarray:
    """Cast an array to ``dtype``. The result for bfloat16 holds its bits, as uint16.

    Rounding to a float type is allowed. Any other change of a value raises ``ValueError``, as does NaN or infinity.
    """
    if values.dtype.kind == "f" and not np.isfinite(values).all():
        raise ValueError("it contains NaN or infinity; to skip the sample, return None instead of a dict")
    with np.errstate(over="ignore", invalid="ignore"):
        result = values.astype("float32" if dtype == "bfloat16" else dtype, copy=False)

    if dtype == "bfloat16":
        # Keep the upper half of each float32, rounded to the nearest with ties to even, as PyTorch does.
        bits = result.view(np.uint32)
        result = ((bits + 0x7FFF + (bits >> 16 & 1)) >> 16).astype(np.uint16)
        has_fitted = not np.any(result & 0x7F80 == 0x7F80)  # An overflow sets all bits of the exponent.
    elif result.dtype.kind == "f":
        has_fitted = bool(np.isfinite(result).all())
    else:
        has_fitted = result is values or np.array_equal(result, values)
    if not has_fitted:
        raise ValueError(
            f"its {values.dtype} values, from {values.min():g} to {values.max():g}, do not fit {dtype}; round, threshold "
            "or scale them, or declare another type"
        )
    return result
