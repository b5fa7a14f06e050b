"""Writes the audit page: one HTML file with its style, scripts and data. The page needs no network."""

import base64
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from datetime import UTC, datetime
from importlib.resources import files
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

import faceloom
from faceloom.curation.audit.explain import source_text
from faceloom.curation.audit.page._added import added_columns
from faceloom.curation.audit.page._timelines import timelines
from faceloom.curation.audit.page.contents import (
    charts_and_controls,
    failures,
    licences,
    otherwise_decided,
    packed_rows,
    rule_texts,
    strata_json,
)
from faceloom.curation.audit.page.examples import Example, choose
from faceloom.curation.audit.page.previews import Preview, kept_preview, source_previews
from faceloom.curation.audit.page.strata import MOST_ROWS, stratify
from faceloom.curation.audit.what_if import rows_of_manifest
from faceloom.curation.captions.store import caption_texts
from faceloom.curation.config import CurationConfig, other_than_default, recorded_config
from faceloom.curation.footage.given_files import check_writable
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure._said import WORDS_COLUMN
from faceloom.curation.rules.redecide import KEPT, NO_RULE, StatisticColumns, recorded
from faceloom.curation.rules.statistics import own_texts
from faceloom.errors import UserError
from faceloom.page.html import assemble, is_page
from faceloom.shards._composition import composition
from faceloom.shards._traits import traits_of
from faceloom.shards.dataset import LEDGER_FOLDER, DatasetRecord
from faceloom.shards.receipts import refuse_put_back
from faceloom.shards.storage import parquet_sources, read_bytes, write_atomic
from faceloom.storage.location import is_remote
from faceloom.storage.overwriting import refuse_foreign

_TITLE = "Faceloom audit"
is_audit_page = is_page(_TITLE)
_SCRIPTS = (
    *("unpack.js", "expressions.js", "decide.js", "state.js", "charts.js"),
    *("summary.js", "funnel.js", "cards.js", "changes.js", "reviews.js", "examples.js", "tables.js"),
    *("added.js", "composition.js", "timeline.js", "timelines.js", "page.js"),
)
_DATASETS_SHOWN = 40
_TEXT_SHOWN = 400  # characters
_CLIP = [field.name for field in fields(Clip)]


@dataclass(frozen=True)
class Written:
    """Facts about a written page.

    ``packed`` of the ledger's ``rows`` are in the page. Failed rows never are. Of the others, the page has a sample if
    ``sampled`` is true, and all if not.
    """

    rows: int
    packed: int
    sampled: bool
    previews: int
    bytes: int


def write_page(
    dataset: Path,
    out: Path,
    say: Callable[[str], None] = lambda _: None,
    most_rows: int = MOST_ROWS,
    review: int = 0,
    frames_of: Sequence[str] = (),
) -> Written:
    """Write the page of ``dataset`` to ``out``. ``say`` receives the progress. At least ``review`` clips are shown, if there
    are as many. If ``frames_of`` names clip ids or source keys, the timelines have a frame of each of their stretches.

    If the ledger has more than ``most_rows`` rows, the page has a sample of them. Raises :class:`UserError` if there is no
    dataset, if its ledger is empty or cannot be read, if ``out`` cannot be written, or if it exists and is not an audit page.
    """
    if not is_remote(out):
        check_writable(out)
    refuse_foreign(out, is_audit_page)
    record = DatasetRecord.load(dataset)
    ledger = read_ledger(dataset)
    if not len(ledger):
        raise UserError(
            f"the ledger of {dataset} has no rows yet; run the same `faceloom curate` command until it finishes a block"
        )
    refuse_put_back(dataset, ledger)
    say(f"{len(ledger):,} rows")
    config = recorded_config(record.config)
    contents, examples = _contents(dataset, record, ledger, config, most_rows, review)
    contents["time"] = timelines(dataset, record, ledger, _parts(dataset), frames_of, say)
    contents["examples"] = _examples(dataset, ledger, examples, [*own_texts(config)], say)
    contents["added"] = added_columns(dataset, record, ledger, [example.row for example in examples], most_rows)
    contents["composition"] = composition(traits_of(dataset, record, [ledger]), top=8)
    page = render(contents)
    try:
        write_atomic(out.absolute(), page)
    except OSError as error:
        raise UserError(
            f"cannot write {out}: {error.strerror}; free some space, fix the permissions or choose another --out"
        ) from None
    packed = contents["packed"]["rows"] - len(examples)
    failed = pc.sum(pc.equal(ledger["outcome"], "failed")).as_py()
    return Written(
        rows=len(ledger),
        packed=packed,
        sampled=packed < len(ledger) - failed,
        previews=sum(bool(example["video"]) for example in contents["examples"]),
        bytes=len(page),
    )


def is_page_of(path: Path, name: str, record: DatasetRecord) -> bool:
    """Whether the file is the audit page of a dataset with this plain folder ``name`` and the settings of ``record``."""
    page = read_bytes(path) if is_audit_page(path) else b""
    return f'{{"name":"{name}","command":'.encode() in page and record.config_fingerprint.encode() in page


