"""Choose a new crop for a sample in one of a model's sizes, and check it against the rules that depend on the crop.

This is needed when an export asks for other sizes or another framing than curation used. It repeats a part of curation:

- The *census* detects faces in a sparse set of frames.
- The *cast* divides those faces into the clip's person and all others.
- A *character* is a person whose face is large enough to count.
- A *silhouette* is a body next to the person, and a *passer* is somebody who walks past. The crop avoids both.
- A *panel* is one rectangle of a split screen.
- An *overlay* is something that was laid over the footage, such as a logo. A *sign* is something that may be one.
- A *rule* is a threshold on a statistic of the crop, and ``first_failure`` returns the first that the crop fails.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np

from faceloom.curation.analysis.census import census_times
from faceloom.curation.analysis.census_scan import CensusFrames, scan_census_frames
from faceloom.curation.character.bystanders import find_bystanders
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.main_person import Cast, face_height_px, link_face_tracks
from faceloom.curation.character.silhouettes import (
    SilhouetteFinder,
    keep_lasting_silhouettes,
    merge_silhouettes_between,
)
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.crop.neighbours import boxes_to_array
from faceloom.curation.crop.surroundings import ASIDE, Surroundings
from faceloom.curation.crop.window import CropWindow, head_boxes
from faceloom.curation.measure.text import TEXT_LOOKS_PER_S
from faceloom.curation.overlays.text_lines import find_text
from faceloom.curation.planning.model_files import census_weights, silhouette_weights
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.crop_size import blame_enlargement, frame_subject
from faceloom.curation.selection.trim_bounds import fit_crop
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Box, Face, Region, landmark_box
from faceloom.shards.format.ledger_columns import TRIM_COLUMN
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node


@dataclass(frozen=True)
class ExportCrops:
    """The crop settings of an export, together with those of its dataset.

    Attributes:
        export_config: The sizes and framing that the export asks for.
        config: The configuration with which the dataset was curated.
    """

    export_config: ExportConfig
    config: CurationConfig

    @property
    def matches_curation(self) -> bool:
        """Whether curation already chose and checked exactly these crops, so that the stored ones can be used."""
        return self.matches_main_sizes and self.export_config.small_size == self.config.export.small_size

    @property
    def matches_main_sizes(self) -> bool:
        """Whether curation used the same sizes and framing, apart from the fallback size for small videos."""
        wanted = self.export_config
        curated = self.config.export
        return (wanted.sizes, wanted.framing, wanted.face_share) == (curated.sizes, curated.framing, curated.face_share)

    @property
    def limits_text(self) -> bool:
        """Whether the configuration limits text in the crop, so that a new crop must be searched for text."""
        return self.config.text.max_share is not None or self.config.text.max_face_share is not None

    @property
    def models(self) -> dict[str, str]:
        """The models that :class:`Reframer` loads, as :func:`bring_to_node` takes them. There are none if the stored
        crops can be used.
        """
        text_models = dict.fromkeys(self.config.text.models if self.limits_text else (), "text.max_share")
        return (
            {} if self.matches_curation else census_weights(self.config) | silhouette_weights(self.config) | text_models
        )


def get_stored_crop(meta: Mapping[str, Any]) -> CropWindow:
    """Return the export crop that curation stored in a sample's metadata."""
    x, y, w, h = meta["framed"]["crop_xywh"]
    width, height = meta["framed"]["size"]
    return CropWindow(x, y, w, h, meta["crop_mode"], (x, x + w), (width, height))


