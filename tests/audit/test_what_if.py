import csv
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from faceloom.audit.what_if import WhatIf, what_if
from faceloom.config import load
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import Decision, read_ledger
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import RULES
from faceloom.curation.stored_settings import recorded_config
from faceloom.shards.dataset import DatasetRecord
from tests.curation.large_ledgers import made_up_ledger
from tests.curation.ledgers import CONFIG, decided, ledgers, table_of
from tests.lean import lean

Run = Callable[..., tuple[int, str, str]]

# Thresholds and nothing else, as (setting, stricter, looser).
THRESHOLDS = [
    ("motion.max_yaw_deg", 10, 90),
    ("motion.max_pitch_deg", 4, 90),
    ("motion.min_head_range_deg", 60, 0.1),
    ("character.min_face_px", 500, 1),
    ("character.max_face_frame_share", 0.1, 1),
    ("crop.max_pad_share", -1, 1),
    ("video.max_repeated_share", -1, 1),
]


def with_settings(*settings: tuple[str, Any]) -> CurationConfig:
    tree: dict[str, dict[str, Any]] = {}
    for path, value in settings:
        section, name = path.split(".")
        tree.setdefault(section, {})[name] = value
    return lean(tree)


def asked(decision: Decision, *settings: tuple[str, Any]) -> WhatIf:
    return what_if(table_of([decision]), CONFIG, with_settings(*settings))


def now_of(result: WhatIf) -> str:
    [(outcome, rule)] = [label for label, clips in result.funnel(result.now).items() if clips]
    return f"{outcome} {rule}".strip()


@settings(max_examples=50)
@given(ledgers, st.lists(st.sampled_from(THRESHOLDS), max_size=3, unique=True), st.booleans())
def test_the_funnels_add_up_to_the_manifest(rows: list[Decision], moved: list[tuple[str, Any, Any]], up: bool) -> None:
    result = what_if(table_of(rows), CONFIG, with_settings(*((name, a if up else b) for name, a, b in moved)))
    for decisions in (result.before, result.now):
        assert sum(result.funnel(decisions).values()) == len(rows)
    moves, then, now = result.moves(), result.funnel(result.before), result.funnel(result.now)
    for label in then.keys() | now.keys():
        gone = sum(clips for (a, _), clips in moves.items() if a == label)
        come = sum(clips for (_, b), clips in moves.items() if b == label)
        assert then.get(label, 0) - gone + come == now.get(label, 0)


@settings(max_examples=50)
@given(ledgers)
def test_under_the_same_configuration_nothing_moves(rows: list[Decision]) -> None:
    result = what_if(table_of(rows), CONFIG, CONFIG)
    assert result.affected == ()
    assert result.moves() == {}
    assert not result.recompute.any()
    expected: dict[tuple[str, str], int] = {}
    for row in rows:
        name = type(row.outcome).__name__.lower()
        label = (name, row.outcome.rule if isinstance(row.outcome, Rejected) else "")
        expected[label] = expected.get(label, 0) + 1
    assert {label: clips for label, clips in result.funnel(result.now).items() if clips} == expected


@settings(max_examples=50)
@given(ledgers, st.sampled_from(THRESHOLDS))
def test_a_threshold_moves_clips_one_way_only(rows: list[Decision], threshold: tuple[str, Any, Any]) -> None:
    name, stricter, looser = threshold
    table = table_of(rows)
    strict = what_if(table, CONFIG, with_settings((name, stricter)))
    loose = what_if(table, CONFIG, with_settings((name, looser)))
    assert all(b[0] == "rejected" for _, b in strict.moves())
    assert all(a[0] == "rejected" for a, _ in loose.moves())
    # Nothing that a looser threshold rejects is kept by a stricter one.
    rejected = loose.now.outcome == 1
    assert (strict.now.outcome[rejected] == 1).all()


def test_a_clip_that_lacks_its_sample_only_is_told_from_one_that_was_not_measured() -> None:
    seen = asked(decided(until="window", yaw_p95_deg=50.0), ("motion.max_yaw_deg", 60))
    unseen = asked(decided(until="census", face_height_px=60.0), ("character.min_face_px", 50))
    assert now_of(seen) == now_of(unseen) == "unknown"
    assert (seen.count(seen.would_be_kept), seen.count(seen.not_measured)) == (1, 0)
    assert (unseen.count(unseen.would_be_kept), unseen.count(unseen.not_measured)) == (0, 1)
    assert seen.recompute.all()
    assert unseen.recompute.all()


