"""Measures the audio around a window: speech, and whether the lips match it.

The statistics are about the shot, because a sample is too short to tell.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import av
import numpy as np
from pydantic import Field, model_validator

from faceloom.curation._audio.lip_sync import LEAST_GAIN, LipSync, lip_features, sound_features
from faceloom.curation._audio.roles import TURNS_REVISION, is_silent_or_listening
from faceloom.curation._audio.speech import FRAME_S, SPEECH, SPEECH_FILE, SpeechFinder
from faceloom.curation.footage._soundtrack import hearing
from faceloom.curation.footage._soundtrack.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.curation.footage.video import FrameReader
from faceloom.curation.measure._speaker import measure_speaker_role
from faceloom.curation.measure._turns import find_shot_turns, measure_shot_lips
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SOUND_RATE as SOUND_RATE
from faceloom.curation.measure.view import Shot, SourceWindow, Window
from faceloom.weights.models import file_sha256, model_path, user_path

if TYPE_CHECKING:
    from faceloom.curation._audio.syncnet import SyncNet

SPEECH_KEY = "sound.measure"
"""The config key that asks for the network that hears speech."""
SYNCNET_FILE = "syncnet"
"""The network that may compare lips and sound, by its name in ``faceloom/weights/models.toml``."""
SYNCNET_KEY = "sound.syncnet"
"""The config key that asks for it."""

_COMPARED_S = 16.0  # of a shot's lips and sound; more takes longer and is hardly surer
_LEAST_SPEECH, _LEAST_FOUND = 0.5, 0.9  # shares of that time without which lips and sound are not compared
_LEAST_SPEECH_OF_TURN = 0.3  # a turn includes the pauses around it
_STILL_CM = 0.2  # by which the gap between still lips changes within a second; 2 % of talkers' speech stays below it


class SoundConfig(Measure):
    """What is measured of a clip's audio, and the limits for it. Clips without audio pass them, unless it is ``required``."""

    measure: bool = False
    """Whether speech is detected, and the lips are compared with the audio. The other settings of this section need it."""
    min_speech_share: float | None = Field(None, gt=0, le=1)
    """Smallest share of the shot that must have speech."""
    required: bool = Field(False, exclude_if=lambda required: not required)
    """Whether a clip without audio counts as having no speech, so that ``min_speech_share`` rejects it."""
    max_still_lips_share: float | None = Field(None, ge=0, lt=1)
    """Largest share of the shot that may have speech while the lips are still."""
    max_offset_ms: float | None = Field(None, gt=0)
    """Largest offset between lips and audio, in ms. ``fix_sync`` does not change what is measured."""
    min_sync_gain: float | None = None
    """How well lip motion must match the audio. 0.2 is enough to find most dubbing and voices of others; with ``syncnet``,
    use 3."""
    fix_sync: bool = False
    """Whether the audio of a sample is shifted if the lips are out of sync."""
    max_unfixed_ms: float | None = Field(None, gt=0, exclude_if=lambda most: most is None)
    """With ``fix_sync``: a larger offset, in ms, is fixed even if ``sync_gain`` is below 0.3, so that none that was measured
    stays in a sample."""
    sync_fit: str | None = None
    """A file that ``faceloom calibrate --sync`` has made from your own footage, to compare lips and audio with. All workers
    must be able to read it."""
    syncnet: bool = False
    """Whether SyncNet compares lips and audio instead, from a file that you supply. ``min_sync_gain`` is then a limit for its
    confidence."""
    own_turns: bool = Field(False, exclude_if=lambda own_turns: not own_turns)
    """Whether the statistics cover only the person's turn, not the shot, so that the turns of a dialogue pass. A window with
    another voice then has only ``speech_share``; the measure ``speaker`` has limits for it."""
    allow_silent: bool = Field(False, exclude_if=lambda allow_silent: not allow_silent)
    """Whether a window passes if its person is silent, or only listens. It has none of these statistics, and
    ``measures.speaker.max_listening_s`` spares it. ``build --silent-share`` sets this."""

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
    _effects = {
        "measure": ("decides whether the audio is measured", tuple(statistics)),
        "required": ("decides whether clips without audio are judged", ("speech_share", "no_audio")),
        "sync_fit": ("decides how the lips are compared with the audio", ("sync_offset_ms", "sync_gain")),
        "syncnet": ("decides how the lips are compared with the audio", ("sync_offset_ms", "sync_gain")),
        "own_turns": ("decides which part of the shot is measured", tuple(statistics)),
        "allow_silent": ("decides whether silent people are judged", tuple(statistics)),
        "fix_sync": ("shifts the audio of samples, and decides no clip", ()),
        "max_unfixed_ms": ("decides which offsets are fixed", ()),
    }

    @property
    def wanted_by(self) -> str | None:
        """The config key that asks for this measure; None if it is off."""
        return SPEECH_KEY if self.measure else None

    def weight_hashes(self) -> list[str]:
        """The hashes of the speech detector, and of what compares lips and audio."""
        turns = [f"turns {TURNS_REVISION}"] if self.own_turns or self.allow_silent else []
        if not self.syncnet:
            return [*super().weight_hashes(), self._read_fit().fingerprint, *turns]
        from faceloom.curation._audio.syncnet import SyncNet

        file = user_path(SYNCNET_FILE, SYNCNET_KEY)
        SyncNet(file)  # else a wrong file would stop only the workers
        return [*super().weight_hashes(), file_sha256(file), *turns]

    def load(self, device: str) -> "SoundTools":
        """The networks."""
        return SoundTools.load(self)

    def __call__(self, window: Window) -> dict[str, float | None]:
        """A shot is decoded when its first window is measured."""
        assert isinstance(window, SourceWindow)
        unknown: dict[str, float | None] = dict.fromkeys(self.statistics)
        if self.required:
            unknown["speech_share"] = 0.0
        if not window.shot.probed.has_audio:
            return unknown
        if self.allow_silent and self._is_silent(window):
            return dict.fromkeys(self.statistics)
        if self.own_turns:
            return unknown | _turn_statistics(window, self.loaded, self._own_versions.lip_sync)
        return unknown | sound_statistics(window.shot, window.start, window.start + window.length, self.loaded)

    def _is_silent(self, window: SourceWindow) -> bool:
        """A muted track does not tell whether the person speaks."""
        found = measure_speaker_role(window, self.loaded.speech, self._own_versions.lip_sync)
        audio = window.audio() if is_silent_or_listening(found["role"], found["speaking_s"]) else None
        return audio is not None and peak_amplitude(audio) > SILENCE_AMPLITUDE

    def _read_fit(self) -> LipSync:
        return LipSync.read(self.sync_fit, self._own_versions.lip_sync)

    @model_validator(mode="before")
    @classmethod
    def _measure_for_others(cls, data: Any) -> Any:
        """Measuring is on if another setting needs it, unless it is set."""
        if isinstance(data, dict) and "measure" not in data:
            return {**data, "measure": any(map(_is_set, data.values()))}
        return data

    @model_validator(mode="after")
    def _needs_measuring(self) -> "SoundConfig":
        needing = [name for name, value in self if name != "measure" and _is_set(value)]
        if needing and not self.measure:
            raise ValueError(f"sound.{needing[0]} needs sound.measure=true")
        if self.syncnet and self.sync_fit is not None:
            raise ValueError("sound.sync_fit has no effect with sound.syncnet=true; leave one of them out")
        return self


