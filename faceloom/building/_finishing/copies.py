"""The step of a build that looks for copies, and what it says of them."""

from collections import Counter
from pathlib import Path

from faceloom.host._plural import pluralize
from faceloom.shards._side_tables.worse_copies import select_worse_copies

_NAMED = 5


def describe_copies(pairs: Counter[tuple[str, str]]) -> list[str]:
    """Tell of the worse copies, if any. ``pairs`` counts their samples by their source and the better source."""
    if not pairs:
        return []
    named = sorted(pairs, key=lambda pair: (-pairs[pair], pair))[:_NAMED]
    lines = [
        f"{source} {'repeats itself' if source == better else 'is a copy of ' + better} ({_samples(pairs[source, better])})"
        for source, better in named
    ]
    if rest := pairs.total() - sum(map(pairs.__getitem__, named)):
        lines.append(f"and {rest:,} more; `faceloom explain` names the better copy of each")
    lines.append("to keep them all, build into a new folder with --reuse and --set copies.keep=all")
    holder = "another sample" if any(source == better for source, better in pairs) else "a better video"
    return [
        f"note: exports and training leave out {_samples(pairs.total())} that {holder} has too:",
        *(f"      {line}" for line in lines),
    ]


def mark_worse_copies(dataset: Path) -> list[str]:
    """Mark the worse copies in ``dataset``, if its settings ask for that. Returns lines that tell of them."""
    from faceloom.managing._copies.best_copies import choose_best_copies  # imports SciPy

    worse = select_worse_copies(choose_best_copies(dataset, "build"))
    pairs = zip(worse["source_key"].to_pylist(), worse["better_source"].to_pylist(), strict=True)
    return describe_copies(Counter(pairs))


def _samples(number: int) -> str:
    return pluralize(number, "sample", grouped=True)