def test_what_not_even_the_kept_clips_have_is_not_missed() -> None:
    table = table_of([decided(), decided(until="window", yaw_p95_deg=50.0)])
    table = table.set_column(table.schema.names.index("pad_share"), "pad_share", pa.nulls(2, pa.float64()))
    result = what_if(table, CONFIG, with_settings(("motion.max_yaw_deg", 60)))
    assert result.would_be_kept.tolist() == [False, True]


def test_a_ledger_from_before_hands_were_looked_for_is_asked_like_any_other() -> None:
    table = table_of([decided(), decided(until="window", yaw_p95_deg=50.0)]).drop_columns("hand_share")
    was = recorded_config({"occlusion": {"max_occluded_share": 0.2}})
    now = load(CurationConfig, None, ["motion.max_yaw_deg=60"], base=was)
    assert what_if(table, was, was).moves() == {}
    assert what_if(table, was, now).would_be_kept.tolist() == [False, True]


def test_a_rule_that_was_off_knows_nothing_of_clips_in_which_its_statistic_was_not_measured() -> None:
    measured, unmeasured = decided(text_share=0.002), decided()
    del unmeasured.statistics["text_share"]
    limit = ("text.max_share", 0.01)
    assert now_of(asked(measured, limit)) == "kept"
    assert (
        now_of(asked(replace(measured, statistics={**measured.statistics, "text_share": 0.02}), limit))
        == "rejected text"
    )
    result = asked(unmeasured, limit)
    assert now_of(result) == "unknown"
    assert (result.count(result.would_be_kept), result.count(result.not_measured)) == (0, 1)


@pytest.mark.parametrize(
    ("setting", "changed", "outcome"),
    [
        (("census.fps", 4), {}, "unknown"),
        (("census.fps", 4), {"duration_s": 1.0}, "rejected too_short"),
        (("census.fps", 4), {"face_height_px": 10.0}, "unknown"),
        (("shots.min_content", 12), {"face_height_px": 10.0}, "rejected face_too_small"),
        (("shots.min_content", 12), {"yaw_p95_deg": 50.0}, "unknown"),
        (("crop.mode", "wide"), {}, "unknown"),
        (("crop.mode", "wide"), {"yaw_p95_deg": 50.0}, "rejected yaw"),
        (("window.min_frames", 40), {"duration_s": 3.0}, "rejected too_short"),
        (("window.min_frames", 40), {}, "unknown"),
        (("character.max_gap", 2), {"found_share": 1.0}, "kept"),
        (("character.max_gap", 2), {"found_share": 0.97}, "unknown"),
        (("crop.max_upscale", 2), {"upscale": 1.0}, "kept"),
        (("crop.max_upscale", 0.9), {"upscale": 1.0}, "unknown"),
        (("occlusion.hands", False), {}, "unknown"),
        (("occlusion.max_hand_share", 0.1), {"hand_share": 0.11}, "rejected hand"),
        (("flow.scale", 0.5), {}, "kept"),
        (("run.block_clips", 8), {}, "kept"),
    ],
)
def test_what_a_setting_makes_stale_is_no_longer_known(
    setting: tuple[str, Any], changed: dict[str, float], outcome: str
) -> None:
    assert now_of(asked(decided(**changed), setting)) == outcome


def test_other_limits_on_leaps_touch_only_clips_with_a_frame_between_old_and_new_limit() -> None:
    turn = [27.0, 0.0, 0.0, 0.0, 4.0, 0.0]  # by 27 degrees, where the picture changes four times as much as around it
    table = table_of([*map(decided, range(3)), decided(3, until="census", face_height_px=60.0)])
    before = table.drop_columns("leap_marks")
    table = before.append_column("leap_marks", pa.array([[], turn, None, None], pa.list_(pa.float64())))

    def now(*settings: tuple[str, Any]) -> list[int]:
        return what_if(table, CONFIG, with_settings(*settings)).now.outcome.tolist()

    kept, rejected, unknown = 0, 1, 3
    assert now(("continuity.max_turn_deg", 26)) == [kept, kept, unknown, rejected]
    assert now(("continuity.max_turn_deg", 28)) == [kept, unknown, unknown, rejected]
    assert now(("continuity.max_turn_deg", 28), ("motion.max_yaw_deg", 0.001)) == [rejected, unknown, unknown, rejected]
    assert what_if(before, CONFIG, with_settings(("continuity.max_turn_deg", 26))).now.outcome.tolist()[:3] == [3, 3, 3]


