"""What ``faceloom encode`` prints: its plan, and the outcomes of the samples."""

from collections.abc import Iterator, Mapping

import pyarrow as pa
from rich.table import Table
from rich.text import Text

from faceloom.host._plural import pluralize
from faceloom.managing._next_steps import suggest_training
from faceloom.shards._deriving.layer_ledger import summary_lines
from faceloom.training.config import EncodeConfig
from faceloom.training.encoding.plan import EncodePlan


def plan_table(plan: EncodePlan, resources: Mapping[str, float], workers: int) -> Table:
    """The plan, as ``--plan`` prints it. ``resources`` are those of the cluster, ``workers`` is the number of encoders."""
    table = Table(title="plan", show_header=False, title_justify="left")
    config = plan.config
    left = plan.samples - plan.samples_done
    gb = left * plan.sample_nbytes / 1e9
    size = f"{gb:.3g} GB" if gb < 999 else f"{gb / 1000:,.1f} TB"
    codec = config.codec.codec
    for name, value in {
        "dataset": f"{plan.dataset} ({pluralize(plan.samples, 'sample')} in {pluralize(len(plan.parts), 'part')})",
        "layer": plan.record.layer,
        "done": f"{pluralize(len(plan.done), 'part')}, {pluralize(plan.samples_done, 'sample')}",
        "to do": f"{pluralize(len(plan.parts) - len(plan.done), 'part')}, {pluralize(left, 'sample')}, {size}",
        "codec": f"{config.codec.vae_model}, {config.codec.dtype}" if codec == "vae" else codec,
        "layout": config.layout,
        "landmarks": f"{plan.backend}, {config.landmarks.mode}, {config.landmarks.style}",
        "cluster": f"{resources.get('CPU', 0):g} CPU, {resources.get('GPU', 0):g} GPU",
        "workers": str(workers),
        "fingerprint": plan.record.fingerprint,
    }.items():
        table.add_row(name, Text(value))
    return table


def stand_in_note(config: EncodeConfig) -> str | None:
    """A note if the layer gets shrunk pixels in place of the VAE's latents; else None."""
    if config.codec.codec != "pixels":
        return None
    return (
        "the latents are shrunk pixels (codec.codec=pixels), on which SkyReels-A1 cannot be trained; for the VAE's, "
        "encode with --set codec.codec=vae --layer latents-vae"
    )


def next_command(plan: EncodePlan, source: str | None = None, address: str | None = None) -> str:
    """The command that trains on this layer: with the configuration ``source`` if that fits, else by the codec."""
    return suggest_training(plan.dataset, plan.record.layer, plan.config.deciding, source, address)


def outcome_lines(plan: EncodePlan, outcomes: pa.Table) -> Iterator[str]:
    """How many samples were encoded, and the first of those that failed."""
    return summary_lines(plan.dataset, plan.record.layer, outcomes)


def _describe_kept_settings(plan: EncodePlan, asked: EncodeConfig) -> Iterator[str]:
    """A note for each setting that the layer keeps from its start, against what was ``asked``."""
    for key, kept, other in (
        ("layout", plan.config.layout, asked.layout),
        ("landmarks.mode", plan.config.landmarks.mode, asked.landmarks.mode),
    ):
        if kept != other:
            yield (
                f"layer {plan.record.layer} was begun with {key}={kept}, which still applies to it; for {other}, encode a "
                "layer with another name: --layer latents-NAME"
            )
