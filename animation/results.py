"""The results of a batch: a Parquet table that is rewritten whenever a pair is decided."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.animation.animate import Animation
from faceloom.animation.pairs import Row
from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.runtime.failures import Failure
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import AnyPath, location

TABLE = "animations.parquet"

SCHEMA = pa.schema(
    [
        pa.field("name", pa.string(), nullable=False),
        pa.field("portrait", pa.string(), nullable=False),
        pa.field("driving", pa.string(), nullable=False),
        pa.field("seed", pa.int64(), nullable=False),
        pa.field("outcome", pa.string(), nullable=False),  # animated, failed
        pa.field("stage", pa.string()),  # of a failure: prepare, animate, worker
        pa.field("error", pa.string()),
        pa.field("message", pa.string()),
        pa.field("frames", pa.int32()),
        pa.field("fps", pa.int32()),
        pa.field("width", pa.int32()),
        pa.field("height", pa.int32()),
        pa.field("sound", pa.bool_()),
        pa.field("stitched", pa.bool_()),
        pa.field("notes", pa.list_(pa.string())),
        pa.field("seconds", pa.float64()),  # spent on the pair
    ]
)


@dataclass(frozen=True)
class Outcome:
    """What became of a pair: a video, or a failure in the step prepare or animate, or of its worker."""

    row: Row
    made: Animation | None
    failure: Failure | None
    seconds: float

    def cells(self) -> dict[str, Any]:
        """The pair's row of the table."""
        made = self.made
        failure = self.failure
        cells: dict[str, Any] = {
            "name": self.row.name,
            "portrait": str(self.row.portrait),
            "driving": str(self.row.driving),
            "seed": self.row.seed,
            "outcome": "failed" if failure else "animated",
            "seconds": self.seconds,
        }
        if failure is not None:
            cells |= {"stage": failure.stage, "error": failure.error, "message": failure.message}
        if made is not None:
            cells |= {"frames": made.frames, "fps": made.fps, "width": made.width, "height": made.height}
            cells |= {"sound": made.sound, "stitched": made.stitched, "notes": list(made.notes)}
        return cells


def write_results(folder: AnyPath, cells: Sequence[Mapping[str, Any]], run: Mapping[str, str]) -> None:
    """Write the table of ``folder``, whole or not at all. ``run`` is what determines the videos apart from their pairs."""
    folder = location(folder)
    table = pa.Table.from_pylist([dict(row) for row in cells], SCHEMA.with_metadata(dict(run)))
    write_atomic(folder / TABLE, lambda stream: pq.write_table(table, stream))


def read_results(folder: AnyPath, run: Mapping[str, str]) -> dict[str, dict[str, Any]]:
    """The rows of an earlier table of ``folder``, by name; empty if there is none.

    Raises :class:`UserError` if the table cannot be read, or if its videos were made with another ``run``.
    """
    folder = location(folder)
    path = folder / TABLE
    if not path.exists():
        return {}
    try:
        table = pq.read_table(path)
    except (pa.ArrowException, OSError) as error:
        raise UserError(f"{path} cannot be read ({error}); delete it to animate all pairs again") from None
    stored = {key.decode(): value.decode() for key, value in (table.schema.metadata or {}).items()}
    before = {key: stored.get(key) for key in run}
    if before != dict(run):
        changes = "\n".join(f"  {change}" for change in differences(before, dict(run)))
        raise UserError(
            f"the videos in {folder} were made differently; choose another --out, or undo the change:\n{changes}"
        )
    return {row["name"]: row for row in table.to_pylist()}


def _read_settings(folder: AnyPath) -> dict[str, Any]:
    """Read the recorded settings of the batch in ``folder``; empty if it has no readable table."""
    try:
        return dict(json.loads((pq.read_schema(location(folder) / TABLE).metadata or {})[b"config"]))
    except (pa.ArrowException, OSError, KeyError, ValueError):
        return {}


def still_holds(cells: Mapping[str, Any], row: Row, folder: AnyPath) -> bool:
    """Whether ``cells``, from an earlier run, describe a video of ``row`` that exists and is newer than both its files."""
    folder = location(folder)
    asked = {"portrait": str(row.portrait), "driving": str(row.driving), "seed": row.seed, "outcome": "animated"}
    if any(cells.get(name) != value for name, value in asked.items()):
        return False
    try:
        made = row.pair(folder).out.stat().st_mtime_ns
        return all(path.stat().st_mtime_ns <= made for path in (row.portrait, row.driving))
    except OSError:
        return False
