"""How well each sample fits a phrase or an example, and the order that follows."""

from functools import cached_property, lru_cache
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.flags import Flags
from faceloom._opening.searching import SCORE_COLUMN, get_query_vector, score_samples
from faceloom._review.clips import ReviewClips
from faceloom.shards._decisions.places import RowIndices

_REMEMBERED = 4


class SearchRanker:
    """For the ``clips`` of ``dataset``."""

    def __init__(self, dataset: Path, clips: ReviewClips) -> None:
        self._dataset = dataset
        self._clips = clips
        self.score = lru_cache(_REMEMBERED)(self._score)

    def _score(self, phrase: str, like: str) -> pa.Array:
        """A float for each sample, or null if it has no vector. Raises :class:`UserError`."""
        scores = score_samples(self._dataset, get_query_vector(self._dataset, phrase or None, like or None))
        if scores["clip_id"].equals(self._clips.samples["clip_id"]):
            return scores[SCORE_COLUMN].combine_chunks()
        return self._clips.align_columns(scores.select(["clip_id", SCORE_COLUMN]))[0]

    def rank(self, scores: pa.Array, shown: Flags, *, by_source: bool, reverse: bool) -> RowIndices:
        """The rows that are ``shown``, best first, and those without a score last. A source goes where its first is."""
        rows = np.flatnonzero(shown)
        keys = scores.to_numpy(zero_copy_only=False)[rows]
        rows = rows[np.argsort(keys if reverse else -keys, kind="stable")]
        if not by_source:
            return rows
        # A dictionary numbers its values as they first appear.
        ranked: RowIndices = rows[
            np.asarray(pc.sort_indices(pa.array(self._sources[rows]).dictionary_encode().indices))
        ]
        return ranked

    def find_groups(self, rows: RowIndices, positions: range) -> list[tuple[int, int]]:
        """For each of these ``positions`` in ``rows``, where the clips of its source start and stop."""
        edges = np.flatnonzero(np.diff(self._sources[rows], prepend=-1, append=-1))
        return [(int(edges[at - 1]), int(edges[at])) for at in edges.searchsorted(positions, "right")]

    @cached_property
    def _sources(self) -> RowIndices:
        """A number for the source of each sample."""
        names = pc.binary_join_element_wise(self._clips.samples["dataset"], self._clips.samples["source_key"], "\0")
        return np.asarray(names.combine_chunks().dictionary_encode().indices, np.intp)
