"""Choose a crop among the configured sizes, and detect when only the limit on upscaling prevents a good one.

The *subject* is the head that a crop must show during a window of frames, and its *surroundings* are what the crop
should leave out, such as other people and overlays. If no regular size passes the rules, ``export.small_size`` is the
fallback.

A crop is either for clips that are exported to other trainers, in one of ``export.sizes``, or for a 3:2 training
sample if no sizes are set. It is chosen by a search if the surroundings are marked as ``searched``, which needs
automatic framing and export sizes.
"""

import math
from dataclasses import replace
from functools import cache

from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.crop.export_crop import CropSubject, choose_export_crop, measure_face_upscale
from faceloom.curation.crop.neighbours import choose_sample_crop
from faceloom.curation.crop.search import search_crop, shows_head
from faceloom.curation.crop.subject_crop import SubjectCrop
from faceloom.curation.crop.surroundings import Surroundings
from faceloom.curation.crop.upright import narrow_bars
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.rules.table import first_failure

_UPSCALE_LIMIT_FACTORS = (1.0, 1.15, 1.35, 2.0)
"""The factors by which ``crop.max_upscale`` is relaxed on trial. A crop that needs more than the last is not worth
suggesting.
"""


def choose_subject_crop(
    crop_seed: str, subject: CropSubject, surroundings: Surroundings, export: ExportConfig, config: CurationConfig
) -> CropWindow:
    """Return the crop of a subject in one of ``export.sizes``, or in the size of a training sample if there are none.

    Args:
        crop_seed: Seeds the random choices in the crop of a training sample.
        export: Used in place of ``config.export``, so that the caller can restrict the sizes.
    """
    min_face_fraction = config.character.min_face_window_share

    # The search compares all scales and positions, and weighs the surroundings itself.
    if surroundings.searched:
        return search_crop(subject, surroundings, export, config.crop, min_face_fraction)

    def choose(subject: CropSubject) -> CropWindow:
        if export.sizes:
            return choose_export_crop(subject, export, config.crop.max_upscale, min_face_fraction)

        # This is a training sample. Its crop respects the minimum size of the face and, with automatic framing, may
        # shrink to centre the head.
        crop = choose_sample_crop(subject, crop_seed, config.crop, min_face_fraction, balanced=export.framing == "auto")

        # ``narrow_bars`` tightens a crop of which more than half would be black side bars.
        return narrow_bars(crop, subject, config.crop)

    # This may call ``choose`` several times, with further neighbours or overlays added to ``subject.avoid``.
    return surroundings.choose_crop(subject, choose, config.crop)


def frame_subject(
    crop_seed: str, subject: CropSubject, surroundings: Surroundings, export: ExportConfig, config: CurationConfig
) -> SubjectCrop:
    """Choose the crop of a subject, and return it together with its statistics.

    ``export.small_size`` is used only if the regular crop fails a rule, while the small one passes and shows the whole
    head. For a clip that follows the face, the size depends only on the face's resolution.

    Args:
        crop_seed: Seeds the random choices in the crop of a training sample.
        export: Used in place of ``config.export``, so that the caller can restrict the sizes.
    """
    if (face_share := export.face_share) and (sizes := export.all_sizes):
        sharp_sizes = (
            size for size in sizes if measure_face_upscale(subject, size, face_share) <= config.crop.max_upscale
        )
        export = export.with_sizes(next(sharp_sizes, sizes[-1]))
    crop = choose_subject_crop(crop_seed, subject, surroundings, export, config)
    framed = SubjectCrop(
        crop, subject, surroundings, measure_composition=export.framing == "auto", face_share=face_share
    )
    if export.sizes and export.small_size and first_failure(framed.statistics, config):
        small_framed = replace(
            framed,
            crop=choose_subject_crop(crop_seed, subject, surroundings, export.with_sizes(export.small_size), config),
        )
        if shows_head(small_framed.crop, subject, config.crop) and not first_failure(small_framed.statistics, config):
            return small_framed
    return framed


def blame_enlargement(framed: SubjectCrop, export: ExportConfig, config: CurationConfig) -> SubjectCrop:
    """Replace a failing crop with one that fails only because it exceeds ``crop.max_upscale``, if a suitable one exists.

    The replacement is rejected too, but its reason names the limit that the user could raise to keep the window.
    Otherwise ``framed`` is returned, as it is whenever it passes or was not found by a search.
    """
    if not framed.surroundings.searched or first_failure(framed.statistics, config) is None:
        return framed
    subject = framed.subject
    max_upscale = config.crop.max_upscale
    # Skip the sizes in which the head is so large that no crop around it could exceed the limit. ``core_box`` is the
    # part of the head that every crop should include, in source pixels.
    sizes = [
        (w, h)
        for w, h in export.all_sizes
        if w > max_upscale * subject.core_box.width and h > max_upscale * subject.core_box.height
    ]

    @cache
    def search_with_factor(factor: float) -> SubjectCrop | None:
        """Search with a relaxed limit. Return the crop if it shows the whole head and passes the other rules."""
        limits = config.crop.model_copy(update={"max_upscale": max_upscale * factor})
        smallest_size = min(sizes, key=math.prod)
        crop = search_crop(
            subject,
            framed.surroundings,
            export.with_sizes(smallest_size),
            limits,
            config.character.min_face_window_share,
        )
        trial = replace(framed, crop=crop)
        shows_whole_head = shows_head(crop, subject, limits.model_copy(update={"max_upscale": math.inf}))

        # A rule whose statistic is NaN is skipped, so this checks all rules but the one on enlargement.
        return (
            trial if shows_whole_head and not first_failure(trial.statistics | {"upscale": math.nan}, config) else None
        )

    # Try the loosest limit first, to give up early. Then take the strictest one that gives a good crop.
    if not sizes or not search_with_factor(_UPSCALE_LIMIT_FACTORS[-1]):
        return framed
    clean_framed = next(filter(None, map(search_with_factor, _UPSCALE_LIMIT_FACTORS)))

    # If the original crop exceeds the limit too, replace it only with one that is enlarged less.
    is_better = framed.crop.upscale <= max_upscale or clean_framed.crop.upscale < framed.crop.upscale
    return clean_framed if clean_framed.crop.upscale > max_upscale and is_better else framed
