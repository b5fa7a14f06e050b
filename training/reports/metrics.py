"""Compute the metrics of a training run, and send them to a file, the terminal, TensorBoard and optionally W&B.

A *report* covers all steps since the previous one.
"""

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
from faceloom.host import processes
from faceloom.host.messages.advice import filter_advice
from faceloom.host.messages.numbers import format_duration
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import write_atomic
from faceloom.training.config import MetricsConfig
from faceloom.training.reports.metrics_display import Display, make_console
from faceloom.training.run_folder import METRICS

_GIB = 2**30
_WANDB_ID_FILE = "wandb-id"

CONTINUED = (METRICS, _WANDB_ID_FILE)
"""The files that a resumed run reuses. TensorBoard's is not among them, because it starts a new event file."""


@dataclass(frozen=True)
class Interval:
    """The statistics of the steps since the last report. The caller has already reduced them over all ranks."""

    steps: int
    loss: float
    """The mean over samples, ranks and steps."""
    loss_max: float
    """The highest mean loss that any rank had over its samples of one step."""
    grad_norm: float
    """The gradient norm of the last step, before clipping."""
    lr: float
    samples: int
    seconds: float
    """The time since the last report, without validation and waiting for checkpoints."""
    data_wait_s: float
    """The time spent waiting for batches, on the rank that waited longest."""
    memory_gib: float
    """The highest peak memory of any rank; see :func:`peak_memory_gib`."""
    memory_reserved_gib: float
    damaged: int = 0
    """The number of unreadable samples that were replaced since the run began."""


def peak_memory_gib(device: torch.device) -> tuple[float, float]:
    """Return this rank's peak memory in use and its peak reserved memory, in GiB.

    On CUDA, these are the active and reserved bytes of torch's allocator since the last call. On the CPU, both values
    are the peak resident memory of the process since it started.
    """
    if device.type != "cuda":
        peak_gib = processes.measure_peak_bytes() / _GIB
        return peak_gib, peak_gib
    stats = torch.cuda.memory_stats(device)
    torch.cuda.reset_peak_memory_stats(device)
    return stats["active_bytes.all.peak"] / _GIB, stats["reserved_bytes.all.peak"] / _GIB


