"""What became of each kept clip in an export: a Parquet fragment per part of the dataset, which commits that part.

Only this module writes the fragments and the record.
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

from faceloom.errors import UserError
from faceloom.exports._mirror import OUTCOMES, mirror_fragments
from faceloom.exports._record import RECORD, ExportRecord
from faceloom.exports._references import origins
from faceloom.exports._states import SET_ASIDE_STATES, ClipExportState, is_waiting
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.exports._targets.contents import TrainerListEntry
from faceloom.host._counting import iter_with_progress
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards.dataset import part_name
from faceloom.storage._whole_files import parquet_source, part_numbers, remove_files, write_table
from faceloom.storage.location import AnyPath, is_remote, location

if TYPE_CHECKING:  # it imports Ray, which `explain` must not wait for
    from faceloom.exports.cutting import Cut

SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("source_key", pa.string(), nullable=False),
        pa.field("outcome", pa.string(), nullable=False),  # exported, left out, failed
        pa.field("stage", pa.string()),
        pa.field("error", pa.string()),
        pa.field("message", pa.string()),
        pa.field("caption", pa.string()),
    ]
)
SPOKEN = [pa.field("description", pa.string()), pa.field("words", pa.string())]
"""Where prompts quote speech: the caption that each was made of, and the words that were understood."""
SET_ASIDE = ClipExportState.ASIDE.value
_STATE_COLUMNS = ["clip_id", "outcome", "stage", "message"]
_SIZE_COLUMNS = ("width", "height")


def is_set_aside(row: Mapping[str, object]) -> bool:
    """Whether the clip of this row of a fragment is left out, but still has its files."""
    return row["stage"] in SET_ASIDE_STATES


def without_files(row: Mapping[str, object], reason: str) -> dict[str, object]:
    """The row of a clip that is left out for this ``reason``, and would have to be cut."""
    same = {name: row[name] for name in ("clip_id", "source_key", "caption")}
    return dict.fromkeys(row) | same | {"outcome": "left out", "message": reason}


def _list_settled(fragment: pa.Table) -> set[str]:
    """The clips that do not wait to be cut."""
    rows = fragment.filter(pc.equal(fragment["outcome"], "left out")).to_pylist()
    return set(fragment["clip_id"].to_pylist()) - {row["clip_id"] for row in rows if is_waiting(row)}


def fragment_path(out: AnyPath, part: int) -> Path:
    """The fragment of one part of the dataset."""
    out = location(out)
    return out / OUTCOMES / f"{part_name(part)}.parquet"


def committed_parts(out: AnyPath, parts: int) -> list[int]:
    """Those of so many ``parts`` that have a fragment."""
    return [part for part in part_numbers(location(out) / OUTCOMES) if part < parts]


def write_fragment(
    out: AnyPath,
    part: int,
    cuts: Sequence["Cut"],
    sized: bool = False,
    several: bool = False,
    traced: bool = False,
    spoken: bool = False,
    silence: bool = False,
) -> None:
    """Write the fragment of ``part``, whole or not at all. If there is one, the rows of its other clips stay.

    An export with a model's own sizes is ``sized``. One with ``several`` lengths also has the frames of each clip. One that
    is ``traced`` says where reference images and voices are from. One whose prompts quote what is ``spoken`` has
    :data:`SPOKEN`. One with a share of ``silence`` has that column. A clip that is set aside stays so unless it was cut.
    """
    out = location(out)
    before = _find_fragment(out, part)
    rows = {row["clip_id"]: row for row in before.to_pylist()}
    for cut in cuts:
        failure = cut.failure
        old = rows.get(cut.clip.clip_id)
        if old and is_set_aside(old) and (failure or cut.unfit):
            if cut.clip._state is not ClipExportState.WAITING:
                old["error"] = failure.error if failure else ClipExportState.UNFIT
                old["message"] = failure.message if failure else cut.unfit
            continue
        rows[cut.clip.clip_id] = {
            "clip_id": cut.clip.clip_id,
            "source_key": cut.clip.clip.source_key,
            "outcome": "failed" if failure else "left out" if cut.unfit else "exported",
            "stage": failure.stage if failure else cut.clip._state if cut.unfit else None,
            "error": failure.error if failure else None,
            "message": failure.message if failure else cut.unfit,
            "caption": cut.clip.caption,
            **dict(zip(_SIZE_COLUMNS, cut.size or (), strict=False)),
            "frames": cut.frames,
            "silence": cut.clip._silence,
            CUT_COLUMN: cut.clip._cut,
            **origins.origins_to_cells(cut._origins),
            "description": cut._description,
            "words": cut.clip.said.reliable_text if cut._description is not None and cut.clip.said else None,
        }
    numbers = [*_SIZE_COLUMNS] * sized + ["frames"] * several
    fields = [*SCHEMA, *((name, pa.int32()) for name in numbers), *origins.FIELDS * traced, *SPOKEN * spoken]
    fields += [("silence", pa.string())] * silence
    fields += [(CUT_COLUMN, pa.string())] * any(row.get(CUT_COLUMN) for row in rows.values())
    table = pa.Table.from_pylist([*rows.values()], pa.schema(fields))
    # A takedown must know the other video of each pair. As metadata, it leaves the columns alike in all fragments.
    drivers = {cut.clip.clip_id: cut.clip.driver.path for cut in cuts if cut.clip.driver}
    earlier = drivers_of(before) if len(before) else {}
    _store_fragment(out, part, table if earlier is None else with_drivers(table, earlier | drivers))


def _store_fragment(out: Path, part: int, fragment: pa.Table) -> None:
    write_table(fragment_path(out, part), fragment)


def _remove_fragments(out: Path, parts: Iterable[int]) -> None:
    remove_files([fragment_path(out, part) for part in parts])


def _store_record(out: Path, record: ExportRecord) -> None:
    record.write(out / RECORD)


def with_drivers(fragment: pa.Table, drivers: Mapping[str, str]) -> pa.Table:
    """The fragment with the paths of its clips' other videos, which ``drivers`` has by clip id."""
    own = {clip: drivers[clip] for clip in fragment["clip_id"].to_pylist() if clip in drivers}
    return fragment.replace_schema_metadata({"drivers": json.dumps(own)})


