"""Loads RAFT's published weights into torchvision's modules, and fits these to the processor."""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module, metadata
from pathlib import Path
from types import ModuleType
from typing import Any

from faceloom.errors import UserError

# princeton-vl/RAFT's parameter names → torchvision's, applied top to bottom. Both sizes use the same names.
_RENAMES = (
    (r"^module\.", ""),  # the checkpoints were saved from DataParallel
    (r"^fnet\.", "feature_encoder."),
    (r"^cnet\.", "context_encoder."),
    (r"^(\w+_encoder)\.conv1\.", r"\1.convnormrelu.0."),
    (r"^(\w+_encoder)\.norm1\.", r"\1.convnormrelu.1."),
    (r"^(\w+_encoder)\.conv2\.", r"\1.conv."),
    (r"(\.layer\d\.\d)\.conv(\d)\.", r"\1.convnormrelu\2.0."),
    (r"(\.layer\d\.\d)\.norm(\d)\.", r"\1.convnormrelu\2.1."),
    (r"^update_block\.encoder\.convc(\d)\.", r"update_block.motion_encoder.convcorr\1.0."),
    (r"^update_block\.encoder\.convf(\d)\.", r"update_block.motion_encoder.convflow\1.0."),
    (r"^update_block\.encoder\.conv\.", "update_block.motion_encoder.conv.0."),
    (r"^update_block\.gru\.conv([zrq])(\d)\.", r"update_block.recurrent_block.convgru\2.conv\1."),
    (r"^update_block\.gru\.conv([zrq])\.", r"update_block.recurrent_block.convgru1.conv\1."),
    (r"^update_block\.mask\.0\.", "mask_predictor.convrelu.0."),
    (r"^update_block\.mask\.2\.", "mask_predictor.conv."),
)

# A residual block registers the norm of its shortcut twice, as norm3 and as downsample.1: the same tensors.
_DUPLICATE = re.compile(r"\.norm3\.")

_COMPILER = "torch._dynamo.utils"
_DEFERRABLE = ("0.29.",)
"""The versions of torchvision that are known to import only ``is_compile_supported`` from torch's compiler."""


def torchvision_name(name: str) -> str | None:
    """The name that a parameter of princeton-vl/RAFT has in torchvision's model; None for a stored duplicate.

    torchvision's own names stay as they are.
    """
    if _DUPLICATE.search(name):
        return None
    for pattern, replacement in _RENAMES:
        name = re.sub(pattern, replacement, name)
    return name


def load_raft(model: str, weights: Path) -> Any:
    """A torchvision RAFT in evaluation mode, with a checkpoint of princeton-vl/RAFT or torchvision's port of it.

    Every parameter must match by name and shape; otherwise :class:`UserError` names the first that does not.
    """
    with _defer_compiler():
        from torchvision.models import optical_flow

    from faceloom.weights._state_dicts import load_state_dict

    size = model.removesuffix("-torchvision")
    builder = {"raft-small": optical_flow.raft_small, "raft-large": optical_flow.raft_large}[size]
    raft = builder(weights=None, progress=False).eval()
    stored = load_state_dict(weights)
    renamed = {new: value for old, value in stored.items() if (new := torchvision_name(old)) is not None}
    wanted_shapes = {name: tuple(value.shape) for name, value in raft.state_dict().items()}
    found_shapes = {name: tuple(value.shape) for name, value in renamed.items()}
    wrong = sorted(dict(wanted_shapes.items() ^ found_shapes.items()))
    if wrong:
        name = wrong[0]
        raise UserError(
            f"{weights} is not the {model} checkpoint that flow.model asks for: {name} should be "
            f"{wanted_shapes.get(name, 'absent')} and is {found_shapes.get(name, 'absent')} (and {len(wrong) - 1} more)"
            f"; get the right file with: faceloom models fetch {model}"
        )
    raft.load_state_dict(renamed)
    return raft


@contextmanager
def _defer_compiler() -> Iterator[None]:
    """Let torchvision import torch's compiler only when ``roi_align`` needs it. That takes as long as importing torch."""
    import_module("torch")
    if _COMPILER in sys.modules or not metadata.version("torchvision").startswith(_DEFERRABLE):
        yield
        return
    stand_in = sys.modules[_COMPILER] = ModuleType(_COMPILER)
    vars(stand_in)["is_compile_supported"] = lambda device: import_module(_COMPILER).is_compile_supported(device)
    try:
        yield
    finally:
        del sys.modules[_COMPILER]


def _convolve_in_bfloat16(raft: Any) -> None:
    """Let the convolutions of ``raft`` compute in bfloat16.

    What is between them stays in float32: places and correlations need more bits, and so does the state that is carried from
    one iteration to the next if a face hardly moves.
    """
    import torch

    for module in raft.modules():
        if isinstance(module, torch.nn.Conv2d):
            _in_bfloat16(module)


def _optimise_raft_layers(raft: Any, bfloat16: bool) -> None:
    """Make ``raft`` compute the same in less time: with channels last throughout, and with its batch norms folded away.

    With ``bfloat16``, each encoder stays in that format from end to end; the rest is as in :func:`_convolve_in_bfloat16`.
    """
    import torch
    from torch import nn

    for block in [module for module in raft.modules() if isinstance(module, nn.Sequential) and len(module) > 1]:
        convolution = block[0]
        norm = block[1]
        if isinstance(convolution, nn.Conv2d) and isinstance(norm, nn.BatchNorm2d):
            block[0], block[1] = nn.utils.fuse_conv_bn_eval(convolution, norm), nn.Identity()
        elif isinstance(norm, nn.InstanceNorm2d):  # it would copy its input to channels first
            block[1] = nn.GroupNorm(norm.num_features, norm.num_features, norm.eps, affine=False)
    raft.to(memory_format=torch.channels_last)
    for name, part in raft.named_children() if bfloat16 else ():
        if name.endswith("_encoder"):
            _in_bfloat16(part)
        else:
            _convolve_in_bfloat16(part)


def _in_bfloat16(module: Any) -> None:
    """Let ``module`` compute in bfloat16, but take and return float32."""
    module.bfloat16()
    module.register_forward_pre_hook(lambda _module, given: (given[0].bfloat16(),))
    module.register_forward_hook(lambda _module, _given, result: result.float())
