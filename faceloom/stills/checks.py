"""Check whether a video frame or a photo makes a good still, and where to crop it.

A still must pass those filters for samples that apply to a single image, with the build's thresholds, and a few filters
of its own. Its crop must leave out other people and overlays, such as captions, logos and animated stickers. A
*measure* is a plug-in of the build that runs a model. Boxes are in pixels of the source.

Three measures are used if the build has them: ``Picture`` rates the face's detail, ``Cover`` finds what hides the mouth
or eyes, and ``Company`` finds people in the background. Their attribute ``loaded`` is the model.

A candidate's ``content`` is the region ``(x, y, w, h)`` within which the crop must lie, and its ``panel`` the rectangle
of a split screen that has the face, or None. ``others`` and ``bodies`` are the faces and silhouettes of other people.
``overlays`` is None unless the build has already searched for them.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np

from faceloom.curation.config import CurationConfig
from faceloom.curation.frames.regions import crop_to_region, is_inside, to_frame_coordinates, to_region_coordinates
from faceloom.curation.measure.company import Company
from faceloom.curation.measure.cover import Cover
from faceloom.curation.measure.picture import Picture, measure_face
from faceloom.curation.overlays.laid_text import bound_line
from faceloom.curation.overlays.overlay_search import OverlaySearch
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.overlays.views import scale_box
from faceloom.curation.planning.model_files import list_overlay_weights
from faceloom.curation.quality.quality import face_sharpness
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.landmarker import Box
from faceloom.shards.schema import HEIGHT
from faceloom.stills.cropping import choose_clear_region, choose_crop, expand_face_box
from faceloom.stills.frames import StillCandidate
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node

_MAX_BLINK_IN_FRAMES = 0.29
"""The highest blink score of a video frame. It is stricter than for photos, because a video has other frames to offer."""
_MAX_BLINK_IN_PHOTOS = 0.55
"""The highest blink score of a photo. It is lenient, because a smile narrows the eyes too."""
_OCCLUSION_GAIN_IN_FRAMES = 1.25
"""In video frames, the hidden fractions of mouth and eyes are multiplied by this. A hand beside the mouth then counts
as an occlusion, but a broad smile does not.
"""
_MAX_PITCH_DOWN_DEG = 20.0
"""A video frame in which the head is lowered further counts as having lowered eyes."""
_MIN_DETAIL_IN_FRAMES = 0.7
"""The detail that a face in a video frame needs, as a fraction of ``character.min_face_px``. Motion hides a lack of
detail that a single image reveals.
"""
_MIN_DETAIL_IN_PHOTOS = 0.55
"""The detail that a face in a photo needs, as a fraction of ``character.min_face_px``."""
_MAX_DOUBTFUL_OVERLAYS = 6
"""The number of doubtful overlays, which may just be signs in the scene, that a crop tries to avoid."""
_MIN_AREA_AFTER_DOUBTFUL = 0.55
"""A doubtful overlay is avoided only if at least this fraction of the region remains."""
_MIN_AREA_AFTER_OVERLAYS = 0.25
"""The fraction of the region that must remain after avoiding the definite overlays. What is left beside slides or a
screen recording is merely an inset with its surroundings.
"""
_OTHER_HEAD_MARGINS = (0.6, 0.5, 0)
"""The margins beside, above and below another person's face that enclose their head, in multiples of the face's size."""
_OTHER_BODY_MARGINS = (1.4, -1, 8)
"""The margins beside, above and below another person's face that enclose their body. The box starts at their chin."""
_MIN_HEADROOM = 0.12
"""The space that a video frame must have above the forehead, in heights of the face."""


class Unfit(Exception):
    """Raised if an image cannot become a still. Its arguments are the name of the failed filter and a message."""


def check_face(candidate: StillCandidate, config: CurationConfig) -> Box:
    """Apply the filters that need no pixels, and return the region of the image that is free of other people.

    Raises:
        Unfit: If a filter fails, or if no large enough region leaves out the other people.
    """
    # ``inset`` is the evidence that the face is in a picture-in-picture. A filter is skipped if its statistic is NaN.
    _check_limits({name: candidate.statistics.get(name, np.nan) for name in ("face_height_px", "inset")}, config)
    x, y, w, h = candidate.content
    face = candidate.face.box
    is_photo = candidate.time_s is None
    is_looking_down = not is_photo and candidate.statistics["pitch_deg"] > _MAX_PITCH_DOWN_DEG
    if is_looking_down or candidate.statistics["blink"] > (_MAX_BLINK_IN_PHOTOS if is_photo else _MAX_BLINK_IN_FRAMES):
        raise Unfit("eyes_closed", "the eyes are closed or lowered")

    head = expand_face_box(face, 0, 0 if is_photo else _MIN_HEADROOM, 0)
    if head.x0 < x or head.y0 < y or head.x1 > x + w or head.y1 > y + h:
        raise Unfit("head_cut_off", "part of the head is outside the picture")

    # A crop may be as small as that of a sample, which is enlarged by at most ``max_upscale`` to ``HEIGHT``.
    min_side_px = HEIGHT / config.crop.max_upscale
    content_box = Box(x, y, x + w, y + h)
    if choose_clear_region(content_box, face, (), min_side_px) is None:
        raise Unfit("too_small", f"the picture has less than {min_side_px:.0f} px around the face")
    if (region := choose_clear_region(content_box, face, _list_other_people_boxes(candidate), min_side_px)) is None:
        raise Unfit("other_face", "no crop leaves out the other people")
    return region


