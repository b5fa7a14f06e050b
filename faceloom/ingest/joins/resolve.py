"""Resolve names of videos that stand in no table, such as the arguments of ``explain`` and ``takedown --source``."""

from collections.abc import Sequence
from pathlib import Path

import pyarrow as pa

from faceloom.errors import UserError
from faceloom.ingest.joins.entries import UnmatchedRow, UserTableRow
from faceloom.ingest.joins.lookup import EntryMatch, LedgerLookup
from faceloom.ingest.names import parse_youtube_id, remove_invisible
from faceloom.shards.format.source_identity import qualify_keys

NAME_COLUMNS = ("clip_id", "dataset", "source_key", "path")
"""The ledger's columns that this module needs."""


def look_up_names(names: Sequence[str], ledger: pa.Table) -> list[EntryMatch | UnmatchedRow]:
    """Return what each name would match in a user's table, or why it would match nothing."""
    return _make_lookup(names, ledger).find_all()


def resolve_video_name(name: str, ledger: pa.Table) -> str | None:
    """Return the ``DATASET/KEY`` of the video that a name would match in a user's table, or None if it is like none.

    Raises:
        UserError: If the name is ambiguous, or only resembles that of a video.
    """
    (result,) = look_up_names([name], ledger)
    if isinstance(result, EntryMatch):
        return str(qualify_keys(ledger.slice(result.number, 1))[0])
    if result.hint:
        raise UserError(f"no processed video has exactly the name {name}; it {result.hint}")
    return None


def resolve_exact_video_name(name: str, ledger: pa.Table) -> str | None:
    """Return the ``DATASET/KEY`` of the video that a name means beyond doubt, or None. Use this to delete something.

    The name must be a YouTube id or link, or a whole key or path apart from invisible characters. A name in another
    letter case, with another extension or with fewer folders may be that of a file which the dataset lacks.

    Raises:
        UserError: If the name is that of several videos.
    """
    lookup = _make_lookup([name], ledger)
    index = lookup.index
    text = remove_invisible(name)
    videos = [video for video, names in index.names.items() if text in map(remove_invisible, names)]
    if not videos and (youtube_id := parse_youtube_id(text)) and lookup.find_by_youtube_id(youtube_id):
        # Count excerpts and unmerged streams as well, because removing only the whole video would leave them behind.
        videos = [video for video, _ in index.list_youtube_files(youtube_id)]
    if len(videos) > 1:
        choices = ", ".join(index.show(video, with_dataset=True) for video in videos)
        raise UserError(f"{name} matches {len(videos)} videos; pass one or more of {choices}")
    return str(qualify_keys(ledger.slice(videos[0], 1))[0]) if videos else None


def _make_lookup(names: Sequence[str], ledger: pa.Table) -> LedgerLookup:
    """Create the lookup for a list of names. The list lies in no folder, so that no folder affects what they mean."""
    entries = [UserTableRow(line, {"name": name}, None) for line, name in enumerate(names, 1)]
    return LedgerLookup(Path("/names"), entries, ledger)
