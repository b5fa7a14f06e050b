"""Finds the sides that people had in earlier splits with the same share and seed."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.managing._copies.renaming import SourceRenaming
from faceloom.shards._decisions.places import read_sample_spans
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.sides import SCHEMA, hash_ids, read_split_sides
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import file_names

HELD_OUT_SUFFIX = "-held-out"
"""Ends the name of a split's second dataset."""


def name_split(share: float, seed: int | None) -> str:
    """Repacks with the same name continue one split."""
    return f"{float(share)} {seed or 0}"


def make_side_rows(split: str, keys: pa.Array, held: NDArray[np.bool_]) -> pa.Table:
    """Rows for ``sides.parquet``, without the ``keys`` that are null."""
    return pa.table([pa.repeat(split, len(keys)), keys, held], schema=SCHEMA).drop_null()


def find_earlier_sides(root: Path, out: Path, split: str) -> tuple[pa.Table, pa.Array]:
    """What the dataset ``root`` has stored of ``split``, and what the splits beside ``out`` show.

    Released versions stored nothing, nor does a user who may only read the dataset. A split of other footage does no harm:
    it has other ids. But an overwritten video has the old ids, perhaps for another face. So its keys come apart, and only
    if they were trained on. Raises :class:`UserError` if a table is damaged.
    """
    found = [read_split_sides(root).filter(pc.field("split") == split)]
    unsure = [pa.array([], pa.string())]
    for half, is_held in _find_halves(out.absolute().parent, split):
        if half != root.absolute():  # a half may be split again
            renaming = SourceRenaming(half, root)
            changed = pa.array(map("/".join, filter(renaming.is_other_video, renaming.before)), pa.string())
            for rows, name in (
                (read_sample_spans(half), "track"),
                (read_people(half, ["dataset", "source_key", "person"]), "person"),
            ):
                is_other = pc.is_in(pc.binary_join_element_wise(rows["dataset"], rows["source_key"], "/"), changed)
                ids = rows[name].filter(pc.invert(is_other)).unique()
                found.append(make_side_rows(split, hash_ids(ids), np.full(len(ids), is_held)))
                if not is_held:
                    unsure.append(rows[name].filter(is_other).unique())
    return pa.concat_tables(found), hash_ids(pa.concat_arrays(unsure).drop_null())


def _find_halves(folder: Path, split: str) -> Iterator[tuple[Path, bool]]:
    try:
        names = sorted(name for name in file_names(folder) if name.endswith(HELD_OUT_SUFFIX))
    except PermissionError:  # the user may not list the bucket
        return
    for name in names:
        for half, is_held in ((folder / name, True), (folder / name.removesuffix(HELD_OUT_SUFFIX), False)):
            origin = {}
            with suppress(UserError, PermissionError, NotADirectoryError):  # it is no dataset, or somebody else's
                origin = DatasetRecord.load(half).config.get("repacked_from", {})
            if "hold_out_people" in origin and name_split(origin["hold_out_people"], origin.get("shuffle")) == split:
                yield half, is_held
