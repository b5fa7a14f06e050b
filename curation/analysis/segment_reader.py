"""Provide the analysis results that need pixels, from the cache or else by decoding frames and running models.

This module uses the following terms:

- A *part* is a run of a clip's frames with one frame size and no damage. A *sampling* lists the frames to analyse.
- The *store* is the cache of analysis results. Each method builds a key from all inputs of its result.
- The *census* is face detection on sparse frames. A *crowd* is more large faces at once than ``character.max_people``.
- A *lane* is one face tracked through one shot.
- A *panel* is one rectangle of a split screen, and a *seam* is the border between two.
- A *silhouette* is the box around another person's body, which is found even if no face shows.
- *Overlays* are captions, logos and the like. They are *sure*, or *doubtful* if they may be objects in the scene.
- The *changes* say how much each cell of a coarse grid differs between consecutive source frames. The *steps* hold the
  optical flow at those pairs of frames that may be edits.
- An *inset* is a picture-in-picture. The inset finder collects the static edges of a shot, which also reveal seams.

``store.get(table, inputs, compute)`` calls ``compute`` only if nothing is stored for these inputs. Literal words and
numbers among the inputs mark revisions of an algorithm, so that results of other revisions are not reused.
"""

import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache, cached_property, partial
from itertools import pairwise
from typing import Any

import numpy as np

from faceloom.curation.analysis.census import census_times
from faceloom.curation.analysis.census_scan import CensusFrames, PanelLocator, scan_census_frames
from faceloom.curation.analysis.embeddings import LaneEmbedding, LaneObservations, embed_lanes
from faceloom.curation.analysis.first_look import compute_look_gap_s
from faceloom.curation.analysis.parts import SourceSegment
from faceloom.curation.analysis.people import PersonInShot
from faceloom.curation.analysis.pictures import FrameThumbnails
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.shots import find_shots
from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable, NotAnalysed, hash_inputs
from faceloom.curation.analysis.store.tables import (
    CENSUS_TABLE,
    CHANGES_TABLE,
    EMBLEMS_TABLE,
    LANE_EMBEDDINGS_TABLE,
    LOOKS_TABLE,
    MISHAPS_TABLE,
    OVERLAYS_TABLE,
    PANELS_TABLE,
    PHOTO_DISTANCES_TABLE,
    SHOTS_TABLE,
    SILHOUETTES_TABLE,
    STEPS,
    TRACKS_TABLE,
    WATERMARKS_TABLE,
)
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.analysis.track import TRACK_BYTES, Sightings, refit_sightings, sight
from faceloom.curation.character.foreground import find_dark_foreground
from faceloom.curation.character.main_person import Cast
from faceloom.curation.character.recognition import MODEL_KEY, NETWORKS, Embedder
from faceloom.curation.character.silhouettes import keep_lasting_silhouettes
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.frames.changes import ChangeFinder, FrameChanges
from faceloom.curation.frames.regions import crop_to_region, is_inside, to_frame_coordinates, to_region_coordinates
from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.motion.geometry import POSE_TAGS
from faceloom.curation.overlays.cut_captions import find_cut_captions
from faceloom.curation.overlays.emblems import EmblemFinder
from faceloom.curation.overlays.flashes import find_flashes
from faceloom.curation.overlays.insets import InsetFinder
from faceloom.curation.overlays.overlay_search import choose_search_frames
from faceloom.curation.overlays.overlays import ShotOverlays, find_pop_ups
from faceloom.curation.overlays.own_picture import find_camera_region
from faceloom.curation.overlays.walls import find_panel_before_wall
from faceloom.curation.overlays.watermarks import WatermarkFinder
from faceloom.curation.planning.model_files import (
    census_weights,
    list_overlay_weights,
    needs_overlay_probe,
    silhouette_weights,
)
from faceloom.curation.quality.mishaps import choose_looks, find_conversion_errors
from faceloom.curation.shots.rechecks import EditVerifier
from faceloom.curation.shots.steps import FrameStepFinder, FrameStepMaps
from faceloom.curation.stored_settings import store_section
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Box, Region
from faceloom.landmarks.lips import LIPS_KEY, get_lip_tags
from faceloom.video.shared_reader import SharedReader
from faceloom.weights.models import file_sha256, sha256_of, user_path

