"""Make names for added columns, and list the names that are already taken.

An added column must not clash with any other that queries see in ``ledger``. That includes the columns of measures and
of imported tables, both of which are stored in ``measures/``.
"""

import re
import unicodedata
from pathlib import Path

from faceloom.curation.ledger import SCHEMA
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables import captions, relations
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, read_measures


def to_column_name(text: str) -> str:
    """Convert a heading to a column name, such as ``Aesthetic score (v2)`` to ``aesthetic_score_v2``.

    The result is empty if the text has no letter or digit.
    """
    return re.sub(r"\W+", "_", unicodedata.normalize("NFKC", text).lower()).strip("_")


def find_taken_columns(root: Path, base: DatasetRecord, excluded_measure: str) -> dict[str, str]:
    """Map each column name that is in use in a dataset to its owner, which is ``the ledger`` or ``measures/NAME``.

    Args:
        base: The dataset's record.
        excluded_measure: The measure or table whose own columns do not count.
    """
    stored_columns = LedgerTable(root, range(base.manifest.blocks)).list_columns()
    owner_by_column = dict.fromkeys(
        [*SCHEMA.names, *stored_columns, "part", *relations.COLUMNS, *captions.COLUMNS], "the ledger"
    )
    for record in read_measures(root, exclude=excluded_measure):
        owner_by_column |= {column.name: f"{MEASURES_FOLDER}/{record.name}" for column in record.columns}
    return owner_by_column
