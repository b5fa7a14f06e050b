import math

import pytest

from faceloom.curation.rules.expressions import Expression, choice, evaluate, setting, statistic, statistics_in
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.rules.table import RULES, Rule, first_failure
from tests.curation.rules.example_statistics import GOOD, LEAST_S, TABLE
from tests.lean import lean

# Thresholds for rules that are off by default, by section and setting. Here, every rule is on.
SWITCHED_ON: dict[str, dict[str, float]] = {
    "character": {"max_silhouette_share": 0.05, "max_passer_share": 0.02},
    "quality": {"max_held_s": 0.45, "max_clipped_share": 0.3, "min_contrast": 0.4, "max_colour_jump": 0.1},
    "motion": {"max_held_yaw_deg": 40, "min_expression_strength": 0.5},
    "people": {"max_photo_distance": 0.6},
    "sound": {"min_speech_share": 0.5, "max_still_lips_share": 0.2, "min_sync_gain": 0.1, "max_offset_ms": 120},
    "text": {"max_share": 0.01, "max_face_share": 0.05},
}
CONFIG = lean(SWITCHED_ON)


def test_a_clip_without_a_fault_passes() -> None:
    assert set(GOOD) == set(STATISTICS)
    assert first_failure(GOOD, CONFIG) is None
    assert first_failure(GOOD, lean()) is None


@pytest.mark.parametrize(("rule", "at", "beyond", "value", "threshold"), TABLE, ids=[row[0] for row in TABLE])
def test_a_rule_fires_beyond_its_threshold_and_not_at_it(
    rule: str, at: dict[str, float], beyond: dict[str, float], value: float, threshold: float
) -> None:
    assert first_failure({**GOOD, **at}, CONFIG) is None
    assert first_failure({**GOOD, **beyond}, CONFIG) == Rejected(rule, pytest.approx(value), pytest.approx(threshold))


def test_a_face_may_pass_in_px_and_still_be_too_small_for_the_smallest_window() -> None:
    # 0.15 of 360 lines is 54 px, less than the 64 of the other rule: this one bites where that one was relaxed.
    relaxed = lean({"character": {"min_face_px": 40}})
    assert first_failure({**GOOD, "face_height_px": 54.0}, relaxed) is None
    failure = first_failure({**GOOD, "face_height_px": 53.0}, relaxed)
    assert failure == Rejected("face_too_small_in_window", pytest.approx(53 / 360), 0.15)


def test_every_rule_is_in_this_table_and_switched_on() -> None:
    off = [rule.name for rule in RULES if math.isnan(evaluate(rule.threshold, GOOD, CONFIG))]
    assert off == [], "give them thresholds in SWITCHED_ON"
    assert [rule.name for rule in RULES if rule.name != "face_too_small_in_window"] == [row[0] for row in TABLE]
    assert len({rule.name for rule in RULES}) == len(RULES)


def test_a_long_clip_may_have_a_second_character_elsewhere() -> None:
    assert first_failure({**GOOD, "contested_share": 0.6, "clear_run_s": LEAST_S}, CONFIG) is None


def test_rules_stand_in_order_of_cost() -> None:
    stages = ["probe", "census", "track", "window", "flow"]
    order = [stages.index(rule.scope) for rule in RULES]
    assert order == sorted(order)


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.name)
def test_a_rule_reads_only_statistics_of_its_stage_or_before(rule: Rule) -> None:
    stages = ["probe", "census", "track", "window", "flow"]
    read = statistics_in(rule.value) | statistics_in(rule.threshold)
    assert read
    for name in read:
        assert stages.index(STATISTICS[name].scope) <= stages.index(rule.scope)


@pytest.mark.parametrize("row", TABLE, ids=[row[0] for row in TABLE])
def test_what_was_not_measured_decides_nothing(
    row: tuple[str, dict[str, float], dict[str, float], float, float],
) -> None:
    _, _, beyond, _, _ = row
    for name in beyond:
        assert first_failure({k: v for k, v in {**GOOD, **beyond}.items() if k != name}, CONFIG) is None
    nan = {**GOOD, **dict.fromkeys(beyond, math.nan)}
    assert first_failure(nan, CONFIG) is None
    assert first_failure({}, CONFIG) is None


def test_the_cheapest_broken_rule_is_named() -> None:
    broken = dict(GOOD)
    for _, _, beyond, _, _ in reversed(TABLE):
        broken |= beyond
    for rule, _, beyond, _, _ in TABLE:
        failure = first_failure(broken, CONFIG)
        assert failure is not None
        assert failure.rule == rule
        broken |= {name: GOOD[name] for name in beyond}
    assert first_failure(broken, CONFIG) is None


@pytest.mark.parametrize(
    ("limits", "threshold"),
    [
        ({"max_yaw_deg": 90, "max_pitch_deg": 60, "max_roll_deg": 60}, 2.0),
        ({"max_roll_deg": 45}, 1.5),
        ({"max_yaw_deg": 9}, 1),
    ],
)
def test_the_limit_on_all_of_the_pose_follows_those_on_its_angles(limits: dict[str, float], threshold: float) -> None:
    config = lean({"motion": limits})
    calm = {**GOOD, "yaw_p95_deg": 5.0}
    assert first_failure({**calm, "pose_p95": threshold - 0.01}, config) is None
    failure = first_failure({**calm, "pose_p95": threshold + 0.01}, config)
    assert failure == Rejected("pose", pytest.approx(threshold + 0.01), pytest.approx(threshold))


def test_thresholds_come_from_the_configuration() -> None:
    strict = lean({"motion": {"mode": "all", "max_yaw_deg": 10}, "window": {"min_frames": 49}, "video": {"fps": 24}})
    failure = first_failure(GOOD, strict)
    assert failure == Rejected("yaw", 15.0, 10.0)
    assert first_failure({**GOOD, "duration_s": 1.9}, strict) == Rejected("too_short", 1.9, 2.0)
    calm_head = {**GOOD, "head_range_deg": 4.0, "yaw_p95_deg": 5.0}
    assert first_failure(calm_head, strict) == Rejected("motion", 0.5, 1.0)


@pytest.mark.parametrize(
    ("threshold", "message"),
    [
        (setting("motion.max_yaw"), "reads motion.max_yaw, which the configuration does not have"),
        (setting("max_yaw_deg"), "reads max_yaw_deg, which the configuration does not have"),
        (setting("motion.mode"), "reads motion.mode, which is not a number"),
        (choice("motion.mode", any=1, both=2), "motion.mode is one of any, all"),
        (1 + choice("motion.modes", any=1, all=2), "reads motion.modes, which the configuration does not have"),
    ],
)
def test_a_rule_that_reads_a_setting_amiss_cannot_be_made(threshold: Expression, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        Rule("yaw", "window", statistic("yaw_p95_deg"), threshold)
