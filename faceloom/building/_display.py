"""What a build prints: its choices before the work, and its yield afterwards."""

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

_REASONS = 5


def describe_chosen_settings(
    config: CurationConfig, hardware: ClusterHardware, sizes: PoolSizes, *, begun: bool
) -> Iterator[str]:
    """What is computed, and where. ``begun`` says that an earlier run chose it."""
    flow = config.flow
    exact = "" if flow.model == "none" else f" at scale {flow.scale:g} with {flow.iterations} iterations"
    exact += f", every {flow.every} frames" if exact and flow.every > 1 else ""
    yield (
        f"{'as before' if begun else 'chosen'}: landmarks: {config.landmarks.backend}; flow: {flow.model}{exact}; "
        f"face tokens: {config.face.encoder}"
    )
    where = "GPUs" if config.run.flow.gpus else "CPUs"
    later = f", {sizes.flow} {_name_flow_pool(flow)} on {where}" if sizes.flow else ""
    measure = f", {sizes.measure} measure on GPUs" if sizes.measure else ""
    yield f"workers: {sizes.face} face{later}{measure} (the cluster has {hardware})"


def describe_yield(result: BuildResult, config: CurationConfig) -> Iterator[str]:
    """Footage in and out, and where the rest went."""
    if result.videos or not result.photos:
        yield from _video_lines(result, config)
    if result.photos:
        yield f"in:   {_count(result.photos, 'photo')}"
    for reason in result.photo_reasons:
        yield f"      {reason.clips:,} {reason.outcome} ({reason.name}), such as {reason.example}"
    yield f"why:  {result.audit}"


def _video_lines(result: BuildResult, config: CurationConfig) -> Iterator[str]:
    total_s = result.seconds_in
    about = "about " if result.estimated else ""
    # A file that cannot be opened has no duration, but must not go unmentioned.
    failed = [reason for reason in result.reasons if reason.outcome == "failed"]
    unknown = result.clips_of_unknown_length if failed else 0
    unread = f", with {_count(unknown, 'clip')} of unknown length" if unknown else ""
    of_read = " of what could be read" if unknown else ""
    describe = partial(format_time_percent, whole_s=total_s, has_failures=bool(failed))
    share = f" ({describe(result.seconds_out)}{of_read})" if total_s else ""
    out = format_footage_duration(result.seconds_out, total_s)
    people = format_footage_duration(result.person_seconds_out, total_s)
    each = "" if people == out else f", {people} with each person counted"
    if not result.samples and result.reasons:
        main = result.reasons[0]
        share_lost = f", in {describe(main.seconds)}{of_read or ' of the footage'}" if total_s else ""
        yield f"no samples: {label_outcome(main.outcome, main.name, config)} ({main.name}){share_lost}"
    yield f"in:   {format_footage_duration(total_s, total_s)} in {_count(result.videos, 'video')}{unread}"
    yield f"out:  {about}{out}{share} in {_count(result.samples, 'sample')}{each}: {result.dataset}"
    ranked = sorted(result.reasons, key=lambda reason: -reason.full_seconds)
    lost = [reason for reason in ranked if reason.outcome != "failed" and reason.full_seconds]
    shown = [reason for reason in ranked if reason in lost[:_REASONS] + failed[:_REASONS]]
    rest = [
        (format_footage_duration(reason.seconds, total_s), _count_each([reason], total_s) + _words(reason, config))
        for reason in shown
    ]
    if others := lost[_REASONS:] + failed[_REASONS:]:
        what = _count_each(others, total_s) + _count(len(others), "other reason")
        rest.append((format_footage_duration(sum(reason.seconds for reason in others), total_s), what))
    width = max((len(time) for time, _ in rest), default=0)
    for number, (time, what) in enumerate(rest):
        yield f"{'' if number else 'rest:':6}{time:>{width}}  {what}"


def suggest_review_command(result: BuildResult) -> list[str]:
    """How to see the clips, if there are any and the page can show them."""
    shown = (result.samples or result.stills) and not is_remote(result.dataset)
    return [f"see:  faceloom review {quote_path(result.dataset.parent)}"] if shown else []


def _count_each(reasons: list[LossReason], total_s: float) -> str:
    """What ``reasons`` cost with each person counted, if that is more than their footage."""
    full = format_footage_duration(sum(reason.full_seconds for reason in reasons), total_s)
    is_same = full == format_footage_duration(sum(reason.seconds for reason in reasons), total_s)
    return "" if is_same else f"({full} with each person counted) "


def _words(reason: LossReason, config: CurationConfig) -> str:
    what = f"{label_outcome(reason.outcome, reason.name)} ({reason.name}) in {_count(reason.videos, 'video')}"
    if reason.name == LIMIT_REASON:
        per_minute = f", window.per_minute={config.window.per_minute}" if config.window.per_minute else ""
        return f"{what}: window.most={config.window.most}{per_minute}"
    return what if reason.outcome == "unused" else f"{what}, such as {reason.example}"


def suggest_next_command(
    result: BuildResult,
    target: str | None,
    config: CurationConfig,
    source: str | None = None,
    address: str | None = None,
) -> str:
    """What to run after the build, whose ``--config`` was ``source``."""
    dataset = quote_path(result.dataset)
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
    return suggest_preparing(result.dataset, source, config.run.flow.gpus > 0, address)


def _count(number: int, thing: str) -> str:
    return pluralize(number, thing, grouped=True)
