"""Wrap the measures of a run in a cache, so that no window is measured twice.

Each result is saved in the store, under a hash of what it depends on.

Selection can also run from the store alone, without footage or models, to predict the effect of other settings. A
result that is missing from the store is then guessed, and reported as an :class:`UnmeasuredSpan` if it could affect the
selection.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.config import leaves, values
from faceloom.curation.analysis.migrations import adopt_former_measure_result
from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable, NotAnalysed
from faceloom.curation.analysis.store.keys import hash_shot
from faceloom.curation.audio.stored_turns import StoredTurns
from faceloom.curation.audio.transcriber import TranscriptionTools
from faceloom.curation.audio.transcript import TimedWord
from faceloom.curation.audio.whisper import WhisperResult
from faceloom.curation.config import CurationConfig, declarations, get_builtin_measures, import_packaged_measures
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.loading.own import LoadedMeasure
from faceloom.curation.measure.packaged import PackagedMeasure, make_voice_key
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.curation.stored_settings import store_measure_settings
from faceloom.landmarks.topology import BELOW_NOSE_TIP
from faceloom.record_types import Row
from faceloom.shards.format.ledger_columns import TURNS_COLUMN
from faceloom.weights.own import WeightsConfig, list_measure_weights

NOSE_LANDMARK = BELOW_NOSE_TIP
"""The index of the landmark on the nose, whose position tells the faces in a frame apart."""
MAX_NOSE_DISTANCE = 0.05
"""Two results belong to the same face if their noses are at most this far apart in x and y, as a fraction of the frame."""


@dataclass(frozen=True)
class StoredMeasureResult:
    """The result of one measure on the window that covers the time ``[t0_s, t1_s)``.

    Attributes:
        measure: The name of the measure.
        nose: The mean x and y of the nose, as fractions of the frame. It identifies the face.
        numbers: The statistics, by column name.
        texts: The text results, by column name.
        text_boxes: Where text was found, or None if this measure did not set the boxes.
    """

    measure: str
    t0_s: float
    t1_s: float
    nose: Sequence[float]
    numbers: Mapping[str, float]
    texts: Mapping[str, str]
    text_boxes: list[float] | None


def _decode_result(row: Row) -> StoredMeasureResult:
    """Convert a row of :data:`MEASURES_TABLE` back into a result."""
    boxes = None if row["text_boxes"] is None else row["text_boxes"].tolist()
    return StoredMeasureResult(
        row["measure"], row["t0_s"], row["t1_s"], row["nose"].tolist(), dict(row["numbers"]), dict(row["texts"]), boxes
    )


def _encode_transcript(transcript: WhisperResult) -> Row:
    """Convert Whisper's result into a row of :data:`WORDS`. A word is its text, its start time and its end time."""
    texts = [word.text for word in transcript.words]
    times_s = np.array([word[1:] for word in transcript.words], np.float64)
    return {**vars(transcript), "words": texts, "times_s": times_s}


def _decode_transcript(row: Row) -> WhisperResult:
    """Convert a row of :data:`WORDS` back into Whisper's result."""
    words = (
        TimedWord(text, *span) for text, span in zip(row["words"], row["times_s"].reshape(-1, 2).tolist(), strict=True)
    )
    return WhisperResult(row["language"], tuple(words), tuple(row["probabilities"].tolist()), row["no_speech"])


_DOUBLES = pa.list_(pa.float64())
MEASURES_TABLE: AnalysisTable[StoredMeasureResult] = AnalysisTable(
    "measures",
    1,
    {
        "measure": pa.string(),
        "t0_s": pa.float64(),
        "t1_s": pa.float64(),
        "nose": _DOUBLES,
        "numbers": pa.map_(pa.string(), pa.float64()),
        "texts": pa.map_(pa.string(), pa.string()),
        "text_boxes": _DOUBLES,
    },
    vars,
    _decode_result,
)
"""The table of the store that holds one result per measure and window."""
WORDS: AnalysisTable[WhisperResult] = AnalysisTable(
    "words",
    1,
    {
        "language": pa.string(),
        "words": pa.list_(pa.string()),
        "times_s": _DOUBLES,
        "probabilities": _DOUBLES,
        "no_speech": pa.bool_(),
    },
    _encode_transcript,
    _decode_transcript,
)
"""The table of Whisper's transcripts, one per chunk of audio. All windows of a shot use the same chunks."""
SPEECH: AnalysisTable[np.ndarray | None] = AnalysisTable(
    "speech",
    1,
    {"spans_s": _DOUBLES},
    lambda spans_s: {"spans_s": spans_s},
    lambda row: None if row["spans_s"] is None else row["spans_s"].reshape(-1, 2),
)
"""The table of the start and end times of the words in each shot, ``[N, 2]``."""


