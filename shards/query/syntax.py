"""Parse, inspect and rewrite SQL conditions with DuckDB's own parser.

A *node* is an expression in the JSON form of ``json_serialize_sql``. That form differs between versions of DuckDB, so
nodes are searched without naming their fields, and new ones are made by parsing text.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import duckdb

from faceloom.errors import UserError

type Node = dict[str, Any]


class ConditionParser:
    """Converts between the text of a condition and its node."""

    def __init__(self, connection: duckdb.DuckDBPyConnection) -> None:
        self._connection = connection
        self._query = self._parse_query("SELECT 1")

    def parse(self, condition: str) -> Node:
        """Return the node of a condition. Raises :class:`UserError` unless the text is one expression."""
        query = self._parse_query(f"SELECT (\n{condition}\n)")
        if query["error"]:
            raise UserError(f"--where {condition}: {query['error_message']}")
        statement, *others = query["statements"]
        nodes: list[Node] = statement["node"].get("select_list", [])
        if others or len(nodes) != 1 or statement["node"]["from_table"]["type"] != "EMPTY":
            raise UserError(f"--where {condition}: this is not a single condition; check its brackets")
        return nodes[0]

    def format(self, node: Node) -> str:
        """Return the SQL text of a node."""
        self._query["statements"][0]["node"]["select_list"] = [node]
        return self._call("json_deserialize_sql", json.dumps(self._query)).removeprefix("SELECT ")

    def _parse_query(self, query: str) -> Any:
        return json.loads(self._call("json_serialize_sql", query))

    def _call(self, function: str, text: str) -> str:
        return str(self._connection.execute(f"SELECT {function}(?::VARCHAR)", [text]).fetchall()[0][0])


@contextmanager
def open_parser() -> Iterator[ConditionParser]:
    """Open a parser, in a database of its own in which no condition is run."""
    with duckdb.connect() as connection:
        yield ConditionParser(connection)


def list_children(node: Node) -> list[Node]:
    """Return the expressions directly inside a node, including those of a subquery."""

    def search(value: Any) -> Iterator[Node]:
        if isinstance(value, dict) and "class" in value:
            yield value
        elif isinstance(value, dict | list):
            for item in value.values() if isinstance(value, dict) else value:
                yield from search(item)

    return list(search(list(node.values())))


def iter_nodes(node: Node, skip: str | None = None) -> Iterator[Node]:
    """Yield a node and all expressions inside it, except for calls of the function ``skip`` and their arguments."""
    if get_operator(node) != skip:
        yield node
        for child in list_children(node):
            yield from iter_nodes(child, skip)


def replace_nodes(tree: Any, replace: Callable[[Node], Node]) -> Any:
    """Return a copy of a node in which each expression has passed through a function, the innermost first."""
    if isinstance(tree, list):
        return [replace_nodes(item, replace) for item in tree]
    if not isinstance(tree, dict):
        return tree
    copy = {key: replace_nodes(value, replace) for key, value in tree.items()}
    return replace(copy) if "class" in copy else copy


def split_conjunction(node: Node) -> list[Node]:
    """Return the terms that a condition joins by ``AND``."""
    if node["type"] != "CONJUNCTION_AND":
        return [node]
    return [term for child in list_children(node) for term in split_conjunction(child)]


def get_operator(node: Node) -> str:
    """Return the name of a node's function in lower case, or else its type, such as ``COMPARE_EQUAL``."""
    return str(node["function_name"].lower() if node["class"] == "FUNCTION" else node["type"])


def get_column(node: Node) -> str | None:
    """Return the name in lower case if the node is a column, or else None."""
    return str(node["column_names"][-1].lower()) if node["class"] == "COLUMN_REF" else None


def get_text(node: Node) -> str | None:
    """Return the text of a string or an integer if the node is such a constant, or else None."""
    if node["class"] != "CONSTANT":
        return None
    if "literal" in node:
        return str(node["literal"]["text"]) if node["literal"]["kind"] in ("STRING", "INTEGER") else None
    value = node["value"].get("value")  # DuckDB 1 stores a typed value.
    return str(value) if type(value) in (str, int) else None
