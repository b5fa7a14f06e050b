"""Track the progress of a run, and show it: live on a terminal, as plain lines elsewhere, and as JSON.

The JSON goes into the run's lease, from which ``faceloom status`` reads it.
"""

import textwrap
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NotRequired, TypedDict

from pydantic import TypeAdapter, ValidationError
from rich.console import Console, Group
from rich.live import Live
from rich.progress import BarColumn, MofNCompleteColumn, TaskProgressColumn, TextColumn, TimeElapsedColumn
from rich.progress import Progress as Bar
from rich.text import Text

from faceloom.host.messages.numbers import format_duration
from faceloom.host.messages.plural import pluralize

_PLAIN_EVERY_S = 10.0
"""The interval between progress lines when the output is not a terminal."""
_RECENT_WINDOW_S = 300.0
"""The period over which the recent rate is measured."""
_MIN_SAMPLE_INTERVAL_S = 1.0
_MAX_LISTED_REASONS = 3
_LINE_WIDTH = 100
_DEFAULT_NOUN = "video"
"""The word for the items of curation, which are the rows of its manifest."""
_OUTCOME_NAMES = {"left out": "excluded"}
"""The display names of the outcomes that have another key in JSON and metrics."""
_SLOW_ITEM_S = 300.0
"""A plain summary names the slowest item once it has been running for this long."""


@dataclass(frozen=True)
class OldestItem:
    """The item that has been with its worker for the longest time.

    Attributes:
        stage: The name of the worker's pool.
        seconds: How long the worker has had the item.
    """

    name: str
    clip_id: str
    stage: str
    seconds: float


class Pace:
    """An estimator of the rate at which a total grows, such as items per second.

    Whatever was done before the first call of :meth:`note` does not count.
    """

    def __init__(self) -> None:
        self._first: tuple[float, float] | None = None
        self._last = (0.0, 0.0)
        self._recent: deque[tuple[float, float]] = deque()

    def note(self, decided: float, now: float) -> None:
        """Record the total ``decided`` at the time ``now``, which is in seconds on any clock."""
        if self._first is None:
            self._first = now, decided
        if not self._recent or now - self._recent[-1][0] >= _MIN_SAMPLE_INTERVAL_S:
            self._recent.append((now, decided))
        while now - self._recent[0][0] > _RECENT_WINDOW_S:
            self._recent.popleft()
        self._last = now, decided

    @property
    def overall(self) -> float | None:
        """The rate per second since the first record, or None until some time has passed."""
        return None if self._first is None else self._compute_rate_since(self._first)

    @property
    def recent(self) -> float | None:
        """The rate per second over the last five minutes, or None until some time has passed."""
        return self._compute_rate_since(self._recent[0]) if self._recent else None

    def _compute_rate_since(self, point: tuple[float, float]) -> float | None:
        """Return the rate from a ``(time, total)`` point to the latest one, but at least 0. Return None if no time has
        passed.
        """
        seconds = self._last[0] - point[0]
        increase = self._last[1] - point[1]
        return max(0.0, increase / seconds) if seconds > 0 else None


@dataclass
class Progress:
    """The progress of a run. The engine keeps it up to date."""

    clips: int
    """The total number of items, including those that earlier runs have processed. It has this name in JSON too."""
    decided: int = 0
    """The number of items that have an outcome."""
    outcomes: Counter[str] = field(default_factory=Counter)
    """Number of items by outcome: ``kept``, ``rejected: motion``, ``failed: EmptyFileError``."""
    in_work: dict[str, int] = field(default_factory=dict)
    """The number of busy workers in each pool."""
    workers: dict[str, int] = field(default_factory=dict)
    """Number of workers in each pool."""
    losses: Counter[str] = field(default_factory=Counter)
    """Workers that were lost while working on an item, by pool and cause: ``face: WorkerDied``."""
    retries: Counter[str] = field(default_factory=Counter)
    """The number of retries in each pool, for example because a worker or an intermediate result was lost."""
    recycled: dict[str, int] = field(default_factory=dict)
    """Workers of each pool that were replaced after many items or for using too much memory."""
    oldest: OldestItem | None = None
    waiting: dict[str, str] = field(default_factory=dict)
    """Pools that have items to process but no worker, and what they lack. A pool that starts as usual is not listed."""
    blocks_open: int = 0
    """Blocks started but not yet committed."""
    blocks_committed: int = 0
    """Blocks committed by this run."""
    pace: Pace = field(default_factory=Pace)
    footage_s: float = 0.0
    """The seconds of footage in all items, if they are known."""
    decided_s: float = 0.0
    """The seconds of footage in the items that have an outcome."""
    videos: int = 0
    """The number of videos, if the items may be segments of them. Progress lines then count videos."""
    videos_decided: int = 0
    """The number of those videos whose items all have an outcome."""
    footage_pace: Pace = field(default_factory=Pace)
    pool_names: dict[str, str] = field(default_factory=dict)
    """Display names for pools, which :func:`describe` uses. A pool's key in JSON and metrics stays the same."""
    noun: str = _DEFAULT_NOUN
    """The word for one item in progress lines. The keys in JSON and metrics say "clips" for every kind of item."""

    def state(self) -> "State":
        """Return the progress as JSON values."""
        recent = self.pace.recent
        overall = self.pace.overall
        oldest = self.oldest
        state: State = {
            "clips": self.clips,
            "decided": self.decided,
            "clips_per_s": recent,
            "clips_per_s_overall": overall,
            "left_s": (self.clips - self.decided) / recent if recent else None,
            "outcomes": {label: count for label, count in self.outcomes.most_common() if count},
            "in_work": self.in_work,
            "workers": self.workers,
            "oldest": {
                "name": oldest.name,
                "clip_id": oldest.clip_id,
                "stage": oldest.stage,
                "seconds": oldest.seconds,
            }
            if oldest
            else None,
            "losses": dict(self.losses),
            "retries": dict(self.retries),
            "recycled": dict(self.recycled),
            "waiting": self.waiting,
            "blocks_open": self.blocks_open,
            "blocks_committed": self.blocks_committed,
        }
        if self.pool_names:
            state["pool_names"] = self.pool_names
        if self.noun != _DEFAULT_NOUN:
            state["noun"] = self.noun
        if self.videos not in (0, self.clips):
            state["videos"] = self.videos
            state["videos_decided"] = self.videos_decided
        if self.footage_s:
            state["footage_s"] = self.footage_s
            state["decided_s"] = self.decided_s
            # Estimate the remaining time from the footage, because a segment of a long video takes longer than a short
            # video.
            if pace := self.footage_pace.recent:
                state["left_s"] = max(0.0, round(self.footage_s - self.decided_s, 3)) / pace
        return state


