"""The measures of a run as selection calls them: through the stored analysis, so that no window is measured twice."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.config import leaves, values
from faceloom.curation._analyse.onlookers import OtherPeople
from faceloom.curation._analyse.store import AnalysisStore, AnalysisTable, NotAnalysed, Row, hash_inputs
from faceloom.curation._audio.said import TimedWord
from faceloom.curation._audio.transcribing import TranscriptionTools
from faceloom.curation._audio.whisper import WhisperResult
from faceloom.curation.config import CurationConfig, built_in, declarations
from faceloom.curation.measure._loading.own import LoadedMeasure
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.weights._own import WeightsConfig, list_measure_weights

_NOSE_LANDMARK = 1
_MAX_NOSE_DISTANCE = 0.05  # distance of two noses, as a share of the frame


@dataclass(frozen=True)
class StoredMeasureResult:
    """What the ``measure`` gave for the time ``[t0_s, t1_s)`` of the face whose ``nose`` is there, as shares of the frame."""

    measure: str
    t0_s: float
    t1_s: float
    nose: Sequence[float]
    numbers: Mapping[str, float]
    texts: Mapping[str, str]
    text_boxes: list[float] | None


def _decode_result(row: Row) -> StoredMeasureResult:
    boxes = None if row["text_boxes"] is None else row["text_boxes"].tolist()
    where = row["t0_s"], row["t1_s"], row["nose"].tolist()
    return StoredMeasureResult(row["measure"], *where, dict(row["numbers"]), dict(row["texts"]), boxes)


def _encode_heard(heard: WhisperResult) -> Row:
    texts = [word.text for word in heard.words]
    times_s = np.array([word[1:] for word in heard.words], np.float64)
    return {**vars(heard), "words": texts, "times_s": times_s}


def _decode_heard(row: Row) -> WhisperResult:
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
    _encode_heard,
    _decode_heard,
)
"""What Whisper heard in a piece of audio. The pieces of a shot are the same for all its windows."""
SPEECH: AnalysisTable[np.ndarray | None] = AnalysisTable(
    "speech",
    1,
    {"spans_s": _DOUBLES},
    lambda spans_s: {"spans_s": spans_s},
    lambda row: None if row["spans_s"] is None else row["spans_s"].reshape(-1, 2),
)
"""When the words of a shot are spoken."""


@dataclass(frozen=True)
class _Kind:
    """What the settings say of a measure. ``identity`` has all that its results depend on besides the window."""

    name: str
    identity: object
    has_limits: bool
    decides: bool
    """Whether one of its limits can be broken."""
    is_ours: bool


@dataclass(frozen=True)
class UnmeasuredSpan:
    """A time on the source's clock that a ``measure`` would have to see, and has not."""

    measure: str
    t0_s: float
    t1_s: float


@dataclass
class StoredMeasure:
    """One measure, for one lane. If it is not ``ready``, it guesses what the ``store`` lacks, and notes that in ``unseen``.

    The guess is the stored result of the same face that overlaps the window most. Without one, the window passes.
    """

    kind: _Kind
    ready: LoadedMeasure | None
    store: AnalysisStore
    unseen: list[UnmeasuredSpan] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The measure's name."""
        return self.kind.name

    @property
    def has_limits(self) -> bool:
        """Whether it could reject a window."""
        return self.kind.has_limits

    def __call__(self, window: SourceWindow) -> dict[str, float]:
        """As :class:`LoadedMeasure`."""
        if self._transcribes:  # Whisper's work is stored; cutting a window's words out of that costs nothing
            return {} if self._listener is None else self._listener(window)
        t0_s = float(window.shot.times_s[window.start])
        where = (
            t0_s,
            t0_s + window.length / window.fps,
            window.record.points[:, _NOSE_LANDMARK, :2].mean(axis=0).tolist(),
        )

        def measure() -> StoredMeasureResult:
            assert self.ready is not None
            boxes = window.text_boxes
            numbers, texts = self.ready.compute_results(window)
            return StoredMeasureResult(
                self.name, *where, numbers, texts, None if window.text_boxes is boxes else window.text_boxes
            )

        try:
            result = self.store.get(MEASURES_TABLE, [self.kind.identity, self._get_window_key(window)], measure)
        except NotAnalysed:
            if self.kind.decides:
                self.unseen.append(UnmeasuredSpan(self.name, *where[:2]))
            result = self._guess(*where)
        window.texts.update(result.texts)
        window._statistics.update(result.numbers)
        if result.text_boxes is not None:
            window.text_boxes = result.text_boxes
        return dict(result.numbers)

    def find_word_spans(self, shot: Shot) -> np.ndarray | None:
        """As :meth:`Ready.find_word_spans`."""
        if not self._transcribes:
            return None if self.ready is None else self.ready.find_word_spans(shot)
        inputs = [self.kind.identity, shot.times_s, shot.fps, *_how_heard(shot)]
        if self._listener is not None:
            return self.store.record_result(SPEECH, inputs, self._listener.find_word_spans(shot))
        try:
            return self.store.get(SPEECH, inputs, lambda: None)
        except NotAnalysed:
            self.unseen.append(
                UnmeasuredSpan(self.name, float(shot.times_s[0]), float(shot.times_s[-1]) + 1 / shot.fps)
            )
            return None

    @property
    def _transcribes(self) -> bool:
        return self.kind.is_ours and self.name == "transcript"

    @cached_property
    def _listener(self) -> LoadedMeasure | None:
        """The measure ``transcript``, with a Whisper that asks the store first."""
        if self.ready is None:
            return None
        tools: TranscriptionTools = self.ready.measure.loaded

        def hear(audio: np.ndarray, language: str | None) -> WhisperResult:
            return self.store.get(WORDS, [self.kind.identity, audio, language], lambda: tools.whisper(audio, language))

        return replace(self.ready, measure=self.ready.measure.using(replace(tools, whisper=hear)))

    def _get_window_key(self, window: SourceWindow) -> list[object]:
        """All of ``window`` that the measure can see. Those that ignore the crop serve every size and framing."""
        frames = [_digest_of(window.shot), window.start, window.length]
        if self.kind.is_ours and self.name in ("hands", "backlight", "cover", "picture"):
            return [*frames, window.shot._panel] if self.name == "picture" and window.shot._panel else frames
        if self.kind.is_ours and self.name == "company" and window.shot._is_alone:
            return [*frames, False, window.crop]
        if self.kind.is_ours and self.name == "company" and isinstance(window.others, OtherPeople):
            return [*frames, bool(window.others), window.crop]  # so that nobody is followed for it
        heard = [*frames, [*map(_digest_of, window.others)]]
        if not (self.kind.is_ours and self.name in ("text", "words")):
            heard += _how_heard(window.shot)
        if self.kind.is_ours and self.name in ("sound", "speaker", "acoustics"):
            return heard
        return [*heard, window.crop, window.clip_s, window.longer_s, window.audio_moved_s]

    @cached_property
    def _earlier(self) -> list[StoredMeasureResult]:
        return [each for each in self.store.list_earlier_results(MEASURES_TABLE) if each.measure == self.name]

    def _guess(self, t0_s: float, t1_s: float, nose: list[float]) -> StoredMeasureResult:
        def shared_s(each: StoredMeasureResult) -> float:
            return min(t1_s, each.t1_s) - max(t0_s, each.t0_s)

        near = (each for each in self._earlier if 2 * shared_s(each) >= t1_s - t0_s)
        same = (each for each in near if np.abs(np.subtract(each.nose, nose)).max() <= _MAX_NOSE_DISTANCE)
        return max(same, key=shared_s, default=StoredMeasureResult(self.name, t0_s, t1_s, nose, {}, {}, None))


