"""The page's table of datasets, ranked by lost seconds."""

from collections import Counter, defaultdict
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.page._rows import _DATASETS_SHOWN
from faceloom.curation._time.table import conform_ledger_columns
from faceloom.shards._format.photos import drop_photo_stretches


class DatasetTally:
    """Counts the seconds and the clips of each dataset."""

    def __init__(self) -> None:
        self._seconds: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._clips: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, rows: pa.Table, stretches: pa.Table) -> None:
        """Count these ``rows`` of the ledger, and their ``stretches``."""
        keys = ["dataset", "outcome"]
        clips = rows.select(keys).filter(pc.is_null(conform_ledger_columns(rows)["of_clip"]))
        for totals, table, how in (
            (self._clips, clips, ("outcome", "count")),
            (self._seconds, drop_photo_stretches(stretches), ("seconds", "sum")),
        ):
            for each in table.group_by(keys, use_threads=False).aggregate([how]).to_pylist():
                totals[each["dataset"]][each["outcome"]] += each["_".join(how)]

    def as_json(self) -> list[dict[str, Any]]:
        """For each dataset its ``name``, its ``seconds``, the ``lost`` ones, and its ``clips`` by outcome.

        Of very many, the last entry has all others, and their number as ``others``.
        """
        names = sorted({*self._clips, *self._seconds}, key=lambda name: (-self._describe([name])["lost"], name))
        shown = names if len(names) <= _DATASETS_SHOWN else names[: _DATASETS_SHOWN - 1]
        others = [self._describe(rest) | {"others": len(rest)}] if (rest := names[len(shown) :]) else []
        return [*(self._describe([name]) | {"name": name} for name in shown), *others]

    def _describe(self, names: list[str]) -> dict[str, Any]:
        seconds, clips = (sum((each[name] for name in names), Counter[str]()) for each in (self._seconds, self._clips))
        lost_s = seconds.total() - seconds["kept"]
        return {"seconds": round(seconds.total(), 3), "lost": round(lost_s, 3), "clips": dict(sorted(clips.items()))}
