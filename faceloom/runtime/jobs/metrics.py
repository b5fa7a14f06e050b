"""Define the metrics that a run reports to Prometheus through Ray, and keep them up to date.

Ray has an endpoint on each node that ``ray start`` started. Workers report nothing, so no counts are lost when one
dies. On a cluster, the seconds of steps and of footage come from each node's engine, and everything else from the
driver. Counters start at 0 with each driver, so a resumed run counts only the items that it processes itself.

The tag ``stage`` names a worker pool, or ``fetch`` for repeated downloads.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.progress import Progress


@dataclass(frozen=True)
class Metric:
    """The definition of one metric.

    Attributes:
        name: The name without the prefix and suffix that Ray adds.
        meaning: The description that Prometheus shows.
        tags: The names of its tags, apart from ``command`` and ``dataset``, which every metric has.
        boundaries: The bucket boundaries of a histogram.
    """

    name: str
    kind: Literal["counter", "gauge", "histogram"]
    meaning: str
    tags: tuple[str, ...] = ()
    boundaries: tuple[float, ...] = ()

    @property
    def exported(self) -> str:
        """The name of the metric at Ray's endpoint."""
        return f"ray_{self.name}{'_total' if self.kind == 'counter' else ''}"


CLIPS = Metric(
    "faceloom_clips", "counter", "Items processed, by outcome and by rule name or error", ("outcome", "because")
)
DEATHS = Metric("faceloom_worker_deaths", "counter", "Workers lost while processing an item", ("stage", "cause"))
RETRIES = Metric(
    "faceloom_retries",
    "counter",
    "Items retried on another worker, and repeated downloads of source videos",
    ("stage",),
)
RECYCLED = Metric(
    "faceloom_workers_recycled", "counter", "Workers replaced after many items or for using too much memory", ("stage",)
)
BLOCKS = Metric("faceloom_blocks_committed", "counter", "Blocks committed")
BYTES = Metric("faceloom_shard_bytes", "counter", "Bytes in the shards of committed blocks")
SOURCE_S = Metric("faceloom_source_seconds", "counter", "Seconds of source footage in the processed videos")
# For a histogram, Ray's endpoint reports buckets, and a sum that it computes from their midpoints. This counter is exact.
BUSY_S = Metric("faceloom_busy_seconds", "counter", "Seconds that workers spent in each step", ("step",))
STEP_S = Metric(
    "faceloom_step_seconds",
    "histogram",
    "Seconds that an item spent in each step",
    ("step",),
    (0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100, 300, 1000),
)
ALL = Metric("faceloom_clips_all", "gauge", "Total number of items to process, including those from earlier runs")
DECIDED = Metric("faceloom_clips_decided", "gauge", "Items processed by this run and by earlier ones")
IN_WORK = Metric("faceloom_in_work", "gauge", "Items that workers are processing now", ("stage",))
WORKERS = Metric("faceloom_workers", "gauge", "Workers in each pool", ("stage",))
WAITING = Metric(
    "faceloom_waiting",
    "gauge",
    "1 if the pool has items to process but no worker can start, or starting is slow",
    ("stage",),
)
OLDEST_S = Metric("faceloom_oldest_seconds", "gauge", "Seconds that the longest-running item has been with its worker")
OPEN = Metric("faceloom_blocks_open", "gauge", "Blocks started but not yet committed")

METRICS = (
    *(CLIPS, DEATHS, RETRIES, RECYCLED, BLOCKS, BYTES, SOURCE_S, BUSY_S, STEP_S),
    *(ALL, DECIDED, IN_WORK, WORKERS, WAITING, OLDEST_S, OPEN),
)


