"""The measure ``speaker``, which finds out whether a person speaks or listens, and whether somebody else speaks too.

Voices are attributed to people in *moments* of 0.2 s, and this module sums them up for a window. The *turns*
(:class:`SpeakerTurns`) say who speaks when, and their method ``between`` returns the moments of a time span.
"""

from typing import Any

import numpy as np
from pydantic import Field

from faceloom.curation.audio.lip_sync import LipSync, lip_shape
from faceloom.curation.audio.roles import (
    LISTENING_REASON,
    OVERLAP_REASON,
    SPEAKER_MEASURE,
    TURNS_REVISION,
    choose_role,
)
from faceloom.curation.audio.speech import SOUND_RATE, SPEECH_FILE, SpeechFinder
from faceloom.curation.audio.stored_turns import TURNS_MARGIN_S
from faceloom.curation.audio.turns import SpeakerTurns, sum_moments_s
from faceloom.curation.audio.voices import LipTrack, VoiceStates
from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.turns import find_shot_turns
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.landmarks.topology import LEFT_EYE_OUTER_CORNER, RIGHT_EYE_OUTER_CORNER
from faceloom.shards.format.ledger_columns import TURNS_COLUMN
from faceloom.weights.models import model_path

_EYE_CORNER_DISTANCE_CM = 8.9
"""The distance between the outer corners of the eyes in the canonical face."""


class Speaker(PackagedMeasure):
    """A measure of whether the person speaks, listens or is silent. It compares everybody's lips with the audio."""

    max_listening_s: float | None = Field(None, ge=0)
    """Maximum time in a window during which only someone else is speaking, in seconds."""
    max_overlap_s: float | None = Field(None, ge=0)
    """Maximum time in a window during which a second visible person speaks at the same time, in seconds."""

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
    displayed_meanings = {
        "speaking_s": "time for which the person speaks",
        "listening_s": "time for which somebody else speaks and the person does not",
        "overlap_s": "time for which the person and another visible person speak at once",
        "role": "speaking, listening or silent; null if it cannot be determined",
    }
    window_inputs = ("others", "voice")
    cache_tag = TURNS_COLUMN
    is_costly = True  # Other people are tracked only when this measure needs their lips.
    is_benchmarked = True
    has_optional_limits = False

    def weight_hashes(self) -> list[str]:
        """Return the hashes of the speech detector and of the lip-sync model."""
        return [*super().weight_hashes(), self._read_fit().fingerprint]

    def load(self, device: str) -> SpeechFinder:
        """Load the speech detector."""
        return SpeechFinder(model_path(SPEECH_FILE, "measures.speaker"))

    def __call__(self, window: Window) -> dict[str, Any]:
        """Return the durations of speaking, listening and overlapping speech, and the person's role.

        Without audio, all results are None. For a stored sample, ``overlap_s`` is None, because it shows nobody else.

        During curation, the turns are added to the window's ``texts``. They are a standard column of the ledger, so the
        measure does not declare them.
        """
        if isinstance(window, SourceWindow):
            start_s = float(window.shot.times_s[window.start])
            stop_s = start_s + window.length / window.fps
            shot_turns = find_shot_turns(window, self.loaded, self.weight_versions.lip_sync)
            if turns := shot_turns.list_turns(start_s - TURNS_MARGIN_S, stop_s + TURNS_MARGIN_S):
                window.texts[TURNS_COLUMN] = turns.delay(-start_s).to_json()
            return measure_speaker_role(window, self.loaded, self.weight_versions.lip_sync)
        return summarise_voices(self._find_sample_turns(window).between(0.0, window.length / window.fps)) | {
            "overlap_s": None
        }

    def _read_fit(self) -> LipSync:
        """Load the lip-sync model in the version that the run has chosen."""
        return LipSync.read(version=self.weight_versions.lip_sync)

    def _find_sample_turns(self, window: Window) -> SpeakerTurns:
        """Return the speaker turns of a stored sample, with times counted from its start.

        The 2D landmarks are converted to cm by the distance between the eyes.
        """
        audio = window.audio()

        # None requests the landmarks of every frame.
        points = window.landmarks(None)
        eye_distances_px = np.linalg.norm(points[:, RIGHT_EYE_OUTER_CORNER] - points[:, LEFT_EYE_OUTER_CORNER], axis=1)
        lips = LipTrack(
            np.arange(len(points)) / window.fps,
            lip_shape(points * (_EYE_CORNER_DISTANCE_CM / eye_distances_px)[:, None, None]),
        )

        def read(start_s: float, duration_s: float) -> np.ndarray | None:
            first_sample = round(start_s * SOUND_RATE)
            num_samples = round(duration_s * SOUND_RATE)
            return (
                None
                if audio is None
                else np.pad(audio, (0, num_samples))[None, first_sample : first_sample + num_samples]
            )

        return SpeakerTurns(lips, [], read, 0.0, window.length / window.fps, self.loaded, self._read_fit())


def measure_speaker_role(window: SourceWindow, finder: SpeechFinder, version: int) -> dict[str, Any]:
    """Return the results of :class:`Speaker` for a window of a source video.

    Args:
        version: The version of the ``lip_sync`` weights.
    """
    start_s = float(window.shot.times_s[window.start])
    return summarise_voices(
        find_shot_turns(window, finder, version).between(start_s, start_s + window.length / window.fps)
    )


def summarise_voices(voice_states: VoiceStates | None) -> dict[str, Any]:
    """Sum up the voice states of a window into the results of :class:`Speaker`. Without states, all results are None."""
    if voice_states is None:
        return dict.fromkeys([*Speaker.statistics, *Speaker.text_columns])

    # The states are five masks over the moments. The second, ``moving``, says whether the lips move as in speech.
    speech_s, _, speaking_s, listening_s, overlap_s = map(sum_moments_s, voice_states)
    role = choose_role(speech_s, speaking_s, listening_s, float(voice_states.moving.mean()))
    return {"speaking_s": speaking_s, "listening_s": listening_s, "overlap_s": overlap_s, "role": role}
