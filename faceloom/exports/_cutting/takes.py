"""What is cut for an export: a kept clip, and the frames and crop that were chosen for it."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation._pipeline.judged import CuratedSource
from faceloom.curation.crop._crop import CropWindow, render_window
from faceloom.curation.crop._planes import FrameCropper, Picture
from faceloom.curation.footage._exact_rgb import ExactRgbReader
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.exports._cutting.timeline import get_sound_start_s, read_interpolated_frames
from faceloom.exports._prompts.words import Transcript
from faceloom.exports._references.origins import ClipReferenceCandidates, Kind, ReferenceOrigin, origins_to_cells
from faceloom.exports._states import ClipExportState
from faceloom.exports.drivers import Driver
from faceloom.shards.index import Entry


@dataclass(frozen=True)
class KeptClip:
    """A sample of ``part``, where its fields lie there, and its caption in the export."""

    part: int
    clip: Clip
    clip_id: str
    entries: Mapping[str, Entry]
    """By field; ``reference.jpg`` may be that of another sample of the clip."""
    caption: str
    driver: Driver | None = None
    """If the model learns from pairs: the other video of one, unless the clip's source is in none."""
    said: Transcript | None = None
    unfit: str | None = None
    """Why the clip is left out, if that is known before it is cut."""
    one_voice: bool = False
    """Whether it is also left out if it is longer than its sample, and has another voice there."""
    _candidates: ClipReferenceCandidates | None = None
    """For its reference image and voice; None if the export does not say where those are from."""
    _judged: CuratedSource | None = None
    _has_music: bool = False
    _cut: str | None = None
    """The id of the decision, if a reviewer has cut the clip. Then no rule leaves it out."""
    _state: ClipExportState = ClipExportState.UNFIT
    """If it is left out."""
    _silence: str | None = None
    """``silent`` or ``listening``, if the export has a share of such clips and this is one."""
    _aside: Mapping[str, Any] | None = None
    """Its row of ``outcomes/``, if it has files that are set aside."""


@dataclass(frozen=True)
class ClipCutSpec:
    """What is cut: the first ``frames`` of those ``shown`` of the source, in ``crop``. Later files need the rest."""

    kept: KeptClip
    meta: dict[str, Any]
    probed: Probe
    shown: NDArray[np.int64]
    frames: int
    crop: CropWindow
    landmarks: NDArray[np.uint16]
    landmarks_s: NDArray[np.float64]
    """The times of the sample's landmarks."""
    reader: FrameReader | None = None
    """One that may have the frames in memory."""

    @property
    def sound_start_s(self) -> float:
        """When the audio begins that belongs to the first frame, on the source's clock."""
        return get_sound_start_s(self.meta)

    def read(
        self, fps: int, *, even: bool, quick: bool, needs_rgb: bool
    ) -> Iterator[tuple[Picture, np.ndarray | None]]:
        """The crop of each shown frame; and the whole frame, at least if the caller ``needs_rgb``."""
        if even:
            for pixels in read_interpolated_frames(self.probed, self.shown, fps):
                yield render_window(pixels, self.crop, quick), pixels
            return
        reader = self.reader or FrameReader(self.probed)
        cropper = FrameCropper(reader, self.crop, quick)
        rgb = ExactRgbReader(reader)
        for index, frame in reader._iter_raw_frames(self.shown):
            yield cropper.render(frame, index), rgb.convert(frame, index) if needs_rgb else None

    def list_delayed_frames(self, delay: int) -> list[int]:
        """Which of the shown frames a file has that begins ``delay`` frames after the video. The last one may repeat."""
        return [min(number + delay, len(self.shown) - 1) for number in range(self.frames)]

    def describe(self, fps: int, origins: Mapping[Kind, ReferenceOrigin]) -> dict[str, Any]:
        """What the video shows of which source."""
        kept = self.kept
        probed = self.probed
        crop = self.crop
        start_s, end_s = (round(float(probed.pts_s[at] - probed.pts_s[0]), 6) for at in self.shown[[0, -1]])
        return {
            "fps": fps,
            "frames": self.frames,
            "width": crop.size[0],
            "height": crop.size[1],
            "dataset": kept.clip.dataset,
            "source": kept.clip.source_key,
            "start_s": start_s,
            "end_s": end_s,
            "source_wh": self.meta["source_wh"],
            "crop_xywh": [crop.x, crop.y, crop.w, crop.h],
            **origins_to_cells(origins),
            **({"silence": kept._silence} if kept._silence else {}),
            **({} if kept.said is None else {"transcript": kept.said.reliable_text, "language": kept.said.language}),
        }

    def make_reference_origin(self, meta: dict[str, Any], at: int) -> ReferenceOrigin:
        """For a reference from the source's frame ``at``, in the sample with this ``meta``."""
        time_s = float(self.probed.pts_s[at] - self.probed.pts_s[0])
        return ReferenceOrigin(meta["clip_id"], self.kept.clip.source_key, time_s, "the same shot")
