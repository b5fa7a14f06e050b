"""Format what a build prints: its settings before the work, and its yield and the next command afterwards.

The *yield* is how much of the footage became samples. Face workers analyse the clips, flow workers add optical flow and
face tokens, and measure workers run the plug-in filters that need a GPU.

Lost footage has one of three outcomes: ``rejected`` by a filter, ``failed`` with an error, or ``unused`` for another
reason, such as the limit on samples. Durations are counted in two ways. ``seconds`` counts each second of footage once.
``full_seconds`` (for lost footage) and ``person_seconds_out`` (for kept footage) count it once for each person who is
lost or kept. A *still* is a single image of a person for training.
"""

from collections.abc import Iterator
from functools import partial

from faceloom.building._hardware import ClusterHardware
from faceloom.building._result import BuildResult, LossReason
from faceloom.curation._stretches import LIMIT_REASON
from faceloom.curation._time.words import format_footage_duration, format_time_percent, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.display import _name_flow_pool
from faceloom.curation.preflight import PoolSizes
from faceloom.exports._storage import get_trainer_path
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.managing._next_steps import suggest_preparing
from faceloom.storage.location import is_remote

_MAX_LISTED_REASONS = 5
"""How many reasons for lost footage get a line of their own. Failures get the same number of lines in addition."""


def describe_chosen_settings(
    config: CurationConfig, hardware: ClusterHardware, sizes: PoolSizes, *, begun: bool
) -> Iterator[str]:
    """Yield one line on the models that are used, and one on the workers that run them.

    Args:
        begun: Whether an earlier run of this build chose the settings.
    """
    flow = config.flow
    flow_details = "" if flow.model == "none" else f" at scale {flow.scale:g} with {flow.iterations} iterations"
    flow_details += f", every {flow.every} frames" if flow_details and flow.every > 1 else ""
    yield (
        f"{'as before' if begun else 'chosen'}: landmarks: {config.landmarks.backend}; flow: {flow.model}{flow_details}; "
        f"face tokens: {config.face.encoder}"
    )
    flow_device = "GPUs" if config.run.flow.gpus else "CPUs"
    flow_workers = f", {sizes.flow} {_name_flow_pool(flow)} on {flow_device}" if sizes.flow else ""
    measure_workers = f", {sizes.measure} measure on GPUs" if sizes.measure else ""
    yield f"workers: {sizes.face} face{flow_workers}{measure_workers} (the cluster has {hardware})"


def describe_yield(result: BuildResult, config: CurationConfig) -> Iterator[str]:
    """Yield the summary lines that say how much footage went in, how much came out, and why the rest was lost."""
    if result.videos or not result.photos:
        yield from _iter_video_lines(result, config)
    if result.photos:
        yield f"in:   {_format_count(result.photos, 'photo')}"
    for reason in result.photo_reasons:
        yield f"      {reason.clips:,} {reason.outcome} ({reason.name}), such as {reason.example}"
    yield f"why:  {result.audit}"


def _iter_video_lines(result: BuildResult, config: CurationConfig) -> Iterator[str]:
    """Yield the summary's lines ``in:``, ``out:`` and ``rest:`` for the videos, led by the main reason if no sample was
    made.
    """
    total_s = result.seconds_in
    estimate_prefix = "about " if result.estimated else ""
    # A file that cannot be opened has no duration, but must not go unmentioned.
    failure_reasons = [reason for reason in result.reasons if reason.outcome == "failed"]
    num_unknown_length = result.clips_of_unknown_length if failure_reasons else 0
    unknown_length_text = (
        f", with {_format_count(num_unknown_length, 'clip')} of unknown length" if num_unknown_length else ""
    )
    readable_text = " of what could be read" if num_unknown_length else ""
    format_percent = partial(format_time_percent, whole_s=total_s, has_failures=bool(failure_reasons))
    kept_percent = f" ({format_percent(result.seconds_out)}{readable_text})" if total_s else ""
    kept_duration = format_footage_duration(result.seconds_out, total_s)
    per_person_duration = format_footage_duration(result.person_seconds_out, total_s)
    per_person_text = (
        "" if per_person_duration == kept_duration else f", {per_person_duration} with each person counted"
    )

    if not result.samples and result.reasons:
        main_reason = result.reasons[0]
        lost_percent = (
            f", in {format_percent(main_reason.seconds)}{readable_text or ' of the footage'}" if total_s else ""
        )
        yield f"no samples: {label_outcome(main_reason.outcome, main_reason.name, config)} ({main_reason.name}){lost_percent}"
    yield f"in:   {format_footage_duration(total_s, total_s)} in {_format_count(result.videos, 'video')}{unknown_length_text}"
    yield (
        f"out:  {estimate_prefix}{kept_duration}{kept_percent} in {_format_count(result.samples, 'sample')}"
        f"{per_person_text}: {result.dataset}"
    )

    # List the costliest reasons, and combine the others in one row.
    ranked_reasons = sorted(result.reasons, key=lambda reason: -reason.full_seconds)
    loss_reasons = [reason for reason in ranked_reasons if reason.outcome != "failed" and reason.full_seconds]
    listed_reasons = [
        reason
        for reason in ranked_reasons
        if reason in loss_reasons[:_MAX_LISTED_REASONS] + failure_reasons[:_MAX_LISTED_REASONS]
    ]
    rows = [
        (
            format_footage_duration(reason.seconds, total_s),
            _format_per_person_cost([reason], total_s) + _describe_reason(reason, config),
        )
        for reason in listed_reasons
    ]
    if other_reasons := loss_reasons[_MAX_LISTED_REASONS:] + failure_reasons[_MAX_LISTED_REASONS:]:
        description = _format_per_person_cost(other_reasons, total_s) + _format_count(
            len(other_reasons), "other reason"
        )
        rows.append((format_footage_duration(sum(reason.seconds for reason in other_reasons), total_s), description))
    width = max((len(duration) for duration, _ in rows), default=0)
    for index, (duration, description) in enumerate(rows):
        yield f"{'' if index else 'rest:':6}{duration:>{width}}  {description}"


