"""Find the cores, memory and GPUs that are available to this process. Torch is imported only if that is unavoidable."""

import csv
import math
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from faceloom.host.gpu.visibility import find_visible_indices, read_visible_ids

_GROUPS = Path("/sys/fs/cgroup")
"""The mount point of the cgroup file system."""
_OWN_GROUPS = Path("/proc/self/cgroup")
"""The file that lists the cgroups of this process."""
_NVIDIA_DEVICES = (Path("/dev/nvidiactl"), Path("/dev/dxg"))
"""The device files through which a process uses an NVIDIA GPU, on Linux and in WSL."""
_CUDA_DEVICES_SCRIPT = Path(__file__).parent / "gpu/cuda_devices.py"

_GPU_QUERY_TIMEOUT_S = 30
"""How long the driver may take to answer. Without persistence mode, it first wakes up every GPU."""


@dataclass(frozen=True)
class Gpu:
    """The name, total and free memory, driver version and generation of a GPU. A value is None if it is not reported."""

    name: str
    memory_mib: int | None
    free_mib: int | None
    driver: str | None
    capability: int | None = None
    """The compute capability, such as 80 for an A800."""


def cores() -> int:
    """Return the number of cores that this process may use, which is at least 1. It respects container and Slurm limits."""
    # A cgroup limits CPU time to a quota per period. Version 2 has both in one file, and version 1 in two. The quotas
    # "max" and "-1" mean no limit.
    quotas = [tuple(quota.split()) for quota in _iter_cgroup_values("cpu", "cpu.max")]
    quotas += zip(
        _iter_cgroup_values("cpu", "cpu.cfs_quota_us"), _iter_cgroup_values("cpu", "cpu.cfs_period_us"), strict=False
    )
    limits = [int(quota) / int(period) for quota, period in quotas if quota not in ("max", "-1")]
    num_allowed = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1  # noqa: TID251
    return max(1, math.ceil(min([num_allowed, *limits, _read_slurm_int("CPUS_ON_NODE") or math.inf])))


def memory_bytes() -> int:
    """Return the memory that this process may use. It respects container and Slurm limits."""
    limits = [*_iter_cgroup_values("memory", "memory.max"), *_iter_cgroup_values("memory", "memory.limit_in_bytes")]
    physical_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    # Read Slurm's limit too, because not every cluster enforces it with cgroups. Some kill a job that exceeds it, and
    # others trust the job.
    job_mib = (
        _read_slurm_int("MEM_PER_NODE")
        or _read_slurm_int("MEM_PER_CPU") * _read_slurm_int("CPUS_ON_NODE")
        or _read_slurm_int("MEM_PER_GPU") * _read_slurm_int("GPUS_ON_NODE")
    )
    return min([physical_bytes, job_mib << 20 or physical_bytes, *(int(limit) for limit in limits if limit != "max")])


def gpus() -> tuple[Gpu, ...]:
    """Return the NVIDIA GPUs that ``CUDA_VISIBLE_DEVICES`` lets this process use.

    They are described by ``nvidia-smi``, or by torch if that fails although there is a driver.
    """
    if (ids := read_visible_ids()) == []:
        return ()
    if not (installed := list_installed_gpus()):
        return _list_gpus_with_torch() if any(path.exists() for path in _NVIDIA_DEVICES) else ()

    if ids and ids[0].startswith("GPU-"):
        return tuple(installed[index] for index in find_visible_indices(ids, _read_uuids()))

    # Only CUDA knows the size of a MIG instance. It also numbers the fastest GPU first, whereas nvidia-smi follows the
    # PCI bus, which matters if the GPUs differ.
    is_mig = bool(ids and ids[0].startswith("MIG-"))
    are_unequal = len({(gpu.name, gpu.memory_mib) for gpu in installed}) > 1
    if (is_mig or are_unequal) and (cuda_gpus := _list_gpus_with_cuda(installed)) is not None:
        return cuda_gpus
    if ids is None:
        return installed
    if is_mig:  # The driver does not work. Whatever uses these instances will report that.
        return (Gpu("MIG instance", None, None, installed[0].driver),) * len(ids)
    return tuple(installed[index] for index in find_visible_indices(ids, [*map(str, range(len(installed)))]))


