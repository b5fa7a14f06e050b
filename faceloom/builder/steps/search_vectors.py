"""The step of a build that computes the search vectors of new samples, once ``faceloom add`` has stored any.

The vectors are stored like a measure's results: as added columns, with a record of the model that made them. They are
embeddings by which samples can be found from a text, and the record also holds the saved search *phrases*.
"""

from collections.abc import Sequence
from pathlib import Path

from rich.console import Console

from faceloom import add_ons
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.measures import (
    SEARCH_MEASURE,
    begin_measure,
    find_measure,
    find_vectors_record,
    measure_lease,
)
from faceloom.storage.disk_space import find_disk_fault


def embed_new_samples(
    dataset: Path, reused: Sequence[Path], config: CurationConfig, console: Console, address: str | None
) -> list[str]:
    """Embed the samples that lack a search vector, if ``dataset`` or one of the ``reused`` datasets has vectors.

    Args:
        reused: The datasets of the earlier builds that ``--reuse`` names.
        address: The address of the Ray cluster to join, if any.

    Returns:
        A note if that fails with a :class:`UserError`, or else an empty list. The error is not raised, because the
        export does not need the vectors.
    """
    try:
        # If only a reused dataset has vectors, lock the measure and save that record here as unfinished.
        if (reused_record := next(filter(None, map(find_vectors_record, reused)), None)) and find_measure(
            dataset, SEARCH_MEASURE
        ) is None:
            with measure_lease(dataset, SEARCH_MEASURE):
                begin_measure(dataset, reused_record, keep=False)  # Inherit its model and its phrases.
        record = find_vectors_record(dataset)

        # ``base`` is the checksum that the dataset had when the vectors were made. The checksum changes when videos are
        # added or removed, so a difference means that the vectors may be outdated.
        if record and not (record.complete and record.base == DatasetRecord.load(dataset).checksum):
            add_ons.embed_missing(dataset, config, console, address)
    except UserError as error:
        if find_disk_fault(error):
            raise
        return [f"note: the embeddings for search are out of date: {error}"]
    return []
