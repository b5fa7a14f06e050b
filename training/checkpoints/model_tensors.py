"""Read a saved model tensor by tensor, under the same names in either folder layout.

The model is an export of a training run, or the release. The release's layout keeps the face projector among the
transformer's tensors, and the diffusers layout keeps it in ``face_projector/``.
"""

from collections.abc import Iterator
from pathlib import Path

from torch import Tensor

from faceloom.training.networks.convert import from_release
from faceloom.training.networks.pretrained import Weights


def iter_model_tensors(folder: Path) -> Iterator[tuple[str, Tensor]]:
    """Yield each tensor of the model in ``folder`` in float32, with its name in ``PortraitModel``.

    The landmark guider is the encoder of a VAE. That VAE's decoder is skipped, although it is stored in the same folder.

    Raises:
        UserError: If a file is missing or damaged.
    """
    projector_folder = folder / "face_projector"

    # `Weights` yields the tensors of a component's files. `from_release` maps a stored name to that in `PortraitModel`.
    for name, tensor in Weights(folder / "transformer"):
        yield from_release(name), tensor
    if projector_folder.is_dir():
        for name, tensor in Weights(projector_folder):
            yield f"face.{name}", tensor

    # The guider's folder is `guider/` in the diffusers layout, and `pose_guider/` in the release's.
    for name, tensor in Weights(folder / ("guider" if projector_folder.is_dir() else "pose_guider")):
        if not name.startswith("decoder."):
            yield f"guider.{name}", tensor
