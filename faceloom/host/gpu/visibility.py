"""Interpret ``CUDA_VISIBLE_DEVICES`` as CUDA and torch do, without importing torch. No other module parses it.

The variable lists GPUs in one of three ways: by number, by UUID or a unique beginning of one (``GPU-8932f937``), or by
the UUID of a MIG instance, which is a partition of a GPU (``MIG-…``). The list ends before its first invalid entry, so
``-1`` hides all GPUs. So does a list that names a GPU twice.
"""

import os
import re
from collections.abc import Sequence
from itertools import takewhile

_NUMBER = re.compile(r"\s*\+?(\d+)")
"""Matches a GPU's number. CUDA ignores the rest of the entry."""


def read_visible_ids() -> list[str] | None:
    """Return the well-formed entries at the start of the variable, or None if it is unset and all GPUs are visible.

    This does not check that the GPUs exist.
    """
    if (value := os.environ.get("CUDA_VISIBLE_DEVICES")) is None:
        return None
    entries = value.split(",")
    if value.startswith(("GPU-", "MIG-")):
        ids = [*takewhile(lambda entry: entry[:4] == value[:4], entries)]
    else:
        ids = [str(int(match[1])) for match in takewhile(bool, map(_NUMBER.match, entries)) if match]
    return ids if len(set(ids)) == len(ids) else []


def find_visible_indices(ids: Sequence[str], known_ids: Sequence[str]) -> list[int]:
    """Return the index in ``known_ids`` of each visible GPU, up to the first entry that names none or several.

    Args:
        ids: The result of :func:`read_visible_ids`.
        known_ids: The number or the whole UUID of each installed GPU, whichever the entries use.
    """
    indices: list[int] = []
    for entry in ids:
        matches = [
            index
            for index, known_id in enumerate(known_ids)
            if (known_id == entry if entry.isdecimal() else known_id.startswith(entry))
        ]
        if len(matches) != 1:
            break
        if matches[0] in indices:
            return []
        indices += matches
    return indices
