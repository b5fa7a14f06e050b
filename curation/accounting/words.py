"""Describe for users what became of a span of footage.

Stretches and ledger rows are passed as dictionaries. A stretch has these keys, besides its times ``t0_s`` and ``t1_s``:

- ``outcome`` is ``kept``, ``rejected``, ``unused`` (no rule failed, but there is no sample), ``failed`` (an error), or
  ``unknown`` (the thresholds were changed, and the video must be curated again).
- ``rule`` is the reason, and ``value`` is what the rule compared with ``threshold``. For the rules about short shots
  and lost faces, both are durations in seconds.
- ``lane`` is the face track's number and ``face`` is its box. Both are None where nobody is seen.
- ``sample`` is the id of the ledger row of the sample that the stretch became, or None.
"""

from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from faceloom.curation.accounting.stretches import LEFTOVER_REASON, LIMIT_REASON
from faceloom.curation.accounting.table import NOT_CHOSEN_REASON, REMOVED_REASON
from faceloom.host.messages.numbers import format_footage
from faceloom.shards.format.source_identity import format_video_time
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE, TO_RECOMPUTE_RULE

if TYPE_CHECKING:
    from faceloom.curation.config import CurationConfig


MIN_PLAYED_STRETCH_S = 0.5
"""The shortest stretch that ``faceloom review`` lists. The audit page does not link to the review for shorter ones."""
SHORT_SHOT_RULE = "shot_too_short"
"""The name of the rule that rejects shots that are too short for a sample."""
CUT_TIMES_KEY = "cuts_s"
"""An optional key of a stretch that :data:`SHORT_SHOT_RULE` rejected, or that is left over because of a cut. It holds
the start and end time of each cut, taken from the stored analysis.
"""
JUMP_CUT_TIMES_KEY = "jump_cuts_s"
"""An optional key with the start times of those of a stretch's cuts that are jump cuts."""
PANEL_RULES = frozenset({"face_outside", "face_too_large", "head_cut_off", "off_centre", "padding", "upscale"})
"""The rules that footage can fail because the crop must stay within a panel of a split screen."""
PANEL_KEY = "panel_xywh"
"""An optional key of a stretch that one of these rules rejected. It holds the person's panel, in source px."""
SEAM_KEY = "seam"
"""An optional key with the side of that panel that cuts off the face: ``left``, ``top``, ``right`` or ``bottom``."""

_LABELS = {
    LEFTOVER_REASON: "too short for another sample",
    LIMIT_REASON: "sample limit reached",
    NOT_CHOSEN_REASON: "not among the best windows",
    REMOVED_REASON: "not included in this dataset",
    TAKEN_DOWN_RULE: "taken down",
    TO_RECOMPUTE_RULE: "needs reprocessing",
}
"""Short labels for the reasons that are not rules."""
_UNUSED_EXPLANATIONS = {
    LEFTOVER_REASON: "the remaining time is too short for another sample",
    LIMIT_REASON: "the footage passes the filters, but window.most or window.per_minute allows no more samples",
    NOT_CHOSEN_REASON: "only the best windows of this video became samples; a new dataset would use all of it",
    REMOVED_REASON: "this dataset was derived from another one, and does not include this sample",
    TAKEN_DOWN_RULE: "this person was removed by a takedown",
    TO_RECOMPUTE_RULE: "the thresholds were changed, so the video must be processed again",
}
"""The full explanation of each reason why time is ``unused``."""
_MAX_LISTED_CUTS = 4
"""The maximum number of cuts that a message lists."""
_MAX_FRAME_DURATION_S = 0.25
"""An upper bound on how long one frame is shown. A stretch is longer than the measured shot in it by its last frame."""


def label_outcome(outcome: str, rule: str | None, config: "CurationConfig | None" = None) -> str:
    """Return a label of a few words for an outcome and the rule or error that caused it.

    A user's own rule keeps its name, unless ``config`` has its measure. Then ``light_too_dark`` becomes "too dark
    (light)".
    """
    if outcome == "failed":
        return "could not be processed"
    if outcome == "unknown":
        return "needs reprocessing"
    from faceloom.curation.rules.reasons import name_rule

    return _LABELS.get(rule) or name_rule(rule, config) if rule else outcome


