"""Chooses a crop among the sizes of an export, falls back on the small size, and tells when only enlargement is at fault."""

import math
from dataclasses import replace
from functools import cache

from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import CropWindow, choose_window_without
from faceloom.curation.crop._export_crop import CropSubject, ExportConfig, choose_export_crop
from faceloom.curation.crop._framed import SubjectCrop
from faceloom.curation.crop._neighbours import choose_sample_crop
from faceloom.curation.crop._search import search_crop, shows_head
from faceloom.curation.crop._surroundings import Surroundings
from faceloom.curation.crop._upright import narrow_bars
from faceloom.curation.rules.table import first_failure

_LOOSER = (1.0, 1.15, 1.35, 2.0)
"""Factors on ``crop.max_upscale``. A crop that needs more than the last is not worth suggesting."""


def choose_subject_crop(
    name: str, subject: CropSubject, around: Surroundings, export: ExportConfig, config: CurationConfig
) -> CropWindow:
    """The crop of ``subject`` in one of the sizes of ``export``, or else a sample's, whose random choices ``name`` seeds."""
    least = config.character.min_face_window_share
    if around.searched:
        return search_crop(subject, around, export, config.crop, least)

    def choose(subject: CropSubject) -> CropWindow:
        if export.sizes:
            return choose_export_crop(subject, export, config.crop.max_upscale, least)
        if around.large is not None:
            crop = choose_sample_crop(subject, name, config.crop, least, balanced=export.framing == "auto")
        else:
            crop = choose_window_without(
                subject.boxes, subject.face_px, subject.content, subject.avoid, name, config.crop
            )
        return narrow_bars(crop, subject, config.crop) if config.history.fixes else crop

    return around.choose_crop(subject, choose, config.crop)


def frame_subject(
    name: str, subject: CropSubject, around: Surroundings, export: ExportConfig, config: CurationConfig
) -> SubjectCrop:
    """The same with its statistics. It has the small size only if that alone is clean."""
    in_crop = around.large is not None or bool(export.sizes)
    crop = choose_subject_crop(name, subject, around, export, config)
    framed = SubjectCrop(crop, subject, around, in_crop, in_crop and export.framing == "auto")
    if export.sizes and export.small_size and first_failure(framed.statistics, config):
        small = replace(
            framed, crop=choose_subject_crop(name, subject, around, export.with_sizes(export.small_size), config)
        )
        if shows_head(small.crop, subject, config.crop) and not first_failure(small.statistics, config):
            return small
    return framed


def blame_enlargement(framed: SubjectCrop, export: ExportConfig, config: CurationConfig) -> SubjectCrop:
    """``framed``, unless it breaks a rule only because of ``crop.max_upscale``: then a clean crop that is enlarged more.

    That crop is rejected too, but its reason names the limit that would keep the window.
    """
    if not framed.around.searched or first_failure(framed.statistics, config) is None:
        return framed
    subject = framed.subject
    most = config.crop.max_upscale
    # The head itself may keep every crop of a size within the limit.
    sizes = [
        (w, h)
        for w, h in export.all_sizes
        if w > most * subject._core_box.width and h > most * subject._core_box.height
    ]

    @cache
    def search(factor: float) -> SubjectCrop | None:
        limits = config.crop.model_copy(update={"max_upscale": most * factor})
        smallest = min(sizes, key=math.prod)
        crop = search_crop(
            subject, framed.around, export.with_sizes(smallest), limits, config.character.min_face_window_share
        )
        tried = replace(framed, crop=crop)
        is_whole = shows_head(crop, subject, limits.model_copy(update={"max_upscale": math.inf}))
        return tried if is_whole and not first_failure(tried.statistics | {"upscale": math.nan}, config) else None

    if not sizes or not search(_LOOSER[-1]):
        return framed
    clean = next(filter(None, map(search, _LOOSER)))
    is_better = framed.crop.upscale <= most or clean.crop.upscale < framed.crop.upscale
    return clean if clean.crop.upscale > most and is_better else framed
