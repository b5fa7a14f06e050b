"""Everything a dataset knows about one clip: its source, every rule's verdict, its cost, and where its sample lies."""

import os
import unicodedata
from collections.abc import Mapping
from dataclasses import dataclass, field
from math import isnan
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.curation._time.people import add_person_columns
from faceloom.curation._time.reading import get_window_frames, list_clips_without_span, read_part_sample_spans
from faceloom.curation._time.table import COLUMNS, build_stretch_table
from faceloom.curation._time.words import SHORT_SHOT_RULE
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.ledger import SCHEMA, TELEMETRY_FOLDER
from faceloom.curation.manifest.clips import SCHEMA as MANIFEST_SCHEMA
from faceloom.curation.rules.expressions import evaluate, statistics_in
from faceloom.curation.rules.statistics import own_texts, statistics_under
from faceloom.curation.rules.table import rules_under
from faceloom.errors import UserError
from faceloom.exports._updating.differences import describe_differences
from faceloom.host._commands import quote_path
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.looking_up import ClipFinder
from faceloom.shards._decisions.left_out import REPLACED_REASON
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.inventory import open_if_exists
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards._format.ustar import BLOCK, padding
from faceloom.shards._side_tables.people_of_samples import read_matching_lanes
from faceloom.shards.dataset import DatasetRecord, index_path, part_name, tar_path
from faceloom.shards.layers import layer_names
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._reading_once import cache_reads
from faceloom.storage.location import AnyPath

_WINDOW = ("clip_id", "window", "t0_s", "t1_s", "outcome", "rule", "value", "threshold")
_OUTCOME = ("outcome", "rule", "value", "threshold", "stage", "error", "message")


@dataclass(frozen=True)
class Asked:
    """One rule, applied to the clip.

    ``verdict`` is ``passed``, ``failed``, ``not reached`` or ``off``. ``not reached`` means that the statistics were not
    measured; ``value`` and ``margin`` are then None. If the rule is ``off``, ``threshold`` and ``margin`` are None.
    ``margin`` is the distance between value and threshold, negative if the rule failed.
    """

    rule: str
    stage: str
    verdict: str
    value: float | None
    at_most: bool
    threshold: float | None
    margin: float | None


@dataclass(frozen=True)
class Lies:
    """Where a layer's part of the sample lies: ``nbytes`` bytes from ``offset`` in the tar ``file``, tar headers included."""

    layer: str
    file: str
    position: int
    offset: int
    nbytes: int


@dataclass(frozen=True)
class Story:
    """Everything a dataset knows about one row of its ledger. Unknown values are None or empty.

    ``wall_s`` and ``cpu_s`` are seconds per step. ``windows`` has the clip's other windows. ``made_by`` has the fingerprints
    of configuration and fields, the sha256 of the manifest and, if the dataset was repacked or decided again, its origin.
    """

    clip: Mapping[str, Any]
    outcome: Mapping[str, Any]
    part: int
    rules: tuple[Asked, ...]
    statistics: Mapping[str, float]
    decoder: str | None
    wall_s: Mapping[str, float]
    cpu_s: Mapping[str, float]
    sample: tuple[Lies, ...]
    windows: tuple[Mapping[str, Any], ...]
    made_by: Mapping[str, Any]
    texts: Mapping[str, str] = field(default_factory=dict)
    """What measures have returned as text, by column."""
    stretches: tuple[Mapping[str, Any], ...] = ()
    """What became of each second of the clip of the manifest, person by person. ``cuts_s`` has the times of cuts."""
    left_out: Mapping[str, str] = field(default_factory=dict)
    """For those of the clip and its other windows that exports and training leave out: the reason."""
    export: Mapping[str, str] = field(default_factory=dict)
    """For those that only the build's export lacks, or only it has: a mark and the reason."""


def explain(dataset: AnyPath, clip: str) -> Story:
    """The story of the clip with the id, the source key or the path ``clip``.

    A source key finds the clip of the manifest; an id also finds a further window. Raises :class:`UserError` if no clip
    matches, or if several do, and then lists their ids.
    """
    with cache_reads():
        return _tell(find_dataset(dataset), clip)