_MAX_PANEL_FRACTION = 0.8
"""A panel that covers at least this fraction of the image more often ends at a door frame than at a seam."""


class SegmentReader:
    """Reads or computes the pixel-based analysis results of one part of a clip.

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
        part: SourceSegment,
        store: AnalysisStore,
        tools: FaceTools | None,
        config: CurationConfig,
        clock: StepClock,
        export_fps: float | None = None,
    ) -> None:
        self.part = part
        self.store = store
        self._tools = tools
        self._config = config
        self._clock = clock

        # The landmarks of a track share the worker's memory budget with the cached frames.
        track_mib = len(part.sampling.indices) * TRACK_BYTES / 2**20
        self.reader = SharedReader(part.probed, track_mib, config.run.face.kept_mib, export_fps)
        self._current_shot = part.sampling
        """The sampling of the shot whose census was requested last."""
        self._change_finder = ChangeFinder(self._size)
        self._emblem_finder = EmblemFinder(self._size)
        self._step_finder = FrameStepFinder(self._change_finder) if config.edits.find else None
        self._thumbnails = FrameThumbnails()

    @property
    def has_transparency(self) -> bool:
        """Whether a frame that was decoded so far has transparent areas."""
        return self.reader.transparent

    def get_looks(self) -> CensusFrames | None:
        """Return the detections for which the part was skipped, or None if they were made with other settings."""
        key = get_looks_key(self.part, self._config)
        if self.part.looks is None:
            return self.store.peek(LOOKS_TABLE, key)
        return self.store.record_result(LOOKS_TABLE, key, self.part.looks)

    def detect_shots(self) -> list[tuple[int, int]]:
        """Return the shots of the part, as ``(start, stop)`` spans of its sampled frames.

        With ``edits.find``, a cut that optical flow does not confirm is dropped.
        """
        sampling = self.part.sampling
        config = self._config.shots

        def find() -> list[tuple[int, int]]:
            self._plan_census(sampling)
            frames = self._iter_watched_frames() if self._needs_every_frame else self.reader.frames(sampling.indices)
            return find_shots(frames, config, self._thumbnails)

        with self._clock.step("shots"):
            spans = self.store.get(
                SHOTS_TABLE, [self._get_sampling_key(sampling), store_section("shots", config)], find
            )
        # Verify only cuts between spans of several frames. Each frame of a dissolve is a span of its own, and changes
        # too little to be confirmed as a cut.
        cuts = [cut for (start, cut), (_, stop) in pairwise(spans) if min(cut - start, stop - cut) > 1]
        false_cuts = self._find_false_cuts(cuts, sampling)
        # Leaving out a boundary joins the two spans that meet there.
        return [*pairwise([0, *(stop for _, stop in spans if stop not in false_cuts)])]

    @cached_property
    def changes(self) -> FrameChanges | None:
        """The frame-to-frame changes of every source frame of the part, or None if no setting needs them."""
        return (
            self._get_full_pass_result(CHANGES_TABLE, self._change_finder.changes) if self._needs_every_frame else None
        )

    @cached_property
    def steps(self) -> FrameStepMaps | None:
        """The optical flow at each suspected edit, or None unless ``edits.find`` is on."""
        return None if self._step_finder is None else self._get_full_pass_result(STEPS, self._step_finder.steps)

    @cached_property
    def _emblems(self) -> ShotOverlays:
        """The logos in the corners of the image, found across the whole part."""
        return self._get_full_pass_result(EMBLEMS_TABLE, self._emblem_finder.find_emblems)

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
        self._current_shot = sampling

        def read_frames() -> Iterator[np.ndarray]:
            self._plan_census(sampling)
            return self.reader.frames(np.searchsorted(self.part.probed.pts_s, times_s))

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
                most_people=max_people,
                edges=inset_finder,
                skim=True,
            )

        def is_usable(census_frames: CensusFrames) -> bool:
            """Return whether a stored census serves.

            One that stopped at a crowd does only if that still counts as a crowd.
            """
            ended_early = len(census_frames.faces) < len(times_s) or (
                wants_silhouettes and not _has_silhouettes(census_frames)
            )
            return not ended_early or census_frames.count_people(character) > max_people

        @cache
        def get_inset_finder() -> InsetFinder:
            """Return the inset finder, after feeding it the census frames if the census came from the store."""
            # ``_looks`` is the number of frames that the finder has been fed.
            for frame in read_frames() if not inset_finder.looks else ():
                inset_finder.add(frame)
            return inset_finder

        def locate_panel(face: Box, others: Sequence[Box], content: Region) -> tuple[Region, float]:
            """Return the panel around ``face``, and the evidence for an inset there (see :data:`PanelLocator`).

            With ``overlays.find``, the panel is narrowed to what the camera filmed, without filler or the surroundings
            of an inset.
            """

            def find() -> tuple[Region, float]:
                panel, edges = find_panel_before_wall(get_inset_finder(), face, others, content)
                if camera_region_key:
                    panel = find_camera_region(edges, face, panel, content)
                return panel, edges.support(face, panel)

            camera_region_key = ["own picture", 2] if config.overlays.find else []
            place = [frames_key, face, others, content, *camera_region_key]
            return self.store.get(PANELS_TABLE, [*place, "no walls"], find, former_inputs=place)

        frames_key = hash_inputs([times_s, self._size])

        # Two census settings stay out of the key: ``fps`` is implied by the times, and ``rest`` only affects tracking.
        inputs: list[object] = [
            frames_key,
            _get_census_model_key(self._config),
            store_section("census", config.census, exclude={"fps", "rest"}),
        ]
        if wants_silhouettes:
            size_limits = character.min_face_window_share, character.second_face_area, character.second_face_frame_share
            inputs += [size_limits, [*map(sha256_of, silhouette_weights(config))]]
        former_inputs = [*inputs[:2], config.census.model_dump(mode="json", exclude={"fps", "rest"}), *inputs[3:]]
        return self.store.get(CENSUS_TABLE, inputs, scan, is_usable, former_inputs), locate_panel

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
            frames = self.reader.frames(np.searchsorted(self.part.probed.pts_s, times_s))
            return find_conversion_errors(zip(frames, faces, strict=True), self._tools.finder)

        boxes = [[face.box for face in frame_faces] for frame_faces in faces]
        try:
            return self.store.get(
                MISHAPS_TABLE, [times_s, self._size, boxes, _get_census_model_key(self._config)], find
            )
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
            frames = self.reader.frames(np.searchsorted(self.part.probed.pts_s, times_s))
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
        """Whether lanes get face recognition embeddings. Without loaded models, they can still come from the store."""
        return self._config.people.find and (self._tools is None or self._tools.embedder is not None)

    def compute_embeddings(self, lanes: Sequence[LaneObservations]) -> list[LaneEmbedding | None]:
        """Return the face recognition embedding of each of a shot's lanes.

        An entry is None if it is not stored and there is no footage. That is no error, because selection does not need
        it.
        """
        model = self._config.people.model
        pts_s = self.part.probed.pts_s

        @cache
        def embed_all_lanes() -> list[LaneEmbedding]:
            assert self._tools is not None
            assert self._tools.embedder is not None
            times_s = sorted({observation.time_s for lane in lanes for observation in lane.views})
            frames = zip(times_s, self.reader.frames(np.searchsorted(pts_s, times_s)), strict=True)
            return embed_lanes(lanes, frames, self._tools.embedder, float(pts_s[0]))

        def get_embedding(index: int) -> LaneEmbedding | None:
            lane = lanes[index]
            observation_keys = [(observation.time_s, observation.face.points) for observation in lane.views]
            inputs = [
                lane.lane,
                lane.t0_s,
                lane.t1_s,
                lane.face,
                observation_keys,
                self._size,
                model,
                Embedder.sha256_of(model),
                *POSE_TAGS.values(),
            ]
            try:
                return self.store.get(LANE_EMBEDDINGS_TABLE, inputs, lambda: embed_all_lanes()[index])
            except NotAnalysed:
                return None

        return [get_embedding(index) for index in range(len(lanes))]

    def measure_photo_distance(self, lane: LaneEmbedding) -> float | None:
        """Return the embedding distance between a lane and the nearest of the reference photos in ``people.photos``.

        A second face that was seen in the lane counts too. If the photos' embeddings are not available, return the
        distance that an earlier build has stored, or None.
        """
        people_config = self._config.people
        embeddings = [embedding for embedding in (lane.embedding, lane.stranger) if embedding is not None]

        # ``photos`` holds only the photos' checksums. Their embeddings, ``_faces``, are never stored, so a later run
        # may lack them. A peeked result must be recorded again to be saved with this build.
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
        if not self._config.overlays.find or (changes := self.changes) is None:
            return None
        search = partial(self._search_overlays, sampling, census_frames, changes)
        if (panel := _ignore_large_panel(panel, census_frames)) is None:
            return search(None)

        # A caption that crosses the panel's edge may be only doubtful inside it. A search of the whole frame settles
        # that.
        sure, doubtful = search(panel)
        return ShotOverlays(sure + find_cut_captions(doubtful, panel, lambda: search(None).sure), doubtful)

    def _search_overlays(
        self, sampling: Sampling, census_frames: CensusFrames, changes: FrameChanges, panel: Region | None
    ) -> ShotOverlays:
        """Return the overlays of one shot within ``panel``, or within the whole frame if that is None.

        The result combines text, images that pop up or flash, corner logos, and watermarks on faces, as far as the
        settings ask for them. Dark objects in the foreground are included as doubtful overlays.
        """
        face_boxes = [
            [face.box for face in frame_faces if is_inside(face.box, panel)] for frame_faces in census_frames.faces
        ]

        # The key of the search includes the hashes of its fitted models, unless they are in their first version.
        # ``laid_text`` tells captions from text in the scene. ``patches`` belongs to the *probe*, an optional
        # model that may refute a graphic, and that replaces the search for new colours.
        model_keys = self._config.weights.hash_refits("laid_text")
        if needs_overlay_probe(self._config):
            model_keys += ["veto", "no new colours", *self._config.weights.hash_refits("patches")]
        # The 3 is the revision of the search.
        search_key = ["thorough", 3, *model_keys, *(panel or ()), "no scene"]
        wants_watermarks = self._config.overlays.watermarks

        @cache
        def get_watermark_finder() -> WatermarkFinder:
            assert self._tools is not None
            assert self._tools.overlays is not None
            times_s = sampling.times_s[choose_search_frames(sampling.times_s)]
            faces = _list_nearest_faces(face_boxes, census_frames.times_s, times_s)
            return WatermarkFinder(self._tools.overlays.finder, times_s, faces)

        def find_watermarks() -> ShotOverlays:
            finder = get_watermark_finder()
            if not finder.seen:  # The other overlays came from the store, so the frames were not read yet.
                for frame in self.reader.frames(sampling.indices[choose_search_frames(sampling.times_s)]):
                    finder.add(frame)
            return ShotOverlays(finder.found, [])

        def find() -> ShotOverlays:
            return self._find_overlays_in_frames(
                sampling,
                census_frames.times_s,
                face_boxes,
                changes,
                panel,
                get_watermark_finder if wants_watermarks else None,
            )

        inputs = [
            self._get_sampling_key(sampling),
            face_boxes,
            CHANGES_TABLE.revision,
            [*map(sha256_of, list_overlay_weights(self._config))],
        ]
        with self._clock.step("overlays"):
            overlays = self.store.get(OVERLAYS_TABLE, [*inputs, *search_key], find)
            watermarks = (
                self.store.get(WATERMARKS_TABLE, [*inputs, "no eyes"], find_watermarks).sure if wants_watermarks else []
            )
            # This takes milliseconds, so it is not stored.
            panel_changes, cells_region = changes.between(*sampling.times_s[[0, -1]]).crop_to_panel(panel)
            flashes = to_frame_coordinates(find_flashes(panel_changes), cells_region)
        sure_emblems, doubtful_emblems = (
            [overlay for overlay in emblems if is_inside(overlay.box, panel)] for emblems in self._emblems
        )
        return ShotOverlays(overlays.sure + flashes + watermarks + sure_emblems, overlays.doubtful + doubtful_emblems)

    def _find_overlays_in_frames(
        self,
        sampling: Sampling,
        census_times_s: np.ndarray,
        face_boxes: Sequence[list[Box]],
        changes: FrameChanges,
        panel: Region | None,
        get_watermark_finder: Callable[[], WatermarkFinder] | None,
    ) -> ShotOverlays:
        """Decode some frames of a shot, and return its text, pop-ups and dark foregrounds, in frame coordinates.

        Args:
            face_boxes: The faces within the panel, for each census frame.
            panel: The region to search, or None for the whole frame.
            get_watermark_finder: Returns a finder that is fed the same frames, so that they are decoded only once. None
                if watermarks are not wanted.
        """
        assert self._tools is not None
        assert self._tools.overlays is not None
        times_s = sampling.times_s
        panel_changes, cells_region = changes.crop_to_panel(panel)
        frame_indices = choose_search_frames(times_s)
        search_times_s = times_s[frame_indices]
        nearest_faces = _list_nearest_faces(face_boxes, census_times_s, search_times_s)
        faces_in_region, faces_in_cells = (
            [to_region_coordinates(boxes, region) for boxes in nearest_faces] for region in (panel, cells_region)
        )
        dark_boxes: list[Box | None] = []

        def read_frames() -> Iterator[np.ndarray]:
            """Yield the search region of each frame, and meanwhile look for dark foregrounds and watermarks."""
            for frame, frame_faces in zip(
                self.reader.frames(sampling.indices[frame_indices]), faces_in_region, strict=True
            ):
                dark_boxes.append(find_dark_foreground(image := crop_to_region(frame, panel), frame_faces))
                if get_watermark_finder is not None:
                    get_watermark_finder().add(frame)
                yield image

        probe = self._tools.probe if needs_overlay_probe(self._config) else None
        searched_overlays = self._tools.overlays.find(read_frames(), search_times_s, faces_in_region, probe)

        # The search does not see the frame changes, so images that pop up are found separately.
        pop_ups = find_pop_ups(search_times_s, panel_changes.between(times_s[0], times_s[-1]), faces_in_cells)

        # A dark foreground object is assumed to last from the previous searched frame until the next one.
        ends_s = times_s[[0, *frame_indices, -1]].tolist()
        dark_foregrounds = (
            TimedBox(box, ends_s[index], ends_s[index + 2]) for index, box in enumerate(dark_boxes) if box
        )
        sure, doubtful = (
            to_frame_coordinates(searched_boxes, panel) + to_frame_coordinates(pop_up_boxes, cells_region)
            for searched_boxes, pop_up_boxes in zip(searched_overlays, pop_ups, strict=True)
        )
        return ShotOverlays(sure, doubtful + to_frame_coordinates(dark_foregrounds, panel))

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
        """Track the main face of ``cast`` through the frames of ``sampling`` with :func:`sight`, and drop the false cuts.

        Args:
            canonical: The reference face mesh to which poses are fitted.
            one_shot: The frames are known to be one shot, so do not search for cuts and dissolves.
            panel: The face's panel, to which poses and image changes then refer.
            recognise: Also compute the embeddings of ``identity_check.model``, if one is set.
        """
        config = self._config
        recognition_model = NETWORKS.get(config.identity_check.model) if recognise else None

        def run_tracker() -> Sightings:
            # Cache the frames of the whole shot, which its other lanes read too. If they do not all fit, prefer those
            # that the overlay search will need.
            shot = self._current_shot
            self.reader.plan_span(
                shot.indices, shot.indices[choose_search_frames(shot.times_s)] if config.overlays.find else ()
            )
            tools = self._tools
            frames = self.reader.frames(sampling.indices)
            assert tools is not None
            thumbnails = self._thumbnails.select_frames(self.part.sampling.indices, sampling.indices)
            return sight(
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
            )

        inputs = {
            "frames": self._get_sampling_key(sampling),
            "census": [cast.times_s, [face and [face.box, face.enlarged] for face in cast.main]],
            "networks": [
                _get_census_model_key(self._config),
                recognition_model and file_sha256(user_path(recognition_model.file, MODEL_KEY)),
            ],
            "rest": config.census.rest,
            "shots": None if one_shot else store_section("shots", config.shots),
            "panel": panel,
        }
        with self._clock.step("landmarks"):
            sightings = self._get_sightings(inputs, run_tracker, canonical, panel)
        false_cuts = self._find_false_cuts(sightings.cuts, sampling, panel)
        return replace(sightings, cuts=[cut for cut in sightings.cuts if cut not in false_cuts])

    def _get_sightings(
        self,
        inputs: dict[str, Any],
        run_tracker: Callable[[], Sightings],
        canonical: CanonicalFace,
        panel: Region | None,
    ) -> Sightings:
        """Return the stored sightings for ``inputs``, or else those of ``run_tracker``.

        Sightings whose lips were corrected by former rules, or not at all, serve only without the footage, to read a
        dataset's analysis as it was made. If they also lack :data:`POSE_TAGS`, their poses and rigid points are
        fitted again.
        """
        refit = partial(refit_sightings, panel=panel, canonical=canonical)
        uncorrected_inputs = {**inputs, **POSE_TAGS}
        tagged_inputs = {**uncorrected_inputs, **get_lip_tags(self._config.weights)}
        if not self.store.footage:
            self.store.adopt(TRACKS_TABLE, tagged_inputs, {**uncorrected_inputs, LIPS_KEY: self._config.weights.lips})
            self.store.adopt(TRACKS_TABLE, tagged_inputs, inputs, refit)

        # Stored landmarks may be rounded. New ones are rounded before their fit too, so that reuse changes no byte.
        return self.store.get(
            TRACKS_TABLE,
            tagged_inputs,
            lambda: refit(self.store.round_result(TRACKS_TABLE, run_tracker())),
            former_inputs=uncorrected_inputs,
        )

    def _find_false_cuts(self, cuts: Sequence[int], sampling: Sampling, panel: Region | None = None) -> set[int]:
        """Return the cuts, as frames of ``sampling``, that optical flow does not confirm.

        The result is empty unless ``edits.find`` is on.
        """
        if not cuts or self.steps is None or self.changes is None:
            return set()

        verifier = EditVerifier(self.changes, self.steps, panel or (0, 0, *self._size), self._config.weights)
        with self._clock.step("shots"):
            return {cut for cut in cuts if not verifier.confirms_cut(sampling.times_s[cut - 1], sampling.times_s[cut])}

    @property
    def _size(self) -> tuple[int, int]:
        """The width and height of the part's frames."""
        return self.part.probed.width, self.part.probed.height

    @property
    def _needs_every_frame(self) -> bool:
        """Whether a setting needs the changes of every source frame, and not just the sampled frames."""
        config = self._config

        # These are the limits on passers-by, on repeated frames and on freezes. Each is None if its check is off.
        limits = config.character.max_passer_share, config.quality.repeat_fps, config.quality.max_held_s
        return config.edits.find or config.edits.replays or config.overlays.find or set(limits) != {None}

    def _iter_watched_frames(self) -> Iterator[np.ndarray]:
        """Iterate over the part's sampled frames, while feeding every source frame to the change, step and logo finders."""

        def watch(time_s: float, grey: np.ndarray) -> None:
            self._change_finder.add(time_s, grey)
            if self._step_finder is not None:
                self._step_finder.add(grey, is_key=self.reader.watches_key)
            self._emblem_finder.add(time_s, grey)

        return self.reader.iter_watched_frames(self.part.sampling.indices, self._change_finder.shape, watch)

    def _get_full_pass_result[T](self, table: AnalysisTable[T], get_result: Callable[[], T]) -> T:
        """Return a result that depends on every source frame, from the store or else from ``get_result``.

        Before that is called, the whole part is decoded, unless the shot detection has already done so.
        """

        def find() -> T:
            if not len(self._change_finder):  # Otherwise, the shot detection has already fed the finders.
                deque(self._iter_watched_frames(), maxlen=0)
            return get_result()

        with self._clock.step("shots"):
            return self.store.get(table, self._get_sampling_key(self.part.sampling), find)

    def _get_sampling_key(self, sampling: Sampling) -> list[Any]:
        """Return the values that identify the frames of ``sampling`` in a key of the store."""
        return [sampling.times_s, sampling.fps, self._size]

    def _plan_census(self, sampling: Sampling) -> None:
        """Tell the reader to cache the frames of ``sampling``, and to prefer the census frames if not all of them fit."""
        times_s = census_times(sampling.times_s, sampling.fps, self._config)
        self.reader.plan_span(sampling.indices, np.searchsorted(self.part.probed.pts_s, times_s))


