"""Format what a build prints: its settings before the work, and its yield and the next command afterwards.

Lost footage has one of three outcomes: ``rejected`` by a filter, ``failed`` with an error, or ``unused`` for another
reason, such as the limit on samples. Durations are counted in two ways. ``seconds`` counts each second of footage once.
``full_seconds`` (for lost footage) and ``person_seconds_out`` (for kept footage) count it once for each person who is
lost or kept.
"""

from collections.abc import Iterator
from functools import partial

from faceloom.builder.result import BuildResult, LossReason
from faceloom.curation.accounting.stretches import LIMIT_REASON
from faceloom.curation.accounting.words import format_time_percent, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.planning.pools import PoolSizes
from faceloom.host.messages.advice import format_next, format_see
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.numbers import format_footage
from faceloom.host.messages.plural import pluralize
from faceloom.shards.format.build_folder import EXPORT_FOLDER
from faceloom.splits.next_steps import advise_on_preparing
from faceloom.storage.urls import is_remote

_MAX_LISTED_REASONS = 5
"""How many reasons for lost footage get a line of their own. Failures get the same number of lines in addition."""
_LABEL_WIDTH = 10
"""The width of the summary's first column, which holds labels such as ``Input:``."""


def describe_chosen_settings(
    config: CurationConfig, hardware: ClusterHardware, sizes: PoolSizes, *, is_resumed: bool
) -> Iterator[str]:
    """Yield one line on the models that are used, and one on the workers that run them.

    Args:
        is_resumed: Whether an earlier run of this build chose the settings.
    """
    flow = config.flow
    flow_details = "" if flow.model == "none" else f" at scale {flow.scale:g} with {flow.iterations} iterations"
    flow_details += f", every {flow.every} frames" if flow_details and flow.every > 1 else ""
    yield format_summary_line(
        "Models",
        f"landmarks: {config.landmarks.backend}; flow: {flow.model}{flow_details}; face tokens: {config.face.encoder}"
        + (" (as in the earlier run)" if is_resumed else ""),
    )
    flow_work = "face tokens" if flow.model == "none" else "optical flow"
    flow_device = "GPUs" if config.run.flow.gpus else "CPUs"
    flow_workers = f", {sizes.flow} for {flow_work} on {flow_device}" if sizes.flow else ""
    measure_workers = f", {sizes.measure} for measures on GPUs" if sizes.measure else ""
    yield format_summary_line(
        "Workers", f"{sizes.face} for face analysis{flow_workers}{measure_workers} (available: {hardware})"
    )


def format_summary_line(label: str, text: str) -> str:
    """Return a line of the summary, with ``text`` in the column that follows the labels. The label may be empty."""
    return f"{label + ':' if label else '':<{_LABEL_WIDTH - 1}} {text}"


def describe_yield(result: BuildResult, config: CurationConfig) -> Iterator[str]:
    """Yield the summary lines that say how much footage went in, how much came out, and why the rest was not used.

    An empty line follows each group of lines on videos. The lines on photos come last.
    """
    if result.videos or not result.photos:
        yield from _iter_total_lines(result, config)
        yield ""
        for lines in (_list_unused_lines(result, config), _list_failure_lines(result)):
            yield from [*lines, ""] if lines else []
    if result.photos:
        yield format_summary_line("Photos", f"{_format_count(result.photos, 'photo')} in the input")
        for reason in result.photo_reasons:
            yield format_summary_line("", f"{reason.clips:,} {reason.outcome} ({reason.name}), e.g. {reason.example}")


def _iter_total_lines(result: BuildResult, config: CurationConfig) -> Iterator[str]:
    """Yield the lines ``Input:``, ``Kept:`` and ``Output:``, led by the main reason if no sample was made."""
    total_s = result.seconds_in
    has_failures = any(reason.outcome == "failed" for reason in result.reasons)
    format_percent = partial(format_time_percent, whole_s=total_s, has_failures=has_failures)

    # A file that cannot be opened has no duration, but must not go unmentioned.
    num_unknown_length = result.clips_of_unknown_length if has_failures else 0
    whole = "the readable footage" if num_unknown_length else "the footage"

    if not result.samples and result.reasons:
        main_reason = result.reasons[0]
        label = label_outcome(main_reason.outcome, main_reason.name, config)
        extent = f", in {format_percent(main_reason.seconds)} of {whole}" if total_s else ""
        yield f"No samples were made. The main reason: {label} ({main_reason.name}){extent}"

    input_text = f"{_format_count(result.videos, 'video')}, {format_footage(total_s)}"
    if num_unknown_length:
        input_text += f" (not counting {_format_count(num_unknown_length, 'video')} of unknown length)"
    yield format_summary_line("Input", input_text)

    kept_duration = format_footage(result.seconds_out, total_s)
    kept_percent = f" ({format_percent(result.seconds_out)} of {whole})" if total_s else ""
    yield format_summary_line("Kept", f"{'about ' if result.estimated else ''}{kept_duration}{kept_percent}")

    output_text = f"{_format_count(result.samples, 'sample')} in {result.dataset}"
    if (per_person_duration := format_footage(result.person_seconds_out, total_s)) != kept_duration:
        output_text += f", {per_person_duration} in total (people who share a shot get separate samples)"
    yield format_summary_line("Output", output_text)


