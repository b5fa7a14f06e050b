r"""Trains a small model, by default ``stand_in``, on drawn puppets, and animates other puppets with other motions.

The base sees no landmarks. The paper's three stages follow. After each stage, it prints:

- lips: the correlation of the generated mouth's opening with the true opening;
- lips_delayed: the same if the landmarks come a second late, which should be near 0;
- amplitude: how far the generated mouth opens, as a share of the true clip's opening after the codec;
- ceiling: what the true clips score as lips after the codec;
- face_share: the share of the frames that could be measured;
- feature_error: how far mouth and eyes are from the true clip after the codec, in levels of 255;
- uses_head, uses_lips, uses_face: the ratios of validation.

A puppet's mouth is measured by its darkness. With ``--data``, it trains on real people, and animates the first sample of each
video of ``--held-out``. The tracker of ``faceloom evaluate`` measures the results, and the true clips in place of the
landmarks. There is no ceiling, and amplitude is a share of the true opening. It also prints:

- eyes: as lips, for the gap between the lids;
- lips_other: as lips, if the next person drives the portrait;
- own_portrait: the share of these results in which dlib sees the own portrait's person rather than any other;
- flicker_excess: as in ``faceloom evaluate``;
- a first row for untrained weights, which shows what is not learnt.

    faceloom build FOOTAGE --out talks --config preview
    faceloom encode talks --config preview
    faceloom shards repack talks --out training --shuffle 0 --hold-out-people 0.25
    python -m bench.learning --config preview --data training --held-out training-held-out --seeds 0 1 2 --out runs

With ``--people``, it measures how many people the verdict of ``faceloom train`` needs. It holds 24 people out of ``--data``,
and trains on random sets of the others, once for each seed with on-time landmarks and once with late ones. It prints
``uses_lips``, and how often each verdict would be given on 3, 6, 12 and 24 held-out people. Rerun it with the same ``--out``
to resume:

    python -m bench.learning --config preview --data talks --people 2 4 8 16 32 --seeds 0 1 2 --out runs

For close-ups, build with ``--set crop.mode=portrait --set crop.portrait_min_share=0.55 --set crop.max_upscale=4``.

With ``--base-reads-tokens``, the base learns with face tokens, and its projector is then discarded.

To compare loss weights, run this with ``norm`` and with ``face``. A seed takes 2 CPU minutes, and gives both the same start,
samples and noise:

    python -m bench.learning --hand --puppets 24 --seeds 0 1 2 --set weight.variant=face --set data.reorder=true \
        --set validation.samples=2 --set 'stages=[{name: joint, steps: 500, lr: 0.008, warmup_steps: 30,
        decay_share: 0.5, trainable: [guider, transformer], landmarks: rendered}]'
"""

import argparse
import itertools
import json
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, redirect_stdout
from functools import partial
from pathlib import Path

import numpy as np
import torch
from safetensors.torch import save_file

from bench.training.learning.people import LATE_FRAMES, People, describe_runs, measure_run
from bench.training.learning.puppets import write_puppets
from bench.training.learning.scoring import measure_darkness, score_lips
from bench.training.learning.strangers import Strangers
from faceloom.config import load
from faceloom.errors import UserError
from faceloom.training.checkpoint_files import Checkpoint, latest_checkpoint
from faceloom.training.config import TrainConfig
from faceloom.training.export import export
from faceloom.training.job import Job
from faceloom.training.networks.model import build_model
from faceloom.training.networks.pretrained import WEIGHTS
from faceloom.training.run_folder import CHECKPOINTS, METRICS
from faceloom.training.trainer import train

Score = Callable[[TrainConfig, Checkpoint], dict[str, float]]

_UNSEEN = range(1000, 1012)
_NUM_HELD_OUT_PEOPLE = 24


def run_stages(job: Job, score: Score) -> Iterator[tuple[str, dict[str, float]]]:
    """Train stage after stage, and yield the name and figures of each. CPU minutes add up, and include validation."""
    minutes = 0.0
    for count, stage in enumerate(job.config.stages, start=1):
        config, began = job.config.model_copy(update={"stages": job.config.stages[:count]}), time.process_time()
        checkpoint = _fit(Job(config, job.data, job.out, job.held_out, resume=count > 1))
        minutes += (time.process_time() - began) / 60
        validated = json.loads((job.out / METRICS).read_text().splitlines()[-1])
        ratios = {name: validated[name] for name in validated if name.startswith("uses_") and "/" not in name}
        yield stage.name, score(config, checkpoint) | ratios | {"cpu_minutes": minutes}


def pretrain_with_tokens(job: Job) -> Job:
    """Train a base that reads tokens, as CogVideoX reads text, and discard its projector. Returns the job that remains."""
    config, (base, *others) = job.config, job.config.stages
    base = base.model_copy(update={"face_dropout": 0.1, "trainable": (*base.trainable, r"face\.2\.")})
    checkpoint = _fit(
        Job(config.model_copy(update={"stages": (base,)}), job.data, job.out / "pretraining", job.held_out)
    )
    folder = export(checkpoint.path, "diffusers", job.out / "base").path
    unrelated = config.model.model_copy(update={"seed": config.model.seed + 1})
    projector = build_model(unrelated, config.codec, config.data.grid, guider=False).face
    save_file(projector.state_dict(), folder / "face_projector" / WEIGHTS)
    changes = {"stages": tuple(others), "model": config.model.model_copy(update={"init": str(folder)})}
    return Job(config.model_copy(update=changes), job.data, job.out / "run", job.held_out)


