"""The videos that tests make are the same in each run."""

import ctypes
import platform
from contextlib import contextmanager

import numpy as np
import pytest

from tests import videos

_M_PERTURB = -6


@contextmanager
def filling_memory(byte):
    """Has glibc fill the memory that it hands out. Other systems leave it as it is."""
    mallopt = ctypes.CDLL(None).mallopt if platform.libc_ver()[0] == "glibc" else lambda *_: 0
    mallopt(_M_PERTURB, byte)
    try:
        yield
    finally:
        mallopt(_M_PERTURB, 0)


@pytest.mark.parametrize("options", [{}, {"flags": "+ildct+ilme", "x264-params": "tff=1"}])
def test_the_same_frames_give_the_same_bytes_whatever_the_memory_held(tmp_path, options):
    rng, versions = np.random.default_rng(0), set()
    # With AVX-512, x264 goes wrong at this width, and not at 128.
    texture = rng.integers(0, 256, (48, 56, 3), np.uint8).repeat(4, 0).repeat(4, 1)
    frames = [texture[at : at + 144, at : at + 176] for at in range(12)]
    for fill in 1, 64, 128, 200, 254, 255:
        with filling_memory(fill):
            versions.add(videos.write(tmp_path / "x.mp4", frames, options=options).read_bytes())
    assert len(versions) == 1
