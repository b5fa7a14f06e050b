"""Format the plan of a training run for ``faceloom train --plan``."""

from collections.abc import Iterator

from rich.console import Group
from rich.table import Table
from rich.text import Text

from faceloom.host.messages.plural import pluralize
from faceloom.training.estimates.plan import StagePlan, TrainPlan

_GIB = 2**30


def plan_text(plan: TrainPlan) -> Group:
    """Render a plan as a table with one column per stage, followed by the run's totals and notes on the estimates."""
    return Group(_build_table(plan), *map(Text, _iter_summary_lines(plan)))


def _build_table(plan: TrainPlan) -> Table:
    """Build the table of sizes, operations, times and memory, with one column per stage."""
    table = Table("", title="plan", title_justify="left", header_style="bold")
    for stage in plan.stages:
        table.add_column(stage.name, justify="right")

    def row(name: str, *cells: str) -> None:
        table.add_row(Text(name), *map(Text, cells))

    stages = plan.stages
    config = plan.config
    row("steps", *(f"{stage.steps}" for stage in stages))
    row("precision", *[config.dtype] * len(stages))
    row("strategy", *(stage.strategy.upper() for stage in stages))
    row("parameters", *(_format_count(stage.parameters) for stage in stages))
    row("trained parameters", *(_format_count(stage.trained) for stage in stages))
    row("tokens per sample", *(f"{stage.tokens}" for stage in stages))
    row("blocks that keep attention", *(f"{stage.kept.attention}" for stage in stages))
    row("blocks that keep all activations", *(f"{stage.kept.everything}" for stage in stages))
    row("PFLOP per sample", *(f"{stage.sample_flops / 1e15:.3g}" for stage in stages))
    row("recomputed PFLOP per sample", *(f"{stage.recomputed_flops / 1e15:.3g}" for stage in stages))
    row("PFLOP per step", *(f"{stage.step_flops / 1e15:,.0f}" for stage in stages))

    # Times are unknown if the GPU's peak rate is.
    if plan.days is not None:
        row("MFU", *(f"{stage.mfu or 0:.1%}" for stage in stages))
        row("seconds per step", *(f"{stage.step_s or 0:.3g}" for stage in stages))
        row("hours", *(f"{stage.hours or 0:.3g}" for stage in stages))
    table.add_section()

    # Give each memory item of any stage a row, with the activations last.
    items = dict.fromkeys(item for stage in stages for item in stage.memory)
    for item in sorted(items, key=lambda item: item.startswith("activations")):
        row(f"GiB: {item}", *(_format_gib(stage, item) for stage in stages))
    row("GiB per GPU", *(f"{stage.memory_total / _GIB:.1f}" for stage in stages))

    # For comparison, `memory_otherwise` is the total with the opposite setting of activation checkpointing.
    with_or_without = "without" if config.parallel.activation_checkpointing else "with"
    row(f"GiB {with_or_without} checkpointing", *(f"{stage.memory_otherwise / _GIB:.1f}" for stage in stages))
    return table


def _iter_summary_lines(plan: TrainPlan) -> Iterator[str]:
    """Yield the lines below the table: the batch, the total time, the cost of validation, and what the estimates assume."""
    config = plan.config
    machines = plan.machines
    num_micro_batches = config.batch.size // (config.batch.micro * machines.gpus)
    micro_batches_text = pluralize(num_micro_batches, "micro-batch", "micro-batches")
    yield (
        f"{config.batch.size} samples per step: {pluralize(machines.gpus, 'GPU')} × "
        f"{micro_batches_text} of {config.batch.micro}"
    )
    if plan.days is None:
        yield (
            f"Hours cannot be estimated for {config.dtype} on {machines.kind}, only for bf16 on GPUs whose peak is known, "
            "such as A800 or H100. Pass --gpu to plan for another GPU."
        )
    else:
        mfu_source = "taken from --mfu" if machines.mfu else "a guess; once a run reports speed/mfu, pass it as --mfu"
        yield (
            f"{plan.days:.1f} days on {machines.gpus} × {machines.kind}, whose peak is {(machines.peak or 0) / 1e12:g} "
            f"TFLOP/s. The model FLOPs utilisation (MFU) is {mfu_source}. Startup, validation and checkpoints are "
            "not included."
        )
    if config.parallel.activation_checkpointing == "auto":
        fraction = config.parallel.memory_share
        known_memory_text = (
            f"Stages keep the activations that fit in {fraction:.0%} of {machines.memory / _GIB:.3g} GiB"
        )
        unknown_memory_text = f"The memory of {machines.kind} is unknown, so this plan keeps no activations"
        memory_text = known_memory_text if machines.memory else unknown_memory_text
        yield f"{memory_text}. The real run decides this from the GPU memory that is free when a stage starts."
    training_flops = sum(stage.steps * stage.step_flops for stage in plan.stages)
    fraction = sum(stage.validation_flops for stage in plan.stages) / training_flops
    yield f"With held-out data, validation adds {fraction:.1%} to the FLOPs, not counting the codec and the video scores."
    yield (
        "The memory for weights, gradients and optimizer state is exact. The memory for activations is the peak that "
        "autograd keeps for one micro-batch, computed on PyTorch's meta device with fused attention. CUDA's own memory, "
        "fragmentation and validation are not included."
    )


def _format_gib(stage: StagePlan, item: str) -> str:
    """Format one memory item of a stage in GiB, or return an empty string if the stage lacks it."""
    return f"{stage.memory[item] / _GIB:.2f}" if item in stage.memory else ""


def _format_count(number: int) -> str:
    """Format a number of parameters in billions or millions."""
    for size, unit in ((1e9, "B"), (1e6, "M")):
        if number >= size:
            return f"{number / size:.3f} {unit}"
    return f"{number / 1e6:.3f} M"