def crop_unfit_photo(photo: StillCandidate) -> list[int]:
    """Return the crop ``[x0, y0, x1, y1]`` for a photo that is used although it has failed a filter.

    The crop leaves out the other people if possible, and otherwise tries to leave out at least their faces.
    """
    x, y, w, h = photo.content
    face = photo.face.box
    content_box = Box(x, y, x + w, y + h)
    # Heads may touch, so the second attempt protects only the middle of the face.
    face_core = expand_face_box(face, -0.2, -0.2, -0.2)
    region = choose_clear_region(content_box, face, _list_other_people_boxes(photo), 1) or choose_clear_region(
        content_box, face_core, photo.others, 1
    )
    return choose_crop(region or content_box, face, None)


def _list_other_people_boxes(candidate: StillCandidate) -> list[Box]:
    """Return the boxes that other people occupy: their silhouettes, and a head and a body estimated from each other face."""
    return [
        *candidate.bodies,
        *(
            expand_face_box(other, *margins)
            for other in candidate.others
            for margins in (_OTHER_HEAD_MARGINS, _OTHER_BODY_MARGINS)
        ),
    ]


class StillChecker:
    """Applies the filters that need pixels. It loads the models of the measures and the overlay search that they need,
    once.
    """

    def __init__(self, config: CurationConfig) -> None:
        self._config = config

        # Create the measures with the build's settings and its versions of their weights.
        measures = [
            measure_class(**config.measures[measure_class.name]).with_weight_versions(config.weights)
            for measure_class in (Picture, Cover, Company)
            if measure_class.name in config.measures
        ]

        # Download the models that this machine lacks, and load them.
        overlay_weights = list_overlay_weights(config)
        bring_to_node(
            overlay_weights | {model: f"measures.{measure.name}" for measure in measures for model in measure.models}
        )
        self._measures: dict[str, Any] = {measure.name: measure.using(measure.load("cpu")) for measure in measures}
        overlay_paths = [model_path(*entry) for entry in overlay_weights.items()]
        self._search = OverlaySearch(*overlay_paths, weights=config.weights) if overlay_weights else None

    def find_clear_region(
        self,
        candidate: StillCandidate,
        pictures: Sequence[np.ndarray],
        statistics: dict[str, float],
        find_stickers: Callable[[], Sequence[Box]] = tuple,
    ) -> Box:
        """Check a candidate's image, and return the region that a crop may show, without other people and overlays.

        Args:
            pictures: The candidate's image in the middle, with any neighbouring frames for the overlay search. Each is
                uint8 RGB ``[H, W, 3]``.
            statistics: The candidate's statistics. New measurements are added in place.
            find_stickers: Returns the boxes of animated stickers. It is slow, so it is called as late as possible.

        Raises:
            Unfit: If a filter fails.
        """
        image = pictures[len(pictures) // 2]
        points = candidate.face.points[:, :2] * candidate.size
        region = check_face(candidate, self._config)

        statistics["sharpness"] = face_sharpness(image, candidate.face.box)
        if measure := self._measures.get(Picture.name):
            statistics |= {
                f"picture_{name}": value for name, value in measure_face(measure.loaded, image, points).items()
            }
        _check_limits(statistics, self._config)

        # ``picture_clear_px`` is the face's detail in pixels, discounted for compression. Without that measure, the
        # face passes.
        min_detail = _MIN_DETAIL_IN_PHOTOS if candidate.time_s is None else _MIN_DETAIL_IN_FRAMES
        min_detail_px = min_detail * self._config.character.min_face_px
        if (clear_px := statistics.get("picture_clear_px", min_detail_px)) < min_detail_px:
            raise Unfit(
                "little_detail", f"the face has the detail of {clear_px:.1f} px (minimum {min_detail_px:.1f} px)"
            )

        # A build whose ``max_time_s`` is None does not filter covered faces.
        if (cover := self._measures.get(Cover.name)) and cover.max_time_s is not None:
            gain = 1 if candidate.time_s is None else _OCCLUSION_GAIN_IN_FRAMES
            hidden_fractions = cover.loaded.estimate(image, points)
            if cover.is_covered({part: min(1, gain * fraction) for part, fraction in hidden_fractions.items()}):
                raise Unfit("cover_on_face", "something may hide mouth or eyes")

        overlays = candidate.overlays or self._find_overlays(candidate, pictures)
        return self._exclude_overlays(region, candidate, image, overlays, find_stickers() if self._search else ())

    def crop(
        self, candidate: StillCandidate, picture: np.ndarray, region: Box, turn: int, statistics: dict[str, float]
    ) -> list[int]:
        """Choose a crop ``[x0, y0, x1, y1]`` within ``region``, and check that no other people are in its background.

        The check is skipped if the build lacks the measure :class:`Company`, and for a photo with only one face.

        Args:
            turn: Selects the framing (wide, close or medium) of a video frame, cyclically. It is ignored for a photo.
            statistics: The candidate's statistics. A new measurement is added in place.

        Raises:
            Unfit: If the crop fails a filter.
        """
        x0, y0, x1, y1 = crop = choose_crop(region, candidate.face.box, None if candidate.time_s is None else turn)
        # The model can mistake a draped flag for somebody's back. Losing a video frame to that is acceptable, but
        # losing a photo with only one face is not.
        if (candidate.others or candidate.time_s is not None) and (company := self._measures.get(Company.name)):
            statistics["company_share"] = company.loaded(picture[y0:y1, x0:x1])
            _check_limits(statistics, self._config)
        return crop

    def _find_overlays(self, candidate: StillCandidate, pictures: Sequence[np.ndarray]) -> ShotOverlays:
        """Search for overlays in a candidate's frames, if the build has an overlay search.

        A single image yields no doubtful overlays.
        """
        if self._search is None:
            return ShotOverlays([], [])
        # The search compares several images, so a single one is passed twice.
        views = [crop_to_region(picture, candidate.panel) for picture in pictures] * (1 if pictures[1:] else 2)
        faces = to_region_coordinates([candidate.face.box, *candidate.others], candidate.panel)
        # So few frames cannot show which things only rest beside a graphic.
        sure, doubtful = self._search.find(views, np.arange(len(views)), [faces] * len(views), separates_scene=False)
        return ShotOverlays(
            to_frame_coordinates(sure, candidate.panel),
            to_frame_coordinates(doubtful if pictures[1:] else [], candidate.panel),
        )

    def _exclude_overlays(
        self,
        region: Box,
        candidate: StillCandidate,
        picture: np.ndarray,
        overlays: ShotOverlays,
        stickers: Sequence[Box],
    ) -> Box:
        """Shrink a region so that it leaves out the definite overlays and the stickers.

        Lines of text within a doubtful overlay count as definite. The first few doubtful overlays are also left out as
        a whole, where that leaves enough of the region.

        Raises:
            Unfit: If too little of the region would remain.
        """
        face = candidate.face.box
        min_side_px = HEIGHT / self._config.crop.max_upscale
        sure_boxes = [
            *(box for box in stickers if is_inside(box, candidate.panel)),
            *(overlay.box for overlay in overlays.sure),
        ]
        if self._search is not None and overlays.doubtful:
            # Pass the image twice, because the search shrinks the first frame of a batch further than the second. Scale
            # the lines of the second back up to the source's pixels.
            ((_, scale, views),) = self._search.iter_frame_batches([picture] * 2, [[face, *candidate.others]] * 2)
            text_lines = (scale_box(bound_line(line), scale) for line in self._search.find_lines(views)[1])
            sure_boxes += [
                line for line in text_lines if any(overlay.box.holds(line.centre) for overlay in overlays.doubtful)
            ]
        if (
            free_region := choose_clear_region(region, face, sure_boxes, min_side_px)
        ) is None or free_region.area < _MIN_AREA_AFTER_OVERLAYS * region.area:
            raise Unfit("overlay", "no crop leaves out the captions, logos, stickers or watermarks")

        for doubtful_box in [overlay.box for overlay in overlays.doubtful if overlay.box.iou(free_region)][
            :_MAX_DOUBTFUL_OVERLAYS
        ]:
            if (
                smaller_region := choose_clear_region(free_region, face, [doubtful_box], min_side_px)
            ) and smaller_region.area >= _MIN_AREA_AFTER_DOUBTFUL * free_region.area:
                free_region = smaller_region
        return free_region


def _check_limits(statistics: Mapping[str, float], config: CurationConfig) -> None:
    """Raise :class:`Unfit` if the statistics fail one of the build's filters for samples."""
    if failure := first_failure(statistics, config):
        raise Unfit(failure.rule, in_words(failure.rule, failure.value, failure.threshold, config))
