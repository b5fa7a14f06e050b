"""Typed configuration: pydantic sections, YAML files and dotted overrides. Unknown keys are refused by name.

A section is defined beside the function that it configures (``faceloom.curation.motion._motion.MotionConfig``). This module
only reads trees of sections and overrides their keys. One file can configure a whole chain: it has a part for each command.
It may also begin with ``extends: NAME`` and then has only what differs from that packaged configuration.

What a packaged configuration sets counts as a default: ``model_fields_set`` has only what users have set themselves, in a
file of their own or with ``--set``.
"""

import ast
import copy
import difflib
import importlib.resources
import inspect
import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import pairwise
from pathlib import Path
from types import UnionType
from typing import Any, ClassVar, Literal, TypeVar, Union, get_args, get_origin

import yaml
from annotated_types import Ge, Gt, Le, Lt
from pydantic import BaseModel, ConfigDict, ValidationError, model_validator
from pydantic.fields import FieldInfo
from pydantic_core import to_jsonable_python

from faceloom._history import HISTORY_ONLY_SETTINGS
from faceloom.errors import UserError
from faceloom.inputs._spelled import resolve_raw_settings
from faceloom.inputs.settings_yaml import load_yaml


class Section(BaseModel):
    """Base class of all configuration sections. Sections are frozen and refuse unknown keys.

    NaN and infinity are refused, because JSON (``dataset.json``, fingerprints) cannot represent them. A section that is named
    in the YAML file but left empty has its defaults.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False, validate_default=True)

    part: ClassVar[str | None] = None
    """The key under which a file holds a command's whole configuration. If None, the section is the whole file."""

    @model_validator(mode="before")
    @classmethod
    def _empty_is_default(cls, data: Any) -> Any:
        return {} if data is None else data


ConfigT = TypeVar("ConfigT", bound=Section)

PARTS = ("curate", "encode", "train", "animate", "evaluate", "pairs")
"""The commands that a configuration file can have a part for."""
EXTENDS = "extends"
"""The key of such a file that names the packaged configuration whose settings apply where the file has none."""


def load(
    model: type[ConfigT],
    source: str | None,
    overrides: Sequence[str] = (),
    base: ConfigT | None = None,
    *,
    defaults: Sequence[Mapping[str, Any]] = (),
) -> ConfigT:
    """Read ``model``'s part of ``source``, a YAML file or a packaged config such as ``demo``, and apply ``a.b=c`` overrides.

    Without a ``source``, the overrides apply to ``base`` or, if there is none, to the defaults. The trees ``defaults``
    replace those of ``model``, each the one before it. Raises :class:`UserError` that names the key, the nearest valid key
    and the source.
    """
    tree: dict[str, Any] = {} if base is None else values(base)
    chosen = copy.deepcopy(tree)
    label = "the defaults" if base is None else "the dataset's configuration"
    if source is not None:
        path = resolve(source)
        label = str(path)
        tree, chosen = (resolve_raw_settings(each, model) for each in _read_settings(path, model.part))
    for below in reversed(defaults):
        tree = _merged(copy.deepcopy(dict(below)), tree)
    for override in overrides:
        _apply(tree, override)
        _apply(chosen, override)
    tree = resolve_raw_settings(tree, model) if overrides else tree
    try:
        loaded = model.model_validate(tree)
        _count_as_set(loaded, chosen)
        return loaded
    except ValidationError as error:
        lines = [_explain(model, item) for item in error.errors()]
        where = label if not overrides else f"{label} with --set {' --set '.join(overrides)}"
        raise UserError(f"bad configuration ({where}):\n" + "\n".join(f"  {line}" for line in lines)) from None


def load_tree(model: type[ConfigT], tree: Mapping[str, Any], key: str) -> ConfigT:
    """The section ``model`` from its part ``tree`` of a configuration, which is at ``key``. Raises like :func:`load`."""
    try:
        return model.model_validate(tree)
    except ValidationError as error:
        lines = (f"  {key}{'.' if item['loc'] else ': '}{_explain(model, item)}" for item in error.errors())
        raise UserError("bad configuration:\n" + "\n".join(lines)) from None


