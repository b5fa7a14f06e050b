"""The captions of the samples, and what is said in them."""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._review.details import SampleDetailCache
from faceloom.curation._audio.said import TRANSCRIPT_MEASURE
from faceloom.exports._prompts.given_caption import choose_caption
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._side_tables.captions import COLUMNS

_WORDS = f"{TRANSCRIPT_MEASURE}_text"
_SCHEMA = pa.schema([("clip_id", pa.string()), ("caption", pa.large_string()), ("words", pa.large_string())])
_MOST_FETCHED = 10_000


class SampleTexts:
    """Of these ``samples`` of ``table``. Everything raises :class:`UserError` for damage.

    Captions are those that hold without a reviewer's, for an export whose caption is ``default``. They lack the
    ``trigger``, so that it does not get into what reviewers write.
    """

    def __init__(self, table: SampleTable, samples: pa.Table, default: str) -> None:
        self._table = table
        self._ids = samples["clip_id"]
        self.default = default
        self.trigger = table.sources.captions.trigger
        self._columns = ["clip_id", *COLUMNS, *{_WORDS}.intersection(table.schema.names)]
        self._all: pa.Table | None = None
        self._details = SampleDetailCache(
            table.root,
            lambda row: (samples["part"][row].as_py(), samples["clip_id"][row].as_py()),
            lambda part: table.read(self._columns, None, [part]),
        )

    def read_all(self) -> pa.Table:
        """``caption`` and ``words``, or null, for each sample. They stay in memory."""
        if self._all is None:
            tables = [_SCHEMA.empty_table()]
            for rows in self._table.iter_batches(self._columns, None):
                captions = list(map(self._choose_caption, *(rows[name].to_pylist() for name in COLUMNS)))
                words = rows[_WORDS] if _WORDS in self._columns else pa.nulls(len(rows))
                tables.append(pa.table([rows["clip_id"], captions, words], _SCHEMA))
            found = pa.concat_tables(tables)
            self._all = found.drop_columns("clip_id").take(pc.index_in(self._ids, found["clip_id"]))
        return self._all

    def fetch(self, rows: Sequence[int]) -> None:
        """Make :meth:`read` quick for these samples."""
        if len(rows) > _MOST_FETCHED:
            self.read_all()
        elif self._all is None:
            self._details.fetch(rows)

    def read(self, row: int) -> tuple[str, str | None]:
        """The caption and the words of one sample."""
        if self._all is not None:
            return self._all["caption"][row].as_py() or self.default, self._all["words"][row].as_py()
        own = self._details[row]
        return self._choose_caption(own.get("caption"), own.get("caption_from", "")), own.get(_WORDS)

    def _choose_caption(self, text: str | None, source: str) -> str:
        return choose_caption(text, source, self.default) if text else self.default
