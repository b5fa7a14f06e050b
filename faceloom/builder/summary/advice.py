"""Suggest the changes of settings that would gain a finished build the most footage.

The candidates are looser thresholds for rules, and other clip lengths. The most promising ones are tested by
reselecting some of the videos.

A build either makes a plain dataset, or also exports clips for the trainer that ``--for`` names (``request.target``).
``config.export.seconds`` is the duration of such a clip, so it is non-zero only if the build was begun for a trainer.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from faceloom.audit.page.rules.tried_changes import TriedChange
from faceloom.audit.prediction.query import ReselectionQuery, can_reselect
from faceloom.audit.prediction.records import GainEstimate
from faceloom.builder.changes import (
    format_rebuild_command,
    list_rebuild_options,
    override_recipe,
    recover_requested_recipe,
    restore_requested_config,
)
from faceloom.builder.recipe import BuildRecipe
from faceloom.builder.request import BuildRequest
from faceloom.builder.result import BuildResult
from faceloom.builder.summary.cache import memoise
from faceloom.curation.accounting.stretches import LEFTOVER_REASON
from faceloom.curation.config import CurationConfig, import_packaged_measures
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.rules.expressions import Setting, read_setting
from faceloom.curation.rules.table import RULES, list_rules
from faceloom.errors import UserError
from faceloom.host.messages.advice import format_try
from faceloom.host.messages.numbers import format_footage
from faceloom.runtime.failures import message_of
from faceloom.shards.contents.table import SampleTable

if TYPE_CHECKING:
    from faceloom.builder.summary.gains import Gains

_MAX_CHANGES_TRIED = 3
_MAX_CHANGES_SHOWN = 2
_WORK_FRACTION = 0.4
"""The budget for reselecting, in seconds of tracked faces, as a fraction of the footage's duration."""
_MIN_WORK_S = 150.0
"""The smallest budget for reselecting, in seconds of tracked faces."""
_MAX_WORK_S = 3600.0
"""The largest budget. A build without samples always gets it, because advice is its only result."""
_MIN_GAIN_FRACTION = 0.01
"""A gain below this fraction of the footage is not worth another build."""
_LOOSENING_FACTOR = 1.5
"""The factor by which one step loosens a threshold that is not an angle."""
_ANGLE_LOOSENING_FACTOR = 1.25
_RULES_BY_ADJUSTABLE_SETTING = {
    "motion.max_yaw_deg": ("yaw", "pose"),
    "motion.max_held_yaw_deg": ("profile",),
    "motion.max_pitch_deg": ("pitch", "pitch_median", "pose"),
    "motion.max_roll_deg": ("roll", "pose"),
    "motion.max_speed_deg_s": ("speed",),
    "crop.max_upscale": ("upscale", "picture_enlarged", "face_too_small_in_window", "other_face", "padding"),
    "crop.max_pad_share": ("padding",),
    "character.min_face_px": ("face_too_small",),
    "quality.min_sharpness": ("blurred",),
    "occlusion.max_occluded_share": ("occluded",),
    "occlusion.max_hand_share": ("hand",),
    "sound.min_speech_share": ("no_speech",),
    "text.max_share": ("text",),
}
"""The thresholds that are a matter of taste, each with the rules whose losses it reduces.

Apart from those of measures, other thresholds are never suggested, because they reject footage that is plainly unusable.
"""
_LENGTH_REASONS = frozenset({LEFTOVER_REASON, "too_short", "shot_too_short", "face_lost", "no_face", "no_window"})
"""The reasons for lost footage that other clip lengths may remove."""
_SHORT_TAKE_FRAMES = 17
"""The suggested minimum length for videos that are too short for a full sample, as in the config ``skyreels_a1``."""
_GAIN_TEMPLATES = (
    "would add about {}",
    "may add at most {}, which the other filters have not checked",
    "may add roughly {}",
)
"""The wording for each figure of a :class:`GainEstimate`, in order.

These are the seconds that reselecting has shown to be gained (``sure_s``), those that may pass but lack the analysis
that would tell (``open_s``), and a guess from the recorded losses if too little was reselected (``untried_s``).
"""


