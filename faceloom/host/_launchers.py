"""How the ranks of a training run are started, and the command that does so. This needs no torch."""

import os
from contextlib import suppress
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path
from typing import Literal

from faceloom.host._commands import format_command, quote_word


@dataclass(frozen=True)
class RankLauncher:
    """What starts the ranks. ``process`` is a plain ``faceloom train``, which is one rank."""

    kind: Literal["process", "torchrun", "ray"] = "process"
    ranks: int | None = 1
    """With Ray, None leaves the number to the cluster."""
    address: str | None = None
    """Ray's ``--address``, or the host at which torchrun's nodes meet."""
    nodes: int = 1
    """Only torchrun needs it."""


def detect_launcher(ranks: int) -> RankLauncher:
    """Find how this process was started, as one of ``ranks`` that Faceloom did not start on Ray."""
    if ranks == 1:
        return RankLauncher()
    nodes = int(os.environ.get("GROUP_WORLD_SIZE") or -(-ranks // int(os.environ.get("LOCAL_WORLD_SIZE") or ranks)))
    return RankLauncher("torchrun", ranks, os.environ.get("MASTER_ADDR") if nodes > 1 else None, nodes)


def format_train_command(launcher: RankLauncher, *words: object) -> str:
    """Quote ``faceloom train WORDS`` for a shell, as ``launcher`` starts it. Torchrun's is for each of its nodes."""
    if launcher.kind == "process":
        return format_command("train", *words)
    if launcher.kind == "ray":
        workers = ("--workers", launcher.ranks) if launcher.ranks else ()
        return format_command("train", "--ray", *format_address_option(launcher.address), *workers, *words)
    per_node, uneven = divmod(launcher.ranks or 1, launcher.nodes)
    options: list[object] = ["--standalone"]
    if launcher.nodes > 1:
        host = launcher.address or "HEAD"
        endpoint = f"[{host}]:29500" if ":" in host else f"{host}:29500"
        options = ["--nnodes", launcher.nodes, "--rdzv-backend", "c10d", "--rdzv-endpoint", endpoint]
        options += ["--rdzv-id", "faceloom", "--max-restarts", 3]
    options += ["--nproc-per-node", "gpu" if uneven else per_node, *_allow_last_checkpoint(), "-m", "faceloom.training"]
    return " ".join(["torchrun", *map(quote_word, options)]) + format_command(*words).removeprefix("faceloom")


def format_address_option(address: str | None) -> tuple[str, ...]:
    """The option that keeps a command on the cluster at ``address``; empty without one."""
    return ("--address", address) if address else ()


def list_usable_ranks(gpus: int, size: int, micro: int, replicas: int = 1) -> list[int]:
    """List the numbers of ranks up to ``gpus`` that can share a batch of ``size`` and form ``replicas`` groups."""
    return [ranks for ranks in range(replicas, gpus + 1, replicas) if not size % (micro * ranks)]


def _allow_last_checkpoint() -> list[str]:
    """The option without which torchrun kills the ranks 30 s after a signal. Older versions would refuse it."""
    with suppress(PackageNotFoundError, OSError):
        torchrun = Path(str(distribution("torch").locate_file("torch/distributed/run.py")))
        if "--shutdown-timeout" in torchrun.read_text("utf-8"):
            return ["--shutdown-timeout", "1800"]
    return []
