"""Write the audit page, which shows what a dataset has kept of its footage and why the rest was rejected.

The page is one HTML file that contains its style, scripts and data, so it needs no network. :func:`write_page`
summarises the ledger, reads thumbnails and previews, and embeds everything as JSON for the scripts in ``assets/``.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import faceloom
from faceloom.audit.page.budget import open_decode_budget
from faceloom.audit.page.contents import rule_texts
from faceloom.audit.page.displayable_samples import DisplayableSamples, ExportLookup
from faceloom.audit.page.example_cards import build_example_cards
from faceloom.audit.page.export_media import read_exported_thumbnail
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.gallery import read_sample_thumbnail
from faceloom.audit.page.page_identity import is_audit_page
from faceloom.audit.page.people import name_main_sources
from faceloom.audit.page.rules.charts import RebuildCommandFactory, chart_rules
from faceloom.audit.page.rules.tried_changes import read_tried_changes
from faceloom.audit.page.survey import AuditPageRequest, summarise_ledger
from faceloom.audit.page.template import render
from faceloom.audit.page.timelines.build import build_timelines
from faceloom.audit.sources import share_readers
from faceloom.curation.accounting.account import TimeBreakdown
from faceloom.curation.accounting.words import label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.machine import cores
from faceloom.host.messages.commands import quote_path
from faceloom.html.page import to_script_json
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.decisions.spot_checks import describe_latest_checks, list_spot_checks
from faceloom.shards.format.build_folder import DATASET_FOLDER
from faceloom.shards.format.commits import find_last_commit
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import refuse_foreign
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import read_bytes, write_atomic
from faceloom.video.files.given_files import check_writable

MAX_ROWS = 40_000
"""The page embeds the added columns of at most this many samples."""


@dataclass(frozen=True)
class PageSummary:
    """A summary of a page that :func:`write_page` has written.

    Attributes:
        rows: The number of rows in the ledger.
        previews: The number of examples that have a video.
        bytes: The size of the file.
    """

    rows: int
    previews: int
    bytes: int
    account: TimeBreakdown | None = field(default=None, compare=False, repr=False)
    """The time per outcome and reason, so that the caller need not read the ledger again."""


def write_page(
    dataset: AnyPath,
    out: AnyPath,
    say: Callable[[str], None] = lambda _: None,
    most_rows: int = MAX_ROWS,
    review: int = 0,
    frames_of: Sequence[str] = (),
    *,
    export: ExportLookup | None = None,
    stamp: str = "",
    on_cluster: bool = False,
    sparing: bool = False,
    second_cuts: RebuildCommandFactory | None = None,
) -> PageSummary:
    """Write the audit page of a dataset to the file ``out``.

    Args:
        say: Receives progress messages.
        most_rows: If there are more samples than this, the page embeds the added columns of a random subset.
        review: The minimum number of examples to show, if there are that many. With 0, the page has no examples.
        frames_of: Ids of ledger rows, source keys or ``dataset/key``. The timelines then have a thumbnail for each of
            their stretches, and for no others.
        export: If this export has any of the samples, the kept examples and the gallery are shown from its videos.
        stamp: A text that is stored in the page, by which the caller can recognise it later.
        on_cluster: Whether the nodes can read the dataset, in case this process has joined a cluster.
        sparing: Decode little of the source videos. The page then has fewer thumbnails and looping previews.
        second_cuts: Provides the commands that the page suggests for building the dataset again with other settings.

    Raises:
        UserError: If there is no dataset, or if its ledger is empty, cannot be read or lacks a name in ``frames_of``.
            Also if the dataset still has footage that was taken down, or if ``out`` cannot be written or exists and is
            not an audit page.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    if not is_remote(out):
        check_writable(out)
    refuse_foreign(out, is_audit_page)

    record = DatasetRecord.load(dataset)
    config = recorded_config(record.config)
    displayable = DisplayableSamples(dataset, export)
    field_reader = SampleFieldReader(dataset)
    request = AuditPageRequest(dataset, record, config, most_rows, review, frames_of, displayable)
    summary = summarise_ledger(request, field_reader, say, on_cluster=on_cluster)
    outcomes = summary.outcome_summary
    composition = summary.composition
    time_summary = summary.time_summary
    source_names = outcomes.source_names
    if composition["people"]:
        name_main_sources(composition["people"], source_names)

    # Read the thumbnails and previews. An export without any of the samples is ignored. Examples are withheld if their
    # source may show a person who was taken down.
    export = export if outcomes.exported else None
    withheld_rows = summary.list_withheld(read_takedown_keys(dataset))
    with open_decode_budget(time_summary.account.seconds) if sparing else share_readers(cores()) as budget:
        time_contents = build_timelines(
            field_reader,
            record,
            time_summary.account,
            time_summary.sources,
            source_names,
            say,
            composition["people"],
            displayable.dropped,
            budget,
        )
        examples = build_example_cards(
            field_reader, config, export, outcomes.examples, source_names, withheld_rows, say, budget
        )
        rule_charts = chart_rules(
            field_reader, config, time_summary.account, time_summary.tallies, source_names, budget, second_cuts
        )

    # The order matters: `is_page_of` looks for the first two keys, and `rules/tried_changes.py` expects "tried" to be last.
    contents: dict[str, Any] = {
        "name": dataset.absolute().name,
        "command": quote_path(dataset),
        "title": dataset.absolute().parent.name if dataset.name == DATASET_FOLDER else dataset.absolute().name,
        "review": None if is_remote(dataset) else f"faceloom review {quote_path(dataset)}",
        "stamp": stamp,
        "by_dataset": time_summary.datasets,
        "has_namesakes": bool(source_names.ambiguous_keys),
        "dropped": len(displayable.dropped),
        "checks": _describe_checks(dataset, record, config),
        "exported": outcomes.exported,
        "training": displayable.describe_training(outcomes.exported),
        "version": faceloom.__version__,
        "complete": record.complete,
        "written": _format_last_commit_time(dataset),
        "clips": record.manifest.clips - ReplacedRows(dataset, record).count_clips(),
        "fingerprint": record.config_fingerprint,
        "build": _identify_build(dataset, record),
        "rules": rule_texts(config),
        **outcomes.contents,
        **composition,
        "time": time_contents,
        "gallery": [
            (read_exported_thumbnail(export, row) if export else read_sample_thumbnail(field_reader, row))
            | {"source": source_names.format_row(row)}
            for row in outcomes.gallery
        ],
        "examples": examples,
        "by_rule": rule_charts,
        "tried": read_tried_changes(dataset, record),
    }
    page = render(contents)
    try:
        write_atomic(out.absolute(), page)
    except OSError as error:
        raise UserError(
            f"cannot write {out}: {error.strerror}; free some space, fix the permissions or choose another --out"
        ) from None

    return PageSummary(
        rows=outcomes.rows,
        previews=sum(bool(example["video"]) for example in contents["examples"]),
        bytes=len(page),
        account=time_summary.account,
    )


