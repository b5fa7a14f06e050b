"""What a dataset is made of: the shares of its kept time in each category."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host._plural import pluralize
from faceloom.shards._selecting.selection import SampleQuota
from faceloom.shards._selecting.traits import (
    PERSON_NAMED,
    PERSON_RECOGNISED,
    UNNAMED_IN_GROUP,
    UNNAMED_IN_SOURCE,
    CategoricalColumn,
    SampleTraits,
)


def compute_composition(traits: SampleTraits, top: int) -> dict[str, Any]:
    """The shares, as JSON. Each category lists its ``top`` largest values, and sums up the ``others``.

    ``known`` has the shares by how much is known of the person. Each person has ``named_seconds``: those for which a
    name or the face says that it is them.
    """
    named = (
        traits.seconds * np.isin(traits.known.names.to_pylist(), (PERSON_NAMED, PERSON_RECOGNISED))[traits.known.codes]
    )
    categories = {}
    for name, category in traits.categories.items():
        more = {"named_seconds": named} if name == "person" else {}
        categories[name] = _shares(category, traits.seconds, top, more)
    return {
        "samples": len(traits),
        "seconds": round(float(traits.seconds.sum()), 3),
        "tracks": len(np.unique(traits.track.codes)),
        "known": _shares(traits.known, traits.seconds, len(traits.known.names), {})["values"],
        "categories": categories,
        "notes": list(traits.notes),
    }


def format_composition(made: Mapping[str, Any]) -> Iterator[str]:
    """The result of :func:`compute_composition` as text, without its notes."""

    def line(value: Mapping[str, Any], name: str) -> str:
        # A name may come from a file name or a table, and must not steer the terminal.
        shown = "".join(each if each.isprintable() else repr(each)[1:-1] for each in name)
        return f"  {100 * value['share']:5.1f} %  {format_duration(value['seconds']):>10}  {shown}"

    yield f"{pluralize(made['samples'], 'sample', grouped=True)}, {format_duration(made['seconds'])}"
    if not made["samples"]:
        return
    for category, shares in made["categories"].items():
        yield category
        for value in shares["values"]:
            unsure = 1 - value.get("named_seconds", value["seconds"]) / value["seconds"]
            doubt = unsure and not value["name"].startswith((UNNAMED_IN_GROUP, UNNAMED_IN_SOURCE))
            yield line(value, value["name"] + (f" ({100 * unsure:.0f} % uncertain)" if doubt else ""))
        if others := shares["others"]["distinct"]:
            yield line(shares["others"], pluralize(others, "other", grouped=True))
    known = {value["name"]: 100 * value["share"] for value in made["known"]}
    named = f"the person is named for {known.get(PERSON_NAMED, 0):.1f} % of the time"
    named += f", and known by the face alone for {known[PERSON_RECOGNISED]:.1f} %" if PERSON_RECOGNISED in known else ""
    tracks = pluralize(made["tracks"], "track", grouped=True)
    yield f"{named}; the samples come from {tracks}, each of one person"


def describe_selection(
    traits: SampleTraits, selection: SampleQuota, allowed: npt.NDArray[np.bool_], taken: npt.NDArray[np.bool_]
) -> tuple[str, ...]:
    """What ``selection`` has ``taken`` of the ``allowed`` samples, and what the user should know about it."""
    some, every = (format_duration(float(traits.seconds[each].sum())) for each in (taken, allowed))
    samples = pluralize(int(allowed.sum()), "sample", grouped=True)
    lines = [f"{selection}: {int(taken.sum()):,} of {samples}, {some} of {every}"]
    if selection.take is not None and (left := allowed & ~taken).any():
        timed = selection.take.unit == "s"
        with_another = traits.seconds[taken].sum() + traits.seconds[left].min() if timed else taken.sum() + 1
        if with_another <= selection.take.value:
            lines.append(f"note: the caps allow less than --take {selection.take}")
    if selection.take or selection.max_per_person:
        lines += [f"note: {note}" for note in traits.notes]
    return tuple(lines)


def format_duration(seconds: float) -> str:
    """``12.3 s``, ``4.0 min`` or ``1,200.5 h``."""
    unit, size = ("h", 3600) if seconds >= 3600 else ("min", 60) if seconds >= 60 else ("s", 1)
    return f"{seconds / size:,.1f} {unit}"


def sum_by_category(category: CategoricalColumn, seconds: Mapping[str, np.ndarray]) -> pa.Table:
    """A row for each value that occurs: its ``name``, its ``samples``, and the sum of each kind of ``seconds``."""
    size = len(category.names)
    sums = {key: np.bincount(category.codes, each, size).astype(np.float64) for key, each in seconds.items()}
    table = pa.table({"name": category.names, "samples": np.bincount(category.codes, minlength=size), **sums})
    return table.filter(pc.greater(table["samples"], 0))


def compute_category_fractions(sums: Iterable[pa.Table], total_s: float, top: int) -> dict[str, Any]:
    """A category of :func:`compute_composition`, from tables like that of :func:`sum_by_category` that have no name in common."""
    total_s = total_s or 1.0
    order = [("seconds", "descending"), ("name", "ascending")]
    best: list[pa.Table] = []
    distinct = 0
    samples = 0
    seconds = 0.0
    for some in sums:
        rounded = {key: np.round(some[key].to_numpy(), 3) for key in some.column_names[2:]}
        share = np.round(some["seconds"].to_numpy() / total_s, 6)
        table = pa.table({"name": some["name"], "samples": some["samples"], **rounded, "share": share})
        table = pa.concat_tables([*best, table]).combine_chunks()
        first = pc.select_k_unstable(table, top, order).to_numpy() if top and len(table) else np.zeros(0, np.int64)
        rest = np.ones(len(table), bool)
        rest[first] = False
        best = [table.take(first)]
        distinct += int(rest.sum())
        samples += int(table["samples"].to_numpy()[rest].sum())
        seconds += float(table["seconds"].to_numpy()[rest].sum())
    values = best[0].to_pylist() if best else []
    seconds = round(seconds, 3)
    others = {"distinct": distinct, "samples": samples, "seconds": seconds, "share": round(seconds / total_s, 6)}
    return {"distinct": len(values) + distinct, "values": values, "others": others}


def _shares(category: CategoricalColumn, seconds: np.ndarray, top: int, more: dict[str, np.ndarray]) -> dict[str, Any]:
    return compute_category_fractions(
        [sum_by_category(category, {"seconds": seconds} | more)], float(seconds.sum()), top
    )
