"""Connect the processes (ranks) of a training run, and distribute the model over them with DDP or FSDP.

Training uses the default process group, which is created even for a single process. There is thus one code path for 1
rank and for 256. This module also keeps norm layers out of autocast, which saves memory under DDP.
"""

import os
import socket
import warnings
from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

import torch
import torch.distributed as dist
from torch import Tensor, nn
from torch._C._distributed_c10d import HashStore, Store, TCPStore
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import FSDPModule, MixedPrecisionPolicy, fully_shard
from torch.distributed.tensor import DTensor
from torch.nn.parallel import DistributedDataParallel

from faceloom.errors import UserError
from faceloom.host.gpu.device import torch_device
from faceloom.host.gpu.errors import is_gpu_full
from faceloom.host.launchers import advise_ranks_per_node
from faceloom.training.config import ParallelConfig
from faceloom.training.distributed.loopback import (
    LOOPBACK_ADDRESS,
    is_on_one_machine,
    restore_interface,
    use_loopback_interface,
)
from faceloom.training.distributed.meeting import choose_gloo_interface, meet_ranks
from faceloom.training.distributed.rank_counts import check_replicas
from faceloom.training.distributed.selective import KeptActivations, apply_activation_checkpointing
from faceloom.training.distributed.state import parameter_name
from faceloom.training.encoding.fused_vae import fuse_vae_blocks

Strategy = Literal["ddp", "fsdp"]

_SETUP_TIMEOUT = timedelta(hours=2)
"""How long a rank waits in a collective call until the heartbeat watchdog has started."""
_WATCHED_TIMEOUT = timedelta(weeks=3)
"""How long it waits afterwards. Torch has no infinite timeout, and this one still fits into 32 bits as milliseconds."""


class _LayerNorm(nn.LayerNorm):
    """A ``LayerNorm`` that runs in the dtype of its weights, even under autocast."""

    def forward(self, values: Tensor) -> Tensor:
        """Cast the input to the weights' dtype, and normalise it with autocast disabled."""
        with torch.autocast(values.device.type, enabled=False):
            return super().forward(values.to(self.weight.dtype))


class _GroupNorm(nn.GroupNorm):
    """A ``GroupNorm`` that runs in the dtype of its weights, even under autocast."""

    def forward(self, values: Tensor) -> Tensor:
        """Cast the input to the weights' dtype, and normalise it with autocast disabled."""
        with torch.autocast(values.device.type, enabled=False):
            return super().forward(values.to(self.weight.dtype))


_EXEMPT_CLASSES: dict[type[nn.Module], type[nn.Module]] = {nn.LayerNorm: _LayerNorm, nn.GroupNorm: _GroupNorm}


def exempt_norms_from_autocast(model: nn.Module, dtype: torch.dtype) -> None:
    """Make each ``LayerNorm`` and ``GroupNorm`` whose parameters are in ``dtype`` run in that dtype, even under autocast.

    CUDA's autocast gives a norm a float32 copy of its input, which is kept for the backward pass. What follows the norm
    then stays in float32 until the next matrix product. This gains nothing, because the kernel accumulates in float32
    anyway. FSDP, the CPU's autocast and inference make no such copy.
    """
    for module in model.modules():
        if type(module) in _EXEMPT_CLASSES and {parameter.dtype for parameter in module.parameters()} == {dtype}:
            # Change the class in place, because a wrapper module would rename the parameters.
            module.__class__ = _EXEMPT_CLASSES[type(module)]


@dataclass(frozen=True)
class World:
    """The place of this process among the ranks that train together."""

    rank: int
    world: int
    """The number of ranks."""
    local_rank: int
    """The index of this rank among those of its machine, which is also the index of its GPU."""
    device: torch.device

    @property
    def is_rank_zero(self) -> bool:
        """Whether this is rank 0, which writes and prints for all."""
        return self.rank == 0


def start(config: ParallelConfig) -> World:
    """Connect to the other ranks, and check that they can communicate. This is a collective call, undone by
    :func:`finish`.

    The ranks come from the environment variables of ``torchrun``, or from an existing process group. Without
    either, this process is the only rank. GPU tensors are exchanged through NCCL, and CPU tensors through gloo. If all
    ranks are on one machine, they listen only on loopback.

    Raises:
        UserError: If ranks are missing after ``init_timeout_s`` or cannot communicate, if the rendezvous port is in
            use, or if a machine has fewer GPUs than ranks.
    """
    local_rank = int(os.environ.get("LOCAL_RANK", "0"))
    device = _select_device(local_rank)
    if not dist.is_initialized():
        _init_process_group(device, config.init_timeout_s)
    rank = dist.get_rank()
    num_ranks = dist.get_world_size()

    # Test the connection with a sum whose result is known.
    total = torch.tensor(rank + 1, device=device)
    try:
        dist.all_reduce(total)
    except RuntimeError as error:
        if is_gpu_full(error):  # NCCL allocates its buffers at this first use.
            raise
        raise UserError(_describe_connection_error(rank, num_ranks, config.init_timeout_s, error)) from error
    if total != num_ranks * (num_ranks + 1) // 2:
        raise UserError(
            f"a test all-reduce of the numbers 1 to {num_ranks} returned {total}, so the network or the GPUs "
            "are corrupting data"
        )

    # The short timeout was only for connecting. From now on, ranks may wait much longer for each other.
    _set_group_timeout(None, _SETUP_TIMEOUT)
    return World(rank, num_ranks, local_rank, device)