class Metrics:
    """Reports the metrics of a run. Only rank 0 writes or prints anything.

    ``metrics.jsonl`` gets one line per report, with ``step``, ``stage``, and the metrics under their TensorBoard names.
    Values that are not finite are written as ``null``.

    A full disk does not end the run, and is reported once. ``metrics.jsonl`` catches up when there is room again, but
    TensorBoard gets no further events.

    Args:
        out: The run's folder.
        world: The number of ranks.
        peak: One rank's peak FLOP/s, for the model FLOPs utilisation (MFU). If it is None (unknown), MFU is not reported.
        resumed_at: The step of the checkpoint from which the run resumes. Lines of later steps are dropped from
            ``metrics.jsonl``, as is a last line that a crash truncated. TensorBoard hides its events of later steps.
            W&B keeps them, and ignores new values until the run has passed them.
        run_config: What W&B shows as the run's configuration.
        display: Shows progress and messages, instead of a display on the console.

    Raises:
        UserError: On every rank, if W&B is requested but not installed.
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
        display: Display | None = None,
    ) -> None:
        out = location(out)
        if config.wandb and importlib.util.find_spec("wandb") is None:
            raise UserError(
                f"metrics.wandb is {config.wandb!r}, but the package wandb is not installed; "
                "run `pip install wandb`, or remove metrics.wandb"
            )

        self._world = world
        self._peak_flops = peak
        self._stage = ""
        self._before = 0
        """The number of steps in earlier stages."""
        self._steps = 0
        """The number of steps in the current stage."""
        self._flops = self._tokens = 0
        self._summary = ""
        self._file: BinaryIO | None = None
        self._backlog = bytearray()
        self._has_reported_write_error = False
        self._tensorboard: Any = None
        self._wandb: Any = None
        if rank:
            return

        # The other ranks open no file. The methods recognise them by `self._file` being None.
        self._display = display or Display(console or make_console())
        path = out / METRICS
        num_dropped = _drop_later_lines(path, resumed_at)
        if num_dropped:
            self._display.line(
                f"{path.name}: removed {num_dropped} lines after step {resumed_at}, because these steps will be repeated"
            )
        self._file = path.open("ab", buffering=0)
        if config.tensorboard:
            from torch.utils.tensorboard import SummaryWriter

            purge_step = resumed_at + 1 if resumed_at else None
            self._tensorboard = SummaryWriter(str(out / "tensorboard"), purge_step=purge_step)
        if config.wandb:
            import wandb

            self._wandb = wandb.init(
                project=config.wandb,
                name=out.resolve().name,
                id=_read_or_create_wandb_id(out / _WANDB_ID_FILE),
                resume="allow",
                dir=str(out),
                config=dict(run_config or {}),
            )

    def begin_stage(self, name: str, num_earlier_steps: int, steps: int, flops: int, tokens: int) -> None:
        """Begin a training stage, to which all following reports belong.

        Args:
            num_earlier_steps: The number of steps in earlier stages.
            steps: The number of steps in this stage.
            flops: The training operations per sample (:meth:`faceloom.training.estimates.flops.Flops.training`).
            tokens: The number of tokens per sample.
        """
        self._stage = name
        self._before = num_earlier_steps
        self._steps = steps
        self._flops = flops
        self._tokens = tokens
        self._summary = ""
        if self._file:
            self._display.begin(name, steps)

    def log(self, step: int, interval: Interval, extra: Mapping[str, float] | None = None) -> None:
        """Report the metrics of the steps since the last report.

        Args:
            step: The number of steps done, counted over all stages.
            extra: Further metrics, by name.
        """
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
        if self._peak_flops is not None:
            values["speed/mfu"] = flops_per_s / self._peak_flops
        self._write_values(step, values | dict(extra or {}))

        # A progress bar shows the remaining time itself, so only plain lines need it in the summary.
        remaining_s = (self._before + self._steps - step) * values["speed/seconds_per_step"]
        self._summary = _format_summary(values, 0 if self._display.has_bar else remaining_s)
        self._display.progress(step - self._before, self._summary)

    def advance(self, step: int, samples: int, batch: int) -> None:
        """Show the progress within a step on the terminal, without recording anything.

        Args:
            step: The number of steps done, counted over all stages.
            samples: How many samples of the next step are done.
            batch: The number of samples per step.
        """
        if self._file:
            details = (f"sample {samples + 1} of {batch}" if batch > 1 else "", self._summary)
            self._display.progress(step - self._before, "; ".join(filter(None, details)))

    def log_validation(self, step: int, values: Mapping[str, float]) -> None:
        """Record and print the results of the validation after ``step``, such as ``held_out`` and ``held_out/t0100``."""
        if self._file and values:
            self._write_values(step, values)

            # Names without a slash are the main results. The scores of generated videos get their own lines: `self/`
            # for samples driven by their own landmarks, and `cross/` for a portrait driven by another person.
            summary = ", ".join(_describe_value(name, values) for name in values if "/" not in name)
            self._display.line(f"step {step}: {summary}")
            for prefix in ("self/", "cross/"):
                if scores := [f"{name} {value:.3g}" for name, value in values.items() if name.startswith(prefix)]:
                    self._display.line(f"step {step}: {', '.join(scores)}")

    def print_line(self, line: str) -> None:
        """Print a line on the terminal. Advice, such as a note, is dropped if an enclosing command has hidden it."""
        if self._file:
            for visible_line in filter_advice([line]):
                self._display.line(visible_line)

    def close(self) -> None:
        """Write any pending metrics, close the outputs, and release the terminal."""
        if not self._file:
            return
        self._display.close()
        self._flush_backlog()
        with self._ignore_write_errors():
            self._file.close()
        self._file = None
        if self._tensorboard:
            with self._ignore_write_errors():
                self._tensorboard.close()
        if self._wandb:
            self._wandb.finish()

    def __enter__(self) -> "Metrics":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _write_values(self, step: int, values: Mapping[str, float]) -> None:
        """Append the values to ``metrics.jsonl``, and send them to TensorBoard and W&B if these are enabled."""
        json_values = {name: value if math.isfinite(value) else None for name, value in values.items()}
        line = json.dumps({"step": step, "stage": self._stage, **json_values}, allow_nan=False)
        self._backlog += f"{line}\n".encode()
        self._flush_backlog()
        if self._tensorboard:
            with self._ignore_write_errors():
                for name, value in values.items():
                    self._tensorboard.add_scalar(name, value, step)
                self._tensorboard.flush()
        if self._wandb:
            with self._ignore_write_errors():
                self._wandb.log(dict(values), step=step)

    def _flush_backlog(self) -> None:
        """Write as many of the pending lines to ``metrics.jsonl`` as the disk accepts.

        They wait in a backlog, because the file's own buffer would hold only a few lines while the disk is full.
        """
        with self._ignore_write_errors():
            while self._file and self._backlog:
                del self._backlog[: self._file.write(self._backlog)]

    @contextmanager
    def _ignore_write_errors(self) -> Iterator[None]:
        """Suppress an ``OSError`` inside this context. Only the first one is printed."""
        try:
            yield
        except OSError as error:
            if not self._has_reported_write_error:
                self._has_reported_write_error = True
                self._display.line(f"warning: the run's metrics cannot be written: {error}; training continues")


def _describe_value(name: str, values: Mapping[str, float]) -> str:
    """Format one metric as its name and value, followed by its ``/low`` to ``/high`` interval if it has one."""
    low = values.get(f"{name}/low")
    high = values.get(f"{name}/high")
    return f"{name} {values[name]:.4g}" + ("" if low is None else f" ({low:.3g} to {high:.3g})")


def _format_summary(values: Mapping[str, float], remaining_s: float) -> str:
    """Return the comma-separated figures for the progress line. A remaining time below one second is omitted.

    The most important figure comes first, because the display drops from the end whatever does not fit.
    """
    num_damaged = values["data/damaged"]
    mfu = values.get("speed/mfu")
    figures = (
        f"loss {values['loss']:.4f}",
        f"{num_damaged:g} damaged samples" if num_damaged else None,
        f"{format_duration(remaining_s)} left" if remaining_s >= 1 else None,
        f"{values['speed/samples_per_s']:.3g} samples/s",
        f"{values['memory/peak_gib']:.1f} GiB",
        f"data wait {values['speed/data_wait']:.0%}",
        f"grad norm {values['grad_norm']:.3g}",
        None if mfu is None else f"MFU {mfu:.1%}",
        f"max loss {values['loss_max']:.4f}",
    )
    return ", ".join(filter(None, figures))


def _drop_later_lines(path: Path, step: int) -> int:
    """Rewrite a metrics file with only its complete lines of steps up to ``step``, and return how many were removed."""
    try:
        lines = path.read_text("utf-8", errors="replace").splitlines(keepends=True)
    except FileNotFoundError:
        return 0
    kept_lines = [line for line in lines if _is_complete_line_up_to(line, step)]
    if len(kept_lines) < len(lines):
        write_atomic(path, "".join(kept_lines).encode())
    return len(lines) - len(kept_lines)


def _is_complete_line_up_to(line: str, step: int) -> bool:
    """Return whether a line of ``metrics.jsonl`` is complete and valid, and belongs to ``step`` or an earlier step."""
    try:
        return bool(line.endswith("\n") and json.loads(line)["step"] <= step)
    except ValueError, KeyError, TypeError:
        return False


def _read_or_create_wandb_id(path: Path) -> str:
    """Return the run's W&B id from ``path``, creating it on first use. A resumed run thus continues the same W&B page."""
    if not path.exists():
        write_atomic(path, secrets.token_hex(8).encode())
    return path.read_text()
