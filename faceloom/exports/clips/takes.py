"""The description of a clip that is to be exported: the sample that it comes from, the frames and crop that were
chosen for it, and the result of extracting it.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.audio.stored_turns import StoredTurns
from faceloom.curation.audio.transcript import Transcript
from faceloom.curation.crop.planes import FrameCropper, Picture
from faceloom.curation.crop.window import CropWindow, render_window
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.curated_source import CuratedSource
from faceloom.exports.clips.drivers import Driver
from faceloom.exports.clips.file_reuse import ClipFileChecksums
from faceloom.exports.reference_origins import ClipReferenceCandidates, Kind, ReferenceOrigin, origins_to_cells
from faceloom.exports.states import ClipExportState
from faceloom.exports.timeline import read_interpolated_frames
from faceloom.fingerprint import fingerprint
from faceloom.runtime.failures import Failure
from faceloom.shards.dataset import tar_path
from faceloom.shards.index import Entry, read_field
from faceloom.shards.schema import decode_field, get_audio_start_s
from faceloom.video.exact_rgb import ExactRgbReader
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe

REFERENCE_META = "reference.json"
"""The key in ``KeptSample.entries`` for the ``meta.json`` of the sample that provides the clip's ``reference.jpg``."""


@dataclass(frozen=True)
class KeptSample:
    """A sample of the dataset, with everything that an export worker needs to extract its clip.

    Attributes:
        block: The block of the dataset that holds the sample.
        clip: The manifest entry (a video or a segment of one) from which the sample was made.
        clip_id: The sample's id.
        caption: The caption in the export. Once the clip has been extracted, this is its whole prompt.
        transcript: The transcript of the person's speech, if there is one.
    """

    block: int
    clip: Clip
    clip_id: str
    entries: Mapping[str, Entry]
    """The position of each field in the block's tar. ``reference.jpg`` may belong to another sample of the same person
    and source.
    """
    caption: str
    driver: Driver | None = None
    """The driving video, for a model that learns from pairs. It is None if the clip's source is in no pair."""
    transcript: Transcript | None = None
    exclusion_reason: str | None = None
    """The reason why the clip is left out of the export, if that is known before it is extracted."""
    one_voice: bool = False
    """Whether to leave the clip out if another person's voice turns out to be heard in it."""
    turns: StoredTurns | None = None
    """Who speaks when, with times that count from the sample's first frame."""
    speech: Mapping[str, str] | None = None
    """The clip's role, masks and timed words, which are filled in when it is extracted. None if the export has none."""
    candidates: ClipReferenceCandidates | None = None
    """The samples that may provide its reference image and voice. It is None if the export does not record where those
    come from.
    """
    curated_source: CuratedSource | None = None
    """The source as it was when it was curated, which allows a changed file to be detected."""
    has_music: bool = False
    trim_id: str | None = None
    """The id of the reviewer's decision, if a reviewer trimmed this clip by hand. No quality rule leaves such a clip out."""
    state: ClipExportState = ClipExportState.UNFIT
    """The state that is recorded if the clip is left out."""
    silence: str | None = None
    """``silent`` or ``listening`` if the person is not speaking and the export uses ``--silent-share``. Otherwise None."""
    set_aside_row: Mapping[str, Any] | None = None
    """The clip's row in the export's ``outcomes/``, if its files were exported earlier and then set aside."""
    lacks_sync: bool = False
    """Whether the clip's lip sync must be measured when it is extracted, because curation has not done so."""
    audio_delay_ms: int = 0
    """If not 0, the delay of the audio relative to the source, in place of the one that curation has applied."""

    def read_field_bytes(self, dataset: Path, name: str) -> bytes:
        """Read the bytes of one of the ``entries`` from the dataset's tar."""
        return read_field(tar_path(dataset, self.block), self.entries[name])

    def load_field(self, dataset: Path, name: str) -> Any:
        """Read one of the sample's fields from the dataset's tar, and decode it."""
        return decode_field(name, self.read_field_bytes(dataset, name))


