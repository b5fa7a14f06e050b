"""What is found out about one path, and how it is measured."""

import gc
import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any


@dataclass
class Finding:
    """One row of the table. It is filled in while the path is tried, so that a failure leaves what was found before it."""

    path: str
    size: str
    """``small`` or ``full``."""
    first_s: float | None = None
    """Seconds of the first call, with all that is compiled and loaded for it."""
    seconds: float | None = None
    """Median of the following calls."""
    host_s: float | None = None
    """Their mean CPU time, which includes a thread's busy waiting for the GPU."""
    baseline_s: float | None = None
    """``seconds`` of the baseline, if the path has one."""
    baseline_host_s: float | None = None
    memory_gib: float | None = None
    """Most memory of the GPU that tensors took during these calls."""
    estimated_gib: float | None = None
    """What ``faceloom train --plan`` says for this."""
    mfu: float | None = None
    """Operations of the model per second, as a share of the GPU's peak."""
    difference: float | None = None
    """Largest difference from ``compared_with``, as a share of the largest value there."""
    compared_with: str | None = None
    error: str | None = None
    trace: str | None = None
    """Where the error was raised."""

    @property
    def ratio(self) -> float | None:
        """The time as a fraction of the baseline's."""
        return self.seconds and self.baseline_s and self.seconds / self.baseline_s

    @property
    def host_ratio(self) -> float | None:
        """The CPU time as a fraction of the baseline's."""
        return self.host_s and self.baseline_host_s and self.host_s / self.baseline_host_s


MOST_DIFFERENCE = 0.01
"""Less than this is rounding: latents are stored in bfloat16, frames in 256 steps, and GPUs convolve in TF32."""


def measure(found: Finding, device: str, call: Callable[[], object]) -> None:
    """Call ``call`` once, and then again, in full size several times. Write down the times and the memory."""
    import torch

    def timed() -> float:
        began = time.monotonic()
        call()
        if device == "cuda":
            torch.cuda.synchronize()
        return time.monotonic() - began

    gc.collect()
    torch.compiler.reset()  # there is a limit to how often the same code is compiled
    if device == "cuda":
        torch.cuda.empty_cache()
        torch.cuda.reset_peak_memory_stats()
    found.first_s = timed()
    num_calls = 3 if found.size == "full" else 1
    host_began = time.process_time()
    found.seconds = statistics.median(timed() for _ in range(num_calls))
    found.host_s = (time.process_time() - host_began) / num_calls
    if device == "cuda":
        found.memory_gib = torch.cuda.max_memory_allocated() / 2**30


def share_of_peak(flops: int, seconds: float, device: str) -> float | None:
    """MFU of bfloat16 work with ``flops`` operations; None for the CPU and for GPUs whose peak is not known."""
    import torch

    from faceloom.training.estimates.flops import peak_flops

    peak = peak_flops(torch.cuda.get_device_name(), "bf16") if device == "cuda" else None
    return peak and flops / seconds / peak


def compare(found: Finding, reference: str, ours: Any, theirs: Any) -> None:
    """Write down how much the array ``ours`` differs from ``theirs``, the result of the ``reference``.

    Raises :class:`ArithmeticError` if that is more than :data:`MOST_DIFFERENCE`, or not a number.
    """
    import numpy as np

    ours, theirs = np.asarray(ours, np.float64), np.asarray(theirs, np.float64)
    found.compared_with = reference
    found.difference = float(np.abs(ours - theirs).max() / np.abs(theirs).max())
    if not found.difference <= MOST_DIFFERENCE:
        raise ArithmeticError(
            f"the result differs by {found.difference:.2g} of the largest value from that of the {reference}"
        )
