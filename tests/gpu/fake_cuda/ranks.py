"""Rank 0 of a group whose other ranks do not exist."""

from contextlib import contextmanager
from unittest import mock

import torch
import torch.distributed as dist
from torch.distributed.device_mesh import init_device_mesh
from torch.utils._python_dispatch import _disable_current_modes

from faceloom.training.distributed import parallel
from tests.gpu.fake_cuda.driver import CUDA


@contextmanager
def fake_ranks(count):
    """Yields the ``World``. Enter this before ``fake_tensors``."""
    # Importing these registers the backend and its kernels, which the process of the other tests must not get.
    from torch.distributed._tools import fake_collectives  # noqa: F401
    from torch.testing._internal.distributed.fake_pg import FakeStore

    dist.init_process_group("fake", store=FakeStore(), rank=0, world_size=count)
    with mock.patch.multiple(
        parallel,
        init_device_mesh=_real_mesh,
        DistributedDataParallel=_Replicated,
        _check_equal_weights=lambda *_: None,  # needs values
        _set_group_timeout=lambda *_: None,
    ):
        yield parallel.World(0, count, 0, CUDA)
    dist.destroy_process_group()


def _real_mesh(*given, **named):
    with _disable_current_modes():
        return init_device_mesh(*given, **named)


class _Replicated(torch.nn.Module):
    """In place of DDP, whose reducer needs a driver. It holds one bucket for all gradients, and sends it when DDP would."""

    def __init__(self, module, **_):
        super().__init__()
        self.module = module
        self.bucket = torch.cat([each.detach().flatten() for each in module.parameters() if each.requires_grad])
        self.syncing = True

    def no_sync(self):
        return mock.patch.object(self, "syncing", False)

    def forward(self, *given, **named):
        if self.syncing and torch.is_grad_enabled():
            dist.all_reduce(self.bucket)
        return self.module(*given, **named)