def kind_of(field: FieldInfo) -> dict[str, Any]:
    """The values that a setting takes.

    ``kind`` is ``number``, ``whole`` (a whole number), ``word`` (one of ``words``), ``switch`` or ``other``. ``optional``
    says whether it may be None. ``least`` and ``most`` are bounds that it may reach, ``above`` and ``below`` those it may
    not.
    """
    kinds = get_args(field.annotation) if get_origin(field.annotation) in (Union, UnionType) else (field.annotation,)
    made: dict[str, Any] = {"optional": type(None) in kinds}
    kind = next((kind for kind in kinds if kind is not type(None)), None)
    if get_origin(kind) is Literal:
        return made | {"kind": "word", "words": list(get_args(kind))}
    made["kind"] = "number" if float in kinds else "whole" if kind is int else "switch" if kind is bool else "other"
    for bound in field.metadata:
        match bound:
            case Ge(ge=limit):
                made["least"] = limit
            case Gt(gt=limit):
                made["above"] = limit
            case Le(le=limit):
                made["most"] = limit
            case Lt(lt=limit):
                made["below"] = limit
    return made


def values(section: Section) -> dict[str, Any]:
    """Return the values of all settings of a tree as JSON: what to compare, to show and to look up.

    ``model_dump`` is for records and fingerprints only, because it leaves out some settings (:mod:`faceloom.revisions`).
    """
    return {name: _as_json(getattr(section, name)) for name in type(section).model_fields}


def _as_json(value: Any) -> Any:
    if isinstance(value, Section):
        return values(value)
    if isinstance(value, set | frozenset):  # their order differs from process to process
        return sorted(map(_as_json, value), key=repr)
    if isinstance(value, dict):
        return to_jsonable_python({key: _as_json(item) for key, item in value.items()})
    return [_as_json(item) for item in value] if isinstance(value, tuple | list) else to_jsonable_python(value)


@dataclass(frozen=True)
class Setting:
    """A key as ``--set`` takes it, its value, and its meaning in a sentence or two."""

    key: str
    value: Any
    meaning: str


def settings_of(section: Section, prefix: str = "") -> Iterator[Setting]:
    """Yield every setting of a tree. In a list of sections, the name of each section is part of the key."""
    meanings = _meanings(type(section))
    for name in type(section).model_fields:
        value, key = getattr(section, name), f"{prefix}{name}"
        if isinstance(value, Section):
            yield from settings_of(value, f"{key}.")
        elif isinstance(value, tuple) and value and all(isinstance(item, Section) for item in value):
            for item in value:
                yield from settings_of(item, f"{key}.{getattr(item, 'name', '')}.")
        else:
            yield Setting(key, _as_json(value), meanings.get(name, ""))


def _meanings(model: type[BaseModel]) -> dict[str, str]:
    """Map each field of a section, including inherited ones, to the string below it.

    The strings are read from the source code only when needed. With ``use_attribute_docstrings``, pydantic would read them at
    every start.
    """
    found: dict[str, str] = {}
    for kind in reversed(model.__mro__):
        if not issubclass(kind, Section):
            continue
        (definition,) = ast.parse(textwrap.dedent(inspect.getsource(kind))).body
        assert isinstance(definition, ast.ClassDef)
        for field, below in pairwise(definition.body):
            match field, below:
                case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                    found[name] = " ".join(re.sub(r"(:\w+:)?`+", "`", text).split())
    return found


def by_part(overrides: Sequence[str]) -> dict[str, list[str]]:
    """Sort overrides ``part.a.b=c`` of a whole file into overrides ``a.b=c`` of each of its :data:`PARTS`.

    Raises :class:`UserError` for an override that does not begin with a part.
    """
    sorted_: dict[str, list[str]] = {part: [] for part in PARTS}
    for override in overrides:
        part, dot, rest = override.partition(".")
        if not dot or part not in sorted_:
            raise UserError(f"--set {override}: here, a key begins with one of {', '.join(PARTS)}")
        sorted_[part].append(rest)
    return sorted_


