"""Retired functions of ``faceloom.managing``."""

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.managing._splitting.drawing import HELD_OUT_SIDE, draw_sides
from faceloom.shards.plan import permutation


def hold_out(groups: pa.ChunkedArray, share: float, seed: int) -> tuple[npt.NDArray[np.bool_], int]:
    """Choose whole groups at random until they have about this ``share`` of the samples, but at least one group.

    ``groups[N]`` names the group of each sample. Returns which samples are held out, and the number of groups. Raises
    :class:`UserError` if all samples are of one group.
    """
    codes = pc.dictionary_encode(groups).combine_chunks()
    group = codes.indices.to_numpy()
    sizes = np.bincount(group)
    if len(sizes) < 2:
        raise UserError(
            "all selected clips may show one person, so none can be held out; see which clips are connected: "
            'faceloom audit sql DATASET "SELECT person_group, count(*) FROM ledger GROUP BY 1"'
        )
    held = (
        draw_sides(sizes, np.zeros((0, 2), np.int64), permutation(len(sizes), "hold out", seed), share) == HELD_OUT_SIDE
    )
    return held[group], int(np.count_nonzero(held))
