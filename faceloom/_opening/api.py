"""``faceloom.open``."""

import os
from collections.abc import Sequence

from faceloom._opening.dataset import Dataset, _parse_location
from faceloom.errors import UserError

_Path = str | os.PathLike[str]


def open(path: _Path | Sequence[_Path], weights: Sequence[float] | None = None) -> Dataset:  # noqa: A001
    """Open a build, a dataset or an export for ``webdataset``, in a folder or at a URL. A list of them is mixed.

    Without ``weights``, an epoch of a mix has each sample once. With them, each dataset gets its share of the samples that
    are drawn, whatever its size. A list of one gives that dataset.

    Raises :class:`UserError` if there is no dataset, a file is lost, a dataset comes twice, or the weights do not fit.
    """
    paths = path if isinstance(path, Sequence) and not isinstance(path, str | bytes) else [path]
    if not paths:
        raise UserError("the list of datasets is empty; give one or more")
    datasets = [_open_one(each) for each in paths]
    if len(datasets) == 1 and weights is None:
        return datasets[0]
    from faceloom._opening.mixing.mix import DatasetMix

    mix = DatasetMix(datasets, weights)
    return mix if len(datasets) > 1 else datasets[0]


def _open_one(path: _Path) -> Dataset:
    try:
        return Dataset(path)
    except UserError as error:
        if not str(error).startswith("no readable dataset"):
            raise
        refusal = error
    from faceloom._opening.export import find_export

    if (export := find_export(_parse_location(path))) is None:
        raise refusal
    return export
