"""The device that networks run on, and how their results are made repeatable."""

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from logging import getLogger
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from faceloom.host._gpu_errors import GpuError

if TYPE_CHECKING:  # torch costs seconds and hundreds of MB; processes that only read the config never need it
    import torch

Device = Literal["auto", "cpu", "cuda"]


def torch_device(choice: Device, key: str) -> "torch.device":
    """Return the device for ``choice``. ``auto`` means CUDA if torch sees it. ``key`` is the config key that errors name.

    If the machine has a GPU that torch cannot use, ``auto`` warns. In a Ray worker that has reserved one, it raises
    :class:`UserError`, as ``cuda`` does.
    """
    import torch

    if choice == "cpu":
        return torch.device("cpu")
    if torch.cuda.is_available():
        _warn_of_build()
        return torch.device("cuda")
    fault = gpu_fault()
    if choice == "cuda":
        raise GpuError(f"{key} is cuda, but torch sees no CUDA device; {fault or f'set {key} to auto or cpu'}")
    ray = sys.modules.get("ray")
    if ray is not None and ray.is_initialized() and ray.get_gpu_ids():
        raise GpuError(
            f"a worker on {socket.gethostname()} has reserved a GPU, but torch sees none; {fault or 'see: faceloom doctor'}"
        )
    if fault:
        getLogger("faceloom.device").warning("computing on the CPU: %s", fault)
    return torch.device("cpu")


@cache
def _warn_of_build() -> None:
    """Torch calls a GPU available even if it has no kernels for it."""
    from faceloom.host import installation, machine

    if rows := machine._query_nvidia_smi("driver_version"):
        for fault in filter(None, (installation.cuda_fault(rows[0][0]), installation._check_conv3d_bug())):
            getLogger("faceloom.device").warning("%s", fault)


def gpu_fault() -> str | None:
    """Given that torch sees no GPU: why, and the remedy. None if the machine has none, or if they are hidden on purpose."""
    from faceloom.host import installation, machine

    if os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1") or not (gpus := machine.gpus()):
        return None
    return installation.cuda_fault(gpus[0].driver) or "torch cannot use this machine's GPU; see: faceloom doctor"


def computes_bfloat16() -> bool:
    """Whether this machine's processor has instructions for bfloat16, which make convolutions faster than in float32."""
    try:
        flags = Path("/proc/cpuinfo").read_text().split()
    except OSError:  # not Linux
        return False
    return not {"amx_bf16", "avx512_bf16"}.isdisjoint(flags)


@contextmanager
def repeatable_inference(*, tf32: bool = False) -> Iterator[None]:
    """Run without gradients, with deterministic cuDNN kernels and full float32.

    A GPU then repeats its results bit for bit, and they stay close to the CPU's. The CPU repeats its results bit for bit if
    the process always uses the same number of threads. With ``tf32``, a GPU that has tensor cores convolves on them, with
    factors that are rounded to 10 bits.
    """
    import torch

    # `flags` switches cuDNN off by default.
    with torch.inference_mode(), torch.backends.cudnn.flags(enabled=True, deterministic=True, allow_tf32=tf32):
        yield
