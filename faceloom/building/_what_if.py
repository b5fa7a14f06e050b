"""``what-if`` for a build with a stored analysis: what a second cut would deliver, and its command."""

from dataclasses import dataclass, replace
from pathlib import Path

from faceloom.building._changes import changed, recipe_of, second_cut, settings_of
from faceloom.building._recipe import Recipe
from faceloom.building._takedown import Beside
from faceloom.curation._reselect.dataset import can_reselect
from faceloom.curation._reselect.report import SelectionReport, report_selection
from faceloom.curation.config import reconfigured, recorded_config
from faceloom.curation.rules.effects import changes
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class SecondCut:
    """What a second cut would deliver, and the ``command`` that makes it; None if the dataset is not a finished build's."""

    report: SelectionReport
    command: str | None

    def lines(self) -> list[str]:
        """The same as text."""
        return [*self.report.lines(), *([f"to build it: {self.command}"] if self.command else [])]


def foresee(dataset: Path, asked: Recipe, hours: float, limit: int, samples: Path | None) -> SecondCut | None:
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
    beside, recipe = Beside.of(dataset), None
    if reshaped or asked.config or not was.export.seconds or beside.export is not None:
        recipe = recipe_of(dataset, was)
        if asked.config:
            recipe = replace(recipe, config=asked.config, overrides=[])
        recipe = changed(recipe, asked.target, asked.frames, asked.size, asked.framing, asked.overrides)
    config = (
        settings_of(recipe, was) if recipe and (reshaped or asked.config) else reconfigured(was, None, asked.overrides)
    )
    differs = any(change.effect.kind != "nothing" for change in changes(was, config)) if not reshaped else True
    if not (config.window.tile or config.character.each) or not (differs or samples):
        return None
    report = report_selection(dataset, config, hours * 3600, limit, samples)
    return SecondCut(
        report, second_cut(beside.manifest, dataset.parent, recipe) if recipe and beside.manifest else None
    )
