"""Open datasets for training. Local ones are read directly, and remote ones through a cache that a node's ranks share."""

from collections.abc import Sequence
from functools import partial

from faceloom.shards.cache import shared_cache
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.reading import skipped
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.training.config import DataConfig


def open_datasets(
    roots: Sequence[AnyPath], fields: Sequence[str], config: DataConfig, left_out: skipped.SkippedSamples | None = None
) -> tuple[ShardedDataset, ...]:
    """Open the datasets at the given folders or URLs, without the samples that are excluded from training.

    Args:
        fields: The fields to read of each sample.
        left_out: The samples to skip, as a run stored them when it began. With None, the datasets' current lists apply.

    Raises:
        UserError: If the cache cannot be created, or if :class:`ShardedDataset` cannot open a dataset.
    """
    folders = [location(root) for root in roots]
    # A model that began with a dataset's original tokens (raw pixel patches) keeps them, even after a layer of SigLIP
    # tokens was added.
    ignored_layers = [TOKENS_LAYER] if config.face_tokens != "siglip" else []

    # `ShardedDataset` accepts fixed lists of samples to skip only inside `resuming`, the state of a resumed loader.
    # Without such lists, it skips the samples that a reviewer dropped. `leave_out` then adds duplicates of which a
    # better copy exists, and people who were not selected.
    resume_state = None if left_out is None else {skipped.LEFT_OUT_KEY: left_out}
    open_dataset = partial(ShardedDataset, fields=fields, ignore=ignored_layers, leave_out=True, resuming=resume_state)
    if not any(map(is_remote, folders)):
        return tuple(map(open_dataset, folders))
    cache = shared_cache(config.cache, config.cache_mib)
    return tuple(open_dataset(str(root), cache=cache if is_remote(root) else None) for root in folders)
