"""Define the rules that decide whether a video is kept, in the order of what their statistics cost to measure.

A rule compares a value, computed from the video's statistics, with a threshold. It reads only statistics and settings,
never pixels, so it can be applied again to the ledger. A rule whose statistics were not measured is skipped. A setting
that is None evaluates to NaN, which turns its rule off.

- A census frame is *contested* if it shows a second person whose face is large enough to count.
- A *short take* is a video that as a whole is too short for the 49 frames of a sample.
- A *run* is a span of consecutive frames. N frames last N - 1 frame intervals.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from math import isnan
from typing import get_args

import numpy as np

from faceloom.curation.audio.roles import LISTENING_COLUMN, MAX_LISTENER_SPEECH_S, SPEAKING_COLUMN
from faceloom.curation.config import CurationConfig, declarations, get_builtin_measures
from faceloom.curation.measure.base import Limit
from faceloom.curation.motion.statistics import POSE_SCALES_DEG
from faceloom.curation.rules.display import RuleCurve, RuleDisplay
from faceloom.curation.rules.expressions import (
    Choice,
    Expression,
    Operation,
    Setting,
    StatisticRef,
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
from faceloom.shards.schema import FRAMES, HEIGHT

_DEFAULTS = CurationConfig()
NOT_IN_PHOTOS = "other_person"
"""The name of the rule that rejects other people when a build is restricted to the person in some photos."""


@dataclass(frozen=True)
class Rule:
    """A filter that requires a value to be at least, or at most, a threshold. It is skipped if either is NaN.

    Attributes:
        scope: The step after which the rule can be evaluated.
        at_most: Whether the threshold is a maximum. By default it is a minimum.

    Raises:
        ValueError: If an expression reads a setting that :class:`CurationConfig` lacks or that is not a number, or if a
            choice does not have one option for each possible value of its setting.
    """

    name: str
    scope: Scope
    value: Expression
    threshold: Expression
    at_most: bool = False
    display: RuleDisplay = field(default=RuleDisplay(), compare=False)
    """The rule's label and messages. Every page, sheet, card and message takes its wording from here."""

    def __post_init__(self) -> None:
        for node in (*nodes(self.value), *nodes(self.threshold)):
            # The settings of an added measure are checked by its declaration instead.
            if isinstance(node, Setting | Choice) and not node.path.startswith("measures."):
                _check_setting(self.name, node)


def _check_setting(rule_name: str, node: Setting | Choice) -> None:
    """Raise ``ValueError`` unless the node reads an existing setting that is a number, or whose values match its options."""
    section, _, name = node.path.rpartition(".")
    try:
        model = type(read_setting(_DEFAULTS, section))
        allowed_values = get_args(model.model_fields[name].annotation)
        default = read_setting(_DEFAULTS, node.path)
    except AttributeError, KeyError:
        raise ValueError(f"rule {rule_name} reads {node.path}, which the configuration does not have") from None
    if isinstance(node, Choice):
        if {word for word, _ in node.options} != set(allowed_values):
            raise ValueError(
                f"rule {rule_name}: {node.path} is one of {', '.join(map(str, allowed_values))}; provide an option for each"
            )
    elif not isinstance(default, int | float | None):
        raise ValueError(f"rule {rule_name} reads {node.path}, which is not a number")


@cache
def _make_limit_rule(limit: Limit, unit: str, section: str, prefix: str = "", *, allow_silent: bool = False) -> Rule:
    """Create the rule for one limit of a measure.

    Args:
        unit: The unit of the limited statistic.
        section: The dotted name of the configuration section that holds the measure's settings.
        prefix: The prefix of the measure's column and rule names.
        allow_silent: Exempt a person who hardly speaks from the limit on listening time.
    """
    value: Expression = StatisticRef(prefix + limit.statistic)
    threshold: Expression = setting(f"{section}.{limit.setting}")

    # This limit rejects footage that was enlarged before it reached Faceloom.
    if (section, limit.rule, limit.setting) == ("measures.picture", "enlarged", "max_upscale"):
        # If a low-resolution original would pass, an enlarged copy of it should pass too.
        threshold = maximum(threshold, setting("crop.max_upscale"))

    # Both statistics are in seconds: how long the person listens to another voice, and how long they speak. A value of
    # 0 always passes.
    if allow_silent and prefix + limit.statistic == LISTENING_COLUMN:
        value = where(StatisticRef(SPEAKING_COLUMN) < MAX_LISTENER_SPEECH_S, 0, value)
    value = abs(value) if limit.absolute else value
    return Rule(
        prefix + limit.rule,
        "window",
        value,
        threshold,
        bool(limit.at_most),
        RuleDisplay.from_limit(limit, unit, prefix),
    )


