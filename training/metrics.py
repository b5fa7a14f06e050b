"""Metrics of a training run: computed once, then sent to a file, TensorBoard, the terminal and, on request, W&B."""

import importlib.util
import json
import math
import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, BinaryIO

import torch
from rich.console import Console

from faceloom.errors import UserError
from faceloom.host import _processes
from faceloom.host._advice import filter_advice
from faceloom.runtime.progress import duration
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.training.config import MetricsConfig
from faceloom.training.metrics_display import Display
from faceloom.training.run_folder import METRICS

_GIB = 2**30
_WANDB_ID = "wandb-id"

CONTINUED = (METRICS, _WANDB_ID)
"""The files that a resumed run continues. TensorBoard begins another one."""


@dataclass(frozen=True)
class Interval:
    """What a run did since its last report. The caller has reduced every number over all ranks."""

    steps: int
    loss: float
    """Mean over samples, ranks and steps."""
    loss_max: float
    """Highest mean that any rank had over its samples of one step."""
    grad_norm: float
    """Gradient norm of the last step, before clipping."""
    lr: float
    samples: int
    seconds: float
    """Time since the last report, excluding validation and the time that training waited for checkpoints."""
    data_wait_s: float
    """Time spent waiting for batches, on the rank that waited longest."""
    memory_gib: float
    """Highest value of any rank; see :func:`peak_memory_gib`."""
    memory_reserved_gib: float
    damaged: int = 0
    """Samples that were replaced since the run began because they could not be read."""


def peak_memory_gib(device: torch.device) -> tuple[float, float]:
    """Peak memory in use and peak memory reserved on this rank since the last call, in GiB.

    On CUDA, these are the active and reserved bytes of torch's allocator. On the CPU, both values are the peak resident
    memory of the process since it started.
    """
    if device.type != "cuda":
        peak = _processes.measure_peak_bytes() / _GIB
        return peak, peak
    stats = torch.cuda.memory_stats(device)
    torch.cuda.reset_peak_memory_stats(device)
    return stats["active_bytes.all.peak"] / _GIB, stats["reserved_bytes.all.peak"] / _GIB


