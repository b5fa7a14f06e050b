"""The table of the samples in an export's shards, which backs ``samples()`` and ``where=``.

The export's folder ``contents/`` lists its clips, in one Parquet file per *volume* (group of clips). If the export lies
inside a build, the columns of the build's dataset are available too.
"""

import json
from collections.abc import Iterator, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.curation.audio.clip_speech import SPEECH_KEYS
from faceloom.errors import UserError
from faceloom.reading.listeners import PAIRING_KEYS, SPEAKER_CLIP_COLUMN, find_speaker_clips
from faceloom.reading.packages import explain_missing_package
from faceloom.shards.contents.columns import look_up_rows
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.format.build_folder import DATASET_FOLDER
from faceloom.shards.format.clip_shards import SHARDS_NAME, VALIDATION_FOLDER, ClipShape, ClipShard, ClipShardList
from faceloom.shards.format.dataset_path import is_build, lacks_file
from faceloom.shards.index import read_field, read_index
from faceloom.shards.query.vocabulary import Vocabulary, list_people, read_vocabulary
from faceloom.shards.side_tables import people
from faceloom.shards.side_tables.measures import list_sql_words, mentions_columns
from faceloom.storage.threads import map_ahead
from faceloom.storage.whole_files import read_bytes

_SHAPE_COLUMNS = ("frames", "height", "width")
_SORT_COLUMNS = (*_SHAPE_COLUMNS, "shard", "clip_id")
"""The columns by which samples are sorted."""
_CONTENTS_SCHEMA = pa.schema(
    (name, pa.int64() if name in _SHAPE_COLUMNS else pa.string())
    for name in ("clip_id", "prompt", "person", "person_name", *_SHAPE_COLUMNS, "shard")
)
"""The columns that are read from ``contents/``."""