class RunMetrics:
    """The recorder of one run's metrics, which are all tagged with ``command`` and ``dataset``."""

    def __init__(self, command: str, dataset: str) -> None:
        self._common_tags = {"command": command, "dataset": dataset}
        self._recorders = {
            metric: _make_recorder(metric) if ray.is_initialized() else _NoRecorder() for metric in METRICS
        }
        self._reported_totals: dict[tuple[Metric, tuple[str, ...]], float] = {}
        self._last_gauge_tags: dict[Metric, set[tuple[str, ...]]] = {}

    def follow(self, progress: Progress) -> None:
        """Update all metrics that come from ``progress``."""
        for metric, values in _iter_progress_values(progress):
            if metric.kind == "gauge":
                # Reset the gauges that have no new value, because they would keep their last one.
                vanished_tags = self._last_gauge_tags.get(metric, set()) - values.keys()
                self._last_gauge_tags[metric] = set(values)
                for tags, value in {**dict.fromkeys(vanished_tags, 0.0), **values}.items():
                    self._recorders[metric].set(value, tags=self._tags(metric, tags))
            else:
                for tags, value in values.items():
                    self._count_up_to(metric, tags, value)

    def spent(self, step_s: Mapping[str, float]) -> None:
        """Record the seconds that each step took for one item, or for a part of one."""
        for step, seconds in step_s.items():
            self._recorders[STEP_S].observe(seconds, tags=self._tags(STEP_S, (step,)))
            self._increment(BUSY_S, (step,), seconds)

    def footage(self, seconds: float) -> None:
        """Add the duration of a processed video or segment to the total of source footage."""
        self._increment(SOURCE_S, (), seconds)

    def committed(self, nbytes: int) -> None:
        """Add the size in bytes of a committed block's shard to the total."""
        self._increment(BYTES, (), nbytes)

    def _count_up_to(self, metric: Metric, tags: tuple[str, ...], value: float) -> None:
        """Raise a counter to ``value``, unless it has already reached it."""
        # When a block is redone, its items are first subtracted from the progress, but a counter can only grow.
        increase = value - self._reported_totals.get((metric, tags), 0.0)
        if increase > 0:
            self._reported_totals[metric, tags] = value
            self._increment(metric, tags, increase)

    def _increment(self, metric: Metric, tags: tuple[str, ...], amount: float) -> None:
        """Increase a counter by ``amount`` if that is positive."""
        if amount > 0:
            self._recorders[metric].inc(amount, tags=self._tags(metric, tags))

    def _tags(self, metric: Metric, values: tuple[str, ...]) -> dict[str, str]:
        """Return the run's tags together with the metric's own, whose ``values`` are in the order of ``metric.tags``."""
        return {**self._common_tags, **dict(zip(metric.tags, values, strict=True))}


def _iter_progress_values(progress: Progress) -> Iterator[tuple[Metric, dict[tuple[str, ...], float]]]:
    """Yield each metric that is derived from ``progress``, with its current values keyed by their tags."""
    # Outcomes have labels such as "rejected: motion", and losses such as "face: WorkerDied" (the pool and the cause).
    yield CLIPS, {_split_label(label): count for label, count in progress.outcomes.items()}
    yield DEATHS, {_split_label(label): count for label, count in progress.losses.items()}
    yield RETRIES, {(stage,): count for stage, count in progress.retries.items()}
    yield RECYCLED, {(stage,): count for stage, count in progress.recycled.items()}
    yield BLOCKS, {(): progress.blocks_committed}
    yield ALL, {(): progress.clips}
    yield DECIDED, {(): progress.decided}
    yield IN_WORK, {(stage,): count for stage, count in progress.in_work.items()}
    yield WORKERS, {(stage,): count for stage, count in progress.workers.items()}

    # `waiting` lists the pools that have work but no worker, and `oldest` is the item that has been running longest.
    yield WAITING, {(stage,): float(stage in progress.waiting) for stage in progress.workers}
    yield OLDEST_S, {(): progress.oldest.seconds if progress.oldest else 0.0}
    yield OPEN, {(): progress.blocks_open}


def _split_label(label: str) -> tuple[str, str]:
    """Split a label such as ``rejected: motion`` into two tag values. The second is empty if there is no colon."""
    kind, _, cause = label.partition(": ")
    return kind, cause


class _NoRecorder:
    """Discards the values of a job without Ray, which has no endpoint to report them to."""

    def inc(self, value: float, tags: Mapping[str, str]) -> None:
        """Do nothing."""

    set = observe = inc


def _make_recorder(metric: Metric) -> Any:
    """Create Ray's counter, gauge or histogram for ``metric``."""
    from ray.util import metrics as ray_metrics

    tags = ("command", "dataset", *metric.tags)
    if metric.kind == "histogram":
        return ray_metrics.Histogram(
            metric.name, description=metric.meaning, boundaries=list(metric.boundaries), tag_keys=tags
        )
    metric_class = ray_metrics.Counter if metric.kind == "counter" else ray_metrics.Gauge
    return metric_class(metric.name, description=metric.meaning, tag_keys=tags)
