"""Keeps the LiteRT models that Faceloom writes itself on disk. Writing one takes longer than loading it."""

import platform
from collections.abc import Callable, Iterable

import cv2
import numpy as np

from faceloom.landmarks.litert import Network, load
from faceloom.storage.location import AnyPath
from faceloom.weights._cache import cache_on_disk
from faceloom.weights.models import file_sha256


def load_generated_model(pack: Callable[[], bytes], files: Iterable[AnyPath], *options: object) -> Network:
    """Load the model that ``pack`` writes. It must depend only on ``options`` and on ``files``: its weights and its code."""
    libraries = platform.machine(), cv2.__version__, np.__version__  # they may round the weights differently
    return load(cache_on_disk(([*map(file_sha256, files)], options, libraries), pack))
