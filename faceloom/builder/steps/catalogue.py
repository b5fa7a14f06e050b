"""The step of a build that adds its new blocks to the catalogue.

The catalogue spares readers from opening every block.
"""

from pathlib import Path

from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.decisions.sample_places import READER_CATALOGUE_TABLES
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.stored_checksums import FILES_CATALOGUE_TABLE


def update_catalogue(dataset: Path, with_checksums: bool = False) -> None:
    """Bring the catalogue of a complete dataset up to date. Do nothing for a small local dataset that has none.

    Args:
        with_checksums: Also cache the source checksums from the stored analysis.

    Raises:
        UserError: If the dataset is in use.
    """
    if Catalogue(dataset).is_worthwhile:
        # The arguments name the command, and the portion of the dataset that is locked.
        with lease_for_writing(dataset, "build", "build"):
            Catalogue(dataset).update([*READER_CATALOGUE_TABLES, *[FILES_CATALOGUE_TABLE] * with_checksums], map_tasks)
