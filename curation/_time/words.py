"""Plain words for times, and for what became of them."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from faceloom.curation._stretches import LEFTOVER_REASON, LIMIT_REASON
from faceloom.curation._time.table import NOT_CHOSEN_REASON, REMOVED_REASON
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.reasons import in_words, name_rule
from faceloom.host._plural import pluralize
from faceloom.shards._format.photos import is_photo
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE, TO_RECOMPUTE_RULE

MIN_PLAYED_STRETCH_S = 0.5
"""``review`` lists no shorter stretch, so the audit page does not lead there for one."""
SHORT_SHOT_RULE = "shot_too_short"
CUT_TIMES_KEY = "cuts_s"
"""A key that a stretch of that rule may gain from the analysis: when each of its cuts begins and ends."""

_LABELS = {
    LEFTOVER_REASON: "too short for another sample",
    LIMIT_REASON: "over your limit on samples",
    NOT_CHOSEN_REASON: "outside the chosen windows",
    REMOVED_REASON: "left out of this dataset",
    TAKEN_DOWN_RULE: "taken down",
    TO_RECOMPUTE_RULE: "to be curated again",
}
_UNUSED = {
    LEFTOVER_REASON: "breaks no rule, but is too short for another sample",
    LIMIT_REASON: "passes, but window.most or window.per_minute allows no more samples",
    NOT_CHOSEN_REASON: "only the best windows of this clip were taken; window.tile=true tries every second",
    REMOVED_REASON: "has no sample in this dataset, which was made from another one",
    TAKEN_DOWN_RULE: "this person was taken down",
    TO_RECOMPUTE_RULE: "the thresholds were changed, so its clip must be curated again",
}
_CUTS_NAMED = 4
_LAST_FRAME_S = 0.25
"""A stretch is longer than the shot in it by its last frame, which is shown for less than this."""


def label_outcome(outcome: str, rule: str | None, config: CurationConfig | None = None) -> str:
    """A few words for the time with this ``outcome`` by this ``rule`` or error.

    A user's own rule keeps its name, unless ``config`` has its measure: then ``light_too_dark`` is "too dark (light)".
    """
    if outcome == "failed":
        return "could not be processed"
    if outcome == "unknown":
        return "to be curated again"
    return _LABELS.get(rule) or name_rule(rule, config) if rule else outcome


def describe_stretch_outcome(stretch: Mapping[str, Any], config: CurationConfig | None) -> str:
    """What became of a ``stretch``, with the value that was measured."""
    outcome = stretch["outcome"]
    rule = stretch["rule"]
    if outcome == "rejected" and stretch["value"] is not None:
        with suppress(KeyError):  # a rule of another version
            return _of_length(stretch, config) or in_words(rule, stretch["value"], stretch["threshold"], config)
    return _UNUSED.get(rule, rule) if outcome == "unused" else label_outcome(outcome, rule)


def describe_rejection(row: Mapping[str, Any], config: CurationConfig | None) -> str:
    """The reason of a rejected ``row`` of the ledger: that of its rule's longest stretch, as a summary gives it."""
    stretches = row.get("stretches") or ()
    rules = {row["rule"], *["face_lost"] * (row["rule"] == "no_face")}
    own = [each for each in stretches if each["rule"] in rules and each["value"] is not None]
    if own and all(each["sample"] != row["clip_id"] for each in stretches):
        longest = max(own, key=lambda each: each["t1_s"] - each["t0_s"])
        if longest["threshold"] == row["threshold"]:  # `apply` leaves the stretches as they were
            return describe_stretch_outcome(longest, config)
    return in_words(row["rule"], row["value"], row["threshold"], config)


