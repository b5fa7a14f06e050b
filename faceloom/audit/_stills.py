"""What ``explain`` says of a still, and of the frames or the photo of a source that were tried as stills."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._time.words import format_video_time
from faceloom.shards._decisions.stills import (
    STILLS_FOLDER,
    UNUSED_OUTCOME,
    StillRow,
    read_stills,
    resolve_still_decisions,
)


def find_still_attempts(dataset: Path, name: str) -> list[StillRow]:
    """The rows with this id or source key, by time. The kept ones are as :func:`resolve_still_decisions` gives them."""
    stills = read_stills(dataset)
    rows = (
        stills.filter((pc.field("still_id") == name) | (pc.field("source_key") == name)).sort_by("time_s").to_pylist()
    )
    judged = {row["still_id"]: row for row in resolve_still_decisions(dataset, stills=stills)} if rows else {}
    for row in rows:
        row |= {key: value for key, value in judged.get(row["still_id"], {}).items() if key not in ("drops", "fine")}
        del row["look"]
        row["statistics"] = dict(row["statistics"] or ())
    return list(rows)


def describe_still_attempts(dataset: Path, tries: Sequence[StillRow]) -> Iterator[str]:
    """A line for each. A single one also gets its details."""
    for row in tries:
        when = "" if row["time_s"] is None else f" at {format_video_time(row['time_s'])}"
        fate = f"{row['outcome']} ({row['rule']}): {row['reason']}"
        if row["outcome"] == "kept":
            fate = row.get("left_out") or f"kept, {row['width']}×{row['height']}"
            fate += f" (by a reviewer, although {row['reason']})" if row["rule"] and not row.get("left_out") else ""
        elif row["outcome"] == UNUSED_OUTCOME:
            fate = "was not tried, because others came first; raise --stills"
        yield f"still {row['still_id']} of {row['source_key']}{when}: {fate}"
        if len(tries) == 1:
            details = {"file": row["file"] and dataset / STILLS_FOLDER / row["file"]}
            details |= {name: row.get(name) for name in ("person", "caption", "crop")}
            details |= {name: f"{value:.3g}" for name, value in row["statistics"].items()}
            yield from (f"  {name}: {value}" for name, value in details.items() if value)
