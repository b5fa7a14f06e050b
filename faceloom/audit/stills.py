"""Look up and describe stills for ``faceloom explain``.

A *still* is a single image of a person for training, taken from a photo or a video frame. The dataset's table of stills
has a row for each *attempt*, which is an image that was considered, whether or not it was kept.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow.compute as pc

from faceloom.shards.contents.lookup import find_source_rows
from faceloom.shards.decisions.stills import (
    STILLS_FOLDER,
    UNUSED_OUTCOME,
    StillRow,
    read_stills,
    resolve_still_decisions,
)
from faceloom.shards.format.source_identity import SourceNames, format_video_time


def find_still_attempts(dataset: Path, name: str, corpus: str | None = None) -> list[StillRow]:
    """Return the attempts whose still id or source key is ``name``, ordered by their time in the source.

    If several corpora may have a source with this key, ``corpus`` selects one by the column ``dataset``.

    The rows of kept stills include the reviewers' decisions, as applied by :func:`resolve_still_decisions`. That adds
    ``person``, and ``left_out``, which is the reason why exports skip the still, or None.
    """
    stills = read_stills(dataset)
    is_match = (pc.field("still_id") == name) | (pc.field("source_key") == name)
    if corpus is not None:
        is_match &= pc.field("dataset") == corpus
    rows = stills.filter(is_match).sort_by("time_s").to_pylist()
    resolved_by_id = {row["still_id"]: row for row in resolve_still_decisions(dataset, stills=stills)} if rows else {}

    # Omit the details of the review (`drops` and `fine`), and `look`, a binary thumbnail for comparing scenes.
    for row in rows:
        row |= {
            key: value for key, value in resolved_by_id.get(row["still_id"], {}).items() if key not in ("drops", "fine")
        }
        del row["look"]
        row["statistics"] = dict(row["statistics"] or ())
    return list(rows)


def describe_still_attempts(dataset: Path, attempts: Sequence[StillRow]) -> Iterator[str]:
    """Yield one line with the outcome of each attempt. If there is only one attempt, also yield its details."""
    source_names = SourceNames.from_rows(find_source_rows(dataset, {row["source_key"] for row in attempts}))
    for row in attempts:
        # A photo has no time.
        time_text = "" if row["time_s"] is None else f" at {format_video_time(row['time_s'])}"
        outcome_text = f"{row['outcome']} ({row['rule']}): {row['reason']}"

        # A kept still has a `rule` only if a reviewer overruled that filter.
        if row["outcome"] == "kept":
            outcome_text = row.get("left_out") or f"kept, {row['width']}×{row['height']}"
            outcome_text += (
                f" (a reviewer overruled the filter: {row['reason']})"
                if row["rule"] and not row.get("left_out")
                else ""
            )
        elif row["outcome"] == UNUSED_OUTCOME:
            outcome_text = "not tested, because enough other stills were found first; increase --stills to get more"
        yield f"still {row['still_id']} of {source_names.format_row(row)}{time_text}: {outcome_text}"
        if len(attempts) == 1:
            details = {"file": row["file"] and dataset / STILLS_FOLDER / row["file"]}
            details |= {name: row.get(name) for name in ("person", "caption", "crop")}
            details |= {name: f"{value:.3g}" for name, value in row["statistics"].items()}
            yield from (f"  {name}: {value}" for name, value in details.items() if value)
