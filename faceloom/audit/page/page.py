"""Writes the audit page: one HTML file with its style, scripts and data. The page needs no network."""

import base64
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, fields, replace
from datetime import UTC, datetime
from importlib.resources import files
from pathlib import Path
from typing import Any

import faceloom
from faceloom.audit.explain import source_text
from faceloom.audit.page._budget import DecodeBudget, open_decode_budget
from faceloom.audit.page._exported import get_exported_prompt, make_exported_preview, read_exported_thumbnail
from faceloom.audit.page._fields import SampleFieldReader
from faceloom.audit.page._gallery import read_sample_thumbnail
from faceloom.audit.page._rules.charts import RebuildCommandFactory, chart_rules
from faceloom.audit.page._rules.tried import read_tried_changes
from faceloom.audit.page._shown import DisplayableSamples, ExportLookup
from faceloom.audit.page._sources import WITHHELD_NOTE
from faceloom.audit.page._survey import AuditPageRequest, summarise_ledger
from faceloom.audit.page._timelines import build_timelines
from faceloom.audit.page.contents import rule_texts
from faceloom.audit.page.examples import Example
from faceloom.audit.page.previews import Preview, _make_sample_preview, _make_source_previews
from faceloom.audit.page.strata import MOST_ROWS
from faceloom.curation._audio.said import WORDS_COLUMN
from faceloom.curation._pipeline.judged import SourceFinder
from faceloom.curation._time.account import TimeBreakdown
from faceloom.curation._time.words import label_outcome
from faceloom.curation.config import CurationConfig, other_than_default, recorded_config
from faceloom.curation.footage.given_files import check_writable
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.redecide import NO_RULE
from faceloom.curation.rules.statistics import own_texts
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._counting import iter_with_progress
from faceloom.page.html import _to_script_json, assemble, is_page
from faceloom.shards._contents.clips import PART_COLUMN
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._decisions.sample_captions import SampleCaptions
from faceloom.shards._decisions.spot_checks import describe_latest_checks, list_spot_checks
from faceloom.shards._format.build_folder import DATASET_FOLDER
from faceloom.shards._format.commits import find_last_commit
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards._side_tables.trigger import add_trigger_word
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import read_bytes, write_atomic
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.overwriting import refuse_foreign

_TITLE = "Faceloom audit"
is_audit_page = is_page(_TITLE)
_SCRIPTS = (
    *("unpack.js", "expressions.js", "decide.js", "state.js", "charts.js"),
    *("summary.js", "funnel.js", "cards.js", "changes.js", "reviews.js", "examples.js", "tables.js"),
    *("added.js", "composition.js", "people.js", "timeline.js", "timelines.js", "costs.js", "remaining.js"),
    *("opening.js", "thresholds.js", "rules.js", "page.js"),
)
_TEXT_SHOWN = 400  # characters
_CLIP = [each.name for each in fields(Clip)]


@dataclass(frozen=True)
class Written:
    """Facts about a written page.

    ``packed`` of the ledger's ``rows`` are in the page. Failed rows never are. Of the others, the page has a sample if
    ``sampled`` is true, and all if not. A build's page has none, and counts all.
    """

    rows: int
    packed: int
    sampled: bool
    previews: int
    bytes: int
    _account: TimeBreakdown | None = field(default=None, compare=False, repr=False)


