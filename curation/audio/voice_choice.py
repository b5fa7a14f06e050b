"""Choose, once for a whole video, among its audio tracks, their unlabelled channels, and its separate audio file.

Each of these is a *candidate*. The likeliest one with enough speech says which words belong to the video, and the cleanest
recording of these words wins. So a dub does not win by being cleaner, and an extract, which is never cleaner than its
track, does not displace it.

The choice rests on excerpts of the whole file, so all manifest entries of a video get the same.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property

import av
import numpy as np

from faceloom.curation.audio.channel_activity import ChannelActivity
from faceloom.curation.audio.recordings import RecordingComparison, compare_recordings, compute_envelope
from faceloom.curation.audio.speech import SOUND_RATE, SpeechFinder
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, list_speaker_names, peak_amplitude
from faceloom.video.audio.voice_reader import iter_source_blocks, list_voice_sources, on_channel
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.probe import Probe

_MAX_EXCERPTS = 6
_EXCERPT_S = 10.0
_MIN_RELATIVE_SPEECH = 0.6
"""A candidate is eligible if it has at least this fraction of the speech of the one that has the most."""
_MIN_REFERENCE_SPEECH = 1 / 3
"""The same fraction for the candidate that says which words belong to the video. A dub may well have more speech."""
_BLEED_DB = 15.0
"""Speech that is more than this far below the loudest eligible candidate is bleed from another microphone."""
_MIN_SAME_WORDS_CORRELATION = 0.42
"""Two recordings have the same words from this correlation on. On 4 s of seven talks, other words reached 0.40 over
loud drums, and the same words fell to 0.44 in a simulated noisy hall.
"""
_MIN_CLEANER_DB = 1.0
"""A less likely candidate must be this much cleaner to win. Opus at 16 kbit/s alone made eight talks up to 0.5 dB cleaner."""
_MIN_LAG_MS = 30
"""A smaller lag may come from echo or from the distance between two microphones, and is left alone."""
_MAX_TIMECODE_KURTOSIS = 1.4
"""A square wave has the kurtosis 1, or a little more without its overtones. A pure tone has 1.5, and noise 3."""
_BLOCK_SAMPLES = 1024


@dataclass(frozen=True)
class VoiceOption:
    """A candidate that a shot may be read from.

    Attributes:
        source: How to read it, with the channel that has the voice in the video as a whole.
        level_db: The usual level of its speech, in dB of full scale.
        is_backup: Whether it has the same words as an earlier option.
    """

    source: VoiceSource
    level_db: float = 0.0
    is_backup: bool = False


@dataclass(frozen=True)
class VoiceChoice:
    """The audio of a video.

    Attributes:
        default: The winner, or the likeliest audible candidate other than timecode if the video has no speech.
        options: The winner, followed by the candidates for shots in which it lacks the voice.
    """

    default: VoiceSource
    options: Sequence[VoiceOption]


@dataclass(frozen=True, eq=False)
class _Candidate:
    """A candidate with its excerpts, which are joined to one mono signal ``[N]``, and the speech in them."""

    source: VoiceSource
    audio: np.ndarray
    activity: ChannelActivity

    @cached_property
    def envelope(self) -> np.ndarray:
        """The power of the audio over time, by which recordings are compared."""
        return compute_envelope(self.audio)

    def compare(self, other: "_Candidate") -> RecordingComparison:
        """Return how another candidate differs from this one."""
        return compare_recordings(self.envelope, other.envelope)

    def has_same_words(self, other: "_Candidate") -> bool:
        """Return whether another candidate is a recording of the same speech."""
        return self.compare(other).correlation >= _MIN_SAME_WORDS_CORRELATION

    def talks_over(self, other: "_Candidate") -> bool:
        """Return whether another candidate has other speech at the same time."""
        return self.activity.pair_with(other.activity).has_rival_voices


def choose_voice(probed: Probe, finder: SpeechFinder) -> VoiceChoice:
    """Listen to all candidates of a video, and rank them. A track that cannot be decoded is skipped."""
    candidates: list[_Candidate] = []
    for track, layout in list_voice_sources(probed).items():
        with suppress(av.FFmpegError, ValueError):
            candidates += _list_candidates(probed, track, layout, finder)
    candidates.sort(key=lambda candidate: peak_amplitude(candidate.audio) <= SILENCE_AMPLITUDE)
    with_speech = [candidate for candidate in candidates if candidate.activity.speech_s]
    if not with_speech:
        options = [VoiceOption(candidate.source) for candidate in candidates]
        return VoiceChoice(_choose_without_speech(candidates), options)

    # A file that the user has asked for is neither compared with the video's own audio, nor aligned with it.
    in_file = [candidate for candidate in with_speech if candidate.source.from_file]
    is_file_preferred = bool(in_file and probed.audio_file and probed.audio_file.is_preferred)
    winner = _choose_cleanest(in_file if is_file_preferred else with_speech)
    lag_ms = 0 if is_file_preferred else _measure_file_lag_ms(with_speech)

    # Keep the cleanest microphone of each other person, and after these the further recordings of anybody's words.
    # Other words at the same time are a dub or a commentary, which no shot may get.
    others = [candidate for candidate in with_speech if candidate is not winner]
    microphones = [winner]
    backups = []
    for candidate in sorted(others, key=lambda other: -winner.compare(other).cleaner_by_db):
        if any(microphone.has_same_words(candidate) for microphone in microphones):
            backups.append(candidate)
        elif not winner.talks_over(candidate):
            microphones.append(candidate)
    without_speech = [candidate for candidate in candidates if candidate not in with_speech]
    options = [
        VoiceOption(
            replace(candidate.source, lag_ms=lag_ms if candidate.source.from_file else 0),
            (candidate if candidate.activity.speech_s else winner).activity.level_db,
            is_backup=candidate in backups,
        )
        for candidate in (*microphones, *backups, *without_speech)
    ]
    return VoiceChoice(options[0].source, options)


def find_first_voice(activities: Sequence[ChannelActivity], min_relative_speech: float = _MIN_RELATIVE_SPEECH) -> int:
    """Return the index of the first audio whose speech is long and loud enough. At least one must have speech."""
    min_frames = min_relative_speech * max(activity.num_speech_frames for activity in activities)
    levels_db = {
        index: activity.level_db
        for index, activity in enumerate(activities)
        if activity.num_speech_frames >= min_frames
    }
    return next(index for index, level_db in levels_db.items() if level_db >= max(levels_db.values()) - _BLEED_DB)


def _choose_without_speech(candidates: Sequence[_Candidate]) -> VoiceSource:
    """Return the first candidate that is not timecode. If all are ordinary tracks, the file is read unchanged."""
    recordings = [candidate.source for candidate in candidates if not _is_timecode(candidate.audio)]
    source = [*recordings, *(candidate.source for candidate in candidates), VoiceSource()][0]
    is_ordinary = len(recordings) == len(candidates) and not (source.inputs or source.channel)
    return VoiceSource(from_file=source.from_file) if is_ordinary else source


def _is_timecode(audio: np.ndarray) -> bool:
    """Return whether mono audio is a square wave for most of the time in which it is audible."""
    squares = np.square(audio[: len(audio) // _BLOCK_SAMPLES * _BLOCK_SAMPLES]).reshape(-1, _BLOCK_SAMPLES)
    squares = squares[squares.mean(axis=1) > SILENCE_AMPLITUDE**2]
    kurtosis = np.square(squares).mean(axis=1) / np.square(squares.mean(axis=1))
    return bool(len(kurtosis) and np.median(kurtosis) < _MAX_TIMECODE_KURTOSIS)


def _choose_cleanest(candidates: Sequence[_Candidate]) -> _Candidate:
    """Return the cleanest recording of the video's words. The candidates have speech, and the likeliest comes first."""
    reference = candidates[find_first_voice([candidate.activity for candidate in candidates], _MIN_REFERENCE_SPEECH)]
    cleaner_by_db = {
        candidate: comparison.cleaner_by_db
        for candidate in candidates
        if (comparison := reference.compare(candidate)).correlation >= _MIN_SAME_WORDS_CORRELATION
        or candidate is reference
    }
    min_db = max(cleaner_by_db.values()) - _MIN_CLEANER_DB
    cleanest = [candidate for candidate in cleaner_by_db if cleaner_by_db[candidate] >= min_db]

    # The level decides only within a file, because an extract may have been normalised.
    cleanest = [candidate for candidate in cleanest if candidate.source.from_file == cleanest[0].source.from_file]
    return cleanest[find_first_voice([candidate.activity for candidate in cleanest])]


