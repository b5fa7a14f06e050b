"""The crop of one window, and the statistics that depend on it. With the framing ``auto``, a shot has one shape."""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache

import numpy as np

from faceloom.curation._analyse.census import Census
from faceloom.curation._analyse.followed import FollowedClip
from faceloom.curation._analyse.per_frame import Span
from faceloom.curation._frames.timed_boxes import TimedBox, merge_boxes_during
from faceloom.curation._select.sizing import blame_enlargement, frame_subject
from faceloom.curation.character._silhouettes import Silhouettes, merge_silhouettes_between
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._export_crop import ExportConfig
from faceloom.curation.crop._framed import SubjectCrop
from faceloom.curation.crop._neighbours import Neighbour
from faceloom.curation.crop._search import shows_head
from faceloom.curation.crop._surroundings import ASIDE, Surroundings
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks._ranks import median
from faceloom.landmarks.landmarker import Box

_MOST_TRIED = 12  # windows that decide the shape of a shot


def frame_window(clip: FollowedClip, shot: Span, window: Span, config: CurationConfig) -> SubjectCrop:
    """Frame a ``window`` in a ``shot`` of ``clip``."""
    export = config.export
    if export.framing == "auto" and len(export.sizes) > 1:
        if shot not in clip._crop_size_by_shot:
            clip._crop_size_by_shot[shot] = _choose_shot_crop_size(clip, shot, config)
        export = export.with_sizes(clip._crop_size_by_shot[shot])
    return blame_enlargement(_framed(clip, window, export, config), config.export, config)


def _choose_shot_crop_size(clip: FollowedClip, shot: Span, config: CurationConfig) -> tuple[int, int]:
    """The size in which most windows of ``shot`` have a good crop; of equals, the cleanest, or the most chosen.

    The small size never wins a tie.
    """
    start, stop = shot
    length = min(config.window.min_frames, stop - start)
    firsts = np.linspace(start, stop - length, min(_MOST_TRIED, 2 * (stop - start) // length)).round().astype(int)
    windows = [(first, first + length) for first in firsts.tolist() if clip.track.record.found[first:][:length].any()]
    own = config.export.with_sizes(*config.export.sizes)
    small = config.export.small_size
    chosen = [_framed(clip, window, own, config).crop.size for window in windows]

    @cache
    def merit(size: tuple[int, int]) -> tuple[int, ...]:
        alone = own.with_sizes(size)
        tried = [_framed(clip, window, alone, config) for window in windows]
        good = [each for each in tried if first_failure(each.statistics, config) is None]
        blemishes = sum(each.around.count_blemishes(each.crop, clip.census.content) for each in good)
        if not config.crop.search:
            return len(good), -blemishes, chosen.count(size)
        whole = (sum(shows_head(each.crop, each.subject, config.crop) for each in some) for some in (good, tried))
        return *whole, len(good), size in chosen, -blemishes, chosen.count(size)

    best = max(own.sizes, key=merit)
    return small if small and merit(best)[0] < len(windows) and merit(small)[0] > merit(best)[0] else best


def _framed(clip: FollowedClip, window: Span, export: ExportConfig, config: CurationConfig) -> SubjectCrop:
    part = slice(*window)
    frames = clip._per_frame
    around = _surroundings(
        clip, (float(clip.sampling.times_s[part][0]), float(clip.sampling.times_s[part][-1])), config
    )
    found = clip.track.record.found[part]
    subject = around.make_subject(
        frames.boxes[part][found], median(frames.heights_px[part][found]), clip.census.content
    )
    return frame_subject(clip.clip_id, subject, around, export, config)


def find_people_around(
    census: Census,
    neighbours: Sequence[Neighbour] | None,
    silhouettes: Silhouettes | None,
    span_s: tuple[float, float],
    config: CurationConfig,
) -> Surroundings:
    """What the census alone knows of the surroundings between two times."""
    aside: dict[str, list[Box]] = {kind: census.aside_heads(kind, *span_s) for kind in ASIDE}
    if neighbours is None:
        return Surroundings(aside)
    looks_s = census.cast.times_s
    heads = [(each.large, head) for each in neighbours if (head := each.get_head_box(looks_s, *span_s))]
    large, small = ([head for size, head in heads if size is wanted] for wanted in (True, False))
    if config.bystanders.allow_large:
        small = small + aside["poster"]
        aside["poster"] = []
    bodies = None if silhouettes is None else merge_silhouettes_between(silhouettes, looks_s, *span_s)
    searched = config.crop.search and config.export.framing == "auto" and bool(config.export.sizes)
    return Surroundings(aside, large, small, bodies, searched=searched)


def _surroundings(clip: FollowedClip, span_s: tuple[float, float], config: CurationConfig) -> Surroundings:
    around = find_people_around(clip.census, clip.neighbours, clip.silhouettes, span_s, config)
    if clip.neighbours is None:
        return around
    boxes_of = _list_during if around.searched else merge_boxes_during
    overlays = None if clip.overlays is None else boxes_of(clip._probed_overlays.sure + clip.overlays.sure, *span_s)
    signs = [] if clip.overlays is None else boxes_of(clip._probed_overlays.doubtful + clip.overlays.doubtful, *span_s)
    passers = None if config.character.max_passer_share is None else merge_boxes_during(clip._passers, *span_s)
    return replace(around, overlays=overlays, signs=signs, passers=passers)


def _list_during(found: Sequence[TimedBox], start_s: float, stop_s: float) -> list[Box]:
    """As :func:`merge_boxes_during`, but in their order and apart: one box around a caption and a logo may hold the head."""
    return list(dict.fromkeys(each.box for each in found if each.t0_s <= stop_s and start_s <= each.t1_s))
