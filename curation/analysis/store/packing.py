"""Compress numeric arrays losslessly for the stored analysis.

Packing has four steps:

1. The numbers become integers: multiples of a power of two if that is exact, and otherwise their own bits.
2. The integers become differences from their neighbours along the chosen axes.
3. Zigzag coding makes small negative differences small positive numbers.
4. Each *byte plane*, which holds one byte of every number, is compressed separately, because the high bytes are nearly
   all zero.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.landmarks.record import POINTS

PACKED_ARRAY_TYPE = pa.struct(
    {
        "dtype": pa.string(),
        "shape": pa.list_(pa.int64()),
        "axes": pa.list_(pa.int64()),
        "step": pa.float64(),
        "planes": pa.list_(pa.binary()),
    }
)
"""The Arrow type of a packed array.

The integers are multiples of ``step``; if that is null, they are the numbers' own bits. Differences were taken along
``axes``. ``planes`` holds the compressed byte planes, and an empty entry stands for a plane of zeros.
"""

_MIN_STEP = 2.0**-20
"""The finest step in which floats are counted."""
_NAN_CODE = -(2**31)
"""The integer that stands for NaN."""
_MESH_PATH_TEXT = """
0 11 12 13 82 38 72 37 39 73 41 81 80 42 74 40 185 184 183 191 78 62 76 61 146 77 96 95 91 90 89 88 178 179 180 181 84
85 86 87 14 15 16 17 18 83 201 200 199 175 152 208 171 148 176 140 32 194 182 106 204 211 170 149 150 169 210 202 43 57
212 214 192 213 147 123 116 111 117 228 31 226 130 33 25 110 163 7 246 161 160 159 158 470 468 471 144 24 229 118 50 205
206 203 129 102 64 235 59 166 219 48 49 131 115 218 79 239 237 45 44 1 274 4 275 440 457 459 309 438 392 439 278 279 344
360 456 363 281 5 51 220 134 236 3 195 248 419 399 437 420 429 355 371 329 349 451 252 380 384 385 476 477 374 253 450
348 330 266 423 358 331 294 455 289 305 460 327 391 322 410 436 426 425 427 411 280 347 449 254 373 390 339 255 249 466
388 387 386 474 473 475 257 443 444 259 260 445 276 293 283 334 282 296 295 442 258 286 441 417 465 357 453 464 413 414
398 381 382 362 463 341 256 452 350 277 343 412 351 6 197 196 174 217 198 209 126 47 114 188 122 168 193 245 128 121 232
233 244 189 190 173 155 133 243 112 26 154 153 22 231 120 100 142 36 101 119 230 23 145 472 469 157 56 221 55 107 66 65
222 28 27 223 52 105 53 63 46 225 224 29 30 247 113 124 156 35 143 139 34 227 137 177 215 138 135 136 172 58 132 93 234
127 162 21 71 70 68 54 103 104 69 67 109 108 10 151 9 8 285 336 337 338 297 299 333 332 284 298 300 301 251 389 356 454
323 361 288 397 365 364 367 435 401 366 447 264 368 372 265 383 353 342 467 263 359 446 261 448 346 340 345 352 376 433
416 434 432 287 291 306 292 308 409 408 407 415 324 325 307 375 273 422 430 394 379 378 395 431 424 335 406 418 262 369
400 377 396 428 421 313 314 315 316 317 402 403 404 405 321 320 319 318 310 272 304 270 269 303 271 311 312 268 302 267
393 326 328 290 250 462 370 458 461 354 19 125 241 238 20 242 141 94 2 164 167 97 99 60 75 240 98 165 92 186 216 207 187
"""
_MESH_PATH = np.array(_MESH_PATH_TEXT.split(), np.intp)
"""A short path through all points of the face mesh.

