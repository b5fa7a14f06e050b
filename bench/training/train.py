"""The training loop's overhead: ``faceloom train`` compared with a bare loop and with diffusers' script.

    python -m bench.train [--steps 2] [--repeats 40] [--peers DIR]

All loops train the same 6.1 M parameters on the CPU in fp32: a transformer from scratch (4 blocks of 4 heads with 32
channels) and the face projector at its real width. A step takes 2 samples with 12×18 latent cells and 729 face tokens.
The 32 samples are noise, in a ``pixels`` dataset in ``/dev/shm``.

- faceloom train: all of :func:`faceloom.training.trainer.train`, with a report per block. Its ``Reporter`` pauses it while
  the others run. Only it reads and checks shards, averages latents to the grid, computes loss weights, draws noise keyed
  by seed and position, reduces over ranks, writes heartbeats, and checks for signals and finished checkpoints.
- bare loop: forward pass, mean squared error, backward pass, clipping and AdamW, on tensors in memory.
- diffusers' script: the loop of ``examples/cogvideo/train_cogvideox_image_to_video_lora.py`` with accelerate, in its own
  process, from the same weights and latents (``scaling/peers/with_diffusers.py``). It trains all parameters instead of a
  LoRA, so that the work is equal. Only it recomputes the rotary embedding, collates in the training thread, divides by 1
  − ᾱ, moves a progress bar and writes to the tracker at each step.

The loops take ``--steps`` steps in turn, rotating which follows Faceloom. Ratios are per round; rounds are short and
many, so that drifting machine speed affects few. OpenMP threads wait without spinning. Prefetched batches are ready
before a block, so a block prepares as many as it uses. No block has a validation or checkpoint, and neither T5 nor the
VAE runs in any loop. Faceloom and the script must first agree on the loss of one batch.

*CPU ms* covers all threads, including those that prepare batches. *waited for data* is the share that the run reports
over its last 16 steps, which are not paused and outlast the prefetched batches.

The script needs its own environment under ``--peers``. Other versions of accelerate or torch are refused:

    python3.14 -m venv ~/peers/accelerate
    ~/peers/accelerate/bin/pip install accelerate==1.16.0 diffusers==0.44.0 torch==2.16.0 tensorboard
"""

import argparse
import contextlib
import hashlib
import io
import itertools
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

if __name__ == "__main__":  # `bench.gpu` imports this module for its dataset
    os.environ["CUDA_VISIBLE_DEVICES"] = ""  # of a model this small, a GPU would only show how fast Python is
    # By default, threads that wait spin, until there are more of them than cores: so in the script's process, and not in
    # ours, which has threads that prepare.
    os.environ["OMP_WAIT_POLICY"] = "passive"

import numpy as np
import torch
from rich.table import Table

import faceloom.training.trainer
from bench.scaling.reader import MEMORY, SCRIPTS, Contender, Figure, console, machine, require_version
from faceloom.shards.dataset import DatasetRecord, ManifestSummary
from faceloom.shards.format.writer import write_layer
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import (
    BASE_LAYER,
    FACE_DIM,
    FACE_TOKENS,
    FRAMES,
    LATENT_FRAMES,
    LATENT_HEIGHT,
    LATENT_WIDTH,
    LATENTS_LAYER,
    META_KEYS,
    encode_field,
    layer_fields,
)
from faceloom.training.batches.datasets import TrainingData
from faceloom.training.batches.prepared import PreparedBatch, Recipe
from faceloom.training.config import EncodeConfig, ReferenceConfig, TrainConfig
from faceloom.training.diffusion.conditioning import Inputs, model_inputs
from faceloom.training.diffusion.objective import velocity_loss
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.encoding.codec import load_codec
from faceloom.training.encoding.latents import CHANNELS, bfloat16_bits
from faceloom.training.job import Job
from faceloom.training.networks.model import PortraitModel, build_model, load_schedule_config
from faceloom.training.position import Position
from faceloom.training.stage import StepResult
from faceloom.training.step_report import Reporter

