"""The last check of a crop: what the patch probe finds in it joins the lane's overlays, and the window is framed again."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

import numpy as np

from faceloom.curation._analyse.store import AnalysisStore, NotAnalysed
from faceloom.curation._analyse.tables import PATCHES_TABLE
from faceloom.curation._overlays.overlays import ShotOverlays
from faceloom.curation._overlays.patches import PatchProbe
from faceloom.curation._select.candidates import Candidate, FollowedClip, Span, _build_candidate
from faceloom.curation._select.framing import _choose_shot_crop_size
from faceloom.curation._select.measures import UnmeasuredSpan
from faceloom.curation._select.trial import WindowTrial
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import render_window
from faceloom.curation.footage.video import FrameReader
from faceloom.curation.rules.table import first_failure

_MOST_MOVES = 3


@dataclass
class CropProber:
    """Checks windows of ``clip``. Without a ``probe``, it guesses what the ``store`` lacks, and notes that in ``unseen``."""

    clip: FollowedClip
    reader: FrameReader
    store: AnalysisStore
    probe: PatchProbe | None
    config: CurationConfig
    unseen: list[UnmeasuredSpan] = field(default_factory=list)
    _settled: set[Span] = field(default_factory=set)
    """The shots that keep their shape, because a window has passed in it."""

    def reframe(self, window: Candidate) -> Candidate:
        """``window`` itself if its crop is clean. Else a new one, not yet measured, which may break the rule ``overlay``."""
        clip = self.clip
        config = self.config
        span = (window.start, window.stop)
        shot = next(each for each in clip.shots(config.character.max_gap) if each[0] <= window.start < each[1])
        for moves in range(_MOST_MOVES + 1):
            if not any(found := self._find(window)):
                break
            clip._probed_overlays.sure.extend(found.sure)
            clip._probed_overlays.doubtful.extend(found.doubtful)
            if found.sure and shot in clip._crop_size_by_shot and shot not in self._settled:
                clip._crop_size_by_shot[shot] = _choose_shot_crop_size(clip, span, config)
            kept = window.crop if moves == _MOST_MOVES else None  # no crop passes unchecked
            before = window
            window = _build_candidate(clip, WindowTrial(clip, shot, span, config, kept), config)
            if first_failure(window.statistics, config):
                return window
            if window.crop == before.crop:
                break
        self._settled.add(shot)
        return window

    def _find(self, window: Candidate) -> ShotOverlays:
        sampling = self.clip.sampling
        part = slice(window.start, window.stop)
        crop = window.crop
        times_s = sampling.times_s[part]
        indices = sampling.indices[part]
        how = {"is_edited": bool(window._overlays), "is_strict": bool(self.clip._probed_overlays.sure)}
        bare = replace(crop, x=crop._region[0], w=crop._region[2])  # our own bars are no surround

        def show(at: np.ndarray) -> Iterable[np.ndarray]:
            return (render_window(frame, bare) for frame in self.reader.frames(indices[at], keep=indices))

        def find() -> ShotOverlays:
            assert self.probe is not None
            return self.probe.find(show, times_s, crop._region, **how)

        try:
            return self.store.get(PATCHES_TABLE, [times_s, crop, how, self.config.weights.hash_refits("patches")], find)
        except NotAnalysed:
            self.unseen.append(
                UnmeasuredSpan(PATCHES_TABLE.name, float(times_s[0]), float(times_s[-1]) + 1 / sampling.fps)
            )
            stored = {box: None for each in self.store.list_earlier_results(PATCHES_TABLE) for box in each.sure}
            return ShotOverlays([box for box in stored if box not in self.clip._probed_overlays.sure], [])
