"""What a measure sees of a window: frames, landmarks and audio."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any

import av
import numpy as np

from faceloom.curation._audio.speech import SOUND_RATE as SOUND_RATE
from faceloom.curation.crop._crop import CropWindow, render_window
from faceloom.curation.face_tokens._face_tokens import align_face
from faceloom.curation.footage._soundtrack.hearing import VoiceSource, read_voice_audio
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Region
from faceloom.landmarks.record import LandmarkRecord, to_crop


class Window(ABC):
    """A few seconds of one person, cropped as a sample shows them. Nothing is decoded until it is asked for.

    ``per_s`` is the number of frames per second to take, spread evenly; None takes all. It always gives at least one frame.
    """

    fps: float
    length: int
    """The number of frames."""
    _statistics: Mapping[str, float] = MappingProxyType({})

    def frames(self, per_s: float | None = 1.0) -> np.ndarray:
        """uint8 RGB ``[T, 480, 720, 3]``. Where the source is too narrow, the sides are black.

        During curation with ``export.sizes``, they have the size of the exported clip instead.
        """
        return np.stack([*self._frames(self.positions(per_s))])

    def landmarks(self, per_s: float | None = 1.0) -> np.ndarray:
        """MediaPipe's face landmarks in the same frames: float32 ``[T, 478, 2]``, x and y in px."""
        return self._landmarks(self.positions(per_s))

    def faces(self, per_s: float | None = 1.0) -> np.ndarray:
        """The face in the same frames, aligned as in FFHQ: uint8 RGB ``[T, 512, 512, 3]``."""
        return np.stack([*map(align_face, self.frames(per_s), self.landmarks(per_s))])

    @abstractmethod
    def audio(self) -> np.ndarray | None:
        """float32 ``[N]``, mono at 16 kHz; None if there is no audio that can be decoded. Samples store no silence."""

    def face_tokens(self, fingerprint: str) -> np.ndarray | None:
        """The stored tokens float16 ``[729, 1152]``, if this is a sample that has those of the encoder ``fingerprint``."""
        return None

    def positions(self, per_s: float | None = 1.0) -> np.ndarray:
        """Which frames of the window ``per_s`` takes: int ``[T]``."""
        if per_s is not None and not per_s > 0:
            raise ValueError(f"per_s must be above 0, or None for all frames, not {per_s}")
        step = 1 if per_s is None else max(1, min(round(self.fps / per_s), self.length))
        return np.arange(step // 2, self.length, step)

    def _audio_start_s(self) -> float:
        """The time in the source, on the clock of ``pts_s``, at which the audio of the sample begins."""
        return 0.0

    @abstractmethod
    def _frames(self, at: np.ndarray) -> Iterable[np.ndarray]:
        """The frames at the ascending positions ``at``."""

    @abstractmethod
    def _landmarks(self, at: np.ndarray) -> np.ndarray:
        """The landmarks at the positions ``at``."""


@dataclass(frozen=True, eq=False)
class Shot:
    """T analysed frames of the file ``probed`` that show one face without a cut: their ``times_s[T]`` and landmarks.

    Measures keep in ``memo``, under their name, what they need for several windows of the shot.
    """

    probed: Probe
    times_s: np.ndarray
    fps: float
    record: LandmarkRecord
    canonical: CanonicalFace
    memo: dict[str, Any] = field(default_factory=dict)
    _hearing: VoiceSource = field(default_factory=VoiceSource)
    _skin: np.ndarray | None = None
    """The colours of nose, cheeks and chin, ``[T, P, 3]``; NaN where the face was lost."""
    _panel: Region | None = None
    """The part of the source outside which nothing counts, in px."""
    _is_alone: bool = False
    """Whether there is such a panel, and no other face in it."""


@dataclass(eq=False)
class SourceWindow(Window):
    """A window during curation, which begins at frame ``start`` of ``shot``.

    ``indices[T]`` are its frames in the source, and ``record`` has their landmarks with gaps filled.
    """

    shot: Shot
    start: int
    reader: FrameReader
    indices: np.ndarray
    record: LandmarkRecord
    crop: CropWindow
    text_boxes: list[float] | None = None
    """Where text was found, for the ledger."""
    texts: dict[str, str] = field(default_factory=dict)
    """What measures have returned as text, by ledger column."""
    others: Sequence[Shot] = ()
    """The other people in the picture who were followed. Their landmarks are NaN where the face was lost."""
    clip_s: float = 0.0
    """How long the clip lasts that is exported from the start of the window; 0 if that is not known."""
    longer_s: float = 0.0
    """The setting ``window.longer_s``."""
    audio_moved_s: float = 0.0
    """How much later the sample will have its audio than the source, by ``sound.fix_sync``."""
    _statistics: dict[str, float] = field(default_factory=dict, init=False)
    """What earlier measures have returned as numbers, by ledger column."""

    def __post_init__(self) -> None:
        self.fps, self.length = self.shot.fps, len(self.indices)

    def source_frames(self, at: np.ndarray) -> Iterator[np.ndarray]:
        """The uncropped frames at the ascending positions ``at``: uint8 RGB ``[H, W, 3]`` each."""
        # If the window becomes a sample, all of its frames are needed.
        return self.reader.frames(self.indices[at], keep=self.indices)

    def audio(self) -> np.ndarray | None:
        """See :meth:`Window.audio`."""
        probed = self.shot.probed
        start_s = float(self.shot.times_s[self.start])
        if not probed.has_audio:
            return None
        try:
            sound = read_voice_audio(probed, self.shot._hearing, start_s, self.length / self.fps, SOUND_RATE, 1)
        except (av.FFmpegError, ValueError):  # the sample will have no audio either
            return None
        return None if sound is None else np.asarray(sound[0], np.float32)

    def _audio_start_s(self) -> float:
        return float(self.shot.times_s[self.start]) - self.audio_moved_s

    def _frames(self, at: np.ndarray) -> Iterable[np.ndarray]:
        return (render_window(frame, self.crop) for frame in self.source_frames(at))

    def _landmarks(self, at: np.ndarray) -> np.ndarray:
        record = self.record
        crop = self.crop
        return to_crop(record.points[at], (record.width, record.height), (crop.x, crop.y, crop.w, crop.h), crop.size)
