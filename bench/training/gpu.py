"""Whether every GPU code path runs on this machine, how fast, and with the same results as on the CPU.

    python -m bench.gpu [--json FILE] [--minutes 22] [--only TEXT] [--device cpu]

All weights are random, so it needs no network or model files, only torch 2.11 or newer; a path that needs other packages
names them. Each path but the goals runs small, then at full size: two blocks with the widths of CogVideoX-5B, and 49
frames of 480×720. ``--device cpu`` runs only the small size. A failing path is one row with its error, and ``--json`` adds
where it was raised.

- goal: each tuned path beside its baseline, in bfloat16 and with all 42 blocks. These run first, and ``--only goal`` runs
  nothing else. The steps and the animation need a GPU of 40 GB or more.

  - encoding a sample with ``run.compile``, against diffusers' ``vae.encode``;
  - the guider's forward and backward pass, compiled, against diffusers' encoder;
  - a step of ``motion`` and of ``lora`` with ``parallel.compile`` and the activations that fit, against diffusers' gradient
    checkpointing;
  - the flow of a sample with a build's settings, against torchvision's RAFT and NumPy;
  - animating 48 frames in 10 steps with ``load.compile``, against diffusers' transformer and VAE.

- RAFT: ``FlowEstimator``, with 4 and 16 frame pairs per batch.
- VAE encodes: ``VaeCodec`` in bfloat16, whole and tiled.
- step of stage: one step of each stage of ``--config skyreels_a1`` in bfloat16, compiled, with activation checkpointing;
  ``joint`` with FSDP2 on one rank. ``lora`` is the stage of ``--config lora``.
- choice: the same step of ``motion`` with each ``parallel.activation_checkpointing``, and with ``parallel.compile``; and that
  of ``lora`` for a new clip, and for one that its frozen guider knows. The real model has 42 blocks. With two, ``auto`` keeps
  more than it could there, and the guider is far more of a step, so read its saving in seconds. On the CPU, ``auto`` keeps
  nothing, and nothing is compiled.
- adapter, merged: steps of ``lora``, which must lower the loss and leave the base as it was. The merged model must then
  predict what the adapted one does.
- train and resume: all of ``faceloom train`` with FSDP2, resumed from its first checkpoint. It must leave no model on the
  GPU.
- checkpoint of the last GPU: a synchronous save while that GPU is busy, compared with what is loaded. Most telling with
  several GPUs.
- animate, offloading: 48 frames in two steps, moving networks or transformer blocks to the GPU one by one, with tiling.

Columns:

- first s, then s: the first call, including compilation, and later ones.
- ratio, host ratio: the time and the CPU time, as fractions of the baseline's.
- GiB, planned GiB: peak tensor memory, and what ``faceloom train --plan`` or ``faceloom animate`` expects.
- MFU: the model's operations per second, as a share of the GPU's peak.
- difference: the largest difference from float32 on the CPU, on a small image; for resuming, from the uninterrupted run;
  for merging, from the adapter's effect; for a choice, from a step without it. More than 0.01 fails.
"""

import argparse
import importlib
import json
import os
import sys
import time
import traceback
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from bench.training.gpu_paths.finding import Finding
from bench.training.gpu_paths.packages import missing_packages
from faceloom.runtime.child import Child

LEAST_S = 10.0
"""With less time left, an attempt is not made."""


@dataclass(frozen=True)
class Attempt:
    """A path in one size. ``module`` has the function ``attempt``, which gets ``argument``."""

    path: str
    module: str
    argument: str = ""
    size: str = "small"

    def finding(self, error: str | None = None) -> Finding:
        """The row for it, before anything is found."""
        return Finding(self.path, self.size, error=error)


PATHS = (
    *(
        Attempt(f"goal: {name}", "bench.training.gpu_paths.goals", name)
        for name in ("encode", "guider", "motion", "lora", "flow", "animate")
    ),
    Attempt("RAFT, 4 pairs at once", "bench.training.gpu_paths.flow", "4"),
    Attempt("RAFT, 16 pairs at once", "bench.training.gpu_paths.flow", "16"),
    Attempt("VAE encodes", "bench.training.gpu_paths.encode"),
    Attempt("VAE encodes tiles", "bench.training.gpu_paths.encode", "tiling"),
    Attempt("step of stage motion", "bench.training.gpu_paths.stages", "motion"),
    Attempt("step of stage identity", "bench.training.gpu_paths.stages", "identity"),
    Attempt("step of stage joint", "bench.training.gpu_paths.stages", "joint"),
    Attempt("step of stage lora", "bench.training.gpu_paths.stages", "lora"),
    Attempt("choice: checkpointing true", "bench.training.gpu_paths.choices", "true"),
    Attempt("choice: checkpointing selective", "bench.training.gpu_paths.choices", "selective"),
    Attempt("choice: checkpointing auto", "bench.training.gpu_paths.choices", "auto"),
    Attempt("choice: auto, compiled", "bench.training.gpu_paths.choices", "compile"),
    Attempt("choice: lora, new clip", "bench.training.gpu_paths.choices", "new"),
    Attempt("choice: lora, known clip", "bench.training.gpu_paths.choices", "known"),
    Attempt("adapter, merged", "bench.training.gpu_paths.adapter"),
    Attempt("train and resume", "bench.training.gpu_paths.run"),
    Attempt("checkpoint of the last GPU", "bench.training.gpu_paths.checkpoint"),
    Attempt("animate, offloading networks", "bench.training.gpu_paths.animate", "networks"),
    Attempt("animate, offloading blocks", "bench.training.gpu_paths.animate", "blocks"),
)
COLUMNS = {
    "first s": ("first_s", "{:.1f}"),
    "then s": ("seconds", "{:.3f}"),
    "ratio": ("ratio", "{:.2f}"),
    "host ratio": ("host_ratio", "{:.2f}"),
    "GiB": ("memory_gib", "{:.1f}"),
    "planned GiB": ("estimated_gib", "{:.1f}"),
    "MFU": ("mfu", "{:.1%}"),
    "difference": ("difference", "{:.1e}"),
    "from": ("compared_with", "{}"),
}


