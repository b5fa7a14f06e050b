"""The measure ``sound``, which detects speech and checks whether the lips match it.

A window is too short to judge, so the fractions of speech describe the shot around it. With ``own_turns``, they describe
the person's *turn* instead, the part of the shot in which no other voice is heard.

The offset between lips and audio, and a score called *gain* for how well they match, are read from the decision for the
whole video (:mod:`faceloom.curation.audio.recording_sync`). Optionally, SyncNet estimates both for each window.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np
from pydantic import Field, model_validator

from faceloom.curation.audio.lip_sync import LipSync
from faceloom.curation.audio.recording_sync import (
    NO_EVIDENCE,
    SyncDecision,
    SyncEvidence,
    SyncModel,
    decide_sync,
    measure_evidence,
)
from faceloom.curation.audio.roles import TURNS_REVISION, is_silent_or_listening
from faceloom.curation.audio.speech import FRAME_S, SOUND_RATE, SPEECH, SPEECH_FILE, SpeechFinder
from faceloom.curation.audio.sync_network import SyncNetwork
from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.speaker import measure_speaker_role
from faceloom.curation.measure.turns import find_shot_turns, measure_shot_lips
from faceloom.curation.measure.view import Shot, SourceWindow, Window
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.weights.models import file_sha256, model_path, user_path
from faceloom.weights.own import WeightsConfig

if TYPE_CHECKING:
    from faceloom.curation.audio.syncnet import SyncNet

SPEECH_KEY = "sound.measure"
"""The config key that enables this measure, and with it the speech detector."""
SYNCNET_FILE = "syncnet"
"""The name in ``faceloom/weights/models.toml`` of SyncNet, an optional model that compares lips and audio."""
SYNCNET_KEY = "sound.syncnet"
"""The config key that enables SyncNet."""

_NOTICEABLE_OFFSET_MS = 80.0
"""Viewers do not notice a smaller offset between lips and audio."""
_MAX_COMPARED_S = 16.0
"""The longest span around a window in which the voice is judged."""
_MIN_SPEECH_FRACTION = 0.5
"""The fraction of a span that must have speech for lips and audio to be compared."""
_MIN_FACE_FRACTION = 0.9
"""The fraction of a span's frames in which the face must have been found for lips and audio to be compared."""
_MIN_TURN_SPEECH_FRACTION = 0.3
"""The fraction of speech that is required in a turn. It is lower than for a shot, because a turn includes the pauses
around it.
"""
_MAX_STILL_RANGE_CM = 0.2
"""Lips count as still if the gap between them varies by less than this within a second. 2 % of real speech stays below
it.
"""


