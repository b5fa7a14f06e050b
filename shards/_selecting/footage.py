"""Lets a condition reach the copies of what it names, and finds the copies that it lets through."""

import json
import re
from collections.abc import Iterator
from typing import Any

import duckdb
import pyarrow as pa

from faceloom.host._plural import pluralize
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._side_tables import relations
from faceloom.shards._side_tables.measures import mentions_columns
from faceloom.shards._side_tables.worse_copies import read_copies

FUNCTION = "with_copies"
_CALL = re.compile(rf"""('[^']*'|"[^"]*"|--.*)|\b{FUNCTION}\s*\(""", re.IGNORECASE)
_NAMING = ("clip_id", "of_clip", "track", "source_key", "path", "dataset", "labels", "person_id")
_OF_ROWS = ("clip_id", "of_clip", "track", "dataset", "source_key", "duplicate_of")
_SHOWN = 3
_QUOTES = ("'", "''")
FOOTAGE_VIEWS = {
    '"#own"': """
        SELECT clip_id, r.dataset, r.source_key, r.duplicate_of,
            coalesce(own.footage::VARCHAR, better.footage::VARCHAR, related.copy_of, r.track) AS "#footage"
        FROM (SELECT * REPLACE (coalesce(track, of_clip, clip_id) AS track) FROM "#rows") AS r
        LEFT JOIN (SELECT clip_id AS track, copy_of FROM "#relations") AS related ON related.track = r.track
        LEFT JOIN "#copies" AS own ON own.track = r.track
        LEFT JOIN "#copies" AS better ON better.track = related.copy_of""",
    # A file with the bytes of an earlier one has no samples, so it stands for that file's samples.
    '"#links"': """
        SELECT clip_id, "#footage", false AS "#same_bytes" FROM "#own" UNION ALL
        SELECT DISTINCT a.clip_id, b."#footage", true FROM "#own" AS a
        JOIN "#own" AS b ON a.dataset = b.dataset AND a.duplicate_of = b.source_key""",
}
"""``#footage`` is equal for rows of one track, and for tracks that are connected by copies."""
SAMPLES_WITH_FOOTAGE_SQL = 'ledger JOIN (SELECT clip_id, "#footage" FROM "#own") USING (clip_id)'
_CLIPS = '"#clips" AS ledger JOIN "#links" USING (clip_id)'
"""``#clips`` is the whole ledger, with rejected rows."""


def read_copy_links(table: SampleTable) -> dict[str, pa.Table]:
    """The tables behind the :data:`FOOTAGE_VIEWS`."""
    rows = table.read([name for name in _OF_ROWS if name in table.schema.names], None)
    for name in set(_OF_ROWS).difference(rows.column_names):
        rows = rows.append_column(name, pa.nulls(len(rows), pa.string()))
    copies = read_copies(table.root).group_by(["track", "footage"]).aggregate([])
    related = table.sources.relations
    return {
        "#rows": rows,
        "#copies": copies,
        "#relations": relations.SCHEMA.empty_table() if related is None else related,
    }


def has_copies(links: dict[str, pa.Table]) -> bool:
    """Whether :func:`read_copy_links` has found any."""
    columns = links["#rows"]["duplicate_of"], links["#relations"]["copy_of"], links["#copies"]["track"]
    return any(column.null_count < len(column) for column in columns)


def expand_with_copies(where: str) -> str:
    """Write each ``with_copies(CONDITION)`` as a subquery for :data:`SAMPLES_WITH_FOOTAGE_SQL`. The call's own bracket closes that."""
    opening = f'"#footage" IN (SELECT "#footage" FROM {_CLIPS} WHERE '  # noqa: S608
    return _CALL.sub(lambda found: found[1] or opening, where)


def list_identifying_columns(table: SampleTable) -> list[str]:
    """The columns by which a condition names footage. Measured values and fractions judge the file, not what it shows."""
    joined = (column for each in table.sources.measures if each.declaration is None for column in each.columns)
    return [*_NAMING, *(column.name for column in joined if column.kind != "number")]


def describe_leaks(connection: duckdb.DuckDBPyConnection, where: str, naming: list[str], taken: pa.Array) -> str | None:
    """Name the videos whose ``taken`` samples share footage with another video, which ``where`` excludes by ``naming``."""
    terms = " AND ".join(f"({term})" for term in _split(connection, where) if mentions_columns(term, naming))
    if not terms:
        return None
    connection.register("#taken", pa.table({"clip_id": taken}))
    # A table of samples has no value for a file without any, and does not mean to exclude that.
    pairs = connection.sql(f"""
        SELECT own.source_key, min(other.source_key) FROM "#taken" JOIN "#own" AS own USING (clip_id) JOIN (
            SELECT DISTINCT "#footage", dataset, source_key FROM (
                SELECT clip_id, "#footage" FROM {_CLIPS} WHERE NOT coalesce({expand_with_copies(terms)}, "#same_bytes")
            ) JOIN "#rows" USING (clip_id)
        ) AS other USING ("#footage") WHERE own.source_key <> other.source_key OR own.dataset <> other.dataset
        GROUP BY own.dataset, own.source_key ORDER BY 1""").fetchall()  # noqa: S608
    if not pairs:
        return None
    some = "; ".join(f"{copy!r} shares footage with {other!r}" for copy, other in pairs[:_SHOWN])
    return (
        f"the condition takes {pluralize(len(pairs), 'copy', 'copies', grouped=True)} of what it leaves out: {some}"
        f"{'; …' * (len(pairs) > _SHOWN)}; to keep videos out with their copies, name them in {FUNCTION}, as in: "
        f"NOT {FUNCTION}(source_key = '{pairs[0][1].replace(*_QUOTES)}')"
    )


def _split(connection: duckdb.DuckDBPyConnection, where: str) -> Iterator[str]:
    """The terms that ``where`` joins by AND, so that a limit on quality beside a name does not count as one."""

    def call(function: str, text: str) -> str:
        return str(connection.execute(f"SELECT {function}(?::VARCHAR)", [text]).fetchall()[0][0])

    def list_terms(node: Any) -> list[Any]:
        is_and = node["type"] == "CONJUNCTION_AND"
        return [term for child in node["children"] for term in list_terms(child)] if is_and else [node]

    query = json.loads(call("json_serialize_sql", f"SELECT (\n{where}\n)"))
    if query["error"]:
        yield f"\n{where}\n"
        return
    selected = query["statements"][0]["node"]["select_list"]
    for term in list_terms(selected[0]):
        selected[:] = [term]
        yield call("json_deserialize_sql", json.dumps(query)).removeprefix("SELECT ")
