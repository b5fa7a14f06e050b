"""List the video frames and photos that could become stills, from the stored analysis and without decoding any.

The candidates are the frames of the *census*, a sparse face detection. A *panel* is one rectangle of a split screen.
The table ``SEGMENTS`` lists each manifest entry's runs of consecutive frames, as :class:`SourceSegment`.

A face track's row has its time span (``t0_s``, ``t1_s``) since the source's first frame, and its ``face`` as a box in
fractions of the frame. The analysis uses the source's own timestamps instead, which need not start at 0. Subtracting
the first one, ``segment.probed.pts_s[0]``, converts them.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.curation.analysis.census_scan import CensusFrames
from faceloom.curation.analysis.embeddings import normalise_box
from faceloom.curation.analysis.people import find_people_to_track
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore, NotAnalysed, iter_stored_results
from faceloom.curation.analysis.store.stored_rows import read_video_analyses
from faceloom.curation.analysis.store.tables import (
    CENSUS_TABLE,
    CHANGES_TABLE,
    EMBLEMS_TABLE,
    FACE_TRACK_EMBEDDINGS_TABLE,
    MISHAPS_TABLE,
    OVERLAYS_TABLE,
    PANELS_TABLE,
    SEGMENTS,
    SILHOUETTES_TABLE,
    WATERMARKS_TABLE,
)
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.frames.regions import is_inside
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.head_pose import fit_as_seen
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.landmarks.topology import BLINK_BLENDSHAPES, INNER_LIP_MIDDLES, SMILE_BLENDSHAPES
from faceloom.shards.format.inventory import has_file
from faceloom.shards.format.photos import PHOTO_DURATION_S
from faceloom.shards.side_tables.analysis import VideoTables, read_record, record_path

PeopleTableRow = Mapping[str, Any]
"""A row of ``people.parquet``."""
_MAX_CANDIDATES_PER_SHOT = 40
"""A face track's census frames are thinned out evenly, so that at most this many remain."""
_REQUIRED_TABLES = {
    table.name
    for table in (
        SEGMENTS,
        CENSUS_TABLE,
        FACE_TRACK_EMBEDDINGS_TABLE,
        PANELS_TABLE,
        CHANGES_TABLE,
        OVERLAYS_TABLE,
        EMBLEMS_TABLE,
        WATERMARKS_TABLE,
        MISHAPS_TABLE,
        SILHOUETTES_TABLE,
    )
}
"""The names of all tables of the analysis that this module reads."""


@dataclass(frozen=True, eq=False)
class StillCandidate:
    """One face in a video frame or a photo, which may become a still. All boxes are in pixels of the source.

    Attributes:
        face_track: The row of ``people.parquet`` that the face belongs to.
        time_s: The time since the source's first frame, or None for a photo.
        size: The width and height of the source.
        content: The region ``(x, y, w, h)`` within which the crop must lie.
        others: The faces of other people.
        bodies: The silhouettes of other people.
        statistics: The head pose, face height, blink, smile and lip gap. A video frame also has ``inset``.
        overlays: The captions and logos at this time, or None if the analysis has not searched for them.
        near_s: The times of the previous census frame, this one and the next. A photo has just the time 0.
        is_combed: Whether interlacing artefacts were detected in the video.
        panel: The face's panel, if there is one. Nothing outside it is considered.
    """

    face_track: PeopleTableRow
    time_s: float | None
    face: Face
    size: tuple[int, int]
    content: Region
    others: Sequence[Box]
    bodies: Sequence[Box]
    statistics: Mapping[str, float]
    overlays: ShotOverlays | None = None
    near_s: Sequence[float] = (0.0,)
    is_combed: bool = False
    panel: Region | None = None


