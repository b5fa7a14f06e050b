"""Read and write the *outcomes* of an export, which say what became of each clip.

They are stored in ``outcomes/``, as one fragment per block of the dataset.

In a row, ``stage`` is the step in which the clip failed, or its :class:`ClipExportState` if it is left out. ``error``
is the name of the exception, and ``caption`` is the whole prompt. ``voice_sample``, where present, is the sample that
provides the clip's reference voice. An :class:`Extraction` is the result of extracting one clip: it has a ``failure``, an
``exclusion_reason``, or neither.

Only this module writes the fragments and the export's record, ``export.json``.
"""

import io
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import reduce
from itertools import repeat
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.curation.audio.clip_speech import SPEECH_KEYS
from faceloom.errors import UserError
from faceloom.exports import reference_origins as origins
from faceloom.exports.migrations.fragments import keep_drivers_unknown, read_with_states
from faceloom.exports.mirror import OUTCOMES, mirror_fragments
from faceloom.exports.record import ExportRecord
from faceloom.exports.states import SET_ASIDE_STATES, ClipExportState, ExportSide, is_waiting
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.targets.contents import TrainerListEntry
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.dataset import block_name
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.ledger_columns import TRIM_COLUMN
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import block_numbers, parquet_source, remove_files, write_table

if TYPE_CHECKING:  # That module imports Ray, which `explain` must not wait for.
    from faceloom.exports.clips.takes import Extraction

SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("source_key", pa.string(), nullable=False),
        pa.field("outcome", pa.string(), nullable=False),  # One of "exported", "left out" and "failed".
        pa.field("stage", pa.string()),
        pa.field("error", pa.string()),
        pa.field("message", pa.string()),
        pa.field("caption", pa.string()),
    ]
)
"""The columns that every fragment has. The export's options may add more."""
SPOKEN = [pa.field("description", pa.string()), pa.field("words", pa.string())]
"""The columns for prompts that quote speech: the caption from which each prompt was built, and the words that were
recognised.
"""
SIDE_COLUMN = "side"
"""The column with each clip's :class:`ExportSide`, if people are held out. A clip gets its side after it has been
extracted.
"""
STATE_COLUMNS = ["clip_id", "outcome", "stage", "message"]
_SIZE_COLUMNS = ("width", "height")


def is_set_aside(row: Mapping[str, object]) -> bool:
    """Return whether the clip of a fragment's row is left out, but still has its files."""
    return row["stage"] in SET_ASIDE_STATES


def without_files(row: Mapping[str, object], reason: str) -> dict[str, object]:
    """Return a copy of a row that marks its clip as left out and without files, with the message ``reason``.

    Only the clip's id, source and caption are retained.
    """
    kept_cells = {name: row[name] for name in ("clip_id", "source_key", "caption")}
    return dict.fromkeys(row) | kept_cells | {"outcome": "left out", "message": reason}


def list_settled(fragment: pa.Table) -> set[str]:
    """Return the ids of a fragment's clips that are not waiting to be extracted or given new references."""
    left_out_rows = fragment.filter(pc.equal(fragment["outcome"], "left out")).to_pylist()
    return set(fragment["clip_id"].to_pylist()) - {row["clip_id"] for row in left_out_rows if is_waiting(row)}


def fragment_path(out: AnyPath, block: int) -> Path:
    """Return the path of the fragment for one block of the dataset."""
    out = location(out)
    return out / OUTCOMES / f"{block_name(block)}.parquet"


def committed_blocks(out: AnyPath, num_blocks: int) -> list[int]:
    """Return the numbers of the blocks that have a fragment.

    Args:
        num_blocks: The number of blocks to consider. Fragments with higher numbers are ignored.
    """
    return [block for block in block_numbers(location(out) / OUTCOMES) if block < num_blocks]


