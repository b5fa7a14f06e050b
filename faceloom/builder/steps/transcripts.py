"""Add transcripts after curation, to a build that was begun without them.

Transcripts come from the measure named ``transcript``. A begun build cannot add a measure to its curation. So it runs
the equivalent of ``faceloom measure --measure transcript`` for the user, once it is exported for a model whose prompts
quote speech, or as shards.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from rich.console import Console

from faceloom import add_ons
from faceloom.builder.request import BuildRequest
from faceloom.config import load
from faceloom.curation.audio.transcript import TRANSCRIPT_MEASURE, WORDS_COLUMN
from faceloom.curation.config import CurationConfig, with_measures
from faceloom.curation.stored_settings import read_measure_settings
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.measures import MeasureRecord, find_measure


@dataclass(frozen=True)
class LateTranscripts:
    """The step that transcribes the samples of a dataset whose curation makes no transcripts.

    Attributes:
        overrides: The user's ``--set`` arguments for the measure ``transcript``.
        needed: Whether the export needs transcripts. If not, existing ones are merely extended to new footage, because
            readers refuse a measure that lacks some samples.
    """

    dataset: Path
    overrides: Sequence[str]
    needed: bool

    @classmethod
    def split_off(cls, request: BuildRequest) -> tuple[BuildRequest, "LateTranscripts | None"]:
        """Separate the transcript options from a request, because curation would refuse a measure that it began without.

        Returns:
            The request without these options, and the step that applies them. If no such step is needed, the unchanged
            request and None.
        """
        stored_settings = request.read_stored_settings()

        # A new build, or one that was begun with transcripts, makes them during curation.
        if stored_settings is None or TRANSCRIPT_MEASURE in stored_settings.get("measures", {}):
            return request, None
        target = trainer.target if (trainer := request.recipe.trainer) else None
        is_off = any(
            override.replace(" ", "").lower() == f"measures.{TRANSCRIPT_MEASURE}=false"
            for override in request.overrides
        )

        # A target has transcripts if the spoken words appear in its prompts or in its packed samples (tar shards). Only
        # for a packed target can the user turn them off.
        is_needed = target is not None and target.has_transcripts and not (target.packed and is_off)
        if not is_needed and _find_transcript_record(request.dataset) is None:
            return request, None
        transcript_overrides = [
            override for override in request.overrides if override.strip().startswith(f"measures.{TRANSCRIPT_MEASURE}.")
        ]
        other_overrides = [override for override in request.overrides if override not in transcript_overrides]
        measures = [measure for measure in request.measures if measure != TRANSCRIPT_MEASURE]
        return replace(request, overrides=other_overrides, measures=measures), cls(
            request.dataset, transcript_overrides, is_needed
        )

    def check(self, config: CurationConfig) -> None:
        """Raise :class:`UserError` if the user's transcript settings are not valid."""
        if self.overrides:
            with_measures(CurationConfig(measures=self._make_config(config).measures))

    def transcribe_missing(self, config: CurationConfig, console: Console, address: str | None) -> None:
        """Transcribe the samples that have no transcript yet, with the worker settings of ``config``.

        Raises:
            UserError: If that fails and the export needs the transcripts. If it does not, a note is printed instead.
        """
        record = _find_transcript_record(self.dataset)

        # Stored transcripts are unusable if, for example, they lack the samples that were added since.
        is_up_to_date = record is not None and not record.explain_unusable(DatasetRecord.load(self.dataset))
        if is_up_to_date and not self.overrides:
            return
        try:
            add_ons.update_transcripts(
                self.dataset, self._make_config(config), console, address, is_up_to_date=is_up_to_date
            )
        except UserError as error:  # `build` has no option --replace, so name the command that has.
            remedy = f"run: faceloom measure {quote_path(self.dataset)} --measure {TRANSCRIPT_MEASURE} --replace"
            message = str(error).replace("add --replace", remedy)
            if self.needed:
                raise UserError(message) from None
            console.print(f"note: the transcripts are out of date: {message}", highlight=False, soft_wrap=True)

    def _make_config(self, config: CurationConfig) -> CurationConfig:
        """Return ``config`` with ``transcript`` as its only measure, and the user's overrides on top of its stored settings.

        Added samples therefore get the same model and language as the earlier ones.
        """
        record = _find_transcript_record(self.dataset)
        stored_settings = read_measure_settings(record.declaration) if record and record.declaration else {}
        transcript_config = load(
            CurationConfig, None, self.overrides, defaults=[{"measures": {TRANSCRIPT_MEASURE: stored_settings}}]
        )
        return config.model_copy(update={"measures": transcript_config.measures})


def _find_transcript_record(dataset: Path) -> MeasureRecord | None:
    """Return the record of the dataset's added transcripts, or None if there are none.

    An imported table or a user's measure that merely has the name ``transcript`` does not count.
    """
    record = find_measure(dataset, TRANSCRIPT_MEASURE)

    # An imported table has no declaration, and Faceloom's measure is recognised by its column of words.
    is_builtin = (
        record is not None and record.declaration and WORDS_COLUMN in (column.name for column in record.columns)
    )
    return record if is_builtin else None