class OldestState(TypedDict):
    """An :class:`OldestItem` as JSON."""

    name: str
    clip_id: str
    stage: str
    seconds: float


class State(TypedDict):
    """A :class:`Progress` as JSON. Rates are in items per second, and ``left_s`` is the time left at the recent rate."""

    clips: int
    decided: int
    clips_per_s: float | None
    clips_per_s_overall: float | None
    left_s: float | None
    outcomes: dict[str, int]
    in_work: dict[str, int]
    workers: dict[str, int]
    oldest: OldestState | None
    losses: dict[str, int]
    retries: dict[str, int]
    recycled: dict[str, int]
    waiting: dict[str, str]
    blocks_open: int
    blocks_committed: int
    footage_s: NotRequired[float]
    decided_s: NotRequired[float]
    videos: NotRequired[int]
    videos_decided: NotRequired[int]
    pool_names: NotRequired[dict[str, str]]
    noun: NotRequired[str]


def read_state(value: object) -> State | None:
    """Return ``value`` if it is a state that this version understands, else None."""
    try:
        return TypeAdapter(State).validate_python(value)
    except ValidationError:
        return None


def describe(state: State) -> list[str]:
    """Describe a :meth:`Progress.state` in a few lines: footage, rate, outcomes, current work, and any problems."""
    lines = [
        _format_footage(state),
        _format_pace(state),
        _format_outcomes(state["outcomes"]),
        _format_work(state),
        _format_trouble(state),
    ]
    lines += _list_waiting(state)
    return [line for line in lines if line]


@contextmanager
def progress_display(console: Console, doing: str) -> Iterator[Callable[[Progress], None]]:
    """Yield a function that displays a :class:`Progress`: live on a terminal, and otherwise as a line every 10 s.

    Args:
        doing: The first word of the display, such as "curating".
    """
    if not console.is_terminal:
        printed_at = time.monotonic()

        def print_summary(progress: Progress) -> None:
            nonlocal printed_at
            if time.monotonic() - printed_at >= _PLAIN_EVERY_S:
                printed_at = time.monotonic()
                for text in _summarise(doing, progress.state()):
                    console.print(text, highlight=False, markup=False, emoji=False, soft_wrap=True)

        yield print_summary
        return
    bar = Bar(
        TextColumn(doing), BarColumn(), MofNCompleteColumn(), TaskProgressColumn(), TimeElapsedColumn(), console=console
    )
    task = bar.add_task("", total=None)
    with Live(bar, console=console, refresh_per_second=1) as live:

        def show(progress: Progress) -> None:
            state = progress.state()
            num_decided, total = _get_counts(state)
            bar.update(task, total=total, completed=num_decided)
            details = Text("\n".join(f"  {line}" for line in describe(state)))
            live.update(Group(bar, details), refresh=True)

        yield show