def _is_set(value: Any) -> bool:
    return value is not None and value is not False


@dataclass(frozen=True)
class SoundTools:
    """What a worker keeps loaded to judge sound."""

    speech: SpeechFinder
    sync: LipSync
    syncnet: "SyncNet | None" = None
    """Compares lips and sound instead of ``sync``."""

    @classmethod
    def load(cls, config: SoundConfig) -> "SoundTools":
        """Raises :class:`faceloom.errors.UserError` if a file is missing or wrong."""
        syncnet = None
        if config.syncnet:
            from faceloom.curation._audio.syncnet import SyncNet

            syncnet = SyncNet(user_path(SYNCNET_FILE, SYNCNET_KEY))
        return cls(SpeechFinder(model_path(SPEECH_FILE, SPEECH_KEY)), config._read_fit(), syncnet)


def sound_statistics(shot: Shot, start: int, stop: int, tools: SoundTools) -> dict[str, float]:
    """The statistics of the audio around the frames ``[start, stop)`` of ``shot``. Those that are unknown are missing."""
    heard = _heard(shot, tools)
    if heard is None:
        return {}
    return {
        "speech_share": float(heard.speech.mean()),
        "still_lips_share": float((heard.speech & heard.still).mean()),
        **_sync(shot, heard, _times(shot, start, stop), _times(shot, 0, len(shot.times_s)), tools),
    }


def _turn_statistics(window: SourceWindow, tools: SoundTools, version: int) -> dict[str, float]:
    """The same for the person's turn around ``window``, which this ``version`` of the weights ``lip_sync`` finds.

    Only a voice over resting lips, or that of another person in the picture, ends a turn. So dubbing is judged as a whole,
    and not by the stretches that happen to match.
    """
    shot = window.shot
    turns = find_shot_turns(window, tools.speech, version)
    heard = _heard(shot, tools)
    window_s = _times(shot, window.start, window.start + window.length)
    if heard is None:
        return {}
    shared = turns.has_other_voice(*window_s)
    turn_s = window_s if shared else turns.extend_within_turn(*window_s, _COMPARED_S)
    frames = slice(*(round((time_s - shot.times_s[0]) / FRAME_S) for time_s in turn_s))
    speech = {"speech_share": float(heard.speech[frames].mean())}
    if shared:
        return speech
    still = {"still_lips_share": float((heard.speech & heard.still)[frames].mean())}
    return speech | still | _sync(shot, heard, window_s, turn_s, tools, _LEAST_SPEECH_OF_TURN)


