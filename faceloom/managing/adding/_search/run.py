"""Stores and extends the vectors, which are the measure ``search``, and keeps phrases as its columns."""

import re
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console

from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.managing.adding._columns.api import run_measure_plans
from faceloom.managing.adding._columns.names import find_taken_columns
from faceloom.managing.adding._columns.plan import MeasurePlan, load_settings, make_measuring_config, plan_measures
from faceloom.managing.adding._search.embedding import Search, embed_phrase, get_recorded_model
from faceloom.runtime._nodes.outside import refuse_external_driver
from faceloom.shards._side_tables.measures import SEARCH_MEASURE, SearchPhrase, find_vectors_record


def add_search(
    dataset: Path,
    phrases: Sequence[str],
    source: str | None,
    overrides: Sequence[str],
    console: Console,
    address: str | None,
    log_file: Path | None,
    *,
    plan_only: bool,
) -> None:
    """Embed the samples that lack a vector, and keep each ``NAME=TEXT`` as a column. Raises :class:`UserError`."""
    config = load_settings(dataset, source, overrides, "add DATASET search")
    plan = plan_search(dataset, config, config.measures.get(SEARCH_MEASURE, {}))
    changes: dict[str, SearchPhrase | None] = {}
    for column, text in _parse_phrases(plan, phrases).items():
        if text and not plan_only:
            refuse_external_driver(address)
            plan.own.fetch()
        direction = embed_phrase(plan.record, text).round(6).tolist() if text and not plan_only else []
        changes[column] = SearchPhrase(text=text, direction=tuple(direction)) if text else None
    run_measure_plans([plan.with_phrases(changes)], console, address, log_file, plan_only=plan_only)


def plan_search(dataset: Path, config: CurationConfig, settings: dict[str, object]) -> MeasurePlan:
    """Plan it for the workers of ``config``. Unless its ``settings`` name a model, that of the stored vectors goes on."""
    if "model" not in settings and (before := find_vectors_record(dataset)):
        settings = settings | {"model": get_recorded_model(before)}
    if isinstance(model := settings.get("model"), str) and Path(model).is_dir():
        settings = settings | {"model": str(Path(model).absolute())}  # queries come from any folder
    only = make_measuring_config(config.model_copy(update={"measures": {SEARCH_MEASURE: settings}}), [Search])
    return plan_measures(dataset, only)[0]


def _parse_phrases(plan: MeasurePlan, phrases: Sequence[str]) -> dict[str, str]:
    """The text of each column; empty for one that is to go."""
    texts: dict[str, str] = {}
    taken = {*find_taken_columns(plan.dataset, plan.base, SEARCH_MEASURE), plan.record.failure_column}
    for given in phrases:
        name, equals, text = given.encode(errors="replace").decode().partition("=")
        if not equals or not re.fullmatch(r"[a-z0-9_]{1,64}", name):
            raise UserError(f'--phrase {given!r} needs a name of a-z, 0-9 and _; write it like: mic="a microphone"')
        if (column := f"{SEARCH_MEASURE}_{name}") in taken or column in texts:
            raise UserError(f"--phrase {given!r}: there is a column {column} already; choose another name")
        texts[column] = text.strip()
    return texts
