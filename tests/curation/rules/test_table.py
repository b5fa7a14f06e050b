import math

import pytest

from faceloom.curation.rules.expressions import Expression, choice, evaluate, setting, statistic, statistics_in
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.rules.table import RULES, Rule, first_failure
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
LEAST_S = 32 / 12  # 33 frames at 12 fps

# A clip without a fault.
GOOD = {
    "duplicate": 0.0,
    "photo": 0.0,
    "audio_only": 0.0,
    "damaged": 0.0,
    "slowed_by": 1.0,
    "sped_up_by": 1.0,
    **dict.fromkeys(("stereo_3d", "declared_generated", "sideways", "swapped_colours"), 0.0),
    "width_px": 1280.0,
    "height_px": 720.0,
    "source_fps": 25.0,
    "duration_s": 8.0,
    "analysis_fps": 12.0,
    "repeated_share": 0.0,
    "bars_share": 0.0,
    "inset": 0.0,
    "face_run_s": 8.0,
    "contested_share": 0.0,
    "contested_run": 0.0,
    "clear_run_s": 8.0,
    "background_faces": 0.0,
    "people": 1.0,
    "posters": 0.0,
    "mirrors": 0.0,
    "photo_distance": 0.4,
    "face_height_px": 200.0,
    "face_frame_share": 0.28,
    "cuts": 0.0,
    "dissolves": 0.0,
    "leaps": 0.0,
    "found_share": 1.0,
    "track_run_s": 8.0,
    "shot_run_s": 8.0,
    "single_run_s": 8.0,
    "ungraded": 0.0,
    **dict.fromkeys(("held_s", "replayed_share", "clipped_share", "colour_jump"), 0.0),
    "contrast": 0.7,
    "combed_share": 0.0,
    "windows": 3.0,
    "outside_share": 0.0,
    "poster_in_crop": 0.0,
    "other_in_crop": 0.0,
    "silhouette_share": 0.0,
    "passer_share": 0.0,
    "overlay_share": 0.0,
    "headroom": 0.5,
    "off_centre": 0.05,
    "face_crop_share": 0.3,
    "mirror_in_crop": 0.0,
    "frozen_share": 0.0,
    "sharpness": 200.0,
    "occluded_share": 0.0,
    "no_audio": 0.0,
    "audio_gain_db": 0.0,
    "hand_share": 0.0,
    "speech_share": 0.8,
    "still_lips_share": 0.02,
    "sync_offset_ms": 15.0,
    "sync_gain": 0.6,
    "text_share": 0.0,
    "face_text_share": 0.0,
    "identity_shift_cm": 0.15,
    "shot_identity_shift_cm": 0.1,
    "identity_similarity": 0.8,
    "yaw_range_deg": 12.0,
    "pitch_range_deg": 6.0,
    "roll_range_deg": 5.0,
    "head_range_deg": 12.0,
    "head_geodesic_range_deg": 14.0,
    "mouth_aspect_range": 0.4,
    "lip_gap_range_cm": 1.5,
    "jaw_open_range": 0.3,
    "expression_activity": 0.07,
    "expression_strength": 1.0,
    "yaw_p95_deg": 15.0,
    "yaw_p10_deg": 3.0,
    "pitch_median_deg": -8.0,
    "pitch_p95_deg": 5.0,
    "roll_p95_deg": 5.0,
    "pose_p95": 0.33,
    "speed_p95_deg_s": 40.0,
    "motion_score": 1.9,
    "upscale": 1.0,
    "pad_share": 0.0,
    "flow_mean_px": 1.0,
    "flow_p995_px": 12.0,
}
STILL = {
    "head_range_deg": 2.0,
    "mouth_aspect_range": 0.01,
    "lip_gap_range_cm": 0.01,
    "jaw_open_range": 0.01,
    "expression_activity": 0.001,
}