def test_a_window_that_was_not_recorded_may_pass_where_a_rule_asks_for_less() -> None:
    rejected = decided(until="window", yaw_p95_deg=60.0, windows=3.0)
    assert asked(rejected, ("motion.max_yaw_deg", 50)).other_window.all()
    assert not asked(rejected, ("motion.max_yaw_deg", 40)).other_window.any()
    assert not asked(rejected, ("motion.max_roll_deg", 20)).other_window.any()
    assert asked(rejected, ("motion.max_yaw_deg", 40), ("motion.max_roll_deg", 60)).other_window.all()
    assert not asked(decided(yaw_p95_deg=60.0, windows=1.0), ("motion.max_yaw_deg", 50)).other_window.any()


@pytest.mark.parametrize(("old", "new", "is_looser"), [(30, None, True), (None, 30, False), (30, 30, False)])
def test_a_rule_that_is_switched_off_lets_another_window_pass(old, new, is_looser) -> None:
    """The recorded window still fails `yaw`, but the two others may have failed only `profile`."""
    ledger = table_of([decided(until="window", yaw_p95_deg=60.0, yaw_p10_deg=10.0, windows=3.0)])
    configs = (with_settings(("motion.max_held_yaw_deg", limit)) for limit in (old, new))
    assert what_if(ledger, *configs).other_window.tolist() == [is_looser]


def test_a_kept_clip_whose_window_fails_now_may_have_another_that_passes() -> None:
    assert asked(decided(yaw_p95_deg=30.0, windows=3.0), ("motion.max_yaw_deg", 20)).other_window.all()
    assert not asked(decided(yaw_p95_deg=30.0, windows=1.0), ("motion.max_yaw_deg", 20)).other_window.any()


