"""A process in which torch believes in eight GPUs."""

import ctypes
import platform
import tempfile
from contextlib import nullcontext
from pathlib import Path

import pytest
import torch
from torch._subclasses.fake_tensor import FakeTensorMode

from tests.training.processes import run_ranks

KNOWN = ("2.16.0",)
CUDA = torch.device("cuda", 0)

_HAS_PRIMARY_CONTEXT = 4
"""Its place among the virtual methods in ATen/detail/AcceleratorHooksInterface.h, where the destructor takes two."""
_ALIVE = []
"""What torch only points to."""


def on_fake_gpu(function, *arguments):
    """The result of ``function(*arguments)``. It runs in its own process, since the changes to torch cannot be undone."""
    if reason := _obstacle():
        pytest.skip(f"fake CUDA {reason}")
    with tempfile.TemporaryDirectory() as folder:
        return run_ranks(Path(folder), 1, _pretending, function, *arguments, timeout_s=1100)[0]


def attention(q, k, v, attn_mask=None, dropout_p=0.0, is_causal=False, *, scale=None, enable_gqa=False):
    """The kernel that an A800 is assumed to choose. Without a device, torch would take the plain formula."""
    aten, options = torch.ops.aten, {"dropout_p": dropout_p, "is_causal": is_causal, "scale": scale}
    assert all(each.stride(-1) == 1 for each in (q, k, v)), "no fused kernel would take this"
    if q.dtype == torch.float32 or attn_mask is not None:
        return aten._scaled_dot_product_efficient_attention(q, k, v, attn_mask, q.requires_grad, **options)[0]
    return aten._scaled_dot_product_flash_attention(q, k, v, **options)[0]


def _obstacle():
    if torch.__version__.partition("+")[0] not in KNOWN:
        return f"knows the private parts of torch {', '.join(KNOWN)}, not those of {torch.__version__}"
    if torch.version.cuda is None or platform.system() != "Linux":
        return "needs a CUDA build of torch for Linux"
    if torch.cuda.is_available():
        return "is for machines without a GPU; run python -m bench.gpu here"
    return None


class _Stream:
    """Stands for a stream and for an event."""

    stream_id = device_index = device_type = 0

    def __init__(self, *_, **__): ...

    def is_capturing(self):
        return False

    def __getattr__(self, _name):
        return lambda *_, **__: self


def _pretending(function, *arguments):
    answers = {"is_available": True, "is_initialized": True, "is_bf16_supported": True, "device_count": 8}
    answers |= {"current_device": 0, "current_stream": _Stream(), "is_current_stream_capturing": False}
    answers |= {"get_device_capability": (8, 0)}
    idle = ("set_device", "synchronize", "get_rng_state", "set_rng_state", "manual_seed_all", "empty_cache")
    for name, answer in (answers | dict.fromkeys(idle)).items():
        setattr(torch.cuda, name, lambda *_, answer=answer, **__: answer)
    torch.cuda.Stream = torch.cuda.Event = _Stream
    torch.cuda.stream = torch.cuda.device = lambda _: nullcontext()
    torch.accelerator.current_stream = lambda *_: _Stream()
    FakeTensorMode.avoid_device_init = True
    _claim_a_context()
    torch.autograd.set_multithreading_enabled(False)
    kernels = torch.library.Library("aten", "IMPL")
    for key in ("AutogradCUDA", "CUDA"):
        kernels.impl("scaled_dot_product_attention", attention, key)
    return function(*arguments)


def _claim_a_context():
    """Autograd asks the driver whether a context exists, so every backward pass would raise.

    CUDAHooks gets a copy of its table of virtual methods in which ``hasPrimaryContext`` says yes.
    """
    get_hooks = ctypes.CDLL(str(Path(torch.__file__).parent / "lib/libtorch_cpu.so"))._ZN2at6detail12getCUDAHooksEv
    get_hooks.restype = ctypes.POINTER(ctypes.c_void_p)
    hooks = get_hooks()
    # Two entries of 8 bytes precede the methods.
    table = (ctypes.c_void_p * 128).from_buffer_copy(ctypes.string_at(hooks[0] - 16, 8 * 128))
    yes = ctypes.CFUNCTYPE(ctypes.c_bool, ctypes.c_void_p, ctypes.c_int8)(lambda *_: True)
    table[2 + _HAS_PRIMARY_CONTEXT] = ctypes.cast(yes, ctypes.c_void_p)
    hooks[0] = ctypes.addressof(table) + 16
    _ALIVE.extend([table, yes])
