"""Read selected rows and columns of ``people.parquet``, which can be too large to load whole.

The table says which person each face track shows. The file is *lost* if it is missing although the dataset's inventory
lists it.
"""

from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.format.inventory import has_file, open_dataset_file
from faceloom.shards.side_tables.people import PEOPLE_NAME, PEOPLE_REPAIR_COMMAND, SCHEMA, read_people
from faceloom.shards.side_tables.reviewed_people import REVIEWED_COLUMN
from faceloom.storage.column_ranges import fetch_columns
from faceloom.storage.urls import is_remote


def has_people(root: Path) -> bool:
    """Return whether the dataset has ``people.parquet``. Raise :class:`UserError` if it must have one, but has lost it."""
    # The first test is cheap. For a missing file, the second consults the inventory, and raises if the file is lost.
    return has_file(root, PEOPLE_NAME) or open_dataset_file(root, PEOPLE_NAME, PEOPLE_REPAIR_COMMAND) is not None


def iter_people_batches(root: Path, columns: list[str]) -> Iterator[pa.Table]:
    """Yield some columns of ``people.parquet`` in batches. The first table is empty, so there is always at least one.

    Raises:
        UserError: If the file is lost or damaged.
    """
    yield SCHEMA.empty_table().select(columns)
    path = root / PEOPLE_NAME
    try:
        if (source := open_dataset_file(root, PEOPLE_NAME, PEOPLE_REPAIR_COMMAND, columns=columns)) is None:
            return
        with pq.ParquetFile(source, pre_buffer=False, page_checksum_verification=True) as file:
            for batch in file.iter_batches(columns=columns, use_threads=False):
                yield pa.Table.from_batches([batch]).select(columns)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{path} cannot be read ({error}); delete it, and run: faceloom people {quote_path(root)}"
        ) from None


def read_matching_face_tracks(root: Path, column: str, values: pa.Array, columns: list[str]) -> pa.Table:
    """Return the face tracks whose value in ``column`` is one of ``values``. The other face tracks are not kept in memory.

    Args:
        columns: The columns to return.
    """
    batches = iter_people_batches(root, list(dict.fromkeys([*columns, column])))
    return pa.concat_tables(batch.filter(pc.is_in(batch[column], values)).select(columns) for batch in batches)


def read_reviewed_tracks(root: Path) -> pa.Array:
    """Return the ids of the tracks of people whom a reviewer has named, merged or split.

    Such a decision takes precedence over the names in the manifest.
    """
    # Only a reviewed table has this column of flags, so look at the schema first. Fetching no columns of a remote file
    # is enough for that.
    try:
        path = root / PEOPLE_NAME
        is_reviewed = REVIEWED_COLUMN in pq.read_schema(fetch_columns(path, []) if is_remote(path) else path).names
    except pa.ArrowException, OSError:  # The code that reads the table itself reports the damage.
        is_reviewed = False
    if not is_reviewed:
        return pa.array([], pa.string())
    people = read_people(root, ["track", REVIEWED_COLUMN])
    return people["track"].filter(people[REVIEWED_COLUMN]).drop_null().combine_chunks()
