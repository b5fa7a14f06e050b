"""The models that several trainers train. A trainer adds its loader and its files to one."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from faceloom.exports._targets.contents import README
from faceloom.exports._targets.loader import ANY
from faceloom.exports._targets.sizes import MULTIPLE_OF_32_SIZES
from faceloom.exports._targets.target import VIDEO_CAPTION_COLUMNS, Target

WAN = Target(ANY, fps=16, folder="videos", columns=VIDEO_CAPTION_COLUMNS, takes_samples=False, fewest=5)
_BY_32 = replace(WAN, fps=24, sizes=MULTIPLE_OF_32_SIZES, multiple=32)
LTX2 = replace(_BY_32, step=8, fewest=9, usual=121, track=(48_000, 2), speech="ltx2")
H3 = replace(_BY_32, step=17, remainder=5, usual=124, track=(32_000, 2), speech="h3")
_NAMES = {WAN.speech: ("wan",), LTX2.speech: ("ltx",), H3.speech: ("h3", "minimax")}
"""How users' names for a model begin, by the way in which it quotes speech."""

WAN_LORA_GB = 0.31
"""Rank 32 in 16 bits: 40 blocks, each with eight layers of 5120 × 5120 and two of 5120 × 13824."""
LTX2_LORA_GB = 0.43
"""The same for the six attentions in each of 48 blocks, which are 4096 wide for video and 2048 for audio."""

BOTH_EXPERTS_NOTE = "Wan 2.2 has two experts, for high and for low noise. Every video needs both, so each gets a LoRA."


def is_target_model_name(given: str, target: Target) -> bool:
    """Whether a text such as ``Wan2.2`` names the model of ``target``."""
    return not target.together and given.strip().lower().startswith(_NAMES.get(target.speech, ()))


def advise_on_fun_control(target: Target, out: Path) -> Iterator[str]:
    """Wan's usual weights would ignore control videos."""
    if "control" in target.parts:
        yield f"control videos need Wan's Fun-Control; {out / README} has its commands"
