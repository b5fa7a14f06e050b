"""Format what ``faceloom encode`` prints: its plan, its notes, and the command to run next."""

from collections.abc import Iterator, Mapping

from rich.table import Table

from faceloom.shards.derivation.display import make_plan_table
from faceloom.splits.next_steps import suggest_training
from faceloom.training.config import EncodeConfig
from faceloom.training.encoding.plan import EncodePlan


def plan_table(plan: EncodePlan, resources: Mapping[str, float], workers: int) -> Table:
    """Build the table that ``--plan`` prints.

    Its fingerprint is a hash of everything that determines the latents.

    Args:
        resources: The Ray resources of the cluster.
        workers: The number of encoding workers.
    """
    config = plan.config
    size_gb = plan.samples_left * plan.sample_nbytes / 1e9
    size_text = f"{size_gb:.3g} GB" if size_gb < 999 else f"{size_gb / 1000:,.1f} TB"
    codec = config.codec.codec
    settings = {
        "codec": f"{config.codec.vae_model}, {config.codec.dtype}" if codec == "vae" else codec,
        "layout": config.layout,
        "landmarks": f"{plan.backend}, {config.landmarks.mode}, {config.landmarks.style}",
    }
    return make_plan_table(plan, resources, settings, str(workers), size_text)


def stand_in_note(config: EncodeConfig) -> str | None:
    """Return a note that SkyReels-A1 cannot be trained on the latents if the codec is ``pixels``, and otherwise None."""
    if config.codec.codec != "pixels":
        return None
    return (
        "these latents are downscaled pixels (codec.codec=pixels), on which SkyReels-A1 cannot be trained; for VAE "
        "latents, encode with --set codec.codec=vae --layer latents-vae"
    )


def next_command(plan: EncodePlan, source: str | None = None, address: str | None = None) -> str:
    """Suggest the command that trains on the encoded layer.

    Args:
        source: The ``--config`` of the encoding run. It is reused if it describes a training run that fits the layer.
            Otherwise a packaged configuration is chosen.
        address: The address of the Ray cluster, if any.
    """
    # ``deciding`` holds the settings that determine the latents, without those that only affect the speed.
    return suggest_training(plan.dataset, plan.record.layer, plan.config.deciding, source, address)


def describe_kept_settings(plan: EncodePlan, requested_config: EncodeConfig) -> Iterator[str]:
    """Yield a note if the layout or the landmark mode differs from the requested one, because the layer was begun with
    another.

    Args:
        plan: Its ``config`` has the settings that really apply, including those that the layer keeps from its first run.
    """
    for key, layer_value, requested_value in (
        ("layout", plan.config.layout, requested_config.layout),
        ("landmarks.mode", plan.config.landmarks.mode, requested_config.landmarks.mode),
    ):
        if layer_value != requested_value:
            yield (
                f"layer {plan.record.layer} was started with {key}={layer_value}, and keeps that setting; "
                f"to use {requested_value}, encode a layer with another name: --layer latents-NAME"
            )
