"""What a dataset is made of, and choosing from it: caps hold, coverage beats chance, and order does not matter."""

import hashlib
import json
from collections import Counter
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from bench.scaling.composition import skewed_ledger, write
from faceloom.audit.page.page import write_page
from faceloom.curation.ledger import read_ledger
from faceloom.features.columns.table import join_table
from faceloom.managing.relations import relate
from faceloom.managing.repack import repack
from faceloom.shards.dataset import DatasetRecord, LaterRun
from faceloom.shards.format.ledger_columns import STRETCHES_TYPE
from faceloom.shards.query.quota import choose_samples
from faceloom.shards.query.running_composition import RunningComposition
from faceloom.shards.query.scratch_sql import open_scratch_database
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.shards.query.traits import compute_traits, read_traits
from faceloom.shards.side_tables.relations import RELATIONS_NAME
from faceloom.shards.verify import verify
from tests.curation.ledgers import write_whole_dataset
from tests.takedown.datasets import decision, take

LEDGER = skewed_ledger(4000)
MARKUP = "<img src=x onerror=alert(1)> [bold]:smile:"


def traits(tmp_path, rows, **config):
    """Of rows that give only what matters to a test."""
    rows = [{"clip_id": str(n), "outcome": "kept", "dataset": "set", "source_key": "a"} | r for n, r in enumerate(rows)]
    names = {name for row in rows for name in row}
    table = pa.table(
        {n: pa.array([r.get(n) for r in rows], STRETCHES_TYPE if n == "stretches" else None) for n in names}
    )
    return compute_traits(tmp_path, DatasetRecord.model_construct(config=config), [table])


def values(found, category):
    category = found.categories[category] if isinstance(category, str) else category
    return category.names.take(category.codes).to_pylist()


@pytest.fixture(scope="module")
def skewed(tmp_path_factory):
    root = write(tmp_path_factory.mktemp("skewed"), LEDGER, 700)
    return read_traits(root, DatasetRecord.load(root))


def chosen(found, **options):
    return set(found.clip_id.filter(choose_samples(found, parse_sample_quota(**options))).to_pylist())


def rows_of(clips):
    return LEDGER.filter(pa.array([clip in clips for clip in LEDGER["clip_id"].to_pylist()])).to_pandas()


@pytest.fixture
def small(tmp_path):
    """Four samples of Anna, two of a person with an awkward name, and one of an unnamed person."""
    anna = [decision(f"a{n}", "anna") for n in range(4)]
    blocks = [anna[:3], [anna[3], decision("b0", MARKUP), decision("no", kept=False)], [decision("b1", MARKUP)]]
    write_whole_dataset(tmp_path / "small", [*blocks[:2], [*blocks[2], decision("c")]])
    return tmp_path / "small"


def test_poses_of_former_algorithms_are_not_pooled_with_newer_ones(tmp_path):
    ledger = pa.table(
        {
            "clip_id": [*"abcde"],
            "outcome": ["kept"] * 5,
            "yaw_p95_deg": [5.0, 20.0, None, 5.0, 40.0],
            "made_by": [None, None, None, "0.8.0", "0.8.0"],
        }
    )
    later_run = LaterRun(version="0.8.0", config={}, config_fingerprint="", fingerprints={})
    grown = compute_traits(tmp_path, DatasetRecord.model_construct(config={}, runs=(later_run,)), [ledger])
    assert values(grown, "pose") == ["frontal (older)", "turned (older)", "unknown", "frontal", "turned far"]
    unchanged = compute_traits(tmp_path, DatasetRecord.model_construct(config={}), [ledger[:3]])
    assert values(unchanged, "pose") == ["frontal", "turned", "unknown"]


