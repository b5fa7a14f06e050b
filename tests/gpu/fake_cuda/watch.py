"""Counts what operations on fake tensors would ask of a GPU."""

import sys
import weakref
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import torch
from torch._subclasses.fake_tensor import FakeTensor
from torch.distributed.tensor import DTensor
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves
from torch.utils.flop_counter import flop_registry

from tests.gpu.fake_cuda.driver import attention

GIB = 2**30
aten = torch.ops.aten

_COLLECTIVES = ("all_gather", "all_reduce", "reduce_scatter", "broadcast", "all_to_all", "barrier")
_NOT_CALLERS = (str(Path(torch.__file__).parent) + "/", str(Path(__file__).parent))


@dataclass
class Counts:
    peak: int
    """The most bytes that tensors held on the GPU at one time."""
    flops: Counter = field(default_factory=Counter)
    """Operations of products, by dtype. ``"tf32"`` stands for float32 where tensor cores are allowed."""
    kernels: Counter = field(default_factory=Counter)
    """Calls on the GPU, by the name of the operator."""
    waits: Counter = field(default_factory=Counter)
    """Where the host would wait, such as ``"read stage.py"``. The other kinds are ``upload`` and ``download``."""
    collectives: Counter = field(default_factory=Counter)
    """Calls, by kind."""
    sent: Counter = field(default_factory=Counter)
    """Bytes of the largest tensor of each of those calls, by kind."""
    sampled: int = 0
    """The largest batch that cuDNN's grid sampler got."""


class Watch(TorchDispatchMode):
    """Counts, and checks the operands of products, which fake tensors alone do not. Every number that is read is 1."""

    def __init__(self):
        super().__init__()
        self._storages, self._live = {}, 0
        self._counts = Counts(0)

    def take(self):
        """The counts since the last call."""
        counts, self._counts = self._counts, Counts(self._live)
        return counts

    def track(self, storage):
        """Count a storage that may be new or resized, until it is freed."""
        key = storage._cdata
        if key not in self._storages:
            weakref.finalize(storage, self._free, key)
        self._live += storage.nbytes() - self._storages.get(key, 0)
        self._storages[key] = storage.nbytes()
        self._counts.peak = max(self._counts.peak, self._live)

    def _free(self, key):
        self._live -= self._storages.pop(key)

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        kwargs, op = kwargs or {}, func._overloadpacket
        if DTensor in types:
            return NotImplemented  # comes back with the shards
        if op is torch.ops.prim.device and isinstance(args[0], FakeTensor):  # most calls, so it pays to answer here
            return args[0].fake_device
        if func.namespace == "prim":
            return func(*args, **kwargs)
        if func._can_decompose():  # in inference mode, conv2d and the like arrive whole
            with self:
                return (attention if op is aten.scaled_dot_product_attention else func.decompose)(*args, **kwargs)
        if op is aten.cudnn_grid_sampler:  # has no fake kernel
            self._counts.sampled = max(self._counts.sampled, len(args[0]))
            func, args = aten.grid_sampler_2d.default, (*args, 0, 0, True)
        if op is aten._local_scalar_dense and isinstance(args[0], FakeTensor):
            if _on_gpu(args[0]):
                self._wait("read")
            if args[0].constant is None:
                return 1.0 if args[0].is_floating_point() else True if args[0].dtype == torch.bool else 1
        out = func(*args, **kwargs)
        if not func.is_view:
            self._count(func, args, kwargs, out)
        return out

    def _count(self, func, args, kwargs, out):
        counts, op = self._counts, func._overloadpacket
        given, made = _tensors((args, kwargs)), _tensors(out)
        places = set(map(_on_gpu, given + made))
        if True not in places:
            return
        counts.kernels[op.__name__] += 1
        for each in filter(_on_gpu, made):
            self.track(each.untyped_storage())
        if "c10d" in func.namespace:
            for kind in _COLLECTIVES:
                if kind.replace("_", "") in op.__name__.replace("_", ""):
                    counts.collectives[kind] += 1
                    counts.sent[kind] += max(each.nbytes for each in given)
        elif op in (aten._to_copy, aten.copy_):
            if len(places) > 1 and not (kwargs.get("non_blocking") or args[2:] == (True,)):
                self._wait("upload" if _on_gpu(out) else "download")
        elif op in flop_registry:
            operands = {(each.dtype, each.device.type) for each in given[:3]}
            if len(operands) > 1:
                raise RuntimeError(f"{func} gets {operands}")
            counts.flops[_precision(op, given[0].dtype)] += flop_registry[op](*args, **kwargs, out_val=out)

    def _wait(self, kind):
        frame = sys._getframe()
        while frame.f_code.co_filename.startswith(_NOT_CALLERS):
            frame = frame.f_back
        self._counts.waits[f"{kind} {Path(frame.f_code.co_filename).name}"] += 1


def _tensors(tree):
    return [each for each in tree_leaves(tree) if isinstance(each, torch.Tensor)]


def _on_gpu(tensor):
    return isinstance(tensor, FakeTensor) and tensor.fake_device.type == "cuda"


def _precision(op, dtype):
    backend = torch.backends.cudnn.conv if "conv" in op.__name__ else torch.backends.cuda.matmul
    return "tf32" if dtype == torch.float32 and backend.fp32_precision == "tf32" else dtype
