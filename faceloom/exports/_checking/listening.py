"""Listens to a sound file as a trainer does: one track, with its channels averaged."""

from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

import av
import numpy as np

from faceloom.curation.footage._soundtrack.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.curation.footage._soundtrack.sound import get_audio_samples, list_audio_tracks
from faceloom.curation.footage.containers import open_footage, packets_of
from faceloom.curation.footage.video import NotAFileError
from faceloom.errors import UserError
from faceloom.exports.rows import Fault

_FULL_SCALE = 32767 / 32768
_CLIPPED = 3  # values that stay at full scale; normalised sound only touches it
_CANCELLED = 0.01  # of the channels' power is left in their mean
_MUTE = "learns lips that move without a voice"


@dataclass
class AudioLevelStats:
    """How long a sound lasts, its peak, how many values are at full scale and stay there, and its energy."""

    seconds: float = 0.0
    peak: float = 0.0
    full: int = 0
    flat: int = 0
    energy: float = 0.0
    mixed_energy: float = 0.0
    start_s: float = 0.0
    """The time of its first sample in the file."""

    def add(self, sound: np.ndarray, rate: int) -> None:
        """Add the next block, float32 ``[channels, n]``."""
        full = np.abs(sound) >= _FULL_SCALE
        self.seconds += sound.shape[1] / rate
        self.peak = max(self.peak, peak_amplitude(sound))
        self.full += int(full.sum())
        self.flat += int((full[:, 1:] & full[:, :-1]).sum())
        self.energy += float(np.square(sound).sum()) / len(sound)
        self.mixed_energy += float(np.square(sound.mean(axis=0)).sum())

    def find_level_fault(self, column: str) -> Fault | None:
        """What is wrong with its level."""
        if self.peak <= SILENCE_AMPLITUDE:
            return Fault(f"{column} is silent", _MUTE, "use the track with the voice, or delete the row")
        if self.mixed_energy < _CANCELLED * self.energy:
            return Fault(f"{column} has channels that cancel each other", _MUTE, "keep one of them")
        if self.flat >= _CLIPPED:
            what = f"{column} is clipped, with {self.full} values at full scale"
            return Fault(what, "hears a distorted voice", "take it from the source again, at a lower level")
        return None


def measure_audio_levels(path: Path) -> AudioLevelStats:
    """Raises :class:`NotAFileError` or :class:`UserError` if ``path`` has no audio that can be read."""
    if not path.is_file():
        raise NotAFileError(f"{path} does not exist")
    heard = AudioLevelStats()
    try:
        with open_footage(str(path)) as container:
            tracks = list_audio_tracks(container)
            if not tracks:
                raise UserError(f"{path} has no audio")
            frames = (frame for packet in packets_of(container, tracks[0]) for frame in tracks[0].decode(packet))
            for _, alike in groupby(frames, lambda frame: (frame.format.name, frame.layout.name, frame.sample_rate)):
                in_floats = av.AudioResampler(format="flt")
                for frame in alike:
                    if not heard.seconds:
                        heard.start_s = frame.time or 0.0
                    for block in in_floats.resample(frame):
                        heard.add(get_audio_samples(block), block.sample_rate)
    except av.FFmpegError as error:
        raise UserError(f"{path} cannot be read as audio ({error.strerror})") from None
    return heard
