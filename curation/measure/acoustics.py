"""The measure ``acoustics``, which detects music, noise and narrow bandwidth in audio."""

import numpy as np
from pydantic import Field

from faceloom.curation.audio.acoustics import measure_bandwidth_hz, measure_snr_db
from faceloom.curation.audio.music import read_weights, score_music
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.view import Window
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.weights.models import file_sha256


class Acoustics(PackagedMeasure):
    """A measure of whether there is music or noise behind the voice, and whether high frequencies are missing."""

    max_music: float | None = Field(None, ge=0, le=1)
    """Maximum score for background music, from 0 to 1. Generated prompts mention music if the score is above 0.8."""
    min_snr_db: float | None = None
    """Minimum level of the voice above the background noise, in dB."""
    min_bandwidth_hz: float | None = Field(None, gt=0, le=SOUND_RATE // 2)
    """Minimum bandwidth of the audio, in Hz. 4500 rejects telephone audio."""

    name = "acoustics"
    statistics = {
        "music": ("score", "how surely there is music, from 0 to 1"),
        "snr_db": ("dB", "how far the sound lies above the background in its pauses, from -10 to 60"),
        "bandwidth_hz": ("Hz", "highest frequency that the sound uses, up to 8000"),
    }
    limits = (
        Limit("has_music", "music", at_most="max_music", says="the audio has music, with a score of {}"),
        Limit("noisy", "snr_db", at_least="min_snr_db", says="the voice is only {} above the background"),
        Limit("narrow", "bandwidth_hz", at_least="min_bandwidth_hz", says="the audio reaches only {}"),
    )
    displayed_meanings = {
        "music": "confidence that the audio contains music, from 0 to 1",
        "snr_db": "level of the audio above the background noise in its pauses, from -10 to 60",
        "bandwidth_hz": "highest frequency in the audio, up to 8000",
    }
    displayed_reasons = {
        "noisy": "the voice is only {} above the background noise",
        "narrow": "the audio bandwidth is only {}",
    }
    window_inputs = ("others", "voice")
    is_benchmarked = True

    def weight_hashes(self) -> list[str]:
        """Return the hash of the music detector's weights."""
        return [file_sha256(self.weight_versions.locate("music"))]

    def load(self, device: str) -> dict[str, np.ndarray]:
        """Load the music detector's weights."""
        return read_weights(self.weight_versions.locate("music"))

    def __call__(self, window: Window) -> dict[str, float | None]:
        """Return the music score, signal-to-noise ratio and bandwidth of the window's audio.

        All three are None if the audio is missing, silent or shorter than a second.
        """
        audio = window.audio()
        if audio is not None:
            audio = np.trim_zeros(np.nan_to_num(audio, posinf=0, neginf=0))  # padding would count as a clean pause
        if audio is None or len(audio) < SOUND_RATE or peak_amplitude(audio) <= SILENCE_AMPLITUDE:
            return dict.fromkeys(self.statistics)
        return {
            "music": score_music(audio, self.loaded),
            "snr_db": measure_snr_db(audio),
            "bandwidth_hz": measure_bandwidth_hz(audio),
        }
