"""Run the measures on the windows of one tracked face, and apply the rules to the results.

The statistics are named after their columns in the ledger.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import cache
from typing import Protocol

import numpy as np

from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.audio.recording_sync import SyncDecision
from faceloom.curation.audio.roles import describe_other_voice
from faceloom.curation.audio.stored_turns import StoredTurns
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig, import_packaged_measures
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.candidates import Candidate, longer_candidates
from faceloom.curation.selection.clip_lengths import compute_export_duration_s
from faceloom.curation.selection.crop_probe import CropProber
from faceloom.curation.selection.measures import StoredMeasure, UnmeasuredSpan
from faceloom.curation.selection.sync import get_audio_delay_ms
from faceloom.shards.format.ledger_columns import TURNS_COLUMN
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe

VoiceSourceResolver = Callable[[Probe, float, float], VoiceSource]
"""A function that finds the audio source of a shot's voice, from the probed file and the shot's start and duration in
seconds.
"""


class ShotViews:
    """Creates and caches the :class:`Shot` objects of one tracked face.

    Measures see windows through these. All windows of a shot share one :class:`Shot`, in which measures can cache their
    work.

    Args:
        probed: The metadata of the source file.
        max_gap: For how many frames the face may be lost without ending a shot.
        hear: Finds the audio source of a shot's voice. Without it, the video's audio is read unchanged.
        sync: The lip sync that was decided for the face.
    """

    def __init__(
        self,
        tracked_face: TrackedFace,
        probed: Probe,
        max_gap: int,
        hear: VoiceSourceResolver | None = None,
        sync: SyncDecision | None = None,
    ) -> None:
        self._sync = sync
        self._tracked_face = tracked_face
        self._probed = probed
        self._hear = hear
        self._spans = tracked_face.shots(max_gap)
        self._shots_by_start: dict[int, Shot] = {}

    def locate_window(self, window: Candidate) -> tuple[Shot, int]:
        """Return the shot that contains ``window``, and the index of the window's first frame within that shot."""
        shot_start, shot_stop = next((a, b) for a, b in self._spans if a <= window.start and window.stop <= b)
        if shot_start not in self._shots_by_start:
            tracked_face = self._tracked_face
            frames = slice(shot_start, shot_stop)
            times_s = tracked_face.sampling.times_s[frames]
            record = tracked_face.track.record.frames(frames)
            start_s = float(times_s[0])
            duration_s = float(times_s[-1] - times_s[0]) + 1 / tracked_face.sampling.fps
            voice_source = VoiceSource() if self._hear is None else self._hear(self._probed, start_s, duration_s)

            panel = tracked_face.census.panel

            # `panel` is the face's rectangle in a split screen, and `is_alone` tells the measures that it shows no
            # other face. `skin` holds the colours at fixed points of the face in each frame.
            self._shots_by_start[shot_start] = Shot(
                self._probed,
                times_s,
                tracked_face.sampling.fps,
                record,
                tracked_face.canonical,
                voice_source=voice_source,
                skin=tracked_face.track.skin[frames],
                panel=panel,
                is_alone=bool(panel) and tracked_face.is_alone,
                sync=self._sync,
            )
        return self._shots_by_start[shot_start], window.start - shot_start

    def get_source_window(self, window: Candidate, reader: FrameReader) -> SourceWindow:
        """Return the object through which measures read the frames, landmarks and audio of ``window``."""
        indices = self._tracked_face.sampling.indices[window.start : window.stop]
        return SourceWindow(*self.locate_window(window), reader, indices, window.record, window.crop)


class WindowMeasure(Protocol):
    """The interface through which a judge calls a measure. ``LoadedMeasure`` and :class:`StoredMeasure` implement it."""

    @property
    def name(self) -> str:
        """The measure's name."""

    @property
    def has_limits(self) -> bool:
        """Whether the measure declares limits, and so could reject a window."""

    def __call__(self, window: SourceWindow) -> dict[str, float]:
        """Return the measure's statistics of a window, by ledger column."""

    def find_word_spans(self, shot: Shot) -> np.ndarray | None:
        """Return the start and end times of the words in ``shot``, ``[N, 2]``, or None if the measure does not know them."""


