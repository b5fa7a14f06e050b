"""Convert the tensors of pretrained checkpoints to the names and shapes of our model, and back to the release's names.

The *base* is CogVideoX-5B-I2V. Our model takes face tokens in place of its text tokens, and the *face projector* maps
them to the size of the text embeddings.

================================== =========================================== ===========================================
ours                               the release's ``transformer/``              CogVideoX-5B-I2V's ``transformer/``
================================== =========================================== ===========================================
``face.{0,2}.{weight,bias}``       ``patch_embed.pose_proj.{0,2}.…``           none
``transformer.<name>``             ``<name>``                                  ``<name>``
its ``patch_embed.proj.weight``    the same, 48 channels                       32 channels: noise | reference
its ``patch_embed.pos_embedding``  the same, 729 + 17 550 positions            226 + 17 550 positions
================================== =========================================== ===========================================

Names are mapped one to one. Checkpoints with missing or additional tensors are refused.
"""

from collections.abc import Mapping
from typing import Any, Literal, get_args

import torch
from torch import Tensor

from faceloom.errors import UserError
from faceloom.shards.schema import FACE_TOKENS
from faceloom.training.config import FaceTokens
from faceloom.training.encoding.latents import CHANNELS

Kind = Literal["base", "release", "export"]
"""The kind of a checkpoint: CogVideoX-5B-I2V, the release of SkyReels-A1, or a folder written by
``faceloom export --layout diffusers``.
"""

INPUTS = 3 * CHANNELS
"""The number of input channels of the transformer: the noisy latents, the landmarks and the reference, in this order."""

_PROJECTOR_PREFIX = "patch_embed.pose_proj."
"""The prefix of the face projector's tensors in the release."""
_PATCH_EMBEDDING_KEY = "patch_embed.proj.weight"
_POSITION_EMBEDDING_KEY = "patch_embed.pos_embedding"


def kind_of(source: str, config: Mapping[str, Any], shapes: Mapping[str, tuple[int, ...]], projector: bool) -> Kind:
    """Recognise the kind of a checkpoint by the configuration and the tensor shapes of its transformer.

    Args:
        source: The checkpoint's name, for error messages.
        projector: Whether the checkpoint has a separate folder with a face projector.

    Raises:
        UserError: If it is any other model. The message gives the reason.
    """
    # This call only serves to reject CogVideoX 1.5.
    portrait_config(source, config)

    # The input channels tell the kinds apart. The base takes two sets of 16 latent channels, for the noise and the
    # reference, and the others a third for the landmarks. 0 stands for a missing tensor.
    channels = shapes.get(_PATCH_EMBEDDING_KEY, (0, 0))[1]
    if channels == 2 * CHANNELS:
        return "base"
    if channels == INPUTS and any(name.startswith(_PROJECTOR_PREFIX) for name in shapes):
        return "release"
    if channels == INPUTS and projector:
        return "export"
    reason = {
        0: f"has no tensor {_PATCH_EMBEDDING_KEY}",
        CHANNELS: "has no image input, because it is a text-to-video model",
        INPUTS: f"has no face projector: neither {_PROJECTOR_PREFIX}* among its tensors nor a folder face_projector/",
    }.get(channels, f"takes {channels} channels")
    raise UserError(
        f"model.init: the transformer of {source} {reason}; use CogVideoX-5B-I2V, the released SkyReels-A1 or an "
        "exported model"
    )


