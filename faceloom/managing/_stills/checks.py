"""The rules for a still: the rules for clips that one picture can break, with the build's limits, and a few of its own."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np

from faceloom.curation._frames.regions import crop_to_region, is_inside, to_frame_coordinates, to_region_coordinates
from faceloom.curation._overlays.laid_text import bound_line
from faceloom.curation._overlays.overlay_search import OverlaySearch
from faceloom.curation._overlays.overlays import ShotOverlays
from faceloom.curation._overlays.views import scale_box
from faceloom.curation._quality.quality import face_sharpness
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure._company import Company
from faceloom.curation.measure._cover import Cover
from faceloom.curation.measure._picture import Picture, measure_face
from faceloom.curation.model_files import _overlay_weights
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.landmarker import Box
from faceloom.managing._stills.cropping import choose_clear_region, choose_crop, expand_face_box
from faceloom.managing._stills.frames import StillCandidate
from faceloom.shards.schema import HEIGHT
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node

_MOST_BLINK, _MOST_BLINK_IN_PHOTOS = 0.29, 0.55
"""A smile narrows the eyes, too. A video has other frames, so it can be judged more strictly."""
_COVER_IN_FRAMES = 1.25  # so a hand beside the mouth counts, too, but a broad smile does not
_MOST_DOWN_DEG = 20.0
_LEAST_CLEAR, _LEAST_CLEAR_IN_PHOTOS = 0.7, 0.55
"""Of ``character.min_face_px``. Motion hides a lack of detail that one picture shows."""
_MOST_SIGNS = 6
_LEFT_BY_SIGN = 0.55
_LEFT_BY_OVERLAYS = 0.25
"""What is left beside slides or a screen recording is an inset with its surroundings."""
_HEAD, _BODY = (0.6, 0.5, 0), (1.4, -1, 8)  # of somebody else, as margins around the face
_LEAST_HAIR = 0.12  # in faces, above the forehead


class Unfit(Exception):
    """The arguments are the rule and its reason."""


def check_face(frame: StillCandidate, config: CurationConfig) -> Box:
    """The part of ``frame`` that is free of other people. This needs no pixels. Raises :class:`Unfit`."""
    _check_limits({name: frame.statistics.get(name, np.nan) for name in ("face_height_px", "inset")}, config)
    (x, y, w, h), face, is_photo = frame.content, frame.face.box, frame.time_s is None
    looks_down = not is_photo and frame.statistics["pitch_deg"] > _MOST_DOWN_DEG
    if looks_down or frame.statistics["blink"] > (_MOST_BLINK_IN_PHOTOS if is_photo else _MOST_BLINK):
        raise Unfit("eyes_closed", "the eyes are closed or lowered")
    head = expand_face_box(face, 0, 0 if is_photo else _LEAST_HAIR, 0)
    if head.x0 < x or head.y0 < y or head.x1 > x + w or head.y1 > y + h:
        raise Unfit("head_cut_off", "part of the head is outside the picture")
    least_px = HEIGHT / config.crop.max_upscale
    whole = Box(x, y, x + w, y + h)
    if choose_clear_region(whole, face, (), least_px) is None:
        raise Unfit("too_small", f"the picture has less than {least_px:.0f} px around the face")
    if (room := choose_clear_region(whole, face, _bound_others(frame), least_px)) is None:
        raise Unfit("other_face", "no crop leaves out the other people")
    return room


def crop_unfit_photo(photo: StillCandidate) -> list[int]:
    """The crop of an unfit photo: without the other people if that can be, or else without their faces."""
    (x, y, w, h), face = photo.content, photo.face.box
    whole, middle = Box(x, y, x + w, y + h), expand_face_box(face, -0.2, -0.2, -0.2)  # heads may touch
    room = choose_clear_region(whole, face, _bound_others(photo), 1) or choose_clear_region(
        whole, middle, photo.others, 1
    )
    return choose_crop(room or whole, face, None)


def _bound_others(frame: StillCandidate) -> list[Box]:
    return [*frame.bodies, *(expand_face_box(other, *part) for other in frame.others for part in (_HEAD, _BODY))]


class StillChecker:
    """Keeps the networks of the build's measures loaded."""

    def __init__(self, config: CurationConfig) -> None:
        self._config = config
        used = [
            kind(**config.measures[kind.name])._with_versions(config.weights)
            for kind in (Picture, Cover, Company)
            if kind.name in config.measures
        ]
        files = _overlay_weights(config) if config.overlays.thorough else {}
        bring_to_node(files | {model: f"measures.{each.name}" for each in used for model in each.models})
        self._measures: dict[str, Any] = {each.name: each.using(each.load("cpu")) for each in used}
        paths = [model_path(*each) for each in files.items()]
        self._search = OverlaySearch(*paths, weights=config.weights) if files else None

    def find_clear_region(
        self,
        frame: StillCandidate,
        pictures: Sequence[np.ndarray],
        statistics: dict[str, float],
        find_stickers: Callable[[], Sequence[Box]] = tuple,
    ) -> Box:
        """The part of ``frame`` that a crop may show. The frame is the middle one of ``pictures`` (uint8 RGB ``[H, W, 3]``).

        What is measured is added to ``statistics``. ``find_stickers`` is slow, so it is asked late. Raises :class:`Unfit`.
        """
        picture = pictures[len(pictures) // 2]
        points = frame.face.points[:, :2] * frame.size
        room = check_face(frame, self._config)
        statistics["sharpness"] = face_sharpness(picture, frame.face.box)
        if measure := self._measures.get(Picture.name):
            statistics |= {
                f"picture_{name}": value for name, value in measure_face(measure.loaded, picture, points).items()
            }
        _check_limits(statistics, self._config)
        share = _LEAST_CLEAR_IN_PHOTOS if frame.time_s is None else _LEAST_CLEAR
        least_px = share * self._config.character.min_face_px
        if (clear_px := statistics.get("picture_clear_px", least_px)) < least_px:
            raise Unfit("little_detail", f"the face has the detail of {clear_px:.1f} px (minimum {least_px:.1f} px)")
        if (cover := self._measures.get(Cover.name)) and cover.max_time_s is not None:
            weight = 1 if frame.time_s is None else _COVER_IN_FRAMES
            hidden = cover.loaded.estimate(picture, points)
            if cover.is_covered({part: min(1, weight * share) for part, share in hidden.items()}):
                raise Unfit("cover_on_face", "something may hide mouth or eyes")
        overlays = frame.overlays or self._find_overlays(frame, pictures)
        return self._avoid(room, frame, picture, overlays, find_stickers() if self._search else ())

    def crop(
        self, frame: StillCandidate, picture: np.ndarray, room: Box, turn: int, statistics: dict[str, float]
    ) -> list[int]:
        """The crop in ``room`` for this ``turn``. It adds to ``statistics``, too. Raises :class:`Unfit`."""
        x0, y0, x1, y1 = crop = choose_crop(room, frame.face.box, None if frame.time_s is None else turn)
        # A draped flag looks like a back. That may cost a frame, but not a photo of one face.
        if (frame.others or frame.time_s is not None) and (company := self._measures.get(Company.name)):
            statistics["company_share"] = company.loaded(picture[y0:y1, x0:x1])
            _check_limits(statistics, self._config)
        return crop

    def _find_overlays(self, frame: StillCandidate, pictures: Sequence[np.ndarray]) -> ShotOverlays:
        if self._search is None:
            return ShotOverlays([], [])
        views = [crop_to_region(each, frame.panel) for each in pictures] * (
            1 if pictures[1:] else 2
        )  # it compares views
        faces = to_region_coordinates([frame.face.box, *frame.others], frame.panel)
        sure, doubtful = self._search.find(views, np.arange(len(views)), [faces] * len(views))
        return ShotOverlays(
            to_frame_coordinates(sure, frame.panel), to_frame_coordinates(doubtful if pictures[1:] else [], frame.panel)
        )

    def _avoid(
        self, room: Box, frame: StillCandidate, picture: np.ndarray, overlays: ShotOverlays, stickers: Sequence[Box]
    ) -> Box:
        """What may be an overlay is left out, too, if it has text or if that costs little."""
        face = frame.face.box
        least_px = HEIGHT / self._config.crop.max_upscale
        sure = [*(box for box in stickers if is_inside(box, frame.panel)), *(each.box for each in overlays.sure)]
        if self._search is not None and overlays.doubtful:
            ((_, scale, views),) = self._search.iter_frame_batches([picture] * 2, [[face, *frame.others]] * 2)
            lines = (scale_box(bound_line(line), scale) for line in self._search.find_lines(views)[1])
            sure += [line for line in lines if any(each.box.holds(line.centre) for each in overlays.doubtful)]
        if (
            free := choose_clear_region(room, face, sure, least_px)
        ) is None or free.area < _LEFT_BY_OVERLAYS * room.area:
            raise Unfit("overlay", "no crop leaves out the captions, logos, stickers or watermarks")
        for sign in [each.box for each in overlays.doubtful if each.box.iou(free)][:_MOST_SIGNS]:
            if (less := choose_clear_region(free, face, [sign], least_px)) and less.area >= _LEFT_BY_SIGN * free.area:
                free = less
        return free


def _check_limits(statistics: Mapping[str, float], config: CurationConfig) -> None:
    if broken := first_failure(statistics, config):
        raise Unfit(broken.rule, in_words(broken.rule, broken.value, broken.threshold, config))