def finish() -> None:
    """Disconnect from the other ranks. No communication may be pending, because NCCL waits until all ranks call this."""
    if dist.is_initialized():
        dist.destroy_process_group()
    restore_interface()


def parallelize(
    model: nn.Module,
    config: ParallelConfig,
    strategy: Strategy,
    world: World,
    dtype: torch.dtype,
    trained: Collection[str] = (),
    kept: KeptActivations | None = None,
) -> nn.Module:
    """Move the model to this rank's device, and distribute it over the ranks. This is a collective call.

    - ``ddp`` holds the whole model on each rank, and computes under autocast. Frozen parameters that are not in
      ``trained`` are cast to ``dtype``, and the others stay in fp32. A single rank gets the model without a wrapper.
    - ``fsdp`` shards all parameters in fp32 over the ranks (or over each of ``config.replicas`` groups of ranks),
      gathers them block by block in ``dtype``, and reduces gradients in fp32.

    The changes are applied in torchtitan's order (``torchtitan/models/flux/parallelize.py``): activation checkpointing,
    compilation and sharding of each block, and then the rest of the model.

    Args:
        model: Its blocks must be in ``model.transformer.transformer_blocks``. Its parameters must be the same on all
            ranks, and those to train must have ``requires_grad``. They may be mapped from a file in any dtype. They are
            then read one block at a time, so that the host never holds the whole model.
        dtype: The precision of the computation. With float32, everything is computed in fp32.
        trained: The names of the parameters that earlier stages trained. They stay in fp32, because bf16 could round
            away what they learned.
        kept: Which activations to keep for the backward pass. It overrides ``config.activation_checkpointing``, whose
            ``auto`` otherwise recomputes everything.

    Raises:
        UserError: If the ranks' weights differ, or if FSDP cannot divide the ranks into ``config.replicas`` groups.
    """
    _check_equal_weights(model, world)
    transformer = model.get_submodule("transformer")
    blocks = list(transformer.get_submodule("transformer_blocks").children())

    if kept is None:
        kept = KeptActivations.from_setting(config.activation_checkpointing, len(blocks))

    # `kept.attention` is the number of blocks that keep at least the output of their attention. If none does, the
    # model's own checkpointing recomputes every block.
    if kept.attention:
        apply_activation_checkpointing(blocks, kept)
    elif blocks:
        transformer.enable_gradient_checkpointing()  # type: ignore[operator]

    if config.compile:
        # Reset the compiler, because it compiles at most eight graphs of a function, and counts those of earlier
        # stages.
        torch.compiler.reset()
        for block in blocks:
            block.compile(dynamic=False)
        fuse_vae_blocks(model)

    if strategy == "ddp":
        return _apply_ddp(model, world, dtype, trained)
    return _apply_fsdp(model, blocks, config.replicas, world, dtype)


def accumulation(model: nn.Module, last: bool) -> AbstractContextManager[None]:
    """Return the context for the forward and backward pass of one micro-batch in gradient accumulation.

    DDP reduces gradients only with the last micro-batch, and so does FSDP across replicas. Within a replica, FSDP
    reduces them with every micro-batch, because keeping them would take a whole model's gradients on every rank. In all
    cases, the result is the mean over the ranks.

    Args:
        last: Whether this is the last micro-batch of its optimizer step.
    """
    if isinstance(model, FSDPModule):
        model.set_requires_all_reduce(last)
    if isinstance(model, DistributedDataParallel) and not last:
        return model.no_sync()
    return nullcontext()


def clip_grad_norm(parameters: Iterable[nn.Parameter], max_norm: float) -> Tensor:
    """Scale the gradients down to a norm of at most ``max_norm``, and return their norm before that as an fp32 scalar.

    It is the norm of the whole gradient, even if each rank has only a shard. With FSDP, this is a collective call.
    """
    parameters = [parameter for parameter in parameters if parameter.grad is not None]
    norm = nn.utils.get_total_norm([parameter.grad for parameter in parameters if parameter.grad is not None])
    if isinstance(norm, DTensor):
        norm = norm.full_tensor()
    nn.utils.clip_grads_with_norm_(parameters, max_norm, norm)
    return norm


