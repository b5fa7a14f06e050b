"""Compress the timelines of source videos for ``assets/timelines.js``, on the cluster if there is one and they are many.

A cause is stored as its index in ``TimeBreakdown.costs``.
"""

from collections import defaultdict
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.audit.page.compression import pack_json
from faceloom.audit.page.timelines.lines import assign_lines_by_person
from faceloom.curation.accounting.account import TimeBreakdown
from faceloom.curation.accounting.words import describe_stretch_outcome
from faceloom.curation.config import CurationConfig
from faceloom.runtime.tasks import map_tasks

TIMELINES_PER_CHUNK = 50
"""The number of timelines that are compressed together. The page unpacks a chunk when it shows one of its timelines."""
_SOURCES_PER_TASK = 80 * TIMELINES_PER_CHUNK
"""The number of sources in one task. It is a multiple of the chunk size, so that only the last chunk can be short."""
_CauseIndices = Mapping[tuple[str, str], int]
"""Maps a pair of outcome and rule to its index in ``TimeBreakdown.costs``."""


@dataclass
class TimelineSource:
    """A source video that gets a timeline.

    Attributes:
        rows: The range of its rows in the table of stretches.
    """

    path: str
    rows: range
    note: str = ""
    """Why it lacks thumbnails, if writing the page again would not provide them either."""
    frames: dict[int, tuple[float | None, int]] = field(default_factory=dict)
    """Maps a stretch's index within this source to its thumbnail's time and its index in the page's list of images. The
    time is None for a thumbnail that was taken from a sample.
    """
    boxes: dict[int, tuple[float, ...] | None] = field(default_factory=dict)
    """Maps a stretch's index to the box of its face in its thumbnail, or to None if the face is not visible there. A
    stretch is missing if the stored analysis was not available for it.
    """
    cuts: dict[int, dict[str, Any]] = field(default_factory=dict)
    """Maps the index of a stretch that cuts have made too short to a dictionary with those cuts. ``cuts_s`` has the
    ``(start, end)`` of each cut or transition, and the optional ``jump_cuts_s`` has the times of the jump cuts among
    them. They are used only in the stretch's description.
    """


@dataclass
class PackedTimelines:
    """The compressed timelines of some source videos.

    Attributes:
        entries: One entry per source for the page's list: its dataset, its name, and its seconds by cause.
        chunks: The compressed timelines, in groups of :data:`TIMELINES_PER_CHUNK`.
    """

    entries: list[list[Any]] = field(default_factory=list)
    chunks: list[str] = field(default_factory=list)
    examples: dict[int, dict[str, Any]] = field(default_factory=dict)
    """The stretch that illustrates each cause at the top of the page: the longest with a thumbnail, or else the longest."""
    _worth: dict[int, tuple[bool, float]] = field(default_factory=dict)
    """The score of each cause's example: whether it has a thumbnail, and its length in seconds."""

    def consider(self, source: str, note: str, stretch: list[Any]) -> None:
        """Make a stretch the example of its cause, if it is the best one so far.

        Args:
            source: The name of the stretch's source.
            note: Why that source lacks thumbnails, or an empty string.
            stretch: The stretch as the list that :func:`_pack_source` makes of it.
        """
        t0_s, t1_s, _, _, cause, *_, picture = stretch
        if (score := (picture is not None, t1_s - t0_s)) > self._worth.get(cause, (False, -1.0)):
            self._worth[cause] = score
            self.examples[cause] = {"source": source, "note": note, "stretch": stretch}


def pack_timelines(
    sources: Sequence[TimelineSource],
    table: pa.Table,
    breakdown: TimeBreakdown,
    config: CurationConfig,
    dropped_ids: Container[str],
) -> PackedTimelines:
    """Compress the timelines of the given source videos, and choose an example stretch for each cause.

    Args:
        table: The table of stretches that the sources' ``rows`` refer to. Its ``source_key`` is the name to print.
        breakdown: The time per outcome and rule, whose order numbers the causes.
        dropped_ids: The samples that a reviewer has dropped. Their stretches are labelled accordingly.
    """
    cause_indices = {(cost.outcome, cost.rule): index for index, cost in enumerate(breakdown.costs)}
    merged = PackedTimelines()
    groups = [sources[start : start + _SOURCES_PER_TASK] for start in range(0, len(sources), _SOURCES_PER_TASK)]
    tasks = ((group, table.take(np.array([row for source in group for row in source.rows]))) for group in groups)
    for packed in map_tasks(
        partial(_pack_group, cause_indices, config, dropped_ids), tasks, "timeline group", len(groups)
    ):
        merged.entries += packed.entries
        merged.chunks += packed.chunks
        for example in packed.examples.values():
            merged.consider(**example)
    return merged


