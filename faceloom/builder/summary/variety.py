"""Warn if a model would learn something unintended from a dataset, such as the background of one dominant shot.

The *trigger word* is put into every prompt, so that a model learns it as the name of one person. A sample's ``track``
identifies its face track, and its ``source_key`` the video that it is from.
"""

from collections import Counter
from collections.abc import Iterator

from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.lookup import name_sources
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.stills import resolve_still_decisions
from faceloom.shards.format.source_identity import NAME_COLUMNS

_MAX_SAMPLES_CHECKED = 10_000
"""A larger dataset is not read for these notes."""
_MIN_DOMINANT_SAMPLES = 4
_DOMINANT_SHOT_FRACTION = 0.3
"""The fraction of all samples from which one shot counts as dominant."""
_DOMINANT_SOURCE_FRACTION = 0.6
"""The fraction of all samples from which one of several source videos counts as dominant."""


def describe_variety(table: SampleTable) -> Iterator[str]:
    """Yield a note if the trigger word covers several people, and one if a shot or source dominates the samples.

    A large dataset is not checked.
    """
    if table.count() > _MAX_SAMPLES_CHECKED:
        return
    rows = table.read([name for name in (*NAME_COLUMNS, "track", "person") if name in table.schema.names]).to_pylist()
    review_command = f"faceloom review {quote_path(table.sources.root)}"
    trigger = table.sources.captions.trigger

    # Stills get the trigger word too, so their people count, unless the still is left out of training.
    stills = [row for row in resolve_still_decisions(table.sources.root) if not row["left_out"]] if trigger else []
    counts_by_person = Counter(filter(None, (row.get("person") for row in rows + stills)))
    if trigger and len(counts_by_person) > 1:
        nouns = " and ".join(["samples"] * bool(rows) + ["stills"] * bool(stills))
        person, count = counts_by_person.most_common(1)[0]
        yield (
            f"note: the trigger word {trigger} is used for {len(counts_by_person):,} different people; select one, "
            f"for example with --person {person} ({count:,} of {len(rows + stills):,} {nouns}), or merge them in: "
            f"{review_command}"
        )
    if not rows:
        return

    # A sample without a track counts as a shot of its own.
    sources = name_sources(table.root, rows)
    counts_by_shot = Counter((sources[index], row.get("track") or index) for index, row in enumerate(rows))
    counts_by_source = Counter(sources)
    (source, _), count = counts_by_shot.most_common(1)[0]
    origin = f"one shot of {source}"
    # Check whole sources too: a long shot is processed in segments, and has a separate track in each.
    if count < max(_MIN_DOMINANT_SAMPLES, _DOMINANT_SHOT_FRACTION * len(rows)):
        origin, count = counts_by_source.most_common(1)[0]
        if len(counts_by_source) == 1 or count < max(_MIN_DOMINANT_SAMPLES, _DOMINANT_SOURCE_FRACTION * len(rows)):
            return
    yield (
        f"note: {count:,} of {len(rows):,} samples come from {origin}, so a model may overfit to its clothes and "
        f"background; add other footage, or drop some samples in: {review_command}"
    )
