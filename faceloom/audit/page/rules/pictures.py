"""Make the thumbnails that a rule's card on the audit page shows on either side of the rule's limit.

They illustrate the kept and the rejected stretches nearest to the limit. Kept stretches are shown from their stored
samples, and rejected ones from their source videos. :mod:`faceloom.audit.page.rules.moments` chooses the frames, partly
from the stored analysis.

A rule's ``scope`` is the step after which it is evaluated: ``probe`` checks the file itself, such as its length or
damage, and ``window`` judges one range of frames that could become a sample. The *curve* ``WINDOWS`` means that a rule
has no per-frame values. A *moment* is the one or two frames to show. If its ``kind`` is ``any`` or ``unknown``, the
frame is arbitrary.
"""

import base64
import itertools
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import av
import numpy as np

from faceloom.audit.page.budget import DecodeBudget, FrameRequest
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.rules.moments import (
    POSE_CURVES,
    EvidenceMoment,
    LocatedMoment,
    MomentFinder,
    NormalisedBox,
    OcclusionCheckFrame,
    compute_bounding_box,
    guess_moment,
)
from faceloom.audit.page.rules.tally import NearLimitStretch, RuleTimeTally
from faceloom.audit.page.stills import FrameRequestBatch, ThumbnailCrop, crop_thumbnail, read_thumbnails
from faceloom.audit.sources import WITHHELD_NOTE, explain_unreadable, read_in_subprocesses
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.cover import Cover
from faceloom.curation.pipeline.curated_source import CuratedSource, SourceFinder
from faceloom.curation.rules.display import RuleCurve
from faceloom.curation.rules.table import Rule
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN
from faceloom.shards.dataset import index_path
from faceloom.shards.index import DamageError
from faceloom.shards.schema import decode_field
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.video import decode_selected_frames
from faceloom.video.frame_reader import FrameReader

_READ_TIME_LIMIT_S = 30.0
"""How long thumbnails may be read from one source."""
_OPTIONAL_BUDGET_FRAMES = 60
"""How many frames a build may decode per source for thumbnails that neither show the nearest stretch nor need an exact
frame.
"""
_CLOSE_UP_CURVES = (
    *POSE_CURVES,
    RuleCurve.FACE_PX,
    RuleCurve.FACE_IN_CROP,
    RuleCurve.LOST,
    RuleCurve.COVERED,
    RuleCurve.OUTSIDE,
    RuleCurve.SHARPNESS,
)
"""Rules with these *curves* (the per-frame quantities behind their values) are about the face, and get a close-up."""
_CLOSE_UP_RULES = (
    "motion",
    "weak_expression",
    "upscale",
    "overexposed",
    "colour_jump",
    "identity",
    "other_person",
    "hand",
)
"""The names of further rules that get a close-up of the face."""
_CLOSE_UP_PREFIXES = ("picture_", "cover_", "speaker_")
"""Rules whose names start with one of these prefixes also get a close-up. All remaining rules need the surroundings."""
_CLOSE_UP_SIZE = (1.7, 1.7)
"""The width and height of a close-up, in heights of the face."""
_WIDE_VIEW_SIZE = (4.2, 2.8)
"""The width and height of a view of the face with its surroundings, in heights of the face."""
_SAMPLE_FIELDS = ("meta.json", "landmarks.u16.npy", "pose.npy", "video.mp4")

_DEADLINE_S = 90.0
"""The time limit for searching one window for a covered face, including loading the model."""


class _LostStretch(NamedTuple):
    """A rejected stretch whose thumbnails must be read from its source video.

    Attributes:
        rule: The rule that rejected it, or None if the configuration has no rule of that name.
        near: The stretch and its ledger row.
        placed: The frames to show.
        is_nearest: Whether it is the first of the rule's rejected stretches, and so the nearest to the limit.
    """

    rule: Rule | None
    near: NearLimitStretch
    placed: LocatedMoment
    is_nearest: bool


