"""Warn when ``faceloom encode`` would encode many samples that training never reads."""

from faceloom.config import load
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.training.config import TrainConfig
from faceloom.training.encoding.plan import EncodePlan

_MIN_SAVED_FRACTION = 0.1
"""The smallest saving, as a fraction of the samples left to encode, that is worth a copy of the dataset."""


def describe_surplus(plan: EncodePlan, source: str | None) -> str | None:
    """Return advice on encoding only a selection if training would read notably fewer samples than are left to encode,
    or else None.

    Args:
        source: The ``--config`` of the command, which may also describe the training run.
    """
    try:
        train_config = load(TrainConfig, source)
    except UserError:  # The configuration describes no training run.
        return None
    num_samples_read = train_config.batch.size * sum(stage.steps for stage in train_config.stages)
    if num_samples_read > (1 - _MIN_SAVED_FRACTION) * plan.samples_left:
        return None
    return (
        f"training with --config {source} reads only {num_samples_read:,} of these {plan.samples:,} samples; "
        f"to avoid encoding the rest, select a subset first: faceloom shards repack {quote_path(plan.dataset)} "
        f"--out training --shuffle 0 --take {num_samples_read}samples"
    )
