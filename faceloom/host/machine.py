"""What this machine gives to a process: cores, memory and GPUs. Does not import torch if it can be avoided."""

import csv
import math
import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

_GROUPS = Path("/sys/fs/cgroup")
_OWN_GROUPS = Path("/proc/self/cgroup")
_NVIDIA_DEVICES = (Path("/dev/nvidiactl"), Path("/dev/dxg"))
"""What lets a process use an NVIDIA GPU, on Linux and in Windows' subsystem for it."""

_SMI_S = 10


@dataclass(frozen=True)
class Gpu:
    """A GPU. None stands for what the driver does not tell."""

    name: str
    memory_mib: int | None
    free_mib: int | None
    driver: str | None


def cores() -> int:
    """The number of cores that this process may use, at least 1: less than the machine has, in a container or a Slurm job."""
    quotas = [tuple(quota.split()) for quota in _limits("cpu", "cpu.max")]
    quotas += zip(_limits("cpu", "cpu.cfs_quota_us"), _limits("cpu", "cpu.cfs_period_us"), strict=False)
    limits = [int(quota) / int(period) for quota, period in quotas if quota not in ("max", "-1")]
    allowed = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1  # noqa: TID251
    return max(1, math.ceil(min([allowed, *limits, _slurm("CPUS_ON_NODE") or math.inf])))


def memory_bytes() -> int:
    """The memory that this process may use: less than the machine has, in a container or a Slurm job."""
    limits = [*_limits("memory", "memory.max"), *_limits("memory", "memory.limit_in_bytes")]
    installed = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    # Not every Slurm uses control groups. Some kill a job that takes more, and some trust it.
    job_mib = (
        _slurm("MEM_PER_NODE")
        or _slurm("MEM_PER_CPU") * _slurm("CPUS_ON_NODE")
        or _slurm("MEM_PER_GPU") * _slurm("GPUS_ON_NODE")
    )
    return min([installed, job_mib << 20 or installed, *(int(limit) for limit in limits if limit != "max")])


def gpus() -> tuple[Gpu, ...]:
    """The NVIDIA GPUs of this machine. Asks ``nvidia-smi``, or torch if there is a driver but no such program.

    If ``CUDA_VISIBLE_DEVICES`` chooses some by number, as Slurm does, only these count.
    """
    if (rows := _query_nvidia_smi("name", "memory.total", "memory.free", "driver_version")) is None:
        return _gpus_of_torch() if any(path.exists() for path in _NVIDIA_DEVICES) else ()
    return tuple(Gpu(name, _number(total), _number(free), driver) for name, total, free, driver in rows)


def _read_capabilities() -> list[int]:
    """Such as 80 for an A800. It is a query of its own, because old drivers refuse the field."""
    return [number for (text,) in _query_nvidia_smi("compute_cap") or () if (number := _number(text.replace(".", "")))]


def _query_nvidia_smi(*fields: str) -> list[list[str]] | None:
    """A row for each GPU that counts. ``nvidia-smi --help-query-gpu`` describes the fields. Memory is in MiB."""
    command = ["nvidia-smi", f"--query-gpu={','.join(fields)}", "--format=csv,noheader,nounits"]
    try:
        told = subprocess.run(command, capture_output=True, text=True, timeout=_SMI_S, check=True)
    except (OSError, subprocess.SubprocessError):
        return None
    rows = [row for row in csv.reader(told.stdout.splitlines(), skipinitialspace=True) if len(row) == len(fields)]
    chosen = os.environ.get("CUDA_VISIBLE_DEVICES", "").split(",")
    if all(number.isdecimal() and int(number) < len(rows) for number in chosen):
        rows = [rows[int(number)] for number in chosen]
    return rows


def _gpus_of_torch() -> tuple[Gpu, ...]:
    try:
        import torch
    except ImportError:
        return ()
    found = []
    for number in range(torch.cuda.device_count()):
        free, total = torch.cuda.mem_get_info(number)
        found.append(Gpu(torch.cuda.get_device_name(number), total >> 20, free >> 20, None))
    return tuple(found)


def _number(text: str) -> int | None:
    """A number of ``nvidia-smi``, which writes ``[N/A]`` for what a GPU does not tell, such as memory that it shares."""
    return int(text) if text.isdecimal() else None


def _slurm(name: str) -> int:
    """A number that Slurm tells its jobs, as ``man sbatch`` lists them. 0 if there is none, which also means "no limit"."""
    return _number(os.environ.get(f"SLURM_{name}", "")) or 0


def _limits(controller: str, file: str) -> Iterator[str]:
    """Contents of ``file`` in each control group around this process. A limit of any of them holds for it.

    ``controller`` is that of version 1, which has a hierarchy for each. Within a container, the groups may have paths that
    only exist outside, but the container's own is always the root.
    """
    try:
        groups = _OWN_GROUPS.read_text().splitlines()
    except OSError:  # not Linux
        return
    for _, controllers, path in (line.split(":", 2) for line in groups):
        if controllers and controller not in controllers.split(","):
            continue
        root = _GROUPS / controller if controllers else _GROUPS
        group = PurePosixPath(path)
        for folder in (group, *group.parents):
            with suppress(OSError):
                yield (root / folder.relative_to("/") / file).read_text().strip()