def _list_unused_lines(result: BuildResult, config: CurationConfig) -> list[str]:
    """Return the table of the reasons why footage was not used, longest first, or no lines if all of it was used."""
    total_s = result.seconds_in

    # Select by the time per person, so that a filter which rejects only one of two people in a shot is listed too.
    reasons = [reason for reason in result.reasons if reason.outcome != "failed" and reason.full_seconds]
    reasons.sort(key=lambda reason: -reason.full_seconds)
    listed_reasons = sorted(reasons[:_MAX_LISTED_REASONS], key=lambda reason: -reason.seconds)

    def format_row(row_reasons: list[LossReason], text: str) -> str:
        duration = format_footage(sum(reason.seconds for reason in row_reasons), total_s)
        per_person_duration = format_footage(sum(reason.full_seconds for reason in row_reasons), total_s)
        if per_person_duration != duration:
            text += f" ({per_person_duration} summed over all people in view)"
        return f"{duration:>{_LABEL_WIDTH - 2}}  {text}"

    lines = ["Not used:"] if reasons else []
    for reason in listed_reasons:
        label = label_outcome(reason.outcome, reason.name)
        # A user's own rule has no label other than its name, which must keep its case.
        title = label if label == reason.name else f"{label[:1].upper()}{label[1:]} ({reason.name})"
        lines.append(format_row([reason], f"{title}, {_format_count(reason.videos, 'video')}"))
        if detail := _describe_detail(reason, config):
            lines.append(format_summary_line("", detail))
    if other_reasons := reasons[_MAX_LISTED_REASONS:]:
        lines.append(format_row(other_reasons, _format_count(len(other_reasons), "other reason")))
    return lines


def _describe_detail(reason: LossReason, config: CurationConfig) -> str | None:
    """Return the line under a reason for unused footage: an example, or the settings that caused it."""
    # This footage fails no filter, but exceeds the limit on samples per video or per minute. So name those settings.
    if reason.name == LIMIT_REASON:
        per_minute = f" and window.per_minute={config.window.per_minute}" if config.window.per_minute else ""
        return f"limited by window.most={config.window.most}{per_minute}"
    return None if reason.outcome == "unused" else f"e.g. {reason.example}"


def _list_failure_lines(result: BuildResult) -> list[str]:
    """Return two lines for each of the main errors that made videos fail: their number, and an example."""
    failures = [reason for reason in result.reasons if reason.outcome == "failed"]
    lines: list[str] = []
    for reason in failures[:_MAX_LISTED_REASONS]:
        duration = f", {format_footage(reason.seconds, result.seconds_in)}" if reason.seconds else ""
        text = f"{_format_count(reason.videos, 'video')}{duration} ({reason.name})"
        lines.append(format_summary_line("" if lines else "Failed", text))
        lines.append(format_summary_line("", f"{'e.g. ' if reason.clips > 1 else ''}{reason.example}"))
    if other_failures := failures[_MAX_LISTED_REASONS:]:
        duration = format_footage(sum(reason.seconds for reason in other_failures), result.seconds_in)
        lines.append(format_summary_line("", f"{_format_count(len(other_failures), 'other error')}, {duration}"))
    return lines


def suggest_review_command(result: BuildResult) -> list[str]:
    """Return the line that suggests ``faceloom review``, or no line if the dataset is empty or remote."""
    can_review = (result.samples or result.stills) and not is_remote(result.dataset)
    return [format_see(format_command("review", result.dataset.parent))] if can_review else []


def advise_on_next_step(
    result: BuildResult,
    target: str | None,
    config: CurationConfig,
    source: str | None = None,
    address: str | None = None,
) -> list[str]:
    """Return the ``next:`` line with the command to run after the build, preceded by any notes on that command.

    Args:
        target: The trainer of ``--for``, if any.
        source: The value of the build's ``--config``.
        address: The address of the build's Ray cluster.
    """
    # `exported` is the number of exported clips, or None without a target. Without any result, suggest the command that
    # shows what happened to each video. With samples but an empty export, suggest looking at the samples.
    is_empty = not (result.exported or result.stills)
    if not result.samples and is_empty:
        return [format_next(format_command("status", result.dataset, "--clips"))]
    if target is not None and is_empty:
        return [format_next(format_command("review", result.dataset))]
    if target is not None and result.export is not None:
        if not is_remote(result.export):
            return [format_next(format_command("export-clips", result.export, "--for", target, "--check"))]
        command = format_command("export-clips", EXPORT_FOLDER, "--for", target, "--check")
        return [format_next(f"{command}    # after downloading the export")]

    # Without a target, the dataset is for Faceloom's own training.
    return advise_on_preparing(result.dataset, source, config.run.flow.gpus > 0, address)


def _format_count(number: int, noun: str) -> str:
    """Return a count with its noun, such as ``1,200 clips``."""
    return pluralize(number, noun, grouped=True)
