"""The processes of a run, and how the model is spread over them.

All collective calls of training go through the default process group. It also exists for a single process, so there is one
code path for 1 rank and for 256.
"""

import os
import socket
import time
import warnings
from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

import torch
import torch.distributed as dist
from torch import Tensor, nn
from torch._C._distributed_c10d import HashStore, PrefixStore, Store, TCPStore
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import FSDPModule, MixedPrecisionPolicy, fully_shard
from torch.distributed.tensor import DTensor
from torch.nn.parallel import DistributedDataParallel

from faceloom.errors import UserError
from faceloom.host.device import torch_device
from faceloom.training._dividing import check_replicas
from faceloom.training.config import ParallelConfig
from faceloom.training.ranks._activations.norms import exempt_norms_from_autocast
from faceloom.training.ranks._activations.selective import KeptActivations, apply_activation_checkpointing
from faceloom.training.ranks.state import parameter_name

Strategy = Literal["ddp", "fsdp"]

# Only for what heartbeats cannot see; they name a hanging rank long before.
_COLLECTIVE_TIMEOUT = timedelta(hours=2)
_VERSION_CHECK_SUFFIX = " checks"
"""Follows the host's name in a rank's greeting. A release without it does not compare versions, and would hang the others."""


@dataclass(frozen=True)
class World:
    """One of the processes that train together."""

    rank: int
    world: int
    """Number of ranks."""
    local_rank: int
    """Number of this rank among those of its machine, which is also the index of its GPU."""
    device: torch.device

    @property
    def first(self) -> bool:
        """Whether this rank writes and prints for all."""
        return self.rank == 0


def start(config: ParallelConfig) -> World:
    """Connect to the other ranks, and check that they can communicate. A collective call; :func:`finish` ends it.

    The ranks come from the environment of ``torchrun`` or from an existing process group (Ray Train's). Without either, this
    process is the only rank. GPU memory is exchanged through NCCL, host memory through gloo.

    Raises :class:`UserError` if ranks are missing after ``init_timeout_s``, naming them, if the port at which they
    meet is in use, and if a machine has fewer GPUs than ranks.
    """
    local_rank = int(os.environ.get("LOCAL_RANK", "0"))
    device = _device(local_rank)
    if not dist.is_initialized():
        _meet(device, config.init_timeout_s)
    rank = dist.get_rank()
    world = dist.get_world_size()
    total = torch.tensor(rank + 1, device=device)
    try:
        dist.all_reduce(total)
    except RuntimeError as error:
        raise UserError(_unreachable(rank, world, config.init_timeout_s, error)) from error
    if total != world * (world + 1) // 2:
        raise UserError(
            f"the numbers 1 to {world}, summed over the ranks, give {total}: the network or the GPUs corrupt data"
        )
    _give_time(None)
    return World(rank, world, local_rank, device)


def finish() -> None:
    """Disconnect from the other ranks. No communication may be pending."""
    if dist.is_initialized():
        dist.destroy_process_group()


def parallelize(
    model: nn.Module,
    config: ParallelConfig,
    strategy: Strategy,
    world: World,
    dtype: torch.dtype,
    trained: Collection[str] = (),
    kept: KeptActivations | None = None,
) -> nn.Module:
    """Put ``model`` on the device of each rank of ``world``. Its blocks are ``model.transformer.transformer_blocks``.

    Its parameters must be fp32 and the same on all ranks; those to train have ``requires_grad``. ``trained`` names the
    parameters that earlier stages trained. They stay in fp32, because bf16 could round away what they learned.
    ``kept`` takes the place of ``config.activation_checkpointing``, whose ``auto`` otherwise keeps nothing.

    - ``ddp`` holds the whole model on each rank and computes under autocast. Frozen parameters that are not in ``trained``
      are in ``dtype``, the others in fp32. A single rank gets ``model`` itself.
    - ``fsdp`` shards all parameters in fp32 over the ranks (or over each of ``config.replicas`` groups of ranks), gathers
      them block by block in ``dtype``, and reduces gradients in fp32.

    With ``dtype`` float32, everything is computed in fp32. The order of the changes is torchtitan's
    (``torchtitan/models/flux/parallelize.py``): activation checkpointing, compilation and sharding of each block, then the
    rest of the model.

    Raises :class:`UserError` if the ranks' weights differ, or if the ranks cannot be divided into ``config.replicas``.
    """
    _check_equal_weights(model, world)
    transformer = model.get_submodule("transformer")
    blocks = list(transformer.get_submodule("transformer_blocks").children())
    if kept is None:
        kept = KeptActivations.from_setting(config.activation_checkpointing, len(blocks))
    if kept.attention:
        apply_activation_checkpointing(blocks, kept)
    elif blocks:
        transformer.enable_gradient_checkpointing()  # type: ignore[operator]
    if config.compile:
        # torch compiles at most eight graphs of a function, and counts those of earlier stages.
        torch.compiler.reset()
        for block in blocks:
            block.compile(dynamic=False)
    if strategy == "ddp":
        return _replicate(model, world, dtype, trained)
    return _shard(model, blocks, config.replicas, world, dtype)


