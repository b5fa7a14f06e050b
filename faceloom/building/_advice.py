"""The changes that would gain a finished build most footage, found by running its selection again."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from faceloom.building._changes import changed, recipe_of, second_cut, settings_of
from faceloom.building._recipe import Recipe
from faceloom.building._remembering import remember
from faceloom.building._request import Request
from faceloom.building._result import BuildResult
from faceloom.curation._reselect.block import Question
from faceloom.curation._reselect.dataset import can_reselect, reselect_dataset
from faceloom.curation._stretches import LEFTOVER
from faceloom.curation._time.words import amount
from faceloom.curation.config import CurationConfig, _list_packaged, reconfigured
from faceloom.curation.exports._frames import AUTO
from faceloom.curation.exports.targets import target_of
from faceloom.curation.rules.expressions import Setting, read_setting
from faceloom.curation.rules.table import RULES, rules_under
from faceloom.errors import UserError
from faceloom.runtime.failures import message_of

_TRIED, _SHOWN = 3, 2
_MOST_S = 600.0
"""The footage that is selected again. In a larger build, the gain is estimated from that."""
_LEAST_SHARE = 0.01
"""Of the footage: a smaller gain is not worth a build."""
_STEP, _ANGLE_STEP = 1.5, 1.25
_LIMITS = {
    "motion.max_yaw_deg": ("yaw", "pose"),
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
_OF_LENGTH = frozenset({LEFTOVER, "too_short", "shot_too_short", "face_lost", "no_face", "no_window"})
_SHORTER = 0.6


@dataclass(frozen=True, eq=False)
class _Change:
    words: str
    recipe: Recipe
    question: Question
    rules: frozenset[str]


def advice_lines(request: Request, config: CurationConfig, result: BuildResult) -> Iterator[str]:
    """The best changes to the build of ``request``, whose settings are ``config``, each with its gain and its command."""
    if not can_reselect(request.dataset, config) or (config.export.seconds and request.target is None):
        return
    try:
        lines = list(_best(request, config, result, 1))
        yield from lines if lines or result.samples else list(_best(request, config, result, 2))
    except Exception as error:  # the build is finished, and must say so
        yield f"note: no other settings were tried: {message_of(error)}"


def _best(request: Request, config: CurationConfig, result: BuildResult, steps: int) -> Iterator[str]:
    """As :func:`advice_lines`, with limits that are so many ``steps`` looser."""

    def lost_s(change: _Change) -> float:
        return sum(reason.seconds for reason in result.reasons if reason.name in change.rules)

    least_s, recipe = _LEAST_SHARE * result.seconds_in, recipe_of(request.dataset, config)
    recipe = replace(recipe, measures=request.measures or recipe.measures)
    auto = list(_auto(recipe, config))
    possible = [*_looser(recipe, config, steps), *(() if auto else _shorter(recipe, config))]
    promising = sorted((each for each in possible if lost_s(each) > least_s), key=lost_s, reverse=True)
    if result.seconds_in - result.seconds_out <= least_s or not (tried := [*auto, *promising][:_TRIED]):
        return
    found = _try(request.dataset, [each.question for each in tried], steps)
    if not found["seconds"]:
        return
    scale = 1.0 if found["whole"] else result.seconds_in / found["seconds"]
    gains = [
        (scale * gain_s, scale * open_s, each) for (gain_s, open_s), each in zip(found["gains"], tried, strict=True)
    ]
    gains = [each for each in gains if each[0] > least_s or (each[1] > least_s and each[0] >= 0)]
    # Auto comes first, since it lowers no standard. Of what was never analysed, a part at best will pass.
    best = sorted(gains, key=lambda each: (each[2] not in auto, -(each[0] + each[1] / 4)))[:_SHOWN]
    more = [word for each in request.columns for word in ("--column", each)]
    options = {"--limit": request.limit, "--address": request.address, "--pairs": recipe.target and request.pairs}
    more += [word for option, value in options.items() if value for word in (option, str(value))]
    more += [word for who in request.person for word in ("--person", str(who))]
    more += str(request.selection).split() if recipe.target and request.selection else []
    more += ["--voice-references"] * request.voice_references
    for gain_s, open_s, change in best:
        sure = f"about {amount(gain_s, result.seconds_in)} more" if gain_s > least_s else None
        unsure = f"up to {amount(open_s, result.seconds_in)} that was not analysed" if open_s > least_s else None
        yield f"try:  {change.words} gives {', and '.join(filter(None, [sure, unsure]))}:"
        yield f"      {second_cut(request.footage, request.out, change.recipe, more)}"


def _try(dataset: Path, questions: list[Question], steps: int) -> dict[str, Any]:
    """The sure and the open ``gains`` of each question in ``seconds`` of footage, which may be the ``whole``."""

    def select() -> dict[str, Any]:
        found = reselect_dataset(dataset, questions, _MOST_S, thin=True)
        return {
            "seconds": found.outlooks[0].seconds,
            "whole": found.scale == 1,
            "gains": [[each.gain_s, each.open_s] for each in found.outlooks],
            "damaged": bool(found.outlooks[0].damage),
        }

    # No selection reads these settings, and they differ with the hardware.
    asked = [each.config.model_dump(mode="json", exclude={"run", "storage", "flow", "face"}) for each in questions]
    return remember(dataset, f"advice_{steps}", select, asked, lasts=lambda found: not found["damaged"])


def _looser(recipe: Recipe, config: CurationConfig, steps: int) -> Iterator[_Change]:
    """Each limit of :data:`_LIMITS` and of the user's measures, so many ``steps`` looser."""
    rules = rules_under(config)
    fixed = tuple(f"measures.{name}." for name in _list_packaged(config) & _NO_TASTE)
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
            question = Question(reconfigured(config, None, [override]), frozenset(names))
            yield _Change(override, changed(recipe, overrides=[override]), question, frozenset(names))


def _auto(recipe: Recipe, config: CurationConfig) -> Iterator[_Change]:
    """All the lengths that the trainer takes, if it takes several and the build has others."""
    if recipe.target is None or not config.export.seconds:
        return
    with suppress(UserError):  # the trainer needs one length
        auto = replace(recipe, frames=AUTO)
        if (settings := settings_of(auto, config)).export.frames != config.export.frames:
            yield _Change(f"--frames {AUTO}", auto, Question(settings), _OF_LENGTH)


def _shorter(recipe: Recipe, config: CurationConfig) -> Iterator[_Change]:
    """The longest clips of the same trainer that are much shorter, if that makes the windows shorter."""
    if recipe.target is None or not config.export.seconds or len(config.export.frames) > 1:
        return
    target = target_of(recipe.target, None)
    for frames in range(round(_SHORTER * config.export.seconds * target.fps), 0, -1):
        with suppress(UserError):  # not a length of this model
            shorter = replace(recipe, frames=frames)
            if (settings := settings_of(shorter, config)).window.frames < config.window.frames:
                yield _Change(f"--frames {frames}", shorter, Question(settings), _OF_LENGTH)
            return
