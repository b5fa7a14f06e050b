"""Load RAFT's published weights into torchvision's modules, and adapt these modules to run faster on the processor."""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module, metadata
from pathlib import Path
from types import ModuleType
from typing import Any

from faceloom.errors import UserError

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
"""Patterns that turn princeton-vl/RAFT's parameter names into torchvision's, applied in order. Both model sizes use them.
"""

_DUPLICATE = re.compile(r"\.norm3\.")
"""Matches duplicate tensors. A residual block registers the norm of its shortcut twice, as ``norm3`` and
``downsample.1``.
"""

_COMPILER_MODULE = "torch._dynamo.utils"
"""The module of torch's compiler that torchvision imports."""
_DEFERRABLE = ("0.29.",)
"""The versions of torchvision that are known to import only ``is_compile_supported`` from torch's compiler."""


def torchvision_name(name: str) -> str | None:
    """Translate a parameter name of princeton-vl/RAFT to torchvision's, or return None for a stored duplicate.

    torchvision's own names are returned unchanged.
    """
    if _DUPLICATE.search(name):
        return None
    for pattern, replacement in _RENAMES:
        name = re.sub(pattern, replacement, name)
    return name


def load_raft(model: str, weights: Path) -> Any:
    """Build a torchvision RAFT in evaluation mode, and load a checkpoint of princeton-vl/RAFT or torchvision's port of
    it.

    Args:
        model: ``raft-small`` or ``raft-large``, optionally followed by ``-torchvision``.

    Raises:
        UserError: If any parameter does not match by name and shape. The message names the first one.
    """
    with _defer_compiler():
        from torchvision.models import optical_flow

    from faceloom.weights.state_dicts import load_state_dict

    architecture = model.removesuffix("-torchvision")
    builder = {"raft-small": optical_flow.raft_small, "raft-large": optical_flow.raft_large}[architecture]
    raft = builder(weights=None, progress=False).eval()
    checkpoint = load_state_dict(weights)
    state_dict = {
        new_name: value
        for old_name, value in checkpoint.items()
        if (new_name := torchvision_name(old_name)) is not None
    }
    expected_shapes = {name: tuple(value.shape) for name, value in raft.state_dict().items()}
    actual_shapes = {name: tuple(value.shape) for name, value in state_dict.items()}
    mismatches = sorted(dict(expected_shapes.items() ^ actual_shapes.items()))
    if mismatches:
        name = mismatches[0]
        raise UserError(
            f"{weights} is not the {model} checkpoint that flow.model asks for: {name} should be "
            f"{expected_shapes.get(name, 'absent')} and is {actual_shapes.get(name, 'absent')} "
            f"(and {len(mismatches) - 1} more)"
            f"; get the right file with: faceloom models fetch {model}"
        )
    raft.load_state_dict(state_dict)
    return raft


@contextmanager
def _defer_compiler() -> Iterator[None]:
    """Keep torchvision from importing torch's compiler until ``roi_align`` needs it, by installing a stub for the
    duration.

    Importing the compiler takes as long as importing torch.
    """
    import_module("torch")
    if _COMPILER_MODULE in sys.modules or not metadata.version("torchvision").startswith(_DEFERRABLE):
        yield
        return
    stub = sys.modules[_COMPILER_MODULE] = ModuleType(_COMPILER_MODULE)
    vars(stub)["is_compile_supported"] = lambda device: import_module(_COMPILER_MODULE).is_compile_supported(device)
    try:
        yield
    finally:
        del sys.modules[_COMPILER_MODULE]


def convolve_in_bfloat16(raft: Any) -> None:
    """Make the convolutions of ``raft`` compute in bfloat16.

    Everything between them stays in float32. Coordinates and correlations need more bits, and so does the state that is
    carried from one iteration to the next if a face hardly moves.
    """
    import torch

    for module in raft.modules():
        if isinstance(module, torch.nn.Conv2d):
            _wrap_in_bfloat16(module)


def optimise_raft_layers(raft: Any, bfloat16: bool) -> None:
    """Speed up ``raft`` in place, by using the channels-last layout throughout and folding batch norms into convolutions.

    Args:
        bfloat16: Run the feature and context encoders in bfloat16 from end to end. In the other parts, only the
            convolutions use bfloat16.
    """
    import torch
    from torch import nn

    for block in [module for module in raft.modules() if isinstance(module, nn.Sequential) and len(module) > 1]:
        convolution = block[0]
        norm = block[1]
        if isinstance(convolution, nn.Conv2d) and isinstance(norm, nn.BatchNorm2d):
            block[0] = nn.utils.fuse_conv_bn_eval(convolution, norm)
            block[1] = nn.Identity()
        elif isinstance(norm, nn.InstanceNorm2d):  # InstanceNorm2d would copy its input to channels first
            block[1] = nn.GroupNorm(norm.num_features, norm.num_features, norm.eps, affine=False)
    raft.to(memory_format=torch.channels_last)
    for name, child in raft.named_children() if bfloat16 else ():
        if name.endswith("_encoder"):
            _wrap_in_bfloat16(child)
        else:
            convolve_in_bfloat16(child)


def _wrap_in_bfloat16(module: Any) -> None:
    """Make ``module`` compute in bfloat16, but take and return float32."""
    module.bfloat16()
    module.register_forward_pre_hook(lambda _module, inputs: (inputs[0].bfloat16(),))
    module.register_forward_hook(lambda _module, _inputs, output: output.float())
