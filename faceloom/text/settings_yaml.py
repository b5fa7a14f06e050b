"""Load settings from YAML, and reject what YAML would read differently from how people mean it.

If a key occurs twice, PyYAML silently takes the last one. It also reads ``0100`` as octal, and ``1:30`` as 90.
"""

from datetime import date
from typing import Any

import yaml

from faceloom.errors import UserError
from faceloom.text.encoding import NotUnicode, decode_text
from faceloom.text.yaml_spelling import RawSetting

_MERGE_TAG = "tag:yaml.org,2002:merge"


def load_yaml(text: str | bytes, name: str, *, keep_spelling: bool = False) -> Any:
    """Parse a YAML document and return its value, or None if it is empty.

    Args:
        text: The document. Pass the contents of a file as bytes.
        name: The name with which error messages begin. For a file, the line number follows.
        keep_spelling: Return numbers, booleans and dates as :class:`RawSetting`, which also keeps their spelling.

    Raises:
        yaml.YAMLError: If the document is not valid YAML.
        UserError: If it is not Unicode, or has a duplicate key or a number with two readings.
    """
    try:
        document = decode_text(text) if isinstance(text, bytes) else text
        return (_SpellingLoader if keep_spelling else _StrictLoader)(document).get_single_data()
    except NotUnicode as error:
        raise UserError(f"{name}, line {error.line}: {error}") from None
    except _UnclearError as error:
        place = f"{name}, line {error.line}" if isinstance(text, bytes) else name
        raise UserError(f"{place}: {error}") from None


class _UnclearError(Exception):
    """Valid YAML that may not mean what its author intended. ``line`` is the line number of the node, from 1."""

    def __init__(self, node: yaml.Node, text: str) -> None:
        super().__init__(text)
        self.line = node.start_mark.line + 1


class _StrictLoader(yaml.SafeLoader):
    """A safe YAML loader that rejects duplicate keys and ambiguous numbers."""

    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        """Compose a mapping, and reject it if a key is written twice.

        The check happens at this stage because ``<<`` may later merge in keys that the mapping legitimately overrides.
        """
        mapping = super().compose_mapping_node(anchor)
        line_by_key: dict[str, int] = {}
        for key, _ in mapping.value:
            if not isinstance(key, yaml.ScalarNode) or key.tag == _MERGE_TAG:
                continue
            if key.value in line_by_key:
                raise _UnclearError(
                    key, f"{key.value!r} is already in line {line_by_key[key.value]}; merge the two entries"
                )
            line_by_key[key.value] = key.start_mark.line + 1
        return mapping


def _construct_number(loader: _StrictLoader, node: yaml.ScalarNode) -> int | float:
    """Construct an integer or a float, and reject it if YAML's octal or base-60 reading differs from how people read it."""
    is_whole = node.tag.endswith(":int")
    value = loader.construct_yaml_int(node) if is_whole else loader.construct_yaml_float(node)
    digits = node.value.replace("_", "").lstrip("+-")
    if ":" in digits:
        raise _UnclearError(
            node,
            f"YAML reads {node.value} as {value}; write that number instead, or put the value in quotes if it is text",
        )
    if is_whole and digits.isdecimal() and int(digits) != abs(value):
        raise _UnclearError(
            node, f"YAML reads {node.value} as {value}, because it begins with 0; remove the leading zero"
        )
    return value


for _kind in ("int", "float"):
    _StrictLoader.add_constructor(f"tag:yaml.org,2002:{_kind}", _construct_number)


class _SpellingLoader(_StrictLoader):
    """A strict loader that wraps numbers, booleans and dates in a :class:`RawSetting`, to keep their spelling."""

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        """Construct the value of a node, wrapped in a :class:`RawSetting` if it is a number, a boolean or a date."""
        value = super().construct_object(node, deep)
        return RawSetting(node.value, value) if isinstance(value, int | float | date) else value