@dataclass(frozen=True)
class ClipSpec:
    """The source frames and the crop from which one clip is extracted.

    Attributes:
        meta: The sample's metadata. If the clip needs a longer span than the sample, it has that span's times.
        probed: The sizes and frame times of the source.
        frame_indices: The index of the source frame for each output frame. Entries after the first ``frames`` are for
            the face and pose files, which may start later than the video.
        frames: The number of frames in the video.
        landmarks: The sample's landmarks, quantised as they are stored.
    """

    kept: KeptSample
    meta: dict[str, Any]
    probed: Probe
    frame_indices: NDArray[np.int64]
    frames: int
    crop: CropWindow
    landmarks: NDArray[np.uint16]
    landmarks_s: NDArray[np.float64]
    """The times of the sample's landmarks, in seconds."""
    reader: FrameReader | None = None
    """A reader that may already have the frames in memory. If it is None, a new one is opened."""

    @property
    def sound_start_s(self) -> float:
        """The time on the source's clock at which the audio for the first frame starts."""
        return get_audio_start_s(self.meta)

    def read(
        self, fps: int, *, interpolate: bool, quick: bool, needs_rgb: bool, rough_every: int = 0
    ) -> Iterator[tuple[Picture, np.ndarray | None]]:
        """Yield the cropped image and the whole RGB frame for each entry of ``frame_indices``.

        Args:
            interpolate: Interpolate the frames at the exact times of a video at ``fps``, instead of taking the nearest source
                frames.
            quick: Use the faster method of cropping and scaling.
            needs_rgb: Whether the whole frame is needed. If not, it may be None.
            rough_every: If the whole frame is not needed, still yield every n-th one, for a model to look at. It is
                converted several times as fast, and is about one level too dark. 0 yields none.
        """
        if interpolate:
            for pixels in read_interpolated_frames(self.probed, self.frame_indices, fps):
                yield render_window(pixels, self.crop, quick), pixels
            return
        reader = self.reader or FrameReader(self.probed)
        cropper = FrameCropper(reader, self.crop, quick)
        rgb_reader = ExactRgbReader(reader)
        for position, (index, frame) in enumerate(reader.iter_raw_frames(self.frame_indices)):
            picture = cropper.render(frame, index)
            if needs_rgb:
                yield picture, rgb_reader.convert(frame, index)
            elif rough_every and position % rough_every == 0:
                yield picture, reader.to_display_rgb(frame, index)
            else:
                yield picture, None

    def list_delayed_frames(self, delay: int) -> list[int]:
        """Return the indices into ``frame_indices`` for a file that starts ``delay`` frames after the video. The last one
        repeats if frames run out.
        """
        return [min(index + delay, len(self.frame_indices) - 1) for index in range(self.frames)]

    def describe(self, fps: int, origins: Mapping[Kind, ReferenceOrigin]) -> dict[str, Any]:
        """Return the details for the clip's JSON file: its format, its time and crop in the source, its references and
        its speech.
        """
        kept_sample = self.kept
        probed = self.probed
        crop = self.crop
        start_s, end_s = (
            round(float(probed.pts_s[index] - probed.pts_s[0]), 6) for index in self.frame_indices[[0, -1]]
        )

        # A packed clip shows only the file name of an absolute path or a URL, which several sources may share.
        source_id = fingerprint(dataset=kept_sample.clip.dataset, source=kept_sample.clip.source_key)[:16]
        return {
            "fps": fps,
            "frames": self.frames,
            "width": crop.size[0],
            "height": crop.size[1],
            "dataset": kept_sample.clip.dataset,
            "source": kept_sample.clip.source_key,
            "start_s": start_s,
            "end_s": end_s,
            "source_wh": self.meta["source_wh"],
            "crop_xywh": [crop.x, crop.y, crop.w, crop.h],
            **origins_to_cells(origins),
            **({"silence": kept_sample.silence} if kept_sample.silence else {}),
            **({**kept_sample.speech, "source_id": source_id} if kept_sample.speech else {}),
            **(
                {}
                if kept_sample.transcript is None
                else {"transcript": kept_sample.transcript.reliable_text, "language": kept_sample.transcript.language}
            ),
        }

    def make_reference_origin(self, meta: dict[str, Any], frame_index: int) -> ReferenceOrigin:
        """Return the origin of a reference image that comes from the clip's own shot.

        Args:
            meta: The metadata of the sample that provides the image.
            frame_index: The image's frame in the source.
        """
        time_s = float(self.probed.pts_s[frame_index] - self.probed.pts_s[0])
        return ReferenceOrigin(meta["clip_id"], self.kept.clip.source_key, time_s, "the same shot")


@dataclass(frozen=True)
class Extraction:
    """The result of extracting one clip. Its files have been written, unless ``failure`` or ``exclusion_reason`` is set.

    Attributes:
        clip: The clip. If it was written, its caption is the complete prompt.
        exclusion_reason: The reason why the clip is left out.
        size: The width and height of the written video.
        frames: The number of frames of the written video.
    """

    clip: KeptSample
    failure: Failure | None = None
    exclusion_reason: str | None = None
    size: tuple[int, int] | None = None
    checksums: ClipFileChecksums | None = None
    """The checksums of the clip's videos, if the export records them for later builds."""
    frames: int | None = None
    origins: Mapping[Kind, ReferenceOrigin] = field(default_factory=dict)
    """Where the reference image and voice come from, if the export records that."""
    description: str | None = None
    """The caption from which the prompt was built."""
    audio_moved_ms: int | None = None
    """The delay that was added to the clip's audio to match the lips."""
