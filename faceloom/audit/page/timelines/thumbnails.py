"""Choose the stretches of the timelines that get a thumbnail, and read it from a stored sample or from the source."""

import base64
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.page.budget import DecodeBudget, FrameRequest
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.gallery import read_sample_thumbnail
from faceloom.audit.page.stills import (
    FrameReadPlan,
    FrameRequestBatch,
    allocate_fairly,
    choose_frame_times,
    read_thumbnails,
)
from faceloom.audit.page.timelines.compression import TimelineSource
from faceloom.audit.sources import explain_unreadable
from faceloom.curation.accounting.account import TimeBreakdown
from faceloom.curation.pipeline import curated_source
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN

MAX_FRAMES = 600
"""The maximum number of frames that are read from source videos for the timelines, unless the user has named some."""
PICTURED_SOURCES = 40
"""The maximum number of source videos from which frames are read, unless the user has named some."""
_NUM_OPENING_CAUSES = 5
"""The number of causes of lost time that ``assets/opening.js`` shows with a thumbnail at the top of the page."""
WantedStretches = Sequence[dict[int, dict[str, Any]]]
"""For each source, the stretches that should get a thumbnail, by their index within that source."""


def choose_pictured_sources(sources: Sequence[TimelineSource], table: pa.Table) -> list[TimelineSource]:
    """Choose up to :data:`PICTURED_SOURCES` sources from which thumbnails are read.

    Each source with a cause that no earlier choice has is taken first, and the first sources then fill the remaining
    places. Withheld sources are skipped. So is a source that cannot be read, which gets a note.
    """
    chosen_sources: dict[int, TimelineSource] = {}
    covered_rules: set[str | None] = set()
    all_rules = table["rule"].to_pylist()
    for index, source in enumerate(iter_with_progress(sources, len(sources), "video")):
        rules = set(all_rules[source.rows.start : source.rows.stop])
        source.note = source.note or explain_unreadable(source.path)
        if not source.note and not rules <= covered_rules:
            chosen_sources[index] = source
            covered_rules |= rules
    chosen_sources |= islice(
        ((index, source) for index, source in enumerate(sources) if not source.note), PICTURED_SOURCES
    )
    return list(chosen_sources.values())[:PICTURED_SOURCES]


def choose_portrait_photos(
    photos: Sequence[TimelineSource], table: pa.Table, people: Mapping[str, Any] | None
) -> list[TimelineSource]:
    """Choose a photo for each person in the gallery who has no portrait, preferring photos with few other people in them.

    Withheld photos are skipped, and at most :data:`PICTURED_SOURCES` are returned.
    """
    if not photos or not people:
        return []
    persons = table["person"].to_pylist()

    # A photo has one stretch per face. Later photos overwrite earlier ones, so each person gets their emptiest.
    crowds_first = sorted(photos, key=lambda photo: -len(photo.rows))
    photo_by_person = {persons[row]: photo for photo in crowds_first if not photo.note for row in photo.rows}
    chosen_photos = (photo_by_person.get(person["person"]) for person in people["shown"] if not person["picture"])
    return list({photo.rows: photo for photo in chosen_photos if photo}.values())[:PICTURED_SOURCES]


def keep_readable_sources(sources: Sequence[TimelineSource]) -> list[TimelineSource]:
    """Set a note on each source that cannot be read, and return those without a note. Withheld ones already have one."""
    for source in sources:
        source.note = source.note or explain_unreadable(source.path)
    return [source for source in sources if not source.note]


def list_wanted_stretches(sources: Sequence[TimelineSource], table: pa.Table, named_clips: set[str]) -> WantedStretches:
    """Return each source's stretches that should get a thumbnail: those of the named videos, or all if none is named."""
    stretches_by_source = (table.slice(source.rows.start, len(source.rows)).to_pylist() for source in sources)
    return [
        {index: row for index, row in enumerate(source_stretches) if not named_clips or row["clip_id"] in named_clips}
        for source_stretches in stretches_by_source
    ]