def drivers_of(fragment: pa.Table) -> dict[str, str] | None:
    """What :func:`with_drivers` has stored; None in fragments of released versions."""
    stored = (fragment.schema.metadata or {}).get(b"drivers")
    return None if stored is None else dict(json.loads(stored))


def read_outcomes(out: AnyPath, parts: int) -> Iterator[pa.Table]:
    """The fragments in the dataset's order. Raises :class:`UserError` that names one that cannot be read."""
    for _, table in _read_fragments(location(out), range(parts)):
        yield table


def read_fragment(out: AnyPath, part: int) -> pa.Table:
    """The fragment of one part. Raises :class:`UserError` if it cannot be read."""
    return _parse_fragment(location(out), part, None)


def _find_fragment(out: Path, part: int) -> pa.Table:
    """The same, but without rows if the part is not committed."""
    data = read_bytes_if_exists(fragment_path(out, part))
    return SCHEMA.empty_table() if data is None else _parse_fragment(out, part, io.BytesIO(data))


def _open_fragments(out: Path, columns: list[str] | None = None) -> Callable[[int], pa.Table]:
    """A function that reads the ``columns`` that a part's fragment has. It makes no request for a committed part."""
    copies = _mirror(out) if is_remote(out) else {}
    return lambda part: _parse_fragment(out, part, copies.get(part), columns)


def _read_fragments(
    out: Path, parts: Iterable[int] | None = None, columns: list[str] | None = None
) -> Iterator[tuple[int, pa.Table]]:
    """Each of ``parts``, by default each that is committed, with the ``columns`` that its fragment has."""
    wanted = None if parts is None else list(parts)
    copies = _mirror(out) if is_remote(out) and (wanted is None or len(wanted) > 1) else {}
    if wanted is None:
        wanted = sorted(copies) if is_remote(out) else part_numbers(out / OUTCOMES)
    for part in iter_with_progress(wanted, len(wanted), "block"):
        yield part, _parse_fragment(out, part, copies.get(part), columns)


def _find_clips(out: Path, **cells: str) -> Iterator[str]:
    """The ids of the clips whose rows have any of these ``cells``."""
    for _, rows in _read_fragments(out, None, ["clip_id", *cells]):
        found = reduce(pc.or_kleene, (pc.equal(rows[name], value) for name, value in cells.items()))
        yield from rows["clip_id"].filter(found).to_pylist()


def _mirror(out: Path) -> dict[int, Path]:
    try:
        return mirror_fragments(out)
    except OSError as error:
        raise UserError(f"{out / OUTCOMES} cannot be read ({error}); run the same command again") from None


def _parse_fragment(out: Path, part: int, source: Path | BinaryIO | None, columns: list[str] | None = None) -> pa.Table:
    try:
        with pq.ParquetFile(source or parquet_source(fragment_path(out, part)), pre_buffer=False) as file:
            return file.read(columns, use_threads=False)
    except (pa.ArrowException, OSError) as error:
        path = fragment_path(out, part)
        reason = (str(error).splitlines() or [type(error).__name__])[0]
        raise UserError(f"{path} cannot be read ({reason}); delete it and run the same command again") from None


def exported_clips(out: AnyPath, parts: Iterable[int]) -> Iterator[tuple[str, str]]:
    """Id and caption of each exported clip of these parts."""
    for _, table in _read_fragments(location(out), parts, ["clip_id", "outcome", "caption"]):
        rows = table.filter(pc.equal(table["outcome"], "exported"))
        yield from zip(rows["clip_id"].to_pylist(), rows["caption"].to_pylist(), strict=True)


def _list_clips(out: Path, parts: Iterable[int]) -> Iterator[TrainerListEntry]:
    for _, table in _read_fragments(
        out, parts, ["clip_id", "outcome", "caption", *_SIZE_COLUMNS, "frames", "voice_sample"]
    ):
        rows = table.filter(pc.equal(table["outcome"], "exported")).drop_columns("outcome").to_pydict()
        sizes = zip(rows["width"], rows["height"], strict=True) if "width" in rows else repeat(None)
        voiced = map(bool, rows.get("voice_sample", repeat(None)))
        yield from map(
            TrainerListEntry, rows["clip_id"], rows["caption"], sizes, rows.get("frames", repeat(None)), voiced
        )
