"""The names of added columns, which must differ from all that ``ledger`` has."""

import re
import unicodedata
from pathlib import Path

from faceloom.curation.ledger import SCHEMA
from faceloom.managing import relations
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables import captions
from faceloom.shards._side_tables.measures import MEASURES_FOLDER, read_measures
from faceloom.shards.dataset import DatasetRecord


def to_column_name(text: str) -> str:
    """``Aesthetic score (v2)`` as ``aesthetic_score_v2``; empty if it has no letter or digit."""
    return re.sub(r"\W+", "_", unicodedata.normalize("NFKC", text).lower()).strip("_")


def find_taken_columns(root: Path, base: DatasetRecord, own: str) -> dict[str, str]:
    """Each column of ``ledger``, with who has it. Those of ``measures/own`` do not count."""
    stored = ClipTable(root, range(base.manifest.blocks)).list_columns()
    taken = dict.fromkeys([*SCHEMA.names, *stored, "part", *relations.COLUMNS, *captions.COLUMNS], "the ledger")
    for record in read_measures(root, but=own):
        taken |= {column.name: f"{MEASURES_FOLDER}/{record.name}" for column in record.columns}
    return taken
