"""Estimate the GPU memory of training, item by item, from the model's structure alone.

Activations are measured by running the model on torch's meta device, where tensors have sizes but no data.
"""

import weakref
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.overrides import TorchFunctionMode

_FP32_BYTES = 4


@dataclass(frozen=True)
class Activations:
    """The bytes that the forward pass keeps for the backward pass."""

    kept: int
    """The bytes without activation checkpointing."""
    checkpointed: int
    """The bytes with activation checkpointing, where the blocks keep only their inputs, except for the one being
    recomputed.
    """


def transformer_activations(model: nn.Module, blocks: nn.ModuleList, forward: Callable[[], Tensor]) -> Activations:
    """Measure the activations that autograd keeps in a forward pass, not counting parameters.

    The result depends on what is trained, because a frozen weight does not need its input. Attention is counted as its
    fused kernel works, which keeps queries, keys and values but no matrix of tokens by tokens. The true figure is
    higher where DDP trains norms, which autocast computes in float32.

    Args:
        blocks: The model's transformer blocks, which are the units of activation checkpointing.
        forward: Calls ``model`` on the meta device.
    """
    counter = _SavedTensorCounter(model)
    bytes_per_block: list[int] = []
    input_bytes = 0

    def before_block(_block: nn.Module, _args: Any, kwargs: dict[str, Any]) -> None:
        nonlocal input_bytes
        input_bytes += sum(_count_bytes(kwargs[name]) for name in ("hidden_states", "encoder_hidden_states"))

        # Store the negated count, so that adding the count after the block leaves what the block has saved.
        bytes_per_block.append(-counter.nbytes)

    def after_block(_block: nn.Module, _args: Any, _output: Any) -> None:
        bytes_per_block[-1] += counter.nbytes

    hooks = [block.register_forward_pre_hook(before_block, with_kwargs=True) for block in blocks]
    hooks += [block.register_forward_hook(after_block) for block in blocks]
    try:
        total_bytes = counter.count_saved_bytes(forward)
    finally:
        for hook in hooks:
            hook.remove()

    # With checkpointing, each block keeps only its inputs, and the largest block is held in full while it is
    # recomputed.
    return Activations(total_bytes, total_bytes - sum(bytes_per_block) + input_bytes + max(bytes_per_block))


def trace_like_compiled(blocks: nn.ModuleList) -> None:
    """Make blocks on the meta device keep the activations that they would keep under ``torch.compile``.

    This backend has the compiler's own decompositions and its choice of what to recompute, but generates no code.
    """
    torch.compiler.reset()  # Only eight graphs of a function are compiled, including those of earlier stages.
    for block in blocks:
        # Compile only `forward`, so that the hooks which count the bytes are not traced.
        block.forward = torch.compile(block.forward, backend="aot_eager_decomp_partition", dynamic=False)


def encoder_activations(encoder: nn.Module, pixels: Tensor) -> int:
    """Return the bytes that autograd keeps of ``encoder(pixels)`` on the meta device, not counting parameters."""
    return _SavedTensorCounter(encoder).count_saved_bytes(lambda: encoder(pixels)[0])


def measure_forward_peak(forward: Callable[[], Tensor]) -> int:
    """Return the peak bytes of the tensors that ``forward()`` computes, when it runs without gradients."""
    tracker = _PeakMemoryTracker()
    with torch.no_grad(), tracker:
        forward()
    return tracker.peak


def states(
    model: nn.Module,
    blocks: nn.ModuleList,
    trained: Collection[str],
    trained_before: Collection[str],
    dtype: torch.dtype,
    shards: int | None,
    *,
    ema: bool,
) -> dict[str, int]:
    """Return the bytes per GPU of the weights, gradients, optimizer state and moving average, by item.

    With DDP, parameters that were never trained are in ``dtype``, and the others in float32. With FSDP, all parameters
    are sharded in float32. In addition, FSDP gathers in ``dtype`` the parameters outside the blocks, those of the
    current and the next block, and the gradients of one block.

    Args:
        blocks: The model's transformer blocks.
        trained: The names of the parameters that are trained now.
        trained_before: The names of the parameters that earlier stages of the run trained.
        shards: The number of ranks over which FSDP shards, or None for DDP.
        ema: Whether the run keeps a moving average of the trained parameters.
    """
    sizes = {name: parameter.numel() for name, parameter in model.named_parameters()}
    num_trained = sum(sizes[name] for name in trained)
    if shards is None:
        fp32_names = {*trained, *trained_before}
        items = {
            "weights": sum(
                size * (_FP32_BYTES if name in fp32_names else dtype.itemsize) for name, size in sizes.items()
            )
        }
    else:
        block_size = sum(parameter.numel() for parameter in blocks[0].parameters())
        root_size = sum(sizes.values()) - len(blocks) * block_size
        items = {
            "weights": _FP32_BYTES * sum(sizes.values()) // shards,
            "gathered weights": (root_size + 3 * block_size) * dtype.itemsize,
        }
    items["gradients"] = _FP32_BYTES * num_trained // (shards or 1)

    # AdamW keeps two moments for each trained parameter.
    items["optimizer"] = 2 * _FP32_BYTES * num_trained // (shards or 1)
    if ema:
        num_ever_trained = sum(sizes[name] for name in {*trained, *trained_before})
        items["moving average"] = _FP32_BYTES * num_ever_trained // (shards or 1)
    return items


class _SavedTensorCounter:
    """A counter of the bytes that autograd saves. A storage counts only once, and the module's parameters do not count."""

    def __init__(self, module: nn.Module) -> None:
        # Keep the storages alive, so that no other storage can get the same address.
        self._seen = {p.untyped_storage()._cdata: p.untyped_storage() for p in module.parameters()}
        self.nbytes = 0

    def count_saved_bytes(self, forward: Callable[[], Tensor]) -> int:
        """Run ``forward()`` with fused attention, and return the bytes that autograd has saved so far."""
        with torch.autograd.graph.saved_tensors_hooks(self._pack, lambda tensor: tensor), _FusedAttention():
            # Everything that the graph saved lives as long as the graph does.
            output = forward()
        del output
        return self.nbytes

    def _pack(self, tensor: Tensor) -> Tensor:
        """Count the storage of a saved tensor if it is new, and return the tensor. This is autograd's pack hook."""
        storage = tensor.untyped_storage()
        if storage._cdata not in self._seen:
            self._seen[storage._cdata] = storage
            self.nbytes += storage.nbytes()
        return tensor


class _PeakMemoryTracker(TorchFunctionMode):
    """A torch function mode that tracks each resulting tensor until it is freed, and records the peak of their bytes."""

    def __init__(self) -> None:
        self._sizes: weakref.WeakKeyDictionary[torch.UntypedStorage, int] = weakref.WeakKeyDictionary()
        self.peak = 0

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = function(*args, **(kwargs or {}))
        if isinstance(result, Tensor):
            storage = result.untyped_storage()
            self._sizes[storage] = storage.nbytes()
            self.peak = max(self.peak, sum(self._sizes.values()))
        return result


class _FusedAttention(TorchFunctionMode):
    """A torch function mode that forces fused attention.

    On the meta device, torch would otherwise decompose attention, and save a matrix of tokens by tokens per head.
    """

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if function is functional.scaled_dot_product_attention:
            return torch.ops.aten._scaled_dot_product_flash_attention(*args[:3])[0]
        return function(*args, **(kwargs or {}))


def _count_bytes(tensor: Tensor) -> int:
    """Return the size of a tensor's elements in bytes."""
    return tensor.numel() * tensor.element_size()
