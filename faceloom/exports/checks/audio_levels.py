"""Measure the levels of a file's first audio track for ``--check``.

They show whether it is silent or clipped, or cancels out when a trainer averages its channels.
"""

from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

import av
import numpy as np

from faceloom.errors import UserError
from faceloom.exports.targets.rows import Fault
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.video.audio.sound import get_audio_samples, list_audio_tracks
from faceloom.video.containers import open_footage, packets_of
from faceloom.video.errors import NotAFileError

_FULL_SCALE = 32767 / 32768
_MIN_CLIPPED_SAMPLES = 3
"""Audio counts as clipped if this many samples at full scale directly follow another such sample. Normalised audio
only touches full scale.
"""
_MIN_MIXED_ENERGY_FRACTION = 0.01
"""The channels count as cancelling each other if their mean has less than this fraction of their energy."""
_NO_VOICE_EFFECT = "learns lip movements without a voice"


@dataclass
class AudioLevelStats:
    """The duration and the levels of an audio track, accumulated block by block.

    Attributes:
        peak: The largest absolute sample value.
        num_full_scale: The number of samples at full scale, over all channels.
        num_clipped: The number of those that directly follow another one at full scale in the same block.
        energy: The sum of the squared samples, averaged over the channels.
        mixed_energy: The sum of the squared samples of the channels' mean.
    """

    seconds: float = 0.0
    peak: float = 0.0
    num_full_scale: int = 0
    num_clipped: int = 0
    energy: float = 0.0
    mixed_energy: float = 0.0
    start_s: float = 0.0
    """The time of the first sample in the file."""

    def add(self, sound: np.ndarray, rate: int) -> None:
        """Add the next block of audio, as float32 ``[channels, n]`` at this sample rate."""
        is_full_scale = np.abs(sound) >= _FULL_SCALE
        self.seconds += sound.shape[1] / rate
        self.peak = max(self.peak, peak_amplitude(sound))
        self.num_full_scale += int(is_full_scale.sum())
        self.num_clipped += int((is_full_scale[:, 1:] & is_full_scale[:, :-1]).sum())
        self.energy += float(np.square(sound).sum()) / len(sound)
        self.mixed_energy += float(np.square(sound.mean(axis=0)).sum())

    def find_level_fault(self, column: str) -> Fault | None:
        """Return a fault if the audio is silent, cancels out when mixed to mono, or is clipped, and otherwise None.

        Args:
            column: What the message calls the audio.
        """
        if self.peak <= SILENCE_AMPLITUDE:
            return Fault(f"{column} is silent", _NO_VOICE_EFFECT, "use the track with the voice, or delete the row")
        if self.mixed_energy < _MIN_MIXED_ENERGY_FRACTION * self.energy:
            return Fault(f"{column} has channels that cancel each other", _NO_VOICE_EFFECT, "keep only one channel")
        if self.num_clipped >= _MIN_CLIPPED_SAMPLES:
            problem = f"{column} is clipped, with {self.num_full_scale} audio samples at full scale"
            return Fault(
                problem, "learns a distorted voice", "extract it from the source video again, at a lower volume"
            )
        return None


def measure_audio_levels(path: Path) -> AudioLevelStats:
    """Decode a file's first audio track, and return its duration and levels.

    Raises:
        NotAFileError: If the file does not exist.
        UserError: If it has no audio that can be read.
    """
    if not path.is_file():
        raise NotAFileError(f"{path} does not exist")
    levels = AudioLevelStats()
    try:
        with open_footage(str(path)) as container:
            tracks = list_audio_tracks(container)
            if not tracks:
                raise UserError(f"{path} has no audio")
            frames = (frame for packet in packets_of(container, tracks[0]) for frame in tracks[0].decode(packet))

            # A resampler takes only one input format, and that may change within a track. It only converts the samples
            # to float here.
            for _, same_format_frames in groupby(
                frames, lambda frame: (frame.format.name, frame.layout.name, frame.sample_rate)
            ):
                resampler = av.AudioResampler(format="flt")
                for frame in same_format_frames:
                    if not levels.seconds:
                        levels.start_s = frame.time or 0.0
                    for block in resampler.resample(frame):
                        levels.add(get_audio_samples(block), block.sample_rate)
    except av.FFmpegError as error:
        raise UserError(f"{path} cannot be read as audio ({error.strerror})") from None
    return levels
