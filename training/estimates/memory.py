"""GPU memory that training takes, item by item, computed from the model's structure alone."""

import weakref
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.overrides import TorchFunctionMode

_FP32 = 4


@dataclass(frozen=True)
class Activations:
    """Bytes of the forward pass that are kept for the backward pass."""

    kept: int
    """If everything is kept."""
    checkpointed: int
    """With activation checkpointing: the input of every block, and everything of the one block that is being recomputed."""


def transformer_activations(model: nn.Module, blocks: nn.ModuleList, forward: Callable[[], Tensor]) -> Activations:
    """What autograd keeps of ``forward()``, which calls ``model`` on the meta device. Parameters are not counted.

    The result depends on what is trained, because a frozen weight does not need its input. Attention is counted as its fused
    kernel works, which keeps queries, keys and values but no matrix of tokens by tokens. The true figure is higher
    where DDP trains norms, which autocast computes in float32.
    """
    saved = _Saved(model)
    by_block: list[int] = []
    inputs = 0

    def before(_block: nn.Module, _args: Any, named: dict[str, Any]) -> None:
        nonlocal inputs
        inputs += sum(_nbytes(named[name]) for name in ("hidden_states", "encoder_hidden_states"))
        by_block.append(-saved.nbytes)

    def after(_block: nn.Module, _args: Any, _output: Any) -> None:
        by_block[-1] += saved.nbytes

    hooks = [block.register_forward_pre_hook(before, with_kwargs=True) for block in blocks]
    hooks += [block.register_forward_hook(after) for block in blocks]
    try:
        kept = saved.count_saved_bytes(forward)
    finally:
        for hook in hooks:
            hook.remove()
    return Activations(kept, kept - sum(by_block) + inputs + max(by_block))


def encoder_activations(encoder: nn.Module, pixels: Tensor) -> int:
    """What autograd keeps of ``encoder(pixels)`` on the meta device. Parameters are not counted."""
    return _Saved(encoder).count_saved_bytes(lambda: encoder(pixels)[0])


def _measure_forward_peak(forward: Callable[[], Tensor]) -> int:
    """The most bytes that the tensors of ``forward()`` hold at one time, without gradients."""
    live = _Live()
    with torch.no_grad(), live:
        forward()
    return live.peak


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
    """Bytes of the weights and of everything that is kept for each of them, by item.

    ``trained`` are the parameters trained now, ``trained_before`` those trained in earlier stages. ``shards`` is None for
    DDP: parameters that were never trained are in ``dtype``, the others in float32. Otherwise it is the number of ranks that
    FSDP shards over. All parameters are then sharded in float32. Gathered in ``dtype`` are the parameters of the root, those
    of the current and the next block, and the gradients of one block.
    """
    sizes = {name: parameter.numel() for name, parameter in model.named_parameters()}
    learned = sum(sizes[name] for name in trained)
    if shards is None:
        full = {*trained, *trained_before}
        items = {"weights": sum(n * (_FP32 if name in full else dtype.itemsize) for name, n in sizes.items())}
    else:
        block = sum(parameter.numel() for parameter in blocks[0].parameters())
        root = sum(sizes.values()) - len(blocks) * block
        items = {
            "weights": _FP32 * sum(sizes.values()) // shards,
            "gathered weights": (root + 3 * block) * dtype.itemsize,
        }
    items["gradients"] = _FP32 * learned // (shards or 1)
    items["optimizer"] = 2 * _FP32 * learned // (shards or 1)
    if ema:
        ever = sum(sizes[name] for name in {*trained, *trained_before})
        items["moving average"] = _FP32 * ever // (shards or 1)
    return items


class _Saved:
    """Counts the bytes that autograd saves; memory that is saved twice counts once."""

    def __init__(self, module: nn.Module) -> None:
        # Kept alive, so that no other storage can get the same address.
        self._seen = {p.untyped_storage()._cdata: p.untyped_storage() for p in module.parameters()}
        self.nbytes = 0

    def count_saved_bytes(self, forward: Callable[[], Tensor]) -> int:
        with torch.autograd.graph.saved_tensors_hooks(self._pack, lambda tensor: tensor), _FusedAttention():
            # Everything that the graph saved lives as long as the graph does.
            output = forward()
        del output
        return self.nbytes

    def _pack(self, tensor: Tensor) -> Tensor:
        storage = tensor.untyped_storage()
        if storage._cdata not in self._seen:
            self._seen[storage._cdata] = storage
            self.nbytes += storage.nbytes()
        return tensor


class _Live(TorchFunctionMode):
    """Follows the memory of every result until it is freed."""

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
    """Keeps torch from splitting attention on the meta device, which would save a matrix of tokens by tokens per head."""

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if function is functional.scaled_dot_product_attention:
            return torch.ops.aten._scaled_dot_product_flash_attention(*args[:3])[0]
        return function(*args, **(kwargs or {}))


def _nbytes(tensor: Tensor) -> int:
    return tensor.numel() * tensor.element_size()
