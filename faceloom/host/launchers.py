"""Detect how the ranks of a training run were started, and format the command that starts them. This does not need torch."""

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path
from typing import Literal

from faceloom.host.messages.commands import format_command, quote_word
from faceloom.host.slurm import format_sbatch_command, list_sbatch_arguments

_TRAIN_BATCH_FILE = "train.sbatch"


@dataclass(frozen=True)
class RankLauncher:
    """A way of starting the ranks of a training run.

    The kind ``process`` is a plain ``faceloom train``, with one rank. ``torchrun`` on one node stands for
    ``faceloom train --workers``, which uses torchrun.
    """

    kind: Literal["process", "torchrun", "ray", "slurm"] = "process"
    ranks: int | None = 1
    """The total number of ranks. With Ray, None leaves it to the cluster."""
    address: str | None = None
    """Ray's ``--address``, or the rendezvous host of torchrun's nodes."""
    nodes: int = 1
    """The number of nodes, under torchrun and Slurm."""
    sbatch: Sequence[str] = ()
    """Under Slurm, the options of ``sbatch`` and the batch file, if they are known."""

    def describe_where_to_run(self) -> str:
        """Return a clause such as ``, on each of its 4 nodes`` if the command must run on several, or else ``""``."""
        return f", on each of its {self.nodes} nodes" if self.kind == "torchrun" and self.nodes > 1 else ""


def detect_launcher(ranks: int) -> RankLauncher:
    """Infer the launcher of this process from the environment, for a run of ``ranks`` ranks that Faceloom did not start
    on Ray.
    """
    if _is_slurm_task():
        num_nodes = int(os.environ.get("SLURM_STEP_NUM_NODES") or 1)
        return RankLauncher("slurm", ranks, None, num_nodes, list_sbatch_arguments(_TRAIN_BATCH_FILE))
    if ranks == 1:
        return RankLauncher()

    # torchrun sets GROUP_WORLD_SIZE to the number of nodes. Without it, divide by the ranks per node, rounding up.
    num_nodes = int(os.environ.get("GROUP_WORLD_SIZE") or -(-ranks // int(os.environ.get("LOCAL_WORLD_SIZE") or ranks)))

    # If torchrun runs within a Slurm job, the next job will get other nodes, so the present host is of no use.
    is_host_kept = num_nodes > 1 and "SLURM_JOB_ID" not in os.environ
    return RankLauncher("torchrun", ranks, os.environ.get("MASTER_ADDR") if is_host_kept else None, num_nodes)


def _is_slurm_task() -> bool:
    """Return whether ``srun`` has started this process as one rank, as ``slurm/train.sbatch`` does."""
    # If srun has started torchrun, the workers inherit Slurm's variables, and the first one's rank may match.
    is_rank_of_task = "RANK" in os.environ and os.environ["RANK"] == os.environ.get("SLURM_PROCID")
    return is_rank_of_task and "TORCHELASTIC_RUN_ID" not in os.environ


def format_train_command(launcher: RankLauncher, *words: object) -> str:
    """Return the shell command that runs ``faceloom train WORDS`` with a launcher. A torchrun command must be run on
    each node.
    """
    if launcher.kind == "process":
        return format_command("train", *words)
    if launcher.kind == "ray":
        workers_option = ("--workers", launcher.ranks) if launcher.ranks else ()
        return format_command("train", "--ray", *format_address_option(launcher.address), *workers_option, *words)
    if launcher.kind == "slurm":
        ranks_per_node = -(-(launcher.ranks or 1) // launcher.nodes)
        default_arguments = (f"--nodes={launcher.nodes}", f"--ntasks-per-node={ranks_per_node}", _TRAIN_BATCH_FILE)
        return format_sbatch_command(launcher.sbatch or default_arguments, *words)

    if launcher.nodes == 1:
        return format_command("train", "--workers", launcher.ranks or 1, *words)

    # Without this variable, a node that replaces a lost one cannot join.
    program = "TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1 torchrun"

    # HEAD is a placeholder for the user to replace. 29500 is PyTorch's usual port, and IPv6 hosts need brackets.
    host = launcher.address or "HEAD"
    endpoint = f"[{host}]:29500" if ":" in host else f"{host}:29500"

    # torchrun serves the rendezvous only where the endpoint resolves like the machine's own name, which fails for an IP
    # address on Debian and Ubuntu, and for a second network. With `is_host`, every node serves one, and all use that of
    # the endpoint, so the command is the same everywhere. Nodes that share a machine could not all have the port.
    is_one_machine = host in ("localhost", "::1") or host.startswith("127.")
    serving_option = () if is_one_machine else ("--rdzv-conf", "is_host=1")

    # By default, the ranks would look for rank 0 by its host name, which need not resolve on the other nodes.
    address_option = f'--local-addr "$(python3 -m faceloom.host.own_address {quote_word(host)})"'

    ranks_per_node, remainder = divmod(launcher.ranks or 1, launcher.nodes)
    options: list[object] = [
        *("--nnodes", launcher.nodes, "--rdzv-backend", "c10d", "--rdzv-endpoint", endpoint, *serving_option),
        *("--rdzv-id", "faceloom", "--max-restarts", 3),
        "--nproc-per-node",
        "gpu" if remainder else ranks_per_node,  # If the nodes differ, let each start one rank per GPU.
        *list_shutdown_timeout_option(),
    ]
    launch = " ".join([program, *map(quote_word, options), address_option, "-m faceloom.training"])
    return launch + format_command(*words).removeprefix("faceloom")


def advise_ranks_per_node(num_ranks: int) -> str:
    """Return the option with which the launcher of this process would start ``num_ranks`` ranks on each node."""
    if _is_slurm_task():
        return f"sbatch --ntasks-per-node {num_ranks}"
    if os.environ.get("GROUP_WORLD_SIZE") == "1":
        return format_command("train", "--workers", num_ranks)
    return f"torchrun --nproc-per-node {num_ranks}"


def format_address_option(address: str | None) -> tuple[str, ...]:
    """Return the ``--address`` option that points a command to a Ray cluster, or an empty tuple if there is no address."""
    return ("--address", address) if address else ()


def list_usable_ranks(gpus: int, size: int, micro: int, replicas: int = 1) -> list[int]:
    """List the numbers of ranks, up to ``gpus``, over which a batch can be split evenly.

    Args:
        size: The global batch size.
        micro: The micro-batch size. Each rank must get a whole number of micro-batches.
        replicas: The number of equal groups that the ranks must form.
    """
    return [ranks for ranks in range(replicas, gpus + 1, replicas) if not size % (micro * ranks)]


def list_shutdown_timeout_option() -> list[str]:
    """Return the torchrun option that gives ranks time for a last checkpoint, or an empty list if this version lacks it.

    Without the option, torchrun kills the ranks 30 s after a signal.
    """
    with suppress(PackageNotFoundError, OSError):
        torchrun = Path(str(distribution("torch").locate_file("torch/distributed/run.py")))
        if "--shutdown-timeout" in torchrun.read_text("utf-8"):
            return ["--shutdown-timeout", "1800"]
    return []
