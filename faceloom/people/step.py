"""Keep ``people.parquet`` up to date, which says which person each face track shows.

``update.py`` computes the new table. The *card* is the dataset's generated description.
"""

from collections.abc import Sequence
from functools import partial
from logging import getLogger
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.people.decisions import reflects_decisions
from faceloom.people.lease import lease_people_table
from faceloom.people.state import are_people_outdated, read_or_start_over
from faceloom.shards.catalogue.offload import offload_if_large
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.format.inventory import read_inventory
from faceloom.shards.side_tables.people import PEOPLE_NAME, has_person_choice, write_encoded_people, write_people

logger = getLogger(__name__)

_BYTES_PER_SAMPLE = 2000
"""The memory that the clustering reserves per sample. See ``bench.scale``, which has two face tracks for every three
samples.
"""


def find_people(
    root: Path, command: str = "people", reused: Sequence[Path] = (), columns: list[str] | None = None
) -> pa.Table:
    """Update ``people.parquet`` of the complete dataset ``root``, and return its rows.

    The faces are clustered if the dataset has changed and has ``people.find`` set. A repacked dataset keeps the people
    that it got from its original. Then the reviewers' decisions are applied.

    Args:
        command: The name of the running command, for the lease (lock file). Only ``people`` and ``build`` make a lost
            table again.
        reused: Earlier builds whose person ids are inherited. The first table also inherits their choice of people.
        columns: The columns that the caller needs. The result may lack the others.

    Raises:
        UserError: If the dataset is damaged or in use.
    """
    record = DatasetRecord.load_complete(root)
    people = read_or_start_over(root, record, command, columns)
    if not are_people_outdated(people, record) and reflects_decisions(people, read_decisions(root)):
        return people
    del people

    # Most calls end above, and need neither SciPy nor the settings of curation.
    from faceloom.curation.card.card import update_card
    from faceloom.people.update import make_update

    with lease_people_table(root, command) as lease:
        record = DatasetRecord.load_complete(root)

        # For a large dataset on a cluster, the update runs as a Ray task that reserves its memory. It may take long, so
        # check afterwards that the lease is still held.
        work = partial(make_update, record, command, [reused_root.absolute() for reused_root in reused], columns)
        encoded, people, is_first, changes_card, note = offload_if_large(work, root, record, _BYTES_PER_SAMPLE)
        lease.check()
        if is_first and PEOPLE_NAME in (inventory := read_inventory(root)).files:
            # The table was lost. Write it at once, because updating the card reads it.
            write_people(root, pq.read_table(pa.BufferReader(encoded)))

            # The inventory remembers whether the lost table had a choice. None means that this is unknown.
            if inventory.chosen is not False:
                who = "nobody" if inventory.chosen else "everybody"
                logger.warning(
                    "%s was lost, so %s is now selected; to restore your selection, run `faceloom build` with "
                    "--person again",
                    PEOPLE_NAME,
                    who,
                )
        # Update the card before the table, because no later run comes back to a table that is up to date.
        if changes_card:
            update_card(root, record, people.select(["track", "person"]))
        write_encoded_people(root, encoded, chosen=has_person_choice(people))
    if note:
        logger.warning("%s", note)
    return people
