"""Keeps text settings text. YAML alone reads ``no``, which is also Norwegian, as false, and a folder ``1.10`` as 1.1."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, get_args, get_origin

from pydantic import BaseModel

_SWITCHES = {"yes", "no", "on", "off"}


@dataclass(frozen=True)
class RawSetting:
    """A setting as it was written, and its ``value`` in YAML."""

    text: str
    value: Any

    def __repr__(self) -> str:
        return self.text


def resolve_raw_settings(given: Any, annotation: Any = None) -> Any:
    """The tree ``given`` with text where its type takes only text, and else with the values."""
    if not isinstance(given, RawSetting | list | dict):
        return given
    kinds = list(_flatten(annotation))
    if isinstance(given, RawSetting):
        # The type of a measure's setting is not known yet. Pydantic reads these words as truth values where it needs one.
        is_text = [each for each in kinds if each not in (type(None), ...)] == [str] or (
            annotation is Any and given.text.lower() in _SWITCHES
        )
        return given.text if is_text else given.value
    if isinstance(given, list):
        return [resolve_raw_settings(each, annotation) for each in given]
    section = next((each for each in kinds if isinstance(each, type) and issubclass(each, BaseModel)), None)
    if get_origin(annotation) is dict:
        types = dict.fromkeys(given, get_args(annotation)[1])
    else:
        types = {name: field.annotation for name, field in section.model_fields.items()} if section else {}
    return {resolve_raw_settings(key): resolve_raw_settings(value, types.get(key)) for key, value in given.items()}


def _flatten(annotation: Any) -> Iterator[Any]:
    if not get_args(annotation):
        yield annotation
    for each in get_args(annotation):
        yield from _flatten(each)
