"""Complete the record of a training run that an earlier release began, so that it can be resumed and exported."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from faceloom.config import leaves
from faceloom.errors import UserError
from faceloom.shards.reading.skipped import LEFT_OUT_KEY
from faceloom.storage.location import location
from faceloom.storage.whole_files import file_names
from faceloom.training.batches.datasets import TrainingData
from faceloom.training.batches.prepared import Recipe
from faceloom.training.batches.towers import TowerIdentity, read_dataset_tower
from faceloom.training.config import TrainConfig, WeightConfig
from faceloom.training.job import Job
from faceloom.training.run_folder import RECORD, read_record


def resolve_loss_weight(job: Job) -> WeightConfig:
    """Return the job's loss weighting.

    This is the configured weighting, with one exception. If a resumed run began with the variant ``norm``, and ``face``
    now comes only from a packaged configuration, the run keeps ``norm``. The changed default would otherwise count as a
    changed setting, and the run could not resume. The variants differ in how optical flow weights the loss: ``norm``
    uses the whole frame, and ``face`` only the face, by default with larger weights.
    """
    # `model_fields_set` has only the settings that the user has set, and not those from a packaged configuration.
    weight = job.config.weight
    is_packaged_default = weight.variant == "face" and "variant" not in weight.model_fields_set
    is_resumed = is_packaged_default and job.resume and RECORD in file_names(job.out)
    if is_resumed and leaves(read_record(job.out)["deciding"]).get("weight.variant") == "norm":
        return weight.model_copy(update={"variant": "norm"})
    return weight


def infer_run_towers(record: Mapping[str, Any]) -> tuple[TowerIdentity, ...]:
    """Return the SigLIP models that made a run's face tokens, which earlier releases did not record.

    They are read from the run's datasets, which may download the weights of its VAE. The result is empty unless the
    datasets still have the samples that the run trained on.
    """
    with suppress(UserError, ValueError):
        config = TrainConfig.model_validate(record.get("config"))
        roots = [location(root) for root in record.get("data", ())]
        if roots and config.data.face_tokens == "siglip":
            # Rebuild the run's data plan, whose digest is a hash of the datasets and their order. The digest also
            # depends on how shards are shuffled together, so `adopt_window_mode` switches to the run's way if that
            # makes it match.
            recipe = Recipe(config.data, config.codec, config.reference, config.weight, seed=config.seed)
            plan = TrainingData(roots, recipe, record.get(LEFT_OUT_KEY, {}).get("data", {})).plan
            plan.adopt_window_mode(digest := record["deciding"].get("samples"))
            if plan.digest == digest:
                return tuple(dict.fromkeys(filter(None, map(read_dataset_tower, roots))))
    return ()