def describe_stretch_outcome(stretch: Mapping[str, Any], config: "CurationConfig | None") -> str:
    """Describe what became of a stretch, including the measured value where the message has one."""
    outcome = stretch["outcome"]
    rule = stretch["rule"]
    from faceloom.curation.rules.reasons import in_words

    if outcome == "rejected" and stretch["value"] is not None:
        with suppress(KeyError):  # A ledger may name an unknown rule.
            reason = _describe_too_short(stretch, config) or in_words(
                rule, stretch["value"], stretch["threshold"], config
            )
            return reason + _describe_panel(stretch)
    if rule == LEFTOVER_REASON and (cuts_s := stretch.get(CUT_TIMES_KEY)):
        cuts_text = _list_cuts(cuts_s, stretch.get(JUMP_CUT_TIMES_KEY, ()))
        return f"{_UNUSED_EXPLANATIONS[rule]}, and a sample cannot span {cuts_text}"
    return _UNUSED_EXPLANATIONS.get(rule, rule) if outcome == "unused" else label_outcome(outcome, rule)


def describe_rejection(row: Mapping[str, Any], config: "CurationConfig | None") -> str:
    """Return why a ledger row was rejected.

    Where possible, this describes the longest stretch that the row's rule rejected, as summaries do. Otherwise it uses
    the row's own value and threshold.
    """
    stretches = row.get("stretches") or ()

    # A video's ``no_face`` also covers a face that was seen too briefly, which its stretches may call ``face_lost``.
    rules = {row["rule"], *["face_lost"] * (row["rule"] == "no_face")}
    rule_stretches = [stretch for stretch in stretches if stretch["rule"] in rules and stretch["value"] is not None]

    # If a stretch names this row as its sample, the row was rejected later, and its own value is the reason.
    if rule_stretches and all(stretch["sample"] != row["clip_id"] for stretch in stretches):
        longest = max(rule_stretches, key=lambda stretch: stretch["t1_s"] - stretch["t0_s"])

        # The stretch may be outdated, because `apply` changes the thresholds in rows but not in their stretches.
        if longest["threshold"] == row["threshold"]:
            return describe_stretch_outcome(longest, config)
    from faceloom.curation.rules.reasons import in_words

    return in_words(row["rule"], row["value"], row["threshold"], config)


def _describe_panel(stretch: Mapping[str, Any]) -> str:
    """Return a clause on the panel to which a stretch's crop was confined, or "" if the stretch names none."""
    if not (panel := stretch.get(PANEL_KEY)):
        return ""
    x, y, width, height = panel
    panel_text = f"the person's panel of a split screen, inset or padded video ({width}×{height} px at x={x}, y={y})"
    if side := stretch.get(SEAM_KEY):
        return f", because the {side} border of {panel_text} cuts it off"
    return f"; the crop must stay within {panel_text}"


def _describe_too_short(stretch: Mapping[str, Any], config: "CurationConfig | None") -> str | None:
    """Describe a stretch that a lost face or cuts have broken into runs that are too short for a sample.

    The rule's usual message would mislead, because the stored value is the length of only one run. Returns None if the
    usual message should be used.
    """
    rule = stretch["rule"]
    value = stretch["value"]
    min_duration_s = stretch["threshold"]
    has_person = stretch["face"] is not None
    if rule in ("face_lost", "no_face") and has_person:
        return (
            f"the person turns away, is hidden or leaves; a sample needs {min_duration_s:.1f} s with the face in view"
        )
    if rule == SHORT_SHOT_RULE and stretch.get(CUT_TIMES_KEY):
        return describe_cuts(stretch[CUT_TIMES_KEY], min_duration_s, stretch.get(JUMP_CUT_TIMES_KEY, ()))

    # A stretch with a face track but no face box, such as one derived from a ledger without stretches, gets the usual
    # message.
    if rule == SHORT_SHOT_RULE and (has_person or stretch["lane"] is None):
        # A stretch that outlasts the measured shot spans several shots. A value of 0 counts too, because a dissolve
        # consists of shots of one frame.
        if value == 0 or stretch["t1_s"] - stretch["t0_s"] > value + _MAX_FRAME_DURATION_S:
            # Without a person, the value is the length of the last shot.
            last_cut_s = stretch["t1_s"] - value - (1 / config.video.fps if config else 0)
            when = "" if has_person else f", near {format_video_time(max(stretch['t0_s'], last_cut_s))}"
            return f"at least one cut or transition{when}; a sample needs a shot of {min_duration_s:.1f} s"
        if not has_person:  # The shot was not searched for faces.
            return f"the shot lasts only {stretch['t1_s'] - stretch['t0_s']:.1f} s, too short for a sample"
    return None


