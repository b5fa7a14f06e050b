"""Compute and format the composition of a dataset: how the duration of its samples is distributed in each category.

A value's ``share`` is its fraction of the total duration.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host.messages.numbers import format_footage
from faceloom.host.messages.plural import pluralize
from faceloom.shards.query.assigned_people import (
    CERTAIN_GROUNDS,
    PERSON_NAMED,
    PERSON_RECOGNISED,
    UNNAMED_IN_GROUP,
    UNNAMED_IN_SOURCE,
)
from faceloom.shards.query.selection import SampleQuota
from faceloom.shards.query.traits import CategoricalColumn, SampleTraits


def compute_composition(traits: SampleTraits, top: int) -> dict[str, Any]:
    """Return the composition of the samples as a JSON-compatible dictionary.

    Each category lists its ``top`` values with the longest duration, and sums up the rest as ``others``. Each person
    also has ``named_seconds``, the time for which a name or face recognition confirms who it is. The entry ``known``
    divides the duration by how the person was identified.
    """
    named_seconds = traits.seconds * np.isin(traits.known.names.to_pylist(), CERTAIN_GROUNDS)[traits.known.codes]
    categories = {}
    for name, category in traits.categories.items():
        extra_seconds = {"named_seconds": named_seconds} if name == "person" else {}
        categories[name] = _summarise_category(category, traits.seconds, top, extra_seconds)
    return {
        "samples": len(traits),
        "seconds": round(float(traits.seconds.sum()), 3),
        "tracks": len(np.unique(traits.track.codes)),
        "known": _summarise_category(traits.known, traits.seconds, len(traits.known.names), {})["values"],
        "categories": categories,
        "notes": list(traits.notes),
    }


def format_composition(composition: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines of text for a result of :func:`compute_composition`, without its notes."""

    def line(value: Mapping[str, Any], name: str) -> str:
        # Escape control characters, because a name may come from a file name or a table, and must not control the
        # terminal.
        escaped_name = "".join(character if character.isprintable() else repr(character)[1:-1] for character in name)
        return f"  {100 * value['share']:5.1f} %  {format_footage(value['seconds'], total_s):>10}  {escaped_name}"

    total_s = composition["seconds"]
    yield f"{pluralize(composition['samples'], 'sample', grouped=True)}, {format_footage(total_s)}"
    if not composition["samples"]:
        return
    for category, shares in composition["categories"].items():
        yield category
        for value in shares["values"]:
            # Only people have ``named_seconds``. The rest of their time is uncertain, which goes without saying for a
            # placeholder such as "unnamed, in SOURCE".
            uncertain_fraction = 1 - value.get("named_seconds", value["seconds"]) / value["seconds"]
            is_uncertain = uncertain_fraction and not value["name"].startswith((UNNAMED_IN_GROUP, UNNAMED_IN_SOURCE))
            yield line(
                value, value["name"] + (f" ({100 * uncertain_fraction:.0f} % uncertain)" if is_uncertain else "")
            )
        if num_others := shares["others"]["distinct"]:
            yield line(shares["others"], pluralize(num_others, "other", grouped=True))
    percent_by_evidence = {value["name"]: 100 * value["share"] for value in composition["known"]}
    named_text = f"the person has a name for {percent_by_evidence.get(PERSON_NAMED, 0):.1f} % of the time"
    named_text += (
        f", and is identified only by face for {percent_by_evidence[PERSON_RECOGNISED]:.1f} %"
        if PERSON_RECOGNISED in percent_by_evidence
        else ""
    )
    tracks_text = pluralize(composition["tracks"], "face track", grouped=True)
    yield f"{named_text}; the samples come from {tracks_text}, each of one person"


