"""Report the footage that a takedown could not search, in which what it removes may stay or come back.

A person is found by the embeddings of face tracks, so footage without embeddings is a gap in the search. Copies are
found by their signatures, so an untracked face in a named video is a gap too. The receipt stores keys for the gaps, so
that later takedowns report them again.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import inf
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.duplicates.groups import get_entry_ids
from faceloom.host.messages.plural import pluralize
from faceloom.shards.format.source_identity import format_video_time
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.receipts import LATE, TakedownKeys, key_of
from faceloom.shards.side_tables.sources import read_sources
from faceloom.takedown.rows import mask_among, mask_equal, mask_kept, qualify_names
from faceloom.takedown.search.contents import find_aliased_rows
from faceloom.takedown.search.untracked import RULES_WITHOUT_FACES, FootageSpan

_MAX_NAMED_SOURCES = 10
"""The number of sources that a warning lists by name."""
_MAX_NAMED_SPANS = 3
"""The number of time spans that a warning lists for one source."""
_UNFINISHED, _PHOTOS = (key_of("footage", name) for name in ("unfinished", "photos"))
_UNCOMPARED = "uncompared"
"""The kind of key that remembers a removed video whose copies could not be searched for."""
_UNCOMPARED_WARNING = (
    "duplicates of {} were not searched for, because a face that was not tracked has no fingerprint; look for them "
    "yourself, and take them down with --source"
)
_LATE_WARNING = (
    "this dataset was not searched for duplicates of the footage that was taken down earlier, because its "
    "fingerprints were deleted then; look for them yourself, and take them down with --source"
)
_LOOK_ADVICE = "look for the person with `faceloom people`"


@dataclass(frozen=True)
class SearchGap:
    """Some footage that a takedown could not search.

    Attributes:
        warning: The message for the user.
        keys: The keys by which a receipt remembers the gap.
        sources: The source keys of the affected videos, if they are known.
    """

    warning: str
    keys: frozenset[str] = frozenset()
    sources: tuple[str, ...] = ()


def find_search_gaps(root: Path, remaining_rows: pa.Table, people: pa.Table, *, finished: bool) -> Iterator[SearchGap]:
    """Yield the footage of the dataset ``root`` in which no face was compared with the person's.

    That is the rest of an unfinished run, tracks without an embedding, failed entries, entries that were rejected as
    damaged or before their faces were compared, and unread photos.

    Args:
        remaining_rows: The ledger rows that stay, with the column ``replaced``.
        people: All face tracks of the dataset whose faces were compared, as rows of ``people.parquet``.
        finished: Whether the dataset's latest run is complete.
    """
    if not finished:
        yield SearchGap(
            "the build is not finished, and the person will not be recognised in the footage that remains to be "
            "processed; finish it first, or look for the person afterwards with `faceloom people`",
            frozenset([_UNFINISHED]),
        )

    samples = remaining_rows.filter(mask_kept(remaining_rows))
    if len(
        unembedded_samples := samples.filter(
            pc.invert(pc.is_in(get_track_ids(samples), people["track"].combine_chunks()))
        )
    ):
        tracks_phrase = pluralize(len(get_track_ids(unembedded_samples).unique()), "track")
        warning = f"the person was not searched for in {tracks_phrase} without a face embedding, in {{}}"
        yield _make_gap(
            f"{warning}; to list the tracks of a video, use --source NAME --plan", unembedded_samples, "track"
        )

    if len(
        failed_rows := remaining_rows.filter(
            mask_equal(remaining_rows["outcome"], "failed") & ~remaining_rows["replaced"].to_numpy()
        )
    ):
        remedy = "fix the cause and build with --retry-failed first, or remove the video with --source NAME"
        yield _make_gap(
            f"the person was not searched for in the footage of {{}} that failed to process; {remedy}",
            failed_rows,
            "source",
        )

    rejected_rows = remaining_rows.filter(
        mask_equal(remaining_rows["outcome"], "rejected") & ~remaining_rows["replaced"].to_numpy()
    )
    is_seen = pc.or_(
        pc.is_in(get_entry_ids(rejected_rows), people["clip_id"]),
        pc.is_in(rejected_rows["rule"], pa.array(RULES_WITHOUT_FACES)),
    )
    if len(unseen_rows := rejected_rows.filter(~is_seen.to_numpy() | mask_equal(rejected_rows["rule"], "damaged"))):
        warning = "the person was not searched for in the footage of {} that was rejected before any face was compared"
        yield _make_gap(warning, unseen_rows, "source")

    # In ``sources.parquet``, a row with ``unread_photos`` names footage whose photos were not read because the build
    # had no ``--stills``. Its ``size`` is their number.
    for row in read_sources(root).filter(pc.field("unread_photos").is_valid()).to_pylist():
        photos = f"{pluralize(row['size'], 'photo')} in {row['unread_photos']}"
        yield SearchGap(
            f"the person was not searched for in {photos}; build with --stills N first", frozenset([_PHOTOS])
        )


def recall_search_gaps(remaining_rows: pa.Table, earlier_gap_keys: TakedownKeys) -> Iterator[SearchGap]:
    """Yield the gaps that earlier receipts remember, except for tracks and sources that have been removed since.

    Args:
        remaining_rows: The ledger rows that stay.
    """
    for kind in filter(earlier_gap_keys.knows, ("track", "source")):
        if len(rows := remaining_rows.filter(earlier_gap_keys.among(kind, _get_row_names(remaining_rows, kind)))):
            yield _make_gap(f"{{}} could not be searched when the person was taken down; {_LOOK_ADVICE}", rows, kind)
    if keys := earlier_gap_keys.keys & {_UNFINISHED, _PHOTOS}:
        yield SearchGap(
            f"some footage or photos had not been read when the person was taken down; {_LOOK_ADVICE}", keys
        )
    if keys := _select_keys(earlier_gap_keys.keys, _UNCOMPARED):
        yield SearchGap(_UNCOMPARED_WARNING.format("a video that was taken down"), keys)
    if keys := _select_keys(earlier_gap_keys.keys, LATE):
        yield SearchGap(_LATE_WARNING, keys)


def find_untracked_gaps(spans: Sequence[FootageSpan]) -> Iterator[SearchGap]:
    """Yield one gap for the untracked spans of the named videos, if there are any."""
    spans_by_source: dict[str, list[FootageSpan]] = {}
    for span in spans:
        spans_by_source.setdefault(span.source_key, []).append(span)
    if spans:
        places = [f"{source}{_describe_times(own_spans)}" for source, own_spans in spans_by_source.items()]
        keys = frozenset(key_of(_UNCOMPARED, f"{span.dataset}/{span.source_key}") for span in spans)
        yield SearchGap(_UNCOMPARED_WARNING.format(_list_sources(places)), keys, tuple(spans_by_source))


def _describe_times(spans: Sequence[FootageSpan]) -> str:
    """Return the times of one source's spans in parentheses, or an empty string if they are the whole video."""
    merged: list[list[float]] = []
    for t0_s, t1_s in sorted((span.t0_s, span.t1_s) for span in spans):
        if merged and t0_s <= merged[-1][1]:
            merged[-1][1] = max(merged[-1][1], t1_s)
        else:
            merged.append([t0_s, t1_s])
    if merged == [[0, inf]]:
        return ""
    times = [
        f"{format_video_time(t0_s)} to {'the end' if t1_s == inf else format_video_time(t1_s)}"
        for t0_s, t1_s in merged[:_MAX_NAMED_SPANS]
    ]
    if later := merged[_MAX_NAMED_SPANS:]:
        times.append(f"and {pluralize(len(later), 'later span')}")
    return f" ({', '.join(times)})"