def _tell(dataset: Path, clip: str) -> Story:
    record = DatasetRecord.load(dataset)
    finder = ClipFinder(dataset, record, SCHEMA)
    replaced = set(read_replaced(dataset).ids.to_pylist())
    row, part = _row(finder, dataset, clip, replaced)
    config = recorded_config(record.config)
    statistics = {
        name: row[name] for name in statistics_under(config) if row.get(name) is not None and not isnan(row[name])
    }
    cost = _read_rows(dataset, f"{TELEMETRY_FOLDER}/{part_name(part)}.parquet", "clip_id", row["clip_id"])
    of_clip = finder.find_rows([row["of_clip"] or row["clip_id"]], "clip_id", "of_clip")
    left_out = finder.find_left_out(of_clip["clip_id"].to_pylist())
    samples = of_clip.filter(pc.field("outcome") == "kept")["clip_id"].to_pylist()
    return Story(
        clip={name: row.get(name) for name in (*MANIFEST_SCHEMA.names, "of_clip", "window", CUT_COLUMN)}
        | _person(dataset, row),
        outcome={name: row[name] for name in _OUTCOME},
        part=part,
        rules=tuple(_asked(statistics, config)),
        statistics=statistics,
        decoder=row["decoder"],
        wall_s={each["stage"]: each["wall_s"] for each in cost},
        cpu_s={each["stage"]: each["cpu_s"] for each in cost},
        sample=tuple(_lies(dataset, part, row["clip_id"])),
        windows=tuple(each for each in of_clip.select(_WINDOW).to_pylist() if each["clip_id"] != row["clip_id"]),
        made_by={
            "config": record.config_fingerprint,
            "fields": dict(record.fingerprints),
            "manifest": record.manifest.sha256,
            **{name: record.config[name] for name in ("repacked_from", "redecided_from") if name in record.config},
        },
        texts={name: row[name] for name in own_texts(config) if row.get(name) is not None},
        stretches=tuple(_stretches(dataset, config, get_window_frames(record), of_clip, part)),
        left_out=left_out | dict.fromkeys(replaced & {row["clip_id"]}, REPLACED_REASON),
        export=describe_differences(dataset, record, part, {*samples} - replaced, left_out),
    )


def span(row: Mapping[str, Any]) -> str:
    """The time span of a ledger row within its source, as text."""
    end = "the end" if row["t1_s"] is None else f"{row['t1_s']:g} s"
    return f"{row['t0_s']:g} s to {end}"


def source_text(source_key: str, t0_s: float, t1_s: float | None) -> str:
    """A clip's source as text: its key, and the time span unless it is the whole file."""
    if not t0_s and t1_s is None:
        return source_key
    return f"{source_key} [{t0_s:.6g} s to {'the end' if t1_s is None else f'{t1_s:.6g} s'}]"


def _resolve_name(dataset: Path, name: str) -> str:
    """The source key of the video whose path is ``name``. Any other name stays as it is."""
    if "/" not in name and not os.path.lexists(name):
        return name
    rows = _find_rows(ClipFinder(dataset, DatasetRecord.load(dataset), SCHEMA), dataset, name)
    keys = {row["source_key"] for row in rows if row["clip_id"] != name}
    return str(keys.pop()) if len(keys) == 1 else name


def _find_rows(finder: ClipFinder, dataset: Path, name: str) -> list[dict[str, Any]]:
    """The rows with this id or source key, or else those of the video with this path."""
    if rows := finder.find_rows([name], "clip_id", "source_key").to_pylist():
        return list(rows)
    absolute = Path(name).absolute()
    real = os.path.realpath(name)
    parts = unicodedata.normalize("NFC", os.fsencode(absolute).decode(errors="replace")).split("/")
    near = finder.find_rows(["/".join(parts[at:]) for at in range(len(parts))], "source_key").to_pylist()
    if (same := [row for row in near if os.path.realpath(row["path"] or "") == real]) or not os.path.lexists(name):
        return same
    # A list may give its videos any key.
    is_named = pc.field("path").isin(["/".join(parts), os.fsencode(real).decode(errors="replace")])
    blocks = ClipTable(dataset).iter_blocks(["clip_id", "path"])
    if ids := [clip_id for _, block in blocks for clip_id in block.filter(is_named)["clip_id"].to_pylist()]:
        return list(finder.find_rows(ids, "clip_id").to_pylist())
    longest = max((row["source_key"] for row in near), key=len, default=None)  # the footage may have moved
    return [row for row in near if row["source_key"] == longest and not os.path.lexists(row["path"] or "")]


