"""Notes on a dataset from which a model would learn something that the user does not mean."""

from collections import Counter
from collections.abc import Iterator

from faceloom.host._commands import quote_path
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.stills import resolve_still_decisions

_MOST_SAMPLES = 10_000
"""A larger dataset is not read for these notes."""
_LEAST_ALIKE = 4
_OF_SHOT = 0.3
_OF_SOURCE = 0.6


def describe_variety(table: SampleTable) -> Iterator[str]:
    """Say if a trigger word stands for several people, and if one shot or source dominates what training gets."""
    if table.count() > _MOST_SAMPLES:
        return
    rows = table.read([name for name in ("source_key", "track", "person") if name in table.schema.names]).to_pylist()
    review = f"faceloom review {quote_path(table.sources.root)}"
    trigger = table.sources.captions.trigger
    stills = [row for row in resolve_still_decisions(table.sources.root) if not row["left_out"]] if trigger else []
    people = Counter(filter(None, (row.get("person") for row in rows + stills)))
    if trigger and len(people) > 1:
        nouns = " and ".join(["samples"] * bool(rows) + ["stills"] * bool(stills))
        person, samples = people.most_common(1)[0]
        yield (
            f"note: the trigger word {trigger} goes to {len(people):,} different people; choose one, as with --person "
            f"{person} ({samples:,} of {len(rows + stills):,} {nouns}), or merge them in: {review}"
        )
    if not rows:
        return
    shots = Counter((row["source_key"], row.get("track") or at) for at, row in enumerate(rows))
    sources = Counter(row["source_key"] for row in rows)
    (source, _), samples = shots.most_common(1)[0]
    origin = f"one shot of {source}"
    if samples < max(_LEAST_ALIKE, _OF_SHOT * len(rows)):  # a long take has a track for each piece
        origin, samples = sources.most_common(1)[0]
        if len(sources) == 1 or samples < max(_LEAST_ALIKE, _OF_SOURCE * len(rows)):
            return
    yield (
        f"note: {samples:,} of {len(rows):,} samples are from {origin}, so a model may learn its clothes and background; "
        f"add other footage, or drop some in: {review}"
    )
