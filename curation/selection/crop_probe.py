"""Check the crop of a passing window for overlays that the analysis missed, and move the crop away from them.

The *patch probe* is a linear classifier on DINOv2 patch features, which finds overlays such as logos in cropped frames.
Its detections are added to the face's known overlays, so later windows avoid them too. They are cached in the store.

A detection is *sure* (confident), in which case it can reject a window, or *doubtful*, in which case it can only move
the crop. Both kinds are collected in ``tracked_face.probed_overlays``, which :class:`WindowTrial` reads when it chooses
a crop. If several export sizes are possible, ``tracked_face.crop_size_by_shot`` holds the one that a shot's windows
share.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

import numpy as np

from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.analysis.store.cache import AnalysisStore, NotAnalysed
from faceloom.curation.analysis.store.tables import PATCHES_TABLE
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import render_window
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.overlays.patches import PatchProbe
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.candidates import Candidate, build_candidate
from faceloom.curation.selection.framing import choose_shot_crop_size
from faceloom.curation.selection.measures import UnmeasuredSpan
from faceloom.curation.selection.trial import WindowTrial
from faceloom.video.frame_reader import FrameReader

_MAX_CROP_MOVES = 3
"""How many times the crop of one window may be moved."""


@dataclass
class CropProber:
    """Checks the crops of one tracked face for overlays.

    Attributes:
        probe: The classifier. It may be None if the store has no footage; missing results are then guessed.
        unmeasured_spans: Collects the time spans whose result was guessed.
    """

    tracked_face: TrackedFace
    reader: FrameReader
    store: AnalysisStore
    probe: PatchProbe | None
    config: CurationConfig
    unmeasured_spans: list[UnmeasuredSpan] = field(default_factory=list)
    _settled: set[Span] = field(default_factory=set)
    """The shots whose crop size may no longer change, because a window has already passed in that size."""

    def reframe(self, window: Candidate) -> Candidate:
        """Return ``window`` itself if no overlay is found in its crop, and otherwise a newly framed window.

        A new window lacks the results of the measures, and may fail a rule such as ``overlay``. The detections are
        recorded in ``tracked_face``. A confident one also causes the shot's common crop size to be chosen again, from this
        window's frames, unless a window has already passed in that size.
        """
        tracked_face = self.tracked_face
        config = self.config
        span = (window.start, window.stop)
        shot = next(
            shot_span
            for shot_span in tracked_face.shots(config.character.max_gap)
            if shot_span[0] <= window.start < shot_span[1]
        )
        for num_moves in range(_MAX_CROP_MOVES + 1):
            # The result is a pair of lists, the sure and the doubtful detections.
            if not any(overlays := self._find_overlays(window)):
                break
            tracked_face.probed_overlays.sure.extend(overlays.sure)
            tracked_face.probed_overlays.doubtful.extend(overlays.doubtful)
            if overlays.sure and shot in tracked_face.crop_size_by_shot and shot not in self._settled:
                tracked_face.crop_size_by_shot[shot] = choose_shot_crop_size(tracked_face, span, config)

            # Keep the crop in the last round, because a new one would pass without being checked.
            fixed_crop = window.crop if num_moves == _MAX_CROP_MOVES else None
            previous = window
            window = build_candidate(tracked_face, WindowTrial(tracked_face, shot, span, config, fixed_crop), config)
            if first_failure(window.statistics, config):
                return window
            if window.crop == previous.crop:
                break
        self._settled.add(shot)
        return window

    def _find_overlays(self, window: Candidate) -> ShotOverlays:
        """Return the overlays that the probe finds in the window's crop, from the store if possible.

        If the result is neither stored nor computable, guess that it consists of the video's stored confident
        detections that have not been added yet.
        """
        sampling = self.tracked_face.sampling
        frames = slice(window.start, window.stop)
        crop = window.crop
        times_s = sampling.times_s[frames]
        indices = sampling.indices[frames]

        # If the window has known overlays, the probe starts near its two ends instead of its middle. Once it has had a
        # sure detection for this face, it is stricter about the border around an inset image, whose remains are less
        # obvious.
        options = {"is_edited": bool(window.overlays), "is_strict": bool(self.tracked_face.probed_overlays.sure)}

        # Remove the crop's black padding, which the probe could mistake for the border around an inset image.
        # ``region`` is the ``(x, y, w, h)`` of the source that the crop really shows.
        crop_without_bars = replace(crop, x=crop.region[0], w=crop.region[2])

        def render_frames(positions: np.ndarray) -> Iterable[np.ndarray]:
            return (
                render_window(frame, crop_without_bars)
                for frame in self.reader.frames(indices[positions], keep=indices)
            )

        def run_probe() -> ShotOverlays:
            assert self.probe is not None
            return self.probe.find(render_frames, times_s, crop.region, **options)

        try:
            return self.store.get(
                PATCHES_TABLE, [times_s, crop, options, self.config.weights.hash_refits("patches")], run_probe
            )
        except NotAnalysed:
            self.unmeasured_spans.append(
                UnmeasuredSpan(PATCHES_TABLE.name, float(times_s[0]), float(times_s[-1]) + 1 / sampling.fps)
            )
            stored_boxes = {
                box: None for result in self.store.list_earlier_results(PATCHES_TABLE) for box in result.sure
            }
            return ShotOverlays([box for box in stored_boxes if box not in self.tracked_face.probed_overlays.sure], [])