def _row(finder: ClipFinder, dataset: Path, clip: str, replaced: set[str]) -> tuple[dict[str, Any], int]:
    rows = _find_rows(finder, dataset, clip)
    found = [row for row in rows if row["clip_id"] == clip] or [row for row in rows if row.get("of_clip") is None]
    found = [row for row in found if row["clip_id"] not in replaced] or found
    if not found:
        raise UserError(
            f"{dataset} has no decided clip with the id or source key {clip}; to list its clips, run: "
            f"faceloom status {quote_path(dataset)} --clips"
        )
    if len(found) > 1:
        spans = ", ".join(f"{row['clip_id']} ({span(row)})" for row in found)
        raise UserError(f"{clip} is the source of {len(found)} clips in {dataset}; choose one by its id: {spans}")
    return found[0], found[0]["part"]


def _person(dataset: Path, row: Mapping[str, Any]) -> dict[str, Any]:
    """What ``people.parquet`` says of the track of ``row``; nothing if it does not have it."""
    track = pa.array([row.get("track") or row.get("of_clip") or row["clip_id"]])
    lanes = read_matching_lanes(dataset, "track", track, ["person", "person_name", "may_be"]).to_pylist()
    return dict(lanes[0]) if lanes else {}


def _read_rows(dataset: Path, file: str, column: str, clip: str) -> list[dict[str, Any]]:
    """The rows of ``file`` that have ``clip`` in ``column``; none if there is no such file."""
    try:
        if (source := open_if_exists(dataset, file)) is None:
            return []
        with pq.ParquetFile(source) as opened:
            rows = opened.read(use_threads=False)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{dataset / file} cannot be read ({error}); see what is damaged: faceloom verify {quote_path(dataset)}"
        ) from None
    return list(rows.filter(pc.equal(rows[column], clip)).to_pylist())


def _asked(statistics: Mapping[str, float], config: CurationConfig) -> list[Asked]:
    answers = []
    for rule in rules_under(config):
        value = float(evaluate(rule.value, statistics, config))
        threshold = float(evaluate(rule.threshold, statistics, config))
        margin = threshold - value if rule.at_most else value - threshold
        verdict = "passed" if margin >= 0 else "failed"
        if isnan(margin):
            verdict = "off" if isnan(threshold) and not statistics_in(rule.threshold) else "not reached"
        answers.append(
            Asked(rule.name, rule.scope, verdict, _known(value), rule.at_most, _known(threshold), _known(margin))
        )
    return answers


def _lies(dataset: Path, part: int, clip: str) -> list[Lies]:
    places = []
    for layer in sorted({BASE_LAYER, *layer_names(dataset)}):
        if not (own := _read_rows(dataset, index_path("", part, layer).as_posix(), "key", clip)):
            continue
        start = min(member["offset"] for member in own) - BLOCK
        end = max(member["offset"] + member["nbytes"] + len(padding(member["nbytes"])) for member in own)
        file = str(tar_path(dataset, part, layer).relative_to(dataset))
        places.append(Lies(layer, file, own[0]["sample"], start, end - start))
    return places


def _stretches(
    dataset: Path, config: CurationConfig, frames: int, of_clip: pa.Table, part: int
) -> list[dict[str, Any]]:
    rows = of_clip.select(list(dict.fromkeys([*COLUMNS, "track"])))
    table = build_stretch_table(
        rows, frames, read_part_sample_spans(dataset, part, rows, list_clips_without_span(rows), frames)
    )
    table = add_person_columns(dataset, table, rows)
    stretches = table.drop_columns(["dataset", "source_key", "seconds", "person_seconds"]).to_pylist()
    if any(each["rule"] == SHORT_SHOT_RULE for each in stretches):
        from faceloom.audit._cuts import add_cut_times  # slow to import

        stretches = add_cut_times(dataset, config, stretches, of_clip.to_pylist())
    return [{name: value for name, value in each.items() if name != "clip_id"} for each in stretches]


def _known(value: float) -> float | None:
    return None if isnan(value) else value
