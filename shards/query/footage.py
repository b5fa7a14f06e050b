"""Implement the SQL function ``with_copies`` for ``--where``, and detect copies that a condition lets through.

A copy is the same footage in another file, such as a re-upload. A condition that excludes a video by name would miss
its copies, so ``with_copies(CONDITION)`` matches all samples that share footage with a row that meets the condition.
``ignore_copies(CONDITION)`` is the condition itself, and declares that it is meant for single files.

The names of the helper tables and columns begin with ``#``:

- ``#clips`` is the whole ledger, including rejected videos, whereas ``ledger`` has only the samples.
- ``#rows`` has the ledger's linking columns. ``of_clip`` names the manifest entry of an additional sample, and
  ``duplicate_of`` names an earlier source with identical bytes. A row without a ``track`` counts its entry as its
  track.
- ``#copies`` gives the same ``footage`` number to tracks that are connected by copies.
- ``#relations`` names, in ``copy_of``, a better track with the same footage. That track may be in another dataset, and
  have the same id as an unrelated track of this one, in which case their checksums differ.
"""

from collections.abc import Mapping
from contextlib import suppress

import duckdb
import pyarrow as pa

from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.format.source_identity import NAME_COLUMNS, format_sources
from faceloom.shards.query.syntax import (
    Node,
    get_column,
    get_operator,
    iter_nodes,
    list_children,
    open_parser,
    replace_nodes,
    split_conjunction,
)
from faceloom.shards.side_tables import relations
from faceloom.shards.side_tables.measures import mentions_columns
from faceloom.shards.side_tables.worse_copies import read_copies

FUNCTION = "with_copies"
"""The name of the SQL function."""
IGNORING_FUNCTION = "ignore_copies"
_ID_COLUMNS = ("clip_id", "of_clip", "track", "source_key", "path", "dataset")
"""The ledger columns that name a video or its samples."""
_LABEL_COLUMNS = ("labels", "person_id")
"""The ledger columns that hold what the manifest says about a video."""
_THRESHOLD_TYPES = ("COMPARE_LESSTHAN", "COMPARE_GREATERTHAN", "COMPARE_BETWEEN", "COMPARE_NOT_BETWEEN")
"""The beginnings of the types of the nodes that compare by size."""
_LINK_COLUMNS = ("clip_id", "of_clip", "track", "dataset", "source_key", "duplicate_of")
"""The ledger columns from which rows with the same footage are linked."""
_HELD_OUT_NAME_SQL = """regexp_extract(
    lower(concat(dataset, '/', source_key)),
    '(^|[/_. -])((test|testing|val|valid|validation|eval|evaluation|hold.?out|held.?out)([_. -]?(set|data|videos))?)/', 2
)"""
"""The word, such as ``test``, by which a row's dataset or one of its folders is named as held out, or else empty."""
_MAX_EXAMPLES = 3
FOOTAGE_VIEWS = {
    '"#own"': """
        SELECT clip_id, r.dataset, r.source_key, r.duplicate_of,
            coalesce(own.footage::VARCHAR, better.footage::VARCHAR, related.copy_of, r.track) AS "#footage"
        FROM (SELECT * REPLACE (coalesce(track, of_clip, clip_id) AS track) FROM "#rows") AS r
        LEFT JOIN (
            SELECT worse.clip_id AS track,
                if(worse.copy_of_checksum <> namesake.file_checksum, worse.copy_of || worse.copy_of_checksum, worse.copy_of)
                    AS copy_of
            FROM "#relations" AS worse LEFT JOIN "#relations" AS namesake ON namesake.clip_id = worse.copy_of
        ) AS related ON related.track = r.track
        LEFT JOIN "#copies" AS own ON own.track = r.track
        LEFT JOIN "#copies" AS better ON better.track = related.copy_of""",
    # A file with the bytes of an earlier one has no samples, so it stands for that file's samples. An entry also stands
    # for its tracks without samples, whose ids begin with its own and a slash.
    '"#shown"': """
        SELECT clip_id, dataset, source_key, "#footage" FROM "#own" UNION ALL
        SELECT DISTINCT clip_id, dataset, source_key, footage::VARCHAR FROM "#rows"
        JOIN "#copies" AS unsampled ON split_part(unsampled.track, '/', 1) = clip_id WHERE unsampled.track LIKE '%/%'""",
    '"#links"': """
        SELECT clip_id, "#footage", false AS "#same_bytes" FROM "#shown" UNION ALL
        SELECT DISTINCT a.clip_id, b."#footage", true FROM "#own" AS a
        JOIN "#shown" AS b ON a.dataset = b.dataset AND a.duplicate_of = b.source_key""",
}
"""The SQL views that give each ledger row a ``#footage`` id, which is equal within a track and for tracks that are
connected by copies.
"""
SAMPLES_WITH_FOOTAGE_SQL = 'ledger JOIN (SELECT clip_id, "#footage" FROM "#own") USING (clip_id)'
"""The ``FROM`` clause for the samples with their ``#footage`` id."""
_ALL_ROWS_SQL = '"#clips" AS ledger JOIN "#links" USING (clip_id)'
"""The ``FROM`` clause for the whole ledger, including rejected rows, with the ``#footage`` ids that each row stands for."""
_BLANK_ID_SQL = "if({0} IS NULL, NULL, '') AS {0}"
"""Replaces a name or an id by one that no video has."""
_BLANK_LABEL_SQL = "if(false, {0}, NULL) AS {0}"
"""Replaces a value by a null of the same type."""


