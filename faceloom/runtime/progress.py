"""The progress of a run, and how it is shown: live on a terminal, as lines elsewhere, and as JSON in the lease."""

import textwrap
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NotRequired

from pydantic import TypeAdapter, ValidationError
from rich.console import Console, Group
from rich.live import Live
from rich.progress import BarColumn, MofNCompleteColumn, TaskProgressColumn, TextColumn, TimeElapsedColumn
from rich.progress import Progress as Bar
from rich.text import Text
from typing_extensions import TypedDict  # pydantic takes typing's only from Python 3.12 on

from faceloom.host._plural import pluralize

_PLAIN_EVERY_S = 10.0
_RECENT_S = 300.0
_NOTED_EVERY_S = 1.0
_MOST_OFTEN = 3
_COLUMNS = 100
_SLOW_S = 300.0


@dataclass(frozen=True)
class Oldest:
    """The clip that has been with its worker for the longest time."""

    name: str
    clip_id: str
    stage: str
    seconds: float


class Pace:
    """How fast clips are decided, in clips per second. Clips that were decided before the first :meth:`note` do not count."""

    def __init__(self) -> None:
        self._first: tuple[float, float] | None = None
        self._last = (0.0, 0.0)
        self._recent: deque[tuple[float, float]] = deque()

    def note(self, decided: float, now: float) -> None:
        """Record that ``decided`` clips are decided at the time ``now``, in seconds on any clock."""
        if self._first is None:
            self._first = now, decided
        if not self._recent or now - self._recent[-1][0] >= _NOTED_EVERY_S:
            self._recent.append((now, decided))
        while now - self._recent[0][0] > _RECENT_S:
            self._recent.popleft()
        self._last = now, decided

    @property
    def overall(self) -> float | None:
        """Clips per second since the run began. None until some time has passed."""
        return None if self._first is None else self._compute_rate_since(self._first)

    @property
    def recent(self) -> float | None:
        """Clips per second over the last five minutes."""
        return self._compute_rate_since(self._recent[0]) if self._recent else None

    def _compute_rate_since(self, point: tuple[float, float]) -> float | None:
        seconds = self._last[0] - point[0]
        clips = self._last[1] - point[1]
        return max(0.0, clips / seconds) if seconds > 0 else None


@dataclass
class Progress:
    """The progress of a run. The engine keeps it up to date."""

    clips: int
    decided: int = 0
    outcomes: Counter[str] = field(default_factory=Counter)
    """Number of clips by outcome: ``kept``, ``rejected: motion``, ``failed: EmptyFileError``."""
    in_work: dict[str, int] = field(default_factory=dict)
    workers: dict[str, int] = field(default_factory=dict)
    """Number of workers in each pool."""
    losses: Counter[str] = field(default_factory=Counter)
    """Workers that were lost while working on an item, by pool and cause: ``face: WorkerDied``."""
    retries: Counter[str] = field(default_factory=Counter)
    """By pool, items given to another worker, or sent back to the first pool, because a worker or payload was lost."""
    recycled: dict[str, int] = field(default_factory=dict)
    """Workers of each pool that were replaced after many items or for using too much memory."""
    oldest: Oldest | None = None
    waiting: dict[str, str] = field(default_factory=dict)
    """Pools that have clips to process but no worker, and what they lack. A pool that starts as usual is not listed."""
    blocks_open: int = 0
    """Blocks started but not yet committed."""
    blocks_committed: int = 0
    """Blocks committed by this run."""
    pace: Pace = field(default_factory=Pace)
    _footage_s: float = 0.0
    """The seconds of footage in all clips, if they are known."""
    _decided_s: float = 0.0
    _footage_pace: Pace = field(default_factory=Pace)
    _pool_names: dict[str, str] = field(default_factory=dict)
    """What :func:`describe` calls a pool. Its key in JSON and metrics stays the same."""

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
        if self._pool_names:
            state["pool_names"] = self._pool_names
        if self._footage_s:
            state["footage_s"], state["decided_s"] = self._footage_s, self._decided_s
            if pace := self._footage_pace.recent:  # a piece takes longer than a short clip
                state["left_s"] = max(0.0, round(self._footage_s - self._decided_s, 3)) / pace
        return state


class OldestState(TypedDict):
    """An :class:`Oldest` as JSON."""

    name: str
    clip_id: str
    stage: str
    seconds: float


class State(TypedDict):
    """A :class:`Progress` as JSON. Rates are in clips per second, and ``left_s`` is the time left at the recent rate."""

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
    pool_names: NotRequired[dict[str, str]]


def read_state(value: object) -> State | None:
    """Return ``value`` if it is a state that this version understands, else None."""
    try:
        return TypeAdapter(State).validate_python(value)
    except ValidationError:
        return None


def describe(state: State) -> list[str]:
    """Describe a :meth:`Progress.state` in a few lines: pace, outcomes, work, and problems if there are any."""
    lines = [_footage(state), _pace(state), _outcomes(state["outcomes"]), _work(state), _trouble(state)]
    lines += _list_waiting(state)
    return [line for line in lines if line]


