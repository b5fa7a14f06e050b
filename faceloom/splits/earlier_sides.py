"""Find the sides, training or held-out, that people had in earlier splits with the same fraction and seed.

A dataset stores the sides in ``sides.parquet``, under *keys* that are hashes of the ids of people and tracks. Sides can
also be read from the two halves of an earlier repack.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.duplicates.renamed_sources import SourceRenaming
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.sides import SCHEMA, hash_ids, read_split_sides
from faceloom.storage.whole_files import file_names

HELD_OUT_SUFFIX = "-held-out"
"""The suffix that is added to the name of a repack to name its held-out half."""


def name_split(fraction: float, seed: int | None) -> str:
    """Return the name of the split with this held-out fraction and seed. Repacks with the same name continue one split."""
    return f"{float(fraction)} {seed or 0}"


def make_side_rows(split: str, keys: pa.Array, is_held_out: NDArray[np.bool_]) -> pa.Table:
    """Return rows for ``sides.parquet`` for the split named ``split``. Null keys are skipped."""
    return pa.table([pa.repeat(split, len(keys)), keys, is_held_out], schema=SCHEMA).drop_null()


def find_earlier_sides(root: Path, out: Path, split: str) -> tuple[pa.Table, pa.Array]:
    """Return the sides of the split named ``split`` that the dataset ``root`` has stored, or that the repacks beside
    ``out`` show.

    The repacks are needed because the sides may not have been stored, as by a user who may only read the
    dataset. A neighbouring repack of unrelated footage does no harm, because none of its ids occur in ``root``. But ids
    derive from the names of videos, so a video that was overwritten since the repack has the old ids, perhaps for
    another face. Such ids get no side from the repack.

    Returns:
        Rows in the format of ``sides.parquet``, and separately the keys from overwritten videos that were on the
        training side.

    Raises:
        UserError: If a table is damaged.
    """
    side_tables = [read_split_sides(root).filter(pc.field("split") == split)]
    uncertain_ids = [pa.array([], pa.string())]
    for half, is_held_out in _iter_earlier_halves(out.absolute().parent, split):
        if half != root.absolute():  # Skip the dataset itself, which may be a half that is now split again.
            # Find the sources of the half whose names now stand for other videos. ``before`` is keyed by its sources,
            # as pairs of corpus and key.
            renaming = SourceRenaming(half, root)
            overwritten_sources = pa.array(map("/".join, filter(renaming.is_other_video, renaming.before)), pa.string())
            for rows, id_column in (
                (read_sample_spans(half), "track"),
                (read_people(half, ["dataset", "source_key", "person"]), "person"),
            ):
                is_overwritten = pc.is_in(
                    pc.binary_join_element_wise(rows["dataset"], rows["source_key"], "/"), overwritten_sources
                )
                ids = rows[id_column].filter(pc.invert(is_overwritten)).unique()
                side_tables.append(make_side_rows(split, hash_ids(ids), np.full(len(ids), is_held_out)))
                if not is_held_out:
                    uncertain_ids.append(rows[id_column].filter(is_overwritten).unique())
    return pa.concat_tables(side_tables), hash_ids(pa.concat_arrays(uncertain_ids).drop_null())


def _iter_earlier_halves(folder: Path, split: str) -> Iterator[tuple[Path, bool]]:
    """Yield each dataset in ``folder`` that is a half of the split named ``split``, and whether it is the held-out half."""
    try:
        names = sorted(name for name in file_names(folder) if name.endswith(HELD_OUT_SUFFIX))
    except PermissionError:  # The user may lack the permission to list the bucket.
        return
    for name in names:
        for half, is_held_out in ((folder / name, True), (folder / name.removesuffix(HELD_OUT_SUFFIX), False)):
            origin = {}
            # Ignore a folder that is not a dataset, or that belongs to somebody else.
            with suppress(UserError, PermissionError, NotADirectoryError):
                origin = DatasetRecord.load(half).config.get("repacked_from", {})

            # A repack records its options under ``repacked_from``: ``hold_out_people`` is the fraction, and ``shuffle``
            # the seed.
            if "hold_out_people" in origin and name_split(origin["hold_out_people"], origin.get("shuffle")) == split:
                yield half, is_held_out
