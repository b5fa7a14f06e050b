"""The table of the samples that the review page shows.

The other parts of the review identify a sample by its row number in this table. It may have fewer rows than the dataset
stores: a sample is omitted if it was *replaced* (its footage was processed again) or taken down.
"""

from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.builder.overview.near_misses import LimitProximity
from faceloom.builder.overview.ranking import PROXIMITY_COLUMNS
from faceloom.builder.overview.tables import ReviewOverview
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.record_types import RowDict
from faceloom.review.texts import SampleTexts
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.decisions.replaced import list_retrimmed_ids


class ReviewSamples:
    """The samples that curation kept and that were neither replaced nor taken down, with their order and their texts.

    Creating it raises :class:`UserError` if the dataset is damaged.

    Args:
        overview: Reads the tables about all samples, from a cache if the dataset is large.
        default_caption: The export's caption for samples that have none.

    Attributes:
        spans: The id and the place in the footage of each sample, in ``SAMPLE_SPANS_SCHEMA``.
        order: The row numbers of the samples, starting with the one that is closest to a filter's threshold.
        limit_proximity: For each sample, the filter whose threshold it comes closest to.
        texts: The captions and transcripts of the samples.
        config: The settings with which the dataset was curated.
        replaced: The dataset's record of the rows that were replaced when their footage was processed again.
    """

    def __init__(self, overview: ReviewOverview, default_caption: str) -> None:
        self.overview = overview
        table = overview.table
        self.config = recorded_config(table.record.config)
        self.replaced = table.sources.replaced

        # The ranking has one row for each sample to show. Its column ``row`` is that sample's index among the stored
        # ones.
        stored_samples = overview.read_samples()
        ranking = overview.read_ranking(lambda: stored_samples)
        self._stored_indices = ranking["row"]
        self.order = np.asarray(ranking["order"], np.intp)
        self.spans = self.select(stored_samples)
        self.limit_proximity = LimitProximity(self.config, *(np.asarray(ranking[name]) for name in PROXIMITY_COLUMNS))
        self.texts = SampleTexts(table, self.spans, default_caption)

        # In a large dataset, texts are read only when they are needed.
        if not overview.is_large:
            self.texts.read_all()

    def select(self, stored_rows: pa.Table) -> pa.Table:
        """Reduce a table that has one row per stored sample to the rows that correspond to :attr:`spans`."""
        return (
            stored_rows
            if len(stored_rows) == len(self._stored_indices)
            else stored_rows.take(self._stored_indices).combine_chunks()
        )

    def find_row(self, clip_id: str) -> int:
        """Return the row number of the sample with this id. Raise :class:`UserError` if there is no such sample."""
        row: int = pc.index(self.spans["clip_id"], clip_id).as_py()
        if row < 0:
            raise UserError("this sample is no longer in the dataset; reload the page")
        return row

    def find_recut(self, clip_id: str) -> list[RowDict]:
        """Return the rows that a sample had, if it was replaced only to apply a trim, and its video is unchanged since."""
        if pc.index(self.replaced.retrimmed_ids, clip_id).as_py() < 0:  # This spares most lookups the reading of files.
            return []
        return list(self._recut_spans.filter(pc.field("clip_id") == clip_id).to_pylist())

    @cached_property
    def _recut_spans(self) -> pa.Table:
        """The samples that were replaced only to apply a trim, without those whose video has been overwritten."""
        spans = read_sample_spans(self.overview.table.root, sorted(self.replaced.retrimmed_blocks))
        retrimmed_ids = pa.array(list_retrimmed_ids(self.replaced.read_samples()), pa.string())
        return spans.filter(pc.is_in(spans["clip_id"], retrimmed_ids))

    def align_columns(self, rows: pa.Table) -> list[pa.Array]:
        """Reorder the columns of a table so that they have one value per row of :attr:`spans`.

        Args:
            rows: A table whose first column is ``clip_id``.

        Returns:
            The other columns, with null for the samples that the table lacks.
        """
        indices = pc.index_in(self.spans["clip_id"], rows["clip_id"]).combine_chunks()
        return [column.combine_chunks().take(indices) for column in rows.columns[1:]]