def _of_length(stretch: Mapping[str, Any], config: CurationConfig | None) -> str | None:
    """The reason of a stretch that is lost in pieces too short for a sample. Its value is that of only one piece."""
    rule = stretch["rule"]
    value = stretch["value"]
    least_s = stretch["threshold"]
    has_person = stretch["face"] is not None
    if rule in ("face_lost", "no_face") and has_person:
        return f"the person turns away, is hidden or leaves; a sample needs the face for {least_s:.1f} s in a row"
    if rule == SHORT_SHOT_RULE and stretch.get(CUT_TIMES_KEY):
        return describe_cuts(stretch[CUT_TIMES_KEY], least_s)
    if rule == SHORT_SHOT_RULE and (has_person or stretch["lane"] is None):
        if value == 0 or stretch["t1_s"] - stretch["t0_s"] > value + _LAST_FRAME_S:
            # Without a person, the value is the length of the last shot.
            last_s = stretch["t1_s"] - value - (1 / config.video.fps if config else 0)
            when = "" if has_person else f", near {format_video_time(max(stretch['t0_s'], last_s))}"
            return f"at least one cut or transition{when}; a sample needs a shot of {least_s:.1f} s"
        if not has_person:  # nobody has looked for a face in it
            return f"the shot lasts only {stretch['t1_s'] - stretch['t0_s']:.1f} s, too short for a sample"
    return None


def describe_cuts(cuts_s: Sequence[Sequence[float]], least_s: float) -> str:
    """The reason of time that is lost to ``cuts_s``: start and end of each, which differ only for a transition."""
    transitions = sum(t0_s < t1_s for t0_s, t1_s in cuts_s)
    kinds = (pluralize(n, kind) for n, kind in ((len(cuts_s) - transitions, "cut"), (transitions, "transition")) if n)
    times = [format_video_time(t0_s) + f" to {format_video_time(t1_s)}" * (t0_s < t1_s) for t0_s, t1_s in cuts_s]
    *first, last = times if len(times) <= _CUTS_NAMED else [*times[: _CUTS_NAMED - 1], "later"]
    when = f"{', '.join(first)} and {last}" if first else last
    return f"{' and '.join(kinds)}, at {when}; a sample needs a shot of {least_s:.1f} s"


def describe_sample_change(
    samples: tuple[int, int], seconds: tuple[float, float], whole_s: float, moved: tuple[int, int] | None = None
) -> str:
    """The line on ``samples`` and their ``seconds`` before and after a change. ``moved`` counts the new and the gone."""
    before, after = (
        f"{count} ({format_footage_duration(each, whole_s)})" for count, each in zip(samples, seconds, strict=True)
    )
    return f"samples: {before} before, {after} after" + (f": {moved[0]} new, {moved[1]} gone" if moved else "")


def format_footage_duration(seconds: float, whole_s: float) -> str:
    """``seconds`` in the unit that suits ``whole_s``, so that its parts can be compared; unless they would vanish there."""
    if whole_s >= 3 * 3600 and seconds >= 360:
        return f"{seconds / 3600:,.2f} h"
    return f"{seconds / 60:,.1f} min" if whole_s >= 180 and seconds >= 60 else f"{seconds:.1f} s"


def format_time_percent(seconds: float, whole_s: float, digits: int = 0, *, has_failures: bool) -> str:
    """``seconds`` in percent of ``whole_s``. With failed clips it is never "100 %", as if nothing were missing."""
    percent = f"{100 * seconds / whole_s:.{digits}f}"
    if has_failures and float(percent) >= 100:
        return "all" if seconds >= whole_s else "nearly all"
    return f"{percent} %"


def format_video_time(time_s: float) -> str:
    """A time in a video, as players show it: ``1:02.5`` or ``1:00:02.5``."""
    minutes, tenths = divmod(round(time_s * 10), 600)
    hours = f"{minutes // 60}:{minutes % 60:02}" if minutes >= 60 else str(minutes)
    return f"{hours}:{tenths / 10:04.1f}"


def format_source_time(source_key: str, time_s: float) -> str:
    """``talk.mp4 at 1:02.5``, or only the name of a photo."""
    return source_key if is_photo(source_key) else f"{source_key} at {format_video_time(time_s)}"
