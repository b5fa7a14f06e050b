"""The measures that a user adds to a run: what a dataset records of them, and how a worker calls them."""

import math
import re
import socket
import sys
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Annotated, Any, Self

import av
import numpy as np
from pydantic import BaseModel, ConfigDict, Field, StringConstraints, ValidationError, model_validator
from pydantic.alias_generators import to_snake

from faceloom.config import Section, kind_of, load_tree
from faceloom.curation.footage.video import VideoError
from faceloom.curation.measure._loading.code import (
    SerialisedMeasure,
    find_measure_class,
    hash_measure_files,
    hash_script_measure,
)
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import Shot, SourceWindow, Window
from faceloom.errors import UserError
from faceloom.runtime.failures import machine_is_at_fault, message_of
from faceloom.shards.index import DamageError
from faceloom.weights._own import WeightsConfig

_Name = Annotated[str, StringConstraints(pattern=r"^[a-z][a-z0-9_]*$", max_length=64)]
_Key = Annotated[str, StringConstraints(pattern=r"^[A-Za-z]\w*(\.[A-Za-z]\w*)*$")]
_LONGEST_TEXT = 1_000_000


class MeasureError(Exception):
    """A measure raised an exception, or returned something else than it declares."""


class MeasureDeclaration(BaseModel):
    """What a dataset records of a measure. It is enough for the audit, and names no code."""

    model_config = ConfigDict(frozen=True)

    name: _Name
    revision: str
    code: tuple[str, ...]
    """Hashes."""
    weights: tuple[str, ...]
    statistics: dict[_Name, tuple[str, str]]
    limits: tuple[Limit, ...]
    thresholds: dict[_Key, dict[str, str | bool | float]]
    """Kind and bounds of each setting that a limit reads, as :func:`faceloom.config.kind_of` gives them."""
    text_columns: dict[_Name, str] = Field(default_factory=dict, exclude_if=lambda columns: not columns)
    vectors: bool = Field(False, exclude_if=lambda vectors: not vectors)

    @model_validator(mode="after")
    def _limits_fit(self) -> Self:
        if both := sorted(self.statistics.keys() & self.text_columns.keys()):
            raise ValueError(f"{both[0]} is both a statistic and a text column; rename one of them")
        if not (self.statistics or self.text_columns or self.vectors):
            raise ValueError('it has no statistics; declare them as: statistics = {"name": ("unit", "meaning")}')
        rules = [limit.rule for limit in self.limits]
        for limit in self.limits:
            if not re.fullmatch(r"[a-z][a-z0-9_]*", limit.rule) or rules.count(limit.rule) > 1:
                raise ValueError(f"the limit {limit.rule!r} needs a name of its own, of a-z, 0-9 and _")
            if limit.statistic not in self.statistics:
                raise ValueError(
                    f"the limit {limit.rule} is on {limit.statistic!r}, which is not one of its statistics"
                )
            if self.thresholds.get(limit.setting, {}).get("kind") not in ("number", "whole"):
                raise ValueError(
                    f"the limit {limit.rule} needs a setting that is a number: {limit.setting}: float | None = None"
                )
        return self

    def column_name(self, name: str) -> str:
        """What the ledger calls one of its statistics or rules."""
        return f"{self.name}_{name}"

    @property
    def text_column_meanings(self) -> dict[str, str]:
        """The meaning of each of its text columns, by what the ledger calls it. Sorted, as a dataset records them."""
        return {self.column_name(name): meaning for name, meaning in sorted(self.text_columns.items())}

    def setting_key(self, setting: str) -> str:
        """What ``--set`` calls one of its settings."""
        return f"measures.{self.name}.{setting}"


def get_measure_name(measure: Measure | type[Measure]) -> str:
    """The name in settings, columns and messages."""
    kind = measure if isinstance(measure, type) else type(measure)
    return kind.name or to_snake(kind.__name__).strip("_")


def configure_measure(given: "str | Measure | type[Measure]", settings: Mapping[str, Mapping[str, Any]]) -> Measure:
    """The measure that a user has given, with its part of ``settings``. What an instance has set itself wins.

    Raises :class:`UserError` if it is no measure, or if a setting is unknown or not valid.
    """
    found = find_measure_class(given) if isinstance(given, str) else given
    kind = found if isinstance(found, type) else type(found)
    if not issubclass(kind, Measure):
        raise UserError(f"{given!r} is not a measure; subclass faceloom.Measure")
    _refuse_slips(kind)
    own = {} if isinstance(found, type) else {name: getattr(found, name) for name in found.model_fields_set}
    name = get_measure_name(kind)
    return load_tree(kind, {**settings.get(name, {}), **own}, f"measures.{name}")


