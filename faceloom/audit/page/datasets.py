"""Compute the audit page's table of input datasets, ranked by the seconds of footage that each has lost.

A dataset here is a value of the column ``dataset`` in the *ledger*, the table of per-clip results. Seconds are summed
over *stretches*, which are time spans of one tracked face with one outcome.
"""

from collections import Counter, defaultdict
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.table import conform_ledger_columns
from faceloom.shards.format.photos import drop_photo_stretches

DATASETS_SHOWN = 40
"""The maximum number of input datasets that the page lists. Beyond that, the last entry combines the remaining ones."""


class DatasetTally:
    """Counts the seconds and the clips of each input dataset, by outcome."""

    def __init__(self) -> None:
        self._seconds: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._clips: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, rows: pa.Table, stretches: pa.Table) -> None:
        """Count a batch of ledger rows and their stretches. The rows of a clip's further samples do not count as clips."""
        # A clip's own row also stands for its first sample. Each further sample has a row whose `of_clip` names the
        # clip. Photos count as clips, but add no seconds.
        keys = ["dataset", "outcome"]
        clips = rows.select(keys).filter(pc.is_null(conform_ledger_columns(rows)["of_clip"]))
        for totals, table, aggregation in (
            (self._clips, clips, ("outcome", "count")),
            (self._seconds, drop_photo_stretches(stretches), ("seconds", "sum")),
        ):
            for group in table.group_by(keys, use_threads=False).aggregate([aggregation]).to_pylist():
                totals[group["dataset"]][group["outcome"]] += group["_".join(aggregation)]

    def as_json(self) -> list[dict[str, Any]]:
        """Return one entry per dataset, starting with the one that has lost the most time.

        An entry has the dataset's ``name``, its total ``seconds``, its ``lost`` seconds, and its number of ``clips`` by
        outcome. If there are too many datasets, the last entry sums the remaining ones, and has their number as
        ``others`` instead of a name.
        """
        names = sorted({*self._clips, *self._seconds}, key=lambda name: (-self._describe([name])["lost"], name))
        listed_names = names if len(names) <= DATASETS_SHOWN else names[: DATASETS_SHOWN - 1]
        others = (
            [self._describe(other_names) | {"others": len(other_names)}]
            if (other_names := names[len(listed_names) :])
            else []
        )
        return [*(self._describe([name]) | {"name": name} for name in listed_names), *others]

    def _describe(self, names: list[str]) -> dict[str, Any]:
        """Return the combined seconds, lost seconds and clip counts of the named datasets."""
        seconds, clips = (
            sum((totals[name] for name in names), Counter[str]()) for totals in (self._seconds, self._clips)
        )
        lost_s = seconds.total() - seconds["kept"]
        return {"seconds": round(seconds.total(), 3), "lost": round(lost_s, 3), "clips": dict(sorted(clips.items()))}
