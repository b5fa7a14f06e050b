"""Rewrite the tests of ``person`` and ``person_name`` in a condition, so that they recognise every name of a person.

A *test* compares one of these columns with names or a pattern. It holds if any *spelling* of the sample's person passes
it: the stored name ``dataset/name``, the bare name and, for ``person``, the id. A negative test, such as ``<>``, is the
exact opposite of its positive form. Neither is ever null, so excluding somebody keeps the samples without a name.
"""

from collections.abc import Collection, Iterator

from faceloom.shards.query.syntax import (
    Node,
    get_column,
    get_operator,
    get_text,
    iter_nodes,
    list_children,
    open_parser,
    replace_nodes,
)
from faceloom.shards.query.vocabulary import Vocabulary, quote_text
from faceloom.shards.side_tables.measures import mentions_columns

_NEGATIVE_EQUALITIES = ("COMPARE_NOTEQUAL", "COMPARE_NOT_IN", "COMPARE_DISTINCT_FROM")
_EQUALITIES = (*_NEGATIVE_EQUALITIES, "COMPARE_EQUAL", "COMPARE_IN", "COMPARE_NOT_DISTINCT_FROM")
_LIST_SEARCHES = ("contains", "list_contains", "list_has", "array_contains", "array_has")
_NEGATIVE_PATTERNS = ("!~~", "!~~*", "not_like_escape", "not_ilike_escape")
"""``NOT LIKE`` and ``NOT ILIKE``."""
_PATTERNS = (
    *_NEGATIVE_PATTERNS,
    *("~~", "~~*", "~~~", "^@", "like_escape", "ilike_escape", "regexp_matches", "regexp_full_match"),
    *("starts_with", "prefix", "ends_with", "suffix"),
)
_NULL_FILLERS = ("OPERATOR_COALESCE", "ifnull", "OPERATOR_CAST")
"""The operations that leave a name as it is."""
_NORMALISERS = ("lower", "lcase", "upper", "ucase", "trim", "strip_accents", "nfc_normalize", "COLLATE")
"""The operations whose result is still a name. Others, such as ``hash``, see only the stored value."""


def rewrite_person_tests(
    where: str, columns: Collection[str], vocabulary: Vocabulary, *, is_saved: bool = False
) -> str:
    """Return a condition whose tests of people mean what they say.

    Args:
        columns: Those of ``person`` and ``person_name`` that the table has, and that no user's column has replaced.
        is_saved: See :meth:`Vocabulary.find_people`, which also raises the errors for unknown and ambiguous names.
    """
    if not mentions_columns(where, list(columns)):
        return where
    with open_parser() as parser:
        tree = parser.parse(where)
        names = {name for node in iter_nodes(tree) for name in _list_names(node, columns)}
        ids_by_name = vocabulary.find_people(names, is_saved=is_saved)

        def rewrite(test: Node) -> Node:
            if (column := _find_tested_column(test, columns)) is None:
                return test
            prefix = "".join('"' + part.replace('"', '""') + '".' for part in column["column_names"][:-1])

            def spell(spelling: str) -> str:
                replacement = parser.parse(spelling)
                return parser.format(replace_nodes(test, lambda node: replacement if node == column else node))

            is_negative = _is_negative(test)
            matches = [
                f"NOT ({spell(spelling)})" if is_negative else f"({spell(spelling)})"
                for spelling in _iter_spellings(str(get_column(column)), prefix, columns)
            ]

            # The ids also cover the people whom a reviewer has renamed or merged.
            ids = sorted({person for name in _list_names(test, columns) for person in ids_by_name[name]})
            if ids and "person" in columns:
                matches.append(f"{prefix}person IN ({', '.join(map(quote_text, ids))})")
            return parser.parse(f"{'NOT ' * is_negative}coalesce({' OR '.join(matches)}, false)")

        return parser.format(replace_nodes(tree, rewrite))


def _iter_spellings(column: str, prefix: str, columns: Collection[str]) -> Iterator[str]:
    """Yield an SQL expression for each spelling that a column stands for. ``prefix`` qualifies the columns."""
    names = [f"{prefix}person_name", f"regexp_replace({prefix}person_name, '^[^/]*/', '')"] * ("person_name" in columns)
    if column == "person":
        yield f"{prefix}person"
    for name in names:
        yield f"coalesce({name}, {prefix}person)" if column == "person" else name


def _is_negative(test: Node) -> bool:
    """Return whether a test holds for those whom it does not name."""
    return get_operator(test) in (*_NEGATIVE_EQUALITIES, *_NEGATIVE_PATTERNS)


def _is_membership(node: Node) -> bool:
    """Return whether a node is ``IN (SUBQUERY)`` or ``= ANY(…)``. The parser writes ``<> ALL(…)`` as its negation."""
    return node.get("subquery_type") == "ANY" and node["comparison_type"] == "COMPARE_EQUAL"


def _find_tested_column(node: Node, columns: Collection[str], wrappers: Collection[str] = _NORMALISERS) -> Node | None:
    """Return the column of people that a node tests, or None if it is no such test.

    Args:
        wrappers: The operations besides :data:`_NULL_FILLERS` that may surround the column.
    """
    if _is_membership(node):
        operands = [node["child"]]
    elif get_operator(node) in (*_EQUALITIES, *_LIST_SEARCHES, *_PATTERNS):
        operands = list_children(node)
    else:
        return None
    found = []
    for operand in operands:
        inner = operand
        while get_operator(inner) in (*_NULL_FILLERS, *wrappers):
            inner = list_children(inner)[0]
        found += [inner] * (get_column(inner) in columns)

    # A comparison of two samples' people, as in a join, names nobody.
    return found[0] if len(found) == 1 else None


def _list_names(test: Node, columns: Collection[str]) -> list[str]:
    """Return the names and ids that a node spells out in full, if it is a test of people."""
    if _find_tested_column(test, columns, wrappers=()) is None or get_operator(test) in _PATTERNS:
        return []
    operands = list_children(test)
    if get_operator(test) in _LIST_SEARCHES:
        operands = operands[:1]  # With the column first, `contains` searches for a part of a name.

    def iter_texts(node: Node) -> Iterator[str]:
        if get_operator(node) in ("list_value", "unnest", "ARRAY_CONSTRUCTOR"):
            for child in list_children(node):
                yield from iter_texts(child)
        elif text := get_text(node):
            yield text

    if _is_membership(test):
        operands = [node for node in operands if get_operator(node) == "unnest"]
    names = [text for operand in operands for text in iter_texts(operand)]

    # In `coalesce(person_name, 'none') = 'none'`, the text stands for the samples without a name.
    fillers = (node for operand in list_children(test) for node in iter_nodes(operand))
    defaults = {
        get_text(child) for node in fillers if get_operator(node) in _NULL_FILLERS for child in list_children(node)
    }
    return [name for name in names if name not in defaults]