def suggest_review_command(result: BuildResult) -> list[str]:
    """Return the line that suggests ``faceloom review``, or no line if the dataset is empty or remote."""
    can_review = (result.samples or result.stills) and not is_remote(result.dataset)
    return [f"see:  faceloom review {quote_path(result.dataset.parent)}"] if can_review else []


def _format_per_person_cost(reasons: list[LossReason], total_s: float) -> str:
    """Return a prefix with the time that ``reasons`` cost if each person is counted, or "" if it equals their footage.

    Args:
        total_s: The duration of all footage, which determines the format.
    """
    per_person_duration = format_footage_duration(sum(reason.full_seconds for reason in reasons), total_s)
    is_same = per_person_duration == format_footage_duration(sum(reason.seconds for reason in reasons), total_s)
    return "" if is_same else f"({per_person_duration} with each person counted) "


def _describe_reason(reason: LossReason, config: CurationConfig) -> str:
    """Return a phrase that explains one reason for lost footage, and says in how many videos it occurred."""
    description = (
        f"{label_outcome(reason.outcome, reason.name)} ({reason.name}) in {_format_count(reason.videos, 'video')}"
    )

    # This footage fails no filter, but exceeds the limit on samples per clip or per minute. So name those settings.
    if reason.name == LIMIT_REASON:
        per_minute = f", window.per_minute={config.window.per_minute}" if config.window.per_minute else ""
        return f"{description}: window.most={config.window.most}{per_minute}"
    return description if reason.outcome == "unused" else f"{description}, such as {reason.example}"


def suggest_next_command(
    result: BuildResult,
    target: str | None,
    config: CurationConfig,
    source: str | None = None,
    address: str | None = None,
) -> str:
    """Return the command that the user should run after the build.

    Args:
        target: The trainer of ``--for``, if any.
        source: The value of the build's ``--config``.
        address: The address of the build's Ray cluster.
    """
    dataset = quote_path(result.dataset)

    # `exported` is the number of exported clips, or None without a target. Without any result, suggest the command that
    # shows what happened to each clip. With samples but an empty export, suggest looking at the samples.
    is_empty = not (result.exported or result.stills)
    if not result.samples and is_empty:
        return f"faceloom status {dataset} --clips"
    if target is not None and is_empty:
        return f"faceloom review {dataset}"
    if target is not None and result.export is not None and is_remote(result.export):
        return (
            f"faceloom export-clips {quote_path(get_trainer_path(result.export))} --for {target} --check    "
            f"(after downloading it)"
        )
    if target is not None:
        return f"faceloom export-clips {quote_path(result.export)} --for {target} --check"

    # Without a target, the dataset is for Faceloom's own training. Suggest `add` if it lacks data for that, or else
    # `encode`.
    return suggest_preparing(result.dataset, source, config.run.flow.gpus > 0, address)


def _format_count(number: int, noun: str) -> str:
    """Return a count with its noun, such as ``1,200 clips``."""
    return pluralize(number, noun, grouped=True)