SAMPLES, SHARDS, MICRO = 32, 4, 2
WARM_UP, STEADY, USING_UP = 2, 10, 2
"""Blocks before the rounds, and blocks after them. Those follow each other without a break. The first of them use up what was
prepared ahead, and the others tell how long data are waited for."""
FLOW_P995 = 20.0
LATENT = (LATENT_FRAMES, LATENT_HEIGHT, LATENT_WIDTH)
PEER = Contender("accelerate==1.16.0", "with_diffusers")
OURS, BARE, SCRIPT = "faceloom train", "bare loop", "diffusers' script"
MOST_RATIO, MOST_WAIT = 1.05, 0.02


@dataclass(frozen=True)
class Block:
    """Some consecutive steps: seconds a step, of the clock and of the CPU with all threads."""

    wall_s: float
    cpu_s: float


TakeSteps = Callable[[int], Block]


class Rounds:
    """The order of blocks: those of the others come while ours is held up, the first of them in turn.

    :meth:`after_step` is called after each of our steps. The first blocks of all are not counted.
    """

    def __init__(self, others: dict[str, TakeSteps], steps: int, repeats: int) -> None:
        self.blocks: dict[str, list[Block]] = {name: [] for name in (OURS, *others)}
        self._others = others
        self._steps = steps
        self._repeats = repeats
        self._began, self._cpu = time.monotonic(), time.process_time()

    def after_step(self, done: int) -> None:
        """``done`` steps are over; the time from here to the end of the call is not ours."""
        block, rest = divmod(done, self._steps)
        if rest or block > WARM_UP + self._repeats:
            return
        cpu, wall = time.process_time() - self._cpu, time.monotonic() - self._began
        taken = {OURS: Block(wall / self._steps, cpu / self._steps)}
        names = list(self._others)
        for name in names[block % len(names) :] + names[: block % len(names)]:
            settle()
            taken[name] = self._others[name](self._steps)
        if block > WARM_UP:
            for name, times in taken.items():
                self.blocks[name].append(times)
            print(f"round {block - WARM_UP} of {self._repeats} done", file=sys.stderr)
        settle()
        self._began, self._cpu = time.monotonic(), time.process_time()


class BareLoop:
    """The least that trains the same model: its tensors lie ready, and every sample weighs the same."""

    def __init__(self, model: PortraitModel, inputs: Sequence[Inputs], config: TrainConfig) -> None:
        self._model = model.train()
        self._inputs = itertools.cycle(inputs)
        self._clip = config.optimizer.clip_grad_norm
        self._optimizer = torch.optim.AdamW(
            model.parameters(),
            lr=config.stages[0].lr,
            betas=config.optimizer.betas,
            weight_decay=config.optimizer.weight_decay,
            foreach=True,
        )

    def take(self, steps: int) -> Block:
        """Forward, mean square error, backward, clip, step."""
        began, cpu = time.monotonic(), time.process_time()
        for _ in range(steps):
            arguments, target, _ = next(self._inputs)
            loss = torch.nn.functional.mse_loss(self._model(**arguments), target)
            torch.autograd.backward(loss)
            torch.nn.utils.clip_grad_norm_(self._model.parameters(), self._clip)
            self._optimizer.step()
            self._optimizer.zero_grad()
        return Block((time.monotonic() - began) / steps, (time.process_time() - cpu) / steps)