def _measure_file_lag_ms(candidates: Sequence[_Candidate]) -> int:
    """Return how much later the audio file has each word than the video's own audio, or 0 if they share no words."""
    comparisons = [
        own.compare(separate)
        for own in candidates
        for separate in candidates
        if separate.source.from_file and not own.source.from_file
    ]
    best = max(comparisons, key=lambda comparison: comparison.correlation, default=None)
    lag_ms = round(1000 * best.lag_s) if best and best.correlation >= _MIN_SAME_WORDS_CORRELATION else 0
    return lag_ms if abs(lag_ms) >= _MIN_LAG_MS else 0


def _list_candidates(
    probed: Probe, track: VoiceSource, layout: av.AudioLayout, finder: SpeechFinder
) -> list[_Candidate]:
    """Return one candidate for a mono, stereo or surround track, and one for each channel of any other."""
    if layout.nb_channels > 2:
        rows = _read_excerpts(probed, replace(track, inputs=tuple(range(layout.nb_channels))))
        activities = ChannelActivity.from_inputs([rows], len(rows), finder)
        if not _is_surround_mix(dict(zip(list_speaker_names(layout), activities, strict=False)), rows):
            return [
                _Candidate(replace(track, inputs=(index,)), rows[index], activity)
                for index, activity in enumerate(activities)
            ]
    stereo = _read_excerpts(probed, track)
    activity = ChannelActivity.from_audio([stereo], finder)
    channel = activity.channel
    if not activity.speech_s and _is_timecode(stereo[0]) != _is_timecode(stereo[1]):
        channel = "right" if _is_timecode(stereo[0]) else "left"
    return [_Candidate(replace(track, channel=channel), on_channel(stereo, channel).mean(axis=0), activity)]


