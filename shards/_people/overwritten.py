"""Finds the lanes whose ids may stand for somebody else in a build with ``--reuse``."""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.shards._format.replaced import read_replaced

COLUMNS = ["clip_id", "dataset", "source_key", "person"]


def find_overwritten(root: Path, people: pa.Table) -> NDArray[np.bool_]:
    """Which lanes of ``people``, with the :data:`COLUMNS`, are replaced by footage that lacks their person.

    Ids come from a file's name. So a new build gives the ids of these lanes and their tracks to the file's new footage.
    """
    replaced = read_replaced(root)
    if not (is_replaced := replaced.among(people)).any():
        return is_replaced
    texts = (people[name].cast(pa.large_string()) for name in COLUMNS[1:])
    seen = pc.binary_join_element_wise(*texts, pa.scalar("\0", pa.large_string()))
    stays = pc.or_(pc.is_in(seen, seen.filter(~is_replaced)), pc.is_in(people["clip_id"], replaced.unlisted_ids))
    return np.asarray(pc.and_not(is_replaced, stays), bool)