@dataclass(frozen=True, eq=False)
class _CandidateChange:
    """A change of settings that may gain footage.

    Attributes:
        words: The change as the user would type it: ``key=value`` for a setting, or an option with its value.
        recipe: The recipe of a build with this change.
        question: The query for reselecting with this change.
        rules: The rules whose losses it may reduce.
    """

    words: str
    recipe: BuildRecipe
    question: ReselectionQuery
    rules: frozenset[str]


def suggest_changes(
    request: BuildRequest,
    config: CurationConfig,
    result: BuildResult,
    note: Callable[[TriedChange], None] = lambda _: None,
) -> Iterator[str]:
    """Yield the lines that suggest the best changes to a finished build, each with its gain and its command.

    Nothing is suggested if the dataset cannot be reselected, or if it was built for a trainer but this run has no
    ``--for``. If the build has no samples and one step of loosening gains nothing, two steps are tried. An error during
    the search is reported as a note instead of being raised.

    Args:
        config: The build's settings.
        note: Receives each suggested change, for the audit page.
    """
    if not can_reselect(request.dataset) or (config.export.seconds and request.target is None):
        return
    try:
        lines = list(_suggest_best_changes(request, config, result, 1, note))
        yield from lines if lines or result.samples else list(_suggest_best_changes(request, config, result, 2, note))
        yield from _suggest_trainer_build(request, config, result)
    except Exception as error:  # The build has finished, and a failure here must not keep it from saying so.
        yield f"note: the yield of other settings could not be estimated: {message_of(error)}"


def _suggest_best_changes(
    request: BuildRequest,
    config: CurationConfig,
    result: BuildResult,
    steps: int,
    note: Callable[[TriedChange], None] = lambda _: None,
) -> Iterator[str]:
    """Test the most promising changes, and yield two lines for each of the best: its gain, and its command.

    Args:
        steps: By how many steps the thresholds are loosened.
        note: Receives each suggested change, for the audit page.
    """

    def sum_lost_s(change: _CandidateChange) -> float:
        """Return the seconds that the change's rules have rejected, counting each person separately."""
        return sum(reason.full_seconds for reason in result.reasons if reason.name in change.rules)

    # ``seconds_in`` is the duration of all footage, ``seconds_out`` that of the kept footage, and ``reasons`` has the
    # losses.
    min_gain_s = _MIN_GAIN_FRACTION * result.seconds_in
    if sum(reason.full_seconds for reason in result.reasons) <= min_gain_s:
        return
    recipe = recover_requested_recipe(request, config)

    # ``--frames auto`` lets the clips have several lengths. If it applies, no single shorter length is tried.
    auto_changes = list(_iter_auto_length_change(recipe, config))
    candidates = [
        *_list_looser_limits(recipe, config, steps, {reason.name for reason in result.reasons}),
        *(() if auto_changes else _iter_shorter_clip_changes(recipe, config)),
    ]
    promising_changes = sorted(
        (change for change in candidates if sum_lost_s(change) > min_gain_s), key=sum_lost_s, reverse=True
    )
    if not (tried_changes := [*auto_changes, *promising_changes][:_MAX_CHANGES_TRIED]):
        return

    work_s = max(_MIN_WORK_S, _WORK_FRACTION * result.seconds_in) if result.seconds_out else _MAX_WORK_S
    estimates = _estimate_gains_cached(
        request.dataset,
        [change.question for change in tried_changes],
        steps,
        result.seconds_in,
        min(work_s, _MAX_WORK_S),
    )

    # Keep a change if any of its three estimates is worthwhile, unless reselecting has shown a loss.
    gains = {
        change: gain
        for change, gain in zip(tried_changes, estimates, strict=True)
        if max(gain.seconds) > min_gain_s and gain.sure_s >= 0
    }
    # `--frames auto` comes first, since it lowers no standard. Footage that was not analysed or tried counts for a
    # quarter, because at best a part of it will pass.
    score_s = {change: gain.sure_s + (gain.open_s + gain.untried_s) / 4 for change, gain in gains.items()}
    best_changes = sorted(gains, key=lambda change: (change not in auto_changes, -score_s[change]))[:_MAX_CHANGES_SHOWN]

    extra_arguments = list_rebuild_options(request)
    for change in best_changes:
        # ``full_seconds`` counts simultaneous people separately and ``seconds`` does not. Mention this if it makes a
        # difference.
        reasons = [reason for reason in result.reasons if reason.name in change.rules]
        counts_each_person = sum_lost_s(change) > min_gain_s + sum(reason.seconds for reason in reasons)
        remark = " (summed over all people in view)" * counts_each_person
        result_text = f"{change.words} {_describe_gain(gains[change].seconds, min_gain_s, result.seconds_in)}{remark}"

        # The audit page has a card for each reason, which gets only its own part of the gain.
        min_part_s = min_gain_s / len(change.rules)
        options = "--set " * ("=" in change.words) + change.words
        for reason in reasons:
            part_s = [min(seconds, reason.full_seconds) for seconds in gains[change].by_reason.get(reason.name, (0,))]
            if max(part_s) > min_part_s:
                part_text = f"{change.words} {_describe_gain(part_s, min_part_s, result.seconds_in)}{remark}"
                note(TriedChange(reason=reason.name, options=options, result=part_text, is_sure=part_s[0] > min_part_s))

        new_recipe = restore_requested_config(change.recipe, request)
        command = format_rebuild_command(
            request.footage, request.out, new_recipe, extra_arguments, best_changes.index(change)
        )
        yield from format_try(result_text, command)


