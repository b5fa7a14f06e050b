"""Score and rank the samples of a review by their similarity to a search phrase or to a given sample.

The scores come from the image embeddings that ``faceloom add ... search`` has stored for the samples.
"""

from functools import cached_property, lru_cache
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.reading.search import SCORE_COLUMN, get_query_vector, score_samples
from faceloom.review.samples import ReviewSamples
from faceloom.shards.decisions.places import RowIndices

_MAX_CACHED_SEARCHES = 4


class SearchRanker:
    """Scores the samples of a review for a search, and orders them by their scores.

    Attributes:
        score: :meth:`_compute_scores` with a cache of the most recent searches.
    """

    def __init__(self, dataset: Path, samples: ReviewSamples) -> None:
        self._dataset = dataset
        self._samples = samples
        self.score = lru_cache(_MAX_CACHED_SEARCHES)(self._compute_scores)

    def _compute_scores(self, phrase: str, example_clip_id: str) -> pa.Array:
        """Return each sample's similarity to a phrase or to a given sample, or null if it has no embedding. Higher
        is better.

        Exactly one of the two arguments must be non-empty.

        Raises:
            UserError: If the dataset cannot be searched, or the arguments are invalid.
        """
        scores = score_samples(self._dataset, get_query_vector(self._dataset, phrase or None, example_clip_id or None))
        if scores["clip_id"].equals(self._samples.spans["clip_id"]):
            return scores[SCORE_COLUMN].combine_chunks()
        return self._samples.align_columns(scores.select(["clip_id", SCORE_COLUMN]))[0]

    def rank(self, scores: pa.Array, is_shown: Flags, *, by_source: bool, reverse: bool) -> RowIndices:
        """Return the row numbers where ``is_shown`` is true, with the best score first and the samples without a score last.

        Args:
            by_source: Keep the samples of each source together, ordering the sources by their first sample in the
                ranking. A sample without a score then comes last within its source.
            reverse: Put the worst score first.
        """
        rows = np.flatnonzero(is_shown)
        shown_scores = scores.to_numpy(zero_copy_only=False)[rows]
        rows = rows[np.argsort(shown_scores if reverse else -shown_scores, kind="stable")]
        if not by_source:
            return np.asarray(rows)
        # Dictionary encoding numbers the sources in the order of their first appearance, and the sort is stable.
        grouped_rows: RowIndices = rows[
            np.asarray(pc.sort_indices(pa.array(self._sources[rows]).dictionary_encode().indices))
        ]
        return grouped_rows

    def find_groups(self, rows: RowIndices, positions: range) -> list[tuple[int, int]]:
        """Return, for each of these positions in ``rows``, the ``(start, stop)`` of the surrounding run of samples from
        one source.
        """
        # Find where the source changes. No source has the number -1, so the padding makes both ends count as changes.
        edges = np.flatnonzero(np.diff(self._sources[rows], prepend=-1, append=-1))
        return [(int(edges[index - 1]), int(edges[index])) for index in edges.searchsorted(positions, "right")]

    @cached_property
    def _sources(self) -> RowIndices:
        """An integer for each sample that identifies its source video, ``[N]``."""
        names = pc.binary_join_element_wise(self._samples.spans["dataset"], self._samples.spans["source_key"], "\0")
        return np.asarray(names.combine_chunks().dictionary_encode().indices, np.intp)
