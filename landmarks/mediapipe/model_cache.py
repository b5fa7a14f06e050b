"""Cache the LiteRT models that Faceloom generates itself on disk, because generating one takes longer than loading it."""

import platform
from collections.abc import Callable, Iterable

import cv2
import numpy as np

from faceloom.landmarks.mediapipe.litert import Network, load
from faceloom.storage.location import AnyPath
from faceloom.weights.cache import cache_on_disk
from faceloom.weights.models import file_sha256


def load_generated_model(pack: Callable[[], bytes], files: Iterable[AnyPath], *options: object) -> Network:
    """Load a generated LiteRT model from the disk cache, and generate it first if it is not there.

    Args:
        pack: Returns the model as a ``.tflite`` file. Its result must depend only on ``files`` and ``options``.
        files: The files with the model's weights and with the code that generates it. Their hashes are part of the
            cache key.
        *options: Further values on which the model depends. Their ``repr`` is part of the cache key.
    """
    environment = platform.machine(), cv2.__version__, np.__version__  # These may round the weights differently.
    return load(cache_on_disk(([*map(file_sha256, files)], options, environment), pack))