@contextmanager
def progress_display(console: Console, doing: str) -> Iterator[Callable[[Progress], None]]:
    """Yield a function to call with each :class:`Progress`: a live display on a terminal, a line every 10 s otherwise.

    ``doing`` is the first word of the display, such as "curating".
    """
    if not console.is_terminal:
        last = time.monotonic()

        def line(progress: Progress) -> None:
            nonlocal last
            if time.monotonic() - last >= _PLAIN_EVERY_S:
                last = time.monotonic()
                for text in _summarise(doing, progress.state()):
                    console.print(text, highlight=False, markup=False, emoji=False, soft_wrap=True)

        yield line
        return
    bar = Bar(
        TextColumn(doing), BarColumn(), MofNCompleteColumn(), TaskProgressColumn(), TimeElapsedColumn(), console=console
    )
    task = bar.add_task("", total=None)
    with Live(bar, console=console, refresh_per_second=1) as live:

        def show(progress: Progress) -> None:
            bar.update(task, total=progress.clips, completed=progress.decided)
            told = Text("\n".join(f"  {line}" for line in describe(progress.state())))
            live.update(Group(bar, told), refresh=True)

        yield show


def _summarise(doing: str, state: State) -> list[str]:
    """For a log: one line, and more only for trouble. ``faceloom status`` has the rest."""
    left_s = state["left_s"]
    oldest = state["oldest"]
    line = f"{doing}: {state['decided']} of {pluralize(state['clips'], 'clip')}"
    is_idle = not any(state["workers"].values())
    counts = _outcomes(state["outcomes"]).partition(";")[0]
    for part in (left_s and f"{duration(left_s)} left", counts, is_idle and _work(state), _footage(state)):
        if part and len(longer := f"{line}; {part}") <= _COLUMNS:
            line = longer
    troubles = [_trouble(state | {"recycled": {}}), *_list_waiting(state)]
    if oldest and oldest["seconds"] >= _SLOW_S:
        troubles.append(_tell_slowest(oldest))
    return [line, *(f"  {part}" for each in troubles for part in textwrap.wrap(each, _COLUMNS - 2))]


def _list_waiting(state: State) -> list[str]:
    return [f"no {_name(state, pool)} worker yet: {lacking}" for pool, lacking in state["waiting"].items()]


def _tell_slowest(oldest: OldestState) -> str:
    return f"slowest: {oldest['name']}, {duration(oldest['seconds'])} so far"


def duration(seconds: float) -> str:
    """Format a duration in its two largest units: ``45 s``, ``12 min 5 s``, ``3 h 20 min``, ``2 d 4 h``."""
    whole = round(seconds)
    for size, unit, small, below in ((86400, "d", 3600, "h"), (3600, "h", 60, "min"), (60, "min", 1, "s")):
        if whole >= size:
            rest = whole % size // small
            return f"{whole // size} {unit}" + (f" {rest} {below}" if rest else "")
    return f"{whole} s"


def _name(state: State, pool: str) -> str:
    return state.get("pool_names", {}).get(pool, pool)


def _footage(state: State) -> str:
    if "footage_s" not in state:
        return ""
    return f"{state.get('decided_s', 0) / 60:,.1f} of {state['footage_s'] / 60:,.1f} min of footage"


def _pace(state: State) -> str:
    recent = state["clips_per_s"]
    overall = state["clips_per_s_overall"]
    left = state["left_s"]
    if recent is None or overall is None:
        return ""
    parts = [_rate(recent)]
    if _rate(recent) != _rate(overall):
        parts[0] += f" ({_rate(overall)} since the start)"
    if left:
        parts.append(f"{duration(left)} left")
    return ", ".join(parts)


def _rate(clips_per_s: float) -> str:
    per, unit = (clips_per_s, "s") if clips_per_s >= 1 or not clips_per_s else (60 * clips_per_s, "min")
    return f"{per:.3g} clips/{unit}"


def _outcomes(outcomes: Mapping[str, int]) -> str:
    kinds: Counter[str] = Counter()
    for label, count in outcomes.items():
        kinds[label.partition(":")[0]] += count
    order = [kind for kind in ("kept", "encoded", "rejected", "failed") if kind in kinds]
    text = ", ".join(f"{kinds[kind]} {kind}" for kind in [*order, *sorted(kinds.keys() - order)])
    reasons = [f"{label.partition(': ')[2]} {count}" for label, count in outcomes.items() if ": " in label]
    if reasons:
        text += f"; main reasons: {', '.join(reasons[:_MOST_OFTEN])}"
    return text


def _work(state: State) -> str:
    if state["workers"] and not any(state["workers"].values()):
        return "loading models" if state["decided"] < state["clips"] and not state["waiting"] else ""
    parts = [f"{count} in the {_name(state, pool)} pool" for pool, count in state["in_work"].items() if count]
    oldest = state["oldest"]
    if oldest is not None:
        parts.append(_tell_slowest(oldest))
    return ", ".join(parts)


def _trouble(state: State) -> str:
    parts = []
    if state["losses"]:
        causes = ", ".join(f"{label} {count}" for label, count in state["losses"].items())
        parts.append(f"{pluralize(sum(state['losses'].values()), 'worker')} lost ({causes})")
    if state["retries"]:
        parts.append(pluralize(sum(state["retries"].values()), "retry", "retries"))
    if any(state["recycled"].values()):
        parts.append(f"{pluralize(sum(state['recycled'].values()), 'worker')} recycled")
    return ", ".join(parts)
