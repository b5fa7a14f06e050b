"""The rules that decide a clip: a table over its statistics, applied in order of cost.

A rule sees only statistics and configuration, never pixels, so it can be applied again to the ledger. A rule whose statistics
were not measured is skipped.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from math import isnan
from typing import Any, get_args

import numpy as np

from faceloom.curation._audio.roles import LISTENER_SPEAKS_S, LISTENING_COLUMN, SPEAKING_COLUMN
from faceloom.curation.config import CurationConfig, built_in, declarations
from faceloom.curation.measure.base import Limit
from faceloom.curation.rules.expressions import (
    Choice,
    Expression,
    Measured,
    Setting,
    as_json,
    choice,
    constant,
    maximum,
    minimum,
    nodes,
    read_setting,
    setting,
    statistic,
    where,
)
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.statistics import Scope
from faceloom.shards.schema import HEIGHT

_DEFAULTS = CurationConfig()
NOT_IN_PHOTOS = "other_person"
"""The rule by which a build that was begun with photos skips other people."""


@dataclass(frozen=True)
class Rule:
    """``value`` must be at least ``threshold``, or with ``at_most`` at most. If either is NaN, the rule is skipped.

    Raises ``ValueError`` if an expression names a setting that :class:`CurationConfig` lacks or that is not a number, or if a
    choice does not have an option for each word of its setting.
    """

    name: str
    scope: Scope
    value: Expression
    threshold: Expression
    at_most: bool = False

    def __post_init__(self) -> None:
        for node in (*nodes(self.value), *nodes(self.threshold)):
            # The declaration of an added measure checks its settings.
            if isinstance(node, Setting | Choice) and not node.path.startswith("measures."):
                _check_setting(self.name, node)


def _check_setting(rule: str, node: Setting | Choice) -> None:
    section, _, name = node.path.rpartition(".")
    try:
        model = type(read_setting(_DEFAULTS, section))
        words = get_args(model.model_fields[name].annotation)
        default = read_setting(_DEFAULTS, node.path)
    except (AttributeError, KeyError):
        raise ValueError(f"rule {rule} reads {node.path}, which the configuration does not have") from None
    if isinstance(node, Choice):
        if {word for word, _ in node.options} != set(words):
            raise ValueError(
                f"rule {rule}: {node.path} is one of {', '.join(map(str, words))}; give an option for each"
            )
    elif not isinstance(default, int | float | None):
        raise ValueError(f"rule {rule} reads {node.path}, which is not a number")


@cache
def _rule_of(limit: Limit, section: str, prefix: str = "", *, allow_silent: bool = False) -> Rule:
    value: Expression = Measured(prefix + limit.statistic)
    threshold: Expression = setting(f"{section}.{limit.setting}")
    if (section, limit.rule, limit.setting) == ("measures.picture", "enlarged", "max_upscale"):
        threshold = maximum(threshold, setting("crop.max_upscale"))  # where a small original passes, so does its copy
    if allow_silent and prefix + limit.statistic == LISTENING_COLUMN:
        value = where(Measured(SPEAKING_COLUMN) < LISTENER_SPEAKS_S, 0, value)
    return Rule(prefix + limit.rule, "window", abs(value) if limit.absolute else value, threshold, bool(limit.at_most))


# The shortest useful stretch in seconds: ``min_frames`` at the nominal rate.
_LEAST_S = (setting("window.min_frames") - 1) / setting("video.fps")


def _multiple(name: str) -> Expression:
    return statistic(name) / setting(f"motion.min_{name}")


_HEAD = _multiple("head_range_deg")
_FACE = maximum(
    maximum(*map(_multiple, ("mouth_aspect_range", "lip_gap_range_cm", "jaw_open_range"))),
    _multiple("expression_activity"),
)
MOTION_RATIO = choice("motion.mode", any=maximum(_HEAD, _FACE), all=minimum(_HEAD, _FACE))
"""The motion that decides, as a multiple of its threshold: 1 just passes.

