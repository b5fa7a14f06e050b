"""The requirements of the video models that several trainers support: frame rate, sizes, lengths and audio.

Each is a ``Target`` that has a generic loader. A trainer's module replaces the loader, and adds its own arguments and
configuration files.

A model accepts ``step * n + remainder`` frames (4n + 1 by default) from ``min_frames`` on, and is usually trained on
``typical_frames``. Width and height must be multiples of ``multiple``. ``track`` is the sample rate and channel count
of the video's audio, and ``speech`` names the style in which prompts quote speech. ``takes_samples=False`` makes the
first size preset the default, instead of the dataset's own 720×480.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from faceloom.exports.targets.contents import README
from faceloom.exports.targets.loader import ANY
from faceloom.exports.targets.sizes import MULTIPLE_OF_32_SIZES
from faceloom.exports.targets.target import VIDEO_CAPTION_COLUMNS, Target

WAN = Target(ANY, fps=16, folder="videos", columns=VIDEO_CAPTION_COLUMNS, takes_samples=False, min_frames=5)
"""The requirements of Wan."""
_MULTIPLE_OF_32_BASE = replace(WAN, fps=24, sizes=MULTIPLE_OF_32_SIZES, multiple=32)
"""What LTX-2 and MiniMax-H3 have in common."""
LTX2 = replace(_MULTIPLE_OF_32_BASE, step=8, min_frames=9, typical_frames=121, track=(48_000, 2), speech="ltx2")
"""The requirements of LTX-2."""
H3 = replace(_MULTIPLE_OF_32_BASE, step=17, remainder=5, typical_frames=124, track=(32_000, 2), speech="h3")
"""The requirements of MiniMax-H3."""
_NAME_PREFIXES = {WAN.speech: ("wan",), LTX2.speech: ("ltx",), H3.speech: ("h3", "minimax")}
"""The prefixes of the names that users may type for a model. The key is ``Target.speech``, which differs between these
models.
"""

WAN_LORA_GB = 0.31
"""The size of a 16-bit Wan LoRA of rank 32. It covers 40 blocks, each with eight layers of 5120 × 5120 and two of 5120
× 13824.
"""
LTX2_LORA_GB = 0.43
"""The size of a 16-bit LTX-2 LoRA of rank 32.

It covers the six attention modules in each of 48 blocks, which are 4096 wide for video and 2048 for audio.
"""

BOTH_EXPERTS_NOTE = (
    "Wan 2.2 has two expert models, one for high noise and one for low noise. Generating a video needs both, so you "
    "train a LoRA for each."
)


def is_target_model_name(name: str, target: Target) -> bool:
    """Return whether a name that the user typed, such as ``Wan2.2``, refers to the target's model."""
    # `one_folder` marks the generic targets, which have no model, and `face_crop` the lip-sync trainers, which have
    # their own. Both would otherwise count as Wan, whose `speech` is None too.
    is_video_model = not (target.one_folder or target.face_crop)
    return is_video_model and name.strip().lower().startswith(_NAME_PREFIXES.get(target.speech, ()))


def advise_on_fun_control(target: Target, out: Path) -> Iterator[str]:
    """If the export has control videos, yield a note that they need Wan's Fun-Control weights. The usual weights ignore
    them.
    """
    if "control" in target.parts:
        yield f"control videos need Wan's Fun-Control model; see {out / README} for the commands"