def add_rule_thumbnails(
    field_reader: SampleFieldReader,
    config: CurationConfig,
    rules_and_tallies: Iterable[tuple[Rule | None, RuleTimeTally]],
    budget: DecodeBudget | None,
) -> None:
    """Add thumbnails to the stretches nearest to each rule's limit, by updating their dictionaries in place.

    A stretch gains its base64 ``pictures``, their times ``at``, and ``shows`` and ``own``, which are the ``kind`` and
    the ``frame_value`` of its :class:`EvidenceMoment`. If that fails, it gains a ``note`` that says why. A rejected
    stretch also gains ``is_followed``, which says whether the stored analysis has tracked its face.

    Args:
        budget: Limits the decoding of source videos, if given.
    """
    finder = MomentFinder(field_reader.dataset, config)
    lost_stretches = []
    near_stretches = [
        (rule, near, near is side.nearest[0])
        for rule, tally in rules_and_tallies
        for side in (tally.kept, tally.lost)
        for near in side.nearest
    ]

    # Sort by video, because the finder caches the analysis of only one video.
    for rule, near, is_first in sorted(near_stretches, key=lambda item: item[1].stretch["clip_id"]):
        stretch = near.stretch
        if rule is not None and stretch["outcome"] == "kept":
            stretch.update(_make_sample_thumbnails(field_reader, finder, rule, near))
            continue

        # A rule on the file itself has no frame to look for. Without a result, the empty times allow any frame of
        # the stretch.
        located = finder.search_analysis(rule, stretch, near.row) if rule and rule.scope != "probe" else None
        located = located or LocatedMoment(guess_moment(rule, 0), (), (stretch["face"],))
        stretch["is_followed"] = located.is_followed
        lost_stretches.append(_LostStretch(rule, near, located, is_first))
    _add_source_thumbnails(field_reader.dataset, config, lost_stretches, budget)


def _needs_close_up(rule: Rule | None) -> bool:
    """Return whether a rule is about the face itself, so that its thumbnails should be close-ups."""
    return rule is not None and (
        rule.display.curve in _CLOSE_UP_CURVES
        or rule.name in _CLOSE_UP_RULES
        or rule.name.startswith(_CLOSE_UP_PREFIXES)
    )


