"""Released functions of ``faceloom.managing`` that Faceloom no longer calls."""

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.managing._splitting.drawing import HELD_OUT_SIDE, draw_sides
from faceloom.shards.plan import permutation


def hold_out(groups: pa.ChunkedArray, share: float, seed: int) -> tuple[npt.NDArray[np.bool_], int]:
    """Choose whole groups of samples at random for a validation set, at least one group.

    Args:
        groups: The name of each sample's group, ``[N]``.
        share: The approximate fraction of the samples to hold out.

    Returns:
        Whether each sample is held out, and the number of held-out groups.

    Raises:
        UserError: If all samples belong to one group.
    """
    codes = pc.dictionary_encode(groups).combine_chunks()
    group_indices = codes.indices.to_numpy()
    group_sizes = np.bincount(group_indices)
    if len(group_sizes) < 2:
        raise UserError(
            "all selected clips may show one person, so none can be held out; see which clips are connected: "
            'faceloom audit sql DATASET "SELECT person_group, count(*) FROM ledger GROUP BY 1"'
        )

    # `draw_sides` takes the groups in a seeded random order. The empty array says that no two groups look alike, so
    # every group is either held out or trained on.
    is_held_out = (
        draw_sides(group_sizes, np.zeros((0, 2), np.int64), permutation(len(group_sizes), "hold out", seed), share)
        == HELD_OUT_SIDE
    )
    return is_held_out[group_indices], int(np.count_nonzero(is_held_out))
