"""Settings for finding the audio that holds a shot's voice."""

from pydantic import Field

from faceloom.config import Section

QUIET_DB = -40.0
"""The default level, in dB of full scale, below which speech is amplified."""
TARGET_SPEECH_DB = -23.0
"""The RMS level, in dB of full scale, to which quiet speech is amplified. In 28 talks, vlogs and broadcasts, speech was
between -32 and -13 dB.
"""
MAX_GAIN_DB = 40.0
"""The most that speech is amplified."""


class VoiceConfig(Section):
    """The settings that choose where the voice is read from, for measures, samples and exports alike."""

    find: bool = True
    """Whether to search each video for the audio file, track and channel with the cleanest voice. If false, the manifest's
    ``audio_path`` is ignored, and the track is chosen by its level."""
    quiet_db: float | None = Field(QUIET_DB, le=TARGET_SPEECH_DB)
    """Speech that is quieter than this level, in dBFS, is amplified to -23 dBFS, or as far as possible without
    clipping. Null turns this off. Requires ``find``."""
