"""Type aliases for NumPy arrays."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

Flags = NDArray[np.bool_]
Ints = NDArray[np.int64]
Floats = NDArray[np.float64]
Floats32 = NDArray[np.float32]
AnyFloats = NDArray[np.floating[Any]]
Hashes = NDArray[np.uint64]
"""An array of 64-bit hashes, such as those of videos or samples."""
Frame = NDArray[np.uint8]
"""An RGB image, ``[H, W, 3]``."""
