"""``what-if`` for a build with a stored analysis: what a second cut would deliver, and its command."""

from dataclasses import dataclass
from pathlib import Path

from faceloom._takedown.beside import BuildOutputs
from faceloom.audit._reselect.dataset import can_reselect
from faceloom.audit._reselect.report import SelectionReport, report_selection
from faceloom.building._changes import (
    format_rebuild_command,
    override_recipe,
    recover_recipe,
    replace_config,
    resolve_recipe_config,
)
from faceloom.building._recipe import BuildRecipe
from faceloom.curation.config import reconfigured, recorded_config
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class SecondCut:
    """What a second cut would deliver, and the ``command`` that makes it; None if the dataset is not a finished build's."""

    report: SelectionReport
    command: str | None

    def format_lines(self) -> list[str]:
        """The same as text."""
        return [*self.report.format_lines(), *([f"to build it: {self.command}"] if self.command else [])]


def predict_rebuild(
    dataset: Path, asked: BuildRecipe, hours: float, limit: int, samples: Path | None
) -> SecondCut | None:
    """Select again from about ``hours`` of footage, with the settings of ``dataset`` and what is ``asked`` on top.

    None if the ledger tells all there is to tell. See :func:`report_selection` for the other arguments and the errors.
    """
    record = DatasetRecord.load(dataset)
    was = recorded_config(record.config)
    reshaped = any((asked.target, asked.frames, asked.size, asked.framing))
    if not can_reselect(dataset, was):
        if reshaped or samples is not None:
            raise UserError(
                f"{dataset} has no stored analysis, which --for, --frames, --size, --framing and --samples need; a new "
                "`faceloom build` stores one"
            )
        return None
    if not (reshaped or asked.config or asked.overrides or samples):
        return None
    beside = BuildOutputs.from_dataset(dataset)
    recipe = None
    is_build = beside.manifest is not None and (beside.export is not None or not was.export.seconds)
    if reshaped or asked.config or is_build:
        recipe = recover_recipe(dataset, was)
        if asked.config:
            recipe = replace_config(recipe, asked.config)
        recipe = override_recipe(recipe, asked.target, asked.frames, asked.size, asked.framing, asked.overrides)
    config = reconfigured(was, None, asked.overrides) if recipe is None else resolve_recipe_config(recipe, was)
    same_pieces = config.video.piece_s == was.video.piece_s and config.video.piece_frames in (0, was.video.piece_frames)
    if not (same_pieces and config._fills_shots):
        if reshaped or samples is not None:
            raise UserError("the stored analysis says nothing about other pieces, or about a clip's best windows")
        return None
    report = report_selection(dataset, config, hours * 3600, limit, samples)
    return SecondCut(
        report,
        format_rebuild_command(beside.manifest, beside.manifest.parent, recipe) if recipe and beside.manifest else None,
    )
