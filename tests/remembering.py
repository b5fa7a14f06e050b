"""Networks with a memory, for tests that analyse the same clip again and again under other settings.

The processes of pytest and the forks of ``fork_server.py`` share it for one run. Fresh interpreters compute everything, so
the tests of killed runs compare remembered answers with new ones. The networks have no state, which the tests in
``tests/landmarks`` check without this.
"""

import os
import pickle
import tempfile
import threading
from functools import wraps
from pathlib import Path

import numpy as np
from xxhash import xxh3_128

from faceloom.curation.character.dlib_resnet import DlibResnet
from faceloom.curation.character.silhouettes import SilhouetteFinder
from faceloom.curation.networks.dino import Dino
from faceloom.curation.overlays.text_networks import LineFinder
from faceloom.landmarks.mediapipe.face_networks import FaceMesh
from faceloom.landmarks.mediapipe.hand_networks import HandFinder
from faceloom.landmarks.mediapipe.litert import Detector

_METHODS = {
    Detector: "detect",
    FaceMesh: "fit",
    HandFinder: "_fit",
    SilhouetteFinder: "_mask",
    LineFinder: "__call__",
    DlibResnet: "__call__",
    Dino: "extract_patch_features",
}
"""Each depends only on its arguments and its constructor's."""
enabled = True


def install() -> None:
    """Networks that are loaded from now on keep their answers in the temporary folder of the run."""
    folder = Path(tempfile.gettempdir()) / "answers"
    folder.mkdir(exist_ok=True)
    _load_on_demand(Dino, "extract_patch_features")
    for kind, name in _METHODS.items():
        _remember(kind, name, folder)


def _load_on_demand(kind: type, name: str) -> None:
    """For a network that is slow to load. A worker that finds all its answers never needs it."""
    construct, compute = kind.__init__, getattr(kind, name)

    @wraps(construct)
    def postpone(self, *given, **named):
        self._arguments = given, named

    @wraps(compute)
    def load_and_compute(self, *given, **named):
        if self._arguments:
            construct(self, *self._arguments[0], **self._arguments[1])
            self._arguments = None
        return compute(self, *given, **named)

    kind.__init__ = postpone
    setattr(kind, name, load_and_compute)


def _remember(kind: type, name: str, folder: Path) -> None:
    construct, compute = kind.__init__, getattr(kind, name)

    @wraps(construct)
    def identify(self, *given, **named):
        construct(self, *given, **named)
        self._identity = _hash(kind.__name__, *given, named)

    @wraps(compute)
    def recall(self, *given, **named):
        if not enabled:
            return compute(self, *given, **named)
        path = folder / _hash(self._identity, *given, named)
        if path.exists():
            return pickle.loads(path.read_bytes())  # noqa: S301 - written below
        answer = compute(self, *given, **named)
        partial = folder / f"{os.getpid()}-{threading.get_ident()}"
        partial.write_bytes(pickle.dumps(answer))
        partial.replace(path)
        return answer

    kind.__init__ = identify
    setattr(kind, name, recall)


def _hash(*values) -> str:
    digest = xxh3_128()
    for value in values:
        if hasattr(value, "__dataclass_fields__"):  # equal arrays may be pickled differently
            digest.update(_hash(*vars(value).values()).encode())
        elif isinstance(value, np.ndarray):
            digest.update(f"{value.dtype.str}{value.shape}".encode())
            digest.update(np.ascontiguousarray(value))
        else:
            digest.update(pickle.dumps(value))
    return digest.hexdigest()