_MIN_RUN_S = (setting("window.min_frames") - 1) / setting("video.fps")
"""The shortest usable run of frames, in seconds: ``window.min_frames`` at the nominal analysis rate."""
_SHORT_TAKE_MIN_RUN_S = (setting("window.min_take_frames") - 1) / setting("video.fps")
"""The lower minimum that applies to short takes, in seconds."""
_IS_SHORT_TAKE = statistic("duration_s") < (FRAMES - 1) / setting("video.fps")
_MIN_RUN_WITH_TAKES_S = Operation("fmin", (_MIN_RUN_S, where(_IS_SHORT_TAKE, _SHORT_TAKE_MIN_RUN_S, _MIN_RUN_S)))
"""The shortest usable run when ``window.min_take_frames`` is set, which depends on whether the video is a short take.

If the video's duration is unknown, ``where`` gives NaN, and ``fmin`` then falls back on :data:`_MIN_RUN_S`.
"""


def _make_contested_fraction(min_run_s: Expression) -> Expression:
    """Return an expression for the fraction of contested frames, or 0 if a long enough run has no second person."""
    return where(statistic("clear_run_s") < min_run_s, statistic("contested_share"), 0)


def _make_motion_ratio(name: str) -> Expression:
    """Return an expression for a motion statistic as a multiple of its configured minimum."""
    return statistic(name) / setting(f"motion.min_{name}")


_HEAD_MOTION_RATIO = _make_motion_ratio("head_range_deg")
_FACE_MOTION_RATIO = maximum(
    maximum(*map(_make_motion_ratio, ("mouth_aspect_range", "lip_gap_range_cm", "jaw_open_range"))),
    _make_motion_ratio("expression_activity"),
)
MOTION_RATIO = choice(
    "motion.mode",
    any=maximum(_HEAD_MOTION_RATIO, _FACE_MOTION_RATIO),
    all=minimum(_HEAD_MOTION_RATIO, _FACE_MOTION_RATIO),
)
"""The amount of motion as a multiple of its threshold, so that 1 just passes.

With ``motion.mode=any``, it is the largest of the ratios for head, mouth and expression. With ``all``, it is the
smaller of two ratios: the head's, and the larger of mouth and expression.
"""

POSE_LIMIT = maximum(*(setting(f"motion.max_{axis}_deg") / scale for axis, scale in POSE_SCALES_DEG.items()))
"""The upper limit for ``pose_p95``.

That statistic is measured in units of the default angle limits, so that it can be compared with other limits later. If
all limits were changed by one factor, this is that factor. Otherwise it is the largest factor, because each angle also
has a rule of its own.
"""

