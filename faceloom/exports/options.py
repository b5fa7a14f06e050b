"""The options of an export, each declared once with its flag, its default and how it is saved.

``export-clips`` and ``build --for`` both make an :class:`ExportOptions`. Saving, inheriting, comparing and printing the
options walk its fields, so a new option needs a field here, a key in ``record.py``, and a parameter of the commands,
which ``faceloom build`` and ``faceloom.build`` hand to ``select_passed``.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, fields, replace
from enum import Enum, auto
from typing import Annotated, Any, Literal, Self, get_args

from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.record import ExportRecord
from faceloom.exports.references.voices import validate_voice_references
from faceloom.exports.registry import target_of
from faceloom.exports.selection.silence import validate_silent_share
from faceloom.exports.selection.voices import needs_single_voice
from faceloom.exports.split import resolve_held_out_fraction
from faceloom.exports.suitability import refuse_unpaired
from faceloom.exports.targets.control import add_control_videos, parse_control
from faceloom.exports.targets.frames import Frames, format_frames_option
from faceloom.exports.targets.target import CAPTION, Target
from faceloom.shards.query.selection import SampleQuota, parse_sample_quota
from faceloom.storage.location import AnyPath, location

type ExportCommand = Literal["build", "export-clips"]

_QUOTA_ARGUMENTS = ("max_per_person", "max_per_source", "take", "seed")
"""The arguments of the commands that together make the option ``selection``."""
_QUOTA_FLAGS = "--max-per-person, --max-per-source or --take"


class _Saving(Enum):
    """How the record saves an option, and whether a later run may change it."""

    FIXED = auto()
    """The record has the value under the option's name, and it cannot change."""
    ADJUSTABLE = auto()
    """The record has the value under the option's name. It can change, but the option cannot be added or removed."""
    INDIRECT = auto()
    """The record has only what follows from the value and the dataset, such as the lengths or the crops."""


@dataclass(frozen=True)
class _Option:
    """How one option is written and saved.

    Attributes:
        flag: The option's name on the command line.
        inherited_by: The commands that use the saved value if the option is not passed. An option that is saved only
            indirectly is never inherited.
        format_words: Writes a value for the command line, with its flags. By default, the value follows the flag.
    """

    flag: str
    saving: _Saving = _Saving.FIXED
    inherited_by: tuple[ExportCommand, ...] = ("build",)
    format_words: Callable[[Any], Sequence[str]] | None = None

    def format_value(self, value: object) -> list[str]:
        """Return the words that pass a value on the command line."""
        if self.format_words:
            return list(self.format_words(value))
        return [self.flag] if value is True else [self.flag, str(value)]


def _format_frames(frames: Frames) -> list[str]:
    return ["--frames", format_frames_option(frames)]


def _format_control(control: str | Sequence[str]) -> list[str]:
    return ["--control", ",".join(parse_control(control))]


def _format_quota(quota: SampleQuota) -> list[str]:
    return str(quota).split()


