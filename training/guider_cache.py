"""Cache the output of a frozen landmark guider, which is the same in every epoch and every validation."""

import hashlib
from collections.abc import Callable

import torch
from torch import Tensor

MAX_CACHE_BYTES = 2**31
"""The bytes of host memory that the cache may use on each rank."""

_SLAB_BYTES = 2**26
"""The size of one allocation, which many samples share. Pinned memory is allocated in powers of two, so a separate
tensor for each sample would waste nearly half of it.
"""

_CacheKey = tuple[object, ...]
"""The batch's shape and gradient mode, the sample's index in the batch, and the hash of its drawings."""


class GuiderCache:
    """A caching replacement for a model's ``landmark_latents`` method, with bit-identical results.

    It runs inside the model's forward pass, so FSDP makes the same collective calls whatever a rank has cached.
    Drawings are identified by a hash of their pixels. A sample id would not distinguish a sample whose frames were
    reordered, or a rebuild of it in a second dataset. A full cache evicts nothing, because an epoch would push out
    each sample before it is needed again.

    Args:
        encode: The model's original ``landmark_latents``.
        device: The device on which the model runs.
    """

    def __init__(self, encode: Callable[[Tensor], Tensor], device: torch.device) -> None:
        self._encode = encode
        self._device = device
        self.clear()

    def clear(self) -> None:
        """Empty the cache. Call this when the guider's weights may have changed."""
        self._latents: dict[_CacheKey, Tensor] = {}
        self._free_slots: list[Tensor] = []
        self._allocated_bytes = 0

    def __call__(self, renders: Tensor) -> Tensor:
        """Return the latents ``[B, F, 16, h, w]`` of the landmark drawings, uint8 ``[B, 4F−3, H, W, 3]``.

        Pass the drawings on the CPU, where they are hashed. Drawings on a GPU make this call wait for the GPU.
        """
        # Rounding may depend on the size of a batch and on a sample's index in it. Both are therefore part of the key,
        # and the whole batch is encoded if any of its samples is missing.
        call_key = (renders.shape, torch.is_grad_enabled())
        keys = [
            (call_key, index, hashlib.sha256(drawings.contiguous().numpy().data).digest())
            for index, drawings in enumerate(renders.cpu())
        ]
        if all(key in self._latents for key in keys):
            return torch.stack([self._latents[key].to(self._device, non_blocking=True) for key in keys])

        latents = self._encode(renders.to(self._device, non_blocking=True))
        for key, sample_latents in zip(keys, latents, strict=True):
            if key not in self._latents:
                self._store_latents(key, sample_latents)
        return latents

    def _store_latents(self, key: _CacheKey, clip_latents: Tensor) -> None:
        """Copy one sample's latents to host memory, or do nothing if the cache is full."""
        if not self._free_slots and self._allocated_bytes + _SLAB_BYTES <= MAX_CACHE_BYTES:
            shape = (_SLAB_BYTES // clip_latents.nbytes, *clip_latents.shape)
            self._free_slots = list(torch.empty(shape, dtype=clip_latents.dtype, pin_memory=clip_latents.is_cuda))
            self._allocated_bytes += _SLAB_BYTES
        if self._free_slots:
            # The copy is asynchronous, so the host must not read the stored tensor. Copying it back to the GPU is safe,
            # because that runs later on the same stream.
            self._latents[key] = self._free_slots.pop().copy_(clip_latents, non_blocking=True)
