"""Retired functions of ``faceloom.exports``."""

from collections.abc import Iterable, Mapping, Sequence

import pyarrow.compute as pc

from faceloom.exports._states import ClipExportState, read_state
from faceloom.exports._targets.frames import Lengths, parse_frames
from faceloom.exports._targets.lists import write_all_lists
from faceloom.exports.outcomes import _SIZE_COLUMNS, _list_clips, _read_fragments
from faceloom.exports.plan import _sync_with_dataset
from faceloom.exports.targets import Target
from faceloom.storage.location import AnyPath, location


def is_drop(reason: object) -> bool:
    """Whether a sample is left out for this ``reason`` because it, or its better copy, was dropped or replaced."""
    return read_state({"outcome": "left out", "message": reason}) is ClipExportState.DROPPED


def is_left_out_by_dataset(row: Mapping[str, object]) -> bool:
    """Whether this row of a fragment is left out for a reason that the dataset gave, and may take back."""
    return read_state(row) in (ClipExportState.ASIDE, ClipExportState.DROPPED, ClipExportState.UNWANTED)


def exported_sizes(out: AnyPath, parts: Iterable[int]) -> dict[str, tuple[int, int]] | None:
    """Width and height of each exported clip of these parts, by its id; None if all have the size of a sample."""
    out = location(out)
    sizes: dict[str, tuple[int, int]] = {}
    distinct: dict[tuple[int, int], tuple[int, int]] = {}  # one tuple for millions of clips
    for _, table in _read_fragments(out, parts):
        if _SIZE_COLUMNS[0] not in table.column_names:
            return None
        rows = table.filter(pc.equal(table["outcome"], "exported"))
        for clip_id, width, height in zip(
            *(rows[name].to_pylist() for name in ("clip_id", *_SIZE_COLUMNS)), strict=True
        ):
            sizes[clip_id] = distinct.setdefault((width, height), (width, height))
    return sizes


def write_lists_of(out: AnyPath, target: Target, frames: int | Lengths, parts: Sequence[int]) -> None:
    """Write the trainer's lists and settings for the exported clips of these parts."""
    out = location(out)
    write_all_lists(out, target, parse_frames(frames), _list_clips(out, parts))


def follow_takedowns(dataset: AnyPath, out: AnyPath) -> int:
    """Remove what was taken down from ``dataset`` from its export ``out``, whose lease the caller holds.

    Returns the number of clips that went. If some of them must be cut again, the export is left incomplete. Raises
    :class:`UserError` if it cannot be read or changed.
    """
    followed = _sync_with_dataset(location(dataset), location(out), "takedowns")
    return followed.removed + followed.mending