def _describe_gain(gain_s: Sequence[float], min_s: float, footage_s: float) -> str:
    """Put the three figures of a :class:`GainEstimate` into words, omitting those of at most ``min_s`` seconds."""
    return ", and ".join(
        template.format(format_footage(seconds, footage_s))
        for template, seconds in zip(_GAIN_TEMPLATES, gain_s, strict=True)
        if seconds > min_s
    )


def _estimate_gains_cached(
    dataset: Path, queries: list[ReselectionQuery], steps: int, footage_s: float, work_s: float
) -> list[GainEstimate]:
    """Return the result of :func:`estimate_gains` for each query, from the dataset's cache if possible.

    A result that met a damaged analysis is not cached.

    Args:
        steps: The number of loosening steps. Each number has its own cache entry.
        footage_s: The duration of all the footage.
        work_s: The budget for reselecting, in seconds of tracked faces.
    """
    # Keep some settings out of the cache key: they do not affect the selection, and they vary with the hardware.
    query_settings = [
        query.config.model_dump(mode="json", exclude={"run", "storage", "flow", "face"}) for query in queries
    ]

    def estimate() -> "Gains":
        from faceloom.builder.summary.gains import estimate_gains  # imports the curation pipeline

        return estimate_gains(dataset, queries, footage_s, work_s)

    gains_json = memoise(
        dataset,
        f"advice_{steps}",
        estimate,
        [query_settings, round(work_s), GainEstimate._fields],  # A result with other fields is computed again.
        is_cacheable=lambda gains_json: not gains_json["damaged"],
        is_costly=True,
    )
    return [
        GainEstimate(sure_s, open_s, untried_s, by_reason)
        for (sure_s, open_s, untried_s), by_reason in zip(gains_json["gains"], gains_json["by_reason"], strict=True)
    ]


