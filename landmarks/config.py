"""Settings for face landmarks: the model, and the library that runs it."""

from typing import Literal

from faceloom.config import Section

Runtime = Literal["litert", "mediapipe"]
"""What runs the face models: LiteRT directly, or Google's ``mediapipe`` package."""
TILE_OVERLAP = 0.34
"""The fraction of a tile's side that it shares with its neighbour."""
BackendName = Literal["mediapipe", "smirk"]


class LandmarksConfig(Section):
    """How the motion of a face is recorded and drawn (SkyReels-A1 §3.2)."""

    backend: BackendName = "mediapipe"
    """The landmark model: ``mediapipe``, or ``smirk``, which also stores SMIRK's FLAME parameters in each sample.
    The released SkyReels-A1 weights were trained on SMIRK's landmarks. You must supply SMIRK's files; see
    `faceloom models list`."""
    runtime: Runtime = "litert"
    """The library that runs MediaPipe's landmark models. ``mediapipe`` is Google's package, which you must install, and
    which sends usage metrics to Google. ``litert`` is faster, and its results agree with that package to a thousandth of
    the distance between the eyes."""
