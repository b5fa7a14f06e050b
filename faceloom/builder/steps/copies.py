"""The step of a build that looks for copies, and the notes that it prints.

A *copy* is the same footage in another place, such as a proxy or a re-upload. Exports and training use only the best
version, and leave out the samples of the *worse copies*.
"""

from collections import Counter
from pathlib import Path

import pyarrow.compute as pc

from faceloom.duplicates.best_copies import choose_best_copies, name_better_sources, name_sample_sources
from faceloom.host.messages.plural import pluralize
from faceloom.shards.side_tables.worse_copies import select_worse_copies

_MAX_NAMED_PAIRS = 5
"""How many pairs of sources the note lists by name."""


def describe_copies(pairs: Counter[tuple[str, str]]) -> list[str]:
    """Return the lines of a note on the worse copies, or an empty list if there are none.

    Args:
        pairs: The number of worse samples for each pair of their source and the better source.
    """
    if not pairs:
        return []
    largest_pairs = sorted(pairs, key=lambda pair: (-pairs[pair], pair))[:_MAX_NAMED_PAIRS]
    lines = [
        f"{source} {'repeats its own footage' if source == better_source else 'is a duplicate of ' + better_source} "
        f"({_format_sample_count(pairs[source, better_source])})"
        for source, better_source in largest_pairs
    ]
    if num_unlisted := pairs.total() - sum(map(pairs.__getitem__, largest_pairs)):
        lines.append(f"and {num_unlisted:,} more; `faceloom explain` shows which version of each was kept")
    lines.append("to keep them all, build into a new folder with --reuse and --set copies.keep=all")
    better_label = (
        "another sample" if any(source == better_source for source, better_source in pairs) else "a better video"
    )
    return [
        f"note: exports and training exclude {_format_sample_count(pairs.total())} whose footage is also in "
        f"{better_label}:",
        *(f"      {line}" for line in lines),
    ]


def mark_worse_copies(dataset: Path) -> list[str]:
    """Search ``dataset`` for copies, and return the lines of a note on those that its settings exclude."""
    # This updates ``copies.parquet``. "build" is the command's name, which is recorded while it locks the dataset.
    worse_copies = select_worse_copies(choose_best_copies(dataset, "build"))

    # The table's own names may be bare keys, which cannot tell the sources of two datasets apart.
    sources = pc.coalesce(name_sample_sources(dataset, worse_copies["clip_id"]), worse_copies["source_key"])
    better_sources = name_better_sources(dataset, worse_copies)
    return describe_copies(Counter(zip(sources.to_pylist(), better_sources.to_pylist(), strict=True)))


def _format_sample_count(number: int) -> str:
    """Return a count such as ``1,200 samples``."""
    return pluralize(number, "sample", grouped=True)
