"""Fake tensors that behave enough like real ones for the product's code to run unchanged."""

from contextlib import contextmanager
from unittest import mock

import numpy as np
import torch
from torch._subclasses.fake_tensor import FakeTensor, FakeTensorMode

from tests.gpu.fake_cuda.watch import Watch

_DATA = torch._C.TensorBase.data


@contextmanager
def fake_tensors():
    """All tensors that are made inside are fake. Yields their :class:`Watch`."""
    watch, resize = Watch(), torch.UntypedStorage.resize_

    def resized(storage, nbytes):  # how FSDP frees gathered weights
        resize(storage, nbytes)
        watch.track(storage)

    with (
        mock.patch.object(FakeTensor, "data", property(_DATA.__get__, _set_data), create=True),
        mock.patch.object(torch.nn.Module, "_apply", _apply),
        FakeTensorMode(allow_non_fake_inputs=True),
        watch,
        mock.patch.object(torch.UntypedStorage, "resize_", resized),
        mock.patch.object(FakeTensor, "numpy", _numpy, create=True),
        mock.patch.object(FakeTensor, "tolist", lambda t: np.full(t.shape, t.reshape(-1)[0].item()).tolist()),
    ):
        yield watch


def on_meta(make, *arguments, **named):
    """The network that ``make`` returns, without weights. Call this outside :func:`fake_tensors`."""
    with torch.device("meta"):
        return make(*arguments, **named).eval()


def loaded(module):
    """``module`` from the meta device, as if it had been loaded into host memory. Call this inside :func:`fake_tensors`."""
    for part in module.modules():
        for table in (part._parameters, part._buffers):
            for name, old in table.items():
                if old is not None:
                    new = torch.empty(old.shape, dtype=old.dtype)
                    table[name] = torch.nn.Parameter(new, old.requires_grad) if table is part._parameters else new
    return module


def _set_data(tensor, value):
    _DATA.__set__(tensor, value)
    tensor.fake_device = value.fake_device


def _apply(module, change, recurse=True):
    """``Module.to`` as it treats real tensors. It would swap fake ones, which fails."""
    for part in module.modules():
        for parameter in part._parameters.values():
            if isinstance(parameter, FakeTensor):
                parameter.data = change(parameter.detach())
        part._buffers.update({name: change(each) for name, each in part._buffers.items() if each is not None})
    return module


def _numpy(tensor):
    if tensor.is_cuda:
        raise TypeError("numpy() of a tensor on the GPU")
    return np.zeros(tensor.shape, str(tensor.dtype).removeprefix("torch."))