def _summarise(doing: str, state: State) -> list[str]:
    """Return a one-line summary for a log, and further lines only for problems. ``faceloom status`` shows the rest."""
    left_s = state["left_s"]
    oldest = state["oldest"]
    line = f"{doing}: {format_count(state)}"

    # Append the following parts in order, skipping any that would make the line too long. The list of reasons, which
    # follows the semicolon in the outcomes, is left out.
    is_idle = not any(state["workers"].values())
    outcome_counts = _format_outcomes(state["outcomes"]).partition(";")[0]
    for part in (
        left_s and f"{format_duration(left_s)} left",
        outcome_counts,
        is_idle and _format_work(state),
        _format_footage(state),
    ):
        if part and len(extended_line := f"{line}; {part}") <= _LINE_WIDTH:
            line = extended_line

    # Recycling workers is routine, and does not deserve an extra line.
    troubles = [_format_trouble(state | {"recycled": {}}), *_list_waiting(state)]
    if oldest and oldest["seconds"] >= _SLOW_ITEM_S:
        troubles.append(_format_slowest(oldest))
    return [line, *(f"  {part}" for trouble in troubles for part in textwrap.wrap(trouble, _LINE_WIDTH - 2))]


def format_count(state: State) -> str:
    """Say how much of a run is done, as in ``2 of 10 videos``."""
    num_decided, total = _get_counts(state)
    return f"{num_decided} of {pluralize(total, _get_noun(state))}"


def _get_counts(state: State) -> tuple[int, int]:
    """Return the finished and the total number of items, or of videos if some items are segments."""
    return state.get("videos_decided", state["decided"]), state.get("videos", state["clips"])


def _get_noun(state: State) -> str:
    """Return the word for one of the items that the run processes."""
    return state.get("noun", _DEFAULT_NOUN)


def _list_waiting(state: State) -> list[str]:
    """Return a line for each pool that is reported as having work but no worker."""
    return [f"no {_get_pool_name(state, pool)} worker yet: {reason}" for pool, reason in state["waiting"].items()]


def _format_slowest(oldest: OldestState) -> str:
    """Name the longest-running item and how long it has taken so far."""
    return f"slowest: {oldest['name']}, {format_duration(oldest['seconds'])} so far"


def _get_pool_name(state: State, pool: str) -> str:
    """Return the display name of ``pool``."""
    return state.get("pool_names", {}).get(pool, pool)


def _format_footage(state: State) -> str:
    """Format the processed and total minutes of footage, or return an empty string if they are unknown."""
    if "footage_s" not in state:
        return ""
    return f"{state.get('decided_s', 0) / 60:,.1f} of {state['footage_s'] / 60:,.1f} min of footage"


def _format_pace(state: State) -> str:
    """Format the processing rate and the remaining time, or return an empty string if there is no rate yet."""
    recent = state["clips_per_s"]
    overall = state["clips_per_s_overall"]
    left_s = state["left_s"]
    if recent is None or overall is None:
        return ""
    recent_text = _format_rate(recent, _get_noun(state))
    overall_text = _format_rate(overall, _get_noun(state))
    parts = [recent_text]
    if recent_text != overall_text:
        parts[0] += f" ({overall_text} since the start)"
    if left_s:
        parts.append(f"{format_duration(left_s)} left")
    return ", ".join(parts)


def _format_rate(items_per_s: float, noun: str) -> str:
    """Format a rate in items per second, or per minute if it is between 0 and 1 per second."""
    rate, unit = (items_per_s, "s") if items_per_s >= 1 or not items_per_s else (60 * items_per_s, "min")
    return f"{rate:.3g} {noun}s/{unit}"


def _format_outcomes(outcomes: Mapping[str, int]) -> str:
    """Format the number of items of each kind of outcome, and the first few reasons in the order of ``outcomes``."""
    kinds: Counter[str] = Counter()
    for label, count in outcomes.items():
        kinds[label.partition(":")[0]] += count
    order = [kind for kind in ("kept", "encoded", "rejected", "failed") if kind in kinds]
    text = ", ".join(
        f"{kinds[kind]} {_OUTCOME_NAMES.get(kind, kind)}" for kind in [*order, *sorted(kinds.keys() - order)]
    )
    reasons = [f"{label.partition(': ')[2]} {count}" for label, count in outcomes.items() if ": " in label]
    if reasons:
        text += f"; main reasons: {', '.join(reasons[:_MAX_LISTED_REASONS])}"
    return text


def _format_work(state: State) -> str:
    """Describe the busy workers of each pool and the slowest item, or say that the workers are still loading
    their models.
    """
    if state["workers"] and not any(state["workers"].values()):
        return "loading models" if state["decided"] < state["clips"] and not state["waiting"] else ""
    parts = [
        f"{count} in progress in the {_get_pool_name(state, pool)} stage"
        for pool, count in state["in_work"].items()
        if count
    ]
    oldest = state["oldest"]
    if oldest is not None:
        parts.append(_format_slowest(oldest))
    return ", ".join(parts)


def _format_trouble(state: State) -> str:
    """Format the numbers of lost workers, retries and recycled workers, or return an empty string if there are none."""
    parts = []
    if state["losses"]:
        causes = ", ".join(f"{label} {count}" for label, count in state["losses"].items())
        parts.append(f"{pluralize(sum(state['losses'].values()), 'worker')} lost ({causes})")
    if state["retries"]:
        parts.append(pluralize(sum(state["retries"].values()), "retry", "retries"))
    if any(state["recycled"].values()):
        parts.append(f"{pluralize(sum(state['recycled'].values()), 'worker')} recycled")
    return ", ".join(parts)
