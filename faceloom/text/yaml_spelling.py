"""Preserve the spelling of YAML values for settings whose type is text.

YAML reads ``no``, which is also the language code of Norwegian, as false, and a folder named ``1.10`` as the number
1.1. So such values are first loaded with both readings, and the type of the setting then decides between them.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, get_args, get_origin

from pydantic import BaseModel

_BOOLEAN_WORDS = {"yes", "no", "on", "off"}


@dataclass(frozen=True)
class RawSetting:
    """A scalar from a YAML document, with both of its readings.

    Attributes:
        text: The scalar as it was written.
        value: The number, boolean or date that YAML makes of it.
    """

    text: str
    value: Any

    def __repr__(self) -> str:
        return self.text


def resolve_raw_settings(node: Any, annotation: Any = None) -> Any:
    """Replace each :class:`RawSetting` in a tree of settings by its text if the setting only takes text, or else by its
    value.

    Where the type is ``Any``, the words ``yes``, ``no``, ``on`` and ``off`` also stay text.

    Args:
        node: A scalar, or nested lists and dicts of scalars.
        annotation: The type of the node, such as a Pydantic model, or None if it is unknown.
    """
    if not isinstance(node, RawSetting | list | dict):
        return node
    leaf_types = list(_iter_leaf_types(annotation))
    if isinstance(node, RawSetting):
        # The settings of a measure (a plug-in) have the type Any here, because its own class validates them only later.
        # Keep words such as "no" as text there. Pydantic still reads them as booleans where it needs one.
        is_text = [leaf_type for leaf_type in leaf_types if leaf_type not in (type(None), ...)] == [str] or (
            annotation is Any and node.text.lower() in _BOOLEAN_WORDS
        )
        return node.text if is_text else node.value
    if isinstance(node, list):
        return [resolve_raw_settings(item, annotation) for item in node]

    # The node is a dict. The types of its values come from a `dict[...]` annotation, or from the fields of the Pydantic
    # model that it stands for.
    section = next(
        (leaf_type for leaf_type in leaf_types if isinstance(leaf_type, type) and issubclass(leaf_type, BaseModel)),
        None,
    )
    if get_origin(annotation) is dict:
        field_types = dict.fromkeys(node, get_args(annotation)[1])
    else:
        field_types = {name: field.annotation for name, field in section.model_fields.items()} if section else {}
    return {resolve_raw_settings(key): resolve_raw_settings(value, field_types.get(key)) for key, value in node.items()}


def _iter_leaf_types(annotation: Any) -> Iterator[Any]:
    """Yield the innermost arguments of a type annotation, or the annotation itself if it has no arguments."""
    if not get_args(annotation):
        yield annotation
    for argument in get_args(annotation):
        yield from _iter_leaf_types(argument)
