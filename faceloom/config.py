"""Typed configuration from pydantic sections, YAML files and dotted overrides. Unknown keys are rejected by name.

Each :class:`Section` is defined beside the code that it configures, such as
``faceloom.curation.motion.statistics.MotionConfig``. This module only loads sections and overrides their keys. A *tree* is
a nested dictionary of settings, and a *packaged config* is a YAML file that ships with Faceloom and is known by its
bare name.

One file can configure a whole chain of commands, because it has a top-level *part* for each. It may also begin with
``extends: NAME``, and then lists only what differs from that packaged config.

Values from a packaged config count as defaults: ``model_fields_set`` contains only what users have set themselves, in
their own file or with ``--set``.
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
from typing import Any, ClassVar, Literal, Union, get_args, get_origin

from annotated_types import Ge, Gt, Le, Lt
from pydantic import BaseModel, ConfigDict, ValidationError, model_validator
from pydantic.fields import FieldInfo
from pydantic_core import to_jsonable_python

from faceloom.errors import UserError
from faceloom.text.yaml_spelling import resolve_raw_settings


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
        """Treat a section that is empty in YAML, and so is None, as having all its defaults."""
        return {} if data is None else data


PARTS = ("curate", "encode", "train", "animate", "evaluate", "pairs")
"""The commands that can have a top-level part in a configuration file."""
LAYERS_PART = "layers"
"""The top-level key with the settings of the user's own layers, which ``faceloom add`` reads."""
EXTENDS = "extends"
"""The top-level key that names a packaged config, whose settings apply wherever the file has none."""


def load[ConfigT: Section](
    model: type[ConfigT],
    source: str | None,
    overrides: Sequence[str] = (),
    base: ConfigT | None = None,
    *,
    defaults: Sequence[Mapping[str, Any]] = (),
) -> ConfigT:
    """Load and validate a configuration.

    Args:
        model: The section class to create. If it has a ``part``, only that part of the file is read.
        source: A YAML file, or the name of a packaged config such as ``demo``.
        overrides: Assignments of the form ``a.b=c``, which are applied last.
        base: The configuration to start from if there is no ``source``. Without either, the defaults are used.
        defaults: Trees of settings that replace the defaults of ``model``. Later trees take priority.

    Raises:
        UserError: If the configuration is invalid. The message names the source and the key, and for an unknown key the
            nearest valid one.
    """
    # ``tree`` collects all settings. ``user_settings`` holds only those that count as set by the user, which is all of
    # ``base`` if there is no ``source``. They determine ``model_fields_set``.
    tree: dict[str, Any] = {} if base is None else values(base)
    user_settings = copy.deepcopy(tree)
    label = "the defaults" if base is None else "the dataset's configuration"
    if source is not None:
        path = resolve(source)
        label = str(path)

        # The values of a user's file are still held as they were spelt. Give each the type that its setting needs.
        tree, user_settings = (resolve_raw_settings(raw_tree, model) for raw_tree in read_settings(path, model.part))

    # The user's entries add to a default that is a mapping, unless ``base`` or ``defaults`` replaces it.
    default_mappings = {
        name: field.default
        for name, field in model.model_fields.items()
        if isinstance(field.default, dict) and base is None and all(name not in given for given in defaults)
    }
    for default_tree in reversed([default_mappings, *defaults]):
        tree = _merge_trees(copy.deepcopy(dict(default_tree)), tree)
    for override in overrides:
        _apply_override(tree, override)
        _apply_override(user_settings, override)

    # The values of overrides need their types too.
    tree = resolve_raw_settings(tree, model) if overrides else tree

    try:
        config = model.model_validate(tree)
        _restrict_fields_set(config, user_settings)
        return config
    except ValidationError as error:
        lines = [_describe_error(model, error_item) for error_item in error.errors()]
        origin = label if not overrides else f"{label} with --set {' --set '.join(overrides)}"
        raise UserError(f"bad configuration ({origin}):\n" + "\n".join(f"  {line}" for line in lines)) from None


def load_tree[ConfigT: Section](model: type[ConfigT], tree: Mapping[str, Any], key: str) -> ConfigT:
    """Validate a tree of settings as the section ``model``.

    Args:
        key: The dotted name of the tree within its configuration, for error messages.

    Raises:
        UserError: If the settings are invalid.
    """
    try:
        return model.model_validate(tree)
    except ValidationError as error:
        lines = (
            f"  {key}{'.' if error_item['loc'] else ': '}{_describe_error(model, error_item)}"
            for error_item in error.errors()
        )
        raise UserError("bad configuration:\n" + "\n".join(lines)) from None


