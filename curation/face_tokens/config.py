"""Settings for face tokens, the embedding that carries a person's identity."""

from typing import Literal

from faceloom.config import Section
from faceloom.host.gpu.device import Device

PAPER_MODEL = "google/siglip-so400m-patch14-384"


class FaceConfig(Section):
    """Which face tokens a sample holds. The aligned face itself is always stored, so tokens can be computed later."""

    encoder: Literal["patches", "siglip", "none"] = "siglip"
    """The encoder of the face tokens. ``siglip`` computes the tokens that SkyReels-A1 is trained on, ``patches`` stores
    raw pixels without running a model, and ``none`` stores no tokens."""
    siglip_model: str = PAPER_MODEL
    """The SigLIP model: a folder, or an id on the Hugging Face Hub, which every node downloads on first use."""
    device: Device = "auto"
    """The device that computes the face tokens. ``auto`` uses a GPU if torch finds one."""
    per: Literal["sample", "shot"] = "sample"
    """Whether face tokens are computed per ``sample`` or per ``shot``. With ``shot``, all samples of one person in one
    shot share the tokens of the first, so the encoder runs only once for them. A build without GPUs chooses this for
    SigLIP. `faceloom add` always computes them per sample."""
