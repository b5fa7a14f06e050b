"""Choose the crop of one window of a tracked face.

The crop must show the head, and should leave out its *surroundings*: other people, faces on posters and in mirrors, and
overlays such as captions. Other faces are known from the census. With ``export.framing=auto`` and several export sizes,
one size is chosen for all windows of a shot.

The export sizes are the ``(width, height)`` pairs in ``export.sizes``, in which clips may be written for other
trainers. ``export.small_size`` is a fallback for when none of them passes the rules. ``export.with_sizes`` returns
settings that allow only the given sizes, and no fallback.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache

import numpy as np

from faceloom.curation.analysis.census import Census
from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.character.silhouettes import Silhouettes, merge_silhouettes_between
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.crop.neighbours import Neighbour
from faceloom.curation.crop.search import shows_head
from faceloom.curation.crop.subject_crop import SubjectCrop
from faceloom.curation.crop.surroundings import ASIDE, Surroundings
from faceloom.curation.frames.timed_boxes import TimedBox, merge_boxes_during
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.crop_size import blame_enlargement, frame_subject
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.percentiles import median

_MAX_TRIAL_WINDOWS = 12
"""The maximum number of windows that are cropped on trial to choose the size for a shot."""


def frame_window(tracked_face: TrackedFace, shot: Span, window: Span, config: CurationConfig) -> SubjectCrop:
    """Return the crop of a window, together with the statistics that depend on it.

    If the shot needs a common crop size, the first call chooses it and caches it in ``tracked_face``.
    """
    export = config.export
    if export.framing == "auto" and len(export.sizes) > 1:
        if shot not in tracked_face.crop_size_by_shot:
            tracked_face.crop_size_by_shot[shot] = choose_shot_crop_size(tracked_face, shot, config)
        export = export.with_sizes(tracked_face.crop_size_by_shot[shot])

    # If a searched crop fails, but one that is enlarged beyond ``crop.max_upscale`` would be good, that one is
    # returned. The rejection then names the limit that the user could raise.
    return blame_enlargement(_frame_with_sizes(tracked_face, window, export, config), config.export, config)


def choose_shot_crop_size(tracked_face: TrackedFace, shot: Span, config: CurationConfig) -> tuple[int, int]:
    """Return the export size, ``(width, height)``, in which the most trial windows of a shot have a good crop.

    A good crop passes the rules and shows the whole head. Further criteria break ties, such as how few distractions the
    crops show and how often the windows choose that size by themselves. The fallback ``export.small_size`` never wins a
    tie.
    """
    start, stop = shot
    length = min(config.window.min_frames, stop - start)

    # Spread windows of the minimum length evenly over the shot, about two per window length.
    window_starts = (
        np.linspace(start, stop - length, min(_MAX_TRIAL_WINDOWS, 2 * (stop - start) // length)).round().astype(int)
    )
    windows = [
        (window_start, window_start + length)
        for window_start in window_starts.tolist()
        if tracked_face.track.record.found[window_start:][:length].any()
    ]

    # Leave out the small fallback size at first. It is compared separately at the end.
    export = config.export.with_sizes(*config.export.sizes)
    small_size = config.export.small_size
    preferred_sizes = [_frame_with_sizes(tracked_face, window, export, config).crop.size for window in windows]

    @cache
    def score_size(size: tuple[int, int]) -> tuple[int, ...]:
        """Return a sort key that is larger for a better size."""
        single_size_export = export.with_sizes(size)
        crops = [_frame_with_sizes(tracked_face, window, single_size_export, config) for window in windows]
        passing_crops = [framed for framed in crops if first_failure(framed.statistics, config) is None]

        # Blemishes are flaws that no rule forbids, such as a possible logo or a part of somebody else's body.
        num_blemishes = sum(
            framed.surroundings.count_blemishes(framed.crop, tracked_face.census.content) for framed in passing_crops
        )

        # Showing the whole head matters most: first among the passing crops, and then among all.
        whole_head_counts = (
            sum(shows_head(framed.crop, framed.subject, config.crop) for framed in group)
            for group in (passing_crops, crops)
        )
        return (
            *whole_head_counts,
            len(passing_crops),
            size in preferred_sizes,
            -num_blemishes,
            preferred_sizes.count(size),
        )

    # The first entry of a score is the number of good crops. The fallback wins only if it has more of them.
    best_size = max(export.sizes, key=score_size)
    return (
        small_size
        if small_size
        and score_size(best_size)[0] < len(windows)
        and score_size(small_size)[0] > score_size(best_size)[0]
        else best_size
    )


def _frame_with_sizes(
    tracked_face: TrackedFace, window: Span, export: ExportConfig, config: CurationConfig
) -> SubjectCrop:
    """Crop a window in one of the sizes of ``export``, which is used in place of ``config.export``."""
    frames = slice(*window)
    per_frame = tracked_face.per_frame
    surroundings = _find_surroundings(
        tracked_face,
        (float(tracked_face.sampling.times_s[frames][0]), float(tracked_face.sampling.times_s[frames][-1])),
        config,
    )
    face_found = tracked_face.track.record.found[frames]

    # The subject is the face's boxes, its median height, and the area that may be shown. That area, ``content``, is the
    # frame without its bars, or the face's panel of a split screen.
    subject = surroundings.make_subject(
        per_frame.boxes[frames][face_found],
        median(per_frame.heights_px[frames][face_found]),
        tracked_face.census.content,
    )
    return frame_subject(tracked_face.clip_id, subject, surroundings, export, config)


def find_people_around(
    census: Census,
    neighbours: Sequence[Neighbour],
    silhouettes: Silhouettes | None,
    span_s: tuple[float, float],
    config: CurationConfig,
) -> Surroundings:
    """Return the other faces and bodies that the census saw during a time span. Overlays and passers-by are not included.

    Args:
        neighbours: The other people in the shot.
        silhouettes: The bodies of other people, or None if they were not searched for.
        span_s: The start and end of the time span.
    """
    bystander_heads: dict[str, list[Box]] = {kind: census.aside_heads(kind, *span_s) for kind in ASIDE}

    # A crop must leave out a ``large`` neighbour, but may show a small one if it cannot be avoided.
    census_times_s = census.cast.times_s
    heads = [
        (neighbour.large, head) for neighbour in neighbours if (head := neighbour.get_head_box(census_times_s, *span_s))
    ]
    large_heads, small_heads = (
        [head for is_large, head in heads if is_large is wants_large] for wants_large in (True, False)
    )

    # With this setting, faces on posters count as small heads, so showing one does not reject the window.
    if config.bystanders.allow_large:
        small_heads = small_heads + bystander_heads["poster"]
        bystander_heads["poster"] = []
    bodies = None if silhouettes is None else merge_silhouettes_between(silhouettes, census_times_s, *span_s)

    # The search tries all scales and positions for the best crop. It needs automatic framing and export sizes.
    is_searched = config.export.framing == "auto" and bool(config.export.sizes)
    return Surroundings(bystander_heads, large_heads, small_heads, bodies, searched=is_searched)


def _find_surroundings(tracked_face: TrackedFace, span_s: tuple[float, float], config: CurationConfig) -> Surroundings:
    """Return what a crop should leave out during a time span, including overlays and passers-by where they are known."""
    surroundings = find_people_around(
        tracked_face.census, tracked_face.neighbours, tracked_face.silhouettes, span_s, config
    )

    # The crop search can handle overlapping boxes, whereas the other methods get them merged.
    get_boxes = _list_boxes_during if surroundings.searched else merge_boxes_during

    # ``tracked_face.overlays`` comes from the analysis, and is None if overlays were not searched for.
    # ``probed_overlays`` holds those that were found later, in the crops of the windows tried so far. Doubtful ones,
    # the *signs*, may be things in the room, so they can move a crop but do not reject it.
    overlays = (
        None
        if tracked_face.overlays is None
        else get_boxes(tracked_face.probed_overlays.sure + tracked_face.overlays.sure, *span_s)
    )
    signs = (
        []
        if tracked_face.overlays is None
        else get_boxes(tracked_face.probed_overlays.doubtful + tracked_face.overlays.doubtful, *span_s)
    )
    passers = None if config.character.max_passer_share is None else merge_boxes_during(tracked_face.passers, *span_s)
    return replace(surroundings, overlays=overlays, signs=signs, passers=passers)


def _list_boxes_during(timed_boxes: Sequence[TimedBox], start_s: float, stop_s: float) -> list[Box]:
    """Return the distinct boxes that are present at some time between ``start_s`` and ``stop_s``, in order.

    Overlapping boxes are not merged, because one box around both a caption and a logo may also contain the head.
    """
    return list(
        dict.fromkeys(
            timed_box.box for timed_box in timed_boxes if timed_box.t0_s <= stop_s and start_s <= timed_box.t1_s
        )
    )
