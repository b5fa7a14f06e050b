"""Warn before a large model is trained without a GPU."""

from faceloom.errors import UserError
from faceloom.host.messages.cpu_time import LARGE_MODEL_PARAMETERS, warn_about_cpu_time
from faceloom.shards.schema import LATENT_HEIGHT, LATENT_WIDTH
from faceloom.training.config import TrainConfig
from faceloom.training.networks.model import build_model


def warn_if_large_for_cpu(config: TrainConfig, cores: float | None = None) -> None:
    """Log a warning with the estimated training time on CPUs if the model is large. This reads no weights.

    Args:
        cores: The number of CPU cores. The default is all that are available on this machine.
    """
    grid = LATENT_HEIGHT // config.data.shrink, LATENT_WIDTH // config.data.shrink
    try:
        model = build_model(config.model, config.codec, grid, guider=False, device="meta")
    except UserError:  # The run itself reports this later, on all ranks.
        return
    if sum(parameter.numel() for parameter in model.parameters()) >= LARGE_MODEL_PARAMETERS:
        from faceloom.training.estimates.plan import plan

        # The plan is for one rank, which cannot be divided into several replicas. With `memory=0`, automatic activation
        # checkpointing recomputes everything, as it does on CPUs.
        single_rank_config = config.model_copy(update={"parallel": config.parallel.model_copy(update={"replicas": 1})})
        stages = plan(single_rank_config, memory=0).stages
        warn_about_cpu_time("this training", sum(stage.steps * stage.step_flops for stage in stages), cores)
