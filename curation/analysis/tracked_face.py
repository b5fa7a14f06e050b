"""Bundle one tracked face with what is known about its surroundings, as the input of the window selection."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from faceloom.curation.analysis.census import Census
from faceloom.curation.analysis.embeddings import FaceTrackEmbedding
from faceloom.curation.analysis.per_frame import PerFrameValues, Span
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.track import Track
from faceloom.curation.character.passers import find_passers
from faceloom.curation.character.silhouettes import Silhouettes
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.neighbours import Neighbour
from faceloom.curation.frames.changes import FrameChanges
from faceloom.curation.frames.regions import to_frame_coordinates
from faceloom.curation.frames.spans import find_tracked_spans
from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.motion.replays import find_replays
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.quality.grading import looks_ungraded
from faceloom.curation.shots.rechecks import EditVerifier
from faceloom.curation.shots.repeats import measure_freezes_s
from faceloom.curation.shots.steps import FrameStepMaps
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.runs import find_runs


@dataclass(frozen=True)
class TrackedFace:
    """One face tracked over T sampled frames, with everything by which its windows are chosen.

    Attributes:
        clip_id: The id of the video, or a name for this person and shot within it.
        sampling: The T sampled frames.
        census: The census, with this face as the main character.
        clear: False near a second character whose frames must be left out, ``[T]``.
        track: The face's landmarks. Its ``record.found`` marks the frames that show the face, and its ``starts`` those
            that do not continue the previous frame, as after a cut; both are bool ``[T]``.
        canonical: The reference face mesh to which poses are fitted.
        neighbours: The other faces, which crops leave out.
        silhouettes: The bodies of other people, which crops avoid where they can.
        changes: The frame-to-frame changes of every source frame of the segment, on a coarse grid of cells. None if no
            setting needs them.
        overlays: The captions and logos of the shot, which crops avoid where they can.
        embedding: The face recognition embedding of the whole track, if ``people.find`` has computed one.
    """

    clip_id: str
    sampling: Sampling
    census: Census
    clear: np.ndarray
    track: Track
    canonical: CanonicalFace
    neighbours: Sequence[Neighbour] = ()
    silhouettes: Silhouettes | None = None
    changes: FrameChanges | None = None
    overlays: ShotOverlays | None = None
    embedding: FaceTrackEmbedding | None = None

    @cached_property
    def crop_size_by_shot(self) -> dict[Span, tuple[int, int]]:
        """A mutable cache of the crop size that has been chosen for each shot."""
        return {}

    @cached_property
    def probed_overlays(self) -> ShotOverlays:
        """A mutable record of the overlays that the patch probe, a model that examines crops, has found so far."""
        return ShotOverlays([], [])

    @cached_property
    def per_frame(self) -> PerFrameValues:
        """The cached per-frame values that the rules read, such as the face's box and height."""
        return PerFrameValues(self.track, self.canonical)

    @cached_property
    def is_alone(self) -> bool:
        """Whether the face has a panel to itself.

        A neighbour who shares only one census frame with it is ignored, because that is more often a hand or a pattern.
        This is False if the census has no ``panel``, which it has only on a split screen.
        """
        main_frames = {census_index for census_index, face in enumerate(self.census.cast.main) if face}
        return bool(self.census.panel) and all(
            len(main_frames & neighbour.faces.keys()) < 2 for neighbour in self.neighbours or ()
        )

    @cached_property
    def passers(self) -> list[TimedBox]:
        """Where and when other people pass this person, in source pixels. Empty without ``changes``."""
        if self.changes is None:
            return []

        # Search only the grid cells inside the panel. ``cells_region`` is their area in source pixels, or None without
        # a panel.
        changes, cells_region = self.changes.crop_to_panel(self.census.panel)

        # `cells_region[:2] * 2` repeats the tuple, which gives the offset (x, y, x, y) for a box.
        face_boxes = self.per_frame.boxes - cells_region[:2] * 2 if cells_region else self.per_frame.boxes
        return to_frame_coordinates(find_passers(changes, self.sampling.times_s, face_boxes), cells_region)

    @cached_property
    def freeze_durations_s(self) -> np.ndarray | None:
        """For how many seconds the face is frozen around each frame, ``[T]``. None without ``changes``."""
        if self.changes is None:
            return None
        return measure_freezes_s(self.changes, self.sampling.times_s, self.per_frame.boxes)

    @cached_property
    def shown_before_s(self) -> np.ndarray | None:
        """When each frame's image was last shown before, ``[T]``, as in :func:`find_replays`.

        None without ``changes``, or if the track lacks ``views``, the tiny grey images of its frames.
        """
        if self.changes is None or (views := self.track.views) is None:
            return None
        return find_replays(self.changes, self.sampling.times_s, self.track.record, self.per_frame.boxes, views)

    def shots(self, max_gap: int) -> list[Span]:
        """Return the frame spans in which the face is tracked without a cut and without a second character.

        A span also ends where the face is lost for more than ``max_gap`` frames.
        """
        clear_changes = np.concatenate([[False], np.diff(self.clear.astype(np.int8)) != 0])
        return find_tracked_spans(self.track.record.found & self.clear, self.track.starts | clear_changes, max_gap)


def split_at_edits(tracked_face: TrackedFace, config: CurationConfig, steps: FrameStepMaps | None) -> TrackedFace:
    """Return the tracked face with a new shot after each jump cut, and at each frame of a flash or transition.

    Args:
        steps: The optical flow at suspected edits. It is None if ``edits.find`` is off. The face is then returned
            unchanged, as it is if it has no ``changes``.
    """
    if tracked_face.changes is None or steps is None:
        return tracked_face
    track = tracked_face.track
    verifier = EditVerifier(tracked_face.changes, steps, tracked_face.census.content, config.weights)
    is_edit = verifier.find_edits(tracked_face.sampling.times_s, tracked_face.per_frame.boxes, config.edits)

    # Each run of edit frames counts as one further cut, unless the track already breaks within it.
    num_new_cuts = sum(not track.starts[start:stop].any() for start, stop in find_runs(is_edit))
    return replace(tracked_face, track=replace(track, starts=track.starts | is_edit, cuts=track.cuts + num_new_cuts))


def track_statistics(tracked_face: TrackedFace, config: CurationConfig) -> dict[str, float]:
    """Compute the statistics of the tracked face, such as its number of cuts and its longest uninterrupted run."""
    track = tracked_face.track
    max_gap = config.character.max_gap
    face_found = track.record.found

    def longest_s(spans: list[Span]) -> float:
        return max((stop - start - 1 for start, stop in spans), default=0) / tracked_face.sampling.fps

    # The tiny grey images of the frames and the skin colours tell whether the footage lacks colour grading.
    thumbnails = track.views

    # The three runs are ever stricter. ``track_run_s`` ends only where the face is lost, ``shot_run_s`` also where the
    # track breaks, and ``single_run_s`` also at a second character.
    return {
        **({} if thumbnails is None else {"ungraded": float(looks_ungraded(thumbnails, track.skin))}),
        "cuts": float(track.cuts),
        "dissolves": float(track.dissolves),
        "leaps": float(track.leaps),
        "found_share": float(face_found.mean()),
        "track_run_s": longest_s(find_tracked_spans(face_found, np.zeros(len(face_found), bool), max_gap)),
        "shot_run_s": longest_s(find_tracked_spans(face_found, track.starts, max_gap)),
        "single_run_s": longest_s(tracked_face.shots(max_gap)),
    }
