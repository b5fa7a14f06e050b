"""Reads a state dict that ``torch.save`` or safetensors wrote, without running code from the file.

RAFT, MTCNN and SyncNet are published in the format from before PyTorch 1.6. PyTorch 2.16 reads that only if the file may run
any code, so it is read here. It has five pickles: a magic number, a version, the writer's system, the state dict, and the
keys of the storages. Then each storage follows, as its number of elements and their little-endian bytes.
"""

import io
import pickle
from collections import OrderedDict
from pathlib import Path
from typing import Any

import torch
from safetensors import SafetensorError
from safetensors.torch import load_file

_OLD_START = pickle.dumps(0x1950A86A20F9469CFC6C, protocol=2)
_DTYPES = {
    "DoubleStorage": torch.float64,
    "FloatStorage": torch.float32,
    "HalfStorage": torch.float16,
    "BFloat16Storage": torch.bfloat16,
    "LongStorage": torch.int64,
    "IntStorage": torch.int32,
    "ShortStorage": torch.int16,
    "CharStorage": torch.int8,
    "ByteStorage": torch.uint8,
    "BoolStorage": torch.bool,
}


def load_state_dict(file: Path) -> dict[str, torch.Tensor]:
    """The tensors in ``file``, on the CPU. For another kind of file, it raises many kinds of error, like ``torch.load``."""
    tensors: dict[str, torch.Tensor]
    if Path(file).suffix == ".safetensors":
        try:
            return load_file(file)
        except SafetensorError as error:
            raise ValueError(str(error)) from None
    with open(file, "rb") as stream:  # noqa: PTH123 - callers may give a string
        if stream.read(len(_OLD_START)) == _OLD_START:
            tensors = _read_old_format(stream.read())
        else:
            tensors = torch.load(file, map_location="cpu", weights_only=True)
    return tensors


def _read_old_format(data: bytes) -> Any:
    stream = io.BytesIO(data)
    storages = dict[str, torch.Tensor]()
    _, _, tensors, keys = (_Unpickler(stream, storages, len(data)).load() for _ in range(4))
    if sorted(keys) != sorted(storages):
        raise pickle.UnpicklingError("the values of some tensors are missing")
    for key in keys:
        storage = storages[key]
        count = int.from_bytes(stream.read(8), "little")
        if count != len(storage) or stream.readinto(storage.view(torch.uint8).numpy().data) != storage.nbytes:
            raise pickle.UnpicklingError("the file is damaged or cut short")
    return tensors


class _Unpickler(pickle.Unpickler):
    """Makes only dictionaries and tensors. Tensors are views of ``storages``, which have at most ``room`` bytes together."""

    def __init__(self, stream: io.BytesIO, storages: dict[str, torch.Tensor], room: int) -> None:
        super().__init__(stream, encoding="utf-8")
        self._storages = storages
        self._room = room

    def find_class(self, module: str, name: str) -> Any:
        match module, name:
            case "collections", "OrderedDict":
                return OrderedDict
            case "torch._utils", "_rebuild_tensor" | "_rebuild_tensor_v2":
                return lambda flat, at, size, stride, *_: flat.as_strided(size, stride, flat.storage_offset() + at)
            case "torch._utils", "_rebuild_parameter":
                return lambda tensor, *_: tensor
            case "torch" | "torch.cuda", _ if name in _DTYPES:
                return _DTYPES[name]
        raise pickle.UnpicklingError(
            f"it refers to {module}.{name}, which weights do not need and which could run code"
        )

    def persistent_load(self, saved: Any) -> torch.Tensor:
        match saved:
            case "storage", torch.dtype() as dtype, str(key), _, int(count), view:
                if key not in self._storages:
                    self._room -= count * dtype.itemsize
                    if self._room < 0:
                        raise pickle.UnpicklingError("the file is damaged or cut short")
                    self._storages[key] = torch.zeros(count, dtype=dtype, device="cpu")
                return self._storages[key][view[1] if view else 0 :]
        raise pickle.UnpicklingError("it holds more than tensors")
