"""The entry point :func:`faceloom.open`, which picks the right class for a dataset, an export or a list of them."""

import os
from collections.abc import Sequence
from logging import getLogger
from pathlib import Path

from faceloom.errors import UserError
from faceloom.reading.dataset import Dataset, parse_location
from faceloom.shards.format.build_folder import EXPORT_FOLDER
from faceloom.shards.format.clip_shards import SHARDS_NAME, VALIDATION_FOLDER
from faceloom.shards.format.dataset_path import lacks_file
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.storage.storage_errors import scrubbed

logger = getLogger(__name__)

_Path = str | os.PathLike[str]


def open(path: _Path | Sequence[_Path], weights: Sequence[float] | None = None) -> Dataset:  # noqa: A001
    """Open a dataset for reading, or mix several datasets.

    For example, this reads batches of two decoded samples::

        samples = faceloom.open("talks").torch(["video", "landmarks"])
        loader = torch.utils.data.DataLoader(samples, batch_sampler=samples.sampler(2))

    Args:
        path: The folder or URL of a dataset, of the output of ``faceloom build``, or of an export made with
            ``--for webdataset``. Pass a list to mix several. A list with one entry opens just that dataset.
            A build that also has such an export opens as its dataset, and logs a warning that says so. If that
            export holds people out, name the export or the dataset instead.
            An export with ``--hold-out-people`` gives its training clips, and its folder ``validation`` the others.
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
        dataset = Dataset(path)
    except UserError as error:
        # The message begins with these words if `dataset.json` cannot be read, as in the folder of an export. Any other
        # error is not a reason to look for an export.
        if not str(error).startswith("no readable dataset"):
            raise
        dataset_error = error
    else:
        _check_unopened_export(parse_location(path).absolute(), dataset.path)
        return dataset
    from faceloom.reading.export import find_export

    if (export := find_export(parse_location(path))) is None:
        raise dataset_error
    return export


def _check_unopened_export(folder: Path, dataset: Path) -> None:
    """Say that ``dataset`` was opened, if the user has named a build whose export could have been meant as well.

    Raises:
        UserError: If that export holds samples out for validation, which the dataset would serve for training.
    """
    if folder != dataset and not lacks_file(folder, f"{EXPORT_FOLDER}/{SHARDS_NAME}"):
        export = folder / EXPORT_FOLDER
        if not lacks_file(export, f"{VALIDATION_FOLDER}/{SHARDS_NAME}"):
            raise UserError(
                f"{scrubbed(str(folder))} has an export with a validation set, whose people are in its dataset too; open "
                f"{scrubbed(str(export))} for training, {scrubbed(str(export / VALIDATION_FOLDER))} for validation, or "
                f"{scrubbed(str(dataset))} for the samples of everybody"
            )
        logger.warning(
            "opened the build's dataset %s (%d frames of %d×%d), not its export; open %s for the exported clips, or "
            "the dataset's own folder to avoid this message",
            scrubbed(str(dataset)),
            FRAMES,
            WIDTH,
            HEIGHT,
            scrubbed(str(export)),
        )
