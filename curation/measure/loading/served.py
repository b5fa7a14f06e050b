"""Call a measure whose model is loaded in another process, such as a GPU worker.

The worker that decodes the video gets a proxy for the measure. The proxy first sends a window with its landmarks and
audio, but without frames. When the measure asks for frames that are missing, the call is aborted, and repeated with
those frames added.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import numpy as np

from faceloom.curation.audio.whisper import WhisperResult
from faceloom.curation.measure.loading.own import DeclaredMeasure, LoadedMeasure
from faceloom.curation.measure.transcript import Transcription
from faceloom.curation.measure.view import Window

RemoteMeasureCall = Callable[..., Any]
"""``ask(name, function, *arguments)`` runs ``function(loaded_measure, *arguments)`` in the process that has loaded the
measure ``name``, and returns the result.
"""
_MeasureResults = tuple[dict[str, float], dict[str, str]]
"""The statistics and the texts of a window, each by column name."""


def make_remote_measure(own: DeclaredMeasure, ask: RemoteMeasureCall) -> LoadedMeasure:
    """Return a proxy that gives the same results as a measure, but runs its model in another process.

    Args:
        own: The measure, which must have its code.
        ask: Calls a function in the process that has loaded the measure.
    """
    assert own.code is not None

    # This only unpickles the measure, and loads no model. ``prefix`` is what the names of all its result columns begin
    # with.
    measure = own.code.load_measure()
    prefix = own.declaration.column_name("")
    call_remote = partial(ask, own.declaration.name)
    if isinstance(measure, Transcription):
        # This measure transcribes whole shots and uses the stored analysis, so it stays here. Only Whisper runs remotely.
        # `make_tools` bundles the local speech detector with that remote call, and `using` attaches them to the measure.
        return LoadedMeasure(measure.using(measure.make_tools(partial(call_remote, _run_whisper))), prefix)
    return _RemoteMeasure(measure, prefix, there=call_remote)


@dataclass(frozen=True)
class _RemoteMeasure(LoadedMeasure):
    """A proxy that sends only the frames that the measure asks for, because all frames of a window take 50 MB or more."""

    there: Callable[..., Any] = field(kw_only=True)
    """``there(function, *arguments)`` runs ``function(loaded_measure, *arguments)`` in the process that has the model."""

    def compute_results(self, window: Window) -> _MeasureResults:
        """Run the measure remotely, and repeat the call with more frames until it has all that it needs."""
        sent_window = _SentWindow(window)
        while True:
            answer: _MeasureResults | list[int] = self.there(_run_measure, sent_window)
            if not isinstance(answer, list):
                return answer
            sent_window.pictures.update(zip(answer, window.frames_at(np.array(answer)), strict=True))


class _Lacking(BaseException):
    """Aborts a measure that asks for frames which were not sent. Its arguments are their indices in the window.

    It derives from ``BaseException``, so that a measure's ``except Exception`` does not catch it.
    """


class _SentWindow(Window):
    """A snapshot of a window that can be sent to another process, with only the frames that were requested so far.

    The base class's public methods get their data from :meth:`frames_at` and :meth:`landmarks_at`.

    The public methods return copies, because a measure may write to them, and the arrays that Ray delivers are read-only.

    Attributes:
        pictures: The cropped frames, by their index in the window.
    """

    def __init__(self, window: Window) -> None:
        self.fps = window.fps
        self.length = window.length

        # Copy the results of the measures that have already run. ``landmarks(None)`` returns the landmarks of every
        # frame.
        self.known_statistics = dict(window.known_statistics)
        self._points = window.landmarks(None)
        self._audio = window.audio()
        self.pictures: dict[int, np.ndarray] = {}

    def audio(self) -> np.ndarray | None:
        """Return a copy of the window's audio, or None if it has none."""
        return None if self._audio is None else self._audio.copy()

    def frames_at(self, at: np.ndarray) -> Iterable[np.ndarray]:
        """Return the frames at the indices ``at`` within the window, or raise :class:`_Lacking` if some were not sent."""
        if missing_positions := [position for position in at.tolist() if position not in self.pictures]:
            raise _Lacking(*missing_positions)
        return [self.pictures[position] for position in at.tolist()]

    def landmarks_at(self, at: np.ndarray) -> np.ndarray:
        """Return a copy of the landmarks at the indices ``at`` within the window."""
        return np.take(self._points, at, axis=0)


def _run_measure(loaded_measure: LoadedMeasure, window: _SentWindow) -> _MeasureResults | list[int]:
    """Run the measure in the remote process. Return its results, or a list of the indices of the frames that it still
    needs.
    """
    try:
        return loaded_measure.compute_results(window)
    except _Lacking as missing:
        return list(missing.args)


def _run_whisper(loaded_measure: LoadedMeasure, audio: np.ndarray, language: str | None) -> WhisperResult:
    """Transcribe ``audio`` in the remote process, with the Whisper model of the loaded ``transcript`` measure."""
    # The audio is copied, because Ray delivers it read-only.
    result: WhisperResult = loaded_measure.measure.loaded.whisper(audio.copy(), language)
    return result