def resolve(source: str) -> Path:
    """Return the file that ``--config`` names: an existing path, or a packaged config by its bare name."""
    path = Path(source)
    if path.is_file():
        return path
    packaged = _packaged()
    if source in packaged:
        return packaged[source]
    names = ", ".join(sorted(packaged)) or "none"
    raise UserError(f"no configuration file {source!r}; give a YAML file or one of the packaged configs: {names}")


def leaves(tree: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """The settings of a configuration by their dotted names."""
    found: dict[str, Any] = {}
    for key, value in tree.items():
        found |= leaves(value, f"{prefix}{key}.") if isinstance(value, Mapping) else {f"{prefix}{key}": value}
    return found


def set_leaf(tree: dict[str, Any], key: str, value: Any) -> None:
    """Set the setting with the dotted name ``key``. Missing sections are created."""
    *sections, name = key.split(".")
    for section in sections:
        tree = tree.setdefault(section, {})
    tree[name] = value


def differences(before: Any, now: Any, prefix: str = "") -> list[str]:
    """List where two trees differ, one line per leaf: ``flow.scale: 1.0 → 0.5``. ``prefix`` comes before every key."""
    if isinstance(before, Mapping) and isinstance(now, Mapping):
        return [
            line
            for key in sorted({*before, *now})
            for line in differences(before.get(key), now.get(key), f"{prefix}.{key}" if prefix else key)
        ]
    return [] if before == now else [f"{prefix}: {before} → {now}"]


def _packaged_folder() -> Path:
    package = Path(str(importlib.resources.files("faceloom")))
    # In an installed wheel, the configs lie inside the package. In a checkout, they lie beside it.
    inside = package / "configs"
    return inside if inside.is_dir() else package.parent / "configs"


def _packaged() -> dict[str, Path]:
    return {file.stem: file for file in _packaged_folder().glob("*.yaml")}


def _packaged_settings(name: str, part: str) -> dict[str, Any]:
    """The tree that the packaged config ``name`` has for the command ``part``, with what it extends. It is not validated."""
    return _read_settings(_packaged()[name], part)[0]


def _read_settings(path: Path, part: str | None) -> tuple[dict[str, Any], dict[str, Any]]:
    """The settings in a file, or in its part ``part``, and a copy of those that a user has written."""
    tree = _read_yaml(path)
    extended = tree.pop(EXTENDS, None) if part else None
    own = _part(tree, part, path) if part else tree
    written = {} if path.resolve().parent == _packaged_folder().resolve() else copy.deepcopy(own)
    if extended is None:
        return own, written
    if extended == "_history":
        return _merged(_read_history() if part == "curate" else {}, own), written
    packaged = _packaged()
    if extended not in packaged:
        raise UserError(
            f"bad configuration ({path}):\n  {EXTENDS}: must name a packaged config ({', '.join(sorted(packaged))}), not "
            f"{extended!r}"
        )
    return _merged(_read_settings(packaged[extended], part)[0], own), written


def _read_history() -> dict[str, Any]:
    """The tree that the config ``build`` extends: ``quick``, with the settings that are only history."""
    tree = _packaged_settings("quick", "curate")
    for key, value in HISTORY_ONLY_SETTINGS.items():
        if not key.startswith("measures."):  # that would add the measure
            set_leaf(tree, key, value)
    return tree


def _merged(defaults: dict[str, Any], own: dict[str, Any]) -> dict[str, Any]:
    """``own``, and what it lacks from ``defaults``. A list is replaced as a whole."""
    merged = dict(defaults)
    for key, value in own.items():
        before = defaults.get(key)
        if isinstance(before, dict) and isinstance(value, dict | None):
            value = _merged(before, value or {})
        merged[key] = value
    return merged


def _count_as_set(section: Section, chosen: Mapping[str, Any]) -> None:
    """Let only the settings in the tree ``chosen`` count as set (``model_fields_set``)."""
    for name in section.model_fields_set:
        value = getattr(section, name)
        inside = chosen.get(name)
        if isinstance(value, Section):
            _count_as_set(value, inside if isinstance(inside, Mapping) else {})
    section.model_fields_set.intersection_update(chosen)


_parse_yaml = lru_cache(maxsize=16)(load_yaml)
"""A build reads its recipe again for each setting that it fits or suggests."""


def _read_yaml(path: Path) -> dict[str, Any]:
    try:
        is_users = path.parent != _packaged_folder()
        tree = copy.deepcopy(_parse_yaml(path.read_bytes(), str(path), _spelled=is_users))
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror}") from None
    except yaml.YAMLError as error:
        raise UserError(f"{path} is not valid YAML: {error}") from None
    if tree is None:
        return {}
    if not isinstance(tree, dict):
        raise UserError(f"{path} must contain a mapping of sections, not {type(resolve_raw_settings(tree)).__name__}")
    return tree