def _list_looser_limits(
    recipe: BuildRecipe, config: CurationConfig, steps: int, failed_rules: set[str]
) -> Iterator[_CandidateChange]:
    """Yield a change for each adjustable threshold, including those of added measures, loosened by ``steps`` steps.

    Args:
        failed_rules: The names of the rules that have rejected footage. The thresholds of other rules are skipped.
    """
    rules = list_rules(config)
    fixed_prefixes = tuple(
        f"measures.{name}."
        for name, measure in import_packaged_measures(config).items()
        if not measure.has_optional_limits
    )

    # The rules of added measures follow the built-in ``RULES``. Such a rule can be loosened if its threshold is a plain
    # setting, whose key is ``threshold.path``.
    rules_by_measure_setting = {
        rule.threshold.path: (rule.name,)
        for rule in rules[len(RULES) :]
        if isinstance(rule.threshold, Setting) and not rule.threshold.path.startswith(fixed_prefixes)
    }
    for key, rule_names in (_RULES_BY_ADJUSTABLE_SETTING | rules_by_measure_setting).items():
        if failed_rules.isdisjoint(rule_names) or (value := read_setting(config, key)) is None or value <= 0:
            continue
        factor = (_ANGLE_LOOSENING_FACTOR if key.endswith("_deg") else _LOOSENING_FACTOR) ** steps
        is_upper_limit = next(rule.at_most for rule in rules if rule.name == rule_names[0])

        # Raise an upper limit or reduce a lower one, and round it to two significant digits.
        override = f"{key}={float(f'{value * factor if is_upper_limit else value / factor:.2g}'):g}"
        with suppress(UserError):  # The new value may be outside the range that the setting accepts.
            query = ReselectionQuery(reconfigured(config, None, [override]), frozenset(rule_names))
            yield _CandidateChange(
                override, override_recipe(recipe, overrides=[override]), query, frozenset(rule_names)
            )


def _suggest_trainer_build(request: BuildRequest, config: CurationConfig, result: BuildResult) -> Iterator[str]:
    """Suggest building again for the trainer, if this build was begun without ``--for`` and its export lacks samples."""
    # There is nothing to suggest without an export, if the build was begun for the trainer, or if the user has limited
    # the number of clips (``selection``).
    if result.exported is None or config.export.seconds or "selection" in request.export_arguments:
        return
    if result.exported < SampleTable(request.dataset).count():
        original_recipe = override_recipe(recover_requested_recipe(request, config), request.target)
        recipe = replace(request.recipe, overrides=original_recipe.overrides, measures=original_recipe.measures)
        recipe = trainer.allow_several_lengths() if (trainer := recipe.trainer) else recipe
        benefit = f"this build was started without --for; a new one that is made for {request.target} may export more"

        # The last argument picks a folder name that the other suggestions have not used.
        command = format_rebuild_command(
            request.footage, request.out, recipe, list_rebuild_options(request), _MAX_CHANGES_SHOWN
        )
        yield from format_try(benefit, command)


def _iter_auto_length_change(recipe: BuildRecipe, config: CurationConfig) -> Iterator[_CandidateChange]:
    """Yield the change to ``--frames auto``, if the trainer accepts several clip lengths and the build uses other ones."""
    if config.export.seconds and (trainer := recipe.trainer) and (found := trainer.find_auto_lengths(config)):
        yield _make_length_change(*found)


def _iter_shorter_clip_changes(recipe: BuildRecipe, config: CurationConfig) -> Iterator[_CandidateChange]:
    """Yield the change to shorter clips, if there is one.

    For a plain dataset, it admits videos that are too short for a full sample. For an export with a single length, it
    is the longest valid length that is much shorter, provided that this shortens the windows.
    """
    if (
        not config.export.seconds
        and config.window.min_take_frames is None
        and config.window.min_frames > _SHORT_TAKE_FRAMES
    ):
        override = f"window.min_take_frames={_SHORT_TAKE_FRAMES}"
        rules = frozenset({"too_short"})
        query = ReselectionQuery(reconfigured(config, None, [override]), rules)
        yield _CandidateChange(override, override_recipe(recipe, overrides=[override]), query, rules)
    if config.export.seconds and (trainer := recipe.trainer) and (found := trainer.find_shorter_length(config)):
        yield _make_length_change(*found)


def _make_length_change(recipe: BuildRecipe, config: CurationConfig) -> _CandidateChange:
    """Return the change to a recipe with another ``--frames``, which results in these settings."""
    words = f"--frames {recipe.export_arguments['frames']}"
    return _CandidateChange(words, recipe, ReselectionQuery(config), _LENGTH_REASONS)
