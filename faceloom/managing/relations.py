"""Which clips are copies of one another, and which may show the same person, in one or several datasets.

What is found is kept beside the ledger of each dataset, in ``relations.parquet``: its columns join those of the ledger where
clips are asked for or chosen. So neither the dataset nor what was made of it changes.

Where a clip of the manifest has tracks, each counts as a clip here: they may be different people.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import scipy

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.managing._copies.copies import Link, find_links
from faceloom.managing._copies.people import find_people
from faceloom.shards._decisions.places import iter_ledger_fragments
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.inventory import add_to_inventory
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables import relations as _file
from faceloom.shards._side_tables.signatures import gathered
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import write_table
from faceloom.storage.location import AnyPath, location

RELATIONS_NAME = _file.RELATIONS_NAME
SCHEMA = _file.SCHEMA
COLUMNS = _file.COLUMNS
MIN_SIMILARITY = 0.4
"""From which similarity (cosine) of their embeddings two clips may show one person."""

_COPY = 0.5
"""A clip is a copy of a better one that shows at least this share of it, too."""
_ASKED: Mapping[str, pa.DataType] = {
    "clip_id": pa.string(),
    "of_clip": pa.string(),
    "track": pa.string(),
    "outcome": pa.string(),
    "dataset": pa.string(),
    "source_key": pa.string(),
    "person_id": pa.string(),
    "may_show": pa.string(),
    "face_height_px": pa.float64(),
    "sharpness": pa.float64(),
    "source_fps": pa.float64(),
}


@dataclass(frozen=True)
class Relations:
    """What :func:`relate` found, as numbers of clips: all, those without a signature, copies, and those with an embedding.

    ``groups`` is the number of groups of people, and ``largest`` the number of clips in the largest one.
    """

    clips: int
    unsigned: int
    copies: int
    recognised: int
    groups: int
    largest: int


def relate(roots: Sequence[AnyPath], min_similarity: float = MIN_SIMILARITY) -> Relations:
    """Find the copies and the people among the kept clips of the datasets ``roots``, and write it to each of them.

    Among copies, the best clip is that with the largest face, in steps of half an octave, then with the highest frame rate,
    the most samples and the sharpest face. Clips may show one person if they are copies, have one name or one source, or if
    their faces have a similarity of at least ``min_similarity``.

    Raises :class:`UserError` if a dataset is missing, incomplete or damaged, given twice, or in use by a takedown.
    """
    found = list(map(find_dataset, roots))
    if len({root.absolute() for root in found}) < len(found):
        raise UserError("a dataset is given twice; name each one once")
    with ExitStack() as held:
        for root in found:
            DatasetRecord.load_complete(root)  # no lease is written into a folder that is not a dataset
            held.enter_context(lease_for_writing(root, "copies", "copies"))
        return _relate(found, min_similarity)


def _relate(roots: Sequence[Path], min_similarity: float) -> Relations:
    records = [DatasetRecord.load_complete(root) for root in roots]
    ledgers = [kept_clips(root) for root in roots]
    with gathered(roots, [ledger["clip_id"].combine_chunks() for ledger in ledgers]) as (signatures, order):
        clips = pa.concat_tables(ledgers).take(pa.array(order))
        links = find_links(signatures, codes_of(clips["source"]))
        same = [(numbers, find_people(persons, min_similarity)) for numbers, persons in signatures.persons.values()]
        signed = int(np.count_nonzero(np.diff(signatures.starts)))
    copy_of = _copies(clips, links)
    group = _groups(clips, links, same)
    ids = clips["clip_id"].combine_chunks()
    # The name of a group does not depend on the order of the datasets.
    by_id = np.argsort(ids.to_numpy(zero_copy_only=False).astype("S16"), kind="stable")
    _, first = np.unique(group[by_id], return_index=True)
    found = pa.table(
        {
            "clip_id": ids,
            "copy_of": ids.take(pa.array(copy_of, mask=copy_of < 0)),
            "person_group": ids.take(pa.array(by_id[first][group])),
        },
        SCHEMA,
    )
    in_order = found.take(pa.array(np.argsort(order)))
    start = 0
    for root, record, ledger in zip(roots, records, ledgers, strict=True):
        _write(root, record, in_order.slice(start, len(ledger)))
        start += len(ledger)
    return Relations(
        clips=len(clips),
        unsigned=len(clips) - signed,
        copies=int(np.count_nonzero(copy_of >= 0)),
        recognised=sum(len(numbers) for numbers, _ in same),
        groups=int(group.max(initial=-1)) + 1,
        largest=int(np.bincount(group).max(initial=0)),
    )


def read_relations(root: AnyPath, record: DatasetRecord) -> pa.Table:
    """What was found of the dataset ``root``: one row for each kept clip, see :data:`SCHEMA`.

    Raises :class:`UserError` if nobody has looked for copies since the dataset was made or clips were added to it.
    """
    root = location(root)
    table = find_relations(root)
    remedy = f"run: faceloom copies {quote_path(root)}"
    if table is None:
        raise UserError(f"the copies and people in {root} are not known yet; {remedy}")
    if (table.schema.metadata or {}).get(b"base", b"").decode() != record.checksum:
        raise UserError(f"{root} has changed since copies were looked for; {remedy}")
    return table


def find_relations(root: AnyPath) -> pa.Table | None:
    """Like :func:`read_relations`, but None if nobody has looked for copies, and without clips that were added since."""
    return _file.read_relations_table(location(root))


def clip_of(rows: pa.Table) -> pa.Array:
    """For each row of a ledger, the id of its clip of the manifest."""
    if "of_clip" not in rows.column_names:
        return rows["clip_id"].combine_chunks()
    return pc.coalesce(rows["of_clip"], rows["clip_id"]).combine_chunks()


def kept_clips(root: AnyPath, *, _select: Callable[[pa.Table], pa.Table] | None = None) -> pa.Table:
    """The clips with samples: ``clip_id``, ``source``, ``person``, ``samples``, ``face_px``, ``sharpness`` and ``fps``.

    Each track counts as a clip. ``person`` is its ``person_id`` or else ``may_show``, which also has a column. Sources and
    people begin with the name of their dataset, because they are unique only there. Raises :class:`UserError` if a fragment
    of the ledger cannot be read.
    """
    import duckdb  # slow to import

    root = location(root)
    tables = []
    select = _select or read_replaced(root).drop_replaced
    for _, fragment in iter_ledger_fragments(root, list(_ASKED)):
        table = select(fragment)
        for name in _ASKED.keys() - set(table.column_names):
            table = table.append_column(name, pa.nulls(len(table), _ASKED[name]))
        tables.append(table.select(list(_ASKED)).cast(pa.schema(_ASKED.items())))
    ledger = pa.concat_tables(tables) if tables else pa.schema(_ASKED.items()).empty_table()
    with duckdb.connect() as connection:
        connection.register("ledger", ledger)
        return connection.sql(
            "SELECT coalesce(track, of_clip, clip_id) AS clip_id, any_value(dataset || '/' || source_key) AS source, "
            "any_value(dataset || '/' || coalesce(nullif(person_id, ''), may_show)) AS person, count(*) AS samples, "
            "max(face_height_px) AS face_px, max(sharpness) AS sharpness, "
            "any_value(dataset || '/' || may_show) AS may_show, max(source_fps) AS fps "
            "FROM ledger WHERE outcome = 'kept' GROUP BY 1 ORDER BY 1"
        ).to_arrow_table()


def codes_of(column: pa.ChunkedArray) -> npt.NDArray[np.int64]:
    """A number for each value, equal for equal ones; -1, -2, … for those that are null."""
    codes = pc.dictionary_encode(column).combine_chunks().indices
    return np.asarray(pc.coalesce(codes.cast(pa.int64()), pa.array(-1 - np.arange(len(codes)))).to_numpy())


def _copies(clips: pa.Table, links: Iterable[Link]) -> npt.NDArray[np.int64]:
    """For each clip, the number of the better one that it is a copy of; -1 if it is none."""
    face = np.nan_to_num(clips["face_px"].to_numpy(), nan=1.0)
    rank = np.lexsort(
        (
            clips["clip_id"].to_numpy().astype("S16"),
            -np.nan_to_num(clips["sharpness"].to_numpy()),
            -clips["samples"].to_numpy(),
            -np.round(np.nan_to_num(clips["fps"].to_numpy())),
            -np.round(2 * np.log2(np.maximum(face, 1.0))),
        )
    )
    place = np.empty(len(rank), np.int64)
    place[rank] = np.arange(len(rank))
    worse: dict[int, list[int]] = {}
    for link in links:
        best = link.a
        other = link.b
        share = link.share_of_b
        if place[link.b] < place[link.a]:
            best = link.b
            other = link.a
            share = link.share_of_a
        if share >= _COPY:
            worse.setdefault(best, []).append(other)
    copy_of = np.full(len(clips), -1)
    # From the best on, so that every copy names a clip that is none itself.
    for best in sorted(worse, key=place.__getitem__):
        if copy_of[best] < 0:
            for other in worse[best]:
                if copy_of[other] < 0:
                    copy_of[other] = best
    return copy_of


def _groups(
    clips: pa.Table, links: Sequence[Link], same: Iterable[tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]]
) -> npt.NDArray[np.int64]:
    """A number for each clip, equal for those that are connected by a link, a source, a name or a face."""
    edges = [np.array([(link.a, link.b) for link in links], np.int64).reshape(-1, 2)]
    nodes = len(clips)
    # Each source, name and face is a node that its clips are connected to.
    for columns in (("source",), ("person", "may_show")):
        codes = pc.dictionary_encode(pa.concat_arrays([clips[name].combine_chunks() for name in columns]))
        named = np.flatnonzero(codes.is_valid().to_numpy(zero_copy_only=False))
        edges.append(np.column_stack([named % max(1, len(clips)), codes.indices.drop_null().to_numpy() + nodes]))
        nodes += len(codes.dictionary)
    for numbers, person in same:
        edges.append(np.column_stack([numbers, person + nodes]))
        nodes += int(person.max(initial=-1)) + 1
    a, b = np.concatenate(edges).T
    edges = scipy.sparse.coo_array((np.ones(len(a), bool), (a, b)), (nodes, nodes))
    labels = scipy.sparse.csgraph.connected_components(edges, directed=False)[1]
    return np.asarray(np.unique(labels[: len(clips)], return_inverse=True)[1], np.int64)


def _write(root: Path, record: DatasetRecord, found: pa.Table) -> None:
    write_table(root / RELATIONS_NAME, found.replace_schema_metadata({"base": record.checksum}))
    add_to_inventory(root, [RELATIONS_NAME])