@dataclass(frozen=True)
class _MeasureSpec:
    """What the configuration says about a measure. This is known without loading the measure.

    Attributes:
        identity: Everything that the measure's results depend on besides the window. It is part of the cache key.
        has_limits: Whether the measure declares any limits.
        packaged_class: The measure's class if it comes with Faceloom. A user's measure may have the same name as one of
            those.
    """

    name: str
    identity: object
    has_limits: bool
    decides: bool
    """Whether any of its limits can fail with the configured thresholds."""
    packaged_class: type[PackagedMeasure] | None


@dataclass(frozen=True)
class UnmeasuredSpan:
    """A time span, in the source's timestamps, for which the named measure has no stored result and could not be run."""

    measure: str
    t0_s: float
    t1_s: float


@dataclass
class StoredMeasure:
    """One measure for one face track, with its results cached in the store.

    If a result is missing and the store has no footage, it is guessed from the stored result of the same face that
    overlaps the window most, which must cover at least half of it. If there is none, the measure returns no statistics,
    so the window passes its rules. The ``transcript`` measure is not guessed, and returns no statistics unless it is
    loaded.

    Attributes:
        kind: The measure's name and cache identity.
        ready: The loaded measure, or None if only stored results are used.
        unmeasured_spans: Collects the time spans for which a missing result could affect the selection.
    """

    kind: _MeasureSpec
    ready: LoadedMeasure | None
    store: AnalysisStore
    unmeasured_spans: list[UnmeasuredSpan] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The measure's name."""
        return self.kind.name

    @property
    def has_limits(self) -> bool:
        """Whether the measure declares limits, and so could reject a window."""
        return self.kind.has_limits

    @property
    def reads_audio(self) -> bool:
        """Whether the results may depend on the audio, as those of a user's measure always may."""
        return "voice" in (self.kind.packaged_class or PackagedMeasure).window_inputs

    @property
    def affects_windows(self) -> bool:
        """Whether the measure can reject a window, or move it to a pause between words."""
        return self.kind.decides or self._is_transcript

    def __call__(self, window: SourceWindow) -> dict[str, float]:
        """Return the measure's statistics of a window by column name, and also record its results on ``window``."""
        # Only Whisper's output is cached for a transcript, because extracting one window's words from it is cheap.
        if self._is_transcript:
            return {} if self._cached_transcriber is None else self._cached_transcriber(window)

        t0_s = float(window.shot.times_s[window.start])
        t1_s = t0_s + window.length / window.fps
        nose = window.record.points[:, NOSE_LANDMARK, :2].mean(axis=0).tolist()

        def compute_result() -> StoredMeasureResult:
            assert self.ready is not None
            previous_boxes = window.text_boxes
            previous_columns = set(window.texts)
            numbers, texts = self.ready.compute_results(window)

            # A measure may also set a standard column on the window, as ``speaker`` does with the turns.
            texts |= {name: text for name, text in window.texts.items() if name not in previous_columns}
            return StoredMeasureResult(
                self.name,
                t0_s,
                t1_s,
                nose,
                numbers,
                texts,
                None if window.text_boxes is previous_boxes else window.text_boxes,
            )

        # A user's measure may read anything from the window, which is what the base class assumes.
        measure_class = self.kind.packaged_class or PackagedMeasure

        def make_untagged_inputs(hash_function: Callable[[Shot], str]) -> list[object]:
            return [self.kind.identity, measure_class.make_window_key(window, hash_function)]

        inputs = make_untagged_inputs(hash_shot)
        if measure_class.cache_tag:
            inputs.append(measure_class.cache_tag)
        if self.kind.packaged_class:
            adopt_former_measure_result(self.store, MEASURES_TABLE, inputs, make_untagged_inputs)

        try:
            result = self.store.get(MEASURES_TABLE, inputs, compute_result)
        except NotAnalysed:
            if self.kind.decides:
                self.unmeasured_spans.append(UnmeasuredSpan(self.name, t0_s, t1_s))
            result = self._guess_result(t0_s, t1_s, nose)

        # A measure that really runs records these on the window, where later measures and the caller read them. Do the
        # same for a stored or guessed result.
        window.texts.update(result.texts)
        window.known_statistics.update(result.numbers)
        if result.text_boxes is not None:
            window.text_boxes = result.text_boxes
        return dict(result.numbers)

    def find_word_spans(self, shot: Shot) -> np.ndarray | None:
        """Return the start and end times of the words in ``shot``, ``[N, 2]``, or None if they are not known.

        The transcript measure also writes them to the store, and reads them from there when it is not loaded.
        """
        if not self._is_transcript:
            return None if self.ready is None else self.ready.find_word_spans(shot)
        inputs = [self.kind.identity, shot.times_s, shot.fps, *make_voice_key(shot)]
        if self._cached_transcriber is not None:
            return self.store.record_result(SPEECH, inputs, self._cached_transcriber.find_word_spans(shot))

        # The measure is not loaded. A store without footage raises if the result is missing, instead of calling the
        # lambda.
        try:
            return self.store.get(SPEECH, inputs, lambda: None)
        except NotAnalysed:
            self.unmeasured_spans.append(
                UnmeasuredSpan(self.name, float(shot.times_s[0]), float(shot.times_s[-1]) + 1 / shot.fps)
            )
            return None

    @property
    def _is_transcript(self) -> bool:
        """Whether this is Faceloom's own ``transcript`` measure."""
        return self.kind.packaged_class is not None and self.name == "transcript"

    @cached_property
    def _cached_transcriber(self) -> LoadedMeasure | None:
        """The ``transcript`` measure, with its calls of Whisper cached in the store. None if the measure is not loaded."""
        if self.ready is None:
            return None
        tools: TranscriptionTools = self.ready.measure.loaded

        def transcribe(audio: np.ndarray, language: str | None) -> WhisperResult:
            return self.store.get(WORDS, [self.kind.identity, audio, language], lambda: tools.whisper(audio, language))

        # ``using`` gives a copy of the measure that works with other loaded tools, here with the caching
        # ``transcribe``.
        return replace(self.ready, measure=self.ready.measure.using(replace(tools, whisper=transcribe)))

    @cached_property
    def _earlier(self) -> list[StoredMeasureResult]:
        """All results of this measure that the earlier build stored for the video."""
        return [result for result in self.store.list_earlier_results(MEASURES_TABLE) if result.measure == self.name]

    def _guess_result(self, t0_s: float, t1_s: float, nose: list[float]) -> StoredMeasureResult:
        """Return the stored result of the same face that overlaps the time span most.

        It must cover at least half of the span. If no result does, an empty one is returned.
        """

        def overlap_s(result: StoredMeasureResult) -> float:
            return min(t1_s, result.t1_s) - max(t0_s, result.t0_s)

        overlapping = (result for result in self._earlier if 2 * overlap_s(result) >= t1_s - t0_s)
        same_face = (
            result for result in overlapping if np.abs(np.subtract(result.nose, nose)).max() <= MAX_NOSE_DISTANCE
        )
        result = max(same_face, key=overlap_s, default=StoredMeasureResult(self.name, t0_s, t1_s, nose, {}, {}, None))
        if TURNS_COLUMN not in result.texts or not self.kind.packaged_class:
            return result

        # The times of turns count from the start of their window.
        turns = StoredTurns.from_json(result.texts[TURNS_COLUMN]).delay(result.t0_s - t0_s)
        return replace(result, texts={**result.texts, TURNS_COLUMN: turns.to_json()})


