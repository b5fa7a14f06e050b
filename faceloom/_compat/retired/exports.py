"""Released functions of ``faceloom.exports`` that Faceloom no longer calls.

An *export* is a folder of clips for another trainer. It is written in numbered *parts*, each with a *fragment*: a table
with one row for the outcome of each sample.
"""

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
    """Return whether ``reason`` says that a sample is left out because it was dropped in review or replaced, or because
    its better near-duplicate was dropped.
    """
    return read_state({"outcome": "left out", "message": reason}) is ClipExportState.DROPPED


def is_left_out_by_dataset(row: Mapping[str, object]) -> bool:
    """Return whether a row of an export's outcome table is left out for a reason that comes from the dataset, and may
    be undone.

    That is a clip that was set aside after it was cut, a sample that was dropped or replaced, or one that is not
    needed, such as a worse copy or a person who was not chosen.
    """
    return read_state(row) in (ClipExportState.ASIDE, ClipExportState.DROPPED, ClipExportState.UNWANTED)


def exported_sizes(out: AnyPath, parts: Iterable[int]) -> dict[str, tuple[int, int]] | None:
    """Return the width and height of each exported clip in ``parts``, by clip id, or None if all have the size of a
    sample.
    """
    out = location(out)
    sizes: dict[str, tuple[int, int]] = {}
    # Millions of clips can share a few tuples, which saves memory.
    unique_sizes: dict[tuple[int, int], tuple[int, int]] = {}
    for _, table in _read_fragments(out, parts):
        # A fragment without the columns for width and height means that the clips have the size of a sample.
        if _SIZE_COLUMNS[0] not in table.column_names:
            return None
        rows = table.filter(pc.equal(table["outcome"], "exported"))
        for clip_id, width, height in zip(
            *(rows[name].to_pylist() for name in ("clip_id", *_SIZE_COLUMNS)), strict=True
        ):
            sizes[clip_id] = unique_sizes.setdefault((width, height), (width, height))
    return sizes


def write_lists_of(out: AnyPath, target: Target, frames: int | Lengths, parts: Sequence[int]) -> None:
    """Write the trainer's clip lists and settings for the exported clips in ``parts`` of the export ``out``.

    Args:
        target: The trainer whose formats are written.
        frames: The number of frames of a clip, or the numbers that a clip may have.
    """
    out = location(out)
    write_all_lists(out, target, parse_frames(frames), _list_clips(out, parts))


def follow_takedowns(dataset: AnyPath, out: AnyPath) -> int:
    """Remove the footage that was taken down from ``dataset`` from its export ``out``.

    The caller must hold the export's lease, the lock file that keeps other processes out. If some clips must be cut
    again, the export is left incomplete.

    Returns:
        The number of clips that were removed, including those that must be cut again.

    Raises:
        UserError: If the export cannot be read or changed.
    """
    # The scope says which changes of the dataset are applied. `mending` counts the clips that were set aside until they
    # have all their files again.
    changes = _sync_with_dataset(location(dataset), location(out), "takedowns")
    return changes.removed + changes.mending
