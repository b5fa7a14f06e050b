"""Packs the timelines of sources for ``assets/timelines.js``. Many are packed on the cluster, if there is one."""

from collections import defaultdict
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.audit.page._lines import assign_lines_by_person
from faceloom.audit.page.packing import pack_json
from faceloom.curation._time.account import TimeBreakdown
from faceloom.curation._time.words import CUT_TIMES_KEY, describe_stretch_outcome
from faceloom.curation.config import CurationConfig
from faceloom.runtime._tasks import map_tasks

TIMELINES_PER_CHUNK = 50
"""So many timelines are packed together, and unpacked when one of them is shown."""
_TASK_SOURCES = 80 * TIMELINES_PER_CHUNK
_Causes = Mapping[tuple[str, str], int]


@dataclass
class TimelineSource:
    """A source with its ``rows`` in a table of stretches."""

    path: str
    rows: range
    note: str = ""
    """Why it lacks frames, if another page would lack them too."""
    frames: dict[int, tuple[float | None, int]] = field(default_factory=dict)
    """A time and a picture's number, by the position of a stretch. The picture of a sample has no time."""
    cuts_s: dict[int, list[tuple[float, float]]] = field(default_factory=dict)
    """The times of cuts, by the position of a stretch."""


@dataclass
class Packed:
    """The entries of the list of sources, and their timelines in ``chunks``."""

    listed: list[list[Any]] = field(default_factory=list)
    chunks: list[str] = field(default_factory=list)
    examples: dict[int, dict[str, Any]] = field(default_factory=dict)
    """The stretch that stands for each cause in the opening: the longest with a frame, or else the longest."""
    _worth: dict[int, tuple[bool, float]] = field(default_factory=dict)

    def consider(self, source: str, note: str, stretch: list[Any]) -> None:
        """Take ``stretch`` as an example, if it is the best so far."""
        t0_s, t1_s, _, _, cause, *_, picture = stretch
        if (worth := (picture is not None, t1_s - t0_s)) > self._worth.get(cause, (False, -1.0)):
            self._worth[cause] = worth
            self.examples[cause] = {"source": source, "note": note, "stretch": stretch}


def pack_timelines(
    sources: Sequence[TimelineSource],
    table: pa.Table,
    account: TimeBreakdown,
    config: CurationConfig,
    dropped: Container[str],
) -> Packed:
    """Pack the ``sources`` of ``table``. A cause is a position in the ``account``."""
    causes = {(cost.outcome, cost.rule): at for at, cost in enumerate(account.costs)}
    whole = Packed()
    groups = [sources[start : start + _TASK_SOURCES] for start in range(0, len(sources), _TASK_SOURCES)]
    tasks = ((group, table.take(np.array([at for each in group for at in each.rows]))) for group in groups)
    for packed in map_tasks(partial(_pack_group, causes, config, dropped), tasks, "timeline group", len(groups)):
        whole.listed += packed.listed
        whole.chunks += packed.chunks
        for example in packed.examples.values():
            whole.consider(**example)
    return whole


def _pack_group(
    causes: _Causes, config: CurationConfig, dropped: Container[str], group: tuple[Sequence[TimelineSource], pa.Table]
) -> Packed:
    """The table of the ``group`` has the stretches of each of its sources in turn."""
    (sources, table), packed = group, Packed()
    rows = (row for batch in table.to_batches(256) for row in batch.to_pylist())
    for start in range(0, len(sources), TIMELINES_PER_CHUNK):
        drawn = []
        for source in sources[start : start + TIMELINES_PER_CHUNK]:
            entry, timeline = _pack_source(source, list(islice(rows, len(source.rows))), causes, config, dropped)
            packed.listed.append(entry)
            drawn.append(timeline)
            for stretch in timeline["stretches"]:
                packed.consider(entry[1], source.note, stretch)
        packed.chunks.append(pack_json(drawn))
    return packed


def _pack_source(
    source: TimelineSource,
    rows: Sequence[Mapping[str, Any]],
    causes: _Causes,
    config: CurationConfig,
    dropped: Container[str],
) -> tuple[list[Any], dict[str, Any]]:
    """The entry of ``source`` in the list: dataset, key, and seconds by cause. And what its timeline draws."""
    seconds: defaultdict[int, float] = defaultdict(float)
    clips: dict[str, int] = {}
    stretches = []
    lines, people = assign_lines_by_person(rows)
    for at, (row, line) in enumerate(zip(rows, lines, strict=True)):
        cause = causes[row["outcome"], row["rule"] or ""]
        seconds[cause] += row["seconds"]
        time_s, picture = source.frames.get(at, (None, None))
        since = "dropped in review" if row["sample"] in dropped else ""
        stretches.append(
            [
                *(round(row["t0_s"], 3), round(row["t1_s"], 3), line, row["lane"], cause),
                since
                if row["outcome"] == "kept"
                else describe_stretch_outcome(
                    {**row, CUT_TIMES_KEY: source.cuts_s[at]} if at in source.cuts_s else row, config
                ),
                *(clips.setdefault(row["clip_id"], len(clips)), row["sample"], int(row["estimated"])),
                row["face"] and [round(1000 * side) for side in row["face"]],
                *(time_s, picture),
            ]
        )
    entry = [rows[0]["dataset"], rows[0]["source_key"], [[cause, round(each, 3)] for cause, each in seconds.items()]]
    return entry, {"clips": list(clips), "note": source.note, "stretches": stretches, "people": people}
