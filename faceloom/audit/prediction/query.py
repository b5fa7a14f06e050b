"""Describe the settings whose effect is to be predicted, and tell whether a dataset's stored analysis can predict it.

Unlike the modules that do the work, this one does not import the curation pipeline.
"""

from dataclasses import dataclass
from pathlib import Path

from faceloom.curation.config import CurationConfig
from faceloom.curation.stored_settings import has_former_analysis, has_only_best_windows
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.analysis import list_analysed_blocks


@dataclass(frozen=True)
class ReselectionQuery:
    """One set of settings whose effect is to be predicted.

    Attributes:
        rules: If the settings only loosen some rules, their names. Videos in which these rules rejected nothing are
            then assumed to stay unchanged. If None, every video is selected again.
    """

    config: CurationConfig
    rules: frozenset[str] | None = None
    each_person: bool = False
    """Whether a second counts once for each person whom it shows, rather than once in total."""


def can_reselect(dataset: Path) -> bool:
    """Return whether a dataset has a stored analysis that is not outdated, and was built by trying every second rather
    than only the best windows.
    """
    if has_only_best_windows(DatasetRecord.load(dataset).config):
        return False
    return bool(list_analysed_blocks(dataset)) and not has_outdated_analysis(dataset)


def has_outdated_analysis(dataset: Path) -> bool:
    """Return whether a dataset stores an analysis, but was begun with algorithms whose results today's cannot use."""
    return has_former_analysis(DatasetRecord.load(dataset).config) and bool(list_analysed_blocks(dataset))
