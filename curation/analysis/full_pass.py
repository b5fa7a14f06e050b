"""Provide the analysis results that need every source frame, all of which come from one pass over a segment of a video.

The *changes* say how much each cell of a coarse grid differs between consecutive source frames. The *steps* hold the
optical flow at those pairs of frames that may be edits.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property

import numpy as np

from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable
from faceloom.curation.analysis.store.keys import get_sampling_key
from faceloom.curation.analysis.store.tables import CHANGES_TABLE, EMBLEMS_TABLE, STEPS
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.frames.changes import ChangeFinder, FrameChanges
from faceloom.curation.overlays.emblems import EmblemFinder
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.shots.rechecks import EditVerifier
from faceloom.curation.shots.steps import FrameStepFinder, FrameStepMaps
from faceloom.landmarks.landmarker import Region
from faceloom.video.shared_reader import SharedReader


class FullPass:
    """Reads the results of the pass over all frames of one segment from the store, or else runs that pass once.

    Args:
        reader: Decodes the segment's frames.
        clock: Records the time of the pass, as the step ``shots``.
    """

    def __init__(
        self,
        segment: SourceSegment,
        reader: SharedReader,
        store: AnalysisStore,
        config: CurationConfig,
        clock: StepClock,
    ) -> None:
        self._segment = segment
        self._reader = reader
        self._store = store
        self._config = config
        self._clock = clock
        self._size = segment.probed.width, segment.probed.height
        self._change_finder = ChangeFinder(self._size)
        self._emblem_finder = EmblemFinder(self._size)
        self._step_finder = FrameStepFinder(self._change_finder) if config.edits.find else None

    @cached_property
    def changes(self) -> FrameChanges | None:
        """The frame-to-frame changes of every source frame of the segment, or None if no setting needs them."""
        return self._get_result(CHANGES_TABLE, self._change_finder.changes) if self.is_needed else None

    @cached_property
    def steps(self) -> FrameStepMaps | None:
        """The optical flow at each suspected edit, or None unless ``edits.find`` is on."""
        return None if self._step_finder is None else self._get_result(STEPS, self._step_finder.steps)

    @cached_property
    def emblems(self) -> ShotOverlays:
        """The logos in the corners of the image, found across the whole segment."""
        return self._get_result(EMBLEMS_TABLE, self._emblem_finder.find_emblems)

    def find_false_cuts(self, cuts: Sequence[int], sampling: Sampling, panel: Region | None = None) -> set[int]:
        """Return the cuts, as frames of ``sampling``, that optical flow does not confirm.

        The result is empty unless ``edits.find`` is on.
        """
        if not cuts or self.steps is None or self.changes is None:
            return set()

        verifier = EditVerifier(self.changes, self.steps, panel or (0, 0, *self._size), self._config.weights)
        with self._clock.step("shots"):
            return {cut for cut in cuts if not verifier.confirms_cut(sampling.times_s[cut - 1], sampling.times_s[cut])}

    @property
    def is_needed(self) -> bool:
        """Whether a setting needs the changes of every source frame, and not just the sampled frames."""
        config = self._config

        # These are the limits on passers-by, on repeated frames and on freezes. Each is None if its check is off.
        limits = config.character.max_passer_share, config.quality.repeat_fps, config.quality.max_held_s
        return config.edits.find or config.edits.replays or config.overlays.find or set(limits) != {None}

    def iter_frames(self) -> Iterator[np.ndarray]:
        """Iterate over the sampled frames, while feeding every source frame to the change, step and logo finders."""

        def watch(time_s: float, grey: np.ndarray) -> None:
            self._change_finder.add(time_s, grey)
            if self._step_finder is not None:
                self._step_finder.add(grey, is_key=self._reader.watches_key)
            self._emblem_finder.add(time_s, grey)

        return self._reader.iter_watched_frames(self._segment.sampling.indices, self._change_finder.shape, watch)

    def _get_result[T](self, table: AnalysisTable[T], get_result: Callable[[], T]) -> T:
        """Return a result that depends on every source frame, from the store or else from ``get_result``.

        Before that is called, the whole segment is decoded, unless the shot detection has already done so.
        """

        def find() -> T:
            if not len(self._change_finder):  # Otherwise, the shot detection has already fed the finders.
                deque(self.iter_frames(), maxlen=0)
            return get_result()

        with self._clock.step("shots"):
            return self._store.get(table, get_sampling_key(self._segment, self._segment.sampling), find)
