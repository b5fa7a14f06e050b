"""``faceloom train`` with slow steps, a fault on one rank, and gloo imitating NCCL.

Run it as ``python -m tests.training.faults FOLDER [options of train]``, also under torchrun or with ``--ray``. ``FOLDER``
is shared by all ranks, and holds the :class:`Fault`. NCCL is imitated in two ways:

- ``destroy_process_group`` returns only when every other rank has called it too, or is dead.
- A collective call whose peer is gone does not fail, but waits for ever.
"""

import json
import logging
import os
import signal
import socket
import sys
import time
import warnings
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

import psutil
import torch
import torch.distributed as dist

from faceloom.cli import main
from faceloom.training.stage import Stage

ERRORS = {
    "memory": torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 2.00 GiB."),
    "exception": RuntimeError("CUDA error: uncorrectable ECC error encountered"),
}
NEW_WARNINGS = ("a module of tomorrow warns", "a library warns", "Python warns")


@dataclass(frozen=True)
class Fault:
    kind: str = "none"
    """``kill``, ``hang``, ``warn``, a key of ``ERRORS``, or on Ray ``kill at start``."""
    rank: int = 1
    step: int = 2
    """How many steps are done when it happens."""
    times: int = 1
    step_s: float = 2.0
    is_like_nccl: bool = True

    def write(self, folder: Path) -> Path:
        folder.mkdir(exist_ok=True)
        (folder / "fault.json").write_text(json.dumps(asdict(self)))
        return folder


def list_starts(folder: Path, rank: int) -> list[dict]:
    """The host, process id and environment of each process that has trained as this rank, oldest first."""
    return [json.loads(path.read_text()) for path in sorted(folder.glob(f"start.{rank}.*"))]


def list_fault_times(folder: Path) -> list[float]:
    return sorted(float(path.name.removeprefix("fault at ")) for path in folder.glob("fault at *"))


def install(folder: Path) -> None:
    """Change this process as the folder's fault says."""
    fault = Fault(**json.loads((folder / "fault.json").read_text()))
    busy_file = folder / f"busy.{socket.gethostname()}.{os.getpid()}"
    take_step = Stage.step
    destroy = dist.destroy_process_group

    def take_slow_step(stage, batches, number):
        if not busy_file.exists():
            busy_file.touch()
            start = {"host": socket.gethostname(), "pid": os.getpid(), "environment": _read_network_variables()}
            (folder / f"start.{dist.get_rank()}.{time.time_ns()}").write_text(json.dumps(start))
        time.sleep(fault.step_s / 2)
        if (dist.get_rank(), number) == (fault.rank, fault.step) and len(list_fault_times(folder)) < fault.times:
            (folder / f"fault at {time.time()}").touch()
            _strike(fault.kind)
        time.sleep(fault.step_s / 2)
        try:
            return take_step(stage, batches, number)
        except RuntimeError as error:
            if fault.is_like_nccl and "gloo" in str(error):
                time.sleep(3600)
            raise

    def wait_and_destroy():
        busy_file.unlink(missing_ok=True)
        while any(map(_is_alive, folder.glob(f"busy.{socket.gethostname()}.*"))):
            time.sleep(0.1)
        destroy()

    Stage.step = take_slow_step
    if fault.is_like_nccl:
        dist.destroy_process_group = wait_and_destroy


def run_command(folder: Path, *options: object) -> None:
    if "--ray" in options:
        from faceloom.training import ray_launch
        from tests.training import faults  # Ray's workers cannot import this module as __main__.

        ray_launch._run_rank = partial(faults.run_ray_rank, folder)
        if json.loads((folder / "fault.json").read_text())["kind"] == "kill at start":
            _kill_first_worker_at_start(folder)
    else:
        install(folder)
    main(["train", *map(str, options)])


def run_ray_rank(folder: Path, config: dict) -> None:
    from faceloom.training import ray_launch

    install(folder)
    ray_launch._run_rank(config)


def _kill_first_worker_at_start(folder: Path) -> None:
    """Make a worker die once, after Ray Train has reserved the resources and before it has started the training."""
    from faceloom.training import ray_launch

    class DyingBackend(ray_launch.PlainBackendConfig().backend_cls):
        def on_start(self, worker_group, _):
            if not (folder / "killed").exists():
                (folder / "killed").touch()
                worker_group.execute_single(0, os._exit, 9)

    class DyingBackendConfig(ray_launch.PlainBackendConfig):
        backend_cls = DyingBackend

    ray_launch.PlainBackendConfig = DyingBackendConfig


def _strike(kind: str) -> None:
    if kind == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    elif kind == "hang":
        time.sleep(3600)
    elif kind == "warn":
        for number in range(30):
            logging.getLogger("faceloom.tomorrow").warning("%s of clip %d", NEW_WARNINGS[0], number)
        logging.getLogger("a_library").warning(NEW_WARNINGS[1])
        warnings.warn(NEW_WARNINGS[2], stacklevel=1)
    elif kind in ERRORS:
        raise ERRORS[kind]


def _is_alive(busy_file: Path) -> bool:
    try:
        return psutil.Process(int(busy_file.suffix[1:])).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def _read_network_variables() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if name.startswith(("NCCL_", "GLOO_"))}


if __name__ == "__main__":
    run_command(Path(sys.argv[1]), *sys.argv[2:])