Nearby points move alike, so this order keeps the differences small. It is part of the file format and must not change.
"""


def round_to(values: np.ndarray, step: float) -> np.ndarray:
    """Round floats to multiples of ``step``, a power of two, so that :func:`pack_array` stores them in far fewer bytes."""
    rounded = np.rint(values / np.float32(step)) * np.float32(step) + 0.0  # Adding 0.0 turns -0.0 into 0.0.
    return np.where(np.isnan(values), np.nan, rounded).astype(values.dtype)


def pack_array(values: np.ndarray, axes: Sequence[int]) -> dict[str, Any]:
    """Compress an array into a table cell of the type :data:`PACKED_ARRAY_TYPE`.

    Args:
        values: Numbers of up to 32 bits.
        axes: The axes along which neighbouring values are similar.
    """
    axes = axes if values.size else ()
    integers, step = _convert_to_integers(
        values.take(_MESH_PATH, axis=1) if _is_mesh(values) else np.ascontiguousarray(values)
    )
    for axis in axes:
        # An overflow here is undone by the overflow of the cumulative sum during unpacking.
        integers = np.diff(integers, axis=axis, prepend=integers.dtype.type(0))
    zigzag = (integers << 1) ^ (integers >> (8 * integers.itemsize - 1))  # 0, -1, 1, -2 become 0, 1, 2, 3
    planes = zigzag.ravel().view(np.uint8).reshape(-1, zigzag.itemsize).T
    return {
        "dtype": values.dtype.name,
        "shape": values.shape,
        "axes": axes,
        "step": step,
        "planes": [pa.compress(plane.copy(), "zstd", asbytes=True) if plane.any() else b"" for plane in planes],
    }


def unpack_array(cell: Mapping[str, Any]) -> np.ndarray:
    """Restore the array that :func:`pack_array` compressed into ``cell``, bit for bit."""
    size = int(np.prod(cell["shape"]))
    num_planes = len(cell["planes"])
    planes = np.zeros((size, num_planes), np.uint8)
    for plane_index, plane in enumerate(cell["planes"]):
        if plane:
            planes[:, plane_index] = np.frombuffer(pa.decompress(plane, size, "zstd"), np.uint8)

    # Undo the steps in reverse order: join the byte planes, decode the zigzag, and sum up the differences.
    zigzag = planes.view(f"u{num_planes}").reshape(cell["shape"])
    integers = ((zigzag >> 1) ^ -(zigzag & 1)).view(f"i{num_planes}")
    for axis in cell["axes"]:
        integers = integers.cumsum(axis, integers.dtype)
    values = (
        integers.view(cell["dtype"])
        if cell["step"] is None
        else _convert_to_floats(integers, cell["step"], cell["dtype"])
    )
    return values.take(_MESH_PATH.argsort(), axis=1) if _is_mesh(values) else values


def _is_mesh(values: np.ndarray) -> bool:
    """Return whether an array has the shape of face landmarks, ``[N, 478, 3]``."""
    return values.shape[1:] == (POINTS, 3)


def _convert_to_integers(values: np.ndarray) -> tuple[np.ndarray, float | None]:
    """Return ``values`` as integers, and the step that they count.

    The step is the largest power of two that reproduces the values exactly. If the values are not floats, or are not
    exact as 32-bit multiples of :data:`_MIN_STEP`, return their bits as integers, and None.
    """
    bits = values.view(f"i{values.itemsize}")
    if values.dtype.kind != "f":
        return bits, None
    with np.errstate(invalid="ignore", over="ignore"):
        is_nan = np.isnan(values)
        integers = (values / np.float32(_MIN_STEP)).astype(np.int32)
        integers[is_nan] = 0

        # Drop the low bits that are zero in every number.
        used_bits = int(np.bitwise_or.reduce(integers, axis=None)) or 1
        num_trailing_zeros = (used_bits & -used_bits).bit_length() - 1
        integers >>= num_trailing_zeros
        integers[is_nan] = _NAN_CODE
        step = _MIN_STEP * 2**num_trailing_zeros
        is_exact = np.array_equal(_convert_to_floats(integers, step, values.dtype.name).view(bits.dtype), bits)
    return (integers, step) if is_exact else (bits, None)


def _convert_to_floats(integers: np.ndarray, step: float, dtype: str) -> np.ndarray:
    """Multiply integers by ``step``, and restore the NaNs."""
    values = integers.astype(np.float32) * np.float32(step)
    values[integers == _NAN_CODE] = np.nan
    return values.astype(dtype, copy=False)
