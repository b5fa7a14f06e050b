"""Choose the device that models run on, and make their results reproducible."""

import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from functools import cache
from logging import getLogger
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from faceloom.host.gpu.errors import GpuError
from faceloom.host.gpu.torch_defaults import CUDNN_WITHOUT_TF32, DETERMINISTIC_CUDNN, use_torch_defaults

# Importing torch costs seconds and hundreds of MB, and processes that only read the config do not need it.
if TYPE_CHECKING:
    import torch

Device = Literal["auto", "cpu", "cuda"]


def torch_device(choice: Device, key: str) -> "torch.device":
    """Return the torch device for a setting. ``auto`` selects CUDA if it is available.

    If the machine has a GPU that torch cannot use, ``auto`` logs a warning and falls back to the CPU.

    Args:
        key: The name of the setting, for error messages.

    Raises:
        GpuError: If CUDA is unavailable although ``cuda`` was chosen, or although ``auto`` was chosen in a Ray worker
            that has reserved a GPU. This is a :class:`UserError`.
    """
    import torch

    if choice == "cpu":
        return torch.device("cpu")
    if torch.cuda.is_available():
        _warn_about_torch_build()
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
        getLogger(__name__).warning("computing on the CPU: %s", fault)
    return torch.device("cpu")


@cache
def _warn_about_torch_build() -> None:
    """Warn once if this build of torch does not suit the GPU.

    Torch reports a GPU as available even if it has no kernels for it.
    """
    from faceloom.host import installation, machine

    if (gpus := machine.list_installed_gpus()) and (fault := installation.cuda_fault(gpus[0].driver)):
        getLogger(__name__).warning("%s", fault)


def gpu_fault() -> str | None:
    """Return the reason and the remedy when torch sees no GPU. Call this only in that case.

    Returns None if the machine has no GPU, or if ``CUDA_VISIBLE_DEVICES`` hides them on purpose.
    """
    from faceloom.host import installation, machine

    if not (gpus := machine.gpus()):
        return None
    return installation.cuda_fault(gpus[0].driver) or "torch cannot use this machine's GPU; see: faceloom doctor"


def computes_bfloat16() -> bool:
    """Return whether the CPU has bfloat16 instructions, which make convolutions faster than in float32. False outside
    Linux.
    """
    try:
        flags = Path("/proc/cpuinfo").read_text().split()
    except OSError:  # not Linux
        return False
    return not {"amx_bf16", "avx512_bf16"}.isdisjoint(flags)


@contextmanager
def repeatable_inference(*, tf32: bool = False) -> Iterator[None]:
    """Run the ``with`` block without gradients, and with deterministic cuDNN kernels in full float32 precision.

    A GPU then reproduces its results bit for bit, and they stay close to the CPU's. The CPU reproduces its results bit
    for bit if the process always uses the same number of threads. The caller's autocast, default dtype and precision
    settings do not apply within the block, and are restored when the last thread has left its block.

    Args:
        tf32: Let a GPU run convolutions on its tensor cores, which round the factors to 10 bits of mantissa. The
            setting is global, so it has no effect while another thread is in a block that forbids it.
    """
    import torch

    with (
        use_torch_defaults(),
        torch.inference_mode(),
        DETERMINISTIC_CUDNN,
        nullcontext() if tf32 else CUDNN_WITHOUT_TF32,
    ):
        yield