@dataclass(frozen=True)
class StillCandidateFinder:
    """Finds the candidates for stills in the stored analysis of the dataset ``root``.

    Attributes:
        canonical: The reference face mesh to which head poses are fitted.
        ledgers: The SHA-256 of each block's file in the ledger, by block number. A known hash saves reading that file.
    """

    root: Path
    config: CurationConfig
    canonical: CanonicalFace
    ledgers: Mapping[int, str] = field(default_factory=dict)

    def find(self, face_tracks: Sequence[PeopleTableRow]) -> Iterator[StillCandidate]:
        """Yield the candidates in the given face tracks. A face track whose analysis a takedown has removed has none.

        Raises:
            UserError: If the analysis is damaged.
        """
        for block_number, block_face_tracks in groupby(
            sorted(face_tracks, key=itemgetter("part", "clip_id", "lane_id")), itemgetter("part")
        ):
            if has_file(self.root, record_path(Path(), block_number).as_posix()):
                face_tracks_by_entry = {
                    clip_id: list(entry_face_tracks)
                    for clip_id, entry_face_tracks in groupby(block_face_tracks, itemgetter("clip_id"))
                }
                record = read_record(self.root, block_number, self.ledgers.get(block_number))
                for clip_id, tables in read_video_analyses(
                    self.root, block_number, record, _REQUIRED_TABLES, face_tracks_by_entry
                ).items():
                    yield from self._in_clip(clip_id, tables, face_tracks_by_entry[clip_id])

    def _in_clip(
        self, clip_id: str, tables: VideoTables, face_tracks: Sequence[PeopleTableRow]
    ) -> Iterator[StillCandidate]:
        """Yield the candidates in some face tracks of one manifest entry, from that entry's tables of the analysis."""
        shot_censuses = list(iter_stored_results(tables, CENSUS_TABLE))
        # Skip the face tracks in which some frames show somebody else, as happens after a missed cut.
        mixed_face_tracks = [
            (embedding.t0_s, [*embedding.face])
            for embedding in iter_stored_results(tables, FACE_TRACK_EMBEDDINGS_TABLE)
            if embedding.stranger is not None
        ]
        face_tracks = [
            face_track
            for face_track in face_tracks
            if (face_track["t0_s"], face_track["face"]) not in mixed_face_tracks
        ]

        for source, segment in iter_stored_results(tables, SEGMENTS):
            # Without footage, the store returns stored results, and raises ``NotAnalysed`` for those that it lacks.
            store = AnalysisStore(clip_id, source, tables, footage=False)
            first_pts_s = float(segment.probed.pts_s[0])

            # Pair each shot of this segment with the face tracks that overlap it in time.
            for census_frames in (
                shot_census for shot_census in shot_censuses if shot_census.times_s[0] in segment.sampling.times_s
            ):
                times_s = (census_frames.times_s - first_pts_s).round(6)
                for face_track in (
                    entry_face_track
                    for entry_face_track in face_tracks
                    if entry_face_track["t0_s"] <= times_s[-1] and times_s[0] < entry_face_track["t1_s"]
                ):
                    # A photo is stored as a video of one frame with this nominal duration.
                    if face_track["t1_s"] == PHOTO_DURATION_S:
                        face = next(
                            photo_face
                            for photo_face in census_frames.faces[0]
                            if _is_face_of_track(face_track, photo_face.box, census_frames)
                        )
                        yield self._describe(face_track, census_frames, 0, face)
                    else:
                        with suppress(NotAnalysed):  # The stored analysis may lack what is asked for here.
                            yield from self._iter_shot_candidates(face_track, segment, store, census_frames)

    def _iter_shot_candidates(
        self, face_track: PeopleTableRow, segment: SourceSegment, store: AnalysisStore, census_frames: CensusFrames
    ) -> Iterator[StillCandidate]:
        """Yield the candidates of a face track in one shot of a video, by replaying the analysis from its stored results.

        There are none if the person is not found again, if they are a poster or a mirror image, or if the shot lies on
        its side or has swapped colour channels.

        Args:
            segment: The run of consecutive frames that contains the shot.
            census_frames: The stored census of the shot.
        """
        # Look up the shot's census through a reader without models (None), which also gives the function that finds a
        # face's panel.
        reader = SegmentReader(segment, store, None, self.config, StepClock())
        sampling = segment.sampling
        is_in_shot = (census_frames.times_s[0] <= sampling.times_s) & (sampling.times_s <= census_frames.times_s[-1])
        shot = replace(sampling, indices=sampling.indices[is_in_shot], times_s=sampling.times_s[is_in_shot])
        census_frames, locate_panel = reader.run_census(shot)

        # Find the face track's person among the people in the shot.
        try:
            people = find_people_to_track(census_frames, locate_panel, self.canonical, self.config, None)
        except NotAnalysed:  # The manifest has chosen this person with a box.
            people = []
        people = [person for person in people if _is_face_of_track(face_track, person.face, census_frames)]
        people = people or find_people_to_track(
            census_frames, locate_panel, self.canonical, self.config, face_track["face"]
        )
        if (
            not people
            or people[0].bystander_kind
            or any(reader.detect_conversion_errors(census_frames, people[0].census.panel).values())
        ):
            return

        # This is the census from this person's point of view: for each frame, ``cast.main`` has their face or None, and
        # ``cast.others`` the other faces.
        census = people[0].census
        overlays = None

        # In the whole frame, bodies merge across the border of a panel, so prefer silhouettes that were found within
        # the panel. The same object is returned if there are none.
        separated_person = reader.separate_bodies(people[0], census_frames)
        panel_bodies = {} if separated_person is people[0] else separated_person.silhouettes or {}
        with suppress(NotAnalysed):
            overlays = reader.detect_overlays(shot, census_frames, census.panel)
        times_s = (census_frames.times_s - segment.probed.pts_s[0]).round(6).tolist()
        # Skip the first and the last census frame, because the ends of a shot may be part of a transition.
        sightings = [
            (index, face) for index, face in enumerate(census.cast.main) if face and 0 < index < len(times_s) - 1
        ]
        for index, face in sightings[:: 1 + len(sightings) // _MAX_CANDIDATES_PER_SHOT]:
            candidate = self._describe(face_track, census_frames, index, face)
            neighbours = slice(index - 1, index + 2)

            # Keep the overlays that are visible at this time, from both lists: the sure and the doubtful ones.
            current_overlays = (
                [overlay for overlay in overlay_list if overlay.t0_s <= census_frames.times_s[index] <= overlay.t1_s]
                for overlay_list in overlays or ()
            )
            # Include the neighbouring frames, because somebody who looks away for a moment is still there.
            other_faces = (other.box for frame_faces in census.cast.others[neighbours] for other in frame_faces)
            yield replace(
                candidate,
                time_s=times_s[index],
                content=census.content,
                others=[box for box in other_faces if is_inside(box, census.panel)],
                bodies=[box for box in panel_bodies.get(index, candidate.bodies) if is_inside(box, census.panel)],
                panel=census.panel,
                statistics={**candidate.statistics, "inset": census.inset},
                overlays=None if overlays is None else ShotOverlays(*current_overlays),
                near_s=times_s[neighbours],
                is_combed=bool(segment.statistics.get("combed_share")),
            )

    def _describe(
        self, face_track: PeopleTableRow, census_frames: CensusFrames, index: int, face: Face
    ) -> StillCandidate:
        """Create a candidate with the statistics of a face in the census frame ``index``.

        It has no time, as suits a photo. For a video frame, the caller fills in the remaining fields.
        """
        pose = fit_as_seen(face.points[None], *census_frames.size, self.canonical).pose
        height_px = float(face_height_px(face.points, *census_frames.size))
        lips = face.points[INNER_LIP_MIDDLES, :2] * census_frames.size
        statistics = {
            **dict(zip(("yaw_deg", "pitch_deg", "roll_deg"), head_pose_deg(pose)[0].tolist(), strict=True)),
            "face_height_px": height_px,
            "blink": float(face.blendshapes[list(BLINK_BLENDSHAPES)].mean()),
            "smile": float(face.blendshapes[list(SMILE_BLENDSHAPES)].mean()),
            "lip_gap": float(np.linalg.norm(lips[0] - lips[1])) / height_px,
        }
        others = [other.box for other in census_frames.faces[index] if other is not face]

        # ``silhouettes`` has the silhouettes next to each face, and is None if they were not searched for.
        bodies = (census_frames.silhouettes or {}).get(id(face), ())
        return StillCandidate(
            face_track, None, face, census_frames.size, census_frames.content, others, bodies, statistics
        )


def _is_face_of_track(face_track: PeopleTableRow, face: Box, census_frames: CensusFrames) -> bool:
    """Return whether a face box in pixels matches the normalised box that is stored with a face track."""
    return bool(np.allclose(normalise_box(face, census_frames.size), face_track["face"], atol=0.002))
