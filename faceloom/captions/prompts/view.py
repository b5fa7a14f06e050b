"""Work out which crop and time span of a sample the trainer will get, so that its caption describes exactly that.

An exported clip may be shorter or longer than the stored sample, and may have another crop.

In a sample's ``meta.json``, ``last_pts_s``, if present, is the time of the footage's last frame, which comes after the
last analysed one. ``crop_xywh`` is the sample's own crop, and ``framed`` holds the crop that curation chose for the
export.
"""

from dataclasses import dataclass, field
from typing import Any

from faceloom.shards.format.longer_span import long_enough
from faceloom.storage.transfers import StorageConfig

_TIME_TOLERANCE_S = 0.002
"""The tolerance when durations are compared, because some files round their timestamps to milliseconds."""


@dataclass(frozen=True)
class ClipFormat:
    """The lengths and crop of the clips that the trainer gets. The defaults stand for the samples as they are stored.

    Attributes:
        lengths: The possible numbers of frames of an exported clip. It is empty without an export.
        fps: The export's frame rate.
        crop: ``"sample"`` for the sample's own crop, ``"framed"`` for the crop that curation chose for the export, or
            None if the export chooses one itself.
        shapes: The export's own description of the crops among which it chooses, if ``crop`` is None. It is only passed
            on to the captioner.
        storage: The settings for fetching source videos.
    """

    lengths: tuple[int, ...] = ()
    fps: int = 0
    crop: str | None = "sample"
    shapes: object = None
    storage: StorageConfig = field(default_factory=StorageConfig)

    def get_duration_s(self, meta: dict[str, Any]) -> float:
        """Return the time from the first to the last frame of the longest clip that fits a sample with this
        ``meta.json``.

        If no clip fits, or there is no export, this is the time that is available.
        """
        window_meta = self.extend_meta(meta)
        available_s = float(
            window_meta.get("last_pts_s", window_meta["pts_s"][window_meta["n_valid"] - 1]) - window_meta["pts_s"][0]
        )
        clip_spans_s = [(frames - 1) / self.fps for frames in self.lengths]
        return max(
            (span_s for span_s in clip_spans_s if span_s <= available_s + _TIME_TOLERANCE_S), default=available_s
        )

    def find_crop(self, meta: dict[str, Any]) -> list[int] | None:
        """Return the clip's crop in the source as ``[x, y, width, height]``, or None if the export has still to choose
        it.
        """
        window_meta = self.extend_meta(meta)
        return (
            None
            if self.crop is None
            else list((window_meta["framed"] if self.crop == "framed" else window_meta)["crop_xywh"])
        )

    def is_in_sample(self, meta: dict[str, Any]) -> bool:
        """Return whether the stored video of the sample with this ``meta.json`` shows the clip's whole crop and time
        span.
        """
        if self.crop is None or self.extend_meta(meta) is not meta:
            return False

        # A sample is the export's crop, cropped or padded to 3:2. So it shows all of that crop if it is at least as wide.
        return self.crop == "sample" or bool(meta["framed"]["crop_xywh"][2] <= meta["crop_xywh"][2])

    def extend_meta(self, meta: dict[str, Any]) -> dict[str, Any]:
        """Return a sample's ``meta.json`` with the crop and times of the span from which its clip is extracted.

        That is the longer span around the sample, if one is recorded and the sample is too short for the longest clip.
        Otherwise the same object is returned.
        """
        return long_enough(meta, self.fps, self.lengths[-1]) if self.lengths else meta
