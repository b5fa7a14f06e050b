"""Applies the measures to the windows of one followed face."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import cache
from typing import Protocol

import numpy as np

from faceloom.curation._audio.roles import SPEAKER_MEASURE, describe_other_voice
from faceloom.curation._clock import StepClock
from faceloom.curation._select.candidates import Candidate, FollowedClip, longer_candidates
from faceloom.curation._select.clip_lengths import compute_export_duration_s
from faceloom.curation._select.measures import StoredMeasure, UnmeasuredSpan
from faceloom.curation._select.probing import CropProber
from faceloom.curation._select.sync import get_audio_delay_ms
from faceloom.curation._select.views import ShotViews, VoiceSourceResolver
from faceloom.curation.config import CurationConfig, _list_packaged_measures
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure

_FIRST, _COSTLY = {"picture"}, {"company", "cover"}
"""The measure whose rules come first, and the measures that are not worth their time once a window is lost."""


class WindowMeasure(Protocol):
    """A measure as a judge calls it: :class:`Ready`, or :class:`StoredMeasure`."""

    @property
    def name(self) -> str:
        """The measure's name."""

    @property
    def has_limits(self) -> bool:
        """Whether it could reject a window."""

    def __call__(self, window: SourceWindow) -> dict[str, float]:
        """Its statistics, by ledger column."""

    def find_word_spans(self, shot: Shot) -> np.ndarray | None:
        """When the words of ``shot`` begin and end, ``[N, 2]``; None if it does not know."""


class WindowJudge:
    """Judges windows of ``clip``, which has these ``statistics``. ``others`` show the other people in the picture."""

    def __init__(
        self,
        clip: FollowedClip,
        probed: Probe,
        reader: FrameReader,
        statistics: Mapping[str, float],
        measures: Sequence[WindowMeasure],
        config: CurationConfig,
        clock: StepClock,
        *,
        all_statistics: bool = False,
        others: Iterable[Shot] = (),
        hear: VoiceSourceResolver | None = None,
        on_taken: Callable[[Candidate], None] = lambda _: None,
        prober: CropProber | None = None,
    ) -> None:
        self.on_taken = on_taken
        """Is told of a window as soon as it is taken, while its frames are still in memory."""
        self.clip = clip
        self.statistics = statistics
        self.config = config
        self._shots = ShotViews(clip, probed, config.character.max_gap, hear)
        self._reader = reader
        self.clock = clock
        self._prober = prober
        defers = config.analysis.defer_others
        costly = {*_COSTLY, SPEAKER_MEASURE} if defers else _COSTLY
        first, self._costly = (_list_packaged_measures(config) & names for names in (_FIRST, costly))
        self._measures = sorted(measures, key=lambda measure: measure.name not in first)
        self._all_statistics = all_statistics
        self._others = cache(lambda: others if defers and isinstance(others, Sequence) else list(others))
        self._notes: dict[tuple[int, int], tuple[list[float] | None, dict[str, str]]] = {}

    @property
    def unmeasured_spans(self) -> list[UnmeasuredSpan]:
        """Where a measure was only guessed so far."""
        checks = (each for each in (*self._measures, self._prober) if isinstance(each, StoredMeasure | CropProber))
        return [each for check in checks for each in check.unseen]

    def find_failed_rule(self, window: Candidate) -> Rejected | None:
        """The first rule that ``window`` breaks, as far as it is measured."""
        return first_failure({**self.statistics, **window.statistics}, self.config)

    def export_duration_s(self, window: Candidate) -> float:
        """The seconds of the clip that is exported from ``window``; 0 if that is not known."""
        if len(self.config.export.frames) < 2:
            return self.config.export.seconds
        span_s = self.clip.sampling._span_s(window.start, window.stop, self.statistics["source_fps"])
        return compute_export_duration_s(window.stop - window.start, span_s, self.config)

    def run_measures(self, window: Candidate) -> dict[str, float]:
        """The statistics of the window that take long."""
        with self.clock.step("sound") if self.config.voice.find else nullcontext():
            config = self.config
            view = self._shots.get_source_window(window, self._reader)
        view.clip_s, view.longer_s, view.others = self.export_duration_s(window), config.window.longer_s, self._others()
        late: dict[str, float] = {}
        if config.voice.find and config.sound.required:
            late["no_audio"] = float(not view.shot.probed.has_audio)
        if gain_db := view.shot._hearing.gain_db:
            late["audio_gain_db"] = gain_db
        for measure in self._measures:
            is_wanted = self._all_statistics or (measure.has_limits and measure.name not in self._costly)
            if not is_wanted and first_failure(late, config):
                continue
            with self.clock.step(measure.name):
                late |= measure(view)
            view.audio_moved_s = get_audio_delay_ms(replace(window, statistics=late), config) / 1000
        self._notes[window.start, window.stop] = view.text_boxes, view.texts
        return late

    def attach_annotations(self, window: Candidate) -> Candidate:
        """A window that was measured, with what the measures found besides numbers."""
        text_boxes, texts = self._notes[window.start, window.stop]
        return replace(
            window, text_boxes=text_boxes, texts=texts, _hearing=self._shots.locate_window(window)[0]._hearing
        )

    def measure_and_reframe(self, window: Candidate) -> Candidate:
        """``window`` with all that the measures find. If it passes, the probe checks its crop, and may move it."""
        window = self._add_measures(window)
        if self._prober is None or self.find_failed_rule(window):
            return window
        with self.clock.step("overlays"):
            moved = self._prober.reframe(window)
        return moved if moved is window or self.find_failed_rule(moved) else self._add_measures(moved)

    def _add_measures(self, window: Candidate) -> Candidate:
        return self.attach_annotations(replace(window, statistics=window.statistics | self.run_measures(window)))

    def accept_if_passing(self, window: Candidate) -> Candidate | None:
        """``window``, complete, if it breaks no rule."""
        if (
            self.find_failed_rule(window) is None
            and self.find_failed_rule(window := self.measure_and_reframe(window)) is None
        ):
            return window
        return None

    def get_word_spans(self, window: Candidate) -> np.ndarray | None:
        """When the words around a complete ``window`` are heard in its sample: ``[N, 2]``. None if that is not known."""
        if describe_other_voice(window.statistics):
            return None
        for measure in self._measures:
            with self.clock.step(measure.name):
                if (words := measure.find_word_spans(self._shots.locate_window(window)[0])) is not None:
                    return words + get_audio_delay_ms(window, self.config) / 1000
        return None

    def attach_longer_window(self, window: Candidate) -> Candidate:
        """``window`` with the first of the longer ones around it that passes, if ``window.longer_s`` asks for that."""
        if not self.config.window.longer_s:
            return window
        passing = filter(None, map(self.accept_if_passing, longer_candidates(self.clip, window, self.config)))
        return replace(window, longer=next(passing, None))
