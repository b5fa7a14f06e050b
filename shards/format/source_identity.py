"""Define when two rows mean the same source, and how a source is named to the user.

A file's name does not identify it, because many corpora have a ``001.mp4``. A source is identified by three columns of
the ledger:

- ``dataset`` names the corpus that the source comes from. By default, this is the last folder of the footage's path.
- ``source_key`` is its name within that corpus.
- ``file_checksum`` identifies its bytes.

One build never gives two sources the same dataset and key, so ``dataset/key`` is enough there. Two builds may, for
example those of ``jan/videos`` and ``feb/videos``. Their manifest entries then have equal ids too, since an id is a
hash of names and times. Code that compares builds must therefore use :func:`identify_sources`, and never names or ids
alone.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Self

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.texts import read_texts
from faceloom.shards.format.photos import is_photo

NAME_COLUMNS = ("dataset", "source_key")
"""The columns that identify a source within one build."""

type _Texts = pa.Array | pa.ChunkedArray


def qualify_keys(rows: pa.Table, column: str = "source_key") -> pa.Array:
    """Return ``dataset/key`` for each row, or null if it has no key.

    Args:
        column: The column with the keys. ``duplicate_of`` holds keys too.
    """
    return pc.binary_join_element_wise(read_texts(rows, "dataset").fill_null(""), read_texts(rows, column), "/")


def identify_sources(rows: pa.Table) -> pa.Array:
    """Return a text for each row that is equal for two rows exactly if they have the same source, even across builds.

    Pass the rows of all builds in one table, for the reason that :func:`pair_with_checksums` gives.
    """
    return pair_with_checksums(qualify_keys(rows), read_texts(rows, "file_checksum"))


def strip_audio_checksums(checksums: pa.ChunkedArray | pa.Array) -> pa.ChunkedArray:
    """Return the checksums of the videos alone, without the part after ``+`` that belongs to a separate audio file."""
    return pc.list_element(pc.split_pattern(checksums, "+"), 0)


def pair_with_checksums(names: _Texts, checksums: _Texts) -> pa.Array:
    """Make the names of sources, or the ids of their manifest entries, unique across builds by appending each source's
    checksum.

    A separate audio file is not part of the identity. A ledger may have no checksums. A row without one is
    assumed to be the same source as the first row that has the same name and a checksum, and gets that checksum. A
    row's result thus depends on the other rows, so the results of separate calls are not comparable.
    """
    names = _to_array(names)
    checksums = strip_audio_checksums(_to_array(checksums))
    if checksums.null_count:
        is_known = checksums.is_valid()
        namesake_checksums = checksums.filter(is_known).take(pc.index_in(names, names.filter(is_known)))
        checksums = pc.coalesce(checksums, namesake_checksums)
    return pc.binary_join_element_wise(names, checksums.fill_null(""), "\0")


def format_sources(rows: pa.Table, among: pa.Table | None = None) -> pa.Array:
    """Return the name to print for each row's source: its key, or ``dataset/key`` if another dataset has that key too.

    Args:
        among: Rows of all sources that a name could be mistaken for, which usually are those of the whole build. The
            default is ``rows``.
    """
    sources = pa.concat_tables(_select_names(table) for table in (rows, among) if table is not None)
    sources = sources.filter(pc.is_in(sources["source_key"], read_texts(rows, "source_key")))
    return SourceNames.from_rows(sources).format_rows(rows)


@dataclass(frozen=True)
class SourceNames:
    """Names sources as :func:`format_sources` does, for callers that name many at different times.

    Attributes:
        ambiguous_keys: The keys that several datasets have.
    """

    ambiguous_keys: frozenset[str] = frozenset()

    @classmethod
    def from_rows(cls, *tables: pa.Table) -> Self:
        """Find the ambiguous keys among the sources in some tables."""
        sources = pa.concat_tables(map(_select_names, tables))
        if pc.count_distinct(sources["dataset"]).as_py() < 2:
            return cls()
        counts = sources.group_by("source_key").aggregate([("dataset", "count_distinct")])
        return cls(frozenset(counts["source_key"].filter(pc.greater(counts["dataset_count_distinct"], 1)).to_pylist()))

    def format_row(self, row: Mapping[str, Any]) -> str:
        """Return the name to print for the source of a row."""
        key: str = row["source_key"]
        return f"{row['dataset']}/{key}" if key in self.ambiguous_keys else key

    def format_rows(self, rows: pa.Table) -> pa.Array:
        """Return the name to print for the source of each row."""
        keys = read_texts(rows, "source_key")
        if not self.ambiguous_keys:
            return keys
        return pc.if_else(pc.is_in(keys, pa.array(self.ambiguous_keys, pa.string())), qualify_keys(rows), keys)

    def replace_keys(self, rows: pa.Table) -> pa.Table:
        """Return the rows with the name to print in place of each ``source_key``."""
        return rows.set_column(rows.column_names.index("source_key"), "source_key", self.format_rows(rows))


def list_possible_keys(names: Iterable[str]) -> list[str]:
    """Return every key that a source with one of the user's ``names`` may have, for lookups in an index of keys.

    Both datasets and keys may contain slashes, so these are the names themselves and whatever follows each slash. Narrow
    the rows that are found with :func:`match_source_name`.
    """
    return list(dict.fromkeys(name.split("/", count)[-1] for name in names for count in range(name.count("/") + 1)))


def match_source_name(rows: pa.Table, name: str) -> pa.Array:
    """Return a mask of the rows whose key is ``name`` or, if there are none, whose ``dataset/key`` is.

    A bare key may match the sources of several datasets. A caller that needs one source should then refuse, and offer
    the names from :func:`format_sources`.
    """
    has_key = pc.equal(read_texts(rows, "source_key"), name).fill_null(False)
    return has_key if has_key.true_count else pc.equal(qualify_keys(rows), name).fill_null(False)


def _select_names(rows: pa.Table) -> pa.Table:
    """Return the :data:`NAME_COLUMNS` of ``rows`` as strings."""
    return pa.table({name: read_texts(rows, name) for name in NAME_COLUMNS})


def _to_array(texts: _Texts) -> pa.Array:
    """Return ``texts`` as one contiguous array of strings."""
    return (texts.combine_chunks() if isinstance(texts, pa.ChunkedArray) else texts).cast(pa.string())


def format_video_time(time_s: float) -> str:
    """Format a time in a video as players show it, such as ``1:02.5`` or ``1:00:02.5``."""
    minutes, tenths = divmod(round(time_s * 10), 600)
    hours = f"{minutes // 60}:{minutes % 60:02}" if minutes >= 60 else str(minutes)
    return f"{hours}:{tenths / 10:04.1f}"


def format_source_time(source_key: str, time_s: float) -> str:
    """Format a moment in a source, such as ``talk.mp4 at 1:02.5``. For a photo, only its name is returned."""
    return source_key if is_photo(source_key) else f"{source_key} at {format_video_time(time_s)}"
