"""The objects through which a measure reads frames, landmarks and audio.

The settings of curation import this module, so only the methods that read frames or audio import PyAV and OpenCV.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

import numpy as np

from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.record import LandmarkRecord, to_crop
from faceloom.video.audio.voice_source import VoiceSource

if TYPE_CHECKING:
    from faceloom.curation.audio.recording_sync import SyncDecision
    from faceloom.curation.crop.window import CropWindow
    from faceloom.landmarks.landmarker import Region
    from faceloom.video.frame_reader import FrameReader
    from faceloom.video.probe import Probe


class Window(ABC):
    """A few seconds of one person, cropped as in a training sample. Nothing is decoded until it is requested.

    Several methods take ``per_s``, the number of evenly spaced frames to return per second. None returns all frames. At
    least one frame is always returned, and equal values of ``per_s`` select the same frames.
    """

    fps: float
    length: int
    """The number of frames."""
    known_statistics: Mapping[str, float] = MappingProxyType({})
    """The numeric results that are already known for this window, by ledger column."""

    def frames(self, per_s: float | None = 1.0) -> np.ndarray:
        """Return ``per_s`` cropped frames per second, as uint8 RGB ``[T, 480, 720, 3]``.

        Where the source is too narrow, the sides are black. During curation with ``export.sizes``, the frames have the
        size of the exported clip instead.
        """
        return np.stack([*self.frames_at(self.positions(per_s))])

    def landmarks(self, per_s: float | None = 1.0) -> np.ndarray:
        """Return MediaPipe's face landmarks in ``per_s`` frames per second, as float32 ``[T, 478, 2]``, x and y in px
        of the crop.
        """
        return self.landmarks_at(self.positions(per_s))

    def faces(self, per_s: float | None = 1.0) -> np.ndarray:
        """Return the face in ``per_s`` frames per second, aligned as in FFHQ, as uint8 RGB ``[T, 512, 512, 3]``."""
        from faceloom.curation.face_tokens.encoder import align_face

        return np.stack([*map(align_face, self.frames(per_s), self.landmarks(per_s), strict=False)])

    @abstractmethod
    def audio(self) -> np.ndarray | None:
        """Return the audio as float32 ``[N]``, mono at 16 kHz, or None if there is none that can be decoded.

        For a stored sample, it is what a trainer reads as the field ``audio``, without the padding of a short sample. A
        stored sample has no audio if its source was silent.
        """

    def face_tokens(self, fingerprint: str) -> np.ndarray | None:
        """Return the stored face tokens, float16 ``[729, 1152]``, or None if there are none.

        Face tokens are an image encoder's output for one aligned face of the sample. They are available only for the
        samples of a finished dataset, and only if the encoder that ``fingerprint`` identifies computed them.

        Args:
            fingerprint: The hash that identifies the image encoder, such as ``fingerprints.face_tokens`` in ``dataset.json``.
        """
        return None

    def positions(self, per_s: float | None = 1.0) -> np.ndarray:
        """Return the indices, within the window, of ``per_s`` evenly spaced frames per second, as int ``[T]``."""
        if per_s is not None and not per_s > 0:
            raise ValueError(f"per_s must be above 0, or None for all frames, not {per_s}")
        step = 1 if per_s is None else max(1, min(round(self.fps / per_s), self.length))
        return np.arange(step // 2, self.length, step)

    def audio_start_s(self) -> float:
        """Return the time in the source at which the sample's audio begins, on the time axis of the frame timestamps
        ``pts_s``.
        """
        return 0.0

    @abstractmethod
    def frames_at(self, at: np.ndarray) -> Iterable[np.ndarray]:
        """Return the cropped frames at the ascending indices ``at`` within the window."""

    @abstractmethod
    def landmarks_at(self, at: np.ndarray) -> np.ndarray:
        """Return the landmarks ``[T, 478, 2]``, in px of the crop, at the indices ``at`` within the window."""


@dataclass(frozen=True, eq=False)
class Shot:
    """T consecutive analysed frames that show one face without a cut.

    Attributes:
        probed: The metadata of the source file.
        times_s: The time of each frame in the source, ``[T]``.
        fps: The rate of the analysed frames.
        record: The face's landmarks in each frame.
        canonical: The canonical 3D face model.
        memo: A cache in which measures keep, under their name, what they need for several windows of the shot.
    """

    probed: "Probe"
    times_s: np.ndarray
    fps: float
    record: LandmarkRecord
    canonical: CanonicalFace
    memo: dict[str, Any] = field(default_factory=dict)
    voice_source: VoiceSource = field(default_factory=VoiceSource)
    """The file, audio track and channel that have the voice, and the gain to apply."""
    skin: np.ndarray | None = None
    """The skin colours at P points on nose, cheeks and chin, ``[T, P, 3]``; NaN where the face was lost."""
    panel: "Region | None" = None
    """The split-screen panel that holds the face, in px of the source. Everything outside it is ignored."""
    is_alone: bool = False
    """Whether the face is in a panel that shows no other face."""
    sync: "SyncDecision | None" = None
    """The lip sync of this face, as it was decided for the whole video. None if it was not decided."""


@dataclass(eq=False)
class SourceWindow(Window):
    """A window during curation, whose frames and audio are read from the source video.

    Attributes:
        start: The index of the window's first frame in ``shot``.
        indices: The indices of the window's frames in the source, ``[T]``.
        record: The landmarks of these frames, with gaps filled. Their x and y are fractions of the source frame.
        reader: The decoder of the source video.
        crop: The rectangle of the source frame that the sample will show, and the size to which it is resized.
    """

    shot: Shot
    start: int
    reader: "FrameReader"
    indices: np.ndarray
    record: LandmarkRecord
    crop: "CropWindow"
    text_boxes: list[float] | None = None
    """Where text was found, for the ledger: x0, y0, x1 and y1 of each line, as fractions of the source frame."""
    texts: dict[str, str] = field(default_factory=dict)
    """The text results of the measures, by ledger column."""
    others: Sequence[Shot] = ()
    """The other tracked people in the frame. Their landmarks are NaN where the face was lost."""
    clip_s: float = 0.0
    """The duration of the clip that is exported from the start of the window; 0 if it is not known."""
    longer_s: float = 0.0
    """The setting ``window.longer_s``: the duration of a longer window that is sought around this one, or 0."""
    audio_moved_s: float = 0.0
    """By how much ``sound.fix_sync`` will delay the sample's audio, relative to the source."""
    known_statistics: dict[str, float] = field(default_factory=dict, init=False)
    """The numeric results of the measures that have already run, by ledger column."""

    def __post_init__(self) -> None:
        self.fps = self.shot.fps
        self.length = len(self.indices)

    def source_frames(self, at: np.ndarray) -> Iterator[np.ndarray]:
        """Return an iterator over uncropped frames, each uint8 RGB ``[H, W, 3]``.

        Args:
            at: Ascending frame indices within the window.
        """
        # Ask the reader to keep all frames of the window, because they are needed if it becomes a sample.
        return self.reader.frames(self.indices[at], keep=self.indices)

    def audio(self) -> np.ndarray | None:
        """Decode the window's audio to float32 ``[N]``, mono at 16 kHz. Return None if there is none that can be decoded."""
        import av

        from faceloom.video.audio.voice_reader import read_voice_audio

        probed = self.shot.probed
        start_s = float(self.shot.times_s[self.start])
        if not probed.has_audio:
            return None
        try:
            samples = read_voice_audio(probed, self.shot.voice_source, start_s, self.length / self.fps, SOUND_RATE, 1)
        except av.FFmpegError, ValueError:  # the sample will have no audio either
            return None
        return None if samples is None else np.asarray(samples[0], np.float32)

    def audio_start_s(self) -> float:
        """Return the time in the source at which the sample's audio begins, after any correction of the lip sync."""
        return float(self.shot.times_s[self.start]) - self.audio_moved_s

    def frames_at(self, at: np.ndarray) -> Iterable[np.ndarray]:
        """Decode and crop the frames at the ascending indices ``at`` within the window."""
        from faceloom.curation.crop.window import render_window

        return (render_window(frame, self.crop) for frame in self.source_frames(at))

    def landmarks_at(self, at: np.ndarray) -> np.ndarray:
        """Return the landmarks at the indices ``at`` within the window, converted to px of the crop."""
        record = self.record
        crop = self.crop
        return to_crop(record.points[at], (record.width, record.height), (crop.x, crop.y, crop.w, crop.h), crop.size)
