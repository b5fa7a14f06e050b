"""What a dataset is made of: the shares of its kept time in each category."""

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._traits import NAMED, Category, Traits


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