def render(contents: Mapping[str, Any]) -> bytes:
    """The HTML of a page with these ``contents``."""
    return assemble(_TITLE, files("faceloom.curation.audit.page") / "assets", _SCRIPTS, contents)


def _contents(
    dataset: Path, record: DatasetRecord, ledger: pa.Table, config: CurationConfig, most_rows: int, review: int
) -> tuple[dict[str, Any], list[Example]]:
    decisions = recorded(ledger, config)
    columns = StatisticColumns(ledger, config)
    names, positions = _datasets(ledger)
    strata = stratify(positions, decisions, ~rows_of_manifest(ledger), most_rows)
    examples = choose(decisions, review)
    contents: dict[str, Any] = {
        "name": dataset.absolute().name,
        "command": str(dataset),
        "version": faceloom.__version__,
        "complete": record.complete,
        "written": _written(dataset),
        "clips": record.manifest.clips,
        "fingerprint": record.config_fingerprint,
        "rules": rule_texts(config),
        **charts_and_controls(columns, decisions.outcome == KEPT, config),
        "config": other_than_default(config),
        "datasets": names,
        "strata": strata_json(strata),
        "packed": packed_rows(ledger, columns, strata, [example.row for example in examples], config),
        "failures": failures(ledger),
        "licences": licences(ledger),
        "otherwise": otherwise_decided(columns, decisions.outcome, decisions.rule, config),
    }
    return contents, examples


def _datasets(ledger: pa.Table) -> tuple[list[str], npt.NDArray[np.int64]]:
    """The names of the largest datasets, with the rest combined under one name, and each row's position in that list."""
    counts = ledger.group_by("dataset").aggregate([("dataset", "count")]).to_pylist()
    names = [row["dataset"] for row in sorted(counts, key=lambda row: (-row["dataset_count"], row["dataset"]))]
    if len(names) > _DATASETS_SHOWN:
        rest = len(names) - _DATASETS_SHOWN + 1
        names = [*names[: _DATASETS_SHOWN - 1], f"{rest} smaller datasets"]
    found = pc.fill_null(pc.index_in(ledger["dataset"], pa.array(names, pa.string())), len(names) - 1)
    return names, np.asarray(found.to_numpy(), np.int64)


def _written(dataset: Path) -> str:
    """When the newest ledger fragment was written, in UTC, to the minute."""
    newest = max((path.stat().st_mtime for path in (dataset / LEDGER_FOLDER).glob("part-*.parquet")), default=0.0)
    return datetime.fromtimestamp(newest, UTC).strftime("%Y-%m-%d %H:%M")


def _examples(
    dataset: Path,
    ledger: pa.Table,
    examples: Sequence[Example],
    text_columns: Sequence[str],
    say: Callable[[str], None],
) -> list[dict[str, Any]]:
    rows = ledger.take(pa.array([example.row for example in examples], pa.int64())).to_pylist()
    parts = list(map(_parts(dataset), (example.row for example in examples)))
    text_boxes = {row["clip_id"]: row.get("text_boxes") for row in rows}
    said: dict[str, str] = {}
    for part in set(parts):
        said |= caption_texts(dataset, part, [row for row, its in zip(rows, parts, strict=True) if its == part])
    lost = [row for row in rows if row["outcome"] != "kept"]
    shown = [_rejected_part(row) for row in lost]
    from_sources = source_previews(
        shown,
        {clip.clip_id: text_boxes[row["clip_id"]] for clip, row in zip(shown, lost, strict=True)},
    )
    made = []
    for number, (example, row, part) in enumerate(zip(examples, rows, parts, strict=True), 1):
        if row["outcome"] == "kept":
            preview = kept_preview(dataset, part, row["clip_id"], text_boxes[row["clip_id"]])
        else:
            preview = next(from_sources)
        texts = [[name, row[name][:_TEXT_SHOWN]] for name in text_columns if row.get(name) and name != WORDS_COLUMN]
        made.append(_example(example, row, preview) | {"caption": said.get(row["clip_id"]), "texts": texts})
        say(f"{number} of {len(examples)} previews")
    return made


def _rejected_part(row: Mapping[str, Any]) -> Clip:
    """The clip of ``row``. If it has stretches: its own sample's, or else the longest that its rule rejected."""
    clip, stretches = Clip(**{name: row[name] for name in _CLIP if name in row}), row.get("stretches") or ()
    own = [each for each in stretches if each["sample"] == row["clip_id"]]
    own = own or [each for each in stretches if each["rule"] == row["rule"]]
    if not own:
        return clip
    longest = max(own, key=lambda each: each["t1_s"] - each["t0_s"])
    return replace(clip, t0_s=longest["t0_s"], t1_s=longest["t1_s"])


def _parts(dataset: Path) -> Callable[[int], int]:
    """A function that returns the part of a row, given its position in the whole ledger."""
    fragments = sorted((dataset / LEDGER_FOLDER).glob("part-*.parquet"))
    ends = np.cumsum([pq.read_metadata(source).num_rows for _, source in parquet_sources(fragments)])
    numbers = [int(fragment.stem.removeprefix("part-")) for fragment in fragments]
    return lambda row: numbers[int(np.searchsorted(ends, row, side="right"))]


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
