"""Frames a kept clip anew in one of a model's sizes, and judges what depends on the crop."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np

from faceloom.curation._analyse.census import census_times
from faceloom.curation._analyse.looks import CensusFrames, scan_census_frames
from faceloom.curation._select.sizing import blame_enlargement, frame_subject
from faceloom.curation._select.snapping import fit_crop
from faceloom.curation.character._bystanders import bystanders
from faceloom.curation.character._character import Cast, _link_face_tracks, face_height_px
from faceloom.curation.character._faces import FaceFinder
from faceloom.curation.character._silhouettes import (
    SilhouetteFinder,
    keep_lasting_silhouettes,
    merge_silhouettes_between,
)
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import CropWindow, head_boxes
from faceloom.curation.crop._export_crop import ExportConfig
from faceloom.curation.crop._neighbours import boxes_to_array
from faceloom.curation.crop._surroundings import ASIDE, Surroundings
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.measure.text import TEXT_LOOKS_PER_S, find_text
from faceloom.curation.model_files import _silhouette_weights, census_weights
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Box, Face, Region, landmark_box
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node


@dataclass(frozen=True)
class ExportCrops:
    """The crops that are ``wanted`` of a dataset that was curated with ``config``."""

    wanted: ExportConfig
    config: CurationConfig

    @property
    def matches_curation(self) -> bool:
        """Whether curation chose and judged these very crops."""
        return self.matches_main_sizes and self.wanted.small_size == self.config.export.small_size

    @property
    def matches_main_sizes(self) -> bool:
        """Whether it did so for all but the small size."""
        return (self.wanted.sizes, self.wanted.framing) == (self.config.export.sizes, self.config.export.framing)

    @property
    def limits_text(self) -> bool:
        """Whether a new crop must be searched for text."""
        return self.config.text.max_share is not None or self.config.text.max_face_share is not None

    @property
    def models(self) -> dict[str, str]:
        """What :class:`Reframer` loads, as :func:`bring_to_node` takes it."""
        text = dict.fromkeys(self.config.text.models if self.limits_text else (), "text.max_share")
        return {} if self.matches_curation else census_weights(self.config) | _silhouette_weights(self.config) | text


def get_stored_crop(meta: Mapping[str, Any]) -> CropWindow:
    """The crop that curation chose for the export of a sample."""
    x, y, w, h = meta["framed"]["crop_xywh"]
    width, height = meta["framed"]["size"]
    return CropWindow(x, y, w, h, meta["crop_mode"], (x, x + w), (width, height))


class Reframer:
    """Keeps the networks loaded that find faces, silhouettes and text."""

    def __init__(self, shapes: ExportCrops) -> None:
        bring_to_node(shapes.models)
        self._wanted = shapes.wanted
        self._config = shapes.config
        self._stored_sizes = shapes.wanted.sizes if shapes.matches_main_sizes else ()
        task_file = model_path("face_landmarker", "census")
        self._finder = FaceFinder(task_file, self._config.census, self._config.landmarks.runtime)
        character = self._config.character
        self._silhouettes = SilhouetteFinder(character) if character.silhouettes else None
        self._canonical = read_geometry(task_file)
        self._text = self._config.text.load("cpu") if shapes.limits_text else None

    def choose_crop(
        self,
        probed: Probe,
        shown: np.ndarray,
        fps: int,
        points: np.ndarray,
        times_s: np.ndarray,
        meta: Mapping[str, Any],
    ) -> tuple[CropWindow, str | None]:
        """The crop of the source's frames ``shown[T]`` at ``fps``, and why it cannot be used; None if it can.

        ``points[K, 478, 3]`` are the sample's landmarks at ``times_s[K]``. They say whose clip it is. ``meta`` has what
        curation knew from the whole shot: the person's panel, overlays, signs, passers, and neighbours who may look
        away here.
        """
        config = self._config
        size = (probed.width, probed.height)
        if self._stored_sizes and (stored := get_stored_crop(meta)).size in self._stored_sizes:
            return stored, None
        if given := meta.get(CUT_COLUMN, {}).get("crop"):
            return fit_crop(given, size, self._wanted.sizes), None
        looks_s = census_times(probed.pts_s[shown], fps, config)
        known = [landmark_box(each, *size) for each in points]
        reader = FrameReader(probed)
        # The clip's person may be small beside another face, so every face counts as a character and gets its silhouettes.
        everybody = config.character.model_copy(update={"second_face_area": 0.0})
        frames = reader.frames(np.searchsorted(probed.pts_s, looks_s))
        looks = scan_census_frames(frames, looks_s, self._finder, self._silhouettes, everybody)
        content = tuple(meta.get("panel_xywh", ())) or ((0, 0, *size) if reader.transparent else looks.content)
        within = (looks_s[0] <= times_s) & (times_s <= looks_s[-1])
        cast = _cast(looks_s, looks.faces, known, times_s)
        own = [box for box, inside in zip(known, within, strict=True) if inside]
        boxes = boxes_to_array(own + [face.box for face in cast.main if face is not None] or known)
        others = self._find_other_heads(
            cast, size, content[2] * content[3], float(np.median([box.area for box in known]))
        )
        neighbours, overlays, signs, passers = (
            [Box(*box) for box in meta.get(f"{kind}_xyxy", ())] for kind in ("others", "overlays", "signs", "passers")
        )
        people = others.pop("person") + neighbours
        searched = config.crop.search and self._wanted.framing == "auto"
        pictures: list[Box] = []
        if config.bystanders.allow_large:
            pictures = others["poster"]
            others["poster"] = []
        around = Surroundings(
            others, people, pictures, _bodies(looks, cast, content), overlays, signs, passers, searched
        )
        subject = around.make_subject(boxes, float(np.median(face_height_px(points, *size))), content)
        framed = blame_enlargement(frame_subject("", subject, around, self._wanted, config), self._wanted, config)
        crop = framed.crop
        statistics = framed.statistics
        if statistics["other_in_crop"]:
            return crop, "every crop of these sizes shows a second face"
        if self._text is not None and first_failure(statistics, config) is None:
            step = max(1, min(round(fps / TEXT_LOOKS_PER_S), len(shown)))
            viewed = shown[step // 2 :: step]
            nearest = np.abs(times_s - probed.pts_s[viewed][:, None]).argmin(axis=1)
            text = find_text(reader.frames(viewed), points[nearest], crop, self._text)
            statistics |= {"text_share": text.share, "face_text_share": text.face_share}
        broken = first_failure(statistics, config)
        if broken is None:
            return crop, None
        return crop, f"{broken.rule}: {in_words(broken.rule, broken.value, broken.threshold, config)}"

    def _find_other_heads(
        self, cast: Cast, size: tuple[int, int], frame_area: float, own_area: float
    ) -> dict[str, list[Box]]:
        """The heads that no crop may show, by their kind. As in curation, small faces and passers-by are tolerated."""
        character = self._config.character
        aside = bystanders(cast, size, self._canonical, self._config.bystanders)
        least = min(character.second_face_frame_share * frame_area, character.second_face_area * own_area)
        found: dict[str, list[Box]] = {kind: [] for kind in ("person", *ASIDE)}
        for track in cast.tracks:
            kind = next((one.kind for one in aside if one.faces is track), "person")
            if kind != "person" or sum(face.box.area >= least for face in track.values()) > character.max_contested_run:
                found[kind] += [
                    Box(*head) for head in head_boxes(boxes_to_array([f.box for f in track.values()])).tolist()
                ]
        return found


def _bodies(looks: CensusFrames, cast: Cast, content: Region) -> list[Box] | None:
    """The silhouettes beside the main face; None if they were not searched for."""
    if looks.beside is None:
        return None
    beside = {look: looks.beside[id(face)] for look, face in enumerate(cast.main) if face}
    return merge_silhouettes_between(
        keep_lasting_silhouettes(beside, content), looks.times_s, looks.times_s[0], looks.times_s[-1]
    )


def _cast(looks_s: np.ndarray, faces: list[list[Face]], known: list[Box], times_s: np.ndarray) -> Cast:
    """The cast whose main face is the one at the ``known`` boxes. Beyond their ``times_s``, it is the track that goes on."""

    def agrees(look: int, face: Face) -> bool:
        return face.box.continues(known[int(np.abs(times_s - looks_s[look]).argmin())])

    main: list[Face | None] = [None] * len(faces)
    rest = []
    for track in _link_face_tracks(faces):
        if any(agrees(look, face) for look, face in track.items()) and all(main[look] is None for look in track):
            for look, face in track.items():
                main[look] = face
        else:
            rest.append(track)
    others = [[face for face in present if face is not own] for own, present in zip(main, faces, strict=True)]
    return Cast(looks_s, main, others, rest)
