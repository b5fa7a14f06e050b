"""All that the analysis asks of a clip's frames. Each answer comes from the store, or else from decoding and a network."""

import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache, cached_property, partial
from itertools import pairwise
from typing import Any

import numpy as np

from faceloom.curation._analyse.census import census_times
from faceloom.curation._analyse.embeddings import LaneEmbedding, LaneObservations, embed_lanes
from faceloom.curation._analyse.looks import CensusFrames, PanelLocator, scan_census_frames
from faceloom.curation._analyse.parts import SourceSegment
from faceloom.curation._analyse.people import PersonInShot
from faceloom.curation._analyse.pictures import FrameThumbnails
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._analyse.shots import find_shots
from faceloom.curation._analyse.store import AnalysisStore, AnalysisTable, NotAnalysed, T, hash_inputs
from faceloom.curation._analyse.tables import (
    CENSUS_TABLE,
    CHANGES_TABLE,
    EMBLEMS_TABLE,
    LANE_EMBEDDINGS_TABLE,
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
from faceloom.curation._analyse.tools import FaceTools
from faceloom.curation._analyse.track import TRACK_BYTES, Sightings, sight
from faceloom.curation._clock import StepClock
from faceloom.curation._frames.changes import ChangeFinder, FrameChanges
from faceloom.curation._frames.regions import crop_to_region, is_inside, to_frame_coordinates, to_region_coordinates
from faceloom.curation._frames.timed_boxes import TimedBox
from faceloom.curation._overlays.cut_captions import find_cut_captions
from faceloom.curation._overlays.emblems import EmblemFinder
from faceloom.curation._overlays.insets import InsetFinder
from faceloom.curation._overlays.lettering import track_text_lines
from faceloom.curation._overlays.overlay_search import choose_search_frames
from faceloom.curation._overlays.overlays import (
    ShotOverlays,
    choose_text_search_frames,
    classify_overlays,
    find_pop_ups,
)
from faceloom.curation._overlays.own_picture import find_camera_region
from faceloom.curation._overlays.panels import find_panel
from faceloom.curation._overlays.watermarks import WatermarkFinder
from faceloom.curation._quality.mishaps import choose_looks, find_conversion_errors
from faceloom.curation._shots.rechecks import EditVerifier
from faceloom.curation._shots.steps import FrameStepFinder, FrameStepMaps
from faceloom.curation.character._character import Cast
from faceloom.curation.character._foreground import find_dark_foreground
from faceloom.curation.character._recognition import MODEL_KEY, NETWORKS, Embedder
from faceloom.curation.character._silhouettes import keep_lasting_silhouettes
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage._shared_reader import SharedReader
from faceloom.curation.model_files import _needs_overlay_probe, _overlay_weights, _silhouette_weights, census_weights
from faceloom.landmarks.landmarker import Box, Region
from faceloom.weights.models import file_sha256, sha256_of, user_path

_NEARLY_ALL = 0.8  # of the picture: such a panel more often ends at a door frame than at a seam


class SegmentReader:
    """The frames of one ``part`` of a clip. Without ``tools``, what the ``store`` lacks raises :class:`NotAnalysed`.

    With them, methods raise :class:`VideoError` and whatever a decoder or model raises.
    With ``export_fps``, the ``reader`` also keeps frames for an export at that rate.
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
        track_mib = len(part.sampling.indices) * TRACK_BYTES / 2**20
        self.reader = SharedReader(part.probed, track_mib, config.run.face.kept_mib, export_fps)
        self._shot = part.sampling  # whose census was asked for last
        self._watcher, self._corners = ChangeFinder(self._size), EmblemFinder(self._size)
        self._stepper = FrameStepFinder(self._watcher) if config.edits.find and config.edits.recheck else None
        self._pictures = FrameThumbnails()

    @property
    def has_transparency(self) -> bool:
        """Whether the reader has met transparent parts."""
        return self.reader.transparent

    def detect_shots(self) -> list[tuple[int, int]]:
        """The spans of the sampled frames between cuts."""
        sampling = self.part.sampling
        config = self._config.shots

        def find() -> list[tuple[int, int]]:
            self._plan_census(sampling)
            frames = self._iter_watched_frames() if self._watches else self.reader.frames(sampling.indices)
            return find_shots(frames, sampling.fps, config, self._pictures)

        with self._clock.step("shots"):
            spans = self.store.get(
                SHOTS_TABLE, [self._get_sampling_key(sampling), config.model_dump(mode="json")], find
            )
        # Each frame of a dissolve is a span, and changes too little to be confirmed.
        cuts = [at for (start, at), (_, stop) in pairwise(spans) if min(at - start, stop - at) > 1]
        refuted = self._refute(cuts, sampling)
        return [*pairwise([0, *(stop for _, stop in spans if stop not in refuted)])]

    @cached_property
    def changes(self) -> FrameChanges | None:
        """The changes of every source frame of the part; None if the settings need none."""
        return self._of_every_frame(CHANGES_TABLE, self._watcher.changes) if self._watches else None

    @cached_property
    def steps(self) -> FrameStepMaps | None:
        """The steps of the part that may be edits; None without ``edits.recheck``."""
        return None if self._stepper is None else self._of_every_frame(STEPS, self._stepper.steps)

    @cached_property
    def _emblems(self) -> ShotOverlays:
        return self._of_every_frame(EMBLEMS_TABLE, self._corners.find_emblems)

    def run_census(
        self, sampling: Sampling, *, of_everybody: bool, of_crowd: bool = False
    ) -> tuple[CensusFrames, PanelLocator]:
        """The census frames of ``sampling``. A census ``of_everybody`` may look for silhouettes.

        It ends at a crowd, unless it is ``of_crowd``.
        """
        config = self._config
        character = self._config.character
        times_s = census_times(sampling.times_s, sampling.fps, config)
        most = character.max_people if of_everybody and not of_crowd else math.inf
        silhouettes = of_everybody and character.silhouettes
        edges = InsetFinder()
        self._shot = sampling

        def frames() -> Iterator[np.ndarray]:
            self._plan_census(sampling)
            return self.reader.frames(np.searchsorted(self.part.probed.pts_s, times_s))

        def look() -> CensusFrames:
            tools = self._tools
            assert tools is not None
            beside = tools._silhouettes if silhouettes else None
            given = frames(), times_s, tools.finder, beside, character
            return scan_census_frames(*given, most_people=most, edges=edges, skim=config.census.skim)

        def usable(looks: CensusFrames) -> bool:
            """A search that ended at a crowd serves only while that still is one."""
            ended = len(looks.faces) < len(times_s) or (silhouettes and not _has_silhouettes(looks))
            return not ended or looks.count_people(character) > most

        @cache
        def seen_edges() -> InsetFinder:
            for frame in frames() if not edges._looks else ():
                edges.add(frame)
            return edges

        def borders(face: Box, others: Sequence[Box] | None, content: Region) -> tuple[Region, float]:
            def find() -> tuple[Region, float]:
                panel = content if others is None else find_panel(seen_edges(), face, others, content)
                if unwrapped:
                    panel = find_camera_region(seen_edges(), face, panel, content)
                return panel, seen_edges().support(face, panel)

            unwrapped = ["own picture", 2] if others is not None and config.overlays.find else []
            return self.store.get(PANELS_TABLE, [shown, face, others, content, *unwrapped], find)

        shown = hash_inputs([times_s, self._size])
        inputs: list[object] = [
            shown,
            self._get_census_model_key(),
            config.census.model_dump(mode="json", exclude={"fps", "rest"}),
        ]
        if silhouettes:
            reach = character.min_face_window_share, character.second_face_area, character.second_face_frame_share
            inputs += [reach, [*map(sha256_of, _silhouette_weights(config))]]
        return self.store.get(CENSUS_TABLE, inputs, look, usable), borders

    def detect_conversion_errors(self, looks: CensusFrames, panel: Region | None = None) -> dict[str, float]:
        """The statistics of ``video.vet`` for the shot of ``looks``; none if they need footage that is not there.

        The faces in a ``panel`` are asked again if the shot has a mishap.
        """
        if not self._config.video.vet:
            return {}
        if panel and any(self.detect_conversion_errors(looks).values()):
            looks = replace(looks, faces=[[one for one in each if is_inside(one.box, panel)] for each in looks.faces])
        chosen = choose_looks(looks.faces)
        times_s = looks.times_s[chosen]
        faces = [looks.faces[at] for at in chosen]

        def find() -> dict[str, float]:
            assert self._tools is not None
            frames = self.reader.frames(np.searchsorted(self.part.probed.pts_s, times_s))
            return find_conversion_errors(zip(frames, faces, strict=True), self._tools.finder)

        boxes = [[face.box for face in present] for present in faces]
        try:
            return self.store.get(MISHAPS_TABLE, [times_s, self._size, boxes, self._get_census_model_key()], find)
        except NotAnalysed:
            return {}

    def separate_bodies(self, person: PersonInShot, looks: CensusFrames) -> PersonInShot:
        """``person`` with the silhouettes of their panel alone, unless that needs footage that is not there.

        In the whole frame, bodies merge across a seam.
        """
        if person.silhouettes is None or (panel := _unless_nearly_all(person.census._panel, looks)) is None:
            return person
        faces = {look: face.box for look, face in enumerate(person.census.cast.main) if face}
        times_s = looks.times_s[list(faces)]

        def find() -> ShotOverlays:
            assert self._tools is not None
            assert self._tools._silhouettes is not None
            frames = self.reader.frames(np.searchsorted(self.part.probed.pts_s, times_s))
            bodies = list[TimedBox]()
            for frame, face, at_s in zip(frames, faces.values(), times_s, strict=True):
                bodies += (
                    TimedBox(box, at_s, at_s) for box in self._tools._silhouettes.search_panel(frame, face, panel)
                )
            return ShotOverlays(bodies, [])

        weights = [*map(sha256_of, _silhouette_weights(self._config))]
        inputs = [times_s, self._size, [*faces.values()], panel, self._config.character.min_face_window_share, weights]
        found: dict[int, list[Box]] = {look: [] for look in faces}
        try:
            for each in self.store.get(SILHOUETTES_TABLE, inputs, find).sure:
                found[int(np.searchsorted(looks.times_s, each.t0_s))].append(each.box)
        except NotAnalysed:
            return person
        return replace(person, silhouettes=keep_lasting_silhouettes(found, panel))

    @property
    def computes_embeddings(self) -> bool:
        """Whether lanes get embeddings."""
        return self._config.people.find and (self._tools is None or self._tools._embedder is not None)

    def compute_embeddings(self, lanes: Sequence[LaneObservations]) -> list[LaneEmbedding | None]:
        """Those of the ``lanes`` of a shot. None for one that is not stored, without footage: selecting does not need it."""
        model = self._config.people.model
        pts_s = self.part.probed.pts_s

        @cache
        def embedded() -> list[LaneEmbedding]:
            assert self._tools is not None
            assert self._tools._embedder is not None
            times_s = sorted({view.time_s for lane in lanes for view in lane.views})
            frames = zip(times_s, self.reader.frames(np.searchsorted(pts_s, times_s)), strict=True)
            return embed_lanes(lanes, frames, self._tools._embedder, float(pts_s[0]))

        def one(at: int) -> LaneEmbedding | None:
            lane = lanes[at]
            views = [(view.time_s, view.face.points) for view in lane.views]
            inputs = [lane.lane, lane.t0_s, lane.t1_s, lane.face, views, self._size, model, Embedder.sha256_of(model)]
            try:
                return self.store.get(LANE_EMBEDDINGS_TABLE, inputs, lambda: embedded()[at])
            except NotAnalysed:
                return None

        return [one(at) for at in range(len(lanes))]

    def measure_photo_distance(self, lane: LaneEmbedding) -> float | None:
        """How far ``lane`` is from the nearest of ``people.photos``. Without the photos, None unless it is stored."""
        people = self._config.people
        seen = [each for each in (lane.embedding, lane.stranger) if each is not None]
        if not people._faces:
            stored = self.store.peek(PHOTO_DISTANCES_TABLE, [people.photos, seen])
            return (
                None
                if stored is None
                else self.store.record_result(PHOTO_DISTANCES_TABLE, [people.photos, seen], stored)
            )
        distance = np.linalg.norm(np.array(seen)[:, None] - np.array(people._faces), axis=2).min()
        return self.store.record_result(PHOTO_DISTANCES_TABLE, [people.photos, seen], round(float(distance), 4))

    def detect_overlays(
        self, sampling: Sampling, looks: CensusFrames, panel: Region | None = None
    ) -> ShotOverlays | None:
        """Those of the shot ``sampling``, whose census frames are ``looks``; None if they are not searched for.

        A ``panel`` is cut out first: while another one moves, all that stands still in it would look like a logo.
        """
        if not self._config.overlays.find or (changes := self.changes) is None:
            return None
        search = partial(self._search_overlays, sampling, looks, changes)
        if (panel := _unless_nearly_all(panel, looks)) is None:
            return search(None)
        sure, doubtful = search(panel)
        return ShotOverlays(sure + find_cut_captions(doubtful, panel, lambda: search(None).sure), doubtful)

    def _search_overlays(
        self, sampling: Sampling, looks: CensusFrames, changes: FrameChanges, panel: Region | None
    ) -> ShotOverlays:
        faces = [[face.box for face in present if is_inside(face.box, panel)] for present in looks.faces]
        refits = self._config.weights.hash_refits("laid_text")
        if probes := _needs_overlay_probe(self._config):
            refits += ["veto", "no new colours", *self._config.weights.hash_refits("patches")]
        thorough = ["thorough", 3, *refits] if self._config.overlays.thorough else []  # 3: the revision of that search
        seeks_marks = bool(thorough) and self._config.overlays.watermarks
        former = self._config.history.fixes < 1

        def list_faces(at: Sequence[int]) -> list[list[Box]]:
            return [faces[int(np.abs(looks.times_s - time_s).argmin())] for time_s in sampling.times_s[at]]

        @cache
        def watch_faces() -> WatermarkFinder:
            assert self._tools is not None
            assert self._tools._overlays is not None
            at = choose_search_frames(sampling.times_s)
            return WatermarkFinder(self._tools._overlays.finder, sampling.times_s[at], list_faces(at), former=former)

        def find_marks() -> ShotOverlays:
            finder = watch_faces()
            if not finder.seen:  # the other overlays came from the store
                for frame in self.reader.frames(sampling.indices[choose_search_frames(sampling.times_s)]):
                    finder.add(frame)
            return ShotOverlays(finder.found, [])

        def find() -> ShotOverlays:
            assert self._tools is not None
            times_s = sampling.times_s
            search = self._tools._overlays if thorough else None
            cells, of_cells = changes._crop_to_panel(panel)
            seen_in = panel if search else of_cells  # the quick search compares its lines with the cells
            everybody = to_region_coordinates((box for present in faces for box in present), of_cells)
            at = choose_search_frames(times_s) if search else choose_text_search_frames(times_s, cells, everybody)
            near, in_cells = (
                [to_region_coordinates(each, region) for each in list_faces(at)] for region in (seen_in, of_cells)
            )
            dark: list[Box | None] = []

            def frames() -> Iterator[np.ndarray]:
                for frame, present in zip(self.reader.frames(sampling.indices[at]), near, strict=True):
                    dark.append(find_dark_foreground(picture := crop_to_region(frame, seen_in), present))
                    if seeks_marks:
                        watch_faces().add(frame)
                    yield picture

            shot = times_s[at], cells.between(times_s[0], times_s[-1]), in_cells
            if search:
                probe = self._tools._probe if probes else None
                seen, popped = search.find(frames(), times_s[at], near, probe), find_pop_ups(*shot)
            else:
                assert self._tools._lettering is not None
                seen = classify_overlays(track_text_lines(frames(), near, self._tools._lettering), *shot)
                popped = ShotOverlays([], [])
            ends_s = times_s[[0, *at, -1]].tolist()
            unlit = (TimedBox(box, ends_s[look], ends_s[look + 2]) for look, box in enumerate(dark) if box)
            sure, doubtful = (
                to_frame_coordinates(a, seen_in) + to_frame_coordinates(b, of_cells)
                for a, b in zip(seen, popped, strict=True)
            )
            return ShotOverlays(sure, doubtful + to_frame_coordinates(unlit, seen_in))

        inputs = [
            self._get_sampling_key(sampling),
            faces,
            CHANGES_TABLE.revision,
            [*map(sha256_of, _overlay_weights(self._config))],
        ]
        of_marks = inputs if former else [*inputs, "no eyes"]
        # Today's search finds a part of what the former one found, so a shot without a find is not decoded again.
        if seeks_marks and not former and (earlier := self.store.peek(WATERMARKS_TABLE, inputs)) and not earlier.sure:
            self.store.record_result(WATERMARKS_TABLE, of_marks, earlier)
        with self._clock.step("overlays"):
            found = self.store.get(OVERLAYS_TABLE, [*inputs, *thorough, *(panel or ())], find)
            marks = self.store.get(WATERMARKS_TABLE, of_marks, find_marks).sure if seeks_marks else []
        sure, doubtful = ([each for each in kind if is_inside(each.box, panel)] for kind in self._emblems)
        return ShotOverlays(found.sure + marks + sure, found.doubtful + doubtful)

    def track_face(
        self, sampling: Sampling, cast: Cast, *, one_shot: bool, panel: Region | None = None, recognise: bool = True
    ) -> Sightings:
        """The main face of ``cast`` in the frames of ``sampling``. See :func:`sight` for the other arguments."""
        config = self._config
        network = NETWORKS.get(config.identity_check.model) if recognise else None

        def follow() -> Sightings:
            shot = self._shot
            self.reader.plan_span(
                shot.indices, shot.indices[choose_search_frames(shot.times_s)] if config.overlays.thorough else ()
            )
            tools = self._tools
            frames = self.reader.frames(sampling.indices)
            assert tools is not None
            given = frames, sampling.times_s, sampling.fps, cast, tools.finder, tools.canonical, self._size, config
            whole = self._pictures.select_frames(self.part.sampling.indices, sampling.indices)
            return sight(*given, one_shot, tools.recogniser if recognise else None, panel, whole)

        inputs = {
            "frames": self._get_sampling_key(sampling),
            "census": [cast.times_s, [face and [face.box, face.enlarged] for face in cast.main]],
            "networks": [self._get_census_model_key(), network and file_sha256(user_path(network.file, MODEL_KEY))],
            "rest": config.census.rest,
            "shots": None if one_shot else config.shots.model_dump(mode="json"),
            "panel": panel,
        }
        with self._clock.step("landmarks"):
            seen = self.store.get(TRACKS_TABLE, inputs, follow)
        refuted = self._refute(seen.cuts, sampling, panel)
        return replace(seen, cuts=[at for at in seen.cuts if at not in refuted])

    def _refute(self, cuts: Sequence[int], sampling: Sampling, panel: Region | None = None) -> set[int]:
        """The ``cuts``, as frames of ``sampling``, that ``edits.recheck`` finds to be none."""
        if not cuts or self.steps is None or self.changes is None:
            return set()
        paced = self._config.history.fixes >= 1
        recheck = EditVerifier(self.changes, self.steps, panel or (0, 0, *self._size), self._config.weights, paced)
        with self._clock.step("shots"):
            return {at for at in cuts if not recheck.confirms_cut(sampling.times_s[at - 1], sampling.times_s[at])}

    @property
    def _size(self) -> tuple[int, int]:
        return self.part.probed.width, self.part.probed.height

    @property
    def _watches(self) -> bool:
        config = self._config
        limits = config.character.max_passer_share, config.quality.repeat_fps, config.quality.max_held_s
        return config.edits.find or config.edits.replays or config.overlays.find or set(limits) != {None}

    def _iter_watched_frames(self) -> Iterator[np.ndarray]:
        def watch(time_s: float, grey: np.ndarray) -> None:
            self._watcher.add(time_s, grey)
            if self._stepper is not None:
                self._stepper.add(grey, is_key=self.reader._watches_key)
            self._corners.add(time_s, grey)

        return self.reader._iter_watched_frames(self.part.sampling.indices, self._watcher.shape, watch)

    def _of_every_frame(self, table: AnalysisTable[T], result: Callable[[], T]) -> T:
        def find() -> T:
            if not len(self._watcher):  # else the search for shots has seen them
                deque(self._iter_watched_frames(), maxlen=0)
            return result()

        with self._clock.step("shots"):
            return self.store.get(table, self._get_sampling_key(self.part.sampling), find)

    def _get_sampling_key(self, sampling: Sampling) -> list[Any]:
        return [sampling.times_s, sampling.fps, self._size]

    def _get_census_model_key(self) -> list[str]:
        return [self._config.landmarks.runtime, *map(sha256_of, census_weights(self._config))]

    def _plan_census(self, sampling: Sampling) -> None:
        times_s = census_times(sampling.times_s, sampling.fps, self._config)
        self.reader.plan_span(sampling.indices, np.searchsorted(self.part.probed.pts_s, times_s))


def _has_silhouettes(looks: CensusFrames) -> bool:
    """Whether they were searched for in the last frame, too, which they are not if a crowd begins there."""
    return not looks.faces[-1] or id(looks.faces[-1][0]) in (looks.beside or {})


def _unless_nearly_all(panel: Region | None, looks: CensusFrames) -> Region | None:
    return panel if panel and math.prod(panel[2:]) < _NEARLY_ALL * math.prod(looks.content[2:]) else None