RULES: tuple[Rule, ...] = (
    Rule(
        "duplicate",
        "probe",
        statistic("duplicate"),
        constant(0),
        at_most=True,
        display=RuleDisplay("duplicate file", "the file is byte-identical to an earlier video"),
    ),
    Rule(
        "photo",
        "probe",
        statistic("photo"),
        constant(0),
        at_most=True,
        display=RuleDisplay(
            "photo (used only for stills)", "the file is a photo, so it can become a still but not a sample"
        ),
    ),
    Rule(
        "audio_only",
        "probe",
        statistic("audio_only"),
        constant(0),
        at_most=True,
        display=RuleDisplay("audio-only file", "the file has audio but no video"),
    ),
    Rule(
        "damaged",
        "probe",
        statistic("damaged"),
        constant(0),
        at_most=True,
        display=RuleDisplay(
            "damaged or missing frames", "the file is damaged or truncated here; download or copy it again"
        ),
    ),
    Rule(
        "stereo_3d",
        "probe",
        statistic("stereo_3d"),
        constant(0),
        at_most=True,
        display=RuleDisplay(
            "3D video", "the video is tagged as stereoscopic 3D; save one of its two views at its true size"
        ),
    ),
    Rule(
        "slow_motion",
        "probe",
        statistic("slowed_by"),
        constant(1),
        at_most=True,
        display=RuleDisplay("slow motion", "the video is tagged as slow motion, slowed down {} times"),
    ),
    Rule(
        "time_lapse",
        "probe",
        statistic("sped_up_by"),
        constant(1),
        at_most=True,
        display=RuleDisplay("time-lapse", "the video is tagged as a time-lapse, sped up {} times"),
    ),
    Rule(
        "too_short",
        "probe",
        statistic("duration_s"),
        _MIN_RUN_S,
        display=RuleDisplay("video too short", "the video lasts {}", "s", at_zero="the video has only one frame"),
    ),
    Rule(
        "too_few_frames",
        "probe",
        statistic("repeated_share"),
        setting("video.max_repeated_share"),
        at_most=True,
        display=RuleDisplay(
            "frame rate too low", "the video's frame rate is too low, so {} of the frames are repeats", "%"
        ),
    ),
    Rule(
        "crowd",
        "census",
        statistic("people"),
        setting("character.max_people"),
        at_most=True,
        display=RuleDisplay("too many people", "the shot shows {} people at once"),
    ),
    Rule(
        "sideways",
        "census",
        statistic("sideways"),
        constant(0),
        at_most=True,
        display=RuleDisplay("sideways or upside down", "the face is sideways or upside down; rotate the video"),
    ),
    Rule(
        "swapped_colours",
        "census",
        statistic("swapped_colours"),
        constant(0),
        at_most=True,
        display=RuleDisplay(
            "red and blue swapped", "red and blue are swapped, so the skin is blue; convert the video from BGR to RGB"
        ),
    ),
    Rule(
        "no_face",
        "census",
        statistic("face_run_s"),
        _MIN_RUN_S,
        display=RuleDisplay(
            "no face", "a face is visible for only {}", "s", RuleCurve.NO_FACE, at_zero="no face was detected"
        ),
    ),
    Rule(
        "second_face",
        "census",
        _make_contested_fraction(_MIN_RUN_S),
        setting("character.max_contested_share"),
        at_most=True,
        display=RuleDisplay("second face", "a second face appears in {} of the frames", "%", RuleCurve.SECOND_FACE),
    ),
    Rule(
        "inset",
        "census",
        statistic("inset"),
        setting("inset.max_support"),
        at_most=True,
        display=RuleDisplay(
            "face in a picture-in-picture inset", "the face is in an inset whose faintest edge is {} visible", "%"
        ),
    ),
    Rule(
        "face_too_small",
        "census",
        statistic("face_height_px"),
        setting("character.min_face_px"),
        display=RuleDisplay("face too small", "the face is {} high", "px", RuleCurve.FACE_PX),
    ),
    Rule(
        "face_too_small_in_window",
        "census",
        # The divisor is the height in source px of the tightest crop that the limit on enlargement allows.
        statistic("face_height_px") / (HEIGHT / setting("crop.max_upscale")),
        setting("character.min_face_window_share"),
        display=RuleDisplay(
            "face too small for the crop",
            "the face fills {} of the height of the tightest crop",
            "%",
            RuleCurve.FACE_IN_CROP,
        ),
    ),
    Rule(
        "face_too_large",
        "census",
        statistic("face_frame_share"),
        setting("character.max_face_frame_share"),
        at_most=True,
        display=RuleDisplay("face too close", "the face fills {} of the frame's height", "%", RuleCurve.FACE_SHARE),
    ),
    Rule(
        NOT_IN_PHOTOS,
        "census",
        statistic("photo_distance"),
        setting("people.max_photo_distance"),
        at_most=True,
        display=RuleDisplay(
            "not the person in the photos", "the face's distance from the most similar --person photo is {}"
        ),
    ),
    Rule(
        "face_lost",
        "track",
        statistic("track_run_s"),
        _MIN_RUN_S,
        display=RuleDisplay(
            "face turned away, hidden or gone",
            "the face is tracked for only {}",
            "s",
            RuleCurve.LOST,
            at_zero="the face could not be tracked",
        ),
    ),
    Rule(
        "shot_too_short",
        "track",
        statistic("shot_run_s"),
        _MIN_RUN_S,
        display=RuleDisplay(
            "shot too short",
            "the face is tracked for only {} without a cut",
            "s",
            RuleCurve.LOST_OR_CUT,
            at_zero="the face could not be tracked between cuts",
        ),
    ),
    Rule(
        "second_face_in_shot",
        "track",
        statistic("single_run_s"),
        _MIN_RUN_S,
        display=RuleDisplay(
            "not alone for long enough",
            "the person is alone in the frame for only {} without a cut",
            "s",
            RuleCurve.UNUSABLE,
            at_zero="the person is never alone in the frame",
        ),
    ),
    Rule(
        "no_window",
        "track",
        statistic("windows"),
        constant(1),
        display=RuleDisplay(
            "face lost too often", "the face is lost too often to make a sample", curve=RuleCurve.UNUSABLE
        ),
    ),
    Rule(
        "face_outside",
        "window",
        statistic("outside_share"),
        setting("crop.max_outside_share"),
        at_most=True,
        display=RuleDisplay(
            "face partly out of frame",
            "part of the face is outside the image in {} of the frames",
            "%",
            RuleCurve.OUTSIDE,
        ),
    ),
    Rule(
        "poster",
        "window",
        statistic("poster_in_crop"),
        constant(0),
        at_most=True,
        display=RuleDisplay(
            "motionless face, as on a poster",
            "the crop shows {} of a face that does not move, as on a poster or screen",
            "%",
        ),
    ),
    Rule(
        "mirror",
        "window",
        statistic("mirror_in_crop"),
        constant(0),
        at_most=True,
        display=RuleDisplay("mirror image", "the crop shows {} of the face's mirror image", "%"),
    ),
    Rule(
        "other_face",
        "window",
        statistic("other_in_crop"),
        constant(0),
        at_most=True,
        display=RuleDisplay("another person in every crop", "every possible crop shows another person"),
    ),
    Rule(
        "other_body",
        "window",
        statistic("silhouette_share"),
        setting("character.max_silhouette_share"),
        at_most=True,
        display=RuleDisplay("another person's body in the crop", "other people cover {} of the crop", "%"),
    ),
    Rule(
        "frozen",
        "window",
        statistic("frozen_share"),
        setting("quality.max_frozen_share"),
        at_most=True,
        display=RuleDisplay("static image", "the image does not change in {} of the frames", "%", RuleCurve.CHANGE),
    ),
    Rule(
        "held",
        "window",
        statistic("held_s"),
        setting("quality.max_held_s"),
        at_most=True,
        display=RuleDisplay("video freezes", "the video freezes for {}", "s"),
    ),
    Rule(
        "replayed",
        "window",
        statistic("replayed_share"),
        constant(0),
        at_most=True,
        display=RuleDisplay("loop or boomerang", "earlier frames are replayed, as in a loop or a boomerang"),
    ),
    # The rules on light precede the one on sharpness, because low contrast also lowers the sharpness.
    Rule(
        "overexposed",
        "window",
        statistic("clipped_share"),
        setting("quality.max_clipped_share"),
        at_most=True,
        display=RuleDisplay("overexposed face", "the face is overexposed: {} of its skin is clipped", "%"),
    ),
    Rule(
        "washed_out",
        "window",
        statistic("contrast"),
        setting("quality.min_contrast"),
        display=RuleDisplay("too little contrast", "the image is washed out: its contrast is {}", "%"),
    ),
    Rule(
        "colour_jump",
        "window",
        statistic("colour_jump"),
        setting("quality.max_colour_jump"),
        at_most=True,
        display=RuleDisplay("sudden colour change", "the skin colour suddenly changes by {}", "%"),
    ),
    Rule(
        "blurred",
        "window",
        statistic("sharpness"),
        setting("quality.min_sharpness"),
        display=RuleDisplay("blurred face", "the face has a sharpness of {}", "levels²", RuleCurve.SHARPNESS),
    ),
    Rule(
        "passer",
        "window",
        statistic("passer_share"),
        setting("character.max_passer_share"),
        at_most=True,
        display=RuleDisplay("somebody walks past", "somebody walks through {} of the crop", "%"),
    ),
    Rule(
        "overlay",
        "window",
        statistic("overlay_share"),
        setting("overlays.max_share"),
        at_most=True,
        display=RuleDisplay(
            "subtitle or logo in every crop", "subtitles, logos or watermarks cover {} of even the best crop", "%"
        ),
    ),
    Rule(
        "head_cut_off",
        "window",
        statistic("headroom"),
        setting("crop.min_headroom"),
        display=RuleDisplay(
            "head cut off", "the head is cut off: the space above the forehead is {} of the face's height", "%"
        ),
    ),
    Rule(
        "off_centre",
        "window",
        statistic("off_centre"),
        setting("crop.max_off_centre"),
        at_most=True,
        display=RuleDisplay(
            "person off-centre", "even in the best crop, the face is off-centre by {} of the width", "%"
        ),
    ),
    Rule(
        "identity",
        "window",
        statistic("identity_shift_cm"),
        setting("identity_check.max_shift_cm"),
        at_most=True,
        display=RuleDisplay("person changes", "the shape of the head changes by {}", "cm"),
    ),
    Rule(
        "identity_in_shot",
        "window",
        statistic("shot_identity_shift_cm"),
        setting("identity_check.max_shift_cm"),
        at_most=True,
        display=RuleDisplay(
            "person changes within the shot", "the shape of the head changes by {} within the shot", "cm"
        ),
    ),
    Rule(
        "identity_looks",
        "window",
        statistic("identity_similarity"),
        setting("identity_check.min_similarity"),
        display=RuleDisplay("face identity changes", "the face's similarity to the rest of the shot drops to {}"),
    ),
    Rule(
        "yaw",
        "window",
        statistic("yaw_p95_deg"),
        setting("motion.max_yaw_deg"),
        at_most=True,
        display=RuleDisplay("head turned to the side", "the head turns {} to the side", "°", RuleCurve.YAW),
    ),
    Rule(
        "profile",
        "window",
        statistic("yaw_p10_deg"),
        setting("motion.max_held_yaw_deg"),
        at_most=True,
        display=RuleDisplay(
            "head stays turned away", "the head stays turned {} or more to the side", "°", RuleCurve.YAW
        ),
    ),
    Rule(
        "pitch_median",
        "window",
        abs(statistic("pitch_median_deg")),
        setting("motion.max_pitch_deg"),
        at_most=True,
        display=RuleDisplay("head held up or down", "the head is held {} up or down", "°", RuleCurve.PITCH),
    ),
    Rule(
        "pitch",
        "window",
        statistic("pitch_p95_deg"),
        setting("motion.max_pitch_deg"),
        at_most=True,
        display=RuleDisplay("head nods too far", "the head nods by {}", "°", RuleCurve.NOD),
    ),
    Rule(
        "roll",
        "window",
        statistic("roll_p95_deg"),
        setting("motion.max_roll_deg"),
        at_most=True,
        display=RuleDisplay("head tilted", "the head tilts {} to the side", "°", RuleCurve.ROLL),
    ),
    Rule(
        "pose",
        "window",
        statistic("pose_p95"),
        POSE_LIMIT,
        at_most=True,
        display=RuleDisplay(
            "head turned and tilted", "the head's angles reach {} of their default thresholds", "%", RuleCurve.POSE
        ),
    ),
    Rule(
        "occluded",
        "window",
        statistic("occluded_share"),
        setting("occlusion.max_occluded_share"),
        at_most=True,
        display=RuleDisplay("face covered", "something covers the face in {} of the frames", "%", RuleCurve.COVERED),
    ),
    Rule(
        "speed",
        "window",
        statistic("speed_p95_deg_s"),
        setting("motion.max_speed_deg_s"),
        at_most=True,
        display=RuleDisplay("head moves too fast", "the head turns at {}", "°/s", RuleCurve.SPEED),
    ),
    Rule(
        "motion",
        "window",
        MOTION_RATIO,
        constant(1),
        display=RuleDisplay("too little motion", "head, mouth and expression reach {} of the required motion", "%"),
    ),
    Rule(
        "weak_expression",
        "window",
        statistic("expression_strength"),
        setting("motion.min_expression_strength"),
        display=RuleDisplay("expression too weak", "the expression has a strength of {}"),
    ),
    Rule(
        "upscale",
        "window",
        statistic("upscale"),
        setting("crop.max_upscale"),
        at_most=True,
        display=RuleDisplay("resolution too low", "the crop would have to be upscaled {} times"),
    ),
    Rule(
        "padding",
        "window",
        statistic("pad_share"),
        setting("crop.max_pad_share"),
        at_most=True,
        display=RuleDisplay("black bars too wide", "black bars would fill {} of the width", "%"),
    ),
    # This rule gives a more specific reason for windows that `no_speech` would reject. Its threshold is NaN when that
    # rule's setting is None, so both are turned off together.
    Rule(
        "no_audio",
        "window",
        statistic("no_audio"),
        0 * setting("sound.min_speech_share"),
        at_most=True,
        display=RuleDisplay("video without audio", "the video has no audio"),
    ),
    *(
        _make_limit_rule(limit, measure.statistics[limit.statistic][0], section)
        for section, measure in get_builtin_measures(_DEFAULTS).items()
        for limit in measure.limits
    ),
)
"""The built-in rules, in the order in which they are applied. A video is rejected by the first one that it fails."""
_RULES_BY_NAME = {rule.name: rule for rule in RULES}
_SHORT_TAKE_REPLACEMENTS = {
    _MIN_RUN_S: _MIN_RUN_WITH_TAKES_S,
    _make_contested_fraction(_MIN_RUN_S): _make_contested_fraction(_MIN_RUN_WITH_TAKES_S),
}
"""The expressions that are replaced when ``window.min_take_frames`` applies, each with its replacement."""
_RULES_WITH_SHORT_TAKES = tuple(
    replace(
        rule,
        value=_SHORT_TAKE_REPLACEMENTS.get(rule.value, rule.value),
        threshold=_SHORT_TAKE_REPLACEMENTS.get(rule.threshold, rule.threshold),
    )
    for rule in RULES
)
"""The built-in rules, with the lower minimum duration for short takes."""


