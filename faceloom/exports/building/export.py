"""The export of one run of a build: the one that ``--for`` asks for, or else the one that an earlier run has made."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.request import BuildRequest
from faceloom.builder.result import ExportSummary
from faceloom.captions.prompts.view import ClipFormat
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.config import ExportConfig
from faceloom.exports.building.options import check_takes_stills, resolve_options
from faceloom.exports.options import ExportOptions
from faceloom.exports.record import read_record
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.targets.frames import Lengths, describe_lengths
from faceloom.exports.targets.shapes import resolve_export_crops
from faceloom.exports.targets.sizes import format_sizes
from faceloom.exports.targets.target import CAPTION, Target
from faceloom.landmarks.control import choose_thickness
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.inventory import has_file

if TYPE_CHECKING:
    from faceloom.builder.forecast.work import WorkEstimate
    from faceloom.builder.setup import BuildSetup
    from faceloom.exports.clips.early_extractor import EarlyExtractor


@dataclass(frozen=True)
class RequestedClips:
    """The clips that ``--for`` asks for, after defaults and saved options have been applied.

    Attributes:
        target: What the trainer reads, with the frame rate and control videos but without voice references.
        crops: The sizes and the framing, or None if the clips have the crops of their samples.
    """

    options: ExportOptions
    target: Target
    lengths: Lengths
    crops: ExportConfig | None


class BuildExport:
    """What a build needs of its export before, during and after curation.

    The modules that extract clips are imported only when there is work for them.

    Attributes:
        clips: What ``--for`` asks for, or None if the build only keeps an existing export up to date.

    Raises:
        UserError: If the options are invalid, or conflict with the dataset or with the contents of the export folder.
    """

    def __init__(self, request: BuildRequest, config: CurationConfig) -> None:
        self._request = request
        self.clips: RequestedClips | None = None
        if request.target is not None:
            options, lengths = resolve_options(request, request.target, config)
            target = options.make_target(request.target)
            crops = resolve_export_crops(target, options.size, options.framing, config.export, lengths)
            self.clips = RequestedClips(options, target, lengths, crops)

    def check_takes_stills(self) -> None:
        """Raise :class:`UserError` unless the requested export, or else the existing one, can include stills."""
        check_takes_stills(self._request)

    @staticmethod
    def inherit_target(request: BuildRequest) -> BuildRequest:
        """Return a request that has no ``--for`` with the trainer of the existing export as its target.

        The request is returned unchanged if the export has its own caption, filter, frame rate or pairs.
        """
        record = read_record(request.export)
        is_build_export = (record.caption, record.where, record.fps, record.pairs) == (CAPTION, None, None, None)
        return replace(request, target=record.trainer) if is_build_export else request

    def choose_clip_format(self, config: CurationConfig) -> ClipFormat:
        """Return the format that captions describe: that of the requested clips, else of the exported ones, else of the
        samples.
        """
        dataset = self._request.dataset
        if self.clips is not None:
            target = self.clips.target
            lengths = self.clips.lengths
            crops = self.clips.crops
        elif has_file(dataset, RECORD_NAME) and (folder := BuildOutputs.from_dataset(dataset).export):
            record = read_record(folder)
            target = record.target
            lengths = record.lengths
            crops = record.crops
        else:
            return ClipFormat()

        from faceloom.exports.reframing import ExportCrops

        # Without crop settings, the export uses the samples' own crops. `matches_curation` says that curation has
        # already chosen crops for exactly these settings. `target.count_written_frames` is the number of frames in the
        # file, which may exceed those that the trainer uses.
        shapes = None if crops is None else ExportCrops(crops, config)
        crop = "sample" if shapes is None else "framed" if shapes.matches_curation else None
        return ClipFormat(
            tuple(map(target.count_written_frames, lengths)), target.fps, crop, None if crop else shapes, config.storage
        )

    def make_early_extractor(self, config: CurationConfig) -> "EarlyExtractor | None":
        """Create the object that extracts the export's clips during curation.

        Returns:
            None if nothing is exported, if the clips cannot be extracted early, or if the options may leave out most of them.
        """
        from faceloom.exports.clips.early_clips import can_extract_early, can_extract_videos_early
        from faceloom.exports.clips.early_extractor import EarlyExtractor
        from faceloom.exports.reframing import ExportCrops

        request = self._request
        if (clips := self.clips) is None or clips.crops is None or not config.run.store_analysis:
            return None

        # Limits on the amount (`selection`), voice references and a choice of people may each leave out most clips.
        if clips.options.selection or clips.options.voice_references or request.person:
            return None
        target = clips.target
        if target.are_takes(clips.lengths):  # An early clip is held in memory, and a take's would grow with its length.
            return None
        export_crops = ExportCrops(clips.crops, config)
        if not (can_extract_early(target, export_crops) or can_extract_videos_early(target, export_crops)):
            return None

        # Each clip comes with a video of its drawn landmarks. The lines must be as thick as those in an existing export.
        if "control" in target.parts:
            record = read_record(request.export) if read_bytes_if_exists(request.export / EXPORT_RECORD_NAME) else None
            target = replace(target, thickness=record.line_thickness if record else choose_thickness(clips.crops.sizes))
        return EarlyExtractor(str(request.dataset.absolute()), target, clips.lengths, export_crops)

    def update(self, setup: "BuildSetup", report_progress: Callable[[int, int], None]) -> ExportSummary:
        """Bring the export up to date with the finished dataset. :func:`run_export_step` describes the arguments."""
        from faceloom.exports.building.step import run_export_step

        return run_export_step(setup, self.clips.options if self.clips else None, report_progress)

    def describe(self) -> str | None:
        """Describe the requested clips for ``--plan``, or return None if there are none."""
        if self.clips is None:
            return None
        parts = [f"{self._request.export}: {describe_lengths(self.clips.lengths)} frames for {self._request.target}"]
        if crops := self.clips.crops:
            parts.append(f"{format_sizes(crops.sizes)}, {crops.framing}")
            if crops.small_size:
                parts.append(f"{format_sizes([crops.small_size])} for small videos")
        if selection := self.clips.options.selection:
            parts.append(str(selection))
        return "; ".join(parts)

    def add_work(self, work: "WorkEstimate", config: CurationConfig) -> "WorkEstimate":
        """Return the forecast of a build's work with that of the requested clips added."""
        from faceloom.builder.forecast.measured import MEASURED_COSTS
        from faceloom.exports.building.forecast import add_export_work

        if self.clips is None:
            return work

        # An export with references has to read the source again, so it does not count as extracted early.
        is_extracted_early = (
            self.make_early_extractor(config) is not None and "reference" not in self.clips.target.parts
        )
        return add_export_work(work, self.clips, MEASURED_COSTS, is_extracted_early=is_extracted_early)

    def iter_uncounted_effects(self, config: CurationConfig, *, has_samples: bool) -> Iterator[str]:
        """Yield a phrase for each cost or saving of the requested clips that :meth:`add_work` ignores.

        Args:
            has_samples: Whether earlier runs have curated some of the footage.
        """
        if self.clips is None:
            return
        if has_samples:
            yield "exporting the samples of earlier runs"
        if self.clips.target.has_transcripts and "transcript" not in config.measures:
            yield "transcripts"

        # ``--take`` is not listed, because the estimate applies it.
        selection = self.clips.options.selection
        yield from (
            f"the savings from {option}" for option in (selection.limits if selection else ()) if option != "--take"
        )
