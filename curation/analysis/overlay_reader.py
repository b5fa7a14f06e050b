"""Provide the overlays of a shot, from the cache or else by searching its frames."""

from collections.abc import Callable, Iterator, Sequence
from functools import cache

import numpy as np

from faceloom.curation.analysis.census_scan import CensusFrames
from faceloom.curation.analysis.full_pass import FullPass
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.store.keys import get_sampling_key
from faceloom.curation.analysis.store.tables import CHANGES_TABLE, OVERLAYS_TABLE, WATERMARKS_TABLE
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.character.foreground import find_dark_foreground
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.frames.changes import FrameChanges
from faceloom.curation.frames.regions import crop_to_region, is_inside, to_frame_coordinates, to_region_coordinates
from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.overlays.flashes import find_flashes
from faceloom.curation.overlays.overlay_search import choose_search_frames
from faceloom.curation.overlays.overlays import ShotOverlays, find_pop_ups
from faceloom.curation.overlays.watermarks import WatermarkFinder
from faceloom.curation.planning.model_files import list_overlay_weights, needs_overlay_probe
from faceloom.landmarks.landmarker import Box, Region
from faceloom.video.shared_reader import SharedReader
from faceloom.weights.models import sha256_of


class OverlayReader:
    """Combines the searches for overlays in the shots of one segment.

    Args:
        reader: Decodes the segment's frames.
        full_pass: Supplies the logos in the corners of the segment.
        tools: The loaded models, or None to work from the store alone.
        clock: Records the time of the searches, as the step ``overlays``.
    """

    def __init__(
        self,
        segment: SourceSegment,
        reader: SharedReader,
        full_pass: FullPass,
        store: AnalysisStore,
        tools: FaceTools | None,
        config: CurationConfig,
        clock: StepClock,
    ) -> None:
        self._segment = segment
        self._reader = reader
        self._full_pass = full_pass
        self._store = store
        self._tools = tools
        self._config = config
        self._clock = clock

    def search(
        self, sampling: Sampling, census_frames: CensusFrames, changes: FrameChanges, panel: Region | None
    ) -> ShotOverlays:
        """Return the overlays of one shot within ``panel``, or within the whole frame if that is None.

        The result combines text, images that pop up or flash, corner logos, and watermarks on faces, as far as the
        settings ask for them. Dark objects in the foreground are included as doubtful overlays.
        """
        face_boxes = [
            [face.box for face in frame_faces if is_inside(face.box, panel)] for frame_faces in census_frames.faces
        ]
        panel_changes, cells_region = changes.between(*sampling.times_s[[0, -1]]).crop_to_panel(panel)

        # The key of the search includes the hashes of its fitted models, unless they are in their first version.
        # ``laid_text`` tells captions from text in the scene. ``patches`` belongs to the *probe*, an optional
        # model that may refute a graphic, and that replaces the search for new colours.
        model_keys = self._config.weights.hash_refits("laid_text")
        if needs_overlay_probe(self._config):
            model_keys += ["veto", "no new colours", *self._config.weights.hash_refits("patches")]
        # The 3 is the revision of the search. The literal words in the keys are likewise only markers of the algorithm,
        # and changing one makes the stored results unreachable.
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
            if not finder.num_frames:  # The other overlays came from the store, so the frames were not read yet.
                for frame in self._reader.frames(sampling.indices[choose_search_frames(sampling.times_s)]):
                    finder.add(frame)
            return ShotOverlays(finder.watermarks, [])

        def find() -> ShotOverlays:
            return self._find_overlays_in_frames(
                sampling,
                census_frames.times_s,
                face_boxes,
                panel,
                panel_changes,
                cells_region,
                get_watermark_finder if wants_watermarks else None,
            )

        inputs = [
            get_sampling_key(self._segment, sampling),
            face_boxes,
            CHANGES_TABLE.revision,
            [*map(sha256_of, list_overlay_weights(self._config))],
        ]
        with self._clock.step("overlays"):
            overlays = self._store.get(OVERLAYS_TABLE, [*inputs, *search_key], find)
            watermarks = (
                self._store.get(WATERMARKS_TABLE, [*inputs, "no eyes"], find_watermarks).sure
                if wants_watermarks
                else []
            )
            # This takes milliseconds, so it is not stored.
            flashes = to_frame_coordinates(find_flashes(panel_changes), cells_region)
        sure_emblems, doubtful_emblems = (
            [overlay for overlay in emblems if is_inside(overlay.box, panel)] for emblems in self._full_pass.emblems
        )
        return ShotOverlays(overlays.sure + flashes + watermarks + sure_emblems, overlays.doubtful + doubtful_emblems)

    def _find_overlays_in_frames(
        self,
        sampling: Sampling,
        census_times_s: np.ndarray,
        face_boxes: Sequence[list[Box]],
        panel: Region | None,
        panel_changes: FrameChanges,
        cells_region: Region | None,
        get_watermark_finder: Callable[[], WatermarkFinder] | None,
    ) -> ShotOverlays:
        """Decode some frames of a shot, and return its text, pop-ups and dark foregrounds, in frame coordinates.

        Args:
            face_boxes: The faces within the panel, for each census frame.
            panel: The region to search, or None for the whole frame.
            panel_changes: The shot's changes in the cells that lie within the panel.
            cells_region: The region of those cells, or None for the whole frame.
            get_watermark_finder: Returns a finder that is fed the same frames, so that they are decoded only once. None
                if watermarks are not wanted.
        """
        assert self._tools is not None
        assert self._tools.overlays is not None
        times_s = sampling.times_s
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
                self._reader.frames(sampling.indices[frame_indices]), faces_in_region, strict=True
            ):
                dark_boxes.append(find_dark_foreground(image := crop_to_region(frame, panel), frame_faces))
                if get_watermark_finder is not None:
                    get_watermark_finder().add(frame)
                yield image

        probe = self._tools.probe if needs_overlay_probe(self._config) else None
        searched_overlays = self._tools.overlays.find(read_frames(), search_times_s, faces_in_region, probe)

        # The search does not see the frame changes, so images that pop up are found separately.
        pop_ups = find_pop_ups(search_times_s, panel_changes, faces_in_cells)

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


def _list_nearest_faces(
    face_boxes: Sequence[list[Box]], census_times_s: np.ndarray, times_s: np.ndarray
) -> list[list[Box]]:
    """Return, for each of ``times_s``, the entry of ``face_boxes`` that belongs to the nearest census frame."""
    return [face_boxes[int(np.abs(census_times_s - time_s).argmin())] for time_s in times_s]