def take_sample_thumbnails(
    wanted_stretches: WantedStretches, field_reader: SampleFieldReader, ledger: pa.Table, dropped_ids: Container[str]
) -> dict[tuple[int, int], str]:
    """Read the thumbnails of kept stretches from their stored samples, and remove these from ``wanted_stretches``.

    At most half of :data:`MAX_FRAMES` are read, divided fairly among the sources. Dropped samples are not used.

    Returns:
        Base64 JPEGs, by the index of the source and the index of the stretch within that source.
    """
    kept_indices = [[index for index, row in rows.items() if row["outcome"] == "kept"] for rows in wanted_stretches]
    quotas = allocate_fairly([len(indices) for indices in kept_indices], MAX_FRAMES // 2)
    position_by_sample = {
        wanted_stretches[source_index][index]["sample"]: (source_index, index)
        for source_index, quota in enumerate(quotas)
        for index in kept_indices[source_index][:quota]
    }
    is_requested = pc.is_in(
        ledger["clip_id"],
        pa.array([sample_id for sample_id in position_by_sample if sample_id not in dropped_ids], pa.string()),
    )
    rows = ledger.select(["clip_id", BLOCK_COLUMN]).filter(is_requested).to_pylist()
    thumbnails = {
        position_by_sample[row["clip_id"]]: picture
        for row in rows
        if (picture := read_sample_thumbnail(field_reader, row)["picture"])
    }
    for source_index, index in thumbnails:
        del wanted_stretches[source_index][index]
    return thumbnails


def plan_middle_frames(
    wanted_stretches: WantedStretches, *, is_unlimited: bool
) -> Iterator[tuple[list[int], FrameReadPlan]]:
    """Yield, for each source, the indices of the stretches that get a thumbnail, and a time near the middle of each.

    Args:
        is_unlimited: Serve all stretches, instead of dividing :data:`MAX_FRAMES` among the sources.
    """
    frames_needed = [len(set(choose_frame_times([*rows.values()], len(rows))) - {None}) for rows in wanted_stretches]
    for rows, quota in zip(
        wanted_stretches, frames_needed if is_unlimited else allocate_fairly(frames_needed, MAX_FRAMES), strict=True
    ):
        time_by_index = {}
        for index, time_s in zip(rows, choose_frame_times([*rows.values()], quota), strict=True):
            if time_s is not None:
                t0_s, t1_s = _get_shown_span(rows[index])
                time_by_index[index] = time_s if t0_s <= time_s < t1_s else (t0_s + t1_s) / 2
        yield [*time_by_index], [*time_by_index.values()]


def plan_budgeted_frames(
    wanted_stretches: WantedStretches, breakdown: TimeBreakdown, budget: DecodeBudget
) -> Iterator[tuple[list[int], FrameReadPlan]]:
    """Yield, for each source, the indices of the stretches that get a thumbnail, and requests for cheap frames in them.

    The budget is divided in proportion to the number of requests. The longest stretch of each of the main causes of
    loss is marked as important, because it is shown at the top of the page.
    """
    by_length = sorted(
        (row for rows in wanted_stretches for row in rows.values()), key=lambda row: row["t1_s"] - row["t0_s"]
    )

    # The last, and so longest, stretch of each rule wins. `breakdown.costs` lists the causes of loss by descending
    # time.
    longest_by_rule = {row["rule"]: row for row in by_length}
    important_stretches = [longest_by_rule.get(cost.rule) for cost in breakdown.costs if cost.outcome != "kept"][
        :_NUM_OPENING_CAUSES
    ]
    indices_by_source = [indices for indices, _ in plan_middle_frames(wanted_stretches, is_unlimited=False)]
    for rows, indices in zip(wanted_stretches, indices_by_source, strict=True):
        requests = [
            FrameRequest(*_get_shown_span(rows[index]), any(rows[index] is row for row in important_stretches))
            for index in indices
        ]
        yield (
            indices,
            FrameRequestBatch(requests, budget.frames * len(indices) // max(1, sum(map(len, indices_by_source)))),
        )


def _get_shown_span(stretch: Mapping[str, Any]) -> tuple[float, float]:
    """Return the time span from which a stretch's thumbnail should be taken."""
    t0_s, t1_s = stretch.get("shown_s") or (stretch["t0_s"], stretch["t1_s"])
    return t0_s, t1_s


def read_timeline_thumbnails(
    sources: Sequence[TimelineSource],
    plans: Iterable[tuple[list[int], FrameReadPlan]],
    files: Mapping[range, curated_source.CuratedSource],
    time_limit_s: float,
    report_progress: Callable[[str], None],
) -> list[bytes]:
    """Read the planned thumbnails, and set ``frames`` and ``note`` on each source that is read.

    Args:
        plans: For each source, the indices of its stretches that get a thumbnail, and what to read for them.
        files: The file of each source, by the source's ``rows``.
        time_limit_s: How long one source may be read.

    Returns:
        The JPEGs that the sources' ``frames`` refer to by index.
    """
    planned_sources = [(source, *plan) for source, plan in zip(sources, plans, strict=True) if plan[0]]
    files_and_plans = [(files[source.rows], plan) for source, _, plan in planned_sources]
    pictures: list[bytes] = []
    results = iter_with_progress(
        read_thumbnails(files_and_plans, time_limit_s),
        len(files_and_plans),
        "video",
    )
    for num_done, ((source, stretch_indices, _), thumbnails) in enumerate(
        zip(planned_sources, results, strict=True), 1
    ):
        picture_index_by_time = {time_s: len(pictures) + index for index, time_s in enumerate(thumbnails.pictures)}
        pictures += thumbnails.pictures.values()
        times = zip(stretch_indices, thumbnails.times_s, strict=False)
        source.frames = {
            index: (time_s, picture_index_by_time[time_s]) for index, time_s in times if time_s in picture_index_by_time
        }
        source.note = thumbnails.note
        report_progress(f"reading frames from video {num_done} of {len(planned_sources)}")
    return pictures


def iter_pictured_stretches(
    sources: Sequence[TimelineSource], table: pa.Table, pictures: Sequence[bytes]
) -> Iterator[tuple[dict[str, Any], bytes]]:
    """Yield the row and the JPEG of each stretch that the sources' ``frames`` list, with the face box for it."""
    for source in sources:
        for index, (_, picture_index) in source.frames.items():
            (row,) = table.slice(source.rows[index], 1).to_pylist()
            row |= {"face": source.boxes.get(index, row["face"]), "is_located": index in source.boxes}
            yield row, pictures[picture_index]


def merge_thumbnails(
    pictures: Sequence[bytes], sample_thumbnails: Mapping[tuple[int, int], str], sources: Sequence[TimelineSource]
) -> list[str]:
    """Return all thumbnails as Base64 JPEGs, and add those that come from samples to the sources' ``frames``.

    Args:
        pictures: The JPEGs that were read from the sources. They keep their indices.
        sample_thumbnails: Base64 JPEGs, by the index in ``sources`` and the index of the stretch within that source.
    """
    encoded_pictures = [base64.b64encode(picture).decode("ascii") for picture in pictures]
    for (source_index, stretch_index), encoded_picture in sample_thumbnails.items():
        sources[source_index].frames[stretch_index] = None, len(encoded_pictures)
        encoded_pictures.append(encoded_picture)
    return encoded_pictures