def describe_cuts(cuts_s: Sequence[Sequence[float]], min_duration_s: float, jump_cuts_s: Container[float] = ()) -> str:
    """Describe footage that was rejected because cuts or transitions make its shots too short.

    Args:
        cuts_s: The start and end time of each cut. They differ only for a transition.
        min_duration_s: The length of shot that a sample needs.
        jump_cuts_s: The times of those cuts that are jump cuts.
    """
    return f"{_list_cuts(cuts_s, jump_cuts_s)}; a sample needs a shot of {min_duration_s:.1f} s"


def _list_cuts(cuts_s: Sequence[Sequence[float]], jump_cuts_s: Container[float]) -> str:
    """List cuts by kind and time, such as ``a jump cut at 0:01.5 and cuts at 0:03.0 and 0:04.2``."""
    listed_cuts = cuts_s if len(cuts_s) <= _MAX_LISTED_CUTS else cuts_s[: _MAX_LISTED_CUTS - 1]
    times_by_kind: dict[str, list[str]] = {}
    for t0_s, t1_s in listed_cuts:
        kind = "transition" if t0_s < t1_s else "jump cut" if t0_s in jump_cuts_s else "cut"
        time_text = format_video_time(t0_s) + f" to {format_video_time(t1_s)}" * (t0_s < t1_s)
        times_by_kind.setdefault(kind, []).append(time_text)

    phrases = [
        f"{f'{kind}s' if times[1:] else f'a {kind}'} {'from' if kind == 'transition' else 'at'} {_join_with_and(times)}"
        for kind, times in times_by_kind.items()
    ]
    if num_omitted := len(cuts_s) - len(listed_cuts):
        return f"{', '.join(phrases)}, and {num_omitted} more"
    return _join_with_and(phrases)


def _join_with_and(phrases: Sequence[str]) -> str:
    """Join at least one phrase as ``a, b and c``."""
    *earlier_phrases, last_phrase = phrases
    return f"{', '.join(earlier_phrases)} and {last_phrase}" if earlier_phrases else last_phrase


def describe_sample_change(
    samples: tuple[int, int], seconds: tuple[float, float], total_s: float, moved: tuple[int, int] | None = None
) -> str:
    """Return a line that compares the samples before and after a change.

    Args:
        samples: The number of samples before and after.
        seconds: Their total duration before and after.
        total_s: The duration that determines the unit; see :func:`format_footage`.
        moved: How many samples are new and how many are gone, if that is known.
    """
    before, after = (
        f"{count} ({format_footage(duration_s, total_s)})" for count, duration_s in zip(samples, seconds, strict=True)
    )
    return f"samples: {before} before, {after} after" + (f": {moved[0]} added, {moved[1]} removed" if moved else "")


def format_time_percent(seconds: float, whole_s: float, digits: int = 0, *, has_failures: bool) -> str:
    """Format a duration as a percentage of the total ``whole_s``.

    If videos have failed, "100 %" would suggest that nothing is missing, so "all" or "nearly all" is returned in its place.
    """
    percent = f"{100 * seconds / whole_s:.{digits}f}"
    if has_failures and float(percent) >= 100:
        return "all" if seconds >= whole_s else "nearly all"
    return f"{percent} %"