def main() -> None:
    """Try all paths and print the table. Exits with 1 if one failed, and with 2 if there is no GPU."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write everything to FILE")
    parser.add_argument("--minutes", type=float, default=22, help="for the whole (default: %(default)s)")
    parser.add_argument("--only", default="", metavar="TEXT", help="only paths with TEXT in their name")
    parser.add_argument("--device", choices=("cuda", "cpu"), default="cuda")
    args = parser.parse_args()
    if args.device == "cpu":
        os.environ["CUDA_VISIBLE_DEVICES"] = ""
    attempts = [each for each in PATHS if args.only in each.path]
    if args.device == "cuda":
        goals = [each for each in attempts if each.path.startswith("goal")]
        checks = [each for each in attempts if each not in goals]
        # A goal's small size would only spend time on compiling.
        attempts = [*(replace(each, size="full") for each in goals), *checks]
        attempts += [replace(each, size="full") for each in checks]
    if not attempts:
        parser.error(f"no path has {args.only!r} in its name; the paths are: {', '.join(each.path for each in PATHS)}")
    try:
        machine = about(args.device)
    except ModuleNotFoundError as error:
        parser.error(f"this needs {error.name}: pip install {error.name}")
    findings = []
    for finding in run(attempts, args.device, 60 * args.minutes):
        print(f"{finding.path}, {finding.size}: {finding.error or 'works'}", file=sys.stderr)
        findings.append(finding)
        if args.json:  # now, because a machine may be taken away before the end
            args.json.write_text(json.dumps({**machine, "paths": [asdict(each) for each in findings]}, indent=2))
    print(f"\n{machine['device']}, torch {machine['torch']}, CUDA {machine['cuda']}\n\n{table(findings)}")
    sys.exit(any(finding.error for finding in findings))


def about(device: str) -> dict[str, Any]:
    """The device and torch's version. Raises ``SystemExit`` if there is no GPU."""
    import torch

    if device == "cuda" and not torch.cuda.is_available():
        raise SystemExit("error: torch sees no CUDA device; --device cpu runs the small paths without one")
    name = torch.cuda.get_device_name() if device == "cuda" else "cpu"
    return {"device": name, "torch": torch.__version__, "cuda": torch.version.cuda}


def run(attempts: Sequence[Attempt], device: str, seconds: float) -> Iterator[Finding]:
    """Yield what is found in each attempt, one after the other. Ends after ``seconds``, whatever the attempts do.

    A process makes attempts until one fails, because errors of CUDA last as long as the process. If others were made in the
    same process before, they may be to blame, so the one that failed gets a process of its own.
    """
    end = time.monotonic() + seconds
    left = deque(attempts)
    worker: Child | None = None
    while left:
        attempt = left[0]
        limit = (end - time.monotonic()) / 2  # one that hangs leaves time for the others
        fresh = worker is None
        if lacking := missing_packages(attempt.module):
            finding = attempt.finding(f"needs packages: pip install {' '.join(lacking)}")
        elif 2 * limit < LEAST_S:
            finding = attempt.finding("left out, because the time is up")
        else:
            worker = worker or Child(serve, device)
            finding = _answer(worker, attempt, limit)
            if finding.error:
                worker.kill()
                worker = None
                if not fresh:
                    continue
        left.popleft()
        yield finding
    if worker is not None:
        worker.kill()


def _answer(worker: Child, attempt: Attempt, limit: float) -> Finding:
    try:
        worker.connection.send(attempt)
        if not worker.connection.poll(limit):
            return attempt.finding(f"took more than {limit:.0f} s")
        finding: Finding = worker.connection.recv()
        return finding
    except EOFError, OSError:
        return attempt.finding("its process died")


def serve(connection: Connection, device: str) -> None:
    """Make the attempts that come through ``connection``, and send back what is found."""
    while True:
        attempt: Attempt = connection.recv()
        finding = attempt.finding()
        try:
            importlib.import_module(attempt.module).attempt(finding, device, attempt.argument)
        except Exception as error:
            finding.error = f"{type(error).__name__}: {(str(error).strip() or 'no message').splitlines()[0]}"
            finding.trace = traceback.format_exc()
        connection.send(finding)


def table(findings: Sequence[Finding]) -> str:
    """One line per finding, with its error below it."""
    rows = [["path", "size", *COLUMNS]]
    for finding in findings:
        values = [(getattr(finding, name), form) for name, form in COLUMNS.values()]
        rows.append(
            [finding.path, finding.size, *("" if value is None else form.format(value) for value, form in values)]
        )
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]
    errors = [f"\n    {finding.error}" if finding.error else "" for finding in findings]
    return "\n".join(line + error for line, error in zip(lines, ["", *errors], strict=True))


if __name__ == "__main__":
    # A child process can unpickle this module's functions and classes only under the module's real name.
    importlib.import_module("bench.training.gpu").main()
