"""``what-if`` and ``audit`` read a ledger in batches. That changes no result, and they hold no more than a few."""

import csv
import json
import tracemalloc
from collections import Counter, defaultdict
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from ray import cloudpickle

from faceloom.audit.page.histograms import HistogramBuilder
from faceloom.audit.what_if import what_if, what_if_of
from faceloom.curation.ledger import read_ledger
from faceloom.curation.stored_settings import store_config
from faceloom.errors import UserError
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.query.composition import compute_composition
from faceloom.shards.query.scratch_sql import open_scratch_database
from faceloom.shards.query.traits import read_traits
from faceloom.shards.side_tables.measures import read_measure_values, read_measures
from tests.audit.page_data import contents, unpacked
from tests.curation.large_ledgers import add_columns, add_people, add_relations, as_built, in_fragments, write_fragments
from tests.curation.ledgers import CONFIG, decided, table_of
from tests.lean import lean

EVERY_SECOND = store_config(lean(character={"each": True}))
YAW = "--set=motion.max_yaw_deg=25"
LEDGER = as_built(600, clips_per_source=4)


def to_last_digit(value):
    """The page rounds to four decimals, so a sum in another order may differ in the last one."""
    if isinstance(value, dict):
        return {key: to_last_digit(item) for key, item in value.items()}
    if isinstance(value, list):
        return [*map(to_last_digit, value)]
    return pytest.approx(value, abs=1.5e-4) if isinstance(value, float) else value


@pytest.fixture(autouse=True)
def small(monkeypatch):
    """Every fragment is a batch, and little fits into the page."""
    monkeypatch.setattr("faceloom.shards.contents.ledger_table.BATCH_ROWS", 1)
    monkeypatch.setattr("faceloom.curation.accounting.sources._GROUP_ROWS", 150)
    monkeypatch.setattr("faceloom.curation.accounting.sources._SPOOLED_BYTES", 1)
    monkeypatch.setattr("faceloom.shards.query.scratch_sql._ROWS_PER_BATCH", 7)
    monkeypatch.setattr("faceloom.audit.page.histograms._MIN_TAIL_VALUES", 20)
    monkeypatch.setattr("faceloom.audit.page.timelines.sampler.MAX_TIMELINE_STRETCHES", 200)
    monkeypatch.setattr("faceloom.audit.page.timelines.sampler._HELD_TABLES", 2)
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))


def spread(ledger):
    """The same clips, each with its windows, in a random order."""
    clip = np.cumsum(ledger["of_clip"].is_null().to_numpy())
    return ledger.take(np.argsort(np.random.default_rng(0).random(clip[-1] + 1)[clip], kind="stable"))


def built(root, ledger, rows, config=EVERY_SECOND):
    write_fragments(root, in_fragments(ledger, rows), config)
    add_columns(root)
    return root


def covered_s(rows, samples):
    """The length of the union of these samples in each source."""
    spans = defaultdict(list)
    for row in rows:
        spans[row["source_key"]] += [(s["t0_s"], s["t1_s"]) for s in row["stretches"] or () if s["sample"] in samples]
    total_s = 0.0
    for own in spans.values():
        reached_s = 0.0
        for start_s, end_s in sorted(own):
            total_s += max(0, end_s - max(start_s, reached_s))
            reached_s = max(reached_s, end_s)
    return total_s


@pytest.mark.parametrize("order", [np.arange(600), np.random.default_rng(0).permutation(600)], ids=["run", "repack"])
def test_what_if_counts_what_a_loop_over_the_rows_counts(order, tmp_path, run):
    rows = LEDGER.to_pylist()
    # One clip loses all its samples, and has other windows to try.
    turned = next(row["clip_id"] for row in rows if row["outcome"] == "kept")
    for row in rows:
        if turned in (row["clip_id"], row["of_clip"]):
            row.update(yaw_p95_deg=40.0, windows=3.0)
    ledger = pa.Table.from_pylist(rows, LEDGER.schema).take(order)
    root = write_fragments(tmp_path / "set", [ledger.slice(at, 100) for at in range(0, 600, 100)], EVERY_SECOND)
    found = json.loads(run("what-if", root, YAW, "--json", "--limit=9", "--out", tmp_path / "moves.csv")[1])

    rows = ledger.to_pylist()
    kept = {row["clip_id"] for row in rows if row["outcome"] == "kept"}
    lost = {row["clip_id"] for row in rows if row["clip_id"] in kept and row["yaw_p95_deg"] > 25}
    clips = [row for row in rows if row["of_clip"] is None]
    listed = list(csv.DictReader((tmp_path / "moves.csv").read_text().splitlines()))
    assert [row["clip_id"] for row in listed if row["outcome"] == "kept"] == [
        row["clip_id"] for row in clips if row["clip_id"] in lost
    ]
    assert [move["clip_id"] for move in found["moved_clips"]] == [row["clip_id"] for row in listed[:9]]
    assert found["now"]["kept"] == sum(row["clip_id"] in kept - lost for row in clips)
    with_a_sample = {row["of_clip"] or row["clip_id"] for row in rows if row["clip_id"] in kept - lost}
    with_others = {row["of_clip"] or row["clip_id"] for row in rows if row["clip_id"] in lost and row["windows"] > 1}
    assert found["to_recompute"] == len(with_others - with_a_sample) > 0
    times = [len(kept), len(kept - lost), covered_s(rows, kept), covered_s(rows, kept - lost)]
    assert list(found["time"].values())[:4] == pytest.approx(times)