class Reframer:
    """Chooses new crops for samples. It keeps the models that detect faces, silhouettes and text loaded."""

    def __init__(self, shapes: ExportCrops) -> None:
        bring_to_node(shapes.models)
        self._export_config = shapes.export_config
        self._config = shapes.config
        self._stored_sizes = shapes.export_config.sizes if shapes.matches_main_sizes else ()
        task_file = model_path("face_landmarker", "census")
        self._face_finder = FaceFinder(task_file, self._config.census, self._config.landmarks.runtime)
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
        """Choose the crop of one clip.

        A stored crop that suits the export, or a crop that a reviewer drew, is used without further checks.

        Args:
            shown: The indices of the source frames that the clip shows, ``[T]``.
            fps: The clip's frame rate.
            points: The sample's normalised landmarks, ``[K, 478, 3]``, which identify the clip's person.
            times_s: The times of those landmarks, ``[K]``.
            meta: The sample's metadata. It has what curation learned from the whole shot: the person's panel, overlays,
                signs, passers, and neighbours who may be looking away in this clip.

        Returns:
            The crop, and the reason why it cannot be used, or None if it can.
        """
        config = self._config
        size = (probed.width, probed.height)

        # If only the fallback size differs from curation's settings, a stored crop of one of the main sizes is still
        # valid.
        if self._stored_sizes and (stored_crop := get_stored_crop(meta)).size in self._stored_sizes:
            return stored_crop, None
        if reviewer_crop := meta.get(TRIM_COLUMN, {}).get("crop"):
            return fit_crop(reviewer_crop, size, self._export_config.sizes), None

        # Detect the faces and silhouettes in the census frames.
        census_times_s = census_times(probed.pts_s[shown], fps, config)
        sample_boxes = [landmark_box(frame_points, *size) for frame_points in points]
        reader = FrameReader(probed)
        # Silhouettes are searched for only next to characters. The clip's person may be small next to another face, so
        # drop the limit on a face's size relative to the largest.
        character_config = config.character.model_copy(update={"second_face_area": 0.0})
        frames = reader.frames(np.searchsorted(probed.pts_s, census_times_s))
        census = scan_census_frames(frames, census_times_s, self._face_finder, self._silhouettes, character_config)

        # `content` is the area that the crop may show, as x, y, width and height: the person's panel, or else the
        # picture inside its black bars. A transparent source is taken whole.
        content = tuple(meta.get("panel_xywh", ())) or ((0, 0, *size) if reader.transparent else census.content)
        is_in_clip = (census_times_s[0] <= times_s) & (times_s <= census_times_s[-1])
        cast = _build_cast(census_times_s, census.faces, sample_boxes, times_s)

        # Frame the face where the sample and the census saw it during the clip. If neither did, use all of the sample's
        # boxes.
        boxes_in_clip = [box for box, is_inside in zip(sample_boxes, is_in_clip, strict=True) if is_inside]
        boxes = boxes_to_array(boxes_in_clip + [face.box for face in cast.main if face is not None] or sample_boxes)

        # Collect everything that the crop should avoid.
        other_heads = self._find_other_heads(
            cast, size, content[2] * content[3], float(np.median([box.area for box in sample_boxes]))
        )
        neighbours, overlays, signs, passers = (
            [Box(*box) for box in meta.get(f"{kind}_xyxy", ())] for kind in ("others", "overlays", "signs", "passers")
        )
        people = other_heads.pop("person") + neighbours

        # With a search, all scales and positions are tried for the crop that shows least of other people and of
        # possible overlays.
        is_searched = self._export_config.framing == "auto"

        # With `allow_large`, a face on a poster rejects nothing. It is passed as a head that the crop avoids if it can,
        # but may show.
        large_posters: list[Box] = []
        if config.bystanders.allow_large:
            large_posters = other_heads["poster"]
            other_heads["poster"] = []
        surroundings = Surroundings(
            other_heads,
            people,
            large_posters,
            _find_neighbouring_bodies(census, cast, content),
            overlays,
            signs,
            passers,
            is_searched,
        )

        # Choose the crop, and apply the rules to it. Text is searched for last, and only if the other rules pass.
        subject = surroundings.make_subject(boxes, float(np.median(face_height_px(points, *size))), content)

        # The empty string is the seed of the crop's random choices. `blame_enlargement` may replace a failing crop with
        # one that fails only the limit on upscaling, so that the reason names a limit that the user can raise.
        framed = blame_enlargement(
            frame_subject("", subject, surroundings, self._export_config, config), self._export_config, config
        )
        crop = framed.crop
        statistics = framed.statistics

        # This is the largest fraction of another character's head that the crop shows.
        if statistics["other_in_crop"]:
            return crop, "every crop of these sizes shows a second face"
        if self._text is not None and first_failure(statistics, config) is None:
            # Search about `TEXT_LOOKS_PER_S` frames per second, each with the landmarks that are nearest in time.
            step = max(1, min(round(fps / TEXT_LOOKS_PER_S), len(shown)))
            text_frames = shown[step // 2 :: step]
            nearest_landmarks = np.abs(times_s - probed.pts_s[text_frames][:, None]).argmin(axis=1)
            text = find_text(reader.frames(text_frames), points[nearest_landmarks], crop, self._text)
            statistics |= {"text_share": text.share, "face_text_share": text.face_share}
        failure = first_failure(statistics, config)
        if failure is None:
            return crop, None
        return crop, f"{failure.rule}: {in_words(failure.rule, failure.value, failure.threshold, config)}"

    def _find_other_heads(
        self, cast: Cast, size: tuple[int, int], frame_area: float, main_face_area: float
    ) -> dict[str, list[Box]]:
        """Return the boxes of the heads that the crop must not show, keyed by kind: ``person``, ``poster`` or ``mirror``.

        As in curation, a real person is tolerated if their face is small or appears only briefly, that is, if it is
        large enough to count in at most ``max_contested_run`` census frames. Faces on posters and in mirrors, which
        :func:`find_bystanders` finds, are always returned.
        """
        character = self._config.character
        bystander_tracks = find_bystanders(cast, size, self._canonical, self._config.bystanders)
        min_face_area = min(character.second_face_frame_share * frame_area, character.second_face_area * main_face_area)
        heads_by_kind: dict[str, list[Box]] = {kind: [] for kind in ("person", *ASIDE)}
        for track in cast.tracks:
            kind = next((bystander.kind for bystander in bystander_tracks if bystander.faces is track), "person")
            if (
                kind != "person"
                or sum(face.box.area >= min_face_area for face in track.values()) > character.max_contested_run
            ):
                heads_by_kind[kind] += [
                    Box(*head) for head in head_boxes(boxes_to_array([face.box for face in track.values()])).tolist()
                ]
        return heads_by_kind


def _find_neighbouring_bodies(census: CensusFrames, cast: Cast, content: Region) -> list[Box] | None:
    """Return the boxes of the lasting silhouettes next to the main face, or None if silhouettes were not searched for."""
    if census.silhouettes is None:
        return None

    # `census.silhouettes` holds the silhouettes next to each face, keyed by the face's `id`. `cast.main` has the
    # person's face in each census frame, or None.
    silhouettes_by_frame = {index: census.silhouettes[id(face)] for index, face in enumerate(cast.main) if face}
    return merge_silhouettes_between(
        keep_lasting_silhouettes(silhouettes_by_frame, content), census.times_s, census.times_s[0], census.times_s[-1]
    )


def _build_cast(
    census_times_s: np.ndarray, faces: list[list[Face]], sample_boxes: list[Box], times_s: np.ndarray
) -> Cast:
    """Divide the faces in the census frames into those of the sample's person and all others.

    A track of faces belongs to the person if it matches the sample's face box in any frame, and does not overlap in
    time with a track that was already accepted. So the person is also found before and after the sample.

    Args:
        faces: The faces in each census frame.
        sample_boxes: The boxes of the sample's face.
        times_s: The times of those boxes.
    """

    def matches_sample(index: int, face: Face) -> bool:
        return face.box.continues(sample_boxes[int(np.abs(times_s - census_times_s[index]).argmin())])

    main: list[Face | None] = [None] * len(faces)
    other_tracks = []
    for track in link_face_tracks(faces):
        if any(matches_sample(index, face) for index, face in track.items()) and all(
            main[index] is None for index in track
        ):
            for index, face in track.items():
                main[index] = face
        else:
            other_tracks.append(track)
    other_faces = [
        [face for face in frame_faces if face is not main_face]
        for main_face, frame_faces in zip(main, faces, strict=True)
    ]
    return Cast(census_times_s, main, other_faces, other_tracks)