@dataclass(frozen=True, eq=False)
class _Heard:
    """Of a shot with audio: the lips ``[T, 3]`` in each analysed frame, and the frames of audio with speech and with still
    lips, ``[N]``.
    """

    lips: np.ndarray
    speech: np.ndarray
    still: np.ndarray


def _heard(shot: Shot, tools: SoundTools) -> _Heard | None:
    if SoundConfig.name not in shot.memo:
        shot.memo[SoundConfig.name] = _hear(shot, tools)
    heard: _Heard | None = shot.memo[SoundConfig.name]
    return heard


def _hear(shot: Shot, tools: SoundTools) -> _Heard | None:
    probed = shot.probed
    start_s, stop_s = _times(shot, 0, len(shot.times_s))
    try:
        blocks = hearing.iter_voice_blocks(probed, shot._hearing, start_s, stop_s - start_s, SOUND_RATE, 1)
        speech = tools.speech.probabilities(blocks) >= SPEECH
    except (av.FFmpegError, ValueError):  # as when the sample's own audio is read
        return None
    if not len(speech):
        return None
    lips = measure_shot_lips(shot).shape
    return _Heard(lips, speech, _still(shot, lips[:, 0], len(speech)))


def _still(shot: Shot, gap: np.ndarray, frames: int) -> np.ndarray:
    """Whether lips with the ``gap[T]`` are still during each of so many ``frames`` of audio; bool ``[N]``."""
    times_s = shot.times_s
    seen = np.isfinite(gap)
    gap = np.interp(times_s, times_s[seen], gap[seen])
    second = round(shot.fps / 2) * 2 + 1
    around = np.lib.stride_tricks.sliding_window_view(np.pad(gap, second // 2, mode="edge"), second)
    low, high = np.percentile(around, [5, 95], axis=1)
    heard_s = times_s[0] + (np.arange(frames) + 0.5) * FRAME_S
    return np.asarray((high - low < _STILL_CM)[np.searchsorted(times_s[1:], heard_s)])


def _sync(
    shot: Shot,
    heard: _Heard,
    window_s: tuple[float, float],
    within_s: tuple[float, float],
    tools: SoundTools,
    least_speech: float = _LEAST_SPEECH,
) -> dict[str, float]:
    """The delay between lips and audio in up to :data:`_COMPARED_S` of the times ``within_s``, around ``window_s``."""
    times_s = shot.times_s
    probed = shot.probed
    first_s, last_s = within_s
    start_s = max(first_s, min((window_s[0] + window_s[1] - _COMPARED_S) / 2, last_s - _COMPARED_S))
    stop_s = min(last_s, start_s + _COMPARED_S)
    speech = heard.speech[round((start_s - times_s[0]) / FRAME_S) : round((stop_s - times_s[0]) / FRAME_S)]
    compared = (start_s <= times_s) & (times_s < stop_s)
    found = np.isfinite(heard.lips[compared]).all(axis=1)
    if speech.mean() < least_speech or found.mean() < _LEAST_FOUND:
        return {}
    sound = hearing.read_voice_audio(probed, shot._hearing, start_s, stop_s - start_s, SOUND_RATE, 1)
    if sound is None:
        return {}
    if tools.syncnet is None:
        features = sound_features(sound[0])
        seen = lip_features(heard.lips[compared], times_s[compared], start_s, len(features))
        delay = tools.sync.delay(seen, features)
        least = LEAST_GAIN
    else:
        from faceloom.curation._audio.syncnet_input import LEAST_CONFIDENCE, PICTURES_PER_S

        at_s = start_s + np.arange(sound.shape[1] * PICTURES_PER_S // SOUND_RATE) / PICTURES_PER_S
        faces = _faces(shot, np.flatnonzero(compared)[found], at_s)
        delay = tools.syncnet.delay(faces, sound[0])
        least = LEAST_CONFIDENCE
    offset = {"sync_offset_ms": delay.offset_ms} if delay.gain >= least else {}
    return {"sync_gain": delay.gain, **offset}


def _faces(shot: Shot, seen: np.ndarray, at_s: np.ndarray) -> Iterator[np.ndarray]:
    """The face at the times ``at_s[T]``, for SyncNet. It was found in the frames ``seen`` of the shot."""
    from faceloom.curation._audio.syncnet_input import face_picture, face_places  # imports SciPy

    record = shot.record
    points = record.points[seen, :, :2] * [record.width, record.height]
    corners = np.concatenate([points.min(axis=1), points.max(axis=1)], axis=1)
    boxes = np.stack([np.interp(at_s, shot.times_s[seen], column) for column in corners.T], axis=1)
    shown = np.searchsorted(shot.probed.pts_s, at_s + 1e-4, side="right") - 1
    frames = FrameReader(shot.probed).frames(shown)
    return (face_picture(frame, *place) for frame, place in zip(frames, face_places(boxes), strict=True))


def _times(shot: Shot, start: int, stop: int) -> tuple[float, float]:
    """When the frames ``[start, stop)`` of the shot begin and end, in seconds."""
    return float(shot.times_s[start]), float(shot.times_s[stop - 1]) + 1 / shot.fps