def _select_device(local_rank: int) -> torch.device:
    """Make this rank's GPU the current one and return it, or return the CPU if there is no GPU.

    Raises:
        UserError: If the machine has GPUs, but none for this local rank.
    """
    if torch_device("auto", "").type == "cpu":
        return torch.device("cpu")
    if local_rank >= torch.cuda.device_count():
        raise UserError(
            f"{socket.gethostname()} has {torch.cuda.device_count()} GPUs, so there is none for its local rank {local_rank}; "
            f"start one rank per GPU: {advise_ranks_per_node(torch.cuda.device_count())}"
        )
    torch.cuda.set_device(local_rank)
    return torch.device("cuda", local_rank)


def _init_process_group(device: torch.device, timeout_s: float) -> None:
    """Create the default process group from torchrun's environment variables, or for a single rank if there are none.

    Raises:
        UserError: If the ranks cannot meet within the timeout.
    """
    backend = "cpu:gloo,cuda:nccl" if device.type == "cuda" else "gloo"
    timeout = timedelta(seconds=timeout_s)
    num_ranks = int(os.environ["WORLD_SIZE"]) if "RANK" in os.environ else 1
    is_local = is_on_one_machine(num_ranks)
    if is_local:
        use_loopback_interface()
    if "RANK" not in os.environ:
        dist.init_process_group(backend, store=HashStore(), rank=0, world_size=1, timeout=timeout)
        return

    rank = int(os.environ["RANK"])
    host = LOOPBACK_ADDRESS if is_local else os.environ["MASTER_ADDR"]
    port = int(os.environ["MASTER_PORT"])
    # Rank 0 serves the rendezvous store, unless torchrun already serves one for its workers.
    is_store_server = rank == 0 and os.environ.get("TORCHELASTIC_USE_AGENT_STORE") != "True"
    try:
        # The store would listen on all interfaces, whatever the host, unless it is given a socket.
        listener = socket.create_server((host, port)).detach() if is_local and is_store_server else None

        # Open the store directly, because torch's own rendezvous cannot say which ranks are missing.
        store: Store = TCPStore(
            host, port, num_ranks, is_store_server, timeout, wait_for_workers=False, master_listen_fd=listener
        )
    except (RuntimeError, OSError) as error:
        if is_store_server:
            raise UserError(_describe_server_error(host, port, error)) from error
        raise UserError(
            f"rank {rank} found no other rank at {host}:{port} within {timeout_s:g} s: {error}; see the output of rank 0, "
            "and check MASTER_ADDR and MASTER_PORT"
        ) from error

    try:
        meeting = meet_ranks(store, rank, num_ranks, host, timeout_s)
        choose_gloo_interface(meeting.master_address)
        dist.init_process_group(backend, store=meeting.store, rank=rank, world_size=num_ranks, timeout=timeout)
    except RuntimeError as error:
        raise UserError(_describe_connection_error(rank, num_ranks, timeout_s, error)) from error


def lift_group_timeout(group: dist.ProcessGroup | None) -> None:
    """Leave it to the heartbeat watchdog to end a collective call that hangs. None stands for the default group.

    The timeouts of gloo and NCCL also count the time in which the ranks are suspended, so they would end a healthy run.
    """
    _set_group_timeout(group, _WATCHED_TIMEOUT)


def _set_group_timeout(group: dist.ProcessGroup | None, timeout: timedelta) -> None:
    """Set the timeout of a process group. None stands for the default group."""
    # Not every supported torch has the public function, and the private one may be dropped.
    set_timeout = getattr(dist, "set_timeout", None) or dist.distributed_c10d._set_pg_timeout  # noqa: SLF001
    set_timeout(timeout, group)


def _describe_server_error(host: str, port: int, error: Exception) -> str:
    """Return the error message for rank 0 when it cannot open the rendezvous port."""
    # torch gives the reason only as text.
    if "address already in use" in str(error).lower():
        return (
            f"port {port} is in use on {socket.gethostname()}, so the ranks cannot connect; stop the program that uses "
            "it, or set MASTER_PORT to a free port for all ranks (torchrun: --master-port)"
        )
    return (
        f"rank 0, on {socket.gethostname()}, cannot listen for the others at {host}:{port}: {error}; set MASTER_ADDR to "
        "this machine and MASTER_PORT to a free port"
    )


def _describe_connection_error(rank: int, num_ranks: int, timeout_s: float, error: Exception) -> str:
    """Return the error message for a rank that cannot communicate with the others."""
    return (
        f"rank {rank} of {num_ranks}, on {socket.gethostname()}, cannot reach the others within {timeout_s:g} s: {error}; "
        "check for a firewall between the nodes, and set NCCL_SOCKET_IFNAME and GLOO_SOCKET_IFNAME to the network to use"
    )


