"""Read the captions and transcripts of the samples in a review, either all at once or for the samples on screen."""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.audio.transcript import TRANSCRIPT_MEASURE
from faceloom.exports.prompts.given_caption import choose_caption
from faceloom.review.details import SampleDetailCache
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.side_tables.captions import COLUMNS

_TRANSCRIPT_COLUMN = f"{TRANSCRIPT_MEASURE}_text"
_SCHEMA = pa.schema([("clip_id", pa.string()), ("caption", pa.large_string()), ("words", pa.large_string())])
_MAX_FETCHED_ROWS = 10_000
"""If more samples than this are fetched at once, the texts of all samples are read instead."""


class SampleTexts:
    """The captions and transcripts of samples, by row number. Its methods raise :class:`UserError` if a file is damaged.

    The captions are those that apply without a reviewer's edits. They lack the trigger word, so that it does not end up
    in what reviewers write.

    Args:
        table: The dataset from which the texts are read.
        samples: The ``clip_id`` and ``part`` of each sample. It defines the row numbers.

    Attributes:
        default: The export's caption, which is used for a sample that has none, and may replace a placeholder.
        trigger: The dataset's trigger word, which is added to captions to make prompts, or None.
    """

    def __init__(self, table: SampleTable, samples: pa.Table, default: str) -> None:
        self._table = table
        self._clip_ids = samples["clip_id"]
        self.default = default
        self.trigger = table.sources.captions.trigger

        # ``COLUMNS`` are the caption and its origin. The column of transcripts exists only if speech was transcribed.
        self._columns = ["clip_id", *COLUMNS, *{_TRANSCRIPT_COLUMN}.intersection(table.schema.names)]
        self._all_texts: pa.Table | None = None

        # Texts are read by block. Here and in ``read_all``, the scope None reads every row, including the samples that
        # training leaves out.
        self._details = SampleDetailCache(
            table.root,
            lambda row: (samples["part"][row].as_py(), samples["clip_id"][row].as_py()),
            lambda block: table.read(self._columns, None, [block]),
        )

    def read_all(self) -> pa.Table:
        """Return a table with the ``caption`` and the transcript (``words``, or null) of each sample. It stays in memory."""
        if self._all_texts is None:
            tables = [_SCHEMA.empty_table()]
            for rows in self._table.iter_batches(self._columns, None):
                captions = list(map(self._choose_caption, *(rows[name].to_pylist() for name in COLUMNS), strict=False))
                words = rows[_TRANSCRIPT_COLUMN] if _TRANSCRIPT_COLUMN in self._columns else pa.nulls(len(rows))
                tables.append(pa.table([rows["clip_id"], captions, words], _SCHEMA))
            texts = pa.concat_tables(tables)
            self._all_texts = texts.drop_columns("clip_id").take(pc.index_in(self._clip_ids, texts["clip_id"]))
        return self._all_texts

    def fetch(self, rows: Sequence[int]) -> None:
        """Load the texts of these samples together, so that :meth:`read` is fast for them."""
        if len(rows) > _MAX_FETCHED_ROWS:
            self.read_all()
        elif self._all_texts is None:
            self._details.fetch(rows)

    def read(self, row: int) -> tuple[str, str | None]:
        """Return the caption of one sample, and its transcript or None."""
        if self._all_texts is not None:
            return self._all_texts["caption"][row].as_py() or self.default, self._all_texts["words"][row].as_py()
        details = self._details[row]
        return self._choose_caption(details.get("caption"), details.get("caption_from", "")), details.get(
            _TRANSCRIPT_COLUMN
        )

    def _choose_caption(self, text: str | None, source: str) -> str:
        """Return the caption to show for a stored one: its cleaned text, or :attr:`default` if it is missing or is to
        be replaced.

        Args:
            source: Where the stored caption came from (``caption_from``), which shows whether it is only a placeholder.
        """
        return choose_caption(text, source, self.default) if text else self.default