def test_take_prefers_the_clearest_face_of_each_source(tmp_path):
    rows = [{"source_key": "ab"[n // 8], "picture_clear_px": 20 * 1.25**n if n else None} for n in range(16)]
    for seed in range(3):
        assert chosen(traits(tmp_path, rows), take="2samples", seed=seed) == {"7", "15"}


def test_a_sample_lasts_as_its_stretch_its_export_its_span_or_its_frames(tmp_path):
    stretches = [{"t0_s": 1.0, "t1_s": 4.5, "sample": "1"}, {"t0_s": 4.5, "t1_s": 9.0}]
    rows = [
        {"outcome": "failed", "stretches": stretches},
        {"of_clip": "0", "track": "0", "t0_s": 1.0, "t1_s": 5.0},
        {"of_clip": "gone", "track": "gone", "t0_s": 1.0, "t1_s": 5.5},
        {"of_clip": "4", "t0_s": 2.0, "t1_s": 5.0},
        {"t0_s": 0.0, "t1_s": 600.0, "analysis_fps": 14.0},
        {"analysis_fps": 12.0, "shot_run_s": 3.25},
        {"track": "6", "t0_s": 0.0, "t1_s": 600.0, "analysis_fps": 14.0},
    ]
    assert traits(tmp_path, rows).seconds.tolist() == [3.5, 4.5, 3.0, 3.5, 3.25, 3.5]
    assert traits(tmp_path, rows, export={"seconds": 2.0}).seconds.tolist() == [3.5, 4.5, 2.0, 2.0, 2.0, 3.5]


def test_people_who_cannot_be_told_apart_count_as_one(tmp_path):
    rows = [
        {"source_key": "solo", "person_id": "anna"},
        {"source_key": "talk", "may_show": "anna", "track": "1"},
        {"source_key": "talk", "may_show": "anna", "track": "2"},
        {"source_key": "solo", "person_id": ""},
        {"source_key": "x"},
        {"source_key": "y"},
        {"source_key": "copy", "duplicate_of": "x"},
        {"dataset": "other", "person_id": "anna"},
    ]
    found = traits(tmp_path, rows)
    x, y = "unnamed, in set/x", "unnamed, in set/y"
    assert values(found, "person") == [*["set/anna"] * 4, x, y, x, "other/anna"]
    assert values(found, found.known)[:5] == ["named", "may show", "may show", "may show", "unnamed, in"]
    assert "faceloom copies" in found.notes[0]
    ids = [str(n) for n in range(8)]
    groups = {"clip_id": ids, "copy_of": pa.nulls(8, pa.string()), "person_group": list("00004447")}
    pq.write_table(pa.table(groups), tmp_path / RELATIONS_NAME)
    found = traits(tmp_path, [row | {"track": str(n)} for n, row in enumerate(rows)])
    assert values(found, "person")[3:7] == ["set/anna", *["unnamed, group 4"] * 3]
    assert not found.notes


def test_pose_and_expression_come_from_statistics_and_may_be_unknown(tmp_path):
    cases = [(5.0, 0.0, 0.04), (5.0, -20.0, 0.05), (15.0, 20.0, 0.08), (40.0, 0.0, None), (None, None, 0.06)]
    names = ("yaw_p95_deg", "pitch_median_deg", "expression_activity")
    found = traits(tmp_path, [dict(zip(names, case, strict=True)) for case in cases])
    assert values(found, "pose") == ["frontal", "up or down", "turned", "turned far", "unknown"]
    assert values(found, "activity") == ["calm", "moderate", "lively", "unknown", "moderate"]
    assert values(found, "expression") == ["unknown"] * 5


def test_a_held_expression_is_strong_and_take_looks_for_it(tmp_path):
    strengths = [0.65, 1.0, *[0.64] * 20]
    rows = [{"expression_strength": each, "expression_activity": 0.04} for each in strengths]
    found = traits(tmp_path, rows)
    assert values(found, "expression")[:3] == ["medium", "strong", "weak"]
    assert "activity" not in found.categories
    assert chosen(found, take="3samples") > {"0", "1"}


@pytest.mark.parametrize("order", [1, -1])
def test_in_a_grown_dataset_only_the_older_samples_have_an_unknown_expression(tmp_path, order):
    def block(name, activities, **columns):
        shared = {"outcome": "kept", "dataset": "set", "source_key": "a", **columns}
        rows = [{"clip_id": f"{name}{n}", "expression_activity": each} | shared for n, each in enumerate(activities)]
        return pa.Table.from_pylist(rows)

    blocks = [block("old", [0.09, *[0.04] * 9]), block("new", [0.06, *[0.04] * 9], expression_strength=1.0)][::order]
    record = DatasetRecord.model_construct(config={})
    found = compute_traits(tmp_path, record, blocks)
    assert values(found, "expression")[::order] == ["unknown"] * 10 + ["strong"] * 10
    assert chosen(found, take="3samples") > {"old0", "new0"}

    with open_scratch_database() as scratch:
        running = RunningComposition(tmp_path, record, scratch)
        for rows in blocks:
            running.add(rows, {})
        activities = running.finish(5)["categories"]["activity"]["values"]
    assert {value["name"]: value["samples"] for value in activities} == {"calm": 18, "moderate": 1, "lively": 1}


def test_without_strength_take_chooses_what_the_release_46e7f854_chose(tmp_path):
    activities = np.random.default_rng(0).normal(0.065, 0.015, len(LEDGER))
    ledger = LEDGER.drop_columns("expression_strength").append_column("expression_activity", [activities])
    former = compute_traits(tmp_path, DatasetRecord.model_construct(config={}), [ledger])
    clips = " ".join(sorted(chosen(former, take="0.5h")))
    assert hashlib.sha256(clips.encode()).hexdigest()[:16] == "6c6d27d19f3b528f"


def test_framing_is_derived_where_the_ledger_lacks_it(tmp_path):
    face = {"face_height_px": 240.0, "width_px": 1920.0, "height_px": 1080.0}
    rows = [face | {"upscale": 480 / 700}, face | {"upscale": 1.0, "face_crop_share": 0.1}, {}]
    assert values(traits(tmp_path, rows), "framing") == ["medium close-up", "medium shot", "unknown"]
    # Crops of 901 and 451 rows; the last has 480 or 832.
    rows = [face | {"upscale": upscale} for upscale in (832 / 901, 480 / 451, 1.0)]
    found = traits(tmp_path, rows, export={"sizes": [[832, 480], [480, 832]]})
    assert values(found, "framing") == ["medium shot", "close-up", "unknown"]


def test_caps_hold_and_leave_no_room(skewed):
    clips = chosen(skewed, max_per_person="1min", max_per_source="9samples")
    rows, left = rows_of(clips), rows_of(set(LEDGER["clip_id"].to_pylist()) - clips)
    people, sources = Counter(rows.person_id), Counter(rows.source_key)
    assert (max(people.values()), max(sources.values())) == (14, 9)  # of 49/12 s
    assert all(people[row.person_id] == 14 or sources[row.source_key] == 9 for row in left.itertuples())


@pytest.mark.parametrize("seed", range(2))
def test_the_hours_cover_every_category_better_than_any_of_twenty_random_choices(skewed, seed):
    def spread(rows):
        kinds = (
            *(rows.person_id, rows.source_key, rows.transcript_language),
            np.digitize(rows.yaw_p95_deg, [15, 30]),
            np.digitize(rows.expression_strength, [0.65, 1.0]),
            np.digitize(rows.face_crop_share, [0.3, 0.5]),
        )
        shares = [np.unique(kind, return_counts=True)[1] / len(rows) for kind in kinds]
        return np.array([np.exp(-(each * np.log(each)).sum()) for each in shares])

    rows, every = rows_of(chosen(skewed, take="0.5h", seed=seed)), LEDGER.drop_columns("stretches").to_pandas()
    assert len(rows) == int(1800 / (49 / 12))
    best = np.max([spread(every.sample(len(rows), random_state=n)) for n in range(20)], axis=0)
    assert np.all(spread(rows) > best), spread(rows) / best
    assert set(rows.person_id) == set(every.person_id)


@pytest.mark.parametrize("options", [{"take": "20min", "max_per_source": "20s"}, {"max_per_person": "3samples"}])
def test_the_choice_depends_on_the_seed_but_not_on_the_order(skewed, tmp_path, monkeypatch, options):
    first = chosen(skewed, **options)
    root = write(tmp_path, LEDGER.take(np.random.default_rng(1).permutation(len(LEDGER))), 300)
    monkeypatch.setattr("faceloom.shards.query.quota._SAMPLES_PER_BATCH", 7)
    assert chosen(read_traits(root, DatasetRecord.load(root)), **options) == first
    assert chosen(skewed, **options, seed=1) != first


def test_shorter_samples_fill_what_is_left(skewed):
    uneven = replace(skewed, seconds=np.random.default_rng(0).uniform(2.75, 4.1, len(skewed)))
    taken = choose_samples(uneven, parse_sample_quota(take="10min"))
    assert 600 - uneven.seconds[~taken].min() < uneven.seconds[taken].sum() <= 600.0001


def test_the_command_gives_shares_and_keeps_names_as_they_are(small, run, tmp_path):
    spoken = "".join(f"{decision(name).clip.clip_id},de\n" for name in ("a0", "c"))
    (tmp_path / "spoken.csv").write_text(f"clip_id,transcript_language\n{spoken}")
    join_table(small, tmp_path / "spoken.csv")
    made = json.loads(run("shards", "composition", small, "--json", "--top", 2)[1])
    people, languages = (made["categories"][name] for name in ("person", "language"))
    assert [(each["name"], each["samples"]) for each in people["values"]] == [("set/anna", 4), (f"set/{MARKUP}", 2)]
    assert people["others"] == {"distinct": 1, "samples": 1, "seconds": 4.083, "share": pytest.approx(1 / 7, 1e-3)}
    assert {each["name"]: each["samples"] for each in languages["values"]} == {"unknown": 5, "de": 2}
    code, text, _ = run("shards", "composition", small, "--max-per-person", "2samples", "--where", "person_id NOTNULL")
    assert (code, text.count("50.0 %")) == (0, 2)
    assert "4 of 6 samples" in text
    assert MARKUP in text


def test_the_page_shows_the_shares(small, tmp_path, visit):
    write_page(small, tmp_path / "audit.html")
    visit.open(tmp_path / "audit.html")
    assert visit.page.locator("#made-of-person th").all_inner_texts()[:2] == ["set/anna", f"set/{MARKUP}"]
    assert "57.1%" in visit.page.locator("#made-of-person tr").first.inner_text()


def test_a_repack_takes_what_the_condition_and_the_cap_allow_and_records_it(small, tmp_path, run):
    options = ("--max-per-person", "9s", "--seed", 3, "--where", "source_key != 'b0.mp4'", "--shuffle", 1)
    code, text, _ = run("shards", "repack", small, "--out", tmp_path / "new", *options)
    assert (code, verify(tmp_path / "new")) == (0, [])
    assert "--max-per-person 9s --seed 3: 4 of 6 samples" in text
    assert Counter(read_ledger(tmp_path / "new")["person_id"].to_pylist()) == {"anna": 2, MARKUP: 1, None: 1}
    recorded = DatasetRecord.load(tmp_path / "new").config["repacked_from"]["selection"]
    assert (recorded["max_per_person"], recorded["seed"]) == ({"value": 9.0, "unit": "s"}, 3)
    repack(small, tmp_path / "plain", 4)
    assert "selection" not in DatasetRecord.load(tmp_path / "plain").config["repacked_from"]


def test_what_was_taken_down_uses_up_nothing(small, tmp_path):
    relate([small])
    take([small])
    made = repack(small, tmp_path / "new", 4, take="3samples", max_per_person="1sample")
    assert sorted(key[0] for key in read_ledger(tmp_path / "new")["source_key"].to_pylist()) == ["b", "c"]
    assert any(note.endswith("less than --take 3samples") for note in made.notes)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        *((("--take", text), "a positive number with a unit") for text in ("10", "-1h", "nanh", "1,5h", "10m", "")),
        (("--max-per-source", "0min"), "would select nothing"),
        (("--max-per-person", "1.5samples"), "whole number"),
        (("--max-per-person", "2s"), "less than one sample, which lasts 4.083 s"),
        (("--seed", "1"), "no effect"),
        (("--take", "1h", "--seed", "-1"), "0 or more"),
    ],
)
def test_senseless_values_are_refused(small, tmp_path, run, options, message):
    code, _, error = run("shards", "repack", small, "--out", tmp_path / "new", *options)
    assert code == 2
    assert message in " ".join(error.split())
    assert not (tmp_path / "new").exists()