def _check_equal_weights(model: nn.Module, world: World) -> None:
    """Raise :class:`UserError` if a checksum of any parameter differs between the ranks. This is a collective call.

    Different initial weights would ruin the training, and neither DDP nor FSDP notices them here.
    """
    names = [name for name, _ in model.named_parameters()]
    checksums = torch.stack(
        [_compute_checksum(parameter.detach()).to(world.device) for parameter in model.parameters()]
    )
    min_checksums = checksums.clone()
    max_checksums = checksums.clone()
    dist.all_reduce(min_checksums, dist.ReduceOp.MIN)
    dist.all_reduce(max_checksums, dist.ReduceOp.MAX)
    differing_names = [
        name for name, is_same in zip(names, (min_checksums == max_checksums).tolist(), strict=True) if not is_same
    ]
    if differing_names:
        raise UserError(
            f"the ranks start from different weights ({differing_names[0]} and {len(differing_names) - 1} more); "
            "put the same model.init files on all nodes, or use a shared folder"
        )


def _compute_checksum(tensor: Tensor) -> Tensor:
    """Return a cheap checksum of a tensor: the int64 sum of its raw memory, read as integers."""
    flat = tensor.reshape(-1)
    is_aligned = flat.nbytes % 8 == 0 and flat.storage_offset() * flat.element_size() % 8 == 0
    # Summing 8 bytes at a time converts no element, and is 25 times as fast. That matters, because the model has 22 GB.
    return flat.view(torch.int64 if is_aligned else torch.uint8).sum(dtype=torch.int64)


def _load_parameter(parameter: nn.Parameter, device: torch.device, dtype: torch.dtype) -> None:
    """Replace a parameter's values with a copy on ``device`` in ``dtype``, which depends on no mapped file."""
    parameter.data = parameter.data.to(device, dtype, copy=True)


def _apply_ddp(model: nn.Module, world: World, dtype: torch.dtype, trained: Collection[str]) -> nn.Module:
    """Cast the frozen parameters that no stage has trained to ``dtype``, enable autocast, and wrap the model in DDP.

    In float32 there is no autocast, and a single rank gets no wrapper.
    """
    for name, parameter in model.named_parameters():
        is_ever_trained = parameter.requires_grad or parameter_name(name) in trained
        _load_parameter(parameter, world.device, torch.float32 if is_ever_trained else dtype)
    if dtype != torch.float32:
        # Norm layers whose parameters were cast above then run in `dtype`, even under autocast.
        exempt_norms_from_autocast(model, dtype)
        model.forward = torch.autocast(world.device.type, dtype)(model.forward)
    model.to(world.device)
    if world.world == 1:
        return model  # DDP would needlessly copy every gradient into its buckets, which go to no other rank.
    # Skip the initial broadcast. The weights are already equal, and sending the frozen ones would move gigabytes.
    ddp_model = DistributedDataParallel(model, init_sync=False, gradient_as_bucket_view=True)
    # This is set afterwards, because the constructor's argument has different names in different releases of torch.
    ddp_model.broadcast_buffers = False
    return ddp_model


def _apply_fsdp(
    model: nn.Module, blocks: list[nn.Module], replicas: int, world: World, dtype: torch.dtype
) -> nn.Module:
    """Shard each block and then the rest of the model with FSDP, within each of ``replicas`` equal groups of ranks."""
    check_replicas(replicas, world.world)
    if replicas == 1:
        mesh = init_device_mesh(world.device.type, (world.world,), mesh_dim_names=("shard",))
    else:
        shape = (replicas, world.world // replicas)
        mesh = init_device_mesh(world.device.type, shape, mesh_dim_names=("replicate", "shard"))
        for group in mesh.get_all_groups():  # These groups are new, and so have torch's default timeout of 30 minutes.
            lift_group_timeout(group)

    # Only the root casts its inputs. If the blocks did so too, the rotary position embedding would be rounded to bf16.
    block_precision = MixedPrecisionPolicy(param_dtype=dtype, reduce_dtype=torch.float32, cast_forward_inputs=False)
    for block in blocks:
        for parameter in block.parameters():
            _load_parameter(parameter, world.device, torch.float32)
        fully_shard(block, mesh=mesh, mp_policy=block_precision)
    fully_shard(model, mesh=mesh, mp_policy=MixedPrecisionPolicy(param_dtype=dtype, reduce_dtype=torch.float32))
    model.to(world.device)
    # The model's last operation folds tokens into a video, which is a view. That is harmless, because the loss does not
    # modify it.
    warnings.filterwarnings("ignore", message="FSDP2-wrapped module .* returned a view tensor")
    return model
