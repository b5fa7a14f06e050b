"""The measure ``speaker``: whether the person of a window speaks or listens, and whether somebody else speaks too."""

from typing import Any

import numpy as np
from pydantic import Field

from faceloom.curation._audio.lip_sync import LipSync, lip_shape
from faceloom.curation._audio.roles import (
    LISTENING_REASON,
    MAX_LISTENING_S,
    OVERLAP_REASON,
    SPEAKER_MEASURE,
    TURNS_REVISION,
)
from faceloom.curation._audio.speech import SPEECH_FILE, SpeechFinder
from faceloom.curation._audio.turns import SpeakerTurns, sum_moments_s
from faceloom.curation._audio.voices import LipTrack, VoiceStates
from faceloom.curation.measure._turns import find_shot_turns
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SOUND_RATE, SourceWindow, Window
from faceloom.weights.models import model_path

_LEAST_SPEECH_S = 0.5
_CLEAR = 2 / 3  # share of the speech that decides the role
_EYE_CORNERS, _EYES_CM = (33, 263), 8.9  # the outer ones, and their distance in the canonical face


class Speaker(Measure):
    """Tells whether the person speaks, listens or is silent, by comparing everybody's lips with the audio."""

    max_listening_s: float | None = Field(None, ge=0)
    """Longest time of a window in which only another voice may be heard."""
    max_overlap_s: float | None = Field(None, ge=0)
    """Longest time of a window in which a second person in the picture may speak too."""

    name = SPEAKER_MEASURE
    revision = TURNS_REVISION
    statistics = {
        "speaking_s": ("s", "time in which the person speaks"),
        "listening_s": ("s", "time in which somebody else speaks, and the person does not"),
        "overlap_s": ("s", "time in which the person and another one in the picture speak at once"),
    }
    text_columns = {"role": "speaking, listening or silent; null if that cannot be judged"}
    limits = (
        Limit(
            "overlap",
            "overlap_s",
            at_most="max_overlap_s",
            says=OVERLAP_REASON + " for {}",
            label="two people speak at once",
        ),
        Limit(
            "listens",
            "listening_s",
            at_most="max_listening_s",
            says=LISTENING_REASON + " for {}",
            label="somebody else speaks",
        ),
    )
    models = (SPEECH_FILE,)

    def weight_hashes(self) -> list[str]:
        """The hashes of the speech detector, and of what compares lips and audio."""
        return [*super().weight_hashes(), self._read_fit().fingerprint]

    def load(self, device: str) -> SpeechFinder:
        """The speech detector."""
        return SpeechFinder(model_path(SPEECH_FILE, "measures.speaker"))

    def __call__(self, window: Window) -> dict[str, Any]:
        """Without audio, all is None. A stored sample shows nobody else, so its overlap is None."""
        if isinstance(window, SourceWindow):
            return measure_speaker_role(window, self.loaded, self._own_versions.lip_sync)
        return summarise_voices(self._find_sample_turns(window).between(0.0, window.length / window.fps)) | {
            "overlap_s": None
        }

    def _read_fit(self) -> LipSync:
        return LipSync.read(version=self._own_versions.lip_sync)

    def _find_sample_turns(self, window: Window) -> SpeakerTurns:
        audio = window.audio()
        points = window.landmarks(None)
        eyes_px = np.linalg.norm(points[:, _EYE_CORNERS[0]] - points[:, _EYE_CORNERS[1]], axis=1)
        lips = LipTrack(np.arange(len(points)) / window.fps, lip_shape(points * (_EYES_CM / eyes_px)[:, None, None]))

        def read(start_s: float, duration_s: float) -> np.ndarray | None:
            first = round(start_s * SOUND_RATE)
            count = round(duration_s * SOUND_RATE)
            return None if audio is None else np.pad(audio, (0, count))[None, first : first + count]

        return SpeakerTurns(lips, [], read, 0.0, window.length / window.fps, self.loaded, self._read_fit())


def measure_speaker_role(window: SourceWindow, finder: SpeechFinder, version: int) -> dict[str, Any]:
    """The results of :class:`Speaker`, with this ``version`` of the weights ``lip_sync``."""
    start_s = float(window.shot.times_s[window.start])
    return summarise_voices(
        find_shot_turns(window, finder, version).between(start_s, start_s + window.length / window.fps)
    )


def summarise_voices(found: VoiceStates | None) -> dict[str, Any]:
    """The results of :class:`Speaker` for a window with these moments."""
    if found is None:
        return dict.fromkeys([*Speaker.statistics, *Speaker.text_columns])
    speech_s, _, speaking_s, listening_s, overlap_s = map(sum_moments_s, found)
    role = None
    if speech_s < _LEAST_SPEECH_S:
        role = "silent" if found.moving.mean() < 0.5 else None  # else the voice may have been muted, or not noticed
    elif speaking_s >= _CLEAR * speech_s:
        role = "speaking"
    elif listening_s >= _CLEAR * speech_s and listening_s > MAX_LISTENING_S:
        role = "listening"
    return {"speaking_s": speaking_s, "listening_s": listening_s, "overlap_s": overlap_s, "role": role}
