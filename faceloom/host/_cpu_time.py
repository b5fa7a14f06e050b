"""Says how long CPUs would take for the work of a large model, before a user finds out by waiting."""

from functools import cache
from logging import getLogger
from timeit import repeat

from faceloom.host import machine

LARGE_MODEL_PARAMETERS = 500_000_000
"""Parameters."""
_SIDE = 768
_UNITS = ("years", 365 * 86_400), ("days", 86_400), ("hours", 3600), ("minutes", 60)


def warn_about_cpu_time(work: str, flops: float, cores: float | None = None) -> None:
    """Warn that ``work`` runs without a GPU, on so many ``cores`` like this machine's; by default, on all of these."""
    cores = cores or machine.cores()
    seconds = flops / (_measure_core() * cores)
    unit, size = next((each for each in _UNITS if seconds >= 2 * each[1]), ("seconds", 1))
    getLogger("faceloom.device").warning(
        "%s runs on CPUs, and takes roughly %s on %g cores, going by their speed in a matrix product; to see why no GPU is "
        "used, run: faceloom doctor",
        work,
        f"{seconds / size:,.0f} {unit}",
        cores,
    )


@cache
def _measure_core() -> float:
    """Operations per second in float32."""
    import torch

    matrix = torch.ones(_SIDE, _SIDE, device="cpu")
    return (
        2
        * _SIDE**3
        / min(repeat(lambda: matrix @ matrix, number=1, repeat=5))
        / min(torch.get_num_threads(), machine.cores())
    )