def _pack_group(
    cause_indices: _CauseIndices,
    config: CurationConfig,
    dropped_ids: Container[str],
    group: tuple[Sequence[TimelineSource], pa.Table],
) -> PackedTimelines:
    """Compress the timelines of one group of sources.

    Args:
        group: The sources, and a table with exactly their stretches, in the same order.
    """
    sources, table = group
    packed = PackedTimelines()
    rows = (row for batch in table.to_batches(256) for row in batch.to_pylist())
    for start in range(0, len(sources), TIMELINES_PER_CHUNK):
        timelines = []
        for source in sources[start : start + TIMELINES_PER_CHUNK]:
            entry, timeline = _pack_source(
                source, list(islice(rows, len(source.rows))), cause_indices, config, dropped_ids
            )
            packed.entries.append(entry)
            timelines.append(timeline)
            for stretch in timeline["stretches"]:
                packed.consider(entry[1], source.note, stretch)
        packed.chunks.append(pack_json(timelines))
    return packed


def _pack_source(
    source: TimelineSource,
    rows: Sequence[Mapping[str, Any]],
    cause_indices: _CauseIndices,
    config: CurationConfig,
    dropped_ids: Container[str],
) -> tuple[list[Any], dict[str, Any]]:
    """Convert the stretches of one source to the compact lists that the page reads.

    Returns:
        The source's entry in the page's list (dataset, name, and seconds by cause), and its timeline. The timeline has
        the ids of the source's videos (``clips``), its ``note``, the ``people`` from :func:`assign_lines_by_person`,
        and the ``stretches``. Each stretch is a list of its start, its end, the line in which it is drawn, its face
        track's number, its cause, its description, its video's index in ``clips``, its sample's id, whether its
        position is estimated, its face box in thousandths of the frame, whether that box is the one in the thumbnail
        rather than the face track's median, its thumbnail's time, and its thumbnail's index in the page's list of
        images.
    """
    # A row's `seconds` counts each instant of the source once, so it can be less than its length. `sample` is the id of
    # its sample, if any, and `estimated` marks a sample whose position in its video is a guess.
    seconds_by_cause: defaultdict[int, float] = defaultdict(float)
    video_indices: dict[str, int] = {}
    stretches = []
    lines, people = assign_lines_by_person(rows)
    for index, (row, line) in enumerate(zip(rows, lines, strict=True)):
        cause = cause_indices[row["outcome"], row["rule"] or ""]
        seconds_by_cause[cause] += row["seconds"]
        time_s, picture_index = source.frames.get(index, (None, None))
        face = source.boxes.get(index, row["face"])
        stretches.append(
            [
                *(round(row["t0_s"], 3), round(row["t1_s"], 3), line, row["lane"], cause),
                _describe_stretch({**row, **source.cuts.get(index, {})}, config, dropped_ids),
                *(video_indices.setdefault(row["clip_id"], len(video_indices)), row["sample"], int(row["estimated"])),
                face and [round(1000 * coordinate) for coordinate in face],
                int(index in source.boxes),
                *(time_s, picture_index),
            ]
        )
    entry = [
        rows[0]["dataset"],
        rows[0]["source_key"],
        [[cause, round(cause_s, 3)] for cause, cause_s in seconds_by_cause.items()],
    ]
    return entry, {"clips": list(video_indices), "note": source.note, "stretches": stretches, "people": people}


def _describe_stretch(stretch: Mapping[str, Any], config: CurationConfig, dropped_ids: Container[str]) -> str:
    """Return why a stretch is not used, or an empty string if it is."""
    if stretch["outcome"] == "kept":
        return "dropped in review" if stretch["sample"] in dropped_ids else ""
    if stretch["outcome"] == "failed" and stretch["message"]:
        return str(stretch["message"])
    return describe_stretch_outcome(stretch, config)