def _part(tree: dict[str, Any], part: str, path: Path) -> dict[str, Any]:
    strangers = [key for key in tree if key not in PARTS]
    if strangers:
        raise UserError(
            f"bad configuration ({path}):\n  {strangers[0]}: not a part of the file; the parts are {', '.join(PARTS)}. "
            f"Put the settings of `faceloom {part}` below `{part}:`"
        )
    found = tree.get(part)
    if not isinstance(found, dict | None):
        raise UserError(f"bad configuration ({path}):\n  {part}: must contain a mapping of sections")
    return found or {}


def _apply(tree: dict[str, Any], override: str) -> None:
    key, equals, value = override.partition("=")
    if not equals or not key:
        raise UserError(f"--set takes section.key=value, not {override!r}")
    *parents, leaf = key.split(".")
    node: Any = tree
    for parent in parents:
        node = _child(node, parent, override)
    if not isinstance(node, dict):
        raise UserError(
            f"--set {override}: {parents[-1]!r} is a list; after it, give the name of an entry and then a key"
        )
    try:
        node[leaf] = load_yaml(value, f"--set {override}", _spelled=True)
    except yaml.YAMLError:
        node[leaf] = value


def _child(node: Any, key: str, override: str) -> Any:
    """Return the section or list ``key`` of a section, created if missing. In a list, ``key`` is the name of a section."""
    if isinstance(node, list):
        named = {str(item["name"]): item for item in node if isinstance(item, dict) and "name" in item}
        if key not in named:
            raise UserError(
                f"--set {override}: the list has no {key!r}; it has {', '.join(named) or 'no named entries'}"
            )
        return named[key]
    if node.get(key) is None:
        node[key] = {}
    if not isinstance(node[key], dict | list):
        raise UserError(f"--set {override}: {key!r} is a value, not a section")
    return node[key]


def _explain(model: type[BaseModel], error: Any) -> str:
    key = ".".join(str(part) for part in error["loc"])
    if error["type"] != "extra_forbidden":
        message = error["msg"].removeprefix("Value error, ")
        # A check across several keys has the whole section as its input, which would bury the message.
        given = "" if isinstance(error["input"], dict) else f" (got {error['input']!r})"
        return f"{key}: {message}{given}" if key else f"{message}{given}"
    if key in PARTS:
        return f"{key}: no such key; keys do not begin with {key} here"
    nearest = difflib.get_close_matches(key, _leaves(model), n=1, cutoff=0.0)
    return f"{key}: no such key; the nearest is {nearest[0]}" if nearest else f"{key}: no such key"


def _leaves(model: type[BaseModel], prefix: str = "") -> list[str]:
    keys: list[str] = []
    for name, field in model.model_fields.items():
        kind = field.annotation
        if isinstance(kind, type) and issubclass(kind, BaseModel):
            keys.append(f"{prefix}{name}")
            keys.extend(_leaves(kind, f"{prefix}{name}."))
        else:
            keys.append(f"{prefix}{name}")
    return keys