@dataclass(frozen=True)
class ExportOptions:
    """The options of an export, apart from its trainer. An option that has its default counts as not passed."""

    frames: Annotated[Frames | None, _Option("--frames", _Saving.INDIRECT, format_words=_format_frames)] = None
    """The length or lengths of the clips, ``"auto"`` or ``"take"``."""
    _: KW_ONLY
    fps: Annotated[int | None, _Option("--fps")] = None
    """The frame rate, if it is not the model's own."""
    size: Annotated[str | None, _Option("--size", _Saving.INDIRECT)] = None
    """The sizes of the clips. They are exact, so small videos get no fallback size."""
    framing: Annotated[str | None, _Option("--framing", _Saving.INDIRECT)] = None
    """How the clips are cropped."""
    caption: Annotated[str, _Option("--caption", _Saving.ADJUSTABLE, inherited_by=())] = CAPTION
    """The caption for clips that have none."""
    where: Annotated[str | None, _Option("--where", inherited_by=())] = None
    """A SQL condition on the columns of the ledger. Only clips that meet it are exported."""
    control: Annotated[str | Sequence[str], _Option("--control", format_words=_format_control)] = ()
    """The kinds of control video to draw from each clip's landmarks."""
    silent_share: Annotated[float | None, _Option("--silent-share", _Saving.ADJUSTABLE)] = None
    """The maximum fraction of clips that show a person who is silent or listens."""
    hold_out_people: Annotated[float | None, _Option("--hold-out-people", inherited_by=("build", "export-clips"))] = (
        None
    )
    """The approximate fraction of the clips that are held out for validation, and share no person with the others."""
    pairs: Annotated[AnyPath | None, _Option("--pairs", _Saving.INDIRECT)] = None
    """The table that ``faceloom pairs`` wrote, for models that learn from pairs."""
    selection: Annotated[SampleQuota | None, _Option(_QUOTA_FLAGS, format_words=_format_quota)] = None
    """Limits on the exported clips. Those that an earlier run chose stay chosen."""
    other_voices: Annotated[bool, _Option("--other-voices")] = False
    """Whether takes, and the clips for a model that trains on audio, may have a voice other than their person's."""
    voice_references: Annotated[bool, _Option("--voice-references")] = False
    """Whether each clip comes with its person's voice from another clip."""

    @classmethod
    def from_arguments(cls, arguments: Mapping[str, Any]) -> Self:
        """Make the options from a command's arguments, which are named as in :data:`ARGUMENT_NAMES`.

        An argument that is missing or None gets its default.

        Raises:
            UserError: If an amount or the seed is invalid.
        """
        passed = {name: value for name, value in arguments.items() if value is not None}
        quota_arguments = {name: passed.pop(name, None) for name in _QUOTA_ARGUMENTS}
        return cls(selection=parse_sample_quota(**quota_arguments), **passed)

    @classmethod
    def from_record(cls, record: ExportRecord) -> Self:
        """Return the options that an export has saved. The size, the framing and the pairs are not among them."""
        return cls(record.lengths, **{name: getattr(record, name) for name in _SAVED_NAMES})

    def get_saved_values(self) -> dict[str, Any]:
        """Return the values that the record saves, by the names of its fields. Call :meth:`validate` first."""
        return {name: getattr(self, name) for name in _SAVED_NAMES}

    def make_target(self, trainer: str) -> Target:
        """Return the format that a trainer reads, with the frame rate and control videos but without voice references."""
        return add_control_videos(trainer, target_of(trainer, self.fps), parse_control(self.control))

    def inherit(self, record: ExportRecord, command: ExportCommand) -> Self:
        """Return the options with the saved values of an existing export in place of those that were not passed."""
        inherited = {
            name: getattr(record, name)
            for name in _SAVED_NAMES
            if command in _DECLARATIONS[name].inherited_by and not self._is_passed(name)
        }
        # Naming the rate that the export has anyway changes nothing.
        if command in _DECLARATIONS["fps"].inherited_by and self.fps == record.target.fps:
            inherited["fps"] = record.fps
        return replace(self, **inherited)

    def validate(self, trainer: str, dataset: AnyPath, config: CurationConfig) -> Self:
        """Check the options against the trainer and the dataset, and return them in the form in which they are saved.

        The dataset need not exist yet. The lengths and the crops are checked where they are resolved.

        Args:
            config: The settings with which the dataset is curated.

        Raises:
            UserError: If an option is invalid, or does not suit the trainer, the dataset or another option.
        """
        dataset = location(dataset)
        target = self.make_target(trainer)
        refuse_unpaired(trainer, target, self.pairs)
        held_out_fraction = resolve_held_out_fraction(self.hold_out_people, trainer, target)
        if self.voice_references:
            validate_voice_references(trainer, dataset, config)
        if self.silent_share is not None:
            validate_silent_share(self.silent_share, trainer, dataset, config, has_voices=self.voice_references)
        if not self.caption.strip():
            raise UserError(
                "--caption is empty, and some trainers fail on an empty caption; remove the option, or pass some text"
            )
        return replace(
            self,
            control=parse_control(self.control),
            silent_share=None if self.silent_share is None else float(self.silent_share),
            hold_out_people=held_out_fraction,
            other_voices=self.other_voices and needs_single_voice(target, are_takes=config.export.takes),
        )

    def adjust_record(self, record: ExportRecord) -> ExportRecord:
        """Return the record of an existing export with the values of those options that may change between runs."""
        adjusted = {
            name: value
            for name, value in self.get_saved_values().items()
            if _DECLARATIONS[name].saving is _Saving.ADJUSTABLE and None not in (value, getattr(record, name))
        }
        return record.model_copy(update=adjusted)

    def describe_conflicts(self, record: ExportRecord) -> str:
        """Describe the saved options of an existing export that conflict with these, which must have been validated.

        Returns:
            A phrase such as "with --take 1h --seed 0 and without --control", or "" if nothing conflicts. The lengths,
            the crops and the pairs are not compared.
        """
        saved = self.from_record(self.adjust_record(record))
        return " and ".join(
            f"with {' '.join(words)}" if (words := saved.format_arguments([name])) else f"without {declaration.flag}"
            for name, declaration in _DECLARATIONS.items()
            if name in _SAVED_NAMES and getattr(saved, name) != getattr(self, name)
        )

    def format_arguments(self, names: Collection[str] | None = None) -> list[str]:
        """Return the words that pass the options on the command line, without those that have their default.

        Args:
            names: The only options to include, or None for all.
        """
        return [
            word
            for name, declaration in _DECLARATIONS.items()
            if (names is None or name in names) and self._is_passed(name)
            for word in declaration.format_value(getattr(self, name))
        ]

    def _is_passed(self, name: str) -> bool:
        """Return whether an option differs from its default."""
        return _is_passed(name, getattr(self, name))


_DECLARATIONS: Mapping[str, _Option] = {field.name: get_args(field.type)[1] for field in fields(ExportOptions)}
_SAVED_NAMES = tuple(name for name, declaration in _DECLARATIONS.items() if declaration.saving is not _Saving.INDIRECT)

ARGUMENT_NAMES = (*(name for name in _DECLARATIONS if name != "selection"), *_QUOTA_ARGUMENTS)
"""The names of the commands' parameters that are options of an export."""


def iter_passed_flags(arguments: Mapping[str, Any]) -> Iterator[str]:
    """Yield the flag of each of a command's arguments that was passed. They are named as in :data:`ARGUMENT_NAMES`."""
    for name, value in arguments.items():
        if name in _QUOTA_ARGUMENTS:
            if value is not None:
                yield f"--{name.replace('_', '-')}"
        elif _is_passed(name, value):
            yield _DECLARATIONS[name].flag


def _is_passed(name: str, value: object) -> bool:
    """Return whether a value of an option is neither missing, nor the default, nor an empty list of values."""
    default = getattr(ExportOptions, name)
    return bool(value) if default == () else value not in (None, default)