def read_copy_links(table: SampleTable) -> dict[str, pa.Table]:
    """Read the tables on which :data:`FOOTAGE_VIEWS` are defined, and return them by their SQL names."""
    rows = table.read([name for name in _LINK_COLUMNS if name in table.schema.names], None)
    for name in set(_LINK_COLUMNS).difference(rows.column_names):
        rows = rows.append_column(name, pa.nulls(len(rows), pa.string()))
    copies = read_copies(table.root).group_by(["track", "footage"]).aggregate([])
    relation_rows = table.sources.relations
    return {
        "#rows": rows,
        "#copies": copies,
        "#relations": relations.concat_relations([] if relation_rows is None else [relation_rows]),
    }


def has_copies(links: dict[str, pa.Table]) -> bool:
    """Return whether the tables from :func:`read_copy_links` record any copy or identical file."""
    columns = links["#rows"]["duplicate_of"], links["#relations"]["copy_of"], links["#copies"]["track"]
    return any(column.null_count < len(column) for column in columns)


def calls_with_copies(where: str) -> bool:
    """Return whether a condition calls ``with_copies``."""
    if not mentions_columns(where, [FUNCTION]):
        return False
    with open_parser() as parser:
        return FUNCTION in map(get_operator, iter_nodes(parser.parse(where)))


def expand_functions(where: str) -> str:
    """Rewrite ``with_copies`` as a subquery, for use with :data:`SAMPLES_WITH_FOOTAGE_SQL`, and unwrap ``ignore_copies``."""
    if not mentions_columns(where, [FUNCTION, IGNORING_FUNCTION]):
        return f"(\n{where}\n)"
    with open_parser() as parser:

        def expand(node: Node) -> Node:
            if get_operator(node) not in (FUNCTION, IGNORING_FUNCTION) or len(arguments := list_children(node)) != 1:
                return node
            if get_operator(node) == IGNORING_FUNCTION:
                return arguments[0]
            rows = f"{_ALL_ROWS_SQL} WHERE {parser.format(arguments[0])}"
            return parser.parse(f'"#footage" IN (SELECT "#footage" FROM {rows})')  # noqa: S608

        return f"({parser.format(replace_nodes(parser.parse(where), expand))})"


def split_terms(where: str, identifying_columns: Mapping[str, bool]) -> list[tuple[str, bool]]:
    """Return the terms that a condition joins by ``AND``, each with whether it names footage.

    This separates a limit on quality from a name beside it. A threshold on a column of numbers names nothing, but a
    test for a particular number, such as a fold's, does.

    Args:
        identifying_columns: The result of :func:`list_identifying_columns`.
    """

    def names_footage(term: Node) -> bool:
        nodes = list(iter_nodes(term, skip=IGNORING_FUNCTION))
        has_threshold = any(node["type"].startswith(_THRESHOLD_TYPES) for node in nodes)
        columns = {name.lower() for name, is_number in identifying_columns.items() if not (is_number and has_threshold)}

        # In `labels.split`, the column comes first.
        names = {name.lower() for node in nodes if get_column(node) for name in node["column_names"]}
        return FUNCTION in map(get_operator, nodes) or not columns.isdisjoint(names)

    with open_parser() as parser:
        return [(parser.format(term), names_footage(term)) for term in split_conjunction(parser.parse(where))]


def list_identifying_columns(table: SampleTable) -> dict[str, bool]:
    """Return the columns by which a condition can name particular footage, each with whether it holds numbers.

    These are ids, paths, labels, and the columns of tables that the user has added. Measured values are left out,
    because they judge a file and not what it shows.
    """
    # ``measures`` are the sets of added columns. One without a declaration is a table that the user has imported.
    user_columns = (
        column for measure in table.sources.measures if measure.declaration is None for column in measure.columns
    )
    columns = dict.fromkeys((*_ID_COLUMNS, *_LABEL_COLUMNS), False)
    columns |= {column.name: column.kind == "number" for column in user_columns}
    return {name: is_number for name, is_number in columns.items() if name in table.schema.names}


