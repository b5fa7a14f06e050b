"""Implement ``faceloom what-if`` for builds with a stored analysis: predict the result of a rebuild with other settings.

Windows are selected again from the analysis. Simpler questions are left to the caller, which answers them from the ledger.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from faceloom.audit.prediction.block import ReselectionBlock, reselect_block
from faceloom.audit.prediction.query import ReselectionQuery, can_reselect, has_outdated_analysis
from faceloom.audit.prediction.report import SelectionReport, report_selection
from faceloom.builder.changes import (
    format_rebuild_command,
    override_recipe,
    recover_recipe,
    replace_config,
    resolve_recipe_config,
)
from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import SCHEMA
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.shards.contents.lookup import LedgerRowFinder
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.analysis import list_analysed_blocks
from faceloom.shards.side_tables.receipts import read_takedown_keys


@dataclass(frozen=True)
class RebuildPrediction:
    """The prediction for a rebuild with other settings.

    Attributes:
        command: The command that makes this build, or None if it is unknown, as for a dataset outside a build folder.
    """

    report: SelectionReport
    command: str | None

    def format_lines(self) -> list[str]:
        """Return the report as lines of text, followed by the command if there is one."""
        return [
            *self.report.format_lines(),
            *([f"to build with these settings, run: {self.command}"] if self.command else []),
        ]


def predict_rebuild(
    dataset: Path, asked: BuildRecipe, hours: float, limit: int, samples: Path | None
) -> RebuildPrediction | None:
    """Predict the samples of a rebuild by selecting windows again from the stored analysis.

    Args:
        asked: The options and settings to apply on top of the dataset's own.
        hours: About how much footage to examine.
        limit: How many of the samples that come or go are listed.
        samples: A CSV file to which all predicted samples are written, or None.

    Returns:
        None if the caller should answer from the ledger instead, because nothing is asked that needs the analysis, or
        because the analysis is missing, outdated or does not apply.

    Raises:
        UserError: If the export options or ``samples`` need an analysis that is missing, outdated or does not apply,
            or if the CSV file cannot be written.
    """
    record = DatasetRecord.load(dataset)
    old_config = recorded_config(record.config)
    changes_export = bool(asked.target or asked.export_arguments)
    if not can_reselect(dataset):
        if changes_export or samples is not None:
            if has_outdated_analysis(dataset):
                raise UserError(
                    f"the stored analysis of {dataset} is from an earlier version, and --for, --frames, --size, "
                    "--framing and --samples require a current one; build into a new folder with --reuse to update it"
                )
            raise UserError(
                f"{dataset} has no stored analysis, which --for, --frames, --size, --framing and --samples require; a "
                "new `faceloom build` stores one"
            )
        return None
    if not (changes_export or asked.config or asked.overrides or samples):
        return None

    config, command = _plan_rebuild(dataset, old_config, asked)

    # The analysis is stored per segment, so it applies only if long videos are split into the same segments. A
    # ``piece_frames`` of 0 sets no exact length.
    has_same_segments = config.video.piece_s == old_config.video.piece_s and config.video.piece_frames in (
        0,
        old_config.video.piece_frames,
    )
    if not has_same_segments:
        if changes_export or samples is not None:
            raise UserError(
                "the stored analysis cannot predict the result if videos are split into other segments (video.piece_s)"
            )
        return None
    return RebuildPrediction(report_selection(dataset, config, hours * 3600, limit, samples), command)


def advise_check(dataset: Path, block_number: int, clip_id: str, overrides: Sequence[str]) -> str:
    """Return the line of ``faceloom explain`` that says how to find out whether looser settings keep more of a video.

    It suggests ``what-if``, unless that would find no new sample only because the stored analysis is incomplete.

    Args:
        block_number: The number of the block that holds the video.
        clip_id: The id of its manifest entry.
        overrides: The looser settings, as ``KEY=VALUE``.
    """
    record = DatasetRecord.load(dataset)
    old_config = recorded_config(record.config)
    arguments = [word for override in overrides for word in ("--set", override)]
    with suppress(UserError):  # `what-if` reports such a problem itself, and `explain` must not fail over its advice.
        if can_reselect(dataset):
            config, command = _plan_rebuild(dataset, old_config, BuildRecipe(overrides=overrides))
            rows = LedgerRowFinder(dataset, record, SCHEMA).find_rows([clip_id], "clip_id")
            block = ReselectionBlock(block_number, rows, block_number in list_analysed_blocks(dataset))
            ((totals, _),) = reselect_block(dataset, block, [ReselectionQuery(config)], read_takedown_keys(dataset))
            # ``open_s`` is the footage whose outcome the analysis cannot predict, and ``fates["new"]`` is the number of
            # samples that the settings would add.
            if round(totals.open_s, 1) and not totals.fates["new"]:
                return (
                    "Another filter may still reject it, and the stored analysis of this footage is too incomplete to "
                    "predict that. To find out, "
                    + (f"rebuild: {command}" if command else f"process the video again with {' '.join(arguments)}")
                )
    return f"Another filter may still reject it. To find out, run: {format_command('what-if', dataset, *arguments)}"


def _plan_rebuild(dataset: Path, old_config: CurationConfig, asked: BuildRecipe) -> tuple[CurationConfig, str | None]:
    """Return the settings of a rebuild with ``asked`` on top of ``old_config``, and its command if that is known."""
    # A dataset in a build folder has a manifest beside it, and also an export if it was built for a trainer
    # (``export.seconds`` is then not 0). Its recipe can then be recovered. For any other dataset, plain overrides are
    # applied directly to its recorded settings.
    outputs = BuildOutputs.from_dataset(dataset)
    recipe = None
    is_build = outputs.manifest is not None and (outputs.export is not None or not old_config.export.seconds)
    if asked.target or asked.export_arguments or asked.config or is_build:
        recipe = recover_recipe(dataset, old_config)
        if asked.config:
            recipe = replace_config(recipe, asked.config)
        recipe = override_recipe(recipe, asked.target, asked.overrides, **asked.export_arguments)
    config = (
        reconfigured(old_config, None, asked.overrides) if recipe is None else resolve_recipe_config(recipe, old_config)
    )

    if recipe and outputs.manifest:
        return config, format_rebuild_command(outputs.manifest, outputs.manifest.parent, recipe)
    return config, None