class SoundConfig(PackagedMeasure):
    """The measure of speech and lip sync, with its settings. Videos without audio pass its limits, unless ``required``
    is set.
    """

    measure: bool = False
    """Whether to detect speech and measure lip sync. All other ``sound`` settings require this."""
    min_speech_share: float | None = Field(None, gt=0, le=1)
    """Minimum fraction of the shot that must contain speech."""
    required: bool = False
    """Whether a video without audio counts as having no speech, so that ``min_speech_share`` rejects it."""
    max_still_lips_share: float | None = Field(None, ge=0, lt=1)
    """Maximum fraction of the shot that may contain speech while the lips are still."""
    max_offset_ms: float | None = Field(None, gt=0)
    """Maximum offset between lips and audio, in ms. The offset is measured before ``fix_sync`` corrects it."""
    min_sync_gain: float | None = None
    """Minimum score for how well the lip motion matches the audio. 0.2 is enough to detect most dubbing and other
    people's voices; with ``syncnet``, use 3."""
    fix_sync: bool = False
    """Whether to shift the audio of a sample if it is out of sync with the lips."""
    max_unfixed_ms: float | None = Field(None, gt=0)
    """A measured offset larger than this, in ms, is corrected. Offsets above 80 ms are corrected in any case. Requires
    ``fix_sync``."""
    refine_offset: bool = Field(False, exclude_if=lambda refine: not refine)
    """Whether ``max_unfixed_ms`` was chosen for a model that needs the sync to the frame, so that an export corrects
    nothing further. A build sets this itself."""
    sync_fit: str | None = None
    """A lip-sync model that ``faceloom calibrate --sync`` has fitted to your own footage. All workers must be able to
    read the file."""
    syncnet: bool = False
    """Whether to measure lip sync with SyncNet, whose weights you must supply. ``min_sync_gain`` is then a threshold on
    SyncNet's confidence."""
    own_turns: bool = False
    """Whether the statistics cover only the person's own speaking turn instead of the whole shot, so that the turns of
    a dialogue pass. For a window that contains another voice, the lips are then not judged.
    To reject such windows, add the measure ``speaker``."""
    allow_silent: bool = False
    """Whether a window passes if the person is silent or only listening. Such a window gets only its video's
    ``sync_offset_ms``, and is exempt from ``measures.speaker.max_listening_s``. ``build --silent-share`` turns this on."""

    name = "sound"
    statistics = {
        "speech_share": ("share", "share of the shot around the window in which somebody speaks"),
        "still_lips_share": ("share", "share of that shot in which somebody speaks while the lips are still"),
        "sync_offset_ms": ("ms", "by how much the lips come later than the sound; below 0, they come earlier"),
        "sync_gain": (
            "score",
            "how well lips and sound go together; 0 if not at all. With sound.syncnet, SyncNet's confidence",
        ),
    }
    limits = (
        Limit(
            "no_speech",
            "speech_share",
            at_least="min_speech_share",
            says="somebody speaks in {} of the shot",
            label="too little speech",
        ),
        Limit(
            "still_lips",
            "still_lips_share",
            at_most="max_still_lips_share",
            says="somebody speaks while the lips are still in {} of the shot",
            label="speech with still lips",
        ),
        Limit(
            "voice",
            "sync_gain",
            at_least="min_sync_gain",
            says="lip motion matches the audio with a score of {}",
            label="voice does not match the lips",
        ),
        Limit(
            "out_of_sync",
            "sync_offset_ms",
            at_most="max_offset_ms",
            says="lips and audio are {} apart",
            absolute=True,
            label="audio out of sync",
        ),
    )
    models = (SPEECH_FILE,)
    setting_effects = {
        "measure": ("determines whether the audio is measured", tuple(statistics)),
        "required": ("determines whether videos without audio are filtered", ("speech_share", "no_audio")),
        "sync_fit": ("determines how the lips are compared with the audio", ("sync_offset_ms", "sync_gain")),
        "syncnet": ("determines how the lips are compared with the audio", ("sync_offset_ms", "sync_gain")),
        "own_turns": ("determines which part of the shot is measured", tuple(statistics)),
        "allow_silent": ("determines whether silent people are filtered", tuple(statistics)),
        "fix_sync": ("shifts the audio of samples, and rejects nothing", ()),
        "max_unfixed_ms": ("determines which offsets are corrected", ()),
        "refine_offset": ("determines which offsets are corrected", ()),
    }
    window_inputs = ("others", "voice")

    @property
    def wanted_by(self) -> str | None:
        """The config key that enables this measure, or None if it is off."""
        return SPEECH_KEY if self.measure else None

    def weight_hashes(self) -> list[str]:
        """Return the hashes of the speech detector and the lip-sync model, and the revision of the speaker turns if
        they are used.
        """
        turns_revision = [f"turns {TURNS_REVISION}"] if self.own_turns or self.allow_silent else []
        if not self.syncnet:
            fit = LipSync.read(self.sync_fit, self.weight_versions.lip_sync)
            return [*super().weight_hashes(), fit.fingerprint, *turns_revision]
        from faceloom.curation.audio.syncnet import SyncNet

        file = user_path(SYNCNET_FILE, SYNCNET_KEY)
        SyncNet(file)  # Validate the file now, or a wrong one would fail only in the workers.
        return [*super().weight_hashes(), file_sha256(file), *turns_revision]

    @classmethod
    def make_window_key(cls, window: SourceWindow, hash_shot: Callable[[Shot], str]) -> list[object]:
        """Return the part of a cache key that identifies ``window``, and the sync that was decided for its face."""
        return super().make_window_key(window, hash_shot) + ([window.shot.sync] if window.shot.sync else [])

    def load(self, device: str) -> "SoundTools":
        """Load the speech detector and the models that compare lips and audio."""
        return SoundTools.load(self)

    def __call__(self, window: Window) -> dict[str, float | None]:
        """Return the speech and sync statistics of the audio around ``window``, with None for those that cannot be
        judged.

        Speech is detected in the whole shot when its first window is measured.
        """
        # This measure runs only during curation, when a window is read from its source video.
        assert isinstance(window, SourceWindow)
        defaults: dict[str, float | None] = dict.fromkeys(self.statistics)
        if self.required:
            defaults["speech_share"] = 0.0
        if not window.shot.probed.has_audio:
            return defaults
        frames = window.start, window.start + window.length
        # A listener's audio is shifted like that of the speaker, so every window gets the offset.
        offset = _read_offset(window.shot, _get_span_s(window.shot, *frames), self.loaded)
        if self.allow_silent and self._is_silent(window):
            return dict.fromkeys(self.statistics) | offset
        if self.own_turns:
            return defaults | offset | _measure_turn(window, self.loaded, self.weight_versions.lip_sync)
        return defaults | sound_statistics(window.shot, *frames, self.loaded)

    def _is_silent(self, window: SourceWindow) -> bool:
        """Return whether the person is silent or only listens.

        The result is False for muted audio, which does not show whether the person speaks.
        """
        speaker_results = measure_speaker_role(window, self.loaded.speech, self.weight_versions.lip_sync)
        audio = (
            window.audio() if is_silent_or_listening(speaker_results["role"], speaker_results["speaking_s"]) else None
        )
        return audio is not None and peak_amplitude(audio) > SILENCE_AMPLITUDE

    def choose_delay_ms(self, offset_ms: float | None) -> float:
        """Return the delay that corrects a measured offset, or 0 if the audio is left unchanged.

        A negative delay moves the audio earlier.
        """
        max_unfixed_ms = min(_NOTICEABLE_OFFSET_MS, self.max_unfixed_ms or _NOTICEABLE_OFFSET_MS)
        return offset_ms if self.fix_sync and offset_ms is not None and abs(offset_ms) > max_unfixed_ms else 0.0

    @model_validator(mode="before")
    @classmethod
    def _enable_if_needed(cls, data: Any) -> Any:
        """Turn ``measure`` on if another setting needs it, unless the user has set it explicitly."""
        if isinstance(data, dict) and "measure" not in data:
            return {**data, "measure": any(map(_is_set, data.values()))}
        return data

    @model_validator(mode="after")
    def _check_settings(self) -> "SoundConfig":
        """Reject settings that would have no effect: any without ``measure``, and ``sync_fit`` together with ``syncnet``."""
        dependent_settings = [name for name, value in self if name != "measure" and _is_set(value)]
        if dependent_settings and not self.measure:
            raise ValueError(f"sound.{dependent_settings[0]} needs sound.measure=true")
        if self.syncnet and self.sync_fit is not None:
            raise ValueError("sound.sync_fit has no effect with sound.syncnet=true; remove one of them")
        return self


