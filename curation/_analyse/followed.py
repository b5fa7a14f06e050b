"""One followed face with all that is known around it: what the analysis hands to the selection."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from faceloom.curation._analyse.census import Census
from faceloom.curation._analyse.per_frame import PerFrameValues, Span
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._analyse.track import Track
from faceloom.curation._frames.changes import FrameChanges
from faceloom.curation._frames.regions import to_frame_coordinates
from faceloom.curation._frames.spans import runs_of, stretches
from faceloom.curation._frames.timed_boxes import TimedBox
from faceloom.curation._overlays.overlays import ShotOverlays
from faceloom.curation._quality.grading import looks_ungraded
from faceloom.curation._shots.edits import find_edits
from faceloom.curation._shots.rechecks import EditVerifier
from faceloom.curation._shots.repeats import measure_freezes_s
from faceloom.curation._shots.steps import FrameStepMaps
from faceloom.curation.character._passers import find_passers
from faceloom.curation.character._silhouettes import Silhouettes
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._neighbours import Neighbour
from faceloom.curation.motion._replays import find_replays
from faceloom.landmarks.geometry import CanonicalFace


@dataclass(frozen=True)
class FollowedClip:
    """A clip whose main face was followed, with everything that its windows are chosen by, over its T sampled frames.

    ``clear[T]`` is False near a second character who is cut out. If the ``neighbours`` are known, crops leave them out,
    and the ``silhouettes`` and ``overlays`` where they can. ``changes`` are those of every source frame of the clip's part.
    """

    clip_id: str
    sampling: Sampling
    census: Census
    clear: np.ndarray
    track: Track
    canonical: CanonicalFace
    neighbours: Sequence[Neighbour] | None = None
    silhouettes: Silhouettes | None = None
    changes: FrameChanges | None = None
    overlays: ShotOverlays | None = None

    @cached_property
    def _crop_size_by_shot(self) -> dict[Span, tuple[int, int]]:
        """The size of each shot's crops, once it is chosen."""
        return {}

    @cached_property
    def _probed_overlays(self) -> ShotOverlays:
        """What the patch probe has found in the crops so far."""
        return ShotOverlays([], [])

    @cached_property
    def _per_frame(self) -> PerFrameValues:
        return PerFrameValues(self.track, self.canonical, self.census.content)

    @cached_property
    def _is_alone(self) -> bool:
        """Whether the face has a panel to itself. What is seen beside it only once is more often a hand or a pattern."""
        own = {look for look, face in enumerate(self.census.cast.main) if face}
        return bool(self.census._panel) and all(len(own & each.faces.keys()) < 2 for each in self.neighbours or ())

    @cached_property
    def _passers(self) -> list[TimedBox]:
        if self.changes is None:
            return []
        changes, place = self.changes._crop_to_panel(self.census._panel)
        faces = self._per_frame.boxes - place[:2] * 2 if place else self._per_frame.boxes
        return to_frame_coordinates(find_passers(changes, self.sampling.times_s, faces), place)

    @cached_property
    def _freeze_durations_s(self) -> np.ndarray | None:
        if self.changes is None:
            return None
        return measure_freezes_s(self.changes, self.sampling.times_s, self._per_frame.boxes)

    @cached_property
    def _shown_before_s(self) -> np.ndarray | None:
        if self.changes is None or (views := self.track._views) is None:
            return None
        return find_replays(self.changes, self.sampling.times_s, self.track.record, self._per_frame.boxes, views)

    def shots(self, max_gap: int) -> list[Span]:
        """Stretches in which the face was followed, within one shot and without a second character."""
        edges = np.concatenate([[False], np.diff(self.clear.astype(np.int8)) != 0])
        return stretches(self.track.record.found & self.clear, self.track.starts | edges, max_gap)


def split_at_edits(clip: FollowedClip, config: CurationConfig, steps: FrameStepMaps | None = None) -> FollowedClip:
    """``clip`` with a new shot after each jump cut, and in each frame of a flash or transition, if they are searched for."""
    if clip.changes is None or not config.edits.find:
        return clip
    track = clip.track
    times_s = clip.sampling.times_s
    faces = clip._per_frame.boxes
    paced = config.history.fixes >= 1
    if steps is None:
        found = find_edits(clip.changes, times_s, faces, clip.census.content, config.edits, paced)
    else:
        recheck = EditVerifier(clip.changes, steps, clip.census.content, config.weights, paced)
        found = recheck.find_edits(times_s, faces, config.edits)
    new = sum(not track.starts[start:stop].any() for start, stop in runs_of(found))
    return replace(clip, track=replace(track, starts=track.starts | found, cuts=track.cuts + new))


def track_statistics(clip: FollowedClip, windows: int, config: CurationConfig) -> dict[str, float]:
    """The statistics of the track. ``windows`` is the number of its candidate windows."""
    track = clip.track
    gap = config.character.max_gap
    found = track.record.found

    def longest_s(spans: list[Span]) -> float:
        return max((stop - start - 1 for start, stop in spans), default=0) / clip.sampling.fps

    views = track._views if config.quality.grading else None
    return {
        **({} if views is None else {"ungraded": float(looks_ungraded(views, track.skin))}),
        "cuts": float(track.cuts),
        "dissolves": float(track.dissolves),
        "leaps": float(track.leaps),
        "found_share": float(found.mean()),
        "track_run_s": longest_s(stretches(found, np.zeros(len(found), bool), gap)),
        "shot_run_s": longest_s(stretches(found, track.starts, gap)),
        "single_run_s": longest_s(clip.shots(gap)),
        "windows": float(windows),
    }
