"""Opens datasets for training: those in folders as they are, those behind URLs through a cache that a node's ranks share."""

from collections.abc import Sequence
from functools import partial

from faceloom.shards._reading import skipped
from faceloom.shards.cache import shared_cache
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.training.config import DataConfig


def open_datasets(
    roots: Sequence[AnyPath], fields: Sequence[str], config: DataConfig, left_out: skipped.SkippedSamples | None = None
) -> tuple[ShardedDataset, ...]:
    """The datasets at ``roots``, each of which is a folder or a URL, without the samples that they leave out.

    A run gives what was ``left_out`` when it began. Raises :class:`UserError` if the cache cannot be created, and like
    :class:`ShardedDataset`.
    """
    folders = [location(root) for root in roots]
    # A model that began on the pixels in the base goes on with them after SigLIP's tokens were added.
    ignore = [TOKENS_LAYER] if config.face_tokens != "siglip" else []
    resuming = None if left_out is None else {skipped.LEFT_OUT_KEY: left_out}
    opened = partial(ShardedDataset, fields=fields, ignore=ignore, leave_out=True, resuming=resuming)
    if not any(map(is_remote, folders)):
        return tuple(map(opened, folders))
    copies = shared_cache(config.cache, config.cache_mib)
    return tuple(opened(str(root), cache=copies if is_remote(root) else None) for root in folders)
