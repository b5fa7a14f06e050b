"""Reads settings written as YAML, and refuses what YAML reads otherwise than people mean it.

Of two equal keys, PyYAML takes the last. It reads ``0100`` as octal, and ``1:30`` as 90.
"""

import codecs
from datetime import date
from typing import Any

import yaml

from faceloom.errors import UserError
from faceloom.inputs._spelled import RawSetting

_MERGE = "tag:yaml.org,2002:merge"


def load_yaml(text: str | bytes, name: str, *, _spelled: bool = False) -> Any:
    """The value of a YAML document; None if it is empty. A file is given as bytes: UTF-8, or UTF-16 with its mark.

    Raises ``yaml.YAMLError`` if it is not valid, and :class:`UserError` for other encodings, for a key that is written twice
    and for a number with two readings. The message begins with ``name`` and, for a file, the line.
    """
    try:
        if isinstance(text, bytes) and not text.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            text.decode()
        return (_SpellingLoader if _spelled else _Loader)(text).get_single_data()
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise UserError(
            f"{name}, line {line}: not valid YAML, because it is not UTF-8; save the file as UTF-8"
        ) from None
    except _UnclearError as error:
        place = f"{name}, line {error.line}" if isinstance(text, bytes) else name
        raise UserError(f"{place}: {error}") from None


class _UnclearError(Exception):
    def __init__(self, node: yaml.Node, text: str) -> None:
        super().__init__(text)
        self.line = node.start_mark.line + 1


class _Loader(yaml.SafeLoader):
    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        """The mapping as it is written. Later, ``<<`` may add keys that it overrides."""
        mapping = super().compose_mapping_node(anchor)
        lines: dict[str, int] = {}
        for key, _ in mapping.value:
            if not isinstance(key, yaml.ScalarNode) or key.tag == _MERGE:
                continue
            if key.value in lines:
                raise _UnclearError(key, f"{key.value!r} is already in line {lines[key.value]}; put both together")
            lines[key.value] = key.start_mark.line + 1
        return mapping


def _number(loader: _Loader, node: yaml.ScalarNode) -> int | float:
    """The number, if it is also what the digits mean to people, who count neither in eights nor in sixties."""
    is_whole = node.tag.endswith(":int")
    value = loader.construct_yaml_int(node) if is_whole else loader.construct_yaml_float(node)
    digits = node.value.replace("_", "").lstrip("+-")
    if ":" in digits:
        raise _UnclearError(node, f"YAML reads {node.value} as {value}; write that, or put quotes around a text")
    if is_whole and digits.isdecimal() and int(digits) != abs(value):
        raise _UnclearError(node, f"YAML reads {node.value} as {value}, because it begins with 0; leave that out")
    return value


for _kind in ("int", "float"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_kind}", _number)


class _SpellingLoader(_Loader):
    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        value = super().construct_object(node, deep)
        return RawSetting(node.value, value) if isinstance(value, int | float | date) else value