def _make_sample_thumbnails(
    field_reader: SampleFieldReader, finder: MomentFinder, rule: Rule, near: NearLimitStretch
) -> dict[str, Any]:
    """Make the thumbnails of a kept stretch from its stored sample.

    Returns:
        The entries to add to the stretch: ``pictures``, ``at``, ``shows`` and ``own``, or only a ``note`` if the sample
        cannot be read.
    """
    stretch = near.stretch
    block = near.row[BLOCK_COLUMN]
    try:
        stored = field_reader.read_several(block, stretch["sample"], _SAMPLE_FIELDS)
        meta, quantised_points, pose, video = (decode_field(name, stored[name]) for name in _SAMPLE_FIELDS)

        # A short sample is padded to the full length. `n_valid` is its number of frames before that.
        num_frames = meta["n_valid"]
        points = dequantise(quantised_points)[:num_frames]
        times_s = stretch["t0_s"] + np.subtract(meta["pts_s"], meta["pts_s"][0])

        # Choose the frames from the sample's landmarks if possible, and otherwise from the stored analysis. Any frame
        # will do if the rule is not evaluated per window, or if its value is 0, so that no frame shows the fault.
        moment = finder.search_sample(rule, stretch["value"] or 0.0, meta, points, pose[:num_frames])
        if moment is None and (rule.scope != "window" or not stretch["value"]):
            moment = EvidenceMoment("any", (num_frames // 2,))
        needs_analysis = moment is None and rule.display.curve is not RuleCurve.WINDOWS
        if needs_analysis and (located := finder.search_analysis(rule, stretch, near.row)):
            moment = replace(located.moment, frames=(int(np.abs(times_s - located.times_s[0]).argmin()),))
        moment = moment or guess_moment(rule, num_frames // 2)

        frames = decode_selected_frames(video, moment.frames)
        faces = [
            compute_bounding_box(to_crop(points[frame], meta["source_wh"], meta["crop_xywh"], (1, 1)))
            for frame in moment.frames
        ]
        crops = [ThumbnailCrop(face, _CLOSE_UP_SIZE) if _needs_close_up(rule) else None for face in faces]
        pictures = [crop_thumbnail(frames[frame], crop) for frame, crop in zip(moment.frames, crops, strict=True)]
    except KeyError:
        return {"note": f"{index_path(field_reader.dataset, block)} does not list all of this sample"}
    except (DamageError, OSError, av.FFmpegError, ValueError) as error:
        return {"note": str(error)}
    shown_times_s = [round(float(times_s[frame]), 3) for frame in moment.frames]
    return {"pictures": _encode_base64(pictures), "at": shown_times_s, "shows": moment.kind, "own": moment.frame_value}


def _list_frame_requests(lost_stretch: _LostStretch) -> list[tuple[FrameRequest, ThumbnailCrop | None]]:
    """Return the frame request and the crop for each thumbnail of a rejected stretch."""
    rule, near, located, is_nearest = lost_stretch
    crops = [_choose_thumbnail_crop(rule, face, located.crop) for face in located.faces]
    # If no particular frame is needed and the crop does not depend on one, allow any frame of the stretch.
    if not located.times_s or (located.moment.kind in ("any", "unknown") and located.faces == (None,)):
        return [(FrameRequest(near.stretch["t0_s"], near.stretch["t1_s"], is_important=is_nearest), crops[0])]
    # The times are rounded, so request a tiny span around each, which cannot fall into the previous frame.
    return [
        (FrameRequest(time_s - 1e-4, time_s + 1e-3, is_important=True), crop)
        for time_s, crop in zip(located.times_s, crops, strict=True)
    ]


def _choose_thumbnail_crop(
    rule: Rule | None, face: NormalisedBox | None, crop: NormalisedBox | None
) -> ThumbnailCrop | None:
    """Return the region of a source frame that illustrates a rule best, or None for the whole frame.

    Args:
        face: The face box in that frame, if known.
        crop: The crop on which the rule was evaluated, if known.
    """
    if face is not None and _needs_close_up(rule):
        return ThumbnailCrop(face, _CLOSE_UP_SIZE)
    if crop is not None:
        return ThumbnailCrop(crop)
    return (
        ThumbnailCrop(face, _WIDE_VIEW_SIZE)
        if face is not None and rule is not None and rule.scope == "window"
        else None
    )


def _add_source_thumbnails(
    dataset: Path, config: CurationConfig, lost_stretches: Sequence[_LostStretch], budget: DecodeBudget | None
) -> None:
    """Read the thumbnails of rejected stretches, with one request per source video, and add them to the stretches in
    place.

    For a stretch with a covered face, the occlusion model first runs on a few frames to find one that shows it. If a
    source is unreadable or may show somebody who was taken down, its stretches get a ``note`` instead of thumbnails.
    """
    stretches_by_source = defaultdict(list)
    for lost in lost_stretches:
        stretches_by_source[lost.near.row["dataset"], lost.near.row["source_key"]].append(lost)
    rows = [source_stretches[0].near.row for source_stretches in stretches_by_source.values()]
    taken_down = read_takedown_keys(dataset)
    files = SourceFinder(dataset, config).find(rows, [row[BLOCK_COLUMN] for row in rows])

    files_and_requests: list[tuple[CuratedSource, FrameRequestBatch]] = []
    pending_stretches = []
    for source_stretches, row, file in zip(stretches_by_source.values(), rows, files, strict=True):
        if note := WITHHELD_NOTE if taken_down.may_show(row) else explain_unreadable(file.clip.path):
            for lost in source_stretches:
                lost.near.stretch["note"] = note
            continue
        refined_stretches = [
            lost._replace(placed=find_occluded_frame(lost.placed, file, config)) for lost in source_stretches
        ]
        requests, crops = zip(*(pair for lost in refined_stretches for pair in _list_frame_requests(lost)), strict=True)
        files_and_requests.append(
            (file, FrameRequestBatch(requests, _OPTIONAL_BUDGET_FRAMES if budget else None, crops))
        )
        pending_stretches.append(refined_stretches)

    for refined_stretches, thumbnails in zip(
        pending_stretches, read_thumbnails(files_and_requests, _READ_TIME_LIMIT_S), strict=True
    ):
        # The requests were listed stretch by stretch, one for each face box. A stretch gets pictures only if all of its
        # requests were served.
        request_counter = itertools.count()
        for _, near, located, _ in refined_stretches:
            request_indices = [next(request_counter) for _ in located.faces]
            near.stretch.update(shows=located.moment.kind, own=located.moment.frame_value, note=thumbnails.note)
            if all(index in thumbnails.views for index in request_indices):
                pictures = _encode_base64(thumbnails.views[index] for index in request_indices)
                near.stretch.update(pictures=pictures, at=[thumbnails.times_s[index] for index in request_indices])


def _encode_base64(jpegs: Iterable[bytes]) -> list[str]:
    """Return each JPEG as base64 text."""
    return [base64.b64encode(jpeg).decode("ascii") for jpeg in jpegs]


def find_occluded_frame(located: LocatedMoment, source: CuratedSource, config: CurationConfig) -> LocatedMoment:
    """Move a moment to the first of its candidate frames in which the model finds the face covered.

    The moment is returned unchanged if it has no candidates, if none is covered, or if the search fails.

    This illustrates the rule ``cover_on_face``. A dataset stores only how long the face is covered in a window of
    frames, and not when. The occlusion model therefore runs again on a few frames of the source video.

    Args:
        located: The *moment*, which is the frames that were chosen so far to illustrate a rejection. Each of its
            candidates has a time in the source, and the face's landmarks as fractions of the frame.
    """
    if located.candidate_frames:
        (index,) = read_in_subprocesses(_find_first_covered, [(source, config, located.candidate_frames)], _DEADLINE_S)
        if isinstance(index, int) and index >= 0:
            candidate = located.candidate_frames[index]
            face = compute_bounding_box(candidate.points)

            # The kind "value" tells the page that this frame is one of those that the rule has counted.
            return replace(located, moment=EvidenceMoment("value", ()), times_s=(candidate.time_s,), faces=(face,))
    return located


def _find_first_covered(task: tuple[CuratedSource, CurationConfig, tuple[OcclusionCheckFrame, ...]]) -> int:
    """Return the index of the first candidate frame with a covered face, or -1 if there is none or an error occurs.

    Args:
        task: The source video, the dataset's configuration, and the candidate frames.
    """
    source, config, candidates = task
    try:
        # Use the settings and the versions of the weights with which the dataset was measured.
        cover = Cover(**config.measures[Cover.name]).with_weight_versions(config.weights)
        model = cover.load("cpu")
        with source.open() as probed:
            frame_times_s = probed.pts_s - probed.pts_s[0]

            # Search slightly before each time, so that rounding cannot select the following frame.
            frames = FrameReader(probed).frames(
                np.searchsorted(frame_times_s, [candidate.time_s - 1e-4 for candidate in candidates])
            )
            for index, (frame, candidate) in enumerate(zip(frames, candidates, strict=True)):
                if cover.is_covered(model.estimate(frame, candidate.points[:, :2] * frame.shape[1::-1])):
                    return index
    except Exception:  # The page then says that it does not show the deciding frame.
        return -1
    return -1
