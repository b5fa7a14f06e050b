"""``export.json``: the options of an export, and the state of the dataset that it follows."""

import hashlib
from dataclasses import replace

from pydantic import Field

from faceloom.curation.crop._export_crop import ExportConfig
from faceloom.exports._references.voices import add_voice_references
from faceloom.exports._targets.control import add_control_videos
from faceloom.exports._targets.frames import Lengths
from faceloom.exports.targets import Target, target_of
from faceloom.shards._format.record import SealedRecord
from faceloom.shards._selecting.selection import SampleQuota
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import read_bytes
from faceloom.storage.location import AnyPath, location

RECORD = "export.json"


class ExportRecord(SealedRecord):
    """``export.json``: what an export is made of. Another run must not add clips that were made otherwise."""

    dataset: str
    """The dataset's checksum."""
    trainer: str
    frames: int
    """Of the longest clips."""
    caption: str
    fps: int | None = Field(None, exclude_if=lambda fps: fps is None)
    """The rate of ``--fps``."""
    pairs: str | None = Field(None, exclude_if=lambda pairs: pairs is None)
    """The fingerprint of the pairs, if the model learns from some."""
    complete: bool = False
    where: str | None = Field(None, exclude_if=lambda where: where is None)
    """The condition of ``--where``."""
    crops: ExportConfig | None = Field(None, exclude_if=lambda crops: crops is None)
    """Sizes and framing, unless clips have the crops of their samples."""
    skeleton: bool = Field(False, exclude_if=lambda skeleton: not skeleton)
    """Whether clips have skeletons. Released versions wrote none."""
    selection: SampleQuota | None = Field(None, exclude_if=lambda selection: selection is None)
    """Caps, ``--take`` and ``--seed``."""
    other_voices: bool = Field(False, exclude_if=lambda other_voices: not other_voices)
    """Whether a model that trains on audio also gets listeners, and people who speak at once."""
    shorter: tuple[int, ...] = Field((), exclude_if=lambda shorter: not shorter)
    """The other lengths that a clip may have, ascending."""
    references: bool = Field(False, exclude_if=lambda references: not references)
    """Whether reference images and voices may be from any part, and ``outcomes/`` says where they are from."""
    voice_references: bool = Field(False, exclude_if=lambda voice_references: not voice_references)
    """Whether clips come with their person's voice from another clip."""
    control: tuple[str, ...] = Field((), exclude_if=lambda control: not control)
    """The words of ``--control``."""
    line_thickness: int = Field(0, exclude_if=lambda thickness: not thickness)
    """Of all control drawings, as OpenCV counts it. In released versions it is 0, and follows each clip's height."""
    licences: bool = Field(False, exclude_if=lambda licences: not licences)
    """Whether packed samples have their licence, and no path of their source. False in released versions."""
    revision: int = Field(1, exclude_if=lambda revision: revision == 1)
    """From 2 on, references stay within a licence, a caption's quotation counts however it is punctuated, and recipes keep
    all LoRAs and reach the highest noise."""
    silent_share: float | None = Field(None, exclude_if=lambda share: share is None)
    """The largest share of clips in which the person is silent or listens."""
    subfolder_digits: int = Field(0, exclude_if=lambda digits: not digits)
    """So many digits at the start of a clip's id name the subfolder of its files."""
    takedowns: int = Field(0, exclude_if=lambda takedowns: not takedowns)
    """How many receipts it has followed. In a remote export, only a new one is worth a listing of all files."""
    dataset_id: str | None = Field(None, exclude_if=lambda name: name is None)
    shards: tuple[str, ...] = Field((), exclude_if=lambda shards: not shards)
    """A hash for each of the dataset's tars. They stay the same if its record is lost and made again."""

    def _is_from_dataset(self, base: DatasetRecord) -> bool:
        """Whether this export was made of the dataset ``base``: as it is, as it was, or before a backup was restored."""
        if self.dataset in (base.checksum, *base.continues) or self.dataset_id == base._id:
            return True
        return bool(self.shards) and not self._find_stale_parts(base)

    def _find_stale_parts(self, base: DatasetRecord) -> list[int]:
        """The parts that were made in another history of the dataset, from blocks that it does not have."""
        if self.dataset in (base.checksum, *base.continues):
            return []
        now = dict(enumerate(_hash_shards(base)))
        return [part for part, then in enumerate(self.shards) if then != now.get(part)]

    def _with_dataset_state(self, base: DatasetRecord) -> "ExportRecord":
        """The record for the present state of its dataset."""
        if self.dataset == base.checksum:
            return self
        return self.model_copy(update={"dataset": base.checksum, "dataset_id": base._id, "shards": _hash_shards(base)})

    @property
    def _gets_stills(self) -> bool:
        """A condition is about samples, so no still meets it."""
        return self.where is None and self.target._takes_stills

    @property
    def lengths(self) -> Lengths:
        """All lengths."""
        return (*self.shorter, self.frames)

    @property
    def target(self) -> Target:
        """What the trainer reads."""
        target = target_of(self.trainer, self.fps)
        target = add_voice_references(target) if self.voice_references else target
        target = add_control_videos(self.trainer, target, self.control)
        silent = target.together and self.crops is None
        return replace(
            target,
            skeleton=self.skeleton,
            track=None if silent else target.track,
            _digits=self.subfolder_digits,
            _thickness=self.line_thickness,
            _revision=self.revision,
        )


def read_record(out: AnyPath) -> ExportRecord:
    """The record of the export ``out``. Raises :class:`UserError` if it is damaged, and ``OSError`` if there is none."""
    out = location(out)
    return ExportRecord.from_bytes(read_bytes(out / RECORD), out / RECORD, f"delete {out} and export again")


def _hash_shards(base: DatasetRecord) -> tuple[str, ...]:
    return tuple(
        hashlib.sha256(f"{base.config_fingerprint}{file.sha256}".encode()).hexdigest()[:12] for file in base.shards
    )