def _is_surround_mix(speakers: dict[str, ChannelActivity], rows: np.ndarray) -> bool:
    """Return whether a track names its loudspeakers, and has any speech in the centre or on both front channels.

    The names alone prove nothing, because FLAC, AAC and many programs assign them by the number of channels. A
    track without any speech counts too, unless one of its channels, ``rows``, has timecode.
    """
    if not {"FL", "FR"} <= speakers.keys():
        return False
    with_speech = {name for name, activity in speakers.items() if activity.speech_s}
    is_in_front = {"FL", "FR"} <= with_speech and speakers["FL"].pair_with(speakers["FR"]).channel is None
    return "FC" in with_speech or is_in_front or not (with_speech or any(map(_is_timecode, rows)))


def _read_excerpts(probed: Probe, source: VoiceSource) -> np.ndarray:
    """Return the excerpts of a track end to end, with a row for each of the source's ``inputs``, or else as stereo."""
    excerpts = []
    for start_s, duration_s in _iter_excerpt_spans(probed):
        excerpt = np.zeros((len(source.inputs) or 2, round(duration_s * SOUND_RATE)), np.float32)
        if blocks := list(iter_source_blocks(probed, source, start_s, duration_s, SOUND_RATE, 2)):
            excerpt[:] = np.concatenate(blocks, axis=1)
        excerpts.append(excerpt)
    return np.concatenate(excerpts, axis=1)


def _iter_excerpt_spans(probed: Probe) -> Iterator[tuple[float, float]]:
    """Yield the start and duration of evenly spread excerpts, or of the whole video if it is short."""
    start_s = float(probed.pts_s[0])
    if probed.duration_s <= _MAX_EXCERPTS * _EXCERPT_S:
        yield start_s, probed.duration_s
        return
    for index in range(_MAX_EXCERPTS):
        yield start_s + (index + 0.5) * probed.duration_s / _MAX_EXCERPTS - _EXCERPT_S / 2, _EXCERPT_S