def accumulation(model: nn.Module, last: bool) -> AbstractContextManager[None]:
    """Context for the forward and backward pass of a micro-batch. ``last``: whether it is the last one of its step.

    DDP reduces gradients only with the last micro-batch, and so do the replicas of FSDP. Within a replica, FSDP reduces them
    with each one, because keeping them would take a whole model's gradients on every rank. All end with the mean over ranks.
    """
    if isinstance(model, FSDPModule):
        model.set_requires_all_reduce(last)
    if isinstance(model, DistributedDataParallel) and not last:
        return model.no_sync()
    return nullcontext()


def clip_grad_norm(parameters: Iterable[nn.Parameter], max_norm: float) -> Tensor:
    """Scale the gradients of ``parameters`` down to a norm of at most ``max_norm``. Returns the norm before, fp32 ``[]``.

    It is the norm of the whole gradient, even if each rank has only a shard. With ``fsdp``, this is a collective call.
    """
    parameters = [p for p in parameters if p.grad is not None]
    norm = nn.utils.get_total_norm([p.grad for p in parameters if p.grad is not None])
    if isinstance(norm, DTensor):
        norm = norm.full_tensor()
    nn.utils.clip_grads_with_norm_(parameters, max_norm, norm)
    return norm


def _device(local_rank: int) -> torch.device:
    if torch_device("auto", "").type == "cpu":
        return torch.device("cpu")
    if local_rank >= torch.cuda.device_count():
        raise UserError(
            f"{socket.gethostname()} has {torch.cuda.device_count()} GPUs, so there is none for its local rank {local_rank}; "
            f"start one rank per GPU: torchrun --nproc-per-node {torch.cuda.device_count()}"
        )
    torch.cuda.set_device(local_rank)
    return torch.device("cuda", local_rank)


def _meet(device: torch.device, timeout_s: float) -> None:
    backend = "cpu:gloo,cuda:nccl" if device.type == "cuda" else "gloo"
    timeout = timedelta(seconds=timeout_s)
    if "RANK" not in os.environ:
        dist.init_process_group(backend, store=HashStore(), rank=0, world_size=1, timeout=timeout)
        return
    rank = int(os.environ["RANK"])
    world = int(os.environ["WORLD_SIZE"])
    host = os.environ["MASTER_ADDR"]
    port = int(os.environ["MASTER_PORT"])
    # torchrun may already serve the store for its workers.
    serves = rank == 0 and os.environ.get("TORCHELASTIC_USE_AGENT_STORE") != "True"
    try:
        # torch's own rendezvous cannot say which ranks are missing.
        store: Store = TCPStore(host, port, world, serves, timeout, wait_for_workers=False)
    except RuntimeError as error:
        if serves:
            raise UserError(_cannot_serve(host, port, error)) from error
        raise UserError(
            f"rank {rank} found no other rank at {host}:{port} within {timeout_s:g} s: {error}; see the output of rank 0, "
            "and check MASTER_ADDR and MASTER_PORT"
        ) from error
    # When torchrun restarts its workers, they find the store of their predecessors.
    store = PrefixStore(f"faceloom/{os.environ.get('TORCHELASTIC_RESTART_COUNT', 0)}", store)
    try:
        greetings = _wait_for_all(store, rank, world, timeout_s)
        dist.init_process_group(backend, store=store, rank=rank, world_size=world, timeout=timeout)
    except RuntimeError as error:
        raise UserError(_unreachable(rank, world, timeout_s, error)) from error
    # Only now, because the store may end with rank 0.
    for other, greeting in enumerate(greetings):
        if not greeting.endswith(_VERSION_CHECK_SUFFIX):
            finish()
            raise UserError(f"{greeting} (rank {other}) has an older Faceloom; install one version on all nodes")


def _give_time(group: dist.ProcessGroup | None) -> None:
    """Let communication in ``group`` take two hours; None is the group of all ranks."""
    # The private function is that of older releases of torch, and newer ones may drop it.
    set_timeout = getattr(dist, "set_timeout", None) or dist.distributed_c10d._set_pg_timeout
    set_timeout(_COLLECTIVE_TIMEOUT, group)