class ScriptLoop:
    """``scaling/peers/with_diffusers.py`` in its environment; ``given`` is its file, ``folder`` for what it writes."""

    def __init__(self, peers: Path, given: Path, folder: Path) -> None:
        script = str(SCRIPTS / f"{PEER.script}.py")
        command = [PEER.python(peers), script, "--given", str(given), "--batch", str(MICRO), "--out", str(folder)]
        folder.mkdir()
        self._errors = (folder / "stderr").open("w+")
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors, text=True
        )
        self.first_loss: float = self._answer()
        """Of the batch ``check``."""

    def take(self, steps: int) -> Block:
        """Let it take steps; measured on its side of the pipe."""
        assert self._process.stdin is not None
        self._process.stdin.write(f"{steps}\n")
        self._process.stdin.flush()
        wall_s, cpu_s = self._answer()
        return Block(wall_s / steps, cpu_s / steps)

    def close(self) -> None:
        """End the process."""
        assert self._process.stdin is not None
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.close()
        self._process.wait(timeout=60)
        self._errors.close()

    def _answer(self) -> Any:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            self._errors.seek(0)
            raise SystemExit(f"{SCRIPT} failed\n{self._errors.read()[-4000:]}")
        return json.loads(line)


def main() -> None:
    """Write the samples, take the rounds, print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--steps", type=int, default=2, help="in a block (default: %(default)s)")
    parser.add_argument("--repeats", type=int, default=40, help="blocks of each loop (default: %(default)s)")
    parser.add_argument("--peers", type=Path, help="folder with the peers' virtual environments")
    args = parser.parse_args()
    if args.steps < 1 or args.repeats < 1:
        parser.error("--steps and --repeats must be at least 1")
    peers = args.peers and args.peers.absolute()
    if peers:
        require_version(PEER, peers)
    with contextlib.ExitStack() as cleanup:
        root = Path(tempfile.mkdtemp(prefix="faceloom-train-", dir=MEMORY))
        cleanup.callback(shutil.rmtree, root)
        data = write_dataset(root / "data")
        config = configuration(args.steps, args.repeats)
        batches = held_batches(data, config)
        inputs = [of_batch(batch, config) for batch in batches]
        model = build_model(config.model, config.codec, config.data.grid, guider=False)
        parameters = sum(parameter.numel() for parameter in model.parameters())
        others: dict[str, TakeSteps] = {}
        if peers:
            write_given(root / "given.pt", model, batches, inputs[0], config)
            script = ScriptLoop(peers, root / "given.pt", root / "script")
            cleanup.callback(script.close)
            check_loss(model, inputs[0], script.first_loss)
            others[SCRIPT] = script.take
        others = {BARE: BareLoop(model, inputs, config).take, **others}
        print_machine(parameters, config)
        rounds = Rounds(others, args.steps, args.repeats)
        train_with(rounds, Job(config, (data,), root / "run"))
        print_machine(parameters, config)
        waited = data_wait(root / "run" / "metrics.jsonl")
    print_table(rounds.blocks)
    print_goals(rounds.blocks, waited)


def train_with(rounds: Rounds, job: Job) -> None:
    """``faceloom train`` with ``rounds`` between its steps; reports leave out the time of those."""

    class HeldUp(Reporter):
        def step(self, place: Position, result: StepResult, damaged: int, stop: bool, last: bool) -> bool:
            stopping = super().step(place, result, damaged, stop, last)
            with self.paused():
                rounds.after_step(place.step)
            return stopping

    with mock.patch.object(faceloom.training.trainer, "Reporter", HeldUp), contextlib.redirect_stdout(io.StringIO()):
        complete = faceloom.training.trainer.train(job)
    if not complete:
        raise SystemExit("stopped by a signal")


def settle() -> None:
    """Wait until this process has nothing left to do: samples prepared ahead of our next block are no part of another's."""
    for _ in range(100):
        before = time.process_time()
        time.sleep(0.02)
        if time.process_time() - before < 0.001:
            return


def configuration(block: int, repeats: int) -> TrainConfig:
    """Defaults, but for a model and a batch that two cores can step through in less than a second; a report a block."""
    steps = (WARM_UP + repeats + STEADY) * block
    return TrainConfig.model_validate(
        {
            "dtype": "fp32",
            "model": {"init": "scratch"},
            "codec": {"codec": "pixels"},
            "data": {"shrink": 5, "face_tokens": "patches"},
            "stages": [{"name": "bench", "steps": steps, "lr": 1e-4, "trainable": ["transformer", "face"]}],
            "batch": {"size": MICRO, "micro": MICRO},
            "parallel": {"activation_checkpointing": False},
            "checkpoint": {"every": steps},
            "metrics": {"every": block},
        }
    )


