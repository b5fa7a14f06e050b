"""When a build runs ``faceloom measure --measure transcript`` for the user, and with which settings.

It does so if it began without transcripts, once it is exported for a model whose prompts quote speech, or as shards.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from rich.console import Console

from faceloom.building._request import BuildRequest
from faceloom.config import load
from faceloom.curation._audio.said import TRANSCRIPT_MEASURE, WORDS_COLUMN
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.targets import target_of
from faceloom.host._commands import quote_path
from faceloom.managing.adding._columns.plan import make_measuring_config, plan_measures
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.measures import MeasureRecord, catalogue_measures, find_measure
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class LateTranscripts:
    """The measure ``transcript`` for the samples of ``dataset``, with the user's ``--set`` for it.

    Unless the export has ``needed`` it, it only follows new footage: readers refuse a measure that lacks some samples.
    """

    dataset: Path
    overrides: Sequence[str]
    needed: bool

    @classmethod
    def split_off(cls, request: BuildRequest) -> tuple[BuildRequest, "LateTranscripts | None"]:
        """The request for curation, which would refuse settings of a measure that it began without, and what is left."""
        begun = request.read_stored_settings()
        if begun is None or TRANSCRIPT_MEASURE in begun.get("measures", {}):
            return request, None
        target = None if request.target is None else target_of(request.target, None)
        is_off = any(
            each.replace(" ", "").lower() == f"measures.{TRANSCRIPT_MEASURE}=false" for each in request.overrides
        )
        needed = target is not None and target._has_transcripts and not (target._packed and is_off)
        if not needed and _stored(request.dataset) is None:
            return request, None
        own = [each for each in request.overrides if each.strip().startswith(f"measures.{TRANSCRIPT_MEASURE}.")]
        others = [each for each in request.overrides if each not in own]
        measures = [each for each in request.measures if each != TRANSCRIPT_MEASURE]
        return replace(request, overrides=others, measures=measures), cls(request.dataset, own, needed)

    def check(self, config: CurationConfig) -> None:
        """Raise :class:`UserError` if the user's settings are not valid."""
        if self.overrides:
            self._settings(config)

    def transcribe_missing(self, config: CurationConfig, console: Console, address: str | None) -> None:
        """Transcribe the samples that have not been yet, on the workers of ``config``.

        Raises :class:`UserError`; if the words are not needed, it only says what went wrong.
        """
        before = _stored(self.dataset)
        whole = before is not None and not before.explain_unusable(DatasetRecord.load(self.dataset))
        if whole and not self.overrides:
            return
        try:
            plans = plan_measures(self.dataset, self._settings(config))
            if not whole:
                console.print("transcribing the samples, so that prompts get their words", highlight=False)
                from faceloom.managing.adding._columns.api import run_measure_plans  # imports DuckDB

                run_measure_plans(plans, console, address)
                with lease_for_writing(self.dataset, "build", "build"):
                    catalogue_measures(self.dataset, map_tasks)
        except UserError as error:  # `build` has no option --replace
            again = f"run: faceloom measure {quote_path(self.dataset)} --measure {TRANSCRIPT_MEASURE} --replace"
            told = str(error).replace("add --replace", again)
            if self.needed:
                raise UserError(told) from None
            console.print(f"note: the transcripts are not up to date: {told}", highlight=False, soft_wrap=True)

    def _settings(self, config: CurationConfig) -> CurationConfig:
        """Samples that are added get the model and language of the earlier ones."""
        before = _stored(self.dataset)
        stored = (
            {"keep_signs": True} if before is None or before.declaration is None else before.declaration["settings"]
        )
        given = load(CurationConfig, None, self.overrides, defaults=[{"measures": {TRANSCRIPT_MEASURE: stored}}])
        return make_measuring_config(config.model_copy(update={"measures": given.measures}))


def _stored(dataset: Path) -> MeasureRecord | None:
    """None also for a table or a user's measure of that name."""
    record = find_measure(dataset, TRANSCRIPT_MEASURE)
    ours = record is not None and record.declaration and WORDS_COLUMN in (column.name for column in record.columns)
    return record if ours else None
