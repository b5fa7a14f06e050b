"""Read ``export.json``, the *record* of an export: its options, and the state of the dataset that it reflects.

Most optional fields are omitted from the file while they have their default value.
"""

from dataclasses import replace
from typing import Any

from pydantic import ConfigDict, Field, field_validator

from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.stored_settings import complete_export_section
from faceloom.exports.registry import target_of
from faceloom.exports.targets.control import add_control_videos
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.target import SKELETON_PARTS, Target, add_voice_references
from faceloom.shards.format.export_origin import ExportOrigin
from faceloom.shards.query.selection import SampleQuota
from faceloom.storage.location import AnyPath

EXPORT_REVISION = 3
"""The revision of the rules by which exports are written. Raise it after correcting a README or a trainer configuration,
so that the next update of each export writes them again.
"""


class ExportRecord(ExportOrigin):
    """The contents of ``export.json``, which say how an export is made. A later run must not add clips that are made
    differently.
    """

    model_config = ConfigDict(extra="forbid")

    trainer: str
    """The name that was passed to ``--for``."""
    frames: int
    """The number of frames of the longest clips."""
    caption: str
    """The caption for clips that have none of their own."""
    fps: int | None = Field(None, exclude_if=lambda fps: fps is None)
    """The frame rate that was passed to ``--fps``, or None for the model's own."""
    pairs: str | None = Field(None, exclude_if=lambda pairs: pairs is None)
    """The fingerprint of the video pairs, if the model learns from pairs."""
    complete: bool = False
    """Whether the export is finished. It is False while an update is in progress, or clips remain to be extracted."""
    complete_before_takedown: bool = Field(False, exclude_if=lambda was_complete: not was_complete)
    """Whether the export is unfinished only because a takedown is cleaning it, or was interrupted at that."""
    where: str | None = Field(None, exclude_if=lambda where: where is None)
    """The SQL condition that was passed to ``--where``."""
    crops: ExportConfig | None = Field(None, exclude_if=lambda crops: crops is None)
    """The sizes and framing of the clips, or None if they have the crops of their samples."""
    skeleton: bool = Field(False, exclude_if=lambda skeleton: not skeleton)
    """Whether the export has had body skeletons (pose videos or keypoint files) from its beginning. If it has not, but
    the model reads them, an update marks the clips that lack them for mending.
    """
    selection: SampleQuota | None = Field(None, exclude_if=lambda selection: selection is None)
    """The caps, ``--take`` and ``--seed``, which limit the exported clips."""
    other_voices: bool = Field(False, exclude_if=lambda other_voices: not other_voices)
    """Whether takes, and the clips for a model that trains on audio, may have a voice other than their person's."""
    shorter: tuple[int, ...] = Field((), exclude_if=lambda shorter: not shorter)
    """The other lengths in frames that a clip may have, in ascending order."""
    references: bool = Field(False, exclude_if=lambda references: not references)
    """Whether reference images and voices may come from any block. The tables in ``outcomes/`` then record their origins."""
    voice_references: bool = Field(False, exclude_if=lambda voice_references: not voice_references)
    """Whether clips come with their person's voice from another clip."""
    control: tuple[str, ...] = Field((), exclude_if=lambda control: not control)
    """The kinds of control video that were passed to ``--control``."""
    line_thickness: int = Field(0, exclude_if=lambda thickness: not thickness)
    """The OpenCV line thickness of all control drawings. With 0, it depends on each clip's height."""
    licences: bool = Field(False, exclude_if=lambda licences: not licences)
    """Whether samples in tar shards include their licence, and omit the path of their source."""
    speech: bool = Field(False, exclude_if=lambda speech: not speech)
    """Whether each clip has its role, its masks and its timed words. An export has them for all its clips or for none,
    so that its samples can be collated.
    """
    revision: int = Field(1, exclude_if=lambda revision: revision == 1)
    """The revision of the export rules that the whole export is known to follow. Below :data:`EXPORT_REVISION`,
    the README and the trainer configurations may be outdated, and at 1, a reference may have another licence than its
    clip. The next update corrects both.
    """
    silent_share: float | None = Field(None, exclude_if=lambda share: share is None)
    """The maximum fraction of clips in which the person is silent or listens."""
    hold_out_people: float | None = Field(None, exclude_if=lambda fraction: fraction is None)
    """The approximate fraction of the clips that are held out for validation."""
    held_out_by: str | None = Field(None, exclude_if=lambda unit: unit is None)
    """The unit by which the clips have been split: ``people``, ``sources`` (whole videos), or ``stretches`` (the end of
    a video). It is None until a split has been made.
    """
    subfolder_digits: int = Field(0, exclude_if=lambda digits: not digits)
    """The number of leading digits of a clip's id that name the subfolder of its files. 0 means no subfolders."""
    takedowns: int = Field(0, exclude_if=lambda takedowns: not takedowns)
    """The number of the dataset's takedown receipts that have been applied. If the dataset has more, the export has
    missed a takedown.
    """

    @field_validator("crops", mode="before")
    @classmethod
    def _complete_crops(cls, stored: Any) -> Any:
        """Fill in the encoder settings that the file omits."""
        return complete_export_section(stored) if isinstance(stored, dict) else stored

    def as_complete(self) -> "ExportRecord":
        """Return the record of this export once all its clips and references are up to date.

        The revision is raised only then, because the work that an earlier one calls for may be interrupted.
        """
        revision = max(self.revision, EXPORT_REVISION)
        return self.model_copy(update={"complete": True, "complete_before_takedown": False, "revision": revision})

    @property
    def gets_stills(self) -> bool:
        """Whether the export includes still images.

        The trainer must accept them, and there must be no ``--where``: a condition is about samples, so no still meets
        it. Nor may people be held out, because only samples have a side, and a still could show a held-out person.
        """
        return self.where is None and self.hold_out_people is None and self.target.takes_stills

    @property
    def lengths(self) -> Lengths:
        """All lengths in frames that a clip may have, in ascending order."""
        return (*self.shorter, self.frames)

    @property
    def target(self) -> Target:
        """The description of what the trainer reads, adjusted to the options of this export."""
        target = target_of(self.trainer, self.fps)
        target = add_voice_references(target) if self.voice_references else target
        target = add_control_videos(self.trainer, target, self.control)

        # `one_folder` marks the generic targets, `folder` and `webdataset`. If their clips have the samples' crops, the
        # videos get no audio `track`.
        is_silent = target.one_folder and self.crops is None
        return replace(
            target,
            missing_parts=frozenset() if self.skeleton else target.parts & SKELETON_PARTS,
            track=None if is_silent else target.track,
            digits=self.subfolder_digits,
            thickness=self.line_thickness,
            holds_out=self.hold_out_people is not None,
        )


def read_record(out: AnyPath) -> ExportRecord:
    """Read the record of the export ``out``.

    Raises:
        UserError: If the record is damaged.
        OSError: If there is no record.
    """
    return ExportRecord.load(out)
