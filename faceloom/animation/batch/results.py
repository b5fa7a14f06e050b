"""Read and write the results of a batch, as a Parquet table with one row per pair of a portrait and a driving video.

The table is rewritten whenever a pair finishes or fails. Its metadata records the *run*: the code's revision, the
checkpoint's digest and the settings. A batch can be resumed only if these are unchanged.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.animation.animate import Animation
from faceloom.animation.batch.pairs import Row
from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.runtime.failures import Failure
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import write_atomic

TABLE = "animations.parquet"
"""The file name of the table in the batch's output folder."""

SCHEMA = pa.schema(
    [
        pa.field("name", pa.string(), nullable=False),
        pa.field("portrait", pa.string(), nullable=False),
        pa.field("driving", pa.string(), nullable=False),
        pa.field("seed", pa.int64(), nullable=False),
        pa.field("outcome", pa.string(), nullable=False),  # "animated" or "failed"
        pa.field("stage", pa.string()),  # Where a failure occurred: prepare, animate or worker.
        pa.field("error", pa.string()),
        pa.field("message", pa.string()),
        pa.field("frames", pa.int32()),
        pa.field("fps", pa.int32()),
        pa.field("width", pa.int32()),
        pa.field("height", pa.int32()),
        pa.field("sound", pa.bool_()),
        pa.field("stitched", pa.bool_()),
        pa.field("notes", pa.list_(pa.string())),
        pa.field("seconds", pa.float64()),  # The time spent on the pair.
    ]
)


@dataclass(frozen=True)
class Outcome:
    """The result of one pair: either a video or a failure.

    Attributes:
        row: The pair.
        animation: The finished video, or None if the pair failed.
        failure: The error from preparing or animating the pair, or from losing its worker. None on success.
        seconds: The time spent on the pair.
    """

    row: Row
    animation: Animation | None
    failure: Failure | None
    seconds: float

    def cells(self) -> dict[str, Any]:
        """Return the pair's row for the table of results, keyed by column name."""
        animation = self.animation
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
        if animation is not None:
            cells |= {
                "frames": animation.frames,
                "fps": animation.fps,
                "width": animation.width,
                "height": animation.height,
            }
            cells |= {"sound": animation.sound, "stitched": animation.stitched, "notes": list(animation.notes)}
        return cells


def write_results(folder: AnyPath, cells: Sequence[Mapping[str, Any]], run: Mapping[str, str]) -> None:
    """Write the table of results in ``folder`` atomically.

    Args:
        cells: The table's rows.
        run: What determines the videos apart from their inputs. It is stored as the table's metadata.
    """
    folder = location(folder)
    table = pa.Table.from_pylist([dict(row) for row in cells], SCHEMA.with_metadata(dict(run)))
    write_atomic(folder / TABLE, lambda stream: pq.write_table(table, stream))


def read_results(folder: AnyPath, run: Mapping[str, str]) -> dict[str, dict[str, Any]]:
    """Return the rows of the table in ``folder``, keyed by the pair's name, or an empty dict if there is no table.

    Args:
        run: The revision, checkpoint digest and settings with which the videos must have been made.

    Raises:
        UserError: If the table cannot be read, or if its metadata differs from ``run``.
    """
    folder = location(folder)
    path = folder / TABLE
    if not path.exists():
        return {}
    try:
        table = pq.read_table(path)
    except (pa.ArrowException, OSError) as error:
        raise UserError(f"{path} cannot be read ({error}); delete it to animate all pairs again") from None
    metadata = {key.decode(): value.decode() for key, value in (table.schema.metadata or {}).items()}
    stored_run = {key: metadata.get(key) for key in run}
    if stored_run != dict(run):
        changes = "\n".join(f"  {change}" for change in differences(stored_run, dict(run)))
        raise UserError(
            f"the videos in {folder} were generated with a different model or different settings; choose another "
            f"--out, or undo these changes:\n{changes}"
        )
    return {row["name"]: row for row in table.to_pylist()}


def read_settings(folder: AnyPath) -> dict[str, Any]:
    """Return the recorded settings of the batch in ``folder``, or an empty dict if it has no readable table."""
    try:
        return dict(json.loads((pq.read_schema(location(folder) / TABLE).metadata or {})[b"config"]))
    except pa.ArrowException, OSError, KeyError, ValueError:
        return {}


def is_result_valid(cells: Mapping[str, Any], row: Row, folder: AnyPath) -> bool:
    """Return whether an earlier result is still valid for a pair.

    It must be a success with the same input paths and seed, and its video must exist and be no older than both inputs.

    Args:
        cells: The row from the earlier table of results.
        row: The pair that is requested now.
    """
    folder = location(folder)
    expected_cells = {
        "portrait": str(row.portrait),
        "driving": str(row.driving),
        "seed": row.seed,
        "outcome": "animated",
    }
    if any(cells.get(name) != value for name, value in expected_cells.items()):
        return False
    try:
        video_mtime_ns = row.pair(folder).out.stat().st_mtime_ns
        return all(path.stat().st_mtime_ns <= video_mtime_ns for path in (row.portrait, row.driving))
    except OSError:
        return False