class WindowJudge:
    """Measures the windows of one tracked face, and checks them against the rules.

    Args:
        tracked_face: The face whose windows are judged.
        probed: The metadata of the source file.
        statistics: The statistics that all windows of this face share. A window's own statistics take precedence.
        clock: Records how long each step takes.
        all_statistics: Run every measure, even on a window that is already rejected.
        others: The tracks of the other people in the frame.
        resolve_voice_source: Finds the audio source of a shot's voice. Without it, the video's audio is read unchanged.
        sync: The lip sync that was decided for the face.
        on_taken: A callback for accepted windows. The judge only stores it for the code that accepts them.
        prober: Checks the crop of a passing window for overlays, such as logos. Without it, that check is skipped.
    """

    def __init__(
        self,
        tracked_face: TrackedFace,
        probed: Probe,
        reader: FrameReader,
        statistics: Mapping[str, float],
        measures: Sequence[WindowMeasure],
        config: CurationConfig,
        clock: StepClock,
        *,
        all_statistics: bool = False,
        others: Iterable[Shot] = (),
        resolve_voice_source: VoiceSourceResolver | None = None,
        sync: SyncDecision | None = None,
        on_taken: Callable[[Candidate], None] = lambda _: None,
        prober: CropProber | None = None,
    ) -> None:
        self.on_taken = on_taken
        """Called with each window as soon as it is accepted, while its frames are still in memory."""
        self.tracked_face = tracked_face
        self.statistics = statistics
        self.config = config
        self._shots = ShotViews(tracked_face, probed, config.character.max_gap, resolve_voice_source, sync)
        self._reader = reader
        self.clock = clock
        self._prober = prober

        packaged_classes = import_packaged_measures(config)
        self._costly = {name for name, measure_class in packaged_classes.items() if measure_class.is_costly}
        first_names = {name for name, measure_class in packaged_classes.items() if measure_class.runs_first}
        self._measures = sorted(measures, key=lambda measure: measure.name not in first_names)
        self._all_statistics = all_statistics

        # Listing the other people may track their faces, so it is put off until a window is measured. A lazy
        # sequence is passed on as it is, and only a measure that reads its items pays for them.
        self._others = cache(lambda: others if isinstance(others, Sequence) else list(others))
        self._notes: dict[tuple[int, int], tuple[list[float] | None, dict[str, str]]] = {}
        """The text boxes and text results of each measured window, keyed by its ``(start, stop)``."""

    @property
    def unmeasured_spans(self) -> list[UnmeasuredSpan]:
        """The time spans for which the result of a measure or of the overlay check has only been guessed so far."""
        checks = (check for check in (*self._measures, self._prober) if isinstance(check, StoredMeasure | CropProber))
        return [span for check in checks for span in check.unmeasured_spans]

    def find_failed_rule(self, window: Candidate) -> Rejected | None:
        """Return the first rule that ``window`` fails, or None. Rules whose statistics are not measured yet are skipped."""
        return first_failure({**self.statistics, **window.statistics}, self.config)

    def export_duration_s(self, window: Candidate) -> float:
        """Return the duration of the clip that is exported from ``window``, or 0 if it is not known."""
        # ``export.frames`` lists the allowed clip lengths. Unless there are several, every clip lasts
        # ``export.seconds``.
        if len(self.config.export.frames) < 2:
            return self.config.export.seconds
        span_s = self.tracked_face.sampling.span_s(window.start, window.stop, self.statistics["source_fps"])
        return compute_export_duration_s(window.stop - window.start, span_s, self.config)

    def run_measures(self, window: Candidate) -> dict[str, float]:
        """Run the measures on a window, and return the statistics that they and the audio checks produce.

        Once these statistics fail a rule, the remaining measures that are costly or have no limits are skipped, unless
        the judge was created with ``all_statistics``. Results that are not numbers are kept for
        :meth:`attach_annotations`.
        """
        # The view is the object through which measures read the window. With ``voice.find``, creating the first view of
        # a shot also searches for the audio file, track and channel that carry the voice, and for the gain that it
        # needs. The result is the shot's ``voice_source``.
        with self.clock.step("sound") if self.config.voice.find else nullcontext():
            config = self.config
            view = self._shots.get_source_window(window, self._reader)
        view.clip_s = self.export_duration_s(window)
        view.longer_s = config.window.longer_s
        view.others = self._others()

        statistics: dict[str, float] = {}

        # The voice may come from a separate audio file, so with ``voice.find`` the presence of audio is checked here.
        if config.voice.find and config.sound.required:
            statistics["no_audio"] = float(not view.shot.probed.has_audio)
        if gain_db := view.shot.voice_source.gain_db:
            statistics["audio_gain_db"] = gain_db
        if (audio_file := view.shot.probed.audio_file) and audio_file.video_has_audio:
            statistics["audio_replaced"] = float(view.shot.voice_source.from_file)

        for measure in self._measures:
            is_wanted = self._all_statistics or (measure.has_limits and measure.name not in self._costly)
            if not is_wanted and first_failure(statistics, config):
                continue
            with self.clock.step(measure.name):
                statistics |= measure(view)

            # Once the lip sync has been measured, later measures must know by how much the sample's audio will be
            # shifted.
            if delay_ms := get_audio_delay_ms(replace(window, statistics=statistics), config):
                statistics["audio_moved_ms"] = delay_ms
                view.audio_moved_s = delay_ms / 1000
        self._notes[window.start, window.stop] = view.text_boxes, view.texts
        return statistics

    def attach_annotations(self, window: Candidate) -> Candidate:
        """Return ``window`` with its text boxes, text results and voice source. :meth:`run_measures` must have run on it."""
        text_boxes, texts = self._notes[window.start, window.stop]
        return replace(
            window, text_boxes=text_boxes, texts=texts, voice_source=self._shots.locate_window(window)[0].voice_source
        )

    def measure_and_reframe(self, window: Candidate) -> Candidate:
        """Return ``window`` with the results of the measures added.

        If it passes the rules and the judge has a prober, its crop is then checked for overlays and may be moved. A
        reframed window is measured again, unless it already fails a rule.
        """
        window = self._add_measures(window)
        if self._prober is None or self.find_failed_rule(window):
            return window
        with self.clock.step("overlays"):
            reframed = self._prober.reframe(window)
        return reframed if reframed is window or self.find_failed_rule(reframed) else self._add_measures(reframed)

    def _add_measures(self, window: Candidate) -> Candidate:
        """Run the measures, and return ``window`` with their statistics and annotations."""
        return self.attach_annotations(replace(window, statistics=window.statistics | self.run_measures(window)))

    def accept_if_passing(self, window: Candidate) -> Candidate | None:
        """Return the measured, and possibly reframed, window if it passes every rule. Otherwise return None."""
        if (
            self.find_failed_rule(window) is None
            and self.find_failed_rule(window := self.measure_and_reframe(window)) is None
        ):
            return window
        return None

    def get_word_spans(self, window: Candidate) -> np.ndarray | None:
        """Return the start and end times of the words in the shot of a measured window, ``[N, 2]``.

        The times include the delay by which the sample's audio is shifted for lip sync. The result is None if no
        measure knows the words, or if somebody else is heard in the window.
        """
        if describe_other_voice(window.statistics):
            return None
        for measure in self._measures:
            with self.clock.step(measure.name):
                if (words := measure.find_word_spans(self._shots.locate_window(window)[0])) is not None:
                    return np.asarray(words + get_audio_delay_ms(window, self.config) / 1000)
        return None

    def get_turns(self, window: Candidate) -> StoredTurns | None:
        """Return who speaks when in a measured window, after any shift of its audio, or None if that is not known."""
        if TURNS_COLUMN not in window.texts:
            return None
        return StoredTurns.from_json(window.texts[TURNS_COLUMN]).delay(get_audio_delay_ms(window, self.config) / 1000)

    def attach_longer_window(self, window: Candidate) -> Candidate:
        """Return ``window`` with ``longer`` set to the first longer window around it that passes, if there is one.

        The window is returned unchanged if ``window.longer_s`` is 0 in the configuration.
        """
        if not self.config.window.longer_s:
            return window
        passing = filter(None, map(self.accept_if_passing, longer_candidates(self.tracked_face, window, self.config)))
        longer = next(passing, None)
        if longer is None or TURNS_COLUMN not in longer.texts:
            return replace(window, longer=longer)

        # An export may extract all of the longer window, so the sample stores its turns.
        times_s = self.tracked_face.sampling.times_s
        turns = StoredTurns.from_json(longer.texts[TURNS_COLUMN])
        turns = turns.delay(float(times_s[longer.start] - times_s[window.start]))
        return replace(window, longer=longer, texts={**window.texts, TURNS_COLUMN: turns.to_json()})