def list_installed_gpus() -> tuple[Gpu, ...]:
    """Return all GPUs that ``nvidia-smi`` lists, including those that are hidden from this process."""
    if not (rows := _query_nvidia_smi("name", "memory.total", "memory.free", "driver_version")):
        return ()
    # This is a separate query, because old drivers reject the field.
    capabilities = {index: _parse_capability(text) for index, (text,) in enumerate(_query_nvidia_smi("compute_cap"))}
    return tuple(
        Gpu(name, _parse_int(total), _parse_int(free), driver, capabilities.get(index))
        for index, (name, total, free, driver) in enumerate(rows)
    )


def read_capabilities() -> list[int]:
    """Return the compute capability of each visible GPU that reports one, such as 80 for an A800."""
    return [gpu.capability for gpu in gpus() if gpu.capability]


def _read_uuids() -> list[str]:
    """Return the UUID of each installed GPU."""
    return [uuid for (uuid,) in _query_nvidia_smi("uuid")]


def _query_nvidia_smi(*fields: str) -> list[list[str]]:
    """Return one row of values per installed GPU, or no rows if ``nvidia-smi`` fails.

    ``nvidia-smi --help-query-gpu`` describes the fields. Memory is in MiB.
    """
    rows = _read_csv_output("nvidia-smi", f"--query-gpu={','.join(fields)}", "--format=csv,noheader,nounits")
    return [row for row in rows or () if len(row) == len(fields)]


def _list_gpus_with_cuda(installed: tuple[Gpu, ...]) -> tuple[Gpu, ...] | None:
    """Return the devices that CUDA sees, in its order, or None if it cannot be asked.

    A MIG instance is not among the installed GPUs, and its free memory is unknown.
    """
    if (rows := _read_csv_output(sys.executable, "-I", "-S", str(_CUDA_DEVICES_SCRIPT))) is None:
        return None
    gpus_by_uuid = dict(zip(_read_uuids(), installed, strict=False))
    return tuple(
        gpus_by_uuid.get(uuid) or Gpu(name, int(memory_mib), None, installed[0].driver, _parse_capability(capability))
        for uuid, name, memory_mib, capability in rows
    )


def _read_csv_output(*command: str) -> list[list[str]] | None:
    """Run a program that queries the GPUs, and return the rows of its output, or None if it fails."""
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=_GPU_QUERY_TIMEOUT_S, check=True)
    except OSError, subprocess.SubprocessError:
        return None
    return list(csv.reader(result.stdout.splitlines(), skipinitialspace=True))


def _list_gpus_with_torch() -> tuple[Gpu, ...]:
    """Return the GPUs that torch sees, without a driver version. The result is empty if torch is not installed."""
    try:
        import torch
    except ImportError:
        return ()
    devices = []
    for index in range(torch.cuda.device_count()):
        free, total = torch.cuda.mem_get_info(index)
        devices.append(Gpu(torch.cuda.get_device_name(index), total >> 20, free >> 20, None))
    return tuple(devices)


def _parse_capability(text: str) -> int | None:
    """Convert a compute capability such as ``8.0`` to 80, or return None if it is not reported."""
    return _parse_int(text.replace(".", ""))


def _parse_int(text: str) -> int | None:
    """Parse a non-negative integer, or return None for any other text.

    ``nvidia-smi`` prints ``[N/A]`` for values that a GPU does not report, such as its memory if it shares the CPU's.
    """
    return int(text) if text.isdecimal() else None


def _read_slurm_int(name: str) -> int:
    """Return the integer in the variable ``SLURM_<name>`` (see ``man sbatch``), or 0 if there is none, which also means
    no limit.
    """
    return _parse_int(os.environ.get(f"SLURM_{name}", "")) or 0


def _iter_cgroup_values(controller: str, file: str) -> Iterator[str]:
    """Yield the contents of ``file`` in this process's cgroup and in each ancestor, because all their limits apply.

    Missing files are skipped. Inside a container, the listed paths may exist only on the host, but the container's own
    group is always the root.

    Args:
        controller: The controller's name in cgroup version 1, which has a separate hierarchy for each.
    """
    try:
        groups = _OWN_GROUPS.read_text().splitlines()
    except OSError:  # not Linux
        return

    # Each line is `id:controllers:path`. The line of version 2 has no controllers, and its hierarchy is the root
    # itself.
    for _, controllers, path in (line.split(":", 2) for line in groups):
        if controllers and controller not in controllers.split(","):
            continue
        root = _GROUPS / controller if controllers else _GROUPS
        group = PurePosixPath(path)
        for folder in (group, *group.parents):
            with suppress(OSError):
                yield (root / folder.relative_to("/") / file).read_text().strip()
