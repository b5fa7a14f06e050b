"""A measure whose network is loaded in another process: its stand-in in the face worker, and what travels between them."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import numpy as np

from faceloom.curation._audio.whisper import WhisperResult
from faceloom.curation.measure._loading.own import DeclaredMeasure, LoadedMeasure
from faceloom.curation.measure._transcript import Transcription
from faceloom.curation.measure.view import Window

RemoteMeasureCall = Callable[..., Any]
"""``ask(name, function, *arguments)`` returns ``function(ready, *arguments)`` from where the measure ``name`` is ready."""
_Results = tuple[dict[str, float], dict[str, str]]


def make_remote_measure(own: DeclaredMeasure, ask: RemoteMeasureCall) -> LoadedMeasure:
    """``own`` without its network. It gives the same results."""
    assert own.code is not None
    measure = own.code.load_measure()
    prefix = own.declaration.column_name("")
    there = partial(ask, own.declaration.name)
    if isinstance(measure, Transcription):  # it hears whole shots, through the stored analysis
        return LoadedMeasure(measure.using(measure._make_tools(partial(there, _hear))), prefix)
    return _Remote(measure, prefix, there=there)


@dataclass(frozen=True)
class _Remote(LoadedMeasure):
    """Sends only the frames that the measure asks for, because all of a window's take 50 MB or more."""

    there: Callable[..., Any] = field(kw_only=True)

    def compute_results(self, window: Window) -> _Results:
        sent = _SentWindow(window)
        while True:
            answer: _Results | list[int] = self.there(_measure, sent)
            if not isinstance(answer, list):
                return answer
            sent.pictures.update(zip(answer, window._frames(np.array(answer)), strict=True))


class _Lacking(BaseException):
    """Has the positions of frames that were not sent. A measure's ``except Exception`` must not catch it."""


class _SentWindow(Window):
    """Gives copies, because a measure may write to them, and the arrays that Ray delivers are read-only."""

    def __init__(self, window: Window) -> None:
        self.fps = window.fps
        self.length = window.length
        self._statistics = dict(window._statistics)
        self._points = window.landmarks(None)
        self._audio = window.audio()
        self.pictures: dict[int, np.ndarray] = {}

    def audio(self) -> np.ndarray | None:
        return None if self._audio is None else self._audio.copy()

    def _frames(self, at: np.ndarray) -> Iterable[np.ndarray]:
        if lacking := [position for position in at.tolist() if position not in self.pictures]:
            raise _Lacking(*lacking)
        return [self.pictures[position] for position in at.tolist()]

    def _landmarks(self, at: np.ndarray) -> np.ndarray:
        return np.take(self._points, at, axis=0)


def _measure(ready: LoadedMeasure, window: _SentWindow) -> _Results | list[int]:
    try:
        return ready.compute_results(window)
    except _Lacking as lacking:
        return list(lacking.args)


def _hear(ready: LoadedMeasure, audio: np.ndarray, language: str | None) -> WhisperResult:
    heard: WhisperResult = ready.measure.loaded.whisper(audio.copy(), language)
    return heard
