"""Provide the analysis results that need pixels, from the cache or else by decoding frames and running models.

``store.get(table, inputs, compute)`` calls ``compute`` only if nothing is stored for these inputs. Literal words and
numbers among the inputs mark revisions of an algorithm, so that results of other revisions are not reused.

*Sightings* are the raw results of tracking one face, such as its landmarks and pose in each frame, before any threshold
is applied. Their *rigid points* are the points of the face that no expression moves.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache, partial
from itertools import pairwise

import numpy as np

from faceloom.curation.analysis.census import census_times
from faceloom.curation.analysis.census_scan import CensusFrames, PanelLocator, scan_census_frames
from faceloom.curation.analysis.embeddings import FaceTrackEmbedding, FaceTrackObservations, embed_face_tracks
from faceloom.curation.analysis.full_pass import FullPass
from faceloom.curation.analysis.migrations import adopt_former_census, adopt_former_panel, adopt_former_sightings
from faceloom.curation.analysis.overlay_reader import OverlayReader
from faceloom.curation.analysis.people import PersonInShot
from faceloom.curation.analysis.pictures import FrameThumbnails
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.shots import find_shots
from faceloom.curation.analysis.store.cache import AnalysisStore, NotAnalysed, hash_inputs
from faceloom.curation.analysis.store.keys import get_census_model_key, get_looks_key, get_sampling_key
from faceloom.curation.analysis.store.tables import (
    CENSUS_TABLE,
    FACE_TRACK_EMBEDDINGS_TABLE,
    LOOKS_TABLE,
    MISHAPS_TABLE,
    PANELS_TABLE,
    PHOTO_DISTANCES_TABLE,
    SHOTS_TABLE,
    SILHOUETTES_TABLE,
    TRACKS_TABLE,
    round_track_points,
)
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.analysis.track import TRACK_BYTES, Sightings, track_face_in_frames
from faceloom.curation.character.main_person import Cast
from faceloom.curation.character.recognition import MODEL_KEY, NETWORKS, Embedder
from faceloom.curation.character.silhouettes import keep_lasting_silhouettes
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.frames.regions import is_inside
from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.motion.geometry import POSE_TAGS
from faceloom.curation.overlays.insets import InsetFinder
from faceloom.curation.overlays.overlay_search import choose_search_frames
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.overlays.own_picture import find_camera_region
from faceloom.curation.overlays.partial_captions import find_partial_captions
from faceloom.curation.overlays.walls import find_panel_before_wall
from faceloom.curation.planning.model_files import silhouette_weights
from faceloom.curation.quality.mishaps import choose_looks, find_conversion_errors
from faceloom.curation.stored_settings import store_section
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Box, Region
from faceloom.landmarks.lips import get_lip_tags
from faceloom.video.shared_reader import SharedReader
from faceloom.weights.models import file_sha256, sha256_of, user_path

_MAX_PANEL_FRACTION = 0.8
"""A panel that covers at least this fraction of the image more often ends at a door frame than at a seam."""


class SegmentReader:
    """Reads or computes the pixel-based analysis results of one segment of a video.

    Methods that must compute a result may raise :class:`VideoError`, and pass on the errors of decoders and models.

    Args:
        store: The cache of results. If it has no footage, a missing result raises :class:`NotAnalysed`, unless the
            method says otherwise.
        tools: The loaded models, or None to work from the store alone.
        clock: Records the time that each step takes.
        export_fps: The frame rate of an export. If it is set, :attr:`reader` also caches the frames for that export.
    """

    def __init__(
        self,
        segment: SourceSegment,
        store: AnalysisStore,
        tools: FaceTools | None,
        config: CurationConfig,
        clock: StepClock,
        export_fps: float | None = None,
    ) -> None:
        self.segment = segment
        self.store = store
        self._tools = tools
        self._config = config
        self._clock = clock

        # The landmarks of a track share the worker's memory budget with the cached frames.
        track_mib = len(segment.sampling.indices) * TRACK_BYTES / 2**20
        self.reader = SharedReader(segment.probed, track_mib, config.run.face.kept_mib, export_fps)
        self._shots = [segment.sampling]
        """The sampling of the segment, and then of each shot whose census was requested."""
        self.full_pass = FullPass(segment, self.reader, store, config, clock)
        """The results that need every source frame."""
        self._overlays = OverlayReader(segment, self.reader, self.full_pass, store, tools, config, clock)
        self._thumbnails = FrameThumbnails()

    @property
    def has_transparency(self) -> bool:
        """Whether a frame that was decoded so far has transparent areas."""
        return self.reader.transparent

    def get_looks(self) -> CensusFrames | None:
        """Return the looks that caused the segment to be skipped.

        If the segment does not carry them, they are read from the store. The result is None if the store has none for
        the present settings.
        """
        key = get_looks_key(self.segment, self._config)
        if self.segment.skip_census is None:
            return self.store.peek(LOOKS_TABLE, key)
        return self.store.record_result(LOOKS_TABLE, key, self.segment.skip_census)

    def detect_shots(self) -> list[tuple[int, int]]:
        """Return the shots of the segment, as ``(start, stop)`` spans of its sampled frames.

        With ``edits.find``, a cut that optical flow does not confirm is dropped.
        """
        sampling = self.segment.sampling
        config = self._config.shots

        def find() -> list[tuple[int, int]]:
            self._plan_census(sampling)
            frames = (
                self.full_pass.iter_frames()
                if self.full_pass.is_needed
                else self.reader.iter_sampled_frames(sampling.indices)
            )
            return find_shots(frames, config, self._thumbnails)

        with self._clock.step("shots"):
            spans = self.store.get(
                SHOTS_TABLE, [get_sampling_key(self.segment, sampling), store_section("shots", config)], find
            )
        # Verify only cuts between spans of several frames. Each frame of a dissolve is a span of its own, and changes
        # too little to be confirmed as a cut.
        cuts = [cut for (start, cut), (_, stop) in pairwise(spans) if min(cut - start, stop - cut) > 1]
        false_cuts = self.full_pass.find_false_cuts(cuts, sampling)
        # Leaving out a boundary joins the two spans that meet there.
        return [*pairwise([0, *(stop for _, stop in spans if stop not in false_cuts)])]

    def run_census(self, sampling: Sampling, *, of_crowd: bool = False) -> tuple[CensusFrames, PanelLocator]:
        """Detect the faces in the census frames of one shot.

        Args:
            sampling: The sampled frames of the shot.
            of_crowd: Continue through a crowd, at which the census otherwise stops.

        Returns:
            The detections, and a function that locates the panel around a face.
        """
        config = self._config
        character = self._config.character
        times_s = census_times(sampling.times_s, sampling.fps, config)
        max_people = math.inf if of_crowd else character.max_people
        wants_silhouettes = character.silhouettes
        inset_finder = InsetFinder()
        self._shots.append(sampling)

        def read_frames() -> Iterator[np.ndarray]:
            self._plan_census(sampling)
            return self.reader.frames(np.searchsorted(self.segment.probed.pts_s, times_s))

        def scan() -> CensusFrames:
            tools = self._tools
            assert tools is not None
            silhouette_finder = tools.silhouettes if wants_silhouettes else None
            return scan_census_frames(
                read_frames(),
                times_s,
                tools.finder,
                silhouette_finder,
                character,
                max_people=max_people,
                edges=inset_finder,
                skim=True,
            )

        def is_usable(census_frames: CensusFrames) -> bool:
            """Return whether a stored census serves.

            A census that stopped at a crowd lacks the later frames. It serves only if its number of people still
            exceeds the present ``max_people``.
            """
            ended_early = len(census_frames.faces) < len(times_s) or (
                wants_silhouettes and not _has_silhouettes(census_frames)
            )
            return not ended_early or census_frames.count_people(character) > max_people

        @cache
        def get_inset_finder() -> InsetFinder:
            """Return the inset finder, after feeding it the census frames if the census came from the store."""
            for frame in read_frames() if not inset_finder.num_frames else ():
                inset_finder.add(frame)
            return inset_finder

        def locate_panel(face: Box, others: Sequence[Box], content: Region) -> tuple[Region, float]:
            """Return the panel around ``face``, and the evidence for an inset there (see :data:`PanelLocator`).

            With ``overlays.find``, the panel is narrowed to what the camera filmed, without the surroundings of an
            inset, or the blurred image that pads a video to another aspect ratio.
            """
            face_boxes = [[found.box for found in frame_faces] for frame_faces in census_frames.faces]

            def find() -> tuple[Region, float]:
                panel, edges = find_panel_before_wall(get_inset_finder(), face, others, content, face_boxes)
                if camera_region_key:
                    panel = find_camera_region(edges, face, panel, content)
                return panel, edges.support(face, panel)

            # "own picture" marks results that were narrowed to the camera's image, and "no walls" those in which the
            # lines of a patterned wall, such as blinds, were not taken for seams.
            camera_region_key = ["own picture", 2] if config.overlays.find else []
            panel_inputs = [frames_key, face, others, content, *camera_region_key, "no walls", face_boxes]
            adopt_former_panel(self.store, panel_inputs)
            return self.store.get(PANELS_TABLE, panel_inputs, find)

        frames_key = hash_inputs([times_s, self._size])

        # Two census settings stay out of the key: ``fps`` is implied by the times. ``rest`` only affects tracking,
        # where it skips face detection while a face stays in place.
        inputs: list[object] = [
            frames_key,
            get_census_model_key(self._config),
            store_section("census", config.census, exclude={"fps", "rest"}),
        ]
        if wants_silhouettes:
            size_limits = character.min_face_window_share, character.second_face_area, character.second_face_frame_share
            inputs += [size_limits, [*map(sha256_of, silhouette_weights(config))]]
        adopt_former_census(self.store, inputs, config.census)
        census_frames = self.store.get(CENSUS_TABLE, inputs, scan, is_usable)
        return census_frames, locate_panel

    def detect_conversion_errors(self, census_frames: CensusFrames, panel: Region | None = None) -> dict[str, float]:
        """Return the statistics that say whether a shot lies on its side or has red and blue swapped.

        The result is empty if ``video.vet`` is off, or if it is not stored and there is no footage.

        Args:
            census_frames: The census of the shot.
            panel: If the shot as a whole has such an error, check again with only the faces in this panel.
        """
        if not self._config.video.vet:
            return {}
        if panel and any(self.detect_conversion_errors(census_frames).values()):
            census_frames = replace(
                census_frames,
                faces=[
                    [face for face in frame_faces if is_inside(face.box, panel)] for frame_faces in census_frames.faces
                ],
            )
        chosen_indices = choose_looks(census_frames.faces)
        times_s = census_frames.times_s[chosen_indices]
        faces = [census_frames.faces[index] for index in chosen_indices]

        def find() -> dict[str, float]:
            assert self._tools is not None
            frames = self.reader.frames(np.searchsorted(self.segment.probed.pts_s, times_s))
            return find_conversion_errors(zip(frames, faces, strict=True), self._tools.finder)

        boxes = [[face.box for face in frame_faces] for frame_faces in faces]
        try:
            return self.store.get(MISHAPS_TABLE, [times_s, self._size, boxes, get_census_model_key(self._config)], find)
        except NotAnalysed:
            return {}

    def separate_bodies(self, person: PersonInShot, census_frames: CensusFrames) -> PersonInShot:
        """Return ``person`` with silhouettes that were searched for within their panel alone.

        In the whole frame, bodies merge across a seam. The person is returned unchanged if silhouettes are off, if they
        have no panel or it fills nearly the whole image, or if the result is not stored and there is no footage.
        """
        if person.silhouettes is None or (panel := _ignore_large_panel(person.census.panel, census_frames)) is None:
            return person
        face_boxes = {census_index: face.box for census_index, face in enumerate(person.census.cast.main) if face}
        times_s = census_frames.times_s[list(face_boxes)]

        def find() -> ShotOverlays:
            assert self._tools is not None
            assert self._tools.silhouettes is not None
            frames = self.reader.frames(np.searchsorted(self.segment.probed.pts_s, times_s))
            bodies = list[TimedBox]()
            for frame, face, time_s in zip(frames, face_boxes.values(), times_s, strict=True):
                bodies += (
                    TimedBox(box, time_s, time_s) for box in self._tools.silhouettes.search_panel(frame, face, panel)
                )
            return ShotOverlays(bodies, [])

        weight_hashes = [*map(sha256_of, silhouette_weights(self._config))]
        inputs = [
            times_s,
            self._size,
            [*face_boxes.values()],
            panel,
            self._config.character.min_face_window_share,
            weight_hashes,
        ]

        # Bodies are stored as sure overlays that last for one instant. Sort them back into their census frames.
        bodies_by_frame: dict[int, list[Box]] = {census_index: [] for census_index in face_boxes}
        try:
            for body in self.store.get(SILHOUETTES_TABLE, inputs, find).sure:
                bodies_by_frame[int(np.searchsorted(census_frames.times_s, body.t0_s))].append(body.box)
        except NotAnalysed:
            return person
        return replace(person, silhouettes=keep_lasting_silhouettes(bodies_by_frame, panel))

    @property
    def computes_embeddings(self) -> bool:
        """Whether face tracks get face recognition embeddings. Without loaded models, they can still come from the store."""
        return self._config.people.find and (self._tools is None or self._tools.embedder is not None)

    def compute_embeddings(self, face_tracks: Sequence[FaceTrackObservations]) -> list[FaceTrackEmbedding | None]:
        """Return the face recognition embedding of each of a shot's face tracks.

        An entry is None if it is not stored and there is no footage. That is no error, because selection does not need
        it.
        """
        model = self._config.people.model
        pts_s = self.segment.probed.pts_s

        @cache
        def embed_all_face_tracks() -> list[FaceTrackEmbedding]:
            assert self._tools is not None
            assert self._tools.embedder is not None
            times_s = sorted({observation.time_s for face_track in face_tracks for observation in face_track.views})
            frames = zip(times_s, self.reader.frames(np.searchsorted(pts_s, times_s)), strict=True)
            return embed_face_tracks(face_tracks, frames, self._tools.embedder, float(pts_s[0]))

        def get_embedding(index: int) -> FaceTrackEmbedding | None:
            face_track = face_tracks[index]
            observation_keys = [(observation.time_s, observation.face.points) for observation in face_track.views]
            inputs = [
                face_track.face_track,
                face_track.t0_s,
                face_track.t1_s,
                face_track.face,
                observation_keys,
                self._size,
                model,
                Embedder.sha256_of(model),
                *POSE_TAGS.values(),
            ]
            try:
                return self.store.get(FACE_TRACK_EMBEDDINGS_TABLE, inputs, lambda: embed_all_face_tracks()[index])
            except NotAnalysed:
                return None

        return [get_embedding(index) for index in range(len(face_tracks))]

    def measure_photo_distance(self, face_track: FaceTrackEmbedding) -> float | None:
        """Return the embedding distance between a face track and the nearest of the reference photos in ``people.photos``.

        A second face that was seen in the face track counts too. If the photos' embeddings are not available, return
        the distance that an earlier build has stored, or None.
        """
        people_config = self._config.people
        embeddings = [embedding for embedding in (face_track.embedding, face_track.stranger) if embedding is not None]

        # ``photos`` holds only the photos' checksums. Their embeddings, ``faces``, are never stored, so a later run may
        # lack them. A peeked result must be recorded again to be saved with this build.
        if not people_config.faces:
            stored_distance = self.store.peek(PHOTO_DISTANCES_TABLE, [people_config.photos, embeddings])
            return (
                None
                if stored_distance is None
                else self.store.record_result(
                    PHOTO_DISTANCES_TABLE, [people_config.photos, embeddings], stored_distance
                )
            )
        distance = np.linalg.norm(np.array(embeddings)[:, None] - np.array(people_config.faces), axis=2).min()
        return self.store.record_result(
            PHOTO_DISTANCES_TABLE, [people_config.photos, embeddings], round(float(distance), 4)
        )

    def detect_overlays(
        self, sampling: Sampling, census_frames: CensusFrames, panel: Region | None = None
    ) -> ShotOverlays | None:
        """Return the overlays of one shot, or None if ``overlays.find`` is off.

        Args:
            sampling: The sampled frames of the shot.
            census_frames: The census of the shot.
            panel: The panel to search, unless it fills nearly the whole image. It is cropped out first, because while
                another panel moves, everything that stands still in this one would look like a logo.
        """
        if not self._config.overlays.find or (changes := self.full_pass.changes) is None:
            return None
        search = partial(self._overlays.search, sampling, census_frames, changes)
        if (panel := _ignore_large_panel(panel, census_frames)) is None:
            return search(None)

        # A caption that crosses the panel's edge may be only doubtful inside it. A search of the whole frame settles
        # that.
        sure, doubtful = search(panel)
        return ShotOverlays(sure + find_partial_captions(doubtful, panel, lambda: search(None).sure), doubtful)

    def track_face(
        self,
        sampling: Sampling,
        cast: Cast,
        canonical: CanonicalFace,
        *,
        one_shot: bool,
        panel: Region | None = None,
        recognise: bool = True,
    ) -> Sightings:
        """Track the main face of ``cast`` with :func:`track_face_in_frames`, and drop the false cuts.

        Args:
            canonical: The reference face mesh to which poses are fitted.
            one_shot: The frames are known to be one shot, so do not search for cuts and dissolves.
            panel: The face's panel, to which poses and image changes then refer.
            recognise: Also compute the embeddings of ``identity_check.model``, if one is set.
        """
        config = self._config
        recognition_model = NETWORKS.get(config.identity_check.model) if recognise else None

        def run_tracker() -> Sightings:
            # Cache the frames of the whole shot, which its other face tracks read too. If they do not all fit, prefer
            # those that the overlay search will need.
            shot = next(shot for shot in reversed(self._shots) if sampling.times_s[0] in shot.times_s)
            self.reader.plan_span(
                shot.indices, shot.indices[choose_search_frames(shot.times_s)] if config.overlays.find else ()
            )
            tools = self._tools
            frames = self.reader.frames(sampling.indices)
            assert tools is not None
            thumbnails = self._thumbnails.select_frames(self.segment.sampling.indices, sampling.indices)
            return track_face_in_frames(
                frames,
                sampling.times_s,
                sampling.fps,
                cast,
                tools.finder,
                canonical,
                self._size,
                config,
                one_shot,
                tools.recogniser if recognise else None,
                panel,
                thumbnails,
                # Poses are fitted to the landmarks as they are stored, so that reuse changes no byte.
                round_track_points if self.store.is_compact else None,
            )

        inputs = {
            "frames": get_sampling_key(self.segment, sampling),
            "census": [cast.times_s, [face and [face.box, face.enlarged] for face in cast.main]],
            "networks": [
                get_census_model_key(self._config),
                recognition_model and file_sha256(user_path(recognition_model.file, MODEL_KEY)),
            ],
            "rest": config.census.rest,
            "shots": None if one_shot else store_section("shots", config.shots),
            "panel": panel,
        }
        # The tags say how the poses are fitted, and how the lips are corrected.
        tagged_inputs = {**inputs, **POSE_TAGS, **get_lip_tags(self._config.weights)}
        with self._clock.step("landmarks"):
            adopt_former_sightings(self.store, tagged_inputs, inputs, self._config.weights.lips, canonical, panel)
            sightings = self.store.get(TRACKS_TABLE, tagged_inputs, run_tracker)
        false_cuts = self.full_pass.find_false_cuts(sightings.cuts, sampling, panel)
        return replace(sightings, cuts=[cut for cut in sightings.cuts if cut not in false_cuts])

    @property
    def _size(self) -> tuple[int, int]:
        """The width and height of the segment's frames."""
        return self.segment.probed.width, self.segment.probed.height

    def _plan_census(self, sampling: Sampling) -> None:
        """Tell the reader to cache the frames of ``sampling``, and to prefer the census frames if not all of them fit."""
        times_s = census_times(sampling.times_s, sampling.fps, self._config)
        self.reader.plan_span(sampling.indices, np.searchsorted(self.segment.probed.pts_s, times_s))


def _has_silhouettes(census_frames: CensusFrames) -> bool:
    """Return whether the last census frame has no face or was searched for silhouettes.

    It is not searched if a crowd begins there.
    """
    # ``silhouettes`` has an entry, keyed by ``id(face)``, for each face around which bodies were searched for.
    return not census_frames.faces[-1] or id(census_frames.faces[-1][0]) in (census_frames.silhouettes or {})


def _ignore_large_panel(panel: Region | None, census_frames: CensusFrames) -> Region | None:
    """Return ``panel``, or None if it covers nearly the whole image inside the black bars."""
    return (
        panel if panel and math.prod(panel[2:]) < _MAX_PANEL_FRACTION * math.prod(census_frames.content[2:]) else None
    )
