"""What a dataset is made of: the shares of its kept time in each category."""

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host._plural import counted
from faceloom.shards._selection import Selection
from faceloom.shards._traits import IN_GROUP, IN_SOURCE, NAMED, Category, Traits


def composition(traits: Traits, top: int) -> dict[str, Any]:
    """The shares, as JSON. Each category lists its ``top`` largest values, and sums up the ``others``.

    ``known`` has the shares by how much is known of the person, and each person has its seconds that are ``named``.
    """
    named = traits.seconds * (traits.known.codes == traits.known.names.to_pylist().index(NAMED))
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


def composition_lines(made: Mapping[str, Any]) -> Iterator[str]:
    """The result of :func:`composition` as text, without its notes."""

    def line(value: Mapping[str, Any], name: str) -> str:
        # A name may come from a file name or a table, and must not steer the terminal.
        shown = "".join(each if each.isprintable() else repr(each)[1:-1] for each in name)
        return f"  {100 * value['share']:5.1f} %  {duration(value['seconds']):>10}  {shown}"

    yield f"{counted(made['samples'], 'sample', grouped=True)}, {duration(made['seconds'])}"
    if not made["samples"]:
        return
    for category, shares in made["categories"].items():
        yield category
        for value in shares["values"]:
            unsure = 1 - value.get("named_seconds", value["seconds"]) / value["seconds"]
            doubt = unsure and not value["name"].startswith((IN_GROUP, IN_SOURCE))
            yield line(value, value["name"] + (f" ({100 * unsure:.0f} % uncertain)" if doubt else ""))
        if others := shares["others"]["distinct"]:
            yield line(shares["others"], counted(others, "other", grouped=True))
    named = sum(value["share"] for value in made["known"] if value["name"] == NAMED)
    tracks = counted(made["tracks"], "track", grouped=True)
    yield f"the person is named for {100 * named:.1f} % of the time; the samples come from {tracks}, each of one person"


def choice_lines(
    traits: Traits, selection: Selection, allowed: npt.NDArray[np.bool_], taken: npt.NDArray[np.bool_]
) -> tuple[str, ...]:
    """What ``selection`` has ``taken`` of the ``allowed`` samples, and what the user should know about it."""
    some, every = (duration(float(traits.seconds[each].sum())) for each in (taken, allowed))
    samples = counted(int(allowed.sum()), "sample", grouped=True)
    lines = [f"{selection}: {int(taken.sum()):,} of {samples}, {some} of {every}"]
    if selection.take is not None and (left := allowed & ~taken).any():
        timed = selection.take.unit == "s"
        with_another = traits.seconds[taken].sum() + traits.seconds[left].min() if timed else taken.sum() + 1
        if with_another <= selection.take.value:
            lines.append(f"note: the caps allow less than --take {selection.take}")
    if selection.take or selection.max_per_person:
        lines += [f"note: {note}" for note in traits.notes]
    return tuple(lines)


def duration(seconds: float) -> str:
    """``12.3 s``, ``4.0 min`` or ``1,200.5 h``."""
    unit, size = ("h", 3600) if seconds >= 3600 else ("min", 60) if seconds >= 60 else ("s", 1)
    return f"{seconds / size:,.1f} {unit}"


def _shares(category: Category, seconds: np.ndarray, top: int, more: dict[str, np.ndarray]) -> dict[str, Any]:
    size, total = len(category.names), float(seconds.sum()) or 1.0
    sums = {key: np.bincount(category.codes, each, size) for key, each in ({"seconds": seconds} | more).items()}
    table = pa.table(
        {
            "name": category.names,
            "samples": np.bincount(category.codes, minlength=size),
            **{key: np.round(each, 3) for key, each in sums.items()},
            "share": np.round(sums["seconds"] / total, 6),
        }
    )
    table = table.filter(pc.greater(table["samples"], 0)).sort_by([("seconds", "descending"), ("name", "ascending")])
    rest = table.slice(top)
    rest_s = round(pc.sum(rest["seconds"], min_count=0).as_py(), 3)
    others = {"samples": pc.sum(rest["samples"], min_count=0).as_py(), "seconds": rest_s}
    return {
        "distinct": len(table),
        "values": table.slice(0, top).to_pylist(),
        "others": {"distinct": len(rest), **others, "share": round(rest_s / total, 6)},
    }
