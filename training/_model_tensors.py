"""Reads the release or an export tensor by tensor, under the same names in either layout."""

from collections.abc import Iterator
from pathlib import Path

from torch import Tensor

from faceloom.training.networks.convert import from_release
from faceloom.training.networks.pretrained import Weights


def iter_model_tensors(folder: Path) -> Iterator[tuple[str, Tensor]]:
    """Every tensor in float32, under its name in ``PortraitModel``. The decoder beside the guider is left out.

    Raises :class:`UserError` if a file is missing or damaged.
    """
    projector = folder / "face_projector"
    for name, tensor in Weights(folder / "transformer"):
        yield from_release(name), tensor
    if projector.is_dir():
        for name, tensor in Weights(projector):
            yield f"face.{name}", tensor
    for name, tensor in Weights(folder / ("guider" if projector.is_dir() else "pose_guider")):
        if not name.startswith("decoder."):
            yield f"guider.{name}", tensor