def find_late_gaps(
    own_keys: TakedownKeys, earlier_keys: TakedownKeys, present_keys: frozenset[str]
) -> Iterator[SearchGap]:
    """Yield one gap if a dataset gets an earlier takedown whose signatures are gone, so that its own cannot be
    compared with them.

    There is no gap if one of the datasets still has the removed videos, as a backup does. Nor is there one after the
    takedown of a licence, which spares copies.

    Args:
        own_keys: The keys of the dataset's receipts.
        earlier_keys: The keys of the takedowns that are repeated.
        present_keys: The keys that the request and the rows that are now removed give, in any dataset.
    """
    lacking_keys = own_keys.find_lacking(earlier_keys.keys)
    footage_keys = _select_keys(lacking_keys, "source", "clip", "track", "lane", "closed")
    if not footage_keys:
        return

    # A video without a checksum is known by its path, if at all. A further track of a video gives no new key of the video.
    lacks_checksums = not footage_keys.isdisjoint(earlier_keys.keys_without_checksums)
    video_keys = _select_keys(lacking_keys, "content", "partial", *(["file"] if lacks_checksums else []))
    needs_removed_rows = lacks_checksums or _select_keys(lacking_keys, "track", "lane")
    if not video_keys <= present_keys or (needs_removed_rows and not _select_keys(present_keys, "file")):
        yield SearchGap(_LATE_WARNING, frozenset([key_of(LATE, " ".join(sorted(footage_keys)))]))


