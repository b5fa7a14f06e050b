"""Warn how long a large model would take on CPUs, before the user finds out by waiting."""

from functools import cache
from logging import getLogger
from timeit import repeat

from faceloom.host import machine

LARGE_MODEL_PARAMETERS = 500_000_000
"""The number of parameters from which running a model on CPUs deserves the warning."""
_BENCHMARK_MATRIX_SIZE = 768
_TIME_UNITS = ("years", 365 * 86_400), ("days", 86_400), ("hours", 3600), ("minutes", 60)
"""The name and length in seconds of each unit, longest first."""


def warn_about_cpu_time(work: str, flops: float, cores: float | None = None) -> None:
    """Log a warning that a task runs without a GPU, with an estimate of its duration.

    Args:
        work: The task, as the subject of the message.
        flops: The task's total number of floating-point operations.
        cores: The number of cores, which are assumed to be as fast as this machine's. The default is all available cores.
    """
    cores = cores or machine.cores()
    seconds = flops / (_measure_core() * cores)
    unit, unit_s = next((time_unit for time_unit in _TIME_UNITS if seconds >= 2 * time_unit[1]), ("seconds", 1))
    getLogger(__name__).warning(
        "%s runs on CPUs, and will take roughly %s on %g cores (estimated from a matrix multiplication benchmark); "
        "to see why no GPU is used, run: faceloom doctor",
        work,
        f"{seconds / unit_s:,.0f} {unit}",
        cores,
    )


@cache
def _measure_core() -> float:
    """Measure how many float32 operations per second one core achieves in a matrix product."""
    import torch

    matrix = torch.ones(_BENCHMARK_MATRIX_SIZE, _BENCHMARK_MATRIX_SIZE, device="cpu")

    # A product of two N × N matrices takes 2N³ operations. Divide by the fastest of five runs, and by the cores used.
    return (
        2
        * _BENCHMARK_MATRIX_SIZE**3
        / min(repeat(lambda: matrix @ matrix, number=1, repeat=5))
        / min(torch.get_num_threads(), machine.cores())
    )