@pytest.mark.parametrize("changed", [("motion.max_yaw_deg", 20), ("crop.max_upscale", 1.1)])
def test_large_ledgers_are_decided_like_small_ones(changed: tuple[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    ledger, config = made_up_ledger(500), with_settings(changed)
    small = what_if(ledger, CONFIG, config)
    monkeypatch.setattr("faceloom.shards.contents.ledger_table.BATCH_ROWS", 37)
    large = what_if(ledger, CONFIG, config)
    assert small.moves() == large.moves() != {}
    for name in ("measured", "other_window", "recompute"):
        np.testing.assert_array_equal(getattr(small, name), getattr(large, name))


def test_further_windows_of_a_clip_are_no_clips_of_the_manifest() -> None:
    table = table_of([decided(), decided(), decided(yaw_p95_deg=40.0)])
    if "of_clip" in table.column_names:
        table = table.drop_columns("of_clip")
    table = table.append_column("of_clip", pa.array([None, "a", "a"], pa.string()))
    result = what_if(table, CONFIG, with_settings(("motion.max_yaw_deg", 20)))
    assert result.count(result.clip) == 1
    assert sum(result.funnel(result.now).values()) == 1
    assert result.moves() == {}
    assert result.now.outcome.tolist() == [0, 0, 1]


def test_the_command_shows_the_funnel_then_and_now(dataset: Path, run: Run) -> None:
    code, out, _ = run("what-if", dataset, "--set", "motion.max_yaw_deg=25")
    assert code == 0
    rows = [[cell.strip() for cell in line.split("│")[1:-1]] for line in out.splitlines() if "│" in line]
    assert ["kept", "", "4", "2", "-2"] in rows
    assert ["rejected", "yaw", "1", "3", "+2"] in rows
    assert ["kept", "rejected: yaw", "2"] in rows


def test_the_command_gives_json(dataset: Path, run: Run) -> None:
    code, out, _ = run("what-if", dataset, "--set", "motion.max_yaw_deg=90", "--json")
    found = json.loads(out)
    assert code == 0
    assert found["clips"] == 5
    assert found["before"] == {
        "kept": 4,
        "rejected": {rule.name: int(rule.name == "yaw") for rule in RULES},
        "failed": 0,
        "unknown": 0,
    }
    assert (found["now"]["kept"], found["now"]["rejected"]["yaw"], found["now"]["unknown"]) == (4, 0, 1)
    assert found["moves"] == [
        {"from": {"outcome": "rejected", "rule": "yaw"}, "to": {"outcome": "unknown", "rule": None}, "clips": 1}
    ]
    assert [change["setting"] for change in found["changes"]] == ["motion.max_yaw_deg"]


def test_the_clips_that_move_are_listed_with_what_was_compared(dataset: Path, tmp_path: Path, run: Run) -> None:
    table = tmp_path / "moves.csv"
    ledger = {row["clip_id"]: row for row in read_ledger(dataset).to_pylist()}
    expected = {clip for clip, row in ledger.items() if row["outcome"] == "kept" and row["yaw_p95_deg"] > 25}
    assert len(expected) == 2
    code, out, _ = run("what-if", dataset, "--set", "motion.max_yaw_deg=25", "--json", "--out", table)
    moved = json.loads(out)["moved_clips"]
    assert code == 0
    assert {each["clip_id"] for each in moved} == expected
    for each in moved:
        row = ledger[each["clip_id"]]
        assert (each["source"], each["start_s"], each["end_s"]) == (row["source_key"], row["t0_s"], row["t1_s"])
        assert each["from"] == {"outcome": "kept", "rule": None, "value": None, "threshold": None}
        assert each["to"] == {"outcome": "rejected", "rule": "yaw", "value": row["yaw_p95_deg"], "threshold": 25.0}
    with table.open(encoding="utf-8", newline="") as file:
        rows = list(csv.DictReader(file))
    assert [(row["clip_id"], row["new_reason"]) for row in rows] == [(each["clip_id"], "yaw") for each in moved]
    assert run("what-if", dataset, "--set", "motion.max_yaw_deg=25", "--out", table)[0] == 0  # its own file
    _, out, _ = run("what-if", dataset, "--set", "motion.max_yaw_deg=25", "--limit", 1)
    assert "the first 1 of 2" in out
    assert sum(clip in out for clip in expected) == 1
    (tmp_path / "notes.csv").write_text("mine")
    code, _, err = run("what-if", dataset, "--set", "motion.max_yaw_deg=25", "--out", tmp_path / "notes.csv")
    assert (code, "was not written by this command" in err) == (2, True)


def test_another_configuration_is_compared_as_a_whole(dataset: Path, tmp_path: Path, run: Run) -> None:
    (tmp_path / "mine.yaml").write_text("curate: {motion: {max_yaw_deg: 15}}")
    code, out, _ = run("what-if", dataset, "--config", tmp_path / "mine.yaml", "--json")
    assert code == 0
    assert json.loads(out)["now"]["kept"] == 1


def test_of_an_unfinished_dataset_what_is_decided_is_asked(dataset: Path, run: Run) -> None:
    assert run("what-if", dataset, "--json")[2] == ""
    (dataset / "ledger" / "part-00001.parquet").unlink()
    DatasetRecord.load(dataset).model_copy(update={"complete": False, "shards": (), "ledger": ()}).save(dataset)
    code, out, err = run("what-if", dataset, "--json")
    assert (code, json.loads(out)["clips"]) == (0, 3)
    assert "is not finished" in err


def test_bad_use_is_told_with_its_remedy(dataset: Path, tmp_path: Path, run: Run) -> None:
    code, _, err = run("what-if", dataset, "--set", "motion.max_yaw=25")
    assert (code, "nearest is motion.max_yaw_deg" in err) == (2, True)
    code, _, err = run("what-if", tmp_path / "nowhere")
    assert (code, "no readable dataset" in err) == (2, True)


@pytest.mark.parametrize(
    ("least", "other_in_crop", "now"), [(0.25, 0.0, "unknown"), (0.18, 0.0, "kept"), (0.25, np.nan, "kept")]
)
def test_a_crop_of_a_build_that_is_now_too_wide_is_to_be_made_again(least, other_in_crop, now):
    """Only where every second is taken are other people looked for, and only there does this setting limit the crop."""
    clip = decided(face_crop_share=0.2, other_in_crop=other_in_crop)
    assert now_of(asked(clip, ("character.min_face_window_share", least))) == now