def _is_set(value: Any) -> bool:
    """Return whether the value of a setting is neither None nor False."""
    return value is not None and value is not False


@dataclass(frozen=True)
class SoundTools:
    """The models that a worker keeps loaded to measure speech and lip sync."""

    speech: SpeechFinder
    sync: SyncModel
    syncnet: "SyncNet | None" = None
    """If present, SyncNet compares lips and audio in place of ``sync``."""

    @classmethod
    def load(cls, config: SoundConfig) -> "SoundTools":
        """Load the models that ``config`` selects. Raises :class:`faceloom.errors.UserError` if a file is missing or
        invalid.
        """
        syncnet = None
        if config.syncnet:
            from faceloom.curation.audio.syncnet import SyncNet

            syncnet = SyncNet(user_path(SYNCNET_FILE, SYNCNET_KEY))
        speech = SpeechFinder(model_path(SPEECH_FILE, SPEECH_KEY))
        return cls(speech, load_sync_model(config, config.weight_versions), syncnet)


def sound_statistics(shot: Shot, start: int, stop: int, tools: SoundTools) -> dict[str, float]:
    """Return the statistics of the audio around the frames ``[start, stop)`` of ``shot``. Unknown statistics are omitted.

    The fractions of speech and of speech with still lips cover the whole shot. The voice is judged on up to 16 s of it.
    """
    activity = _get_shot_activity(shot, tools)
    if activity is None:
        return {}
    window_s = _get_span_s(shot, start, stop)
    return {
        "speech_share": float(activity.speech.mean()),
        "still_lips_share": float((activity.speech & activity.still).mean()),
        **_read_offset(shot, window_s, tools),
        **_judge_voice(shot, activity, window_s, _get_span_s(shot, 0, len(shot.times_s)), tools),
    }