def list_rules(config: CurationConfig | None) -> tuple[Rule, ...]:
    """Return the built-in rules as they apply under ``config``, followed by the rules of its added measures."""
    # A degraded image may mislead the other measures, so the rules of Faceloom's `picture` measure come first.
    # A declaration with ``code`` is a user's measure, even if it has that name.
    ordered_measures = sorted(
        declarations(config), key=lambda declaration: declaration.name != "picture" or bool(declaration.code)
    )
    allow_silent = config is not None and config.sound.allow_silent

    # ``min_take_frames`` is None unless the setting applies and lowers the minimum. ``statistics`` maps each name to
    # its unit and meaning, and ``column_name("")`` gives the measure's prefix.
    return (_RULES_WITH_SHORT_TAKES if config is not None and config.min_take_frames else RULES) + tuple(
        _make_limit_rule(
            limit,
            declared.statistics[limit.statistic][0],
            f"measures.{declared.name}",
            declared.column_name(""),
            allow_silent=allow_silent,
        )
        for declared in ordered_measures
        for limit in declared.limits
    )


def find_rule(name: str | None, config: CurationConfig | None) -> Rule | None:
    """Return the rule with this name, or None if it is unknown or belongs to a measure that ``config`` lacks.

    A built-in rule is returned as it is in :data:`RULES`, without the lower minimum that :func:`list_rules` may apply
    to short takes.
    """
    # Try the built-in rules first. Listing the rules of measures is slow, and one page may look up 300,000 reasons.
    return _RULES_BY_NAME.get(name or "") or next((rule for rule in list_rules(config) if rule.name == name), None)


def first_failure(statistics: Mapping[str, float], config: CurationConfig) -> Rejected | None:
    """Return the first rule that the statistics fail, or None if they fail none.

    Rules whose statistics are missing or NaN are skipped, so this can be called after every step. It does not read
    statistics that only later rules need, so the mapping may compute them lazily.
    """
    with np.errstate(divide="ignore", invalid="ignore", over="ignore"):
        for rule in list_rules(config):
            if isnan(value := float(rule.value.compute(statistics, config))):
                continue
            threshold = float(rule.threshold.compute(statistics, config))
            if value > threshold if rule.at_most else value < threshold:  # A NaN threshold never fails.
                return Rejected(rule.name, value, threshold)
    return None
