"""Count the people on whom a run trains and validates."""

from faceloom.shards.reading.skipped import SkippedSamples
from faceloom.splits.sample_people import UNKNOWN_PREFIX, list_people
from faceloom.training.job import Job
from faceloom.training.validation.headcount import Headcount


def count_run_people(
    job: Job, training_skipped: SkippedSamples, held_out_skipped: SkippedSamples, split_unit: str | None
) -> Headcount | None:
    """Count the people on whom a run trains and validates. This reads the datasets' tables, but none of their shards.

    Args:
        training_skipped: The samples that training skips.
        held_out_skipped: The samples that validation skips.
        split_unit: What the run has split its dataset by, if it has split one. This is ``people``, unless the dataset
            shows only one person and was therefore split by videos or time spans. No held-out person then counts,
            because training sees the same one.

    Returns:
        None if no number of people would give a verdict: without held-out data, and for the demo's warp model.

    Raises:
        UserError: If a dataset cannot be read.
    """
    if job.held_out is None or job.config.model.scratch.warp:
        return None
    is_preview = job.config.model.scratch.preview
    if split_unit not in (None, "people"):
        return Headcount(1 if is_preview else None, 0)

    held_out_people = list_people(job.held_out, held_out_skipped)
    training_people = {person for root in job.data if is_preview for person in list_people(root, training_skipped)}
    return Headcount(
        len(training_people) if is_preview else None,
        len(held_out_people),
        any(person.startswith(UNKNOWN_PREFIX) for person in held_out_people | training_people),
    )