class ExportTable:
    """The metadata of an export's samples, one row per sample.

    By default, it has the columns of ``contents/``. The keys of ``meta.json`` and the columns of the enclosing build's
    dataset are joined if a query names them. Methods raise :class:`UserError` for an invalid query or an unreadable
    table, and :class:`DamageError` for a damaged shard.

    Args:
        vocabulary: That of all members, if the export is in a mix.
        excluded_ids: The clips that the other members of that mix exclude.
    """

    def __init__(
        self,
        root: Path,
        shard_list: ClipShardList,
        vocabulary: Vocabulary | None = None,
        excluded_ids: pa.ChunkedArray | None = None,
    ) -> None:
        self._excluded_ids = excluded_ids
        self._vocabulary = vocabulary
        self._root = root
        self._shards = {Path(shard.file).stem: shard for shard in shard_list.shards}

    @cached_property
    def meta_keys(self) -> list[str]:
        """The keys of the first sample's ``meta.json``, which stand for those of all samples, and those on speech."""
        first_meta = next((meta for shard in self._shards.values() for meta in self._read_metas(shard)), None)
        return [] if first_meta is None else list(dict.fromkeys([*first_meta, *SPEECH_KEYS, *PAIRING_KEYS]))

    def read(self, columns: Sequence[str] | None, where: str | None) -> pa.Table:
        """Return the samples that satisfy the SQL condition ``where``, sorted by shape, shard and clip id."""
        columns = list(dict.fromkeys(_CONTENTS_SCHEMA.names if columns is None else columns))
        dataset = self._open_dataset()
        export_columns = dict.fromkeys(
            [*_CONTENTS_SCHEMA.names, *self.meta_keys, *[SPEAKER_CLIP_COLUMN] * bool(self._shards)]
        )
        known_columns = export_columns | dict.fromkeys(dataset.schema.names if dataset else ())
        if dataset:
            dataset.require_complete_measures({*columns, *list_sql_words(where or "")} - known_columns.keys())
        hint = (
            f"{self._root} has the columns {', '.join(export_columns)}, and also the dataset's columns if it is "
            "inside its build folder"
        )
        if unknown_columns := [name for name in columns if name not in known_columns]:
            raise UserError(f"there is no column {unknown_columns[0]!r}; {hint}")

        # Read only the columns that are requested, sorted by, or mentioned in the condition. A test of people needs both
        # their ids and their names.
        person_columns = people.COLUMNS if mentions_columns(where or "", people.COLUMNS) else ()
        needed_columns = [
            name
            for name in known_columns
            if name in (*columns, *_SORT_COLUMNS, *person_columns) or mentions_columns(where or "", [name])
        ]
        if SPEAKER_CLIP_COLUMN in needed_columns:
            needed_columns = list(dict.fromkeys([*needed_columns, *PAIRING_KEYS]))
        rows = self._read_contents([name for name in needed_columns if name in _CONTENTS_SCHEMA.names])
        if self._excluded_ids is not None:  # This comes before the pairs, so that none names an excluded clip.
            rows = rows.filter(pc.invert(pc.is_in(rows["clip_id"], self._excluded_ids)))
        if meta_columns := [
            name for name in needed_columns if name in self.meta_keys and name not in rows.column_names
        ]:
            tables = map_ahead(partial(self._read_meta_columns, ["clip_id", *meta_columns]), self._shards.values())
            rows = _join_by_clip_id(rows, pa.concat_tables(tables, promote_options="permissive"))
        if SPEAKER_CLIP_COLUMN in needed_columns:
            rows = rows.append_column(SPEAKER_CLIP_COLUMN, find_speaker_clips(rows))

        # The scope "stored" covers all samples in the dataset's tars, so a clip finds its row even if a reviewer has
        # dropped it since the export was made.
        if dataset and (dataset_columns := [name for name in needed_columns if name not in rows.column_names]):
            rows = _join_by_clip_id(rows, dataset.read(["clip_id", *dataset_columns], "stored"))

        if where is not None:
            with explain_missing_package("where="):
                from faceloom.shards.query.where import filter_rows

            vocabulary = self._vocabulary or self.read_vocabulary(where)
            root = dataset.root if dataset else self._root
            vocabulary.refuse_unjoined_tables(root, known_columns, is_dataset=dataset is not None)
            rows = filter_rows(rows, where, vocabulary, hint)
        return rows.sort_by([(name, "ascending") for name in _SORT_COLUMNS]).select(columns)

    def iter_shard_runs(self, where: str | None) -> Iterator[tuple[ClipShape, str, str, int, str]]:
        """Group the samples that satisfy a SQL condition by shape and tar, and yield each group's ``ShardRun`` fields.

        Yields:
            The shape, the tar's file name, its SHA-256, the number of samples, and their space-separated clip ids.
        """
        # Group by all sort columns but the last, `clip_id`. With one thread, the ids within each group stay sorted.
        groups = (
            self.read(_SORT_COLUMNS, where)
            .group_by(_SORT_COLUMNS[:-1], use_threads=False)
            .aggregate([("clip_id", "list")])
        )
        joined_ids = pc.binary_join(groups["clip_id_list"], " ").to_pylist()
        for row, ids in zip(groups.select(_SORT_COLUMNS[:-1]).to_pylist(), joined_ids, strict=True):
            shard = self._shards[row["shard"]]
            yield (row["frames"], row["height"], row["width"]), shard.file, shard.sha256, ids.count(" ") + 1, ids

    def read_vocabulary(self, where: str) -> Vocabulary:
        """Return what a condition may name: the people in the export, and all that its build's dataset knows."""
        parts = [read_vocabulary(dataset, where)] if (dataset := self._open_dataset()) else []
        if mentions_columns(where, people.COLUMNS):
            parts.append(Vocabulary(list_people(*self._read_contents([*people.COLUMNS]).columns)))
        return Vocabulary.join(parts)

    def _open_dataset(self) -> SampleTable | None:
        """Open the dataset of the build in which the export lies, if any."""
        is_held_out_set = self._root.name == VALIDATION_FOLDER and not lacks_file(self._root.parent, SHARDS_NAME)
        build = self._root.parent.parent if is_held_out_set else self._root.parent
        return SampleTable(build / DATASET_FOLDER) if is_build(build) else None

    def _read_contents(self, columns: list[str]) -> pa.Table:
        """Read columns of the exported clips from ``contents/``, and check their number against the shards."""

        # A listed clip is in its tar only if its `state` is "exported".
        def read_volume(number: str) -> pa.Table:
            data = read_bytes(self._root / f"contents/volume-{number}.parquet")
            rows = pq.ParquetFile(pa.BufferReader(data), page_checksum_verification=True).read([*columns, "state"])
            return rows.filter(pc.equal(rows["state"], "exported")).select(columns)

        remedy = "copy it with the shards, or run the export command again"

        # The name of a shard has the form KIND-VOLUME-NUMBER, so its second word is the number of its volume.
        try:
            volumes = list(map_ahead(read_volume, {name.split("-")[1] for name in self._shards}))
        except (OSError, pa.ArrowException) as error:
            raise UserError(f"cannot read {self._root / 'contents'} ({error}); {remedy}") from None
        if sum(map(len, volumes)) != sum(shard.samples for shard in self._shards.values()):
            raise UserError(f"{self._root / 'contents'} does not list the same clips as the shards; {remedy}")
        return pa.concat_tables([_CONTENTS_SCHEMA.empty_table().select(columns), *volumes])

    def _read_meta_columns(self, keys: list[str], shard: ClipShard) -> pa.Table:
        """Return a table with the given ``meta.json`` keys for each sample of a shard. A missing key becomes null."""
        return pa.Table.from_pylist([{key: meta.get(key) for key in keys} for meta in self._read_metas(shard)])

    def _read_metas(self, shard: ClipShard) -> Iterator[dict[str, Any]]:
        """Return an iterator over the parsed ``meta.json`` of each sample in a shard."""
        entries = (entry for entry in read_index(self._root / shard.index_file).entries if entry.field == "meta.json")
        return (json.loads(read_field(self._root / shard.file, entry)) for entry in entries)


def _join_by_clip_id(rows: pa.Table, extra_columns: pa.Table) -> pa.Table:
    """Left-join a table whose first column is ``clip_id`` to ``rows``."""
    matches = look_up_rows(rows["clip_id"], extra_columns)
    return pa.table([*rows.columns, *matches.columns[1:]], [*rows.column_names, *matches.column_names[1:]])
