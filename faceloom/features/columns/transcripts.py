"""Transcribe the stored samples for a build whose curation makes no transcripts."""

from pathlib import Path

from rich.console import Console

from faceloom.curation.config import CurationConfig
from faceloom.features.columns.api import run_measure_plans
from faceloom.features.columns.plan import plan_measures
from faceloom.features.plugins import make_measuring_config
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.derivation.command import SampleCommand
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.measures import catalogue_measures


def update_transcripts(
    dataset: Path, config: CurationConfig, console: Console, address: str | None, *, is_up_to_date: bool
) -> None:
    """Transcribe the samples that have no transcript yet.

    Args:
        config: The settings of the workers, with ``transcript`` as the only measure.
        is_up_to_date: Whether all samples have a transcript. The settings are then only compared with the stored ones.

    Raises:
        UserError: If the settings conflict with those of the stored transcripts, or if transcribing fails.
    """
    plans = plan_measures(dataset, make_measuring_config(config))
    if is_up_to_date:
        return
    console.print("transcribing the samples, so that the prompts can include their speech", highlight=False)
    run_measure_plans(plans, SampleCommand(console, address))
    with lease_for_writing(dataset, "build", "build"):
        catalogue_measures(dataset, map_tasks)
