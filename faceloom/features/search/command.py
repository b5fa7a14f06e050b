"""Implement ``faceloom add DATASET search``, which stores an embedding vector for each sample, and saves search phrases.

The vectors are computed and stored as the measure ``search``, so a repeated run embeds only the new samples. Each saved
*phrase* becomes a column of that measure, which says how well each sample fits the phrase. That is the dot product of
the sample's vector with the phrase's *direction*, which is stored with the phrase.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console

from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.features.columns.api import run_measure_plans
from faceloom.features.columns.names import find_taken_columns
from faceloom.features.columns.plan import MeasurePlan, load_settings, plan_measures
from faceloom.features.plugins import make_measuring_config
from faceloom.features.search.embedding import Search, embed_phrase, get_recorded_model
from faceloom.runtime.nodes.external_driver import refuse_external_driver
from faceloom.shards.derivation.command import SampleCommand
from faceloom.shards.side_tables.measures import SEARCH_MEASURE, SearchPhrase, find_vectors_record


def add_search(
    dataset: Path,
    phrases: Sequence[str],
    source: str | None,
    overrides: Sequence[str],
    command: SampleCommand,
) -> None:
    """Embed the samples that lack a vector, and save or remove the columns of search phrases.

    Args:
        phrases: Each is ``NAME=TEXT``, and becomes the column ``search_NAME``. An empty text removes that column.
        source: The value of ``--config``.
        overrides: The values of ``--set``.

    Raises:
        UserError: With the cause of the problem and its remedy.
    """
    config = load_settings(dataset, source, overrides, "add DATASET search")
    plan = plan_search(dataset, config, config.measures.get(SEARCH_MEASURE, {}))
    changes: dict[str, SearchPhrase | None] = {}
    for column, text in _parse_phrases(plan, phrases).items():
        # Embedding a phrase needs the model in this process. Refuse a cluster that cannot be used before that slow
        # download.
        if text and not command.plan_only:
            refuse_external_driver(command.address)
            plan.declared.fetch()
        direction = embed_phrase(plan.record, text).round(6).tolist() if text and not command.plan_only else []

        # None removes the column.
        changes[column] = SearchPhrase(text=text, direction=tuple(direction)) if text else None
    run_measure_plans([plan.with_phrases(changes)], command)


def embed_missing(dataset: Path, config: CurationConfig, console: Console, address: str | None) -> None:
    """Embed the samples that lack a vector, with the model of the stored ones. This is a step of a build."""
    run_measure_plans([plan_search(dataset, config, {})], SampleCommand(console, address))


def plan_search(dataset: Path, config: CurationConfig, settings: dict[str, object]) -> MeasurePlan:
    """Plan embedding the samples of ``dataset``, with the workers that ``config`` describes.

    Args:
        settings: The settings of the measure ``search``. Unless they name a model, the model of any stored vectors is
            used.
    """
    if "model" not in settings and (stored_record := find_vectors_record(dataset)):
        settings = settings | {"model": get_recorded_model(stored_record)}
    if isinstance(model := settings.get("model"), str) and Path(model).is_dir():
        # Store an absolute path, because later queries may run in any working directory.
        settings = settings | {"model": str(Path(model).absolute())}
    search_config = make_measuring_config(config.model_copy(update={"measures": {SEARCH_MEASURE: settings}}), [Search])
    return plan_measures(dataset, search_config)[0]


def _parse_phrases(plan: MeasurePlan, phrases: Sequence[str]) -> dict[str, str]:
    """Parse ``NAME=TEXT`` arguments, and return the text for each column's name. An empty text means that it is to be
    removed.

    Raise :class:`UserError` if a name is invalid, repeated or taken by another column.
    """
    text_by_column: dict[str, str] = {}
    taken_columns = {*find_taken_columns(plan.dataset, plan.base, SEARCH_MEASURE), plan.record.failure_column}
    for phrase in phrases:
        name, equals, text = phrase.encode(errors="replace").decode().partition("=")
        if not equals or not re.fullmatch(r"[a-z0-9_]{1,64}", name):
            raise UserError(
                f"--phrase {phrase!r} must have the form NAME=TEXT, with a name of a-z, 0-9 and _; for example: "
                'mic="a microphone"'
            )
        if (column := f"{SEARCH_MEASURE}_{name}") in taken_columns or column in text_by_column:
            raise UserError(f"--phrase {phrase!r}: the column {column} already exists; choose another name")
        text_by_column[column] = text.strip()
    return text_by_column
