"""Made-up signatures of clips, and of copies of them."""

import numpy as np

from faceloom.shards.side_tables.signatures import LOOKS_PER_S, MIRRORED, MOTIONS, TURNED, Signature

BIASED = 0.79
"""This share of people have the more usual value of a bit, so that two faces agree as often as real ones do."""


def clip(random: np.random.Generator, seconds: float = 10, person: np.ndarray | None = None) -> Signature:
    """Somebody who moves, like nobody else."""
    looks = int(seconds * LOOKS_PER_S)
    face = random.random(64) < BIASED
    # From look to look a few bits change, and some of them change back.
    changes = random.random((looks, 64)) < 0.04
    faces = np.packbits(face ^ changes, axis=1, bitorder="little").view(np.uint64)[:, 0]
    motion = random.normal(0, 6, (looks, MOTIONS))
    for look in range(1, looks):
        motion[look] += 0.95 * motion[look - 1]
    return Signature(faces, np.clip(motion, -120, 120).astype(np.int8), person)


def copy(
    random: np.random.Generator, of: Signature, start_s: float = 0, stop_s: float = 1e6, mirrored: bool = False
) -> Signature:
    """The same footage from ``start_s`` to ``stop_s``, after it was encoded again."""
    span = slice(int(start_s * LOOKS_PER_S), int(stop_s * LOOKS_PER_S))
    faces, motion = of.faces[span].copy(), of.motion[span].astype(int)
    motion += random.integers(-2, 3, motion.shape)
    if mirrored:
        faces ^= MIRRORED
        motion[:, TURNED] *= -1
    for _ in range(2):
        faces ^= np.uint64(1) << random.integers(0, 64, len(faces)).astype(np.uint64)
    return Signature(faces, np.clip(motion, -127, 127).astype(np.int8), of.person)
