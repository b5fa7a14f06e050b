"""The pictures beside a rule's limit. Kept ones come from their samples, and lost ones from their sources."""

import base64
import itertools
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import av
import numpy as np

from faceloom.audit.page._budget import DecodeBudget, FrameRequest
from faceloom.audit.page._fields import SampleFieldReader
from faceloom.audit.page._rules.covers import find_occluded_frame
from faceloom.audit.page._rules.moments import (
    POSE_CURVES,
    EvidenceMoment,
    LocatedMoment,
    MomentFinder,
    NormalisedBox,
    compute_bounding_box,
    guess_moment,
)
from faceloom.audit.page._rules.tally import NearLimitStretch, RuleTimeTally
from faceloom.audit.page._sources import WITHHELD_NOTE, explain_unreadable
from faceloom.audit.page._stills import FrameRequestBatch, ThumbnailCrop, crop_thumbnail, read_thumbnails
from faceloom.curation._pipeline.judged import CuratedSource, SourceFinder
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules._telling import RuleCurve
from faceloom.curation.rules.table import Rule
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards._contents.clips import PART_COLUMN
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import index_path
from faceloom.shards.index import DamageError
from faceloom.shards.schema import decode_field
from faceloom.shards.video import _decode_selected_frames

_PATIENCE_S = 30.0
_SPARE_FRAMES = 60
"""What a build may decode of a source for pictures that are neither the nearest nor of one certain frame."""
_CLOSE_CURVES = (
    *POSE_CURVES,
    RuleCurve.FACE_PX,
    RuleCurve.FACE_IN_CROP,
    RuleCurve.LOST,
    RuleCurve.COVERED,
    RuleCurve.OUTSIDE,
    RuleCurve.SHARPNESS,
)
_CLOSE_RULES = (
    "motion",
    "weak_expression",
    "upscale",
    "overexposed",
    "colour_jump",
    "identity",
    "other_person",
    "hand",
)
_CLOSE_MEASURES = ("picture_", "cover_", "speaker_")
"""Rules with these curves or names are about the face. For the others, a picture needs its surroundings."""
_CLOSE, _WIDE = (1.7, 1.7), (4.2, 2.8)
"""Width and height of a picture, in heights of the face."""
_FIELDS = ("meta.json", "landmarks.u16.npy", "pose.npy", "video.mp4")


class _Lost(NamedTuple):
    rule: Rule | None
    near: NearLimitStretch
    placed: LocatedMoment
    is_nearest: bool


def add_rule_thumbnails(
    stored: SampleFieldReader,
    config: CurationConfig,
    shown: Iterable[tuple[Rule | None, RuleTimeTally]],
    budget: DecodeBudget | None,
) -> None:
    """Give each nearest stretch its ``pictures``, their times ``at``, and what :class:`EvidenceMoment` says of them; or a ``note``.

    A lost one also learns whether its face ``is_followed`` in the stored analysis.
    """
    finder = MomentFinder(stored.dataset, config)
    lost = []
    wanted = [
        (rule, near, near is side.nearest[0])
        for rule, tally in shown
        for side in (tally.kept, tally.lost)
        for near in side.nearest
    ]
    for rule, near, is_first in sorted(wanted, key=lambda each: each[1].stretch["clip_id"]):
        stretch = near.stretch
        if rule is not None and stretch["outcome"] == "kept":
            stretch.update(_picture_sample(stored, finder, rule, near))
            continue
        placed = finder.search_analysis(rule, stretch, near.row) if rule and rule.scope != "probe" else None
        placed = placed or LocatedMoment(guess_moment(rule, 0), (), (stretch["face"],))
        stretch["is_followed"] = placed.is_followed
        lost.append(_Lost(rule, near, placed, is_first))
    _read_sources(stored.dataset, config, lost, budget)


def _is_close(rule: Rule | None) -> bool:
    return rule is not None and (
        rule.told.curve in _CLOSE_CURVES or rule.name in _CLOSE_RULES or rule.name.startswith(_CLOSE_MEASURES)
    )


