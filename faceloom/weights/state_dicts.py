"""Read a state dict that ``torch.save`` or safetensors wrote, without running code from the file.

RAFT, MTCNN and SyncNet are published in the legacy format from before PyTorch 1.6. PyTorch 2.16 reads that format only
if the file is allowed to run arbitrary code, so this module parses it itself. Such a file starts with five pickles: a
magic number, a version, the writer's system information, the state dict, and the keys of the storages. Each storage
then follows as its number of elements and their little-endian bytes.
"""

import io
import pickle
from collections import OrderedDict
from pathlib import Path
from typing import Any, cast

import torch
from safetensors import SafetensorError
from safetensors.torch import load_file

_LEGACY_MAGIC = pickle.dumps(0x1950A86A20F9469CFC6C, protocol=2)
"""The first pickle of a file in the legacy format."""
_STORAGE_DTYPES = {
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
    """Load the tensors in a file onto the CPU. Like ``torch.load``, this raises various kinds of error for an invalid
    file.
    """
    if Path(file).suffix == ".safetensors":
        Path(file).open("rb").close()  # safetensors would report a file that may not be read as missing.
        try:
            return load_file(file)
        except SafetensorError as error:
            raise ValueError(str(error)) from None
    with open(file, "rb") as stream:  # noqa: PTH123 - callers may give a string
        if stream.read(len(_LEGACY_MAGIC)) == _LEGACY_MAGIC:
            tensors = _read_legacy_format(stream.read())
        else:
            tensors = torch.load(file, map_location="cpu", weights_only=True)
    return cast("dict[str, torch.Tensor]", tensors)


def _read_legacy_format(data: bytes) -> Any:
    """Parse a state dict in the legacy format from the bytes that follow the magic number."""
    stream = io.BytesIO(data)
    storages = dict[str, torch.Tensor]()
    _, _, tensors, keys = (_TensorUnpickler(stream, storages, len(data)).load() for _ in range(4))
    if sorted(keys) != sorted(storages):
        raise pickle.UnpicklingError("the values of some tensors are missing")

    # The tensors are views of storages that are still zero, so fill those in place.
    for key in keys:
        storage = storages[key]
        num_elements = int.from_bytes(stream.read(8), "little")
        if num_elements != len(storage) or stream.readinto(storage.view(torch.uint8).numpy().data) != storage.nbytes:
            raise pickle.UnpicklingError("the file is damaged or truncated")
    return tensors


class _TensorUnpickler(pickle.Unpickler):
    """An unpickler that refuses all classes and functions except those needed for dictionaries of tensors.

    Args:
        storages: Receives a zeroed flat tensor for each storage key. The unpickled tensors are views of these.
        max_bytes: The limit on the total size of the storages, so that a damaged file cannot exhaust the memory.
    """

    def __init__(self, stream: io.BytesIO, storages: dict[str, torch.Tensor], max_bytes: int) -> None:
        super().__init__(stream, encoding="utf-8")
        self._storages = storages
        self._remaining_bytes = max_bytes

    def find_class(self, module: str, name: str) -> Any:
        """Return a safe substitute for a global that a state dict needs. Raises ``UnpicklingError`` for any other global."""
        match module, name:
            case "collections", "OrderedDict":
                return OrderedDict
            case "torch._utils", "_rebuild_tensor" | "_rebuild_tensor_v2":
                return lambda storage, offset, size, stride, *_: storage.as_strided(
                    size, stride, storage.storage_offset() + offset
                )
            case "torch._utils", "_rebuild_parameter":
                return lambda tensor, *_: tensor
            case "torch" | "torch.cuda", _ if name in _STORAGE_DTYPES:
                return _STORAGE_DTYPES[name]
        raise pickle.UnpicklingError(
            f"it refers to {module}.{name}, which weights do not need and which could run code"
        )

    def persistent_load(self, saved: Any) -> torch.Tensor:
        """Return the flat tensor for a reference to a storage, and allocate it on first use."""
        # A reference is ("storage", type, key, device, number of elements, view). :meth:`find_class` has already
        # replaced the type by a dtype. ``view`` is None, or (key, offset, size) for a part of the storage.
        match saved:
            case "storage", torch.dtype() as dtype, str(key), _, int(count), view:
                if key not in self._storages:
                    self._remaining_bytes -= count * dtype.itemsize
                    if self._remaining_bytes < 0:
                        raise pickle.UnpicklingError("the file is damaged or truncated")
                    self._storages[key] = torch.zeros(count, dtype=dtype, device="cpu")
                return self._storages[key][view[1] if view else 0 :]
        raise pickle.UnpicklingError("it contains objects other than tensors")