def kind_of(field: FieldInfo) -> dict[str, Any]:
    """Describe the values that a setting accepts.

    Returns:
        A dictionary with these entries:

        - ``kind``: ``number``, ``whole`` (an integer), ``word`` (a literal), ``switch`` (a boolean) or ``other``;
        - ``optional``: whether the value may be None;
        - ``words``: the allowed literals, for the kind ``word``;
        - ``least`` and ``most``: the inclusive bounds, if any;
        - ``above`` and ``below``: the exclusive bounds, if any.
    """
    types = get_args(field.annotation) if get_origin(field.annotation) in (Union, UnionType) else (field.annotation,)
    description: dict[str, Any] = {"optional": type(None) in types}
    kind = next((kind for kind in types if kind is not type(None)), None)
    if get_origin(kind) is Literal:
        return description | {"kind": "word", "words": list(get_args(kind))}
    description["kind"] = (
        "number" if float in types else "whole" if kind is int else "switch" if kind is bool else "other"
    )
    for bound in field.metadata:
        match bound:
            case Ge(ge=limit):
                description["least"] = limit
            case Gt(gt=limit):
                description["above"] = limit
            case Le(le=limit):
                description["most"] = limit
            case Lt(lt=limit):
                description["below"] = limit
    return description


def values(section: Section) -> dict[str, Any]:
    """Return the values of all settings as a JSON-compatible tree. Use this to compare, display or look up settings.

    ``model_dump`` is only for records and fingerprints, because it omits some settings (see :mod:`faceloom.revisions`).
    """
    return {name: _as_json(getattr(section, name)) for name in type(section).model_fields}


def _as_json(value: Any) -> Any:
    """Convert a setting's value to JSON-compatible types, recursively."""
    if isinstance(value, Section):
        return values(value)
    if isinstance(value, set | frozenset):  # Sort, because the order of a set differs between processes.
        return sorted(map(_as_json, value), key=repr)
    if isinstance(value, dict):
        return to_jsonable_python({key: _as_json(item) for key, item in value.items()})
    return [_as_json(item) for item in value] if isinstance(value, tuple | list) else to_jsonable_python(value)


@dataclass(frozen=True)
class Setting:
    """One setting: its dotted key as ``--set`` takes it, its value, and its help text."""

    key: str
    value: Any
    meaning: str


def settings_of(section: Section, prefix: str = "") -> Iterator[Setting]:
    """Yield every setting of a section, recursively. In a list of sections, each section's name becomes part of the key."""
    meanings = _read_field_docstrings(type(section))
    for name in type(section).model_fields:
        value = getattr(section, name)
        key = f"{prefix}{name}"
        if isinstance(value, Section):
            yield from settings_of(value, f"{key}.")
        elif isinstance(value, tuple) and value and all(isinstance(item, Section) for item in value):
            for item in value:
                yield from settings_of(item, f"{key}.{getattr(item, 'name', '')}.")
        else:
            yield Setting(key, _as_json(value), meanings.get(name, ""))


def _read_field_docstrings(model: type[BaseModel]) -> dict[str, str]:
    """Map each field of a section, including inherited ones, to the docstring below it.

    The docstrings are parsed from the source code on demand. With ``use_attribute_docstrings``, pydantic would parse
    them at every start.
    """
    docstrings: dict[str, str] = {}
    for cls in reversed(model.__mro__):
        if not issubclass(cls, Section):
            continue
        (definition,) = ast.parse(textwrap.dedent(inspect.getsource(cls))).body
        assert isinstance(definition, ast.ClassDef)
        for field, next_statement in pairwise(definition.body):
            match field, next_statement:
                case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                    docstrings[name] = " ".join(re.sub(r"(:\w+:)?`+", "`", text).split())
    return docstrings


def by_part(overrides: Sequence[str]) -> dict[str, list[str]]:
    """Group overrides of the form ``part.a.b=c`` by their part, and strip that prefix.

    The result has an entry for each of :data:`PARTS`. Raises :class:`UserError` if an override does not begin with one
    of them.
    """
    overrides_by_part: dict[str, list[str]] = {part: [] for part in PARTS}
    for override in overrides:
        part, dot, rest = override.partition(".")
        if not dot or part not in overrides_by_part:
            raise UserError(f"--set {override}: for this command, a key must begin with one of {', '.join(PARTS)}")
        overrides_by_part[part].append(rest)
    return overrides_by_part


