"""Compute boolean masks and compound keys of the rows of a ledger, or of a table of face tracks."""

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.nulls import null_where


def mask_equal(column: pa.ChunkedArray, name: str) -> npt.NDArray[np.bool_]:
    """Return a mask of the entries of ``column`` that equal ``name``. Nulls do not match."""
    return np.asarray(pc.fill_null(pc.equal(column, name), False).to_numpy(), bool)


def qualify_names(ledger: pa.Table, column: str) -> pa.ChunkedArray:
    """Return the values of ``column`` as ``DATASET/NAME``, using each row's ``dataset``. Null and empty names give null."""
    return pc.binary_join_element_wise(ledger["dataset"], null_where(pc.equal(ledger[column], ""), ledger[column]), "/")


def mask_same_id(ids: pa.Array, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
    """Expand the mask ``rows`` to all rows that have the same value in ``ids`` as one of them. Null matches null."""
    return np.asarray(pc.is_in(ids, ids.filter(pa.array(rows))).to_numpy(zero_copy_only=False), bool)


def mask_kept(rows: pa.Table) -> npt.NDArray[np.bool_]:
    """Return a mask of the ledger rows that have a sample, which are those with the outcome ``kept``."""
    return mask_equal(rows["outcome"], "kept")


def join_columns(rows: pa.Table, *columns: str) -> pa.ChunkedArray:
    """Join each row's values in ``columns`` into one string, for use as a compound key. A null counts as an empty string."""
    return pc.binary_join_element_wise(*(rows[name].cast(pa.string()).fill_null("") for name in columns), "\0")


def mask_among(values: pa.ChunkedArray, wanted_values: pa.Array) -> Flags:
    """Return a writable mask of the ``values`` that are in ``wanted_values``. Nulls never match."""
    return np.array(pc.is_in(values, wanted_values, skip_nulls=True).to_numpy(zero_copy_only=False), bool)


def expand_to_same_value(values: pa.ChunkedArray, rows: Flags) -> Flags:
    """Return a mask of the rows that have the same non-null value as some row in the mask ``rows``."""
    return mask_among(values, values.filter(rows).unique())