def write_fragment(
    out: AnyPath,
    block: int,
    extractions: Sequence["Extraction"],
    with_sizes: bool = False,
    with_lengths: bool = False,
    with_origins: bool = False,
    with_speech: bool = False,
    silence: bool = False,
    with_roles: bool = False,
    with_shifts: bool = False,
) -> None:
    """Write the results of extraction to a block's fragment, atomically. The existing rows of other clips are kept.

    A clip that is set aside stays so, unless it was extracted successfully.

    Args:
        with_sizes: Store each clip's width and height. This is for exports with a model's own sizes.
        with_lengths: Store each clip's number of frames. This is for exports with several lengths.
        with_shifts: Store by how much each clip's audio was shifted. This is for exports with audio.
        with_origins: Store where reference images and voices come from.
        with_speech: Store the :data:`SPOKEN` columns. This is for prompts that quote speech.
        silence: Store whether the person is silent or listens. This is for exports with ``--silent-share``.
        with_roles: Store each clip's role, masks and timed words. This is for exports with audio.
    """
    out = location(out)
    old_fragment = find_fragment(out, block)
    rows = {row["clip_id"]: row for row in old_fragment.to_pylist()}
    for extraction in extractions:
        failure = extraction.failure
        old_row = rows.get(extraction.clip.clip_id)

        # The clip was set aside, and the attempt to extract or mend it did not succeed. Keep its row, and record the reason
        # there, so that a later run can decide whether to try again. A clip with the state `WAITING` has not been
        # attempted.
        if old_row and is_set_aside(old_row) and (failure or extraction.exclusion_reason):
            if extraction.clip.state is not ClipExportState.WAITING:
                old_row["error"] = failure.error if failure else ClipExportState.UNFIT
                old_row["message"] = failure.message if failure else extraction.exclusion_reason
            continue
        rows[extraction.clip.clip_id] = {
            "clip_id": extraction.clip.clip_id,
            "source_key": extraction.clip.clip.source_key,
            "outcome": "failed" if failure else "left out" if extraction.exclusion_reason else "exported",
            "stage": failure.stage if failure else extraction.clip.state if extraction.exclusion_reason else None,
            "error": failure.error if failure else None,
            "message": failure.message if failure else extraction.exclusion_reason,
            "caption": extraction.clip.caption,
            **dict(zip(_SIZE_COLUMNS, extraction.size or (), strict=False)),
            "frames": extraction.frames,
            "audio_moved_ms": extraction.audio_moved_ms,
            "silence": extraction.clip.silence,
            **{key: value for key, value in (extraction.clip.speech or {}).items() if value},
            TRIM_COLUMN: extraction.clip.trim_id,
            **origins.origins_to_cells(extraction.origins),
            "description": extraction.description,
            "words": extraction.clip.transcript.reliable_text
            if extraction.description is not None and extraction.clip.transcript
            else None,
        }

    # Choose the columns. Cells of other columns are dropped when the table is built. `TRIM_COLUMN` holds the id of the
    # review decision, for a clip that a reviewer has trimmed by hand.
    integer_columns = [*_SIZE_COLUMNS] * with_sizes + ["frames"] * with_lengths + ["audio_moved_ms"] * with_shifts
    fields = [
        *SCHEMA,
        *((name, pa.int32()) for name in integer_columns),
        *origins.FIELDS * with_origins,
        *SPOKEN * with_speech,
    ]
    fields += [("silence", pa.string())] * silence
    fields += [(key, pa.string()) for key in SPEECH_KEYS] * with_roles
    fields += [(SIDE_COLUMN, pa.string())] * (SIDE_COLUMN in old_fragment.column_names)
    fields += [(TRIM_COLUMN, pa.string())] * any(row.get(TRIM_COLUMN) for row in rows.values())
    table = pa.Table.from_pylist([*rows.values()], pa.schema(fields))
    # A takedown needs the driver of each clip. It is stored as metadata, so that the columns are the same in all
    # fragments.
    drivers = {
        extraction.clip.clip_id: extraction.clip.driver.path for extraction in extractions if extraction.clip.driver
    }
    table = with_drivers(table, drivers_of(old_fragment) | drivers)
    store_fragment(out, block, keep_drivers_unknown(old_fragment, table))


def store_fragment(out: Path, block: int, fragment: pa.Table) -> None:
    """Write a table as the fragment of ``block``, replacing any existing one."""
    write_table(fragment_path(out, block), fragment)


def remove_fragments(out: Path, blocks: Iterable[int]) -> None:
    """Delete the fragments of ``blocks``."""
    remove_files([fragment_path(out, block) for block in blocks])


def store_record(out: Path, record: ExportRecord) -> None:
    """Write the export's ``export.json``."""
    record.write(out / EXPORT_RECORD_NAME)


def with_drivers(fragment: pa.Table, drivers: Mapping[str, str]) -> pa.Table:
    """Return the fragment with the paths of its clips' drivers in its metadata.

    Args:
        drivers: The path of each clip's driver, by clip id. Clips that are not in the fragment are ignored.
    """
    fragment_drivers = {clip_id: drivers[clip_id] for clip_id in fragment["clip_id"].to_pylist() if clip_id in drivers}
    return fragment.replace_schema_metadata({"drivers": json.dumps(fragment_drivers)})


def drivers_of(fragment: pa.Table) -> dict[str, str]:
    """Return the driver paths by clip id that :func:`with_drivers` has stored."""
    return dict(json.loads((fragment.schema.metadata or {}).get(b"drivers", "{}")))


def read_outcomes(out: AnyPath, num_blocks: int) -> Iterator[pa.Table]:
    """Yield the fragments in the dataset's order.

    Args:
        num_blocks: The number of blocks in the dataset.

    Raises:
        UserError: If a fragment is missing or cannot be read. The message names it.
    """
    for _, table in read_outcome_fragments(location(out), range(num_blocks)):
        yield table


def read_fragment(out: AnyPath, block: int) -> pa.Table:
    """Read the fragment of one block. Raise :class:`UserError` if it is missing or cannot be read."""
    return parse_fragment(location(out), block, None)