def create_measure_factory(
    store: AnalysisStore, config: CurationConfig, ready: Sequence[LoadedMeasure] | None
) -> Callable[[], list[StoredMeasure]]:
    """Return a function that creates a fresh list of cached measures for a face track, in their configured order.

    Args:
        ready: The loaded measures; any others are left out. If None, all enabled measures are included, but they only
            read the store.
    """
    loaded_by_name = {measure.name: measure for measure in ready or ()}
    specs = [spec for spec in _iter_measure_specs(config) if ready is None or spec.name in loaded_by_name]
    return lambda: [StoredMeasure(spec, loaded_by_name.get(spec.name), store) for spec in specs]


def _iter_measure_specs(config: CurationConfig) -> Iterator[_MeasureSpec]:
    """Yield the specification of each enabled built-in measure, and then of each measure that was added to the run.

    Thresholds are left out of the identity, so that stored results stay valid when only a limit changes.
    """
    # ``wanted_by`` is the config key that enables a measure, or None if it is off. ``setting_effects`` gives, for each
    # setting, the statistics that become stale when it changes, so a setting without any does not affect the results.
    # ``hash_refits`` hashes those of Faceloom's fitted weights that are not at their first version.
    for measure in get_builtin_measures(config).values():
        if measure.wanted_by:
            settings = values(measure)
            # A newer setting is missing from the dump while it has its default, so that earlier results stay valid.
            dumped = measure.model_dump()
            result_settings = {
                name: settings[name] for name, (_, stale) in measure.setting_effects.items() if stale and name in dumped
            }
            identity: list[object] = [
                measure.name,
                measure.revision,
                result_settings,
                _hash_weights(type(measure), measure.model_dump_json(), config.weights),
                # With ``sound.own_turns``, the search for who speaks when uses Faceloom's lip-sync weights even if the
                # user supplies a model of their own. The hashes above then miss them, so they are added here.
                *config.weights.hash_refits(*list_measure_weights(measure.name)),
            ]
            can_reject = any(_can_fail(limit, settings[limit.setting], measure.statistics) for limit in measure.limits)
            yield _MeasureSpec(
                measure.name, identity, has_limits=True, decides=can_reject, packaged_class=type(measure)
            )

    # Added measures are plug-ins, from the user or from Faceloom. ``declared.code`` holds the hashes of a user's code,
    # and is empty for Faceloom's own.
    packaged_classes = import_packaged_measures(config)
    for declared in declarations(config):
        measure_settings: dict[str, Any] = leaves(
            store_measure_settings(declared, config.measures.get(declared.name, {}))
        )
        result_settings = {name: value for name, value in measure_settings.items() if name not in declared.thresholds}
        identity = [declared.name, declared.revision, result_settings, declared.code, declared.weights]

        # The `what-if` command tries other versions of the weights while keeping the dataset's declarations, so the
        # versions must be added separately.
        if not declared.code:
            identity += config.weights.hash_refits(*list_measure_weights(declared.name))
        can_reject = any(
            _can_fail(limit, measure_settings.get(limit.setting), declared.statistics) for limit in declared.limits
        )
        yield _MeasureSpec(
            declared.name, identity, bool(declared.limits), can_reject, packaged_classes.get(declared.name)
        )


def _can_fail(limit: Limit, threshold: float | None, statistics: Mapping[str, tuple[str, str]]) -> bool:
    """Return whether a limit can reject anything. It cannot if it is unset, or if it caps a fraction at 1 or more."""
    unit, _ = statistics[limit.statistic]
    return threshold is not None and not (unit == "share" and limit.at_most and threshold >= 1)


@cache
def _hash_weights(kind: type[Measure], settings_json: str, versions: WeightsConfig) -> list[str]:
    """Return the hashes of a measure's weights. Its settings are passed as JSON so that the call can be cached."""
    return kind.model_validate_json(settings_json).with_weight_versions(versions).weight_hashes()
