"""Which crop and span of a sample the trainer gets."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from faceloom.building._request import BuildRequest, ExportOptions
from faceloom.curation.config import CurationConfig
from faceloom.exports._cutting.reframing import ExportCrops
from faceloom.exports.cutting import long_enough
from faceloom.exports.plan import read_record
from faceloom.shards._format.inventory import has_file
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage.transfers import StorageConfig

_SLACK_S = 0.002
"""Some files round their times to milliseconds."""


@dataclass(frozen=True)
class ClipFormat:
    """Clips of these ``lengths`` at ``fps``; without any, the samples as they are stored.

    ``crop`` is ``sample``, ``framed`` for the one that curation chose for the export, or None if the export chooses it
    among ``shapes``. Sources are fetched as ``storage`` says.
    """

    lengths: tuple[int, ...] = ()
    fps: int = 0
    crop: str | None = "sample"
    shapes: ExportCrops | None = None
    storage: StorageConfig = field(default_factory=StorageConfig)

    @classmethod
    def from_request(cls, request: BuildRequest, options: ExportOptions | None, config: CurationConfig) -> "ClipFormat":
        """That of the export that ``request`` asks for with these ``options``, or else of the one that the build has."""
        if request.target is not None and options is not None:
            target = options.make_target(request.target)
            lengths = options.frames
            crops = options.make_crops(target, config)
        elif (export := _find_export(request.dataset)) is not None:
            record = read_record(export)
            target = record.target
            lengths = record.lengths
            crops = record.crops
        else:
            return cls()
        shapes = None if crops is None else ExportCrops(crops, config)
        crop = "sample" if shapes is None else "framed" if shapes.matches_curation else None
        return cls(tuple(map(target.written, lengths)), target.fps, crop, None if crop else shapes, config.storage)

    def get_duration_s(self, meta: dict[str, Any]) -> float:
        """From the first to the last frame of the clip, for the sample with this ``meta.json``."""
        own = self.extend_meta(meta)
        lasts_s = float(own.get("last_pts_s", own["pts_s"][own["n_valid"] - 1]) - own["pts_s"][0])
        spans = [(frames - 1) / self.fps for frames in self.lengths]
        return max((each for each in spans if each <= lasts_s + _SLACK_S), default=lasts_s)

    def find_crop(self, meta: dict[str, Any]) -> list[int] | None:
        """x, y, width and height of the clip's crop in the source; None if it is not chosen yet."""
        own = self.extend_meta(meta)
        return None if self.crop is None else list((own["framed"] if self.crop == "framed" else own)["crop_xywh"])

    def is_in_sample(self, meta: dict[str, Any]) -> bool:
        """Whether the sample's video shows the whole crop and span of the clip."""
        if self.crop is None or self.extend_meta(meta) is not meta:
            return False
        return self.crop == "sample" or bool(meta["framed"]["crop_xywh"][2] <= meta["crop_xywh"][2])

    def extend_meta(self, meta: dict[str, Any]) -> dict[str, Any]:
        """``meta`` with the crop and the times of the window that the clip is cut from."""
        return long_enough(meta, self.fps, self.lengths[-1]) if self.lengths else meta


def _find_export(dataset: Path) -> Path | None:
    if not has_file(dataset, RECORD_NAME):
        return None
    from faceloom._takedown.beside import BuildOutputs  # imports DuckDB

    return BuildOutputs.from_dataset(dataset).export