def describe_selection(
    traits: SampleTraits, selection: SampleQuota, allowed: npt.NDArray[np.bool_], taken: npt.NDArray[np.bool_]
) -> tuple[str, ...]:
    """Return lines that say how much a quota has selected, followed by any notes for the user.

    Args:
        allowed: A mask of the samples that could be chosen.
        taken: A mask of the chosen samples.
    """
    allowed_s = float(traits.seconds[allowed].sum())
    taken_duration = format_footage(float(traits.seconds[taken].sum()), allowed_s)
    allowed_duration = format_footage(allowed_s)
    samples_text = pluralize(int(allowed.sum()), "sample", grouped=True)
    lines = [f"{selection}: {int(taken.sum()):,} of {samples_text}, {taken_duration} of {allowed_duration}"]

    # If one more sample would still fit into ``--take``, the caps per person or per source must have stopped the
    # selection.
    if selection.take is not None and (is_left_over := allowed & ~taken).any():
        is_duration = selection.take.unit == "s"
        amount_with_one_more = (
            traits.seconds[taken].sum() + traits.seconds[is_left_over].min() if is_duration else taken.sum() + 1
        )
        if amount_with_one_more <= selection.take.value:
            lines.append(f"note: the limits per person or per source video allow less than --take {selection.take}")

    # The notes say which people or languages are unknown, which does not matter for a cap per source alone.
    if selection.take or selection.max_per_person:
        lines += [f"note: {note}" for note in traits.notes]
    return tuple(lines)


def sum_by_category(category: CategoricalColumn, seconds: Mapping[str, np.ndarray]) -> pa.Table:
    """Return a table with the ``name``, the number of ``samples`` and the total durations of each value that occurs.

    Args:
        seconds: Maps the name of each duration column to one duration per sample.
    """
    num_values = len(category.names)
    sums = {
        key: np.bincount(category.codes, durations, num_values).astype(np.float64) for key, durations in seconds.items()
    }
    table = pa.table({"name": category.names, "samples": np.bincount(category.codes, minlength=num_values), **sums})
    return table.filter(pc.greater(table["samples"], 0))


def compute_category_fractions(sums: Iterable[pa.Table], total_s: float, top: int) -> dict[str, Any]:
    """Summarise one category for :func:`compute_composition`, keeping only its ``top`` values in memory between tables.

    Args:
        sums: Tables like those of :func:`sum_by_category`. No name may occur in more than one.
        total_s: The duration to which the fractions refer.

    Returns:
        The number of ``distinct`` values, the top ``values`` by duration, and the totals of the ``others``.
    """
    total_s = total_s or 1.0
    order = [("seconds", "descending"), ("name", "ascending")]
    top_tables: list[pa.Table] = []
    num_other_values = 0
    num_other_samples = 0
    other_seconds = 0.0
    for batch in sums:
        # The columns after ``name`` and ``samples`` are durations.
        rounded = {key: np.round(batch[key].to_numpy(), 3) for key in batch.column_names[2:]}
        fractions = np.round(batch["seconds"].to_numpy() / total_s, 6)
        table = pa.table({"name": batch["name"], "samples": batch["samples"], **rounded, "share": fractions})
        table = pa.concat_tables([*top_tables, table]).combine_chunks()
        top_indices = (
            pc.select_k_unstable(table, top, order).to_numpy() if top and len(table) else np.zeros(0, np.int64)
        )
        is_other = np.ones(len(table), bool)
        is_other[top_indices] = False
        top_tables = [table.take(top_indices)]
        num_other_values += int(is_other.sum())
        num_other_samples += int(table["samples"].to_numpy()[is_other].sum())
        other_seconds += float(table["seconds"].to_numpy()[is_other].sum())
    values = top_tables[0].to_pylist() if top_tables else []
    other_seconds = round(other_seconds, 3)
    others = {
        "distinct": num_other_values,
        "samples": num_other_samples,
        "seconds": other_seconds,
        "share": round(other_seconds / total_s, 6),
    }
    return {"distinct": len(values) + num_other_values, "values": values, "others": others}


def _summarise_category(
    category: CategoricalColumn, seconds: np.ndarray, top: int, extra_seconds: dict[str, np.ndarray]
) -> dict[str, Any]:
    """Sum the samples' durations by the values of a category, and return the result of
    :func:`compute_category_fractions`.

    Args:
        extra_seconds: Further durations per sample to sum, by column name.
    """
    return compute_category_fractions(
        [sum_by_category(category, {"seconds": seconds} | extra_seconds)], float(seconds.sum()), top
    )
