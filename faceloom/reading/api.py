"""The entry point :func:`faceloom.open`, which picks the right class for a dataset, an export or a list of them.

A *build* is the output folder of ``faceloom build``, which contains a dataset. An *export* holds clips that were cut
from a dataset for another trainer. A *mix* reads several datasets or exports as one.
"""

import os
from collections.abc import Sequence

from faceloom.errors import UserError
from faceloom.reading.dataset import Dataset, parse_location

_Path = str | os.PathLike[str]


def open(path: _Path | Sequence[_Path], weights: Sequence[float] | None = None) -> Dataset:  # noqa: A001
    """Open a dataset for reading, or mix several datasets.

    For example, this reads batches of two decoded samples::

        samples = faceloom.open("talks").torch(["video", "landmarks"])
        loader = torch.utils.data.DataLoader(samples, batch_sampler=samples.sampler(2))

    Args:
        path: The folder or URL of a dataset, of the output of ``faceloom build``, or of an export made with
            ``--for webdataset``. Pass a list to mix several. A list with one entry opens just that dataset.
        weights: One positive number per dataset. Each dataset then supplies that proportion of the samples that are
            drawn, whatever its size. Without weights, an epoch of a mix contains each sample once.

    Raises:
        UserError: If there is no dataset, a file is missing, a dataset is listed twice, or the weights are invalid.
    """
    paths = path if isinstance(path, Sequence) and not isinstance(path, str | bytes) else [path]
    if not paths:
        raise UserError("the list of datasets is empty; pass at least one")
    datasets = [_open_dataset_or_export(dataset_path) for dataset_path in paths]
    if len(datasets) == 1 and weights is None:
        return datasets[0]

    # The mix is created even for a single dataset with a weight, because its constructor validates the weights.
    from faceloom.reading.mix.mix import DatasetMix

    mix = DatasetMix(datasets, weights)
    return mix if len(datasets) > 1 else datasets[0]


def _open_dataset_or_export(path: _Path) -> Dataset:
    """Open ``path`` as a dataset, or as an export if it holds no dataset. If it is neither, raise the dataset's error."""
    try:
        return Dataset(path)
    except UserError as error:
        # The message begins with these words if `dataset.json` cannot be read, as in the folder of an export. Any other
        # error is not a reason to look for an export.
        if not str(error).startswith("no readable dataset"):
            raise
        dataset_error = error
    from faceloom.reading.export import find_export

    if (export := find_export(parse_location(path))) is None:
        raise dataset_error
    return export
