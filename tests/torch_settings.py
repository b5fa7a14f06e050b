"""Read torch's numerical settings, and change them as a user's training script might."""

from collections.abc import Iterator
from contextlib import contextmanager

import torch


def read_settings() -> list[object]:
    """Return every setting that a caller can read, with ``cudnn.allow_tf32`` last. One that torch refuses is None."""
    backends = torch.backends
    settings: list[object] = [torch.get_default_dtype(), torch.is_autocast_enabled("cpu"), backends.mkldnn.enabled]
    settings += [backends.cudnn.enabled, backends.cudnn.benchmark, backends.cudnn.deterministic]
    nodes = (backends, backends.cudnn, backends.cudnn.conv, backends.cudnn.rnn, backends.cuda.matmul)
    settings += [node.fp32_precision for node in (*nodes, backends.mkldnn.conv, backends.mkldnn.matmul)]
    for read in (
        lambda: backends.cuda.matmul.allow_tf32,
        torch.get_float32_matmul_precision,
        lambda: backends.cudnn.allow_tf32,
    ):
        try:
            settings.append(read())
        except RuntimeError:
            settings.append(None)
    return settings


@contextmanager
def use_unusual_settings(dtype: torch.dtype) -> Iterator[None]:
    """Run the ``with`` block under autocast, with TF32 as transformers sets it, and with another default dtype."""
    torch.set_default_dtype(dtype)
    try:
        with torch.backends.flags(fp32_precision="tf32"), torch.autocast("cpu"):
            yield
    finally:
        torch.set_default_dtype(torch.float32)
