"""Runs CUDA code without a GPU, on tensors that have a shape, a dtype and a device, but no values.

    def encoding():  # a function of a module, because another process runs it
        network = on_meta(Network)
        with fake_tensors() as watch:
            loaded(network).cuda()(torch.empty(1, 3, 480, 720).cuda())
            return watch.take()

    assert on_fake_gpu(encoding).peak < 2 * GIB

Operands on different devices raise, and so do products of different dtypes. All this leans on private parts of torch.
For a new version, check ``driver.py`` against its headers, add it to ``KNOWN`` there, and run ``tests/gpu``.
"""

from tests.gpu.fake_cuda.driver import CUDA, on_fake_gpu
from tests.gpu.fake_cuda.tensors import fake_tensors, loaded, on_meta
from tests.gpu.fake_cuda.watch import GIB

__all__ = ["CUDA", "GIB", "fake_tensors", "loaded", "on_fake_gpu", "on_meta"]