def _fit(job: Job) -> Checkpoint:
    with redirect_stdout(sys.stderr):
        if not train(job):
            sys.exit("stopped by a signal")
    return latest_checkpoint(job.out / CHECKPOINTS)


def _score_strangers(strangers: Strangers, config: TrainConfig, checkpoint: Checkpoint) -> dict[str, float]:
    out = checkpoint.path.parent.parent / f"after-{checkpoint.step}"
    model = export(checkpoint.path, "diffusers", out / "model", ema=config.ema.decay > 0).path
    return strangers.score(model, config.validation, out)


def _measure(args: argparse.Namespace, stack: ExitStack) -> dict[str, float]:
    out = args.out or Path(stack.enter_context(tempfile.TemporaryDirectory()))
    if args.data:
        data, held_out = args.data, args.held_out
        score = partial(_score_strangers, stack.enter_context(closing(Strangers(held_out))))
        config = load(TrainConfig, args.config, args.overrides)
        idle = config.stages[-1].model_copy(update={"steps": 1, "lr": 1e-30})
        config = config.model_copy(update={"stages": (idle,)})
        _print("untrained", score(config, _fit(Job(config, [data], out / "untrained"))))
    else:
        data = write_puppets(out / "puppets", range(args.puppets), hand=args.hand)
        held_out = write_puppets(out / "unseen", _UNSEEN, hand=args.hand)
        score = partial(score_lips, root=held_out, gauge=measure_darkness)
    last = {}
    for seed in args.seeds:
        settings = [f"seed={seed}", f"model.seed={seed}", "validation.videos=0", *args.overrides]
        job = Job(load(TrainConfig, args.config, settings), [data], out / f"seed-{seed}", held_out)
        for stage, last[seed] in run_stages(pretrain_with_tokens(job) if args.base_reads_tokens else job, score):
            _print(f"seed {seed}, {stage}", last[seed])
    return {name: float(np.mean([each[name] for each in last.values()])) for name in last[args.seeds[0]]}


def _measure_people(args: argparse.Namespace, stack: ExitStack) -> None:
    """Print one line for each number of training people, with on-time landmarks and with late ones."""
    out = args.out or Path(stack.enter_context(tempfile.TemporaryDirectory()))
    people = People(args.data, _NUM_HELD_OUT_PEOPLE)
    for num_people, delay in itertools.product(args.people, (0, LATE_FRAMES)):
        results = []
        for seed in args.seeds:
            config = load(TrainConfig, args.config, [f"seed={seed}", f"model.seed={seed}", *args.overrides])
            run = out / f"people-{num_people}-seed-{seed}-delay-{delay}"
            results.append(measure_run(people, config, num_people, delay, run))
        print(describe_runs(num_people, delay, results), flush=True)


def _print(title: str, figures: dict[str, float]) -> None:
    print(f"{title}: {', '.join(f'{name} {value:.2f}' for name, value in figures.items())}", flush=True)


def _main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--config", default="stand_in", help="the configuration of faceloom train")
    parser.add_argument("--data", type=Path, help="a real dataset in place of the puppets")
    parser.add_argument("--held-out", type=Path, help="with --data: a dataset of other people")
    parser.add_argument("--people", type=int, nargs="+", help="with --data: train on each of these numbers of people")
    parser.add_argument("--seeds", type=int, nargs="+", default=[0], help="train once with each of these seeds")
    parser.add_argument("--puppets", type=int, default=48, help="train on so many puppets")
    parser.add_argument("--hand", action="store_true", help="a hand waves beside each puppet, and there is flow")
    parser.add_argument("--base-reads-tokens", action="store_true", help="as a real base reads text")
    parser.add_argument("--out", type=Path, help="keep puppets, runs and videos in this folder")
    parser.add_argument("--json", type=Path, help="write the last stage's figures, as means over the seeds")
    parser.add_argument("--set", action="append", default=[], dest="overrides", help="a setting of faceloom train")
    args = parser.parse_args()
    if args.people and (not args.data or args.held_out or args.json):
        parser.error("--people needs --data, and works without --held-out and --json")
    if not args.people and bool(args.data) != bool(args.held_out):
        parser.error("--data and --held-out need each other")
    torch.set_num_threads(1)
    try:
        with ExitStack() as stack:
            if args.people:
                _measure_people(args, stack)
                return
            figures = _measure(args, stack)
    except UserError as error:
        parser.error(str(error))
    _print("mean", figures)
    if args.json:
        args.json.write_text(json.dumps(figures, indent=2) + "\n")


if __name__ == "__main__":
    _main()
