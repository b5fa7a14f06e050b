"""Recognise the faults that earlier releases may have left in a dataset's division into blocks."""

from faceloom.shards.dataset import ManifestSummary


def may_have_skipped_entries(summary: ManifestSummary) -> bool:
    """Return whether the dataset may lack some entries even if all its blocks are committed.

    Earlier releases wrote a block whose fragment was lost as an empty one, and counted its entries towards later blocks
    that do not contain them. Resuming such a run would skip those entries for good.
    """
    return 0 in summary.earlier