# rule, what is changed to sit at its threshold, what is changed to break it, the value and threshold it then reports
TABLE = [
    ("duplicate", {"duplicate": 0.0}, {"duplicate": 1.0}, 1, 0),
    ("photo", {"photo": 0.0}, {"photo": 1.0}, 1, 0),
    ("audio_only", {"audio_only": 0.0}, {"audio_only": 1.0}, 1, 0),
    ("damaged", {"damaged": 0.0}, {"damaged": 1.0}, 1, 0),
    ("stereo_3d", {"stereo_3d": 0.0}, {"stereo_3d": 1.0}, 1, 0),
    ("slow_motion", {"slowed_by": 1.0}, {"slowed_by": 4.0}, 4, 1),
    ("time_lapse", {"sped_up_by": 1.0}, {"sped_up_by": 4.0}, 4, 1),
    ("too_short", {"duration_s": LEAST_S}, {"duration_s": 2.6}, 2.6, LEAST_S),
    ("too_few_frames", {"repeated_share": 0.3}, {"repeated_share": 0.31}, 0.31, 0.3),
    ("crowd", {"people": 9.0}, {"people": 10.0}, 10.0, 9),
    ("sideways", {"sideways": 0.0}, {"sideways": 1.0}, 1, 0),
    ("swapped_colours", {"swapped_colours": 0.0}, {"swapped_colours": 1.0}, 1, 0),
    ("no_face", {"face_run_s": LEAST_S}, {"face_run_s": 0.0}, 0, LEAST_S),
    (
        "second_face",
        {"contested_share": 0.05, "clear_run_s": 0.0},
        {"contested_share": 0.06, "clear_run_s": 2.6},
        0.06,
        0.05,
    ),
    ("inset", {"inset": 0.7}, {"inset": 0.75}, 0.75, 0.7),
    ("face_too_small", {"face_height_px": 64.0}, {"face_height_px": 63.9}, 63.9, 64),
    ("face_too_large", {"face_frame_share": 0.85}, {"face_frame_share": 0.86}, 0.86, 0.85),
    ("other_person", {"photo_distance": 0.6}, {"photo_distance": 0.61}, 0.61, 0.6),
    ("face_lost", {"track_run_s": LEAST_S}, {"track_run_s": 2.5}, 2.5, LEAST_S),
    ("shot_too_short", {"shot_run_s": LEAST_S}, {"shot_run_s": 2.5}, 2.5, LEAST_S),
    ("second_face_in_shot", {"single_run_s": LEAST_S}, {"single_run_s": 2.5}, 2.5, LEAST_S),
    ("no_window", {"windows": 1.0}, {"windows": 0.0}, 0, 1),
    ("face_outside", {"outside_share": 0.1}, {"outside_share": 0.11}, 0.11, 0.1),
    ("poster", {"poster_in_crop": 0.0}, {"poster_in_crop": 0.1}, 0.1, 0),
    ("mirror", {"mirror_in_crop": 0.0}, {"mirror_in_crop": 0.1}, 0.1, 0),
    ("other_face", {"other_in_crop": 0.0}, {"other_in_crop": 0.1}, 0.1, 0),
    ("other_body", {"silhouette_share": 0.05}, {"silhouette_share": 0.1}, 0.1, 0.05),
    ("frozen", {"frozen_share": 0.3}, {"frozen_share": 0.31}, 0.31, 0.3),
    ("held", {"held_s": 0.45}, {"held_s": 0.5}, 0.5, 0.45),
    ("replayed", {"replayed_share": 0}, {"replayed_share": 0.1}, 0.1, 0),
    ("overexposed", {"clipped_share": 0.3}, {"clipped_share": 0.4}, 0.4, 0.3),
    ("washed_out", {"contrast": 0.4}, {"contrast": 0.3}, 0.3, 0.4),
    ("colour_jump", {"colour_jump": 0.1}, {"colour_jump": 0.2}, 0.2, 0.1),
    ("blurred", {"sharpness": 30.0}, {"sharpness": 29.0}, 29, 30),
    ("passer", {"passer_share": 0.02}, {"passer_share": 0.1}, 0.1, 0.02),
    ("overlay", {"overlay_share": 0.0}, {"overlay_share": 0.01}, 0.01, 0),
    ("head_cut_off", {"headroom": 0.1}, {"headroom": 0.05}, 0.05, 0.1),
    ("off_centre", {"off_centre": 0.27}, {"off_centre": 0.3}, 0.3, 0.27),
    ("identity", {"identity_shift_cm": 0.42}, {"identity_shift_cm": 0.43}, 0.43, 0.42),
    ("identity_in_shot", {"shot_identity_shift_cm": 0.42}, {"shot_identity_shift_cm": 0.43}, 0.43, 0.42),
    ("identity_looks", {"identity_similarity": 0.35}, {"identity_similarity": 0.34}, 0.34, 0.35),
    ("yaw", {"yaw_p95_deg": 45.0}, {"yaw_p95_deg": 45.1}, 45.1, 45),
    ("profile", {"yaw_p10_deg": 40.0}, {"yaw_p10_deg": 41.0}, 41, 40),
    ("pitch_median", {"pitch_median_deg": -30.0}, {"pitch_median_deg": -31.0}, 31, 30),
    ("pitch", {"pitch_p95_deg": 30.0}, {"pitch_p95_deg": 31.0}, 31, 30),
    ("roll", {"roll_p95_deg": 30.0}, {"roll_p95_deg": 31.0}, 31, 30),
    ("pose", {"pose_p95": 1.0}, {"pose_p95": 1.01}, 1.01, 1),
    ("occluded", {"occluded_share": 0.2}, {"occluded_share": 0.21}, 0.21, 0.2),
    ("speed", {"speed_p95_deg_s": 240.0}, {"speed_p95_deg_s": 241.0}, 241, 240),
    ("motion", {**STILL, "head_range_deg": 8.0}, STILL, 0.25, 1),
    ("weak_expression", {"expression_strength": 0.5}, {"expression_strength": 0.49}, 0.49, 0.5),
    ("upscale", {"upscale": 480 / 360}, {"upscale": 480 / 356}, 480 / 356, 4 / 3),
    ("padding", {"pad_share": 0.5}, {"pad_share": 0.51}, 0.51, 0.5),
    ("no_audio", {"no_audio": 0.0}, {"no_audio": 1.0}, 1, 0),
    ("no_speech", {"speech_share": 0.5}, {"speech_share": 0.49}, 0.49, 0.5),
    ("still_lips", {"still_lips_share": 0.2}, {"still_lips_share": 0.21}, 0.21, 0.2),
    ("voice", {"sync_gain": 0.1}, {"sync_gain": 0.09}, 0.09, 0.1),
    ("out_of_sync", {"sync_offset_ms": -120.0}, {"sync_offset_ms": -121.0}, 121, 120),
    ("hand", {"hand_share": 0.2}, {"hand_share": 0.21}, 0.21, 0.2),
    ("text", {"text_share": 0.01}, {"text_share": 0.011}, 0.011, 0.01),
    ("face_text", {"face_text_share": 0.05}, {"face_text_share": 0.06}, 0.06, 0.05),
]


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