def has_current_spot_checks(page: Path, dataset: Path) -> bool:
    """Return whether an existing page describes the dataset's spot checks as a newly written page would."""
    record = DatasetRecord.load(dataset)
    descriptions = _describe_checks(dataset, record, recorded_config(record.config))
    return f'"checks":{to_script_json(descriptions)}'.encode() in read_bytes(page)


def _identify_build(dataset: Path, record: DatasetRecord) -> str:
    """Return a short id under which the browser keeps a reviewer's marks, and which names the saved table.

    Most datasets have the same folder name and many the same settings, so it depends on the whole path. It stays the
    same when the dataset grows or is reviewed.
    """
    path = dataset if is_remote(dataset) else dataset.resolve()
    return fingerprint(path=ascii(str(path)), config=record.config_fingerprint)[:8]


def _describe_checks(dataset: Path, record: DatasetRecord, config: CurationConfig) -> list[list[str]]:
    """Return the sentences on each of the dataset's latest spot checks, or an empty list if there are none."""
    if not (checks := list_spot_checks(read_decisions(dataset))):
        return []
    left_out = SampleTable(dataset, record).read_left_out()
    return describe_latest_checks(checks, record, left_out, lambda rule: label_outcome("rejected", rule, config))


def _format_last_commit_time(dataset: Path) -> str:
    """Return when the newest block of the ledger was written, in UTC and to the minute."""
    timestamp = find_last_commit(dataset)
    return datetime.fromtimestamp(timestamp, UTC).strftime("%Y-%m-%d %H:%M")
