"""Packs an array into few bytes, and gives it back to the last bit.

Numbers become integers, and those become differences from their neighbours. Each byte of the differences is compressed apart
from the others, because the high ones are nearly all zero.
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
"""The integers count ``step``; without one, they are the numbers' own bits. Differences were taken along the ``axes``."""

_FINEST = 2.0**-20
_NAN = -(2**31)
_PATH_TEXT = """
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
_PATH = np.array(_PATH_TEXT.split(), np.intp)
"""A short way through all points of the mesh: near points move alike. It is part of the format."""


def round_to(values: np.ndarray, step: float) -> np.ndarray:
    """Floats as multiples of ``step``, a power of two, which :func:`pack_array` stores much smaller."""
    rounded = np.rint(values / np.float32(step)) * np.float32(step) + 0.0  # the sum is never -0
    return np.where(np.isnan(values), np.nan, rounded).astype(values.dtype)


def pack_array(values: np.ndarray, axes: Sequence[int]) -> dict[str, Any]:
    """A cell of the type :data:`PACKED_ARRAY_TYPE`. ``values`` have up to 32 bits, and are like their neighbours along the ``axes``."""
    axes = axes if values.size else ()
    numbers, step = _count_steps(values.take(_PATH, axis=1) if _is_mesh(values) else np.ascontiguousarray(values))
    for axis in axes:
        numbers = np.diff(numbers, axis=axis, prepend=numbers.dtype.type(0))  # an overflow is undone by that of the sum
    folded = (numbers << 1) ^ (numbers >> (8 * numbers.itemsize - 1))  # 0, -1, 1, -2 become 0, 1, 2, 3
    planes = folded.ravel().view(np.uint8).reshape(-1, folded.itemsize).T
    return {
        "dtype": values.dtype.name,
        "shape": values.shape,
        "axes": axes,
        "step": step,
        "planes": [pa.compress(plane.copy(), "zstd", asbytes=True) if plane.any() else b"" for plane in planes],
    }


def unpack_array(cell: Mapping[str, Any]) -> np.ndarray:
    """The array that :func:`pack_array` was given."""
    size = int(np.prod(cell["shape"]))
    width = len(cell["planes"])
    planes = np.zeros((size, width), np.uint8)
    for at, plane in enumerate(cell["planes"]):
        if plane:
            planes[:, at] = np.frombuffer(pa.decompress(plane, size, "zstd"), np.uint8)
    folded = planes.view(f"u{width}").reshape(cell["shape"])
    numbers = ((folded >> 1) ^ -(folded & 1)).view(f"i{width}")
    for axis in cell["axes"]:
        numbers = numbers.cumsum(axis, numbers.dtype)
    values = numbers.view(cell["dtype"]) if cell["step"] is None else _scale(numbers, cell["step"], cell["dtype"])
    return values.take(_PATH.argsort(), axis=1) if _is_mesh(values) else values


def _is_mesh(values: np.ndarray) -> bool:
    return values.shape[1:] == (POINTS, 3)


def _count_steps(values: np.ndarray) -> tuple[np.ndarray, float | None]:
    """``values`` as multiples of the largest power of two that gives them back; or else their bits, and None."""
    bits = values.view(f"i{values.itemsize}")
    if values.dtype.kind != "f":
        return bits, None
    with np.errstate(invalid="ignore", over="ignore"):
        missing = np.isnan(values)
        numbers = (values / np.float32(_FINEST)).astype(np.int32)
        numbers[missing] = 0
        used = int(np.bitwise_or.reduce(numbers, axis=None)) or 1
        zeros = (used & -used).bit_length() - 1
        numbers >>= zeros
        numbers[missing], step = _NAN, _FINEST * 2**zeros
        is_exact = np.array_equal(_scale(numbers, step, values.dtype.name).view(bits.dtype), bits)
    return (numbers, step) if is_exact else (bits, None)


def _scale(numbers: np.ndarray, step: float, dtype: str) -> np.ndarray:
    values = numbers.astype(np.float32) * np.float32(step)
    values[numbers == _NAN] = np.nan
    return values.astype(dtype, copy=False)
