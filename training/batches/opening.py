"""Opens datasets for training: those in folders as they are, those behind URLs through a cache that a node's ranks share."""

import logging
from collections.abc import Sequence
from functools import cache, partial

from faceloom.errors import UserError
from faceloom.shards._reading import skipped
from faceloom.shards.cache import shared_cache
from faceloom.shards.plan import WINDOW_SHARDS
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.training.config import DataConfig

logger = logging.getLogger(__name__)


def open_datasets(
    roots: Sequence[AnyPath], fields: Sequence[str], config: DataConfig, left_out: skipped.Stored | None = None
) -> tuple[ShardedDataset, ...]:
    """The datasets at ``roots``, each of which is a folder or a URL, without the samples that they leave out.

    A run gives what was ``left_out`` when it began. Raises :class:`UserError` if the cache cannot be created or is smaller
    than a shard, and like :class:`ShardedDataset`.
    """
    folders = [location(root) for root in roots]
    # A model that began on the pixels in the base goes on with them after SigLIP's tokens were added.
    ignore = [TOKENS_LAYER] if config.face_tokens == "patches" else []
    resuming = None if left_out is None else {skipped.KEY: left_out}
    opened = partial(ShardedDataset, fields=fields, ignore=ignore, leave_out=True, resuming=resuming)
    if not any(map(is_remote, folders)):
        return tuple(map(opened, folders))
    copies = shared_cache(config.cache, config.cache_mib)
    datasets = tuple(opened(str(root), cache=copies if is_remote(root) else None) for root in folders)
    _check_size([dataset for root, dataset in zip(folders, datasets, strict=True) if is_remote(root)], config.cache_mib)
    return datasets


def _check_size(datasets: Sequence[ShardedDataset], limit_mib: int) -> None:
    """Compare the cache with the shards of remote datasets. All shards of a window are read together."""
    sizes = [sorted((-(-size >> 20) for size in dataset.shard_bytes), reverse=True) for dataset in datasets]
    largest, window = max(max(each, default=0) for each in sizes), sum(sum(each[:WINDOW_SHARDS]) for each in sizes)
    remedy = f"set data.cache_mib={window}, and data.cache to a folder on a disk with that much room"
    if largest > limit_mib:
        raise UserError(f"data.cache_mib is {limit_mib}, but the largest shard has {largest} MiB; {remedy}")
    if window > limit_mib:
        _warn(
            f"data.cache_mib is {limit_mib}, but the shards that are read together may have {window} MiB; they will be "
            f"fetched again and again, which is slow; {remedy}"
        )


@cache
def _warn(message: str) -> None:
    """Each stage opens the datasets anew."""
    logger.warning(message)
