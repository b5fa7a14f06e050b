"""Configure batches for training, and take some."""

from itertools import islice
from typing import Any

from faceloom.training.batches.datasets import TrainingData
from faceloom.training.batches.prepared import PreparedBatch, Recipe
from faceloom.training.config import CodecConfig, DataConfig, ReferenceConfig, WeightConfig


def recipe(data: dict[str, Any] | None = None, **changes: Any) -> Recipe:
    sections = {
        "data": DataConfig(**{"face_tokens": "patches", "prefetch_mib": 16} | (data or {})),
        "codec": CodecConfig(),
        "reference": ReferenceConfig(),
        "weight": WeightConfig(),
    }
    return Recipe(**sections | changes)


def take(
    count: int, data: TrainingData, micro: int = 2, rank: int = 0, world: int = 1, consumed: int = 0
) -> list[PreparedBatch]:
    with data.batches(micro, rank, world, consumed) as batches:
        return list(islice(batches, count))