def write_page(
    dataset: AnyPath,
    out: AnyPath,
    say: Callable[[str], None] = lambda _: None,
    most_rows: int = MOST_ROWS,
    review: int = 0,
    frames_of: Sequence[str] = (),
    *,
    export: ExportLookup | None = None,
    stamp: str = "",
    _on_cluster: bool = False,
    _sparing: bool = False,
    _second_cuts: RebuildCommandFactory | None = None,
) -> Written:
    """Write the page of ``dataset`` to ``out``. ``say`` receives the progress. At least ``review`` clips are shown, if there
    are as many. If ``frames_of`` names clip ids or source keys, the timelines have a frame of each of their stretches.
    Kept clips are shown from the ``export``, if that has any. The page stores ``stamp``, by which a caller can know it again.
    ``_on_cluster`` says that the nodes see the dataset, if this process has joined a cluster. A ``_sparing`` page
    decodes little of the sources, so it has fewer frames and loops.

    If the ledger has more than ``most_rows`` rows, the page has a sample of them. Raises :class:`UserError` if there is no
    dataset, if its ledger is empty or cannot be read, if ``out`` cannot be written, or if it exists and is not an audit page.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    if not is_remote(out):
        check_writable(out)
    refuse_foreign(out, is_audit_page)
    record = DatasetRecord.load(dataset)
    config = recorded_config(record.config)
    shown = DisplayableSamples(dataset, export)
    stored = SampleFieldReader(dataset)
    asked = AuditPageRequest(dataset, record, config, most_rows, review, frames_of, shown)
    surveyed = summarise_ledger(asked, stored, say, on_cluster=_on_cluster)
    found = surveyed.decided
    makeup = surveyed.makeup
    spent = surveyed.spent
    export = export if found.exported else None
    withheld = surveyed.list_withheld(kept_out(dataset))
    with open_decode_budget(spent.account.seconds) if _sparing else nullcontext() as budget:
        time = build_timelines(
            stored, record, spent.account, spent.sources, say, makeup["people"], shown.dropped, budget
        )
        examples = _examples(stored, export, found.examples, withheld, [*own_texts(config)], say, budget)
        by_rule = None
        if config._fills_shots:
            by_rule = chart_rules(stored, config, spent.account, spent.tallies, budget, _second_cuts)
    contents: dict[str, Any] = {
        "name": dataset.absolute().name,
        "command": quote_path(dataset),
        "title": dataset.absolute().parent.name if dataset.name == DATASET_FOLDER else dataset.absolute().name,
        "review": None if is_remote(dataset) else f"faceloom review {quote_path(dataset)}",
        "stamp": stamp,
        "by_dataset": spent.datasets,
        "dropped": len(shown.dropped),
        "checks": _describe_checks(dataset, record, config),
        "exported": found.exported,
        "training": shown.describe_training(found.exported),
        "version": faceloom.__version__,
        "complete": record.complete,
        "written": _written(dataset),
        "clips": record.manifest.clips - ReplacedRows(dataset, record).count_clips(),
        "fingerprint": record.config_fingerprint,
        "rules": rule_texts(config),
        "config": other_than_default(config),
        **found.contents,
        **makeup,
        "time": time,
        "gallery": [
            read_exported_thumbnail(export, row) if export else read_sample_thumbnail(stored, row)
            for row in found.gallery
        ],
        "examples": examples,
        "by_rule": by_rule,
        "tried": read_tried_changes(dataset, record),
    }
    page = render(contents)
    try:
        write_atomic(out.absolute(), page)
    except OSError as error:
        raise UserError(
            f"cannot write {out}: {error.strerror}; free some space, fix the permissions or choose another --out"
        ) from None
    packed = contents["packed"]["rows"] - len(found.examples) - len(found.gallery)
    return Written(
        rows=found.rows,
        packed=packed,
        sampled=not by_rule and packed < found.rows - found.failed,
        previews=sum(bool(example["video"]) for example in contents["examples"]),
        bytes=len(page),
        _account=spent.account,
    )


def is_page_of(path: AnyPath, name: str, record: DatasetRecord) -> bool:
    """Whether the file is the audit page of a dataset with this plain folder ``name`` and the settings of ``record``."""
    path = location(path)
    page = read_bytes(path) if is_audit_page(path) else b""
    return f'{{"name":"{name}","command":'.encode() in page and record.config_fingerprint.encode() in page


def render(contents: Mapping[str, Any]) -> bytes:
    """The HTML of a page with these ``contents``."""
    return assemble(_TITLE, files("faceloom.audit.page") / "assets", _SCRIPTS, contents)


def _has_current_spot_checks(page: Path, dataset: Path) -> bool:
    """Whether ``page`` says of the spot checks what a new one would."""
    record = DatasetRecord.load(dataset)
    told = _describe_checks(dataset, record, recorded_config(record.config))
    return f'"checks":{_to_script_json(told)}'.encode() in read_bytes(page)


def _describe_checks(dataset: Path, record: DatasetRecord, config: CurationConfig) -> list[list[str]]:
    if not (checks := list_spot_checks(read_decisions(dataset))):
        return []
    left_out = SampleTable(dataset, record).read_left_out()
    return describe_latest_checks(checks, record, left_out, lambda rule: label_outcome("rejected", rule, config))


def _written(dataset: Path) -> str:
    """When the newest ledger fragment was written, in UTC, to the minute."""
    newest = find_last_commit(dataset)
    return datetime.fromtimestamp(newest, UTC).strftime("%Y-%m-%d %H:%M")


def _examples(
    stored: SampleFieldReader,
    export: ExportLookup | None,
    examples: Sequence[tuple[Example, Mapping[str, Any]]],
    withheld: set[int],
    text_columns: Sequence[str],
    say: Callable[[str], None],
    budget: DecodeBudget | None,
) -> list[dict[str, Any]]:
    rows = [row for _, row in examples]
    text_boxes = {row["clip_id"]: row.get("text_boxes") for row in rows}
    said = _read_captions(stored.dataset, [row for row in rows if not export or row["outcome"] != "kept"])
    lost = [row for example, row in examples if row["outcome"] != "kept" and example.row not in withheld]
    sources = zip(SourceFinder(stored.dataset).find(lost, [row[PART_COLUMN] for row in lost]), lost, strict=True)
    from_sources = _make_source_previews(
        [(source, _rejected_part(row), row.get("text_boxes")) for source, row in sources], budget
    )
    made = []
    for number, (example, row) in enumerate(iter_with_progress(examples, len(examples), "preview"), 1):
        caption = said.get(row["clip_id"])
        if row["outcome"] == "kept" and export:
            preview = make_exported_preview(export, row)
            caption = get_exported_prompt(export, row)
        elif row["outcome"] == "kept":
            preview = _make_sample_preview(stored, row[PART_COLUMN], row["clip_id"], text_boxes[row["clip_id"]])
        elif example.row in withheld:
            preview = Preview(None, WITHHELD_NOTE)
        else:
            preview = next(from_sources)
        texts = [[name, row[name][:_TEXT_SHOWN]] for name in text_columns if row.get(name) and name != WORDS_COLUMN]
        made.append(_example(example, row, preview) | {"caption": caption, "texts": texts})
        say(f"{number} of {len(examples)} previews")
    return made


def _read_captions(dataset: Path, rows: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    captions = SampleCaptions(dataset)
    said = dict[str, str]()
    for part in {row[PART_COLUMN] for row in rows}:
        found = captions.read(part, [row for row in rows if row[PART_COLUMN] == part])
        said |= {clip: add_trigger_word(each.text, captions.trigger) for clip, each in found.items()}
    return said


def _rejected_part(row: Mapping[str, Any]) -> Clip:
    """The clip of ``row``. If it has stretches: its own sample's, or else the longest that its rule rejected."""
    clip = Clip(**{name: row[name] for name in _CLIP if name in row})
    stretches = row.get("stretches") or ()
    own = [each for each in stretches if each["sample"] == row["clip_id"]]
    own = own or [each for each in stretches if each["rule"] == row["rule"]]
    if not own:
        return clip
    longest = max(own, key=lambda each: each["t1_s"] - each["t0_s"])
    return replace(clip, t0_s=longest["t0_s"], t1_s=longest["t1_s"])


def _example(example: Example, row: Mapping[str, Any], preview: Preview) -> dict[str, Any]:
    return {
        "rule": example.rule,
        "clip": row["clip_id"],
        "dataset": row["dataset"],
        "source": source_text(row["source_key"], row["t0_s"], row["t1_s"]),
        "key": row["source_key"],
        "start": row["t0_s"],
        "end": row["t1_s"],
        "licence": row["licence"],
        "value": None if example.rule == NO_RULE else row["value"],
        "threshold": None if example.rule == NO_RULE else row["threshold"],
        "video": None if preview.video is None else base64.b64encode(preview.video).decode("ascii"),
        "note": preview.note,
    }
