"""The kept samples of a dataset, with what the page shows of each. Row numbers are the same in all that is built on them."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._review.texts import SampleTexts
from faceloom.building._overview.doubt import LimitProximity
from faceloom.building._overview.ranking import PROXIMITY_COLUMNS
from faceloom.building._overview.run import ReviewOverview
from faceloom.curation.config import recorded_config
from faceloom.errors import UserError


class ReviewClips:
    """``samples`` has the columns ``SAMPLES``, and ``order`` their rows by doubt. ``default`` is the export's caption.

    Raises :class:`UserError` if the dataset is damaged.
    """

    def __init__(self, overview: ReviewOverview, default: str) -> None:
        self.overview = overview
        table = overview.table
        self.config = recorded_config(table.record.config)
        self.replaced = table.sources.replaced
        stored = overview.read_samples()
        ranking = overview.read_ranking(lambda: stored)
        self._rows = ranking["row"]
        self.order = np.asarray(ranking["order"], np.intp)
        self.samples = self.select(stored)
        self.doubts = LimitProximity(self.config, *(np.asarray(ranking[name]) for name in PROXIMITY_COLUMNS))
        self.texts = SampleTexts(table, self.samples, default)
        if not overview.is_large:
            self.texts.read_all()

    def select(self, stored: pa.Table) -> pa.Table:
        """Of a table with a row for each stored sample, those of :attr:`samples`."""
        return stored if len(stored) == len(self._rows) else stored.take(self._rows).combine_chunks()

    def find_row(self, clip_id: str) -> int:
        """Raises :class:`UserError` if there is no such sample."""
        row: int = pc.index(self.samples["clip_id"], clip_id).as_py()
        if row < 0:
            raise UserError("this clip is no longer in the dataset; reload the page")
        return row

    def align_columns(self, rows: pa.Table) -> list[pa.Array]:
        """For each column of ``rows`` after ``clip_id``, the value of each sample; null if it has none."""
        at = pc.index_in(self.samples["clip_id"], rows["clip_id"]).combine_chunks()
        return [column.combine_chunks().take(at) for column in rows.columns[1:]]
