"""Ledgers of made-up statistics, as large as wanted, decided as a run decides."""

from collections.abc import Callable, Iterable
from itertools import pairwise
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import SCHEMA
from faceloom.curation.rules.expressions import evaluate, statistics_in
from faceloom.curation.rules.redecide import FAILED, KEPT, OUTCOMES, REJECTED, redecide
from faceloom.curation.rules.statistics import STATISTICS, Scope
from faceloom.curation.rules.table import RULES
from faceloom.shards.dataset import LEDGER_FOLDER, DatasetRecord, ManifestSummary, ledger_path
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables import relations
from faceloom.shards.side_tables.measures import MeasureColumn, MeasureRecord, write_block
from faceloom.shards.side_tables.people import PEOPLE_NAME
from faceloom.shards.side_tables.people import SCHEMA as PEOPLE_SCHEMA
from faceloom.storage.whole_files import make_folder
from tests.curation.rule_limits import limits
from tests.lean import lean

STAGES: tuple[Scope, ...] = ("probe", "census", "track", "window", "flow")
_FAILED_SHARE = 0.02


def made_up_ledger(rows: int, seed: int = 0, datasets: int = 3, all_statistics: bool = False) -> pa.Table:
    """A ledger under the default configuration; each rule rejects some.

    Measuring ends after the stage in which a rule rejects, unless ``all_statistics`` are asked for; some clips fail.
    """
    rng = np.random.default_rng(seed)
    columns = _statistics(rng, rows)
    config = lean()
    decided = redecide(columns, np.full(rows, KEPT, np.int8), config)
    outcome, rule = decided.outcome.copy(), decided.rule
    fails = rng.random(rows) < _FAILED_SHARE
    outcome[fails] = FAILED
    stages = np.array([STAGES.index(one.scope) for one in RULES])
    last = np.where(rule >= 0, stages[rule], len(STAGES) - 1)
    if all_statistics:
        last[:] = STAGES.index("window")
        last[outcome == KEPT] = len(STAGES) - 1
    last[fails] = np.minimum(last[fails], rng.integers(-1, len(STAGES), rows)[fails])
    for name, column in columns.items():
        column[last < STAGES.index(STATISTICS[name].scope)] = np.nan

    rejected = outcome == REJECTED
    names = np.array([one.name for one in RULES])
    keys = [f"talk/{i:07d}.mp4" for i in range(rows)]
    of = rng.integers(0, datasets, rows)
    values: dict[str, object] = {
        "clip_id": [f"{i:016x}" for i in rng.permutation(rows)],
        "dataset": [f"set-{n}" for n in of],
        "source_key": keys,
        "path": keys,
        "t0_s": np.zeros(rows),
        "licence": np.where(of == 0, "CC-BY-4.0", "research only"),
        "window": np.zeros(rows, np.int32),
        "outcome": np.array(OUTCOMES)[outcome],
        "rule": pa.array(names[rule], mask=~rejected),
        "value": pa.array(decided.value, mask=~rejected),
        "threshold": pa.array(decided.threshold, mask=~rejected),
        "stage": pa.array(np.full(rows, "probe"), mask=~fails),
        "error": pa.array(np.where(rng.random(rows) < 0.8, "TruncatedVideoError", "crash"), mask=~fails),
        "message": pa.array(np.full(rows, "it is cut short"), mask=~fails),
        **{name: pa.array(column, mask=np.isnan(column)) for name, column in columns.items()},
    }
    arrays = [
        pa.array(values[field.name], field.type) if field.name in values else pa.nulls(rows, field.type)
        for field in SCHEMA
    ]
    return pa.Table.from_arrays(arrays, schema=SCHEMA)