def test_what_one_batch_shows_holds_for_the_rows_of_all():
    def asked(rows, **changed):
        config = lean(changed)
        return what_if(table_of(rows), CONFIG, config), what_if(table_of(rows[::-1]), CONFIG, config)

    # A statistic that a kept clip lacks is not needed.
    rows = [decided(yaw_p95_deg=60.0, sharpness=np.nan), decided(sharpness=np.nan)]
    assert [each.count(each.would_be_kept) for each in asked(rows, motion={"max_yaw_deg": 70})] == [1, 1]
    rows[1] = decided(sharpness=1e6)
    assert [each.count(each.not_measured) for each in asked(rows, motion={"max_yaw_deg": 70})] == [1, 1]
    # A rule that is switched on can be asked if any clip has its statistic.
    rows = [decided(text_share=np.nan), decided(text_share=0.0)]
    assert [each.funnel(each.now)["kept", ""] for each in asked(rows, text={"max_share": 0.5})] == [2, 2]
    assert [each.funnel(each.now)["kept", ""] for each in asked(rows[:1], text={"max_share": 0.5})] == [0, 0]
    # A rule that is looser for any clip may let another window pass.
    rows = [decided(yaw_p95_deg=60.0, roll_p95_deg=np.nan, windows=3.0), decided()]
    assert [each.count(each.other_window) for each in asked(rows, motion={"max_roll_deg": 80})] == [1, 1]


