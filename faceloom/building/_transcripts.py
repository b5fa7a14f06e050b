"""Transcribes a build that began without a trainer, once it is exported for a model whose prompts quote speech."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from rich.console import Console

from faceloom.building._request import Request
from faceloom.config import load
from faceloom.curation.config import CurationConfig, own_measures, with_measures
from faceloom.curation.exports.targets import target_of
from faceloom.errors import UserError
from faceloom.shards._measures import find_measure

_MEASURE = "transcript"


@dataclass(frozen=True)
class LateTranscripts:
    """The measure ``transcript`` for the samples of ``dataset``, with the user's ``--set`` for it."""

    dataset: Path
    overrides: Sequence[str]

    @classmethod
    def split_off(cls, request: Request) -> tuple[Request, "LateTranscripts | None"]:
        """The request for curation, which would refuse settings of a measure that it began without, and what is left."""
        if request.target is None or target_of(request.target, None).speech is None:
            return request, None
        begun = request.begun_with()
        if begun is None or _MEASURE in begun.get("measures", {}):
            return request, None
        own = [each for each in request.overrides if each.strip().startswith(f"measures.{_MEASURE}.")]
        others = [each for each in request.overrides if each not in own]
        measures = [each for each in request.measures if each != _MEASURE]
        return replace(request, overrides=others, measures=measures), cls(request.dataset, own)

    def check(self, config: CurationConfig) -> None:
        """Raise :class:`UserError` if the settings are not valid."""
        self._settings(config)

    def add(self, config: CurationConfig, console: Console, address: str | None) -> None:
        """Transcribe the samples that have not been yet, on the workers of ``config``. Raises :class:`UserError`."""
        from faceloom.curation.adding._columns.api import carry_out
        from faceloom.curation.adding._columns.plan import plan_measure

        config = self._settings(config)
        (own,) = own_measures(config)
        try:
            plan = plan_measure(self.dataset, config, own, replace=False)
        except UserError as error:  # `build` has no such option
            again = f"run: faceloom measure {self.dataset} --measure {_MEASURE} --replace"
            raise UserError(str(error).replace("add --replace", again)) from None
        before = find_measure(self.dataset, _MEASURE)
        if plan.left or before is None or not before.complete:
            console.print("transcribing the samples, so that the prompts get their words", highlight=False)
            carry_out([plan], console, address)

    def _settings(self, config: CurationConfig) -> CurationConfig:
        """Samples that are added get the model and language of the earlier ones."""
        before = find_measure(self.dataset, _MEASURE)
        stored = {} if before is None or before.declaration is None else before.declaration["settings"]
        given = load(CurationConfig, None, self.overrides, defaults=[{"measures": {_MEASURE: stored}}])
        return with_measures(CurationConfig(measures=given.measures, run=config.run, storage=config.storage), [])