def _measure_turn(window: SourceWindow, tools: SoundTools, version: int) -> dict[str, float]:
    """Return the speech and sync statistics of the person's turn around ``window``. Unknown statistics are omitted.

    A turn ends only at a voice that is heard over resting lips, or that belongs to another person in the frame. So
    dubbed footage is judged as a whole, and not by the parts that happen to match. If the window itself has another
    voice, only its ``speech_share`` is returned.

    Args:
        version: The version of the ``lip_sync`` weights with which turns are found.
    """
    shot = window.shot
    turns = find_shot_turns(window, tools.speech, version)
    activity = _get_shot_activity(shot, tools)
    window_s = _get_span_s(shot, window.start, window.start + window.length)
    if activity is None:
        return {}
    has_other_voice = turns.has_other_voice(*window_s)
    turn_s = window_s if has_other_voice else turns.extend_within_turn(*window_s, _MAX_COMPARED_S)
    audio_frames = slice(*(round((time_s - shot.times_s[0]) / FRAME_S) for time_s in turn_s))
    speech_statistics = {"speech_share": float(activity.speech[audio_frames].mean())}
    if has_other_voice:
        return speech_statistics
    still_statistics = {"still_lips_share": float((activity.speech & activity.still)[audio_frames].mean())}
    return (
        speech_statistics
        | still_statistics
        | _judge_voice(shot, activity, window_s, turn_s, tools, _MIN_TURN_SPEECH_FRACTION)
    )


def load_sync_model(config: SoundConfig, versions: WeightsConfig) -> SyncModel:
    """Load the model that decides the lip sync: the user's ``sync_fit``, or else Faceloom's own network."""
    return LipSync.read(config.sync_fit) if config.sync_fit else SyncNetwork.read(versions.sync_network)


def measure_shot_sync(shot: Shot, model: SyncModel) -> SyncEvidence:
    """Compare the lips in a whole shot with its audio. The result is empty if no audio can be decoded."""
    import av

    from faceloom.video.audio import voice_reader

    start_s, stop_s = _get_span_s(shot, 0, len(shot.times_s))
    try:
        audio = voice_reader.read_voice_audio(shot.probed, shot.voice_source, start_s, stop_s - start_s, SOUND_RATE, 1)
    except av.FFmpegError, ValueError:
        return NO_EVIDENCE
    if audio is None:
        return NO_EVIDENCE
    return measure_evidence(model, measure_shot_lips(shot).shape, shot.times_s, audio[0])


