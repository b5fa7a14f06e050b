"""What `faceloom models fetch` brings, for the tests that need real faces; they are skipped where it was not fetched."""

from pathlib import Path

import av
import numpy as np
import pytest

from faceloom.errors import UserError
from faceloom.weights.models import model_path
from tests.videos import to_arrays


def model(name: str) -> Path:
    """The file of ``name``. Skips the test where it is not there."""
    try:
        return model_path(name, "this test")
    except UserError as error:
        pytest.skip(str(error))


def frames(name: str) -> np.ndarray:
    """All of the video ``name``, ``[T, H, W, 3]`` RGB. Skips the test where it is not there."""
    with av.open(str(model(name))) as container:
        return np.stack(to_arrays(container.decode(video=0)))