``any`` takes the largest of head, mouth and expression. ``all`` takes the smaller of two: the head, and the larger of mouth
and expression.
"""

POSE_LIMIT = maximum(
    *(
        setting(f"motion.max_{axis}_deg") / getattr(_DEFAULTS.motion, f"max_{axis}_deg")
        for axis in ("yaw", "pitch", "roll")
    )
)
"""Upper limit for ``pose_p95``. That statistic is measured in units of the default limits, so that it can be compared with
other limits later. If all limits were changed by one factor, this is that factor. Otherwise it is the largest factor, because
each angle also has a rule of its own."""

RULES: tuple[Rule, ...] = (
    Rule("duplicate", "probe", statistic("duplicate"), constant(0), at_most=True),
    Rule("photo", "probe", statistic("photo"), constant(0), at_most=True),
    Rule("audio_only", "probe", statistic("audio_only"), constant(0), at_most=True),
    Rule("damaged", "probe", statistic("damaged"), constant(0), at_most=True),
    Rule("stereo_3d", "probe", statistic("stereo_3d"), constant(0), at_most=True),
    Rule("slow_motion", "probe", statistic("slowed_by"), constant(1), at_most=True),
    Rule("time_lapse", "probe", statistic("sped_up_by"), constant(1), at_most=True),
    Rule("too_short", "probe", statistic("duration_s"), _LEAST_S),
    Rule("too_few_frames", "probe", statistic("repeated_share"), setting("video.max_repeated_share"), at_most=True),
    Rule("crowd", "census", statistic("people"), setting("character.max_people"), at_most=True),
    Rule("sideways", "census", statistic("sideways"), constant(0), at_most=True),
    Rule("swapped_colours", "census", statistic("swapped_colours"), constant(0), at_most=True),
    Rule("no_face", "census", statistic("face_run_s"), _LEAST_S),
    Rule(
        "second_face",
        "census",
        # The contested share, unless a long enough stretch without a second character can be cut out.
        where(statistic("clear_run_s") < _LEAST_S, statistic("contested_share"), 0),
        setting("character.max_contested_share"),
        at_most=True,
    ),
    Rule("inset", "census", statistic("inset"), setting("inset.max_support"), at_most=True),
    Rule("face_too_small", "census", statistic("face_height_px"), setting("character.min_face_px")),
    Rule(
        "face_too_small_in_window",
        "census",
        statistic("face_height_px") / (HEIGHT / setting("crop.max_upscale")),
        setting("character.min_face_window_share"),
    ),
    Rule(
        "face_too_large",
        "census",
        statistic("face_frame_share"),
        setting("character.max_face_frame_share"),
        at_most=True,
    ),
    Rule(NOT_IN_PHOTOS, "census", statistic("photo_distance"), setting("people.max_photo_distance"), at_most=True),
    Rule("face_lost", "track", statistic("track_run_s"), _LEAST_S),
    Rule("shot_too_short", "track", statistic("shot_run_s"), _LEAST_S),
    Rule("second_face_in_shot", "track", statistic("single_run_s"), _LEAST_S),
    Rule("no_window", "track", statistic("windows"), constant(1)),
    Rule("face_outside", "window", statistic("outside_share"), setting("crop.max_outside_share"), at_most=True),
    Rule("poster", "window", statistic("poster_in_crop"), constant(0), at_most=True),
    Rule("mirror", "window", statistic("mirror_in_crop"), constant(0), at_most=True),
    Rule("other_face", "window", statistic("other_in_crop"), constant(0), at_most=True),
    Rule(
        "other_body", "window", statistic("silhouette_share"), setting("character.max_silhouette_share"), at_most=True
    ),
    Rule("frozen", "window", statistic("frozen_share"), setting("quality.max_frozen_share"), at_most=True),
    Rule("held", "window", statistic("held_s"), setting("quality.max_held_s"), at_most=True),
    Rule("replayed", "window", statistic("replayed_share"), constant(0), at_most=True),
    # Before the sharpness, which falls with the contrast.
    Rule("overexposed", "window", statistic("clipped_share"), setting("quality.max_clipped_share"), at_most=True),
    Rule("washed_out", "window", statistic("contrast"), setting("quality.min_contrast")),
    Rule("colour_jump", "window", statistic("colour_jump"), setting("quality.max_colour_jump"), at_most=True),
    Rule("blurred", "window", statistic("sharpness"), setting("quality.min_sharpness")),
    Rule("passer", "window", statistic("passer_share"), setting("character.max_passer_share"), at_most=True),
    Rule("overlay", "window", statistic("overlay_share"), setting("overlays.max_share"), at_most=True),
    Rule("head_cut_off", "window", statistic("headroom"), setting("crop.min_headroom")),
    Rule("off_centre", "window", statistic("off_centre"), setting("crop.max_off_centre"), at_most=True),
    Rule("identity", "window", statistic("identity_shift_cm"), setting("identity_check.max_shift_cm"), at_most=True),
    Rule(
        "identity_in_shot",
        "window",
        statistic("shot_identity_shift_cm"),
        setting("identity_check.max_shift_cm"),
        at_most=True,
    ),
    Rule("identity_looks", "window", statistic("identity_similarity"), setting("identity_check.min_similarity")),
    Rule("yaw", "window", statistic("yaw_p95_deg"), setting("motion.max_yaw_deg"), at_most=True),
    Rule("profile", "window", statistic("yaw_p10_deg"), setting("motion.max_held_yaw_deg"), at_most=True),
    Rule("pitch_median", "window", abs(statistic("pitch_median_deg")), setting("motion.max_pitch_deg"), at_most=True),
    Rule("pitch", "window", statistic("pitch_p95_deg"), setting("motion.max_pitch_deg"), at_most=True),
    Rule("roll", "window", statistic("roll_p95_deg"), setting("motion.max_roll_deg"), at_most=True),
    Rule("pose", "window", statistic("pose_p95"), POSE_LIMIT, at_most=True),
    Rule("occluded", "window", statistic("occluded_share"), setting("occlusion.max_occluded_share"), at_most=True),
    Rule("speed", "window", statistic("speed_p95_deg_s"), setting("motion.max_speed_deg_s"), at_most=True),
    Rule("motion", "window", MOTION_RATIO, constant(1)),
    Rule("upscale", "window", statistic("upscale"), setting("crop.max_upscale"), at_most=True),
    Rule("padding", "window", statistic("pad_share"), setting("crop.max_pad_share"), at_most=True),
    # It takes what no_speech would reject, and names the cause. So it is off when that is.
    Rule("no_audio", "window", statistic("no_audio"), 0 * setting("sound.min_speech_share"), at_most=True),
    *(_rule_of(limit, section) for section, measure in built_in(_DEFAULTS).items() for limit in measure.limits),
)


def rules_under(config: CurationConfig | None) -> tuple[Rule, ...]:
    """:data:`RULES`, then those of the measures that were added to ``config``."""
    # A spoilt picture may mislead the other measures, so its reason comes first.
    ordered = sorted(declarations(config), key=lambda each: each.name != "picture" or bool(each.code))
    allow_silent = config is not None and config.sound.allow_silent
    return RULES + tuple(
        _rule_of(limit, f"measures.{declared.name}", declared.column(""), allow_silent=allow_silent)
        for declared in ordered
        for limit in declared.limits
    )


def first_failure(statistics: Mapping[str, float], config: CurationConfig) -> Rejected | None:
    """The first rule, in order of cost, that the statistics break; None if they break none.

    Rules whose statistics are missing or NaN are skipped, so this can be called after every step. No statistic is
    read that only later rules need.
    """
    with np.errstate(divide="ignore", invalid="ignore", over="ignore"):
        for rule in rules_under(config):
            if isnan(value := float(rule.value._value(statistics, config))):
                continue
            threshold = float(rule.threshold._value(statistics, config))
            if value > threshold if rule.at_most else value < threshold:  # never with a threshold of NaN
                return Rejected(rule.name, value, threshold)
    return None


def rules_as_json(config: CurationConfig | None = None) -> list[dict[str, Any]]:
    """The table for a program in another language.

    :func:`faceloom.curation.rules.expressions.as_json` describes the expressions.
    """
    return [
        {
            "name": rule.name,
            "scope": rule.scope,
            "value": as_json(rule.value),
            "threshold": as_json(rule.threshold),
            "at_most": rule.at_most,
        }
        for rule in rules_under(config)
    ]
