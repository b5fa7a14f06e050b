"""Read ``export.json``, the *record* of an export: its options, and the state of the dataset that it reflects.

Most optional fields are omitted from the file while they have their default value.

A dataset's *checksum* identifies one state of it, and changes when videos are added, taken down or repaired. The
dataset's own record (``base``) lists its earlier checksums in ``continues``. A dataset that was restored from an older
backup lacks the later checksums, so the export may then reflect another *history* of it.
"""

import hashlib
from dataclasses import replace
from typing import Any

from pydantic import Field, field_validator

from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.stored_settings import complete_export_section
from faceloom.exports.registry import target_of
from faceloom.exports.targets.control import add_control_videos
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.target import SKELETON_PARTS, Target, add_voice_references
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.record import SealedRecord
from faceloom.shards.query.selection import SampleQuota
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import read_bytes

RECORD = "export.json"
"""The file name of the record."""

EXPORT_REVISION = 2
"""The revision of the rules by which exports are written."""
HOLD_OUT_OPTION = "--hold-out-people"


class ExportRecord(SealedRecord):
    """The contents of ``export.json``, which say how an export is made. A later run must not add clips that are made
    differently.
    """

    dataset: str
    """The dataset's checksum."""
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
    """Whether the export is finished. It is False while an update is in progress, or clips remain to be cut."""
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
    """Whether a model that trains on audio also gets clips of listeners, and of people who speak at the same time."""
    shorter: tuple[int, ...] = Field((), exclude_if=lambda shorter: not shorter)
    """The other lengths in frames that a clip may have, in ascending order."""
    references: bool = Field(False, exclude_if=lambda references: not references)
    """Whether reference images and voices may come from any block. The tables in ``outcomes/`` then record their origins."""
    voice_references: bool = Field(False, exclude_if=lambda voice_references: not voice_references)
    """Whether clips come with their person's voice from another clip."""
    control: tuple[str, ...] = Field((), exclude_if=lambda control: not control)
    """The kinds of control video that were passed to ``--control``."""
    line_thickness: int = Field(0, exclude_if=lambda thickness: not thickness)
    """The OpenCV line thickness of all control drawings. In exports of released versions it is 0, which means that it
    depends on each clip's height.
    """
    licences: bool = Field(False, exclude_if=lambda licences: not licences)
    """Whether samples in tar shards include their licence, and omit the path of their source. False in released versions.
    """
    revision: int = Field(1, exclude_if=lambda revision: revision == 1)
    """The revision of the export rules that the whole export is known to follow. Below :data:`EXPORT_REVISION`, a
    reference may have another licence than its clip, and the trainer configurations may be outdated. The next update
    corrects both.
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
    dataset_id: str | None = Field(None, exclude_if=lambda name: name is None)
    """The dataset's id, which stays the same when videos are added or taken down."""
    shards: tuple[str, ...] = Field((), exclude_if=lambda shards: not shards)
    """A hash for each of the dataset's tars. These stay the same if the dataset's record is lost and created again."""

    @field_validator("crops", mode="before")
    @classmethod
    def _complete_crops(cls, stored: Any) -> Any:
        """Fill in the encoder settings that the file omits."""
        return complete_export_section(stored) if isinstance(stored, dict) else stored

    def is_from_dataset(self, base: DatasetRecord) -> bool:
        """Return whether this export was made from the dataset whose record is ``base``.

        It may have been made from the current state, an earlier one, or the state before a backup was restored.
        """
        if self.dataset in (base.checksum, *base.continues) or self.dataset_id == base.id:
            return True

        # If the dataset's record was created again, its checksum and id may differ, but the hashes of its tars still
        # match.
        return bool(self.shards) and not self.find_stale_blocks(base)

    def find_stale_blocks(self, base: DatasetRecord) -> list[int]:
        """Return the blocks that were exported from another history of the dataset, and that ``base`` does not have."""
        if self.dataset in (base.checksum, *base.continues):
            return []
        current_hashes = dict(enumerate(_hash_shards(base)))
        return [block for block, recorded_hash in enumerate(self.shards) if recorded_hash != current_hashes.get(block)]

    def with_dataset_state(self, base: DatasetRecord) -> "ExportRecord":
        """Return this record, updated to name the current state of the dataset whose record is ``base``."""
        if self.dataset == base.checksum:
            return self
        return self.model_copy(update={"dataset": base.checksum, "dataset_id": base.id, "shards": _hash_shards(base)})

    def as_complete(self) -> "ExportRecord":
        """Return the record of this export once all its clips and references are up to date.

        The revision is raised only then, because the work that an earlier one calls for may be interrupted.
        """
        return self.model_copy(update={"complete": True, "revision": max(self.revision, EXPORT_REVISION)})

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
    out = location(out)
    return ExportRecord.from_bytes(read_bytes(out / RECORD), out / RECORD, f"delete {out} and export again")


def _hash_shards(base: DatasetRecord) -> tuple[str, ...]:
    """Return a short hash for each tar of a dataset, which covers its checksum and the dataset's configuration."""
    return tuple(
        hashlib.sha256(f"{base.config_fingerprint}{file.sha256}".encode()).hexdigest()[:12] for file in base.shards
    )
