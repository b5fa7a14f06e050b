"""What a build is asked for, and where its parts lie."""

from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any

from faceloom.building._recipe import SPEAKER_LIMITS, BuildRecipe
from faceloom.curation.config import CurationConfig, other_than_default, recorded_config
from faceloom.curation.crop._export_crop import ExportConfig
from faceloom.curation.measure.base import Measure
from faceloom.curation.preflight import _OtherRunError
from faceloom.errors import UserError
from faceloom.exports._choosing.silence import validate_silent_share
from faceloom.exports._references.voices import VOICE_REFERENCES_OPTION, validate_voice_references
from faceloom.exports._targets.control import add_control_videos, parse_control
from faceloom.exports._targets.frames import Frames, Lengths
from faceloom.exports._targets.shapes import resolve_export_crops, window_seconds
from faceloom.exports._targets.sizes import Size, format_sizes
from faceloom.exports.folders import exported_frames
from faceloom.exports.plan import RECORD, ExportRecord, _resolve_export_lengths, read_record, refuse_unpaired
from faceloom.exports.targets import Target, target_of
from faceloom.host._commands import quote_path
from faceloom.runtime._job import exclude_job_files
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.build_folder import (
    AUDIT_NAME,
    DATASET_FOLDER,
    EXPORT_FOLDER,
    MANIFEST_NAME,
    PEOPLE_SHEET_NAME,
)
from faceloom.shards._selecting.selection import SampleQuota
from faceloom.shards._side_tables.analysis import list_analysed_parts
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.storage._whole_files import file_names


@dataclass(frozen=True)
class ExportOptions:
    """``--frames``, ``--size``, ``--framing`` and the selection of a build's export."""

    frames: Lengths
    size: str | None
    framing: str | None
    selection: SampleQuota | None = None
    other_voices: bool = False
    voice_references: bool = False
    fps: int | None = None
    control: tuple[str, ...] = ()
    silent_share: float | None = None
    small_size: Size | None = None

    def as_arguments(self) -> dict[str, Any]:
        """For :func:`prepare`, which takes a given size as exact."""
        given = vars(self).copy()
        return given | {"size": None} if given.pop("small_size") else given

    def make_crops(self, target: Target, config: CurationConfig) -> ExportConfig | None:
        """The crops that :func:`prepare` will choose."""
        return resolve_export_crops(target, self.as_arguments()["size"], self.framing, config.export, self.frames)

    def make_target(self, trainer: str) -> Target:
        """What ``trainer`` reads with these options, apart from voices."""
        return add_control_videos(trainer, target_of(trainer, self.fps), self.control)