def with_stretches(ledger: pa.Table, each: int, seed: int = 0) -> pa.Table:
    """The ``ledger`` in which every clip that has not failed has ``each`` stretches of 1 to 8 s, in two face tracks.

    The first is the clip's sample, if it was kept. The others are rejected by random rules, with random values.
    """
    rng, rows = np.random.default_rng(seed), len(ledger)
    lengths = rng.uniform(1, 8, (rows, 2, each // 2))
    ends = lengths.cumsum(axis=2)
    outcomes = ledger["outcome"].to_numpy()
    kept = (np.arange(rows * each) % each == 0) & np.repeat(outcomes == "kept", each)
    fields = {
        "lane": np.tile(np.repeat([0, 1], each // 2), rows),
        "t0_s": (ends - lengths).ravel(),
        "t1_s": ends.ravel(),
        "outcome": np.where(kept, "kept", "rejected"),
        "rule": pa.array(rng.choice([rule.name for rule in RULES], rows * each), mask=kept),
        "value": pa.array(rng.uniform(1, 9, rows * each), mask=kept),
        "threshold": pa.array(np.ones(rows * each), mask=kept),
        "sample": pa.array(np.repeat(ledger["clip_id"].to_numpy(), each), mask=~kept),
        "face": np.repeat(np.sort(rng.random((2 * rows, 4))), each // 2, axis=0).tolist(),
    }
    kind = SCHEMA.field("stretches")
    columns = [
        pa.array(fields[field.name], field.type) if field.name in fields else pa.nulls(rows * each, field.type)
        for field in kind.type.value_type
    ]
    flat = pa.StructArray.from_arrays(columns, fields=list(kind.type.value_type))
    lists = pa.ListArray.from_arrays(
        np.arange(rows + 1, dtype=np.int32) * each, flat, mask=pa.array(outcomes == "failed")
    ).take(np.arange(rows))  # older versions of Parquet's writer refuse a null that covers items
    return ledger.set_column(SCHEMA.get_field_index("stretches"), kind, lists)


def as_built(rows: int, seed: int = 0, clips_per_source: int = 20) -> pa.Table:
    """A ledger as ``faceloom build`` writes it: sources in segments of a minute, with a row for each sample.

    A kept segment has about eight samples of two people, each followed by a rejected stretch. Some people are named.
    """
    rng = np.random.default_rng(seed)
    made = made_up_ledger(rows, seed)
    outcomes = made["outcome"].to_numpy()
    kept = np.flatnonzero(outcomes == "kept")
    samples = np.where(outcomes == "kept", rng.integers(1, 16, rows), 1)
    clip = np.repeat(np.arange(rows), samples)[:rows]
    own = np.searchsorted(clip, clip)
    window = np.arange(rows) - own
    ledger = made.take(np.where(window > 0, rng.choice(kept, rows), clip))
    ids, source, is_kept = made["clip_id"].combine_chunks(), clip // clips_per_source, outcomes[clip] == "kept"
    piece_s, face_track = 60.0 * (clip % clips_per_source), window % 2
    start_s = piece_s + 7.5 * (window // 2) + face_track
    end_s = start_s + rng.uniform(3, 4.1, rows)

    of = np.repeat(np.arange(rows), np.where(is_kept, 2, outcomes[clip] == "rejected"))
    sample = is_kept[of] & (np.diff(of, prepend=-1) > 0)
    fields = {
        "lane": pa.array(face_track[of], pa.int32()),
        "t0_s": np.where(is_kept[of] & ~sample, end_s[of], start_s[of]),
        "t1_s": np.where(sample, end_s[of], start_s[of] + np.where(is_kept[of], 6.5, 60)),
        "outcome": np.where(sample, "kept", "rejected"),
        "rule": pa.array(rng.choice([rule.name for rule in RULES], len(of)), mask=sample),
        "value": pa.array(rng.uniform(1, 9, len(of)), mask=sample),
        "threshold": pa.array(np.ones(len(of)), mask=sample),
        "sample": ids.take(pa.array(of, mask=~sample)),
    }
    faces = np.sort(rng.random((rows, 4)))[own[of] + face_track[of]]
    faces[:, ::2] = (faces[:, ::2] + face_track[of, None]) / 2  # side by side, or a drop of one would hit the other
    fields["face"] = pa.array(faces.tolist(), pa.list_(pa.float32()))
    flat = pa.StructArray.from_arrays([pa.array(each) for each in fields.values()], list(fields))
    offsets = np.searchsorted(own[of], np.arange(rows + 1)).astype(np.int32)
    keys = [f"talk/{number:07d}.mp4" for number in source]
    columns = {
        "clip_id": ids,
        "dataset": [f"set-{number % 3}" for number in source],
        "source_key": keys,
        "path": keys,
        "may_show": pa.array([f"person {number % 50}" for number in source], mask=source % 2 == 0),
        "t0_s": np.where(window > 0, start_s, piece_s),
        "t1_s": np.where(window > 0, end_s, piece_s + 60),
        "of_clip": ids.take(pa.array(own, mask=window == 0)),
        "window": window,
        "track": ids.take(pa.array(own + face_track, mask=~is_kept)),
        "lane": pa.array(face_track, mask=~is_kept),
        "stretches": pa.ListArray.from_arrays(offsets, flat, mask=pa.array(np.diff(offsets) == 0)),
    }
    for name, values in columns.items():
        field = SCHEMA.field(name)
        ledger = ledger.set_column(SCHEMA.get_field_index(name), field, pa.array(values).cast(field.type))
    return ledger


def in_fragments(ledger: pa.Table, rows: int) -> list[pa.Table]:
    """``ledger`` in fragments of about so many ``rows``. As in a run, a clip's further windows are in its fragment."""
    clips = np.flatnonzero(ledger["of_clip"].is_null().to_numpy())
    starts = np.unique(clips[np.searchsorted(clips, np.arange(0, len(ledger), rows), side="right") - 1])
    return [ledger.slice(start, stop - start) for start, stop in pairwise([*starts, len(ledger)])]


def _statistics(rng: np.random.Generator, rows: int) -> dict[str, npt.NDArray[np.float64]]:
    """Values of every statistic: those that a rule bounds mostly pass it, and now and then lie far beyond."""
    config = lean()
    columns = {name: rng.gamma(4.0, 1.0, rows) for name in STATISTICS}
    for limit in limits(RULES):
        (name,) = statistics_in(limit.value)
        threshold = float(evaluate(limit.threshold, {}, config))
        if threshold == 0:
            columns[name] = (rng.random(rows) < 0.02).astype(np.float64)
        elif limit.at_most:
            columns[name] = threshold * rng.gamma(2.0, 0.2, rows)
        else:
            columns[name] = threshold * (0.8 + rng.gamma(2.0, 1.0, rows))
    columns["pitch_median_deg"] *= rng.choice([-1, 1], rows)
    columns["windows"] = np.rint(columns["windows"])
    return columns


def write_ledger(root: Path, table: pa.Table, fragment_rows: int = 1024, config: CurationConfig | None = None) -> Path:
    """A dataset folder with this ledger and no samples, by its record curated under ``config`` or the defaults."""
    fragments = (table.slice(start, fragment_rows) for start in range(0, len(table), fragment_rows))
    return write_fragments(root, fragments, (config or lean()).model_dump(mode="json"), fragment_rows)


def write_fragments(root: Path, fragments: Iterable[pa.Table], config: dict, block_clips: int = 1024) -> Path:
    """Like :func:`write_ledger`, a fragment at a time. ``config`` is what the record has."""
    make_folder(root / LEDGER_FOLDER)
    rows = blocks = 0
    for fragment in fragments:
        pq.write_table(fragment, ledger_path(root, blocks))
        rows, blocks = rows + len(fragment), blocks + 1
    DatasetRecord(
        complete=True,
        config=config,
        config_fingerprint="0" * 64,
        fingerprints={},
        licences=("CC-BY-4.0",),
        manifest=ManifestSummary(sha256="", clips=rows, blocks=blocks, block_clips=block_clips),
    ).save(root)
    return root


def add_columns(root: Path) -> None:
    """Give most samples a ``score``, a ``mood`` of a few words, a ``remark`` of their own, and a language."""
    base = DatasetRecord.load(root)
    kinds = {"score": "number", "mood": "text", "remark": "text", "transcript_language": "text"}
    columns = tuple(MeasureColumn(name=name, kind=kind) for name, kind in kinds.items())
    record = MeasureRecord(name="added", columns=columns, base=base.checksum)
    rng = np.random.default_rng(0)
    for block in range(base.manifest.blocks):
        rows = pq.ParquetFile(ledger_path(root, block)).read(["clip_id", "outcome"])
        ids = rows["clip_id"].filter((rows["outcome"].to_numpy() == "kept") & (rng.random(len(rows)) < 0.9))
        values = [
            rng.normal(5, 2, len(ids)),
            pa.array([f"mood {number}" for number in range(12)]).take(rng.integers(0, 12, len(ids))),
            pc.binary_join_element_wise("what is said in the sample with the id", ids, " "),
            pa.array(["en", "de", ""]).take(rng.integers(0, 3, len(ids))),
        ]
        write_block(root, record, block, pa.table([ids, *values], record.arrow_schema.names))
    record.seal(root, base)


def add_people(root: Path, people: int) -> None:
    """Write nine of ten tracks as face tracks of so many ``people``. Every third person has a name."""
    with pq.ParquetWriter(root / PEOPLE_NAME, PEOPLE_SCHEMA) as writer:
        for block in range(DatasetRecord.load(root).manifest.blocks):
            rows = pq.read_table(
                ledger_path(root, block), columns=["clip_id", "of_clip", "track", "dataset", "source_key", "outcome"]
            )
            rows = rows.filter(
                pc.and_(pc.equal(rows["outcome"], "kept"), pc.equal(rows["clip_id"], get_track_ids(rows)))
            )
            random, face_tracks = np.random.default_rng(block), []
            for row in rows.filter(random.random(len(rows)) < 0.9).to_pylist():
                number = int(random.integers(people))
                who = {"person": f"p{number:06}", "person_name": None if number % 3 else f"set/name {number}"}
                face_track = {
                    "lane_id": row["clip_id"],
                    "track": row["clip_id"],
                    "part": block,
                    "lane": 0,
                    "t0_s": 0,
                    "t1_s": 9,
                }
                face_tracks.append(row | who | face_track | {"sure": True, "may_be": [], "chosen": True})
            writer.write_table(pa.Table.from_pylist(face_tracks, PEOPLE_SCHEMA))


def add_relations(root: Path) -> None:
    """Write what ``faceloom copies`` would: here, the tracks of a source are a group."""
    base = DatasetRecord.load(root)
    with pq.ParquetWriter(root / relations.RELATIONS_NAME, relations.SCHEMA) as writer:
        for block in range(base.manifest.blocks):
            rows = pq.ParquetFile(ledger_path(root, block)).read(
                ["clip_id", "of_clip", "track", "source_key", "outcome"]
            )
            rows = rows.filter(
                pc.and_(pc.equal(rows["outcome"], "kept"), pc.equal(rows["clip_id"], get_track_ids(rows)))
            )
            groups = rows["clip_id"].take(pc.index_in(rows["source_key"], rows["source_key"].combine_chunks()))
            writer.write_table(pa.table([rows["clip_id"], pa.nulls(len(rows), pa.string()), groups], relations.SCHEMA))


def add_vectors(root: Path, make: Callable[[list[str]], list[bytes | None]], model: str, hashes: list[str]) -> None:
    """Store what ``faceloom add … search`` would. ``make`` gives the packed vectors of some clip ids."""
    base = DatasetRecord.load(root)
    declaration = {"vectors": True, "settings": {"model": model}, "weights": hashes}
    columns = (MeasureColumn(name="search_failure", kind="text"),)
    record = MeasureRecord(name="search", columns=columns, base=base.checksum, declaration=declaration)
    for block in range(base.manifest.blocks):
        rows = pq.ParquetFile(ledger_path(root, block)).read(["clip_id", "outcome"])
        ids = rows.filter(pc.field("outcome") == "kept")["clip_id"].to_pylist()
        write_block(root, record, block, pa.table([ids, [None] * len(ids), make(ids)], record.file_schema))
    record.seal(root, base)