def create_measure_factory(
    store: AnalysisStore, config: CurationConfig, ready: Sequence[LoadedMeasure] | None
) -> Callable[[], list[StoredMeasure]]:
    """Gives each lane the measures of ``config`` in the order of their rules. Without ``ready`` ones, none is run."""
    loaded = {each.name: each for each in ready or ()}
    kinds = [kind for kind in _kinds(config) if ready is None or kind.name in loaded]
    return lambda: [StoredMeasure(kind, loaded.get(kind.name), store) for kind in kinds]


def _kinds(config: CurationConfig) -> Iterator[_Kind]:
    for measure in built_in(config).values():
        if measure.wanted_by:
            settings = values(measure)
            measuring = {name: settings[name] for name, (_, stale) in measure._effects.items() if stale}
            identity: list[object] = [
                measure.name,
                measure.revision,
                measuring,
                _weights(type(measure), measure.model_dump_json(), config.weights),
                *config.weights.hash_refits(
                    *list_measure_weights(measure.name)
                ),  # turns use them even with a user's fit
            ]
            decides = any(_can_fail(limit, settings[limit.setting], measure.statistics) for limit in measure.limits)
            yield _Kind(measure.name, identity, has_limits=True, decides=decides, is_ours=True)
    for declared in declarations(config):
        given: dict[str, Any] = leaves(config.measures.get(declared.name, {}))
        measuring = {name: value for name, value in given.items() if name not in declared.thresholds}
        identity = [declared.name, declared.revision, measuring, declared.code, declared.weights]
        if not declared.code:  # what-if asks for other versions under the dataset's declarations
            identity += config.weights.hash_refits(*list_measure_weights(declared.name))
        decides = any(_can_fail(limit, given.get(limit.setting), declared.statistics) for limit in declared.limits)
        yield _Kind(declared.name, identity, bool(declared.limits), decides, is_ours=not declared.code)


def _can_fail(limit: Limit, threshold: float | None, statistics: Mapping[str, tuple[str, str]]) -> bool:
    unit, _ = statistics[limit.statistic]
    return threshold is not None and not (unit == "share" and limit.at_most and threshold >= 1)


@cache
def _weights(kind: type[Measure], settings: str, versions: WeightsConfig) -> list[str]:
    return kind.model_validate_json(settings)._with_versions(versions).weight_hashes()


def _how_heard(shot: Shot) -> list[object]:
    """Nothing for audio that is heard as it is, so that what earlier versions stored of it still serves."""
    return [how] if (how := shot._hearing.to_meta()) else []


def _digest_of(shot: Shot) -> str:
    if "_digest" not in shot.memo:
        record = shot.record
        shot.memo["_digest"] = hash_inputs(
            [shot.times_s, shot.fps, record.width, record.height, record.points, record.pose]
        )
    return str(shot.memo["_digest"])