def get_looks_key(part: SourceSegment, config: CurationConfig) -> list[Any]:
    """Return the values that identify the sparse search for a usable face in ``part``, in a key of the store."""
    return [
        part.sampling.times_s,
        (part.probed.width, part.probed.height),
        compute_look_gap_s(config, part.sampling.fps),
        _get_census_model_key(config),
        store_section("census", config.census, exclude={"fps", "rest"}),
    ]


def _get_census_model_key(config: CurationConfig) -> list[str]:
    """Return the values that identify the face models and their runtime in a key of the store."""
    return [config.landmarks.runtime, *map(sha256_of, census_weights(config))]


def _list_nearest_faces(
    face_boxes: Sequence[list[Box]], census_times_s: np.ndarray, times_s: np.ndarray
) -> list[list[Box]]:
    """Return, for each of ``times_s``, the entry of ``face_boxes`` that belongs to the nearest census frame."""
    return [face_boxes[int(np.abs(census_times_s - time_s).argmin())] for time_s in times_s]


def _has_silhouettes(census_frames: CensusFrames) -> bool:
    """Return whether the last census frame has no face or was searched for silhouettes.

    It is not searched if a crowd begins there.
    """
    # ``beside`` has an entry, keyed by ``id(face)``, for each face around which bodies were searched for.
    return not census_frames.faces[-1] or id(census_frames.faces[-1][0]) in (census_frames.beside or {})


def _ignore_large_panel(panel: Region | None, census_frames: CensusFrames) -> Region | None:
    """Return ``panel``, or None if it covers nearly the whole image inside the black bars."""
    return (
        panel if panel and math.prod(panel[2:]) < _MAX_PANEL_FRACTION * math.prod(census_frames.content[2:]) else None
    )