def find_unselected_rows(
    connection: duckdb.DuckDBPyConnection, where: str, identifying_columns: Mapping[str, bool]
) -> pa.Table:
    """Return the ledger rows that fail a term of the condition which names footage.

    Args:
        connection: A database with ``#clips``, the tables of :func:`read_copy_links` and :data:`FOOTAGE_VIEWS`.
        identifying_columns: The result of :func:`list_identifying_columns`.

    Returns:
        The rows' ``clip_id``, ``#footage`` and ``is_excluded``. A row is *excluded* if the condition singles it out, as
        ``source_key <> 'a'`` and ``split = 'train'`` do with the video ``a`` and with the videos of another split. It is
        not if the condition merely asks for other videos, as ``source_key = 'b'`` does, unless the row is in a folder or
        dataset that is named as held out, and of which the condition asks for nothing.
    """
    terms = [expand_functions(term) for term, names_footage in split_terms(where, identifying_columns) if names_footage]

    # To tell "not this video" from "only that video", evaluate each term twice: for the row itself, and for a blank
    # version of it, whose names and ids are empty and whose labels are null. Rank the results as false < null < true.
    # The row is excluded if the blank version ranks higher. For example, `source_key <> 'a'` is false for the video `a`
    # but true for the blank, whereas `source_key = 'b'` is false for both.
    ranks = [f"coalesce(2 * ({term})::BOOLEAN::INTEGER, 1)" for term in terms]
    blanks = [
        (_BLANK_ID_SQL if name in _ID_COLUMNS else _BLANK_LABEL_SQL).format(f'"{name}"')
        for name in identifying_columns
        if mentions_columns(where, [name])
    ]
    blanks.append(_BLANK_ID_SQL.format('"#footage"'))

    def query(is_excluded: str) -> pa.Table:
        # A byte-identical copy of an earlier file (`#same_bytes`) has no samples, so a user's table of samples has no
        # value for it, and the terms may be null. That is not meant to exclude the file, so null counts as true.
        return connection.sql(f"""
            WITH "#unselected_rows" AS MATERIALIZED (
                SELECT "#id" AS clip_id, "#own_footage" AS "#footage", {is_excluded} AS is_excluded FROM (
                    SELECT * REPLACE ({", ".join(blanks)}), clip_id AS "#id",
                        "#links"."#footage" AS "#own_footage", [{", ".join(ranks)}] AS "#ranks"
                    FROM {_ALL_ROWS_SQL} WHERE NOT coalesce(({") AND (".join(terms) or "true"}), "#same_bytes")
                ) AS ledger
            ), "#held_out" AS (
                SELECT clip_id FROM "#rows" WHERE {_HELD_OUT_NAME_SQL} <> '' QUALIFY
                    bool_and(clip_id IN (SELECT clip_id FROM "#unselected_rows")) OVER (PARTITION BY {_HELD_OUT_NAME_SQL})
            )
            SELECT * REPLACE (is_excluded OR clip_id IN (FROM "#held_out") AS is_excluded) FROM "#unselected_rows"
            """).to_arrow_table()  # noqa: S608

    # A term that parses names, for example as numbers, may fail on a blank one. Its intent is then unknown.
    with suppress(duckdb.ConversionException, duckdb.InvalidInputException):
        return query(" OR ".join(f'"#ranks"[{number}] < {rank}' for number, rank in enumerate(ranks, 1)) or "false")
    return query("false")


def find_leaks(connection: duckdb.DuckDBPyConnection, unselected: pa.Table, selected_ids: pa.Array) -> pa.Table:
    """Return the selected samples that share footage with unselected rows of another video.

    Args:
        connection: A database with the tables of :func:`read_copy_links` and :data:`FOOTAGE_VIEWS`.
        unselected: Rows of :func:`find_unselected_rows`.
        selected_ids: The ids of the samples that the condition selects.

    Returns:
        A row for each sample and other video, with ``clip_id``, ``dataset``, ``source_key``, ``other_dataset`` and
        ``other_key``.
    """
    connection.register("#taken", pa.table({"clip_id": selected_ids}))
    connection.register("#unselected", unselected)
    return connection.sql("""
        SELECT clip_id, own.dataset, own.source_key, other.dataset AS other_dataset, other.source_key AS other_key
        FROM "#taken" JOIN "#own" AS own USING (clip_id) JOIN (
            SELECT DISTINCT "#footage", dataset, source_key FROM "#unselected" JOIN "#rows" USING (clip_id)
        ) AS other USING ("#footage") WHERE own.source_key <> other.source_key OR own.dataset <> other.dataset
        ORDER BY own.source_key, own.dataset, other_key, other_dataset, clip_id""").to_arrow_table()


def describe_leaks(connection: duckdb.DuckDBPyConnection, leaks: pa.Table) -> str:
    """Return a sentence that names some videos from :func:`find_leaks`, which must have found at least one."""
    videos = leaks.group_by(["dataset", "source_key"], use_threads=False).aggregate(
        [("other_dataset", "first"), ("other_key", "first")]
    )
    videos = videos.sort_by([("source_key", "ascending"), ("dataset", "ascending")])
    all_sources = connection.sql('SELECT DISTINCT dataset, source_key FROM "#rows"').to_arrow_table()
    names, other_names = (
        format_sources(videos[:_MAX_EXAMPLES].select(columns).rename_columns(NAME_COLUMNS), all_sources).to_pylist()
        for columns in (["dataset", "source_key"], ["other_dataset_first", "other_key_first"])
    )
    examples = "; ".join(
        f"{copy!r} shares footage with {other!r}" for copy, other in zip(names, other_names, strict=True)
    )
    return (
        f"the condition selects {pluralize(len(videos), 'duplicate', grouped=True)} of footage that it excludes: "
        f"{examples}{'; …' * (len(videos) > _MAX_EXAMPLES)}"
    )