def test_fragments_of_an_earlier_version_have_null_in_later_columns(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.shards.contents.ledger_table.BATCH_ROWS", 100)  # still less than a fragment
    first, second = in_fragments(LEDGER, 300)
    root = write_fragments(tmp_path, [first.drop_columns(["leap_marks", "sharpness", "stretches"]), second], {})
    changed = lean(continuity={"min_sudden_ratio": 9})
    found, expected = (
        what_if_of(root, None, ["continuity.min_sudden_ratio=9"]),
        what_if(read_ledger(root), CONFIG, changed),
    )
    assert np.array_equal(found.affected[0].rows, expected.affected[0].rows)
    rows = read_ledger(root, ["outcome", "sharpness"]).to_pylist()
    measured = [row["sharpness"] for row in rows[len(first) :] if row["outcome"] == "kept"]
    (card,) = (card for card in contents(root)["by_rule"]["cards"] if card["name"] == "blurred")
    assert card["nearest"][0][0]["value"] == pytest.approx(min(measured), abs=1e-3)


@pytest.mark.parametrize("far_apart", [False, True])
def test_the_page_has_what_the_whole_ledger_gives(far_apart, tmp_path, monkeypatch):
    ledger = spread(LEDGER) if far_apart else LEDGER
    root, rows = built(tmp_path / "set", ledger, 100, {}), ledger.to_pylist()
    if far_apart:
        add_relations(root)
        add_people(root, 20)
    named = [rows[-1]["source_key"]] * far_apart
    page = contents(root, frames_of=named)

    kept = {row["clip_id"] for row in rows if row["outcome"] == "kept"}
    assert page["time"]["kept_seconds"] == pytest.approx(covered_s(rows, kept))
    assert page["time"]["sources"] == len({row["source_key"] for row in rows})
    listed = [key for _, key, _ in json.loads(unpacked(page["time"]["listed"]))]
    assert listed[: len(named)] == named
    assert 1 < len(listed) < page["time"]["sources"]

    assert page["samples"] == len(kept)
    assert Counter(page["outcomes"]) == Counter(row["outcome"] for row in rows if row["of_clip"] is None)

    assert {each["licence"]: each["clips"] for each in page["licences"]} == Counter(row["licence"] for row in rows)
    failed = Counter(row["error"] for row in rows if row["outcome"] == "failed")
    assert {each["error"]: each["clips"] for each in page["failures"]} == failed
    values = read_measure_values(root, read_measures(root)[0])
    for column in page["added"]["columns"][1:]:
        assert column["values"] == list(map(list, Counter(values[column["name"]].to_pylist()).most_common(8)))
    made_of = compute_composition(read_traits(root, DatasetRecord.load(root)), 8)
    assert page["composition"] == json.loads(json.dumps(made_of), parse_float=lambda text: round(float(text), 4))

    monkeypatch.setattr("faceloom.shards.contents.ledger_table.BATCH_ROWS", 600)
    assert contents(root, frames_of=named) == to_last_digit(page)


def test_the_charts_of_a_build_have_all_its_time_whatever_the_batches(tmp_path, monkeypatch):
    page = contents(root := built(tmp_path / "set", spread(LEDGER), 100))
    cards = {card["name"]: card for card in page["by_rule"]["cards"]}
    for cost in (each for each in page["time"]["spent"] if each["outcome"] == "rejected"):
        assert cards[cost["because"]]["lost"] == pytest.approx([cost["seconds"], cost["full_seconds"]], abs=1e-3)
    yaws = sorted((row["yaw_p95_deg"], row["source_key"]) for row in LEDGER.to_pylist() if row["outcome"] == "kept")
    nearest = [yaws[-1][0], max(yaw for yaw, source in yaws if source != yaws[-1][1])]
    assert [each["value"] for each in cards["yaw"]["nearest"][0]] == pytest.approx(nearest, abs=1e-3)
    monkeypatch.setattr("faceloom.shards.contents.ledger_table.BATCH_ROWS", 600)
    assert contents(root) == to_last_digit(page)


def test_tasks_that_share_no_memory_make_the_same_page(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    root, tasks = built(Path("set"), spread(LEDGER), 200), Counter()
    page = contents(root)

    def apart(function, items, unit, _total=None):
        for item in items:
            tasks[unit] += 1
            work, given = cloudpickle.loads(cloudpickle.dumps((function, item)))
            with monkeypatch.context() as node:
                node.chdir(root)
                result = cloudpickle.dumps(work(given))
            yield cloudpickle.loads(result)

    patches = {"survey.is_connected": lambda: True, "survey._MIN_BLOCKS_FOR_TASKS": 1, "survey.map_tasks": apart}
    for name, value in (patches | {"timelines.compression.map_tasks": apart}).items():
        monkeypatch.setattr(f"faceloom.audit.page.{name}", value)
    assert contents(root, on_cluster=True) == page
    assert tasks == {"subject": 3, "timeline group": 1}


def test_a_histogram_spans_all_but_the_outermost_values_of_all_batches():
    values = np.concatenate([np.full(10, -900.0), [-70, 90], np.full(10, 900.0), np.linspace(0, 1, 4978)])
    counting, batches = HistogramBuilder((), countable=False), np.split(values, 100)
    for batch in batches:
        counting.survey(batch)
    for batch in batches:
        counting.count(batch, batch > 0)
    drawn = counting.histogram
    assert (drawn.low, drawn.low + drawn.step * (len(drawn.kept) - 1), drawn.below, drawn.above) == (-70, 90, 10, 10)


def test_a_fragment_that_changes_between_two_readings_is_named_and_a_new_one_is_left_out(tmp_path):
    fragments = LedgerTable(write_fragments(tmp_path, in_fragments(LEDGER, 300), {}))
    pq.write_table(LEDGER, ledger_path(tmp_path, 2))
    assert sum(map(len, fragments.iter_batches(["outcome"]))) == 600
    pq.write_table(LEDGER.slice(0, 9), ledger_path(tmp_path, 1))
    with pytest.raises(UserError, match=r"part-00001\.parquet changed"):
        list(fragments.iter_batches(["outcome"]))


def test_a_full_temporary_folder_is_named():
    def fill():
        with open_scratch_database() as scratch:
            scratch.run("SET memory_limit='16MiB'; SET max_temp_directory_size='1MiB'")
            list(scratch.select("SELECT DISTINCT range FROM range(5000000)"))

    with pytest.raises(UserError, match="set TMPDIR to another folder"):
        fill()


@pytest.fixture(scope="module")
def large(tmp_path_factory):
    return built(tmp_path_factory.mktemp("large"), spread(as_built(20_000)), 1000)


@pytest.mark.parametrize("command", ["what-if", "audit", "status"])
def test_the_ledger_is_read_twice_and_never_held(command, large, tmp_path, run, monkeypatch):
    monkeypatch.setattr("faceloom.curation.accounting.sources._GROUP_ROWS", 2000)
    read, held, reads = pq.ParquetFile.read, [], Counter()
    opened = pq.ParquetFile.__init__

    def opening(file, source, **options):
        file.of_ledger = isinstance(source, Path) and source.parent.name == "ledger"
        reads[source] += file.of_ledger
        opened(file, source, **options)

    def reading(file, *arguments, **options):
        if file.of_ledger:
            if not held:
                tracemalloc.start()
            held.append(pa.total_allocated_bytes() + tracemalloc.get_traced_memory()[0])
            if len(held) == 40:
                tracemalloc.stop()
        return read(file, *arguments, **options)

    whole = read_ledger(large).nbytes
    monkeypatch.setattr(pq.ParquetFile, "__init__", opening)
    monkeypatch.setattr(pq.ParquetFile, "read", reading)
    try:
        if command == "audit":
            contents(large)
        else:
            options = [YAW, "--out", tmp_path / "moves.csv"] if command == "what-if" else []
            assert run(command, large, *options)[0] == 0
    finally:
        tracemalloc.stop()
    assert list((+reads).values()) == [2] * 20
    # From the third batch of each reading on, because the first ones load modules and fill buffers.
    growth = [max(held[at : at + 18]) - held[at] for at in (2, 22)]
    assert max(growth) < whole / 8
