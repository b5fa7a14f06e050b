"""MediaPipe's networks with a memory, for tests that track the same clip again and again under other settings.

The networks have no state, which the tests of ``tests/landmarks`` check without this.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from unittest.mock import patch

import numpy as np
from ai_edge_litert.interpreter import Interpreter

_MOST = 3000  # answers of one network, which take up to 260 kB each
_ANSWERS: dict[bytes, dict[bytes, dict[int, np.ndarray]]] = {}


class _Remembering(Interpreter):
    def __init__(self, **options) -> None:
        super().__init__(**options)
        self._outputs = [tensor["index"] for tensor in self.get_output_details()]
        self._answers = _ANSWERS.setdefault(sha256(options["model_content"]).digest(), {})

    def set_tensor(self, index: int, values: np.ndarray) -> None:
        super().set_tensor(index, values)
        self._question = sha256(np.ascontiguousarray(values)).digest()

    def invoke(self) -> None:
        if (answer := self._answers.pop(self._question, None)) is None:
            super().invoke()
            answer = {index: Interpreter.get_tensor(self, index) for index in self._outputs}
        self._answer = self._answers[self._question] = answer
        if len(self._answers) > _MOST:
            self._answers.pop(next(iter(self._answers)), None)

    def get_tensor(self, index: int) -> np.ndarray:
        return self._answer[index].copy()


@contextmanager
def remembering() -> Iterator[None]:
    """Networks that are loaded within this block share their answers with all others that were."""
    with patch("faceloom.landmarks.litert.Interpreter", _Remembering):
        yield