def held_batches(data: Path, config: TrainConfig) -> list[PreparedBatch]:
    """All samples once, as our loop prepares them, but nothing dropped."""
    recipe = Recipe(config.data, config.codec, ReferenceConfig(dropout=0.0), config.weight)
    with TrainingData((data,), recipe).batches(MICRO, rank=0, world=1, consumed=0) as batches:
        return list(itertools.islice(batches, SAMPLES // MICRO))


def of_batch(batch: PreparedBatch, config: TrainConfig) -> Inputs:
    """What the model takes."""
    return model_inputs(batch, NoiseSchedule(load_schedule_config(config.model)), None, torch.float32)


def write_given(
    path: Path, model: PortraitModel, batches: Sequence[PreparedBatch], first: Inputs, config: TrainConfig
) -> None:
    """The file that ``scaling/peers/with_diffusers.py`` reads."""
    samples = []
    for batch in batches:
        assert batch.reference is not None
        assert batch.landmarks is not None
        latents = {"video": batch.video, "landmarks": batch.landmarks, "reference": batch.reference}
        parts = latents | {"tokens": batch.face_tokens}
        samples += [{name: part[row : row + 1] for name, part in parts.items()} for row in range(MICRO)]
    arguments, draws = first.arguments, batches[0].draws
    clean = batches[0].scale * batches[0].video.float().transpose(1, 2)
    check = (
        clean,
        arguments["landmarks"],
        arguments["reference"],
        arguments["face_tokens"],
        draws.noise,
        draws.timestep,
    )
    given = {
        "config": {name: value for name, value in model.transformer.config.items() if not name.startswith("_")},
        "scheduler": load_schedule_config(config.model),
        "transformer": model.transformer.state_dict(),
        "face": model.face.state_dict(),
        "samples": samples,
        "scale": batches[0].scale,
        "check": check,
    }
    torch.save(given, path)


def check_loss(model: PortraitModel, inputs: Inputs, theirs: float) -> None:
    """Both have the same model and mean the same by a loss, or the bench ends."""
    with torch.no_grad():
        ours = velocity_loss(model(**inputs.arguments), inputs.target, torch.ones_like(inputs.weight)).mean().item()
    if abs(ours - theirs) > 1e-3 * ours:
        raise SystemExit(f"{SCRIPT} has a loss of {theirs} where ours is {ours}: they do not compute the same")


def write_dataset(root: Path) -> Path:
    """A finished dataset of noise with a layer of latents of the codec ``pixels``; returns ``root``."""
    random = np.random.default_rng(0)
    keys = [hashlib.sha256(str(number).encode()).hexdigest()[:16] for number in range(SAMPLES)]
    parts = [keys[part::SHARDS] for part in range(SHARDS)]
    root.mkdir()

    def base(key: str) -> dict[str, bytes]:
        fields = layer_fields(BASE_LAYER, ("face_tokens.npy",))
        values: dict[str, Any] = {field.name: np.zeros(field.shape, field.dtype) for field in fields if field.dtype}
        values["face_tokens.npy"] += random.standard_normal((FACE_TOKENS, FACE_DIM)).astype(np.float16)
        values["flow.npy"] += random.uniform(0, 1.2 * FLOW_P995, LATENT).astype(np.float16)
        values["video.mp4"] = b"\0\0\0\x18ftypisom"
        values["face.jpg"] = values["reference.jpg"] = b"\xff\xd8\xff"
        about = {"clip_id": key, "n_valid": FRAMES, "face_encoder": "patches", "flow": {"p995": FLOW_P995}}
        values["meta.json"] = dict.fromkeys(META_KEYS) | about
        return {name: encode_field(name, value) for name, value in values.items()}

    def latents() -> dict[str, bytes]:
        shapes = {"video_moments": LATENT, "landmark_latents": LATENT, "reference_moments": (1, *LATENT[1:])}
        values = {name: random.uniform(-1, 1, (CHANNELS, *shape)).astype(np.float32) for name, shape in shapes.items()}
        names = {f"{name}.safetensors": bfloat16_bits(value) for name, value in values.items()}
        return {name: encode_field(name, bits) for name, bits in names.items()}

    shards = [write_layer(root, n, BASE_LAYER, [(key, base(key)) for key in part]) for n, part in enumerate(parts)]
    record = DatasetRecord(
        complete=True,
        config={"landmarks": {"backend": "mediapipe"}, "face": {"encoder": "patches"}},
        config_fingerprint="0" * 64,
        fingerprints={},
        licences=(),
        manifest=ManifestSummary(sha256="0" * 64, clips=SAMPLES, blocks=SHARDS, block_clips=SAMPLES // SHARDS),
        shards=tuple(shards),
    )
    record.save(root)
    shards = [write_layer(root, n, LATENTS_LAYER, [(key, latents()) for key in part]) for n, part in enumerate(parts)]
    encode = EncodeConfig()
    LayerRecord(
        layer=LATENTS_LAYER,
        complete=True,
        config=encode.deciding | {"codec_fingerprint": load_codec(encode.codec).fingerprint},
        fingerprint="0" * 64,
        base=record.checksum,
        shards=tuple(shards),
    ).save(root)
    return root


def data_wait(metrics: Path) -> float:
    """Share of the time that our loop waited for batches while nothing held it up, and what lay ready was used up."""
    reports = [json.loads(line) for line in metrics.read_text().splitlines()]
    shares: list[float] = [report["speed/data_wait"] for report in reports[USING_UP - STEADY :]]
    return statistics.mean(shares)


def print_machine(parameters: int, config: TrainConfig) -> None:
    """What the figures depend on."""
    h, w = config.data.grid
    model = f"{parameters / 1e6:.1f} M parameters, latents of {h}×{w} cells, {MICRO} samples a step, fp32"
    console.print(f"{machine()}; torch with {torch.get_num_threads()} threads; {model}")


def print_table(blocks: dict[str, list[Block]]) -> None:
    """Time and CPU time of a step."""
    table = Table(title=f"A step, medians \\[range] of {len(blocks[OURS])} blocks")
    table.add_column("loop")
    for column in ("ms", "CPU ms", "ours ÷ it", "CPU ours ÷ it"):
        table.add_column(column, justify="right")
    for name in blocks:
        wall, cpu = figures(blocks, name)
        row = [Figure(tuple(1e3 * value for value in figure.values)).text() for figure in (wall, cpu)]
        if name != OURS:
            row += [ours.per(its).text(3) for ours, its in zip(figures(blocks, OURS), (wall, cpu), strict=True)]
        table.add_row(name, *row)
    console.print(table)


def print_goals(blocks: dict[str, list[Block]], waited: float) -> None:
    """The goals; beside the script there is none."""
    ratio = statistics.median(figures(blocks, OURS)[1].per(figures(blocks, BARE)[1]).values)
    console.print(
        f"CPU time of a step, ours ÷ {BARE}: {ratio:.3f} (goal: at most {MOST_RATIO}, {verdict(ratio <= MOST_RATIO)})"
    )
    console.print(
        f"waited for data: {waited:.2%} of the time (goal: at most {MOST_WAIT:.0%}, {verdict(waited <= MOST_WAIT)})"
    )


def figures(blocks: dict[str, list[Block]], name: str) -> tuple[Figure, Figure]:
    """Seconds a step of one loop, block by block: of the clock, of the CPU."""
    return Figure(tuple(b.wall_s for b in blocks[name])), Figure(tuple(b.cpu_s for b in blocks[name]))


def verdict(reached: bool) -> str:
    """In words."""
    return "reached" if reached else "not reached"


if __name__ == "__main__":
    main()