def resolve(source: str) -> Path:
    """Return the file that ``--config`` refers to, which is the bare name of a packaged config or an existing path.

    A file in the working folder that has the name of a packaged config must be passed as ``./NAME``.
    """
    packaged = _list_packaged_configs()
    if source in packaged:
        return packaged[source]
    if Path(source).is_file():
        return Path(source)
    names = ", ".join(sorted(packaged)) or "none"
    raise UserError(f"no configuration file {source!r}; pass a YAML file or one of the packaged configs: {names}")


def leaves(tree: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flatten a tree of settings into a dictionary with dotted keys."""
    settings: dict[str, Any] = {}
    for key, value in tree.items():
        settings |= leaves(value, f"{prefix}{key}.") if isinstance(value, Mapping) else {f"{prefix}{key}": value}
    return settings


def set_leaf(tree: dict[str, Any], key: str, value: Any) -> None:
    """Set the setting with the dotted name ``key``. Missing sections are created."""
    *sections, name = key.split(".")
    for section in sections:
        tree = tree.setdefault(section, {})
    tree[name] = value


def differences(before: Any, now: Any, prefix: str = "") -> list[str]:
    """List the settings in which two trees differ, as lines such as ``flow.scale: 1.0 → 0.5``. Keys start with
    ``prefix``.
    """
    if isinstance(before, Mapping) and isinstance(now, Mapping):
        return [
            line
            for key in sorted({*before, *now})
            for line in differences(before.get(key), now.get(key), f"{prefix}.{key}" if prefix else key)
        ]
    return [] if before == now else [f"{prefix}: {before} → {now}"]


def _packaged_folder() -> Path:
    """Return the folder that holds the packaged configs."""
    return Path(str(importlib.resources.files("faceloom"))) / "configs"


def _list_packaged_configs() -> dict[str, Path]:
    """Return the file of each packaged config, by its bare name."""
    return {file.stem: file for file in _packaged_folder().glob("*.yaml")}


def packaged_settings(name: str, part: str) -> dict[str, Any]:
    """Return the unvalidated settings of a packaged config for the command ``part``, including those that it extends."""
    return read_settings(_list_packaged_configs()[name], part)[0]


def read_settings(path: Path, part: str | None) -> tuple[dict[str, Any], dict[str, Any]]:
    """Read the settings in a file, or in one command's part of it.

    Returns:
        All settings, including those of the config that the file extends, and a copy of the settings that a user wrote.
        The latter is empty for a packaged config.
    """
    tree = _read_yaml(path)
    base_name = tree.pop(EXTENDS, None) if part else None
    file_settings = _get_part(tree, part, path) if part else tree
    user_settings = {} if path.resolve().parent == _packaged_folder().resolve() else copy.deepcopy(file_settings)
    if base_name is None:
        return file_settings, user_settings
    packaged = _list_packaged_configs()
    if base_name not in packaged:
        raise UserError(
            f"bad configuration ({path}):\n  {EXTENDS}: must name a packaged config ({', '.join(sorted(packaged))}), not "
            f"{base_name!r}"
        )
    return _merge_trees(read_settings(packaged[base_name], part)[0], file_settings), user_settings


def _merge_trees(defaults: dict[str, Any], overrides: dict[str, Any]) -> dict[str, Any]:
    """Merge two trees of settings recursively, with ``overrides`` taking priority. A list is replaced as a whole."""
    merged = dict(defaults)
    for key, value in overrides.items():
        default = defaults.get(key)

        # A section that is left empty in YAML is None, and keeps its defaults.
        if isinstance(default, dict) and isinstance(value, dict | None):
            value = _merge_trees(default, value or {})
        merged[key] = value
    return merged


def _restrict_fields_set(section: Section, user_settings: Mapping[str, Any]) -> None:
    """Remove the keys that are not in ``user_settings`` from ``model_fields_set``, in place and in all nested sections."""
    for name in section.model_fields_set:
        value = getattr(section, name)
        user_subtree = user_settings.get(name)
        if isinstance(value, Section):
            _restrict_fields_set(value, user_subtree if isinstance(user_subtree, Mapping) else {})
    section.model_fields_set.intersection_update(user_settings)


@lru_cache(maxsize=16)
def _parse_yaml(text: str | bytes, name: str, *, keep_spelling: bool) -> Any:
    """Parse YAML as :func:`load_yaml` does.

    The result is cached, because ``faceloom build`` reloads its configuration for each setting that it adapts or
    suggests. PyYAML is imported on first use, because a reader of datasets needs only :class:`Section`.
    """
    from faceloom.text.settings_yaml import load_yaml

    return load_yaml(text, name, keep_spelling=keep_spelling)


def _read_yaml(path: Path) -> dict[str, Any]:
    """Read a YAML file as a dictionary. Raises :class:`UserError` if it is unreadable, invalid or not a mapping.

    Values in a user's file keep their spelling, so that :func:`resolve_raw_settings` can later read ``no`` or ``1.10``
    as text where a setting needs text.
    """
    import yaml

    try:
        is_user_file = path.parent != _packaged_folder()
        tree = copy.deepcopy(_parse_yaml(path.read_bytes(), str(path), keep_spelling=is_user_file))
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror}") from None
    except yaml.YAMLError as error:
        raise UserError(f"{path} is not valid YAML: {error}") from None
    if tree is None:
        return {}
    if not isinstance(tree, dict):
        raise UserError(f"{path} must contain a mapping of sections, not {type(resolve_raw_settings(tree)).__name__}")
    return tree


def _get_part(tree: dict[str, Any], part: str, path: Path) -> dict[str, Any]:
    """Return one command's settings from a file's tree. Raises :class:`UserError` if a top-level key is neither in
    :data:`PARTS` nor ``layers``.
    """
    unknown_keys = [key for key in tree if key not in (*PARTS, LAYERS_PART)]
    if unknown_keys:
        raise UserError(
            f"bad configuration ({path}):\n  {unknown_keys[0]}: not a valid top-level key; the valid ones are "
            f"{', '.join(PARTS)}. Put the settings of `faceloom {part}` below `{part}:`"
        )
    settings = tree.get(part)
    if not isinstance(settings, dict | None):
        raise UserError(f"bad configuration ({path}):\n  {part}: must contain a mapping of sections")
    return settings or {}


def _apply_override(tree: dict[str, Any], override: str) -> None:
    """Apply an override ``a.b=c`` to a tree in place. The value is parsed as YAML, or kept as text if that fails."""
    import yaml

    from faceloom.text.settings_yaml import load_yaml

    key, equals, value = override.partition("=")
    if not equals or not key:
        raise UserError(f"--set takes section.key=value, not {override!r}")
    *parents, leaf = key.split(".")
    node: Any = tree
    for parent in parents:
        node = _get_child(node, parent, override)
    if not isinstance(node, dict):
        raise UserError(
            f"--set {override}: {parents[-1]!r} is a list; follow it with the name of an entry and then a key"
        )
    try:
        node[leaf] = load_yaml(value, f"--set {override}", keep_spelling=True)
    except yaml.YAMLError:
        node[leaf] = value


def _get_child(node: Any, key: str, override: str) -> Any:
    """Return the entry ``key`` of a section, and create it if it is missing. In a list, select the entry with that
    ``name``.
    """
    if isinstance(node, list):
        entries_by_name = {str(item["name"]): item for item in node if isinstance(item, dict) and "name" in item}
        if key not in entries_by_name:
            raise UserError(
                f"--set {override}: the list has no {key!r}; it has {', '.join(entries_by_name) or 'no named entries'}"
            )
        return entries_by_name[key]
    if node.get(key) is None:
        node[key] = {}
    if not isinstance(node[key], dict | list):
        raise UserError(f"--set {override}: {key!r} is a value, not a section")
    return node[key]


def _describe_error(model: type[BaseModel], error: Any) -> str:
    """Format one of pydantic's validation errors as a line for the user. For an unknown key, suggest the nearest valid
    one.
    """
    key = ".".join(str(part) for part in error["loc"])
    if error["type"] != "extra_forbidden":
        message = error["msg"].removeprefix("Value error, ")
        # A check across several keys has the whole section as its input, which would bury the message.
        input_note = "" if isinstance(error["input"], dict) else f" (got {error['input']!r})"
        return f"{key}: {message}{input_note}" if key else f"{message}{input_note}"
    if key in PARTS:
        return f"{key}: no such key; remove the prefix {key} for this command"
    nearest = difflib.get_close_matches(key, _list_keys(model), n=1, cutoff=0.0)
    return f"{key}: no such key; the nearest is {nearest[0]}" if nearest else f"{key}: no such key"


def _list_keys(model: type[BaseModel], prefix: str = "") -> list[str]:
    """List the dotted keys of all settings and nested sections of a section class."""
    keys: list[str] = []
    for name, field in model.model_fields.items():
        annotation = field.annotation
        if isinstance(annotation, type) and issubclass(annotation, BaseModel):
            keys.append(f"{prefix}{name}")
            keys.extend(_list_keys(annotation, f"{prefix}{name}."))
        else:
            keys.append(f"{prefix}{name}")
    return keys