def find_fragment(out: Path, block: int) -> pa.Table:
    """Read the fragment of one block, or return an empty table if it has none. Raise :class:`UserError` if it is damaged."""
    data = read_bytes_if_exists(fragment_path(out, block))
    return SCHEMA.empty_table() if data is None else parse_fragment(out, block, io.BytesIO(data))


def open_fragments(out: Path, columns: list[str] | None = None) -> Callable[[int], pa.Table]:
    """Return a function that reads the fragment of a block.

    The fragments of a remote export are copied in advance, so the function makes no request for a committed block.

    Args:
        columns: The columns to read, as far as the fragment has them. None reads all.
    """
    local_copies = _mirror_or_refuse(out) if is_remote(out) else {}
    return lambda block: parse_fragment(out, block, local_copies.get(block), columns)


def read_outcome_fragments(
    out: Path, blocks: Iterable[int] | None = None, columns: list[str] | None = None
) -> Iterator[tuple[int, pa.Table]]:
    """Yield the number and the fragment of each block, and show the progress.

    Args:
        blocks: The blocks to read. None reads all committed blocks.
        columns: The columns to read, as far as a fragment has them. None reads all.
    """
    block_list = None if blocks is None else list(blocks)
    local_copies = _mirror_or_refuse(out) if is_remote(out) and (block_list is None or len(block_list) > 1) else {}
    if block_list is None:
        block_list = sorted(local_copies) if is_remote(out) else block_numbers(out / OUTCOMES)
    for block in iter_with_progress(block_list, len(block_list), "block"):
        yield block, parse_fragment(out, block, local_copies.get(block), columns)


def find_clips(out: Path, **cells: str) -> Iterator[str]:
    """Yield the ids of the clips whose rows match at least one of the ``column=value`` arguments."""
    for _, rows in read_outcome_fragments(out, None, ["clip_id", *cells]):
        is_match = reduce(pc.or_kleene, (pc.equal(rows[name], value) for name, value in cells.items()))
        yield from rows["clip_id"].filter(is_match).to_pylist()


def _mirror_or_refuse(out: Path) -> dict[int, Path]:
    """Return the local copies of a remote export's fragments, by block. Raise :class:`UserError` if they cannot be
    fetched.
    """
    try:
        return mirror_fragments(out)
    except OSError as error:
        raise UserError(f"{out / OUTCOMES} cannot be read ({error}); run the same command again") from None


def parse_fragment(out: Path, block: int, source: Path | BinaryIO | None, columns: list[str] | None = None) -> pa.Table:
    """Parse the fragment of one block. Raise :class:`UserError` if it cannot be read.

    Args:
        source: A local copy or an open file to parse. If None, the fragment is read from the export.
    """
    try:
        with pq.ParquetFile(source or parquet_source(fragment_path(out, block)), pre_buffer=False) as file:
            return read_with_states(file, columns)
    except (pa.ArrowException, OSError, KeyError) as error:
        path = fragment_path(out, block)
        reason = (str(error).splitlines() or [type(error).__name__])[0]
        raise UserError(f"{path} cannot be read ({reason}); delete it and run the same command again") from None


def exported_clips(out: AnyPath, blocks: Iterable[int]) -> Iterator[tuple[str, str]]:
    """Yield the id and prompt of each exported clip in ``blocks``."""
    for _, table in read_outcome_fragments(location(out), blocks, ["clip_id", "outcome", "caption"]):
        rows = table.filter(pc.equal(table["outcome"], "exported"))
        yield from zip(rows["clip_id"].to_pylist(), rows["caption"].to_pylist(), strict=True)


def filter_side(rows: pa.Table, side: ExportSide) -> pa.Table:
    """Return the rows of a fragment that are on this side. There are none if the fragment has no sides yet."""
    return rows.filter(pc.equal(rows[SIDE_COLUMN], side)) if SIDE_COLUMN in rows.column_names else rows[:0]


def list_clips(out: Path, blocks: Iterable[int], side: ExportSide | None = None) -> Iterator[TrainerListEntry]:
    """Yield the entry for the trainer's lists of each exported clip in ``blocks``, or only of those on one side."""
    for _, table in read_outcome_fragments(
        out, blocks, ["clip_id", "outcome", "caption", *_SIZE_COLUMNS, "frames", "voice_sample", SIDE_COLUMN]
    ):
        rows = table if side is None else filter_side(table, side)
        columns = rows.filter(pc.equal(rows["outcome"], "exported")).drop_columns("outcome").to_pydict()
        sizes = zip(columns["width"], columns["height"], strict=True) if "width" in columns else repeat(None)
        has_voice = map(bool, columns.get("voice_sample", repeat(None)))
        yield from map(
            TrainerListEntry,
            columns["clip_id"],
            columns["caption"],
            sizes,
            columns.get("frames", repeat(None)),
            has_voice,
            strict=False,
        )