def portrait_config(source: str, config: Mapping[str, Any]) -> dict[str, Any]:
    """Derive the arguments of our transformer from the ``config.json`` of a CogVideoX 1.0 image-to-video transformer.

    The files of CogVideoX and of the release specify 226 tokens, but the release's code always uses 729. Models that
    are trained from scratch may have fewer (see :class:`faceloom.training.config.ScratchConfig`), and keep the number
    in their files.

    Args:
        source: The checkpoint's name, for error messages.

    Raises:
        UserError: If it is CogVideoX 1.5, whose patches span two frames and which takes a frame offset. SkyReels-A1 is
            built on 1.0.
    """
    for key, meaning in (("patch_size_t", "patches over time"), ("ofs_embed_dim", "an offset embedding")):
        if config.get(key) is not None:
            raise UserError(
                f"model.init: {source} is a CogVideoX 1.5 ({key} {config[key]}: {meaning}); SkyReels-A1 needs 1.0, such as "
                "THUDM/CogVideoX-5b-I2V"
            )
    arguments = {
        name: value
        for name, value in config.items()
        if not name.startswith("_") and name not in ("patch_size_t", "ofs_embed_dim")
    }

    # `FaceTokens` lists the allowed counts: 729, 81, 9 and 1. Any other, such as 226, is replaced with 729.
    num_tokens = arguments.get("max_text_seq_length")
    num_tokens = num_tokens if num_tokens in get_args(FaceTokens) else FACE_TOKENS
    return arguments | {"in_channels": INPUTS, "out_channels": CHANNELS, "max_text_seq_length": num_tokens}


def from_base(name: str, tensor: Tensor, config: Mapping[str, Any]) -> Tensor:
    """Adapt a tensor of CogVideoX-5B-I2V to our transformer. Only the patch and position embeddings change.

    The landmark channels are inserted between those of the noise and the reference, and start at zero. The position
    embeddings of the face tokens also start at zero. With any landmarks, and with as many text tokens in place of the
    face tokens, the output is then that of the base model. (The release's loader instead copies the reference's weights
    into the landmark channels.)

    Args:
        config: The ``config.json`` of the base model's transformer.

    Raises:
        ValueError: If the patch embedding has an unexpected number of input channels.
    """
    if name == _PATCH_EMBEDDING_KEY:
        noise, reference = torch.split(tensor, CHANNELS, dim=1)
        return torch.cat([noise, torch.zeros_like(noise), reference], dim=1)
    if name == _POSITION_EMBEDDING_KEY:
        patch_positions = tensor[:, config.get("max_text_seq_length", 226) :]
        return torch.cat([patch_positions.new_zeros(1, FACE_TOKENS, patch_positions.shape[2]), patch_positions], dim=1)
    return tensor


def from_release(name: str) -> str:
    """Return our model's name for a tensor in the release's ``transformer/``."""
    return (
        f"face.{name.removeprefix(_PROJECTOR_PREFIX)}" if name.startswith(_PROJECTOR_PREFIX) else f"transformer.{name}"
    )


def to_release(name: str) -> str:
    """Return the release's name for a tensor of our model. Raise ``ValueError`` if its ``transformer/`` has no place
    for it.
    """
    component, _, rest = name.partition(".")
    if component == "face":
        return f"{_PROJECTOR_PREFIX}{rest}"
    if component == "transformer" and not rest.startswith(_PROJECTOR_PREFIX):
        return rest
    raise ValueError(f"the release's transformer has no place for {name}")


def check_fit(source: str, found: Mapping[str, tuple[int, ...]], expected: Mapping[str, tuple[int, ...]]) -> None:
    """Raise :class:`UserError` unless a checkpoint has exactly the expected tensors. The message names one that differs.

    Args:
        source: The checkpoint's name, for the message.
        found: The shapes in the checkpoint, by tensor name.
        expected: The shapes that the model needs.
    """
    for problem, names in (
        ("is missing", expected.keys() - found.keys()),
        ("has the unknown tensor", found.keys() - expected.keys()),
        ("has the wrong shape for", {name for name in expected.keys() & found.keys() if found[name] != expected[name]}),
    ):
        if names:
            first_name = min(names)
            shape_note = (
                f": {found[first_name]}, not {expected[first_name]}"
                if first_name in found and first_name in expected
                else ""
            )
            count_note = f" (and {len(names) - 1} more)" if len(names) > 1 else ""
            raise UserError(
                f"the checkpoint {source} {problem} {first_name}{shape_note}{count_note}; "
                "download it again, or use another checkpoint"
            )
