"""Read the state of a dataset's clustering: its table of people, whether that is out of date, and its distance limit.

The table's *base* is the checksum that the dataset had when its faces were clustered.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.inventory import LostFile, read_inventory
from faceloom.shards.side_tables.people import PEOPLE_NAME, SCHEMA, mark_chosen_people, read_people
from faceloom.shards.side_tables.worse_copies import get_base_checksum

MAX_DISTANCE_BY_MODEL = {"dlib": 0.45, "sface": 1.0, "arcface": 1.0}
"""The default distance limit within a person, by recognition model. Only dlib's was measured. For embeddings of length
1, a distance of 1 is a cosine similarity of 0.5.
"""


def get_max_distance(config: Mapping[str, Any]) -> float:
    """Return the distance limit within a person for a dataset's stored ``config``. It applies to the root mean square
    over pairs of face tracks.
    """
    settings = config.get("people", {})
    return float(settings.get("max_distance") or MAX_DISTANCE_BY_MODEL[settings.get("model", "dlib")])


def read_or_start_over(root: Path, record: DatasetRecord, command: str, columns: list[str] | None = None) -> pa.Table:
    """Read ``people.parquet``, or return an empty table if it is lost and ``command`` can make it again.

    If the lost table had a choice, nobody is chosen in the new one, so that no excluded person returns.

    Raises:
        LostFile: If the table is lost, and is not to be made again.
    """
    try:
        return read_people(root, columns)
    except LostFile:
        # Other commands must not start over, because the user may have a backup that still has the choice.
        if command not in ("people", "build"):
            raise
        empty = SCHEMA.empty_table()
        # The table cannot be made again if there are no embeddings to cluster.
        if not are_people_outdated(empty, record):
            raise LostFile.of(root, PEOPLE_NAME) from None
        return mark_chosen_people(empty, pa.array([], pa.string())) if read_inventory(root).chosen else empty


def are_people_outdated(people: pa.Table, record: DatasetRecord) -> bool:
    """Return whether the dataset clusters its own faces, and has changed since the table ``people`` was made."""
    finds_people = record.config.get("people", {}).get("find") and not record.repacked
    return bool(finds_people) and get_base_checksum(people) != record.checksum