def _get_shot_sync(shot: Shot, model: SyncModel) -> SyncDecision:
    """Return the sync that was decided for the video. A shot that is measured without its video is decided alone."""
    if shot.sync is None and "_sync" not in shot.memo:
        (shot.memo["_sync"],) = decide_sync([measure_shot_sync(shot, model)])
    decision: SyncDecision = shot.sync or shot.memo["_sync"]
    return decision


def _read_offset(shot: Shot, window_s: tuple[float, float], tools: SoundTools) -> dict[str, float]:
    """Return the ``sync_offset_ms`` of a window, or nothing if it is unknown or left to SyncNet."""
    offset_ms = None if tools.syncnet else _get_shot_sync(shot, tools.sync).get_offset_ms(*window_s)
    return {} if offset_ms is None else {"sync_offset_ms": offset_ms}


@dataclass(frozen=True, eq=False)
class _ShotActivity:
    """The lip motion and the speech in a shot that has audio.

    Attributes:
        lips: The lip shape in each analysed frame, ``[T, M]``; NaN where the face was lost.
        speech: Whether each audio frame of 32 ms has speech, bool ``[N]``.
        still: Whether the lips are still during each audio frame, bool ``[N]``.
    """

    lips: np.ndarray
    speech: np.ndarray
    still: np.ndarray


def _get_shot_activity(shot: Shot, tools: SoundTools) -> _ShotActivity | None:
    """Return the result of :func:`_detect_shot_activity`, which is computed once per shot."""
    if SoundConfig.name not in shot.memo:
        shot.memo[SoundConfig.name] = _detect_shot_activity(shot, tools)
    activity: _ShotActivity | None = shot.memo[SoundConfig.name]
    return activity


def _detect_shot_activity(shot: Shot, tools: SoundTools) -> _ShotActivity | None:
    """Detect speech and still lips in the whole shot. Return None if it has no audio that can be decoded."""
    import av

    from faceloom.video.audio import voice_reader

    probed = shot.probed
    start_s, stop_s = _get_span_s(shot, 0, len(shot.times_s))
    try:
        blocks = voice_reader.iter_voice_blocks(probed, shot.voice_source, start_s, stop_s - start_s, SOUND_RATE, 1)
        is_speech = tools.speech.probabilities(blocks) >= SPEECH
    except av.FFmpegError, ValueError:  # Audio that cannot be decoded counts as missing, as it does for the sample.
        return None
    if not len(is_speech):
        return None
    lips = measure_shot_lips(shot).shape
    return _ShotActivity(lips, is_speech, _find_still_lips(shot, lips[:, 0], len(is_speech)))