def _refuse_slips(kind: type[Measure]) -> None:
    """Refuse what would otherwise leave a measure without its limits, or fail only in the workers."""
    defaults = {name: field.default for name, field in kind.model_fields.items()}
    for name, value in {**vars(kind), **defaults}.items():
        holds_limits = any(isinstance(each, Limit) for each in (value if isinstance(value, list | tuple) else [value]))
        if holds_limits and name != "limits":
            raise UserError(
                f"{kind.__name__}.{name} holds a Limit; write it without an annotation as: limits = [Limit(…)]"
            )
        if name in defaults and hasattr(Measure, name):
            raise UserError(
                f"{kind.__name__}.{name} cannot be a setting; remove its annotation, or choose another name"
            )
    if kind.__call__ is Measure.__call__:
        raise UserError(f"{kind.__name__} computes nothing; give it a method __call__(self, window)")


@dataclass(frozen=True)
class LoadedMeasure:
    """A measure that is loaded. ``prefix`` goes in front of the names of its statistics."""

    measure: Measure
    prefix: str = ""

    @property
    def name(self) -> str:
        """The measure's name."""
        return get_measure_name(self.measure)

    @property
    def has_limits(self) -> bool:
        """Whether it could reject a window."""
        return bool(self.measure.limits)

    def find_word_spans(self, shot: Shot) -> np.ndarray | None:
        """When the words of ``shot`` begin and end, ``[N, 2]``; None if the measure does not know."""
        return self.measure._find_word_spans(shot)

    def __call__(self, window: Window) -> dict[str, float]:
        """The statistics of :meth:`compute_results`. A :class:`SourceWindow` gets them too, and the texts."""
        numbers, texts = self.compute_results(window)
        if isinstance(window, SourceWindow):
            window.texts.update(texts)
            window._statistics.update(numbers)
        return numbers

    def compute_results(self, window: Window) -> tuple[dict[str, float], dict[str, str]]:
        """The statistics that could be judged, and the texts that are not None, by column.

        Raises :class:`MeasureError`, unless footage or machine are to blame.
        """
        try:
            found = self.measure(window)
        except (Exception, SystemExit) as error:
            of_others = isinstance(error, Exception) and machine_is_at_fault(error)
            if of_others or isinstance(error, VideoError | DamageError | av.FFmpegError):
                raise
            raise MeasureError(f"the measure {self.name} raised {type(error).__name__}: {error}") from error
        declared = {**self.measure.statistics, **self.measure.text_columns}
        if not isinstance(found, Mapping) or found.keys() != declared.keys():
            told = f"the keys {list(found)}" if isinstance(found, Mapping) else f"a {type(found).__name__}"
            raise MeasureError(f"the measure {self.name} returned {told}, but must return the keys {list(declared)}")
        numbers = {self.prefix + name: self._number(name, found[name]) for name in self.measure.statistics}
        known = [name for name in self.measure.text_columns if found[name] is not None]
        texts = {self.prefix + name: self._validate_text(name, found[name]) for name in known}
        return {name: value for name, value in numbers.items() if not math.isnan(value)}, texts

    def _validate_text(self, name: str, value: Any) -> str:
        if not isinstance(value, str):
            raise MeasureError(f"the measure {self.name} returned a {type(value).__name__} as {name}, not a string")
        if len(value) > _LONGEST_TEXT:
            raise MeasureError(
                f"the measure {self.name} returned {len(value):,} characters as {name}; at most {_LONGEST_TEXT:,} are stored"
            )
        return value.encode(errors="replace").decode()  # Parquet cannot hold a lone surrogate

    def _number(self, name: str, value: Any) -> float:
        if value is None:
            return math.nan
        if not hasattr(value, "__float__") or isinstance(value, str) or math.prod(getattr(value, "shape", ())) != 1:
            raise MeasureError(f"the measure {self.name} returned a {type(value).__name__} as {name}, not one number")
        if math.isinf(number := float(value.item() if hasattr(value, "item") else value)):
            raise MeasureError(
                f"the measure {self.name} returned {number} as {name}; return None if it cannot be judged"
            )
        return number