class Metrics:
    """Reports the metrics of a run. Only rank 0 reports; on other ranks, every call returns at once.

    ``out`` is the run's folder. Its ``metrics.jsonl`` gets one line per report: ``step``, ``stage``, and the metrics under
    their names in TensorBoard. Values that are not finite are ``null`` there. A run that resumes from the checkpoint of step
    ``resumed_at`` first drops the lines of later steps, and a last line that a crash cut short. TensorBoard hides its events
    of later steps. W&B keeps them, and ignores new values until the run has passed them.

    A full disk does not end the run. It is reported once. ``metrics.jsonl`` catches up when there is room again; TensorBoard
    gets no further events.

    MFU is the share of ``peak`` operations per second that each of ``world`` ranks reaches. It is left out if ``peak`` is
    None, which means unknown. ``run_config`` is what W&B shows as the run's configuration. Raises :class:`UserError` on every
    rank if W&B is requested but not installed.
    """

    def __init__(
        self,
        config: MetricsConfig,
        out: AnyPath,
        *,
        rank: int,
        world: int,
        peak: float | None,
        resumed_at: int = 0,
        run_config: Mapping[str, Any] | None = None,
        console: Console | None = None,
    ) -> None:
        out = location(out)
        if config.wandb and importlib.util.find_spec("wandb") is None:
            raise UserError(
                f"metrics.wandb is {config.wandb!r}, but the package wandb is not installed; "
                "pip install wandb, or leave metrics.wandb out"
            )
        self._world = world
        self._peak = peak
        self._stage = ""
        self._before = 0
        self._steps = 0
        self._flops = self._tokens = 0
        self._summary = ""
        self._file: BinaryIO | None = None
        self._backlog = bytearray()
        self._unwritten = False
        self._tensorboard: Any = None
        self._wandb: Any = None
        if rank:
            return
        self._display = Display(console or Console(highlight=False, markup=False, emoji=False))
        path = out / METRICS
        dropped = _drop_later_lines(path, resumed_at)
        if dropped:
            self._display.line(
                f"{path.name}: dropped {dropped} lines after step {resumed_at}; these steps are repeated"
            )
        self._file = path.open("ab", buffering=0)
        if config.tensorboard:
            from torch.utils.tensorboard import SummaryWriter

            purge = resumed_at + 1 if resumed_at else None
            self._tensorboard = SummaryWriter(str(out / "tensorboard"), purge_step=purge)
        if config.wandb:
            import wandb

            self._wandb = wandb.init(
                project=config.wandb,
                name=out.resolve().name,
                id=_wandb_id(out / _WANDB_ID),
                resume="allow",
                dir=str(out),
                config=dict(run_config or {}),
            )

    def begin_stage(self, name: str, before: int, steps: int, flops: int, tokens: int) -> None:
        """Begin stage ``name``, to which all following reports belong. It has ``steps`` steps, and ``before`` came earlier.

        ``flops`` are the training operations per sample (:meth:`faceloom.training.estimates.flops.Flops.training`), and
        ``tokens`` the tokens per sample.
        """
        self._stage = name
        self._before = before
        self._steps = steps
        self._flops = flops
        self._tokens = tokens
        self._summary = ""
        if self._file:
            self._display.begin(name, steps)

    def log(self, step: int, interval: Interval, extra: Mapping[str, float] | None = None) -> None:
        """Report the steps up to ``step``, which counts over all stages. ``extra`` holds further metrics by name."""
        if not self._file:
            return
        samples_per_s = interval.samples / interval.seconds
        flops_per_s = samples_per_s * self._flops / self._world
        values = {
            "loss": interval.loss,
            "loss_max": interval.loss_max,
            "grad_norm": interval.grad_norm,
            "lr": interval.lr,
            "speed/seconds_per_step": interval.seconds / interval.steps,
            "speed/samples_per_s": samples_per_s,
            "speed/tokens_per_s": samples_per_s * self._tokens,
            "speed/tflops_per_s_per_rank": flops_per_s / 1e12,
            "speed/data_wait": interval.data_wait_s / interval.seconds,
            "memory/peak_gib": interval.memory_gib,
            "memory/reserved_gib": interval.memory_reserved_gib,
            "data/damaged": interval.damaged,
        }
        if self._peak is not None:
            values["speed/mfu"] = flops_per_s / self._peak
        self._write(step, values | dict(extra or {}))
        left_s = (self._before + self._steps - step) * values["speed/seconds_per_step"]
        self._summary = _summary(values, 0 if self._display._has_bar else left_s)
        self._display.progress(step - self._before, self._summary)

    def advance(self, step: int, samples: int, batch: int) -> None:
        """Show that ``step`` steps are done, and ``samples`` of the ``batch`` samples of the next. Nothing is recorded."""
        if self._file:
            details = (f"sample {samples + 1} of {batch}" if batch > 1 else "", self._summary)
            self._display.progress(step - self._before, "; ".join(filter(None, details)))

    def log_validation(self, step: int, values: Mapping[str, float]) -> None:
        """Report what validation measured after ``step``, e.g. ``held_out`` and ``held_out/t0100``."""
        if self._file and values:
            self._write(step, values)
            shown = ", ".join(_describe_value(name, values) for name in values if "/" not in name)
            self._display.line(f"step {step}: {shown}")
            for kind in ("self/", "cross/"):
                if scores := [f"{name} {value:.3g}" for name, value in values.items() if name.startswith(kind)]:
                    self._display.line(f"step {step}: {', '.join(scores)}")

    def say(self, line: str) -> None:
        """Print a line on the terminal."""
        if self._file:
            for shown in filter_advice([line]):
                self._display.line(shown)

    def close(self) -> None:
        """Write everything that is left, and release the terminal."""
        if not self._file:
            return
        self._display.close()
        self._catch_up()
        with self._without_disk():
            self._file.close()
        self._file = None
        if self._tensorboard:
            with self._without_disk():
                self._tensorboard.close()
        if self._wandb:
            self._wandb.finish()

    def __enter__(self) -> "Metrics":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _write(self, step: int, values: Mapping[str, float]) -> None:
        finite = {name: value if math.isfinite(value) else None for name, value in values.items()}
        line = json.dumps({"step": step, "stage": self._stage, **finite}, allow_nan=False)
        self._backlog += f"{line}\n".encode()
        self._catch_up()
        if self._tensorboard:
            with self._without_disk():
                for name, value in values.items():
                    self._tensorboard.add_scalar(name, value, step)
                self._tensorboard.flush()
        if self._wandb:
            with self._without_disk():
                self._wandb.log(dict(values), step=step)

    def _catch_up(self) -> None:
        """Write as much of the backlog as the disk takes. A file's own buffer would hold only a few lines."""
        with self._without_disk():
            while self._file and self._backlog:
                del self._backlog[: self._file.write(self._backlog)]

    @contextmanager
    def _without_disk(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if not self._unwritten:
                self._unwritten = True
                self._display.line(f"the run's metrics cannot be written: {error}; training continues")


def _describe_value(name: str, values: Mapping[str, float]) -> str:
    low = values.get(f"{name}/low")
    high = values.get(f"{name}/high")
    return f"{name} {values[name]:.4g}" + ("" if low is None else f" ({low:.3g} to {high:.3g})")


def _summary(values: Mapping[str, float], left_s: float) -> str:
    """The most important figure comes first, because the display leaves out what does not fit."""
    damaged = values["data/damaged"]
    mfu = values.get("speed/mfu")
    parts = (
        f"loss {values['loss']:.4f}",
        f"{damaged:g} damaged samples" if damaged else None,
        f"{duration(left_s)} left" if left_s >= 1 else None,
        f"{values['speed/samples_per_s']:.3g} samples/s",
        f"{values['memory/peak_gib']:.1f} GiB",
        f"data wait {values['speed/data_wait']:.0%}",
        f"grad norm {values['grad_norm']:.3g}",
        None if mfu is None else f"MFU {mfu:.1%}",
        f"max loss {values['loss_max']:.4f}",
    )
    return ", ".join(filter(None, parts))


def _drop_later_lines(path: Path, step: int) -> int:
    """Keep only complete lines of steps up to ``step``. Returns the number of lines removed."""
    try:
        lines = path.read_text("utf-8", errors="replace").splitlines(keepends=True)
    except FileNotFoundError:
        return 0
    kept = [line for line in lines if _is_up_to(line, step)]
    if len(kept) < len(lines):
        write_atomic(path, "".join(kept).encode())
    return len(lines) - len(kept)


def _is_up_to(line: str, step: int) -> bool:
    try:
        return bool(line.endswith("\n") and json.loads(line)["step"] <= step)
    except (ValueError, KeyError, TypeError):
        return False


def _wandb_id(path: Path) -> str:
    """Id of the run's page at W&B, which a resumed run continues."""
    if not path.exists():
        write_atomic(path, secrets.token_hex(8).encode())
    return path.read_text()