def _wait_for_all(store: Store, rank: int, world: int, timeout_s: float) -> list[str]:
    """Wait for the greeting of each rank, and return them."""
    store.set(f"here/{rank}", socket.gethostname() + _VERSION_CHECK_SUFFIX)
    keys = [f"here/{other}" for other in range(world)]
    deadline = time.monotonic() + timeout_s
    while not store.check(keys):
        if time.monotonic() > deadline:
            missing = [str(other) for other, key in enumerate(keys) if not store.check([key])]
            names = ", ".join(missing[:20]) + (" …" if len(missing) > 20 else "")
            raise UserError(
                f"{len(missing)} of {world} ranks did not start within {timeout_s:g} s: {names}; see their own output, and "
                "start every node with the same --nnodes and --nproc-per-node (parallel.init_timeout_s sets the wait)"
            )
        time.sleep(0.1)
    return [greeting.decode() for greeting in store.multi_get(keys)]


def _cannot_serve(host: str, port: int, error: Exception) -> str:
    # torch gives the reason only as text.
    if "address already in use" in str(error).lower():
        return (
            f"port {port} is in use on {socket.gethostname()}, so the ranks cannot meet there; end the program that uses "
            "it, or set MASTER_PORT to a free port for all ranks (torchrun: --master-port)"
        )
    return (
        f"rank 0, on {socket.gethostname()}, cannot wait for the others at {host}:{port}: {error}; set MASTER_ADDR to "
        "this machine and MASTER_PORT to a free port"
    )


def _unreachable(rank: int, world: int, timeout_s: float, error: Exception) -> str:
    return (
        f"rank {rank} of {world}, on {socket.gethostname()}, cannot reach the others within {timeout_s:g} s: {error}; check "
        "for a firewall between the nodes, and set NCCL_SOCKET_IFNAME and GLOO_SOCKET_IFNAME to the network to use"
    )


def _check_equal_weights(model: nn.Module, world: World) -> None:
    """Compare the sums of the bits of each parameter. Neither strategy notices different weights, which ruin the training."""
    names = [name for name, _ in model.named_parameters()]
    sums = torch.stack([_sum_of_bits(p.detach()).to(world.device) for p in model.parameters()])
    least = sums.clone()
    most = sums.clone()
    dist.all_reduce(least, dist.ReduceOp.MIN)
    dist.all_reduce(most, dist.ReduceOp.MAX)
    different = [name for name, same in zip(names, (least == most).tolist(), strict=True) if not same]
    if different:
        raise UserError(
            f"the ranks start from different weights ({different[0]} and {len(different) - 1} more); "
            "give all nodes the same files in model.init, or a folder that they share"
        )


def _sum_of_bits(tensor: Tensor) -> Tensor:
    bits = tensor.reshape(-1)
    eights = bits.nbytes % 8 == 0 and bits.storage_offset() * bits.element_size() % 8 == 0
    # Summing 8 bytes at a time converts no element and is 25 times as fast. There are 22 GB to sum.
    return bits.view(torch.int64 if eights else torch.uint8).sum(dtype=torch.int64)


def _replicate(model: nn.Module, world: World, dtype: torch.dtype, trained: Collection[str]) -> nn.Module:
    for name, parameter in model.named_parameters():
        if not parameter.requires_grad and parameter_name(name) not in trained:
            parameter.data = parameter.data.to(dtype)
    if dtype != torch.float32:
        exempt_norms_from_autocast(model, dtype)
        model.forward = torch.autocast(world.device.type, dtype)(model.forward)
    model.to(world.device)
    if world.world == 1:
        return model  # DDP would copy every gradient to its buckets, which go to no other rank
    # The weights are already equal, and sending the frozen ones would move gigabytes.
    replicated = DistributedDataParallel(model, init_sync=False, gradient_as_bucket_view=True)
    replicated.broadcast_buffers = False  # the constructor's argument has different names in different releases
    return replicated


def _shard(model: nn.Module, blocks: list[nn.Module], replicas: int, world: World, dtype: torch.dtype) -> nn.Module:
    check_replicas(replicas, world.world)
    if replicas == 1:
        mesh = init_device_mesh(world.device.type, (world.world,), mesh_dim_names=("shard",))
    else:
        shape = (replicas, world.world // replicas)
        mesh = init_device_mesh(world.device.type, shape, mesh_dim_names=("replicate", "shard"))
        for group in mesh.get_all_groups():  # new ones, with torch's default of 30 minutes
            _give_time(group)
    # Only the root casts its inputs. In the blocks, the rotary embedding's positions would be rounded to bf16.
    precision = MixedPrecisionPolicy(param_dtype=dtype, reduce_dtype=torch.float32, cast_forward_inputs=False)
    for block in blocks:
        fully_shard(block, mesh=mesh, mp_policy=precision)
    fully_shard(model, mesh=mesh, mp_policy=MixedPrecisionPolicy(param_dtype=dtype, reduce_dtype=torch.float32))
    model.to(world.device)
    # The model's last operation folds tokens into a video, which is a view. The loss does not write to it.
    warnings.filterwarnings("ignore", message="FSDP2-wrapped module .* returned a view tensor")
    return model