@dataclass(frozen=True)
class BuildRequest:
    """The arguments of :func:`faceloom.build`, and the paths in ``out``."""

    footage: Path
    out: Path
    target: str | None = None
    config: str | None = None
    overrides: Sequence[str] = ()
    frames: Frames | None = None
    pairs: Path | None = None
    address: str | None = None
    columns: Sequence[str] = ()
    measures: Sequence[str | Measure | type[Measure]] = ()
    size: str | None = None
    framing: str | None = None
    selection: SampleQuota | None = None
    other_voices: bool = False
    voice_references: bool = False
    limit: int | None = None
    reuse: Sequence[Path] = ()
    person: Sequence[str | Path] = ()
    caption: str | None = None
    trigger: str | None = None
    captioner: str | Path | None = None
    retry_failed: bool = False
    repair: bool = False
    restore: Sequence[str] = ()
    stills: int | None = None
    """Of each person. With 0 there are none, but the photos stay sources."""
    fps: int | None = None
    control: str | Sequence[str] | None = None
    silent_share: float | None = None
    more_footage: Sequence[Path] = ()
    """Further manifests, if ``footage`` is the first of several."""

    @property
    def all_footage(self) -> list[Path]:
        return [self.footage, *self.more_footage]

    @property
    def footage_names(self) -> str:
        """For messages."""
        return " + ".join(map(str, self.all_footage))

    @property
    def recipe(self) -> BuildRecipe:
        return BuildRecipe(**{field.name: getattr(self, field.name) for field in fields(BuildRecipe)})

    @property
    def reused_build_names(self) -> str:
        """The reused builds, for messages."""
        return " and ".join(map(str, self.reuse))

    @property
    def manifest(self) -> Path:
        return self.out / MANIFEST_NAME

    @property
    def dataset(self) -> Path:
        return self.out / DATASET_FOLDER

    @property
    def audit(self) -> Path:
        return self.out / AUDIT_NAME

    @property
    def people_sheet(self) -> Path:
        """Shows the people among whom a photo could not decide."""
        return self.out / PEOPLE_SHEET_NAME

    @property
    def export(self) -> Path:
        return self.out / EXPORT_FOLDER

    def read_stored_settings(self) -> dict[str, Any] | None:
        """The settings of the dataset in ``out``, as far as they are not defaults; None if there is none yet."""
        return read_settings(self.dataset)

    def make_export_options(self, config: CurationConfig) -> ExportOptions | None:
        """What is exported from a dataset with ``config``; None without a target.

        Raises :class:`UserError` for all that would stop the export, so that nobody learns of it after days of curation.
        """
        if self.target is None:
            self.recipe.refuse_export_options(
                {"--pairs": self.pairs, VOICE_REFERENCES_OPTION: self.voice_references or None}
            )
            if self.selection is not None:
                raise UserError(
                    f"{next(iter(self.selection.limits))} selects the clips for another trainer; name that with --for, or "
                    f"build without it, and then run: "
                    f"faceloom shards repack {quote_path(self.dataset)} --out NEW {self.selection}"
                )
            return None
        target = target_of(self.target, self.fps)
        refuse_unpaired(self.target, target, self.pairs)
        if self.pairs is not None and not self.pairs.is_file():
            raise UserError(f"--pairs {self.pairs}: there is no such file; make it with: faceloom pairs")
        before = read_record(self.export) if exported_frames(self.export, self.target)[0] else None
        fps = self.fps
        control = parse_control(self.control)
        if before is not None:
            if fps not in (None, before.target.fps) or control not in ((), before.control):
                had = f"--control {','.join(before.control)}" if before.control else "no --control"
                raise _OtherRunError(
                    f"{self.export} holds an export with {before.target.fps} frames per second and {had}; move it away, "
                    "or choose another --out"
                )
            fps = before.fps
            control = before.control
        elif fps is None and target._packed and config.export.seconds and config.export.fps != target.fps:
            fps = config.export.fps or None  # as the build began; released versions give a folder 24 from any build
        target = add_control_videos(self.target, target_of(self.target, fps), control)
        seconds = window_seconds(config)
        if config.export.seconds:  # a short clip has a longer window
            seconds = min(seconds, config.export.seconds - 0.5 / target.fps)
        wanted = self.frames or (before and before.lengths) or None
        frames = _resolve_export_lengths(
            self.target, target, wanted, config, window_seconds(config) if wanted else seconds
        )
        crops = self.recipe.make_crops(target, (before and before.crops) or config.export, frames)
        target._trainer.validate_buckets(frames, crops.sizes)
        if before is not None and before.crops is None and not (self.size or self.framing):
            options = ExportOptions(frames, None, None)
        else:
            options = ExportOptions(frames, format_sizes(crops.sizes), crops.framing, small_size=crops.small_size)
        same = before is not None and (before.lengths, before.crops) == (frames, crops if options.size else None)
        if not same and (names := exclude_job_files(file_names(self.export))):
            holds = "an export for another trainer, length or size" if RECORD in names else "other files"
            raise _OtherRunError(f"{self.export} holds {holds}; move it away, or choose another --out")
        if before is not None and self.selection not in (None, before.selection):
            had = f"with {before.selection}" if before.selection else "without caps or --take"
            raise _OtherRunError(f"{self.export} holds an export {had}; move it away, or choose another --out")
        if selection := before.selection if before else self.selection:
            selection.check_fits_one_sample(target.written(frames[-1]) / target.fps)
        if self.voice_references:
            validate_voice_references(self.target, self.dataset, config)
            if before is not None and not before.voice_references:
                raise _OtherRunError(
                    f"{self.export} holds an export without {VOICE_REFERENCES_OPTION}; move it away, or choose another --out"
                )
        options = replace(options, voice_references=before.voice_references if before else self.voice_references)
        share = self._silent_share(config, before, options.voice_references)
        if (
            share is None
            and before is None
            and config.sound.allow_silent
            and target.hears
            and not self.voice_references
        ):
            raise UserError(
                f"{self.dataset} keeps silent clips; give --silent-share, such as 0.15, or 0 to export none"
            )
        options = replace(options, fps=fps, control=control, silent_share=share)
        return replace(options, selection=selection, other_voices=self._other_voices(target, config, before))

    def _silent_share(self, config: CurationConfig, before: ExportRecord | None, has_voices: bool) -> float | None:
        """The share stays until another is given."""
        if self.target is None or self.silent_share is None:
            return before.silent_share if before else None
        validate_silent_share(self.silent_share, self.target, self.dataset, config, has_voices=has_voices)
        if before is not None and before.silent_share is None:
            raise _OtherRunError(
                f"{self.export} holds an export without --silent-share; move it away, or choose another --out"
            )
        return self.silent_share

    def _other_voices(self, target: Target, config: CurationConfig, before: ExportRecord | None) -> bool:
        """Whether the export takes clips with another voice. One that has begun goes on as it was."""
        if not (self.other_voices and target.hears):
            return before is not None and before.other_voices
        limits = config.measures.get("speaker", {})
        if self.read_stored_settings() is not None and all(limits.get(name) is not None for name in SPEAKER_LIMITS):
            raise _OtherRunError(f"--other-voices: {self.dataset} was begun without them; choose another --out")
        if before is not None and not before.other_voices:
            raise _OtherRunError(
                f"{self.export} holds an export without --other-voices; move it away, or choose another --out"
            )
        return True


def read_settings(dataset: Path) -> dict[str, Any] | None:
    """As :meth:`Request.read_stored_settings`, for any ``dataset``."""
    if not (dataset / RECORD_NAME).exists():
        return None
    tree = other_than_default(recorded_config(DatasetRecord.load(dataset).in_work(dataset).config))
    # The record has no settings of the run, but the blocks so far show this one.
    stores = bool(list_analysed_parts(dataset)) or not ClipTable(dataset).parts
    return {**tree, "run": {"store_analysis": stores}}
