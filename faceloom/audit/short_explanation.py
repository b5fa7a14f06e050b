"""Render the short output of ``faceloom explain``: what became of a video, and which settings would keep more of it.

The input is a :class:`RowExplanation`, or *story*, which is about one ledger row. It has the stretches of the row's
whole video, and the output lists them. A kept stretch has the id of its ``sample``, and a rejected one has a ``rule``,
with its ``value`` and ``threshold``. ``story.left_out`` says why a sample is left out of exports and training.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from faceloom.audit.explain import RowExplanation, name_source, span
from faceloom.audit.thresholds.limits import rounded
from faceloom.audit.watermarks import WITHOUT_WATERMARKS, find_watermarked
from faceloom.curation.accounting.words import SEAM_KEY, describe_stretch_outcome, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.rules.expressions import evaluate, read_setting, settings_in, statistics_in
from faceloom.curation.rules.statistics import list_statistics
from faceloom.curation.rules.table import Rule, find_rule
from faceloom.errors import UserError
from faceloom.host.messages.commands import escape_positional, format_command
from faceloom.host.messages.plural import pluralize
from faceloom.record_types import Stretch
from faceloom.shards.format.ledger_columns import TRIM_COLUMN
from faceloom.shards.format.source_identity import format_video_time

_MAX_LISTED_STRETCHES = 10
_MIN_SAMPLE_S = 1.0
"""The duration of the shortest sample that is worth suggesting."""
_MIN_EXPORT_CLIP_S = 2.7
"""The limit that replaces :data:`_MIN_SAMPLE_S` in a build for another trainer, which makes no shorter samples."""


def render_short_explanation(
    story: RowExplanation,
    config: CurationConfig,
    dataset: Path,
    clip_name: str,
    advise_check: Callable[[Sequence[str]], str],
) -> Iterator[RenderableType]:
    """Yield a one-screen summary of a video: its samples, its stretches, and advice on the rules that rejected footage.

    Args:
        story: What the dataset knows about the video.
        config: The configuration with which the dataset was curated.
        clip_name: The name by which the user referred to the video.
        advise_check: Takes the suggested settings as ``KEY=VALUE``, and returns a line that says how to try them.
    """
    clip = story.clip
    outcome = story.outcome
    # `faceloom apply` updates the threshold in the video's ledger row but not in its stretches, so copy it to them. The
    # key `redecided_from` shows that the dataset was written by `apply`.
    updated_stretches = (
        ({**stretch, "threshold": outcome["threshold"]} if stretch["rule"] == outcome["rule"] else stretch)
        for stretch in story.stretches
    )
    story = replace(story, stretches=tuple(updated_stretches)) if "redecided_from" in story.made_by else story
    kept_stretches = [stretch for stretch in story.stretches if stretch["outcome"] == "kept"]
    num_for_training = sum(stretch["sample"] not in story.left_out for stretch in kept_stretches)
    sample_summary = (
        pluralize(len(kept_stretches), "sample")
        + f", {num_for_training} for training" * (num_for_training < len(kept_stretches))
        if kept_stretches
        else "no samples"
    )
    yield Text(f"{name_source(dataset, clip['dataset'], clip['source_key'])}: {sample_summary}", style="bold")

    segments = story.segments or ({**outcome, "clip_id": clip["of_clip"] or clip["clip_id"], "part": story.part},)
    for segment in segments:
        if segment["outcome"] == "failed":
            place = f"{span(segment)}: " if story.segments else ""
            yield Text(f"{place}failed in {segment['stage']}: {segment['error']}: {segment['message']}")
    if outcome["outcome"] == "unknown":
        yield Text("The video passes the filters with these settings, but must be processed again.")

    # The line above says all about a failed video, unless it has several stretches.
    if outcome["outcome"] != "failed" or len(story.stretches) > 1:
        yield from _render_stretches(story, config, clip_name)

    # The table already says why a kept stretch is left out, so report this only for a row that has no kept stretch.
    if (
        left_out_reason := story.left_out.get(clip["clip_id"])
        if clip["clip_id"] not in {stretch["sample"] for stretch in kept_stretches}
        else None
    ):
        yield Text(f"excluded from exports and training: {left_out_reason}")

    # Advise on the rejections. Watermarks share the rule `overlay` with captions and logos, but have their own setting,
    # so their stretches are set apart. No setting brings back the part of a face that a seam has cut off.
    rejected_stretches = [
        stretch for stretch in story.stretches if stretch["outcome"] == "rejected" and stretch["value"] is not None
    ]
    if rejected_stretches:
        watermarked_stretches = [
            stretch
            for segment in (segments if config.overlays.watermarks else ())
            for stretch in find_watermarked(dataset, segment["part"], segment["clip_id"], rejected_stretches)
        ]
        yield from map(
            Text,
            _iter_advice(
                [
                    stretch
                    for stretch in rejected_stretches
                    if stretch not in watermarked_stretches and SEAM_KEY not in stretch
                ],
                config,
                advise_check,
                bool(watermarked_stretches),
            ),
        )
        yield Text(
            f"To see the rejected frames, run: {format_command('inspect', dataset, *escape_positional(clip_name))}"
        )
    yield Text("To see every filter and statistic, add --all.")


def _render_stretches(story: RowExplanation, config: CurationConfig, clip_name: str) -> Iterator[RenderableType]:
    """Yield a table of the video's longest stretches, and a line that counts the omitted ones, if any.

    If ``clip_name`` is the id of a sample, that sample's stretch is always listed, in bold.
    """

    def rank(stretch: Stretch) -> tuple[bool, float]:
        return stretch["sample"] != clip_name, stretch["t0_s"] - stretch["t1_s"]

    # The rank puts the named sample first, and then the longest stretches, through their negated duration. The table
    # shows the chosen ones in their original order.
    listed_stretches = sorted(story.stretches, key=rank)[:_MAX_LISTED_STRETCHES]

    table = Table.grid(padding=(0, 2))
    table.add_column(no_wrap=True)
    table.add_column(overflow="fold")
    has_several_face_tracks = len({stretch["lane"] for stretch in story.stretches} - {None}) > 1
    for stretch in filter(listed_stretches.__contains__, story.stretches):
        # Label a stretch with its person's name if there is one. With several face tracks, fall back on the person's
        # id, and then on the face track's number.
        face_track_label = (
            f"face {stretch['lane']}" if has_several_face_tracks and stretch["lane"] is not None else None
        )
        id_label = f"person {stretch['person']}" if face_track_label and stretch.get("person") else None
        person_label = stretch.get("person_name") or id_label or face_track_label

        # `estimated` marks a sample whose position in its video is a guess.
        time_range = (
            f"  {'about ' * stretch['estimated']}{format_video_time(stretch['t0_s'])} "
            f"to {format_video_time(stretch['t1_s'])}"
        )
        table.add_row(
            time_range,
            Text(f"{person_label}: " * bool(person_label) + _describe_stretch(stretch, story, config)),
            style="bold" * (stretch["sample"] == clip_name),
        )
    yield table
    if num_omitted := len(story.stretches) - len(listed_stretches):
        yield Text(f"  and {pluralize(num_omitted, 'shorter time span')}, which --all lists")


def _describe_stretch(stretch: Stretch, story: RowExplanation, config: CurationConfig) -> str:
    """Describe the outcome of a stretch: the sample that it became, or why it did not become one."""
    outcome = stretch["outcome"]
    rule = stretch["rule"]
    sample = stretch["sample"]
    if outcome == "rejected":
        return f"rejected, {label_outcome(outcome, rule, config)} ({rule}): {describe_stretch_outcome(stretch, config)}"
    if outcome != "kept":
        return f"{outcome}: {describe_stretch_outcome(stretch, config)}"

    # `TRIM_COLUMN` is set if a reviewer trimmed this row's sample by hand. `story.export` has a note if the clips that the
    # build exported for another trainer lack this sample, or are alone in having it.
    trim_note = ", cut by a reviewer" * bool(story.clip.get(TRIM_COLUMN) and sample == story.clip["clip_id"])
    left_out_reason = story.left_out.get(sample)
    if export_note := story.export.get(sample):
        return (
            f"kept as sample {sample}{trim_note}" + f"; {left_out_reason}" * bool(left_out_reason) + f"; {export_note}"
        )
    return f"kept as sample {sample}{trim_note}" + f"; excluded from exports and training: {left_out_reason}" * bool(
        left_out_reason
    )


def _iter_advice(
    rejected_stretches: Sequence[Stretch],
    config: CurationConfig,
    advise_check: Callable[[Sequence[str]], str],
    has_watermark: bool = False,
) -> Iterator[str]:
    """Yield advice for each rule that rejected a stretch, and then on how to try all suggested settings.

    Args:
        has_watermark: Also advise switching off the watermark check. The caller leaves the stretches that this concerns
            out of ``rejected_stretches``.
    """
    changes = []
    overrides = [WITHOUT_WATERMARKS] if has_watermark else []
    if has_watermark:
        yield f"to pass the filter overlay (a watermark on the face): --set {WITHOUT_WATERMARKS}"

    for rule_name in dict.fromkeys(stretch["rule"] for stretch in rejected_stretches):
        if rule := find_rule(rule_name, config):
            suggestion = _suggest_setting(
                rule, [stretch["value"] for stretch in rejected_stretches if stretch["rule"] == rule_name], config
            )
            if not isinstance(suggestion, str):
                changes.append(suggestion)
                path, value = suggestion
                suggestion = f"--set {path}={value:g}{_describe_disabling_limit(rule, value, config)}"
                if path == "character.min_face_px":
                    suggestion += " (parts in which the face is smaller need a lower value)"
            yield f"to pass the filter {rule_name} ({label_outcome('rejected', rule_name, config)}): {suggestion}"

    # If two rules suggest values for the same setting, keep the looser one, which is further from the current value.
    loosest_values = dict(sorted(changes, key=lambda change: abs(change[1] - (read_setting(config, change[0]) or 0))))
    overrides += (f"{path}={value:g}" for path, value in loosest_values.items())
    if overrides:
        yield advise_check(overrides)


def _suggest_setting(rule: Rule, rejected_values: Sequence[float], config: CurationConfig) -> tuple[str, float] | str:
    """Suggest a setting that lets rejected footage pass ``rule``.

    Args:
        rejected_values: The rule's value in each stretch that it rejected.

    Returns:
        The dotted name of a setting and its new value, with which at least one of the stretches passes. If there is no
        such setting, advice as text.
    """
    # Start from the worst value, rounded towards the lenient side (`at_most` means that the threshold is a maximum).
    # The settings to try are those in the rule's threshold or, if it has none, those in its value.
    value = rounded(max(rejected_values), math.ceil) if rule.at_most else rounded(min(rejected_values), math.floor)
    setting_paths = sorted(settings_in(rule.threshold) or settings_in(rule.value))

    # The value of `motion` is the measured motion as a fraction of the required motion, and must reach 1. So footage
    # with the value 0.6 just passes if all the rule's minimums are multiplied by 0.6.
    if rule.name == "motion" and value > 0:
        threshold_paths = [path for path in setting_paths if path != "motion.mode"]
        return f"multiply each of these settings by {value:g}: {', '.join(threshold_paths)}"

    # For a rule on the minimum length, the values are durations in seconds. Suggest the frames of the longest one.
    if "window.min_frames" in setting_paths:
        if max(rejected_values) < (_MIN_EXPORT_CLIP_S if config.export.frames else _MIN_SAMPLE_S):
            return "no setting would keep this footage"

        # `export.frames` lists the lengths of the clips for another trainer, and the option `--frames` sets it. With
        # `export.takes`, each continuous span that passes becomes one clip of variable length (a take).
        if config.export.takes:
            return "pass a small number as --frames, for shorter clips instead of takes"
        if config.export.frames:
            return "use a smaller --frames, or --frames auto"
        setting_paths = ["window.min_frames"]

        # A duration runs from the first frame to the last, hence the extra frame. The 1e-6 absorbs rounding errors.
        value = int(max(rejected_values) * config.video.fps + 1e-6) + 1

        # This rule is on the length of the whole video, for which `min_take_frames` is a separate, lower minimum. That
        # minimum has no effect if `export.seconds` asks for clips of a fixed duration.
        if rule.name == "too_short" and not config.export.seconds:
            return "window.min_take_frames", value

    # A threshold can be a formula of several settings, so give the value to each in turn, and check the result.
    for path in reversed(setting_paths):
        with suppress(UserError):  # The value is invalid for this setting.
            new_threshold = float(evaluate(rule.threshold, {}, reconfigured(config, None, [f"{path}={value:g}"])))
            if any(
                rejected_value <= new_threshold if rule.at_most else rejected_value >= new_threshold
                for rejected_value in rejected_values
            ):
                return path, value
    return f"loosen {', '.join(setting_paths)}" if len(setting_paths) > 1 else "no setting would keep this footage"


def _describe_disabling_limit(rule: Rule, limit: float, config: CurationConfig) -> str:
    """Return a remark if ``limit`` is so loose that it switches ``rule`` off, for all windows or for short ones, or
    else "".
    """
    statistics = list_statistics(config)
    units = {statistics[name].unit for name in statistics_in(rule.value)}

    # The unit `share` is a fraction from 0 to 1, so nothing exceeds a maximum of 1 or falls below a minimum of 0.
    if units == {"share"} and limit == (1 if rule.at_most else 0):
        return " (this turns the filter off)"

    # A duration within a window cannot exceed the length of that window.
    if units == {"s"} and rule.at_most and rule.scope == "window":
        if limit * config.video.fps >= config.window.frames:
            return " (this is at least as long as a whole sample, so it turns the filter off)"
        if limit * config.video.fps >= config.window.min_frames:
            return " (this turns the filter off for samples up to that length)"
    return ""