def _find_still_lips(shot: Shot, gap_cm: np.ndarray, num_audio_frames: int) -> np.ndarray:
    """Return whether the lips are still during each audio frame, as bool ``[num_audio_frames]``.

    Args:
        gap_cm: The gap between the lips in each analysed frame, ``[T]``; NaN where the face was lost.
    """
    times_s = shot.times_s
    has_face = np.isfinite(gap_cm)
    gap_cm = np.interp(times_s, times_s[has_face], gap_cm[has_face])

    # Take the range of the gap over about a second around each frame, which needs an odd number of frames.
    frames_per_second = round(shot.fps / 2) * 2 + 1
    neighbourhoods = np.lib.stride_tricks.sliding_window_view(
        np.pad(gap_cm, frames_per_second // 2, mode="edge"), frames_per_second
    )
    low, high = np.percentile(neighbourhoods, [5, 95], axis=1)

    # Give each audio frame the result of the analysed frame that is shown at its middle.
    audio_times_s = times_s[0] + (np.arange(num_audio_frames) + 0.5) * FRAME_S
    return np.asarray((high - low < _MAX_STILL_RANGE_CM)[np.searchsorted(times_s[1:], audio_times_s)])


def _judge_voice(
    shot: Shot,
    activity: _ShotActivity,
    window_s: tuple[float, float],
    bounds_s: tuple[float, float],
    tools: SoundTools,
    min_speech_fraction: float = _MIN_SPEECH_FRACTION,
) -> dict[str, float]:
    """Judge whether the voice belongs to the lips, over up to :data:`_MAX_COMPARED_S` seconds around a window.

    Args:
        window_s: The start and end of the window.
        bounds_s: The start and end of the shot or turn, within which the compared span must lie.

    Returns:
        ``sync_gain``, and with SyncNet also ``sync_offset_ms``, if its confidence is high enough. The result is
        empty if there is no audio, too little speech, or too few frames with the face.
    """
    from faceloom.video.audio import voice_reader

    times_s = shot.times_s
    probed = shot.probed
    first_s, last_s = bounds_s

    # Centre the span on the window, as far as the bounds allow.
    start_s = max(first_s, min((window_s[0] + window_s[1] - _MAX_COMPARED_S) / 2, last_s - _MAX_COMPARED_S))
    stop_s = min(last_s, start_s + _MAX_COMPARED_S)
    is_speech = activity.speech[round((start_s - times_s[0]) / FRAME_S) : round((stop_s - times_s[0]) / FRAME_S)]
    is_compared = (start_s <= times_s) & (times_s < stop_s)
    has_face = np.isfinite(activity.lips[is_compared]).all(axis=1)
    if is_speech.mean() < min_speech_fraction or has_face.mean() < _MIN_FACE_FRACTION:
        return {}

    if tools.syncnet is None:
        gain = _get_shot_sync(shot, tools.sync).get_gain(start_s, stop_s)
        return {} if gain is None else {"sync_gain": gain}

    from faceloom.curation.audio.syncnet_input import MIN_CONFIDENCE, PICTURES_PER_S

    audio = voice_reader.read_voice_audio(probed, shot.voice_source, start_s, stop_s - start_s, SOUND_RATE, 1)
    if audio is None:
        return {}
    face_times_s = start_s + np.arange(audio.shape[1] * PICTURES_PER_S // SOUND_RATE) / PICTURES_PER_S
    faces = _crop_syncnet_faces(shot, np.flatnonzero(is_compared)[has_face], face_times_s)
    delay = tools.syncnet.delay(faces, audio[0])
    offset = {"sync_offset_ms": delay.offset_ms} if delay.gain >= MIN_CONFIDENCE else {}
    return {"sync_gain": delay.gain, **offset}


def _crop_syncnet_faces(shot: Shot, face_frames: np.ndarray, times_s: np.ndarray) -> Iterator[np.ndarray]:
    """Return an iterator over SyncNet's input images, one for each of ``times_s``.

    Args:
        face_frames: The indices of the shot's frames in which the face was found. Its box is interpolated between them.
    """
    from faceloom.curation.audio.syncnet_input import face_picture, face_places  # imports SciPy
    from faceloom.video.frame_reader import FrameReader

    record = shot.record
    points = record.points[face_frames, :, :2] * [record.width, record.height]
    corners = np.concatenate([points.min(axis=1), points.max(axis=1)], axis=1)
    boxes = np.stack([np.interp(times_s, shot.times_s[face_frames], column) for column in corners.T], axis=1)

    # Find the source frame that is shown at each time. The slack of 0.1 ms absorbs rounding errors in the timestamps.
    source_indices = np.searchsorted(shot.probed.pts_s, times_s + 1e-4, side="right") - 1
    frames = FrameReader(shot.probed).frames(source_indices)
    return (face_picture(frame, *square) for frame, square in zip(frames, face_places(boxes), strict=True))


def _get_span_s(shot: Shot, start: int, stop: int) -> tuple[float, float]:
    """Return the times in seconds at which the frames ``[start, stop)`` of ``shot`` begin and end."""
    return float(shot.times_s[start]), float(shot.times_s[stop - 1]) + 1 / shot.fps