@dataclass(frozen=True)
class DeclaredMeasure:
    """A measure of a run. If it was read from a dataset, there is only the declaration."""

    declaration: MeasureDeclaration
    code: SerialisedMeasure | None = None
    models: tuple[str, ...] = ()
    memory_gib: float = 0.0
    window_s: float = 0.0
    uses_gpu: bool = False

    @classmethod
    def from_measure(cls, measure: Measure) -> "DeclaredMeasure":
        """Raises :class:`UserError` if the class contradicts itself, or if its weights are missing."""
        name = get_measure_name(measure)
        if not all(isinstance(limit, Limit) for limit in measure.limits):
            raise UserError(f"the measure {name}: limits must be a list of faceloom.Limit")
        try:
            code = (*hash_measure_files(measure), *filter(None, [hash_script_measure(measure)]))
            declaration = MeasureDeclaration(
                name=name,
                revision=str(measure.revision),
                code=code,
                weights=tuple(measure.weight_hashes()),
                statistics=measure.statistics,
                text_columns=measure.text_columns,
                vectors=measure._gives_vector,
                # Our own labels would change the fingerprint of a run that has begun.
                limits=tuple(each if code else replace(each, label="") for each in measure.limits),
                thresholds={limit.setting: _threshold(measure, limit.setting) for limit in measure.limits},
            )
        except OSError as error:
            raise UserError(f"the measure {name} cannot read {error.filename}: {error.strerror}") from None
        except ValidationError as error:
            raise UserError(f"the measure {name}: {_problem(error)}") from None
        needs = measure.memory_gib, measure.window_s, measure.uses_gpu
        return cls(declaration, SerialisedMeasure.from_measure(measure), tuple(measure.models), *needs)

    def with_versions(self, versions: WeightsConfig) -> "DeclaredMeasure":
        """One of Faceloom's measures with these versions of its weights. Any other stays as it is."""
        if self.code is None or self.declaration.code:
            return self
        return DeclaredMeasure.from_measure(self.code.load_measure()._with_versions(versions))

    def fetch(self) -> None:
        """Let it download here, so that the user sees the progress or the error before Ray starts."""
        if self.code is not None:
            self.code.load_measure().fetch()

    def open(self, device: str) -> LoadedMeasure:
        """Load it in a worker. Raises :class:`UserError` if that fails, or if this node has other code or weights."""
        assert self.code is not None
        declared = self.declaration
        here = f"the measure {declared.name} on {socket.gethostname()}"
        try:
            measure = self.code.load_measure()
            if not set(hash_measure_files(measure)) <= set(declared.code):
                raise UserError("its code differs from the driver's; install the same version on every node")
            measure.fetch()
            if tuple(measure.weight_hashes()) != declared.weights:
                raise UserError("its weights differ from the driver's; copy the same files to every node")
            loaded = measure.load(device)
        except (Exception, SystemExit) as error:
            told = message_of(error) if isinstance(error, UserError) else f"{type(error).__name__}: {error}"
            hint = "; install what it imports on every node" if isinstance(error, ImportError) else ""
            if "'__main__'" in told:  # such as a function with functools.cache, which is pickled by its name
                hint = "; move the class and what it uses into a file of its own"
            raise UserError(f"{here} cannot be loaded: {told}{hint}") from error
        return LoadedMeasure(measure.using(loaded), declared.column_name(""))


def worker_device() -> str:
    """``cuda`` in a Ray worker that has reserved a GPU, else ``cpu``."""
    ray = sys.modules.get("ray")
    return "cuda" if ray is not None and ray.is_initialized() and ray.get_gpu_ids() else "cpu"


def _threshold(measure: Measure, setting: str) -> dict[str, Any]:
    *parents, name = setting.split(".")
    owner: Any = measure
    for parent in parents:
        owner = owner.get(parent) if isinstance(owner, Mapping) else getattr(owner, parent, None)
    field = type(owner).model_fields.get(name) if isinstance(owner, Section) else None
    kind = {} if field is None else kind_of(field)
    return kind if kind.get("kind") in ("number", "whole") else {}


def _problem(error: ValidationError) -> str:
    first = error.errors()[0]
    if not first["loc"]:
        return first["msg"].removeprefix("Value error, ")
    if first["type"].startswith("string_") and first["type"] != "string_type":
        return f"the name {first['input']!r} must be of a-z, 0-9 and _, begin with a letter, and have at most 64 characters"
    if first["loc"][0] == "text_columns":
        return 'declare its text columns as: text_columns = {"name": "meaning"}'
    return 'declare its statistics as: statistics = {"name": ("unit", "meaning")}'
