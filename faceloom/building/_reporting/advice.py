"""The changes that would gain a finished build most footage, found by running its selection again."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from faceloom.audit._reselect.block import ReselectionQuery
from faceloom.audit._reselect.dataset import can_reselect
from faceloom.audit.page._rules.tried import TriedChange
from faceloom.building._changes import (
    format_rebuild_command,
    list_rebuild_options,
    override_recipe,
    recover_recipe,
    resolve_recipe_config,
)
from faceloom.building._recipe import BuildRecipe
from faceloom.building._remembering import memoise_in_catalogue
from faceloom.building._reporting.gains import GainEstimate, estimate_gains
from faceloom.building._request import BuildRequest
from faceloom.building._result import BuildResult
from faceloom.curation._stretches import LEFTOVER_REASON
from faceloom.curation._time.words import format_footage_duration
from faceloom.curation.config import CurationConfig, _list_packaged_measures, reconfigured
from faceloom.curation.rules.expressions import Setting, read_setting
from faceloom.curation.rules.table import RULES, rules_under
from faceloom.errors import UserError
from faceloom.exports._targets.frames import AUTO
from faceloom.exports.targets import target_of
from faceloom.runtime.failures import message_of
from faceloom.shards._contents.table import SampleTable

_TRIED = 3
_SHOWN = 2
_WORK_SHARE, _LEAST_WORK_S, _MOST_WORK_S = 0.4, 150.0, 3600.0
"""The seconds of followed people that are selected again: a share of the footage, within limits. A build without samples
gets the most, because advice is all that it gives."""
_LEAST_SHARE = 0.01
"""Of the footage: a smaller gain is not worth a build."""
_STEP = 1.5
_ANGLE_STEP = 1.25
_LIMITS = {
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
"""Limits that are a matter of taste, and the rules whose losses they reduce. Others keep out what is plainly wrong."""
_NO_TASTE = frozenset({"company", "cover", "picture", "speaker"})
_OF_LENGTH = frozenset({LEFTOVER_REASON, "too_short", "shot_too_short", "face_lost", "no_face", "no_window"})
_SHORTER = 0.6
_TAKE_FRAMES = 17  # as in the config skyreels_a1
_WORDING = ("about {} more", "up to {} that was not analysed", "perhaps {} more")
"""For each field of a :class:`GainEstimate`."""


@dataclass(frozen=True, eq=False)
class _Change:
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
    """The best changes to the build of ``request``, whose settings are ``config``, each with its gain and its command.

    ``note`` gets them for the audit page.
    """
    if not can_reselect(request.dataset, config) or (config.export.seconds and request.target is None):
        return
    try:
        lines = list(_suggest_best_changes(request, config, result, 1, note))
        yield from lines if lines or result.samples else list(_suggest_best_changes(request, config, result, 2, note))
        yield from _suggest_trainer_build(request, config, result)
    except Exception as error:  # the build is finished, and must say so
        yield f"note: no other settings were tried: {message_of(error)}"


def _suggest_best_changes(
    request: BuildRequest,
    config: CurationConfig,
    result: BuildResult,
    steps: int,
    note: Callable[[TriedChange], None] = lambda _: None,
) -> Iterator[str]:
    """As :func:`suggest_changes`, with limits that are so many ``steps`` looser."""

    def lost_s(change: _Change) -> float:
        return sum(reason.full_seconds for reason in result.reasons if reason.name in change.rules)

    least_s = _LEAST_SHARE * result.seconds_in
    recipe = recover_recipe(request.dataset, config)
    recipe = replace(recipe, measures=request.measures or recipe.measures)
    auto = list(_auto(recipe, config))
    possible = [*_list_looser_limits(recipe, config, steps), *(() if auto else _shorter(recipe, config))]
    promising = sorted((each for each in possible if lost_s(each) > least_s), key=lost_s, reverse=True)
    all_lost_s = sum(reason.full_seconds for reason in result.reasons)
    if all_lost_s <= least_s or not (tried := [*auto, *promising][:_TRIED]):
        return
    work_s = max(_LEAST_WORK_S, _WORK_SHARE * result.seconds_in) if result.seconds_out else _MOST_WORK_S
    found = _estimate_gains_cached(
        request.dataset, [each.question for each in tried], steps, result.seconds_in, min(work_s, _MOST_WORK_S)
    )
    gains = {each: gain for each, gain in zip(tried, found, strict=True) if max(gain) > least_s and gain.sure_s >= 0}
    # Auto comes first, since it lowers no standard. Of what was not analysed or tried, a part at best will pass.
    worth_s = {each: gain.sure_s + (gain.open_s + gain.untried_s) / 4 for each, gain in gains.items()}
    best = sorted(gains, key=lambda each: (each not in auto, -worth_s[each]))[:_SHOWN]
    more = list_rebuild_options(request, recipe)
    for change in best:
        parts = zip(_WORDING, gains[change], strict=True)
        told = (
            words.format(format_footage_duration(seconds, result.seconds_in))
            for words, seconds in parts
            if seconds > least_s
        )
        several = lost_s(change) > least_s + sum(each.seconds for each in result.reasons if each.name in change.rules)
        gives = f"{change.words} gives {', and '.join(told)}{', with each person counted' * several}"
        options = "--set " * ("=" in change.words) + change.words
        is_sure = gains[change].sure_s > least_s
        note(TriedChange(rules=sorted(change.rules), options=options, result=gives, is_sure=is_sure))
        yield f"try:  {gives}:"
        yield f"      {format_rebuild_command(request.footage, request.out, change.recipe, more, best.index(change))}"


def _estimate_gains_cached(
    dataset: Path, questions: list[ReselectionQuery], steps: int, footage_s: float, work_s: float
) -> list[GainEstimate]:
    """As :func:`estimate_gains`, remembered."""
    # No selection reads these settings, and they differ with the hardware.
    asked = [each.config.model_dump(mode="json", exclude={"run", "storage", "flow", "face"}) for each in questions]
    estimate = partial(estimate_gains, dataset, questions, footage_s, work_s)
    found = memoise_in_catalogue(
        dataset, f"advice_{steps}", estimate, [asked, round(work_s)], lasts=lambda found: not found["damaged"]
    )
    return [GainEstimate(*each) for each in found["gains"]]


def _list_looser_limits(recipe: BuildRecipe, config: CurationConfig, steps: int) -> Iterator[_Change]:
    """Each limit of :data:`_LIMITS` and of the user's measures, so many ``steps`` looser."""
    rules = rules_under(config)
    fixed = tuple(f"measures.{name}." for name in _list_packaged_measures(config) & _NO_TASTE)
    own = {
        rule.threshold.path: (rule.name,)
        for rule in rules[len(RULES) :]
        if isinstance(rule.threshold, Setting) and not rule.threshold.path.startswith(fixed)
    }
    for key, names in (_LIMITS | own).items():
        if (value := read_setting(config, key)) is None or value <= 0:
            continue
        step = (_ANGLE_STEP if key.endswith("_deg") else _STEP) ** steps
        at_most = next(rule.at_most for rule in rules if rule.name == names[0])
        override = f"{key}={float(f'{value * step if at_most else value / step:.2g}'):g}"
        with suppress(UserError):  # beyond what the setting takes
            question = ReselectionQuery(reconfigured(config, None, [override]), frozenset(names))
            yield _Change(override, override_recipe(recipe, overrides=[override]), question, frozenset(names))


