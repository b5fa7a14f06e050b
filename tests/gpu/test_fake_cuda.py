"""The other tests here mean something only if fake CUDA notices what a GPU would."""

import re
from pathlib import Path

import pytest
import torch

from tests.gpu.fake_cuda import CUDA, fake_tensors, on_fake_gpu
from tests.gpu.fake_cuda.driver import KNOWN


def mistakes():
    with fake_tensors():
        x = torch.empty(2, 2, device=CUDA)
        for mistake in (lambda: x + torch.empty(2), lambda: x @ x.bfloat16(), x.numpy):
            with pytest.raises((RuntimeError, TypeError), match=r"device|float16|Float16|GPU"):
                mistake()


def test_mixed_devices_and_dtypes_are_noticed():
    on_fake_gpu(mistakes)


def products():
    with fake_tensors() as watch:
        x = torch.empty(100, 100).to(CUDA)
        for _ in range(3):
            (x @ x.T).cpu()
        torch.backends.cuda.matmul.allow_tf32 = True
        (x @ x)[0, 0].item()
        torch.empty(1).to(CUDA, non_blocking=True)
        torch.tensor([1.0, 2.0], device=CUDA)
        return watch.take()


def test_memory_operations_and_waits_are_counted():
    counts = on_fake_gpu(products)
    assert counts.peak == 2 * 4 * 100**2
    assert counts.flops == {torch.float32: 3 * 2 * 100**3, "tf32": 2 * 100**3}
    assert counts.waits == {"upload test_fake_cuda.py": 2, "download test_fake_cuda.py": 3, "read test_fake_cuda.py": 1}


def test_an_unknown_torch_is_skipped_with_the_reason(monkeypatch):
    monkeypatch.setattr(torch, "__version__", "3.0.0+cu140")
    with pytest.raises(pytest.skip.Exception, match=r"private parts of torch .* not those of 3\.0\.0"):
        on_fake_gpu(products)


def test_the_pinned_torch_is_known():
    """Otherwise an upgrade would switch these tests off, and nobody would notice."""
    pins = (Path(__file__).parents[2] / "constraints.txt").read_text()
    assert re.search(r"^torch==(\S+)", pins, re.MULTILINE)[1] in KNOWN
