"""Re-export the descriptions of other trainers' data loaders for the former module ``faceloom.exports.loaders``.

Each is now defined in the module of its trainer.
"""

from faceloom.exports._targets.loader import ANY, AT_START, ON_ROW, Loader
from faceloom.exports._trainers.ai_toolkit import AI_TOOLKIT, AI_TOOLKIT_AUDIO
from faceloom.exports._trainers.diffsynth import DIFFSYNTH
from faceloom.exports._trainers.diffusion_pipe import DIFFUSION_PIPE, DIFFUSION_PIPE_AUDIO
from faceloom.exports._trainers.ltx2 import LTX2
from faceloom.exports._trainers.musubi import MUSUBI, MUSUBI_H3
from faceloom.exports._trainers.nemo import NEMO, NEMO_TRIPLETS
from faceloom.exports._trainers.videox_fun import VIDEOX, VIDEOX_CONTROLLED, VIDEOX_SPEECH

__all__ = [
    "AI_TOOLKIT",
    "AI_TOOLKIT_AUDIO",
    "ANY",
    "AT_START",
    "DIFFSYNTH",
    "DIFFUSION_PIPE",
    "DIFFUSION_PIPE_AUDIO",
    "LTX2",
    "MUSUBI",
    "MUSUBI_H3",
    "NEMO",
    "NEMO_TRIPLETS",
    "ON_ROW",
    "VIDEOX",
    "VIDEOX_CONTROLLED",
    "VIDEOX_SPEECH",
    "Loader",
]