def _suggest_trainer_build(request: BuildRequest, config: CurationConfig, result: BuildResult) -> Iterator[str]:
    """A build for the trainer, if this one was begun without ``--for``, and its export lacks samples."""
    if result.exported is None or config.export.seconds or request.selection:
        return
    if result.exported < SampleTable(request.dataset).count():
        begun = override_recipe(recover_recipe(request.dataset, config), request.target)
        recipe = replace(request.recipe, overrides=begun.overrides, measures=request.measures or begun.measures)
        if target_of(str(request.target), request.fps).loader.several_lengths:
            recipe = override_recipe(recipe, frames=request.frames or AUTO)
        yield f"try:  this build was begun without --for; one that cuts and crops for {request.target} may export more:"
        yield f"      {format_rebuild_command(request.footage, request.out, recipe, list_rebuild_options(request, recipe), _SHOWN)}"


def _auto(recipe: BuildRecipe, config: CurationConfig) -> Iterator[_Change]:
    """All the lengths that the trainer takes, if it takes several and the build has others."""
    if recipe.target is None or not config.export.seconds:
        return
    with suppress(UserError):  # the trainer needs one length
        auto = replace(recipe, frames=AUTO)
        if (settings := resolve_recipe_config(auto, config)).export.frames != config.export.frames:
            yield _Change(f"--frames {AUTO}", auto, ReselectionQuery(settings), _OF_LENGTH)


def _shorter(recipe: BuildRecipe, config: CurationConfig) -> Iterator[_Change]:
    """Short takes for a dataset. For a trainer, its longest clips that are much shorter, if the windows are then shorter."""
    if not config.export.seconds and config.window.min_take_frames is None and config.window.min_frames > _TAKE_FRAMES:
        override = f"window.min_take_frames={_TAKE_FRAMES}"
        rules = frozenset({"too_short"})
        question = ReselectionQuery(reconfigured(config, None, [override]), rules)
        yield _Change(override, override_recipe(recipe, overrides=[override]), question, rules)
    if recipe.target is None or not config.export.seconds or len(config.export.frames) > 1:
        return
    target = target_of(recipe.target, recipe.fps)
    for frames in range(round(_SHORTER * config.export.seconds * target.fps), 0, -1):
        with suppress(UserError):  # not a length of this model
            shorter = replace(recipe, frames=frames)
            if (settings := resolve_recipe_config(shorter, config)).window.frames < config.window.frames:
                yield _Change(f"--frames {frames}", shorter, ReselectionQuery(settings), _OF_LENGTH)
            return