def _picture_sample(
    stored: SampleFieldReader, finder: MomentFinder, rule: Rule, near: NearLimitStretch
) -> dict[str, Any]:
    stretch = near.stretch
    part = near.row[PART_COLUMN]
    try:
        meta, codes, pose, video = (decode_field(name, stored.read(part, stretch["sample"], name)) for name in _FIELDS)
        count = meta["n_valid"]
        points = dequantise(codes)[:count]
        times_s = stretch["t0_s"] + np.subtract(meta["pts_s"], meta["pts_s"][0])
        moment = finder.search_sample(rule, stretch["value"] or 0.0, meta, points, pose[:count])
        if moment is None and (rule.scope != "window" or not stretch["value"]):
            moment = EvidenceMoment("any", (count // 2,))  # where a sample has none of a fault, every frame shows that
        needs_analysis = moment is None and rule.told.curve is not RuleCurve.WINDOWS
        if needs_analysis and (placed := finder.search_analysis(rule, stretch, near.row)):
            moment = replace(placed.moment, frames=(int(np.abs(times_s - placed.times_s[0]).argmin()),))
        moment = moment or guess_moment(rule, count // 2)
        frames = _decode_selected_frames(video, moment.frames)
        faces = [
            compute_bounding_box(to_crop(points[at], meta["source_wh"], meta["crop_xywh"], (1, 1)))
            for at in moment.frames
        ]
        views = [ThumbnailCrop(face, _CLOSE) if _is_close(rule) else None for face in faces]
        pictures = [crop_thumbnail(frames[at], view) for at, view in zip(moment.frames, views, strict=True)]
    except KeyError:
        return {"note": f"{index_path(stored.dataset, part)} does not list all of this sample"}
    except (DamageError, OSError, av.FFmpegError, ValueError) as error:
        return {"note": str(error)}
    at = [round(float(times_s[frame]), 3) for frame in moment.frames]
    return {"pictures": _encode(pictures), "at": at, "shows": moment.shows, "own": moment.own}


def _list_wishes(lost: _Lost) -> list[tuple[FrameRequest, ThumbnailCrop | None]]:
    rule, near, placed, is_nearest = lost
    views = [_choose_view(rule, face, placed.crop) for face in placed.faces]
    # Any frame will do if its view is the same.
    if not placed.times_s or (placed.moment.shows in ("any", "unknown") and placed.faces == (None,)):
        return [(FrameRequest(near.stretch["t0_s"], near.stretch["t1_s"], important=is_nearest), views[0])]
    # The times are rounded, and must not fall into the frame before.
    return [
        (FrameRequest(at - 1e-4, at + 1e-3, important=True), view)
        for at, view in zip(placed.times_s, views, strict=True)
    ]


def _choose_view(rule: Rule | None, face: NormalisedBox | None, crop: NormalisedBox | None) -> ThumbnailCrop | None:
    """None for the whole frame."""
    if face is not None and _is_close(rule):
        return ThumbnailCrop(face, _CLOSE)
    if crop is not None:
        return ThumbnailCrop(crop)
    return ThumbnailCrop(face, _WIDE) if face is not None and rule is not None and rule.scope == "window" else None


def _read_sources(dataset: Path, config: CurationConfig, lost: Sequence[_Lost], budget: DecodeBudget | None) -> None:
    """Each source is opened once for its pictures."""
    by_source = defaultdict(list)
    for each in lost:
        by_source[each.near.row["dataset"], each.near.row["source_key"]].append(each)
    rows = [wanted[0].near.row for wanted in by_source.values()]
    taken_down = kept_out(dataset)
    files = SourceFinder(dataset, config).find(rows, [row[PART_COLUMN] for row in rows])
    readers = budget.readers if budget else None
    asked: list[tuple[CuratedSource, FrameRequestBatch]] = []
    waiting = []
    for wanted, row, file in zip(by_source.values(), rows, files, strict=True):
        if note := WITHHELD_NOTE if taken_down.may_show(row) else explain_unreadable(file.clip.path):
            for each in wanted:
                each.near.stretch["note"] = note
            continue
        found = [each._replace(placed=find_occluded_frame(each.placed, file, config, readers)) for each in wanted]
        wishes, views = zip(*(pair for each in found for pair in _list_wishes(each)), strict=True)
        asked.append((file, FrameRequestBatch(wishes, _SPARE_FRAMES if budget else None, views)))
        waiting.append(found)
    for found, stills in zip(waiting, read_thumbnails(asked, _PATIENCE_S, readers), strict=True):
        places = itertools.count()
        for _, near, placed, _ in found:
            own = [next(places) for _ in placed.faces]
            near.stretch.update(shows=placed.moment.shows, own=placed.moment.own, note=stills.note)
            if all(at in stills.views for at in own):
                pictures = _encode(stills.views[at] for at in own)
                near.stretch.update(pictures=pictures, at=[stills.times_s[at] for at in own])


def _encode(jpegs: Iterable[bytes]) -> list[str]:
    return [base64.b64encode(each).decode("ascii") for each in jpegs]