def _select_keys(keys: frozenset[str], *kinds: str) -> frozenset[str]:
    """Return those of ``keys`` that are of one of these kinds."""
    return frozenset(key for key in keys if key.partition(":")[0] in kinds)


def list_uncompared_sources(rows: pa.Table, untracked_spans: Sequence[FootageSpan]) -> tuple[str, ...]:
    """Return the source keys of some ledger rows without a signature, apart from the rows that show no face.

    Args:
        untracked_spans: The spans that are reported as a gap. Their sources are left out too.
    """
    reported = {span.source_key for span in untracked_spans}
    rows = rows.filter(~mask_among(rows["rule"], pa.array(RULES_WITHOUT_FACES)))
    return tuple(source for source in rows["source_key"].unique().to_pylist() if source not in reported)


def describe_uncompared(sources: Sequence[str]) -> str:
    """Return the note on the result of :func:`list_uncompared_sources`, which does not make a takedown incomplete."""
    return (
        f"not compared, for lack of a fingerprint: {_list_sources(sources)}; if you know of a duplicate that is not "
        "listed above, pass it with --source"
    )


def find_alias_gaps(
    remaining_rows: pa.Table, new_keys: TakedownKeys, dataset_keys: TakedownKeys
) -> Iterator[SearchGap]:
    """Yield one gap for the remaining samples, if any, whose video loses a part in another dataset under another name.

    Args:
        remaining_rows: The ledger rows that stay in this dataset.
        new_keys: The keys of this takedown.
        dataset_keys: All keys that this dataset has or gets. If they know the video under its name here, it is no gap.
    """
    # A ``partial`` key holds the checksum of a video that loses only a part. The keys that say which part are derived
    # from the video's name in the other dataset, so they match nothing here.
    if new_keys.knows("partial") and len(
        rows := find_aliased_rows(
            find_aliased_rows(remaining_rows.filter(mask_kept(remaining_rows)), new_keys), dataset_keys
        )
    ):
        remedy = "pass the name that the person, track or video has in this dataset"
        yield _make_gap(f"a part of {{}} was taken down under another name; {remedy}", rows, "alias")


def _make_gap(warning: str, rows: pa.Table, kind: str) -> SearchGap:
    """Create the gap for some ledger rows.

    Args:
        warning: The message, with ``{}`` in place of the list of sources.
        kind: The kind of the gap's keys. They name tracks if it is ``track``, and otherwise sources.
    """
    keys = frozenset(key_of(kind, name) for name in _get_row_names(rows, kind).unique().to_pylist())
    sources = tuple(rows["source_key"].unique().to_pylist())
    return SearchGap(warning.format(_list_sources(sources)), keys, sources)


def _list_sources(sources: Sequence[str]) -> str:
    """Return a phrase that names the first few sources, and counts the others."""
    more_phrase = (
        f" and {pluralize(len(sources) - _MAX_NAMED_SOURCES, 'other video')}, which --json lists"
        if sources[_MAX_NAMED_SOURCES:]
        else ""
    )
    return ", ".join(sources[:_MAX_NAMED_SOURCES]) + more_phrase


def _get_row_names(rows: pa.Table, kind: str) -> pa.Array | pa.ChunkedArray:
    """Return each row's track id if ``kind`` is ``track``, and otherwise its source as ``DATASET/KEY``."""
    return get_track_ids(rows) if kind == "track" else qualify_names(rows, "source_key")
