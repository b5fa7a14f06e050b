"""Choose and collect the ledger rows that are embedded in the audit page.

The page needs the rows of its examples and of its gallery of kept samples, and the number of rows with each outcome.
"""

from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.audit.page.examples import Example, ExampleCandidates
from faceloom.audit.page.gallery import SampleGallery
from faceloom.audit.what_if import rows_of_manifest
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.redecide import KEPT, OUTCOMES, read_recorded_decisions
from faceloom.shards.contents.batches import locate_rows_in_batch
from faceloom.shards.contents.ledger_table import ROW_COLUMN


class PageRowSampler:
    """Chooses the ledger rows that are embedded in the page, and collects their contents.

    Pass every batch of the ledger to :meth:`survey`, call :meth:`choose`, and then pass every batch to
    :meth:`collect_chosen_rows`.

    Args:
        review: The minimum number of examples. With 0, the page gets none.

    Attributes:
        total: The number of rows that have been surveyed.
        examples: The samples and the rejected footage that are shown with a preview.
        shown: The complete ledger row of each example, by its row number.
        gallery: Chooses the samples for the gallery at the top of the page.
    """

    def __init__(self, config: CurationConfig, review: int) -> None:
        self._config = config
        self._review = review
        self._candidates = ExampleCandidates(config)
        self.total = 0
        self.examples: list[Example] = []
        self.shown: dict[int, dict[str, Any]] = {}
        self.gallery = SampleGallery(np.zeros(0, bool))
        self._dataset_names: set[str] = set()
        self._outcomes: list[npt.NDArray[np.int8]] = []
        self._video_counts = np.zeros(len(OUTCOMES), np.int64)
        self._num_samples = 0
        self._example_rows = np.zeros(0, np.int64)

    @property
    def num_datasets(self) -> int:
        """The number of input datasets among the rows that have been surveyed."""
        return len(self._dataset_names)

    def survey(self, batch: pa.Table) -> None:
        """Record the decision of each row of a batch, in the first pass."""
        decisions = read_recorded_decisions(batch, self._config)
        self._outcomes.append(decisions.outcome)
        if self._review:
            self._candidates.add(batch)
        self._dataset_names.update(batch["dataset"].unique().to_pylist())
        self._video_counts += np.bincount(decisions.outcome[rows_of_manifest(batch)], minlength=len(OUTCOMES))
        self._num_samples += int(np.count_nonzero(decisions.outcome == KEPT))
        self.total += len(batch)

    def choose(self, may_show: npt.NDArray[np.bool_]) -> npt.NDArray[np.int8]:
        """Choose the examples and the gallery's candidates, after the first pass.

        Args:
            may_show: For each row, whether it is a sample that may be shown, ``[N]``.

        Returns:
            The outcome code of every ledger row, ``[N]``.
        """
        if self._review:
            self.examples = self._candidates.choose(self._review, may_show)
        self._example_rows = np.unique(np.array([example.row for example in self.examples], np.int64))
        self.gallery = SampleGallery(may_show)
        return np.concatenate(self._outcomes)

    def collect_chosen_rows(self, batch: pa.Table) -> None:
        """Store the chosen rows that lie in this batch, in the second pass."""
        self.gallery.collect_candidates(batch)
        if len(example_indices := locate_rows_in_batch(batch, self._example_rows)):
            self.shown |= {row[ROW_COLUMN]: row for row in batch.take(example_indices).to_pylist()}

    def as_json(self) -> dict[str, Any]:
        """Return the number of ``samples``, and under ``outcomes`` the number of videos with each outcome."""
        return {"samples": self._num_samples, "outcomes": dict(zip(OUTCOMES, self._video_counts.tolist(), strict=True))}
