"""Measures how many people the preview needs before ``uses_lips`` can tell good landmarks from bad ones.

The model is trained on more and more people, once with the dataset's landmarks and once with the same landmarks two frames
late. Each model is then validated on the same held-out people, whose landmarks are equally late, as they would be in a
faulty dataset.
"""

import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, redirect_stdout
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import torch

from faceloom.errors import UserError
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.stored import record_of
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.reading.skipped import SkippedSamples
from faceloom.splits.in_place import _build_skip_list
from faceloom.splits.sample_set import SampleSet
from faceloom.splits.split import _find_groups
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.batches.prepared import Recipe
from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.config import TrainConfig
from faceloom.training.diffusion.conditioning import model_inputs
from faceloom.training.diffusion.objective import velocity_loss
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.encoding import drawings
from faceloom.training.export import trained_weights
from faceloom.training.job import Job
from faceloom.training.left_out import LeftOutSamples
from faceloom.training.networks.model import build_model, load_schedule_config
from faceloom.training.run_folder import CHECKPOINTS
from faceloom.training.trainer import train
from faceloom.training.validation.altered_landmarks import LandmarkRedrawer, mask_face_and_mouth
from faceloom.training.validation.uses import describe_unused_inputs, is_use_certain, summarise_ratios

LATE_FRAMES = 2
_HELD_OUT_SIZES = (3, 6, 12, 24)
_NUM_DRAWS = 200


class People:
    """The people of a dataset, divided at random into ``num_held_out`` for validation and the rest for training."""

    def __init__(self, root: Path, num_held_out: int) -> None:
        self.root = find_dataset(root)
        samples = SampleSet.from_dataset(self.root)
        self._table = samples.table
        self._rows = samples.rows
        self._person = _find_groups(self.root, self._table.record, self._rows).group
        people = np.random.default_rng(0).permutation(np.unique(self._person))
        self._held_out = people[:num_held_out]
        self._training = people[num_held_out:]

    def select_training(self, num_people: int, seed: int) -> tuple[SkippedSamples, int]:
        """Return the skip list that leaves all samples of ``num_people`` random people, and the number of these samples."""
        if num_people > len(self._training):
            raise UserError(f"{self.root} has only {len(self._training)} people besides the held-out ones")
        is_kept = np.isin(self._person, np.random.default_rng(seed).permutation(self._training)[:num_people])
        return _build_skip_list(self._table, self._rows.filter(~is_kept)), int(is_kept.sum())

    def select_held_out(self) -> SkippedSamples:
        """Return the skip list that leaves one sample of each held-out person."""
        kept_ids = self._rows["clip_id"].take(pa.array([np.argmax(self._person == one) for one in self._held_out]))
        return _build_skip_list(self._table, self._rows.filter(pc.invert(pc.is_in(self._rows["clip_id"], kept_ids))))


def measure_run(people: People, config: TrainConfig, num_people: int, delay: int, out: Path) -> dict[str, Any]:
    """Train on ``num_people`` with landmarks that are ``delay`` frames late, and measure each held-out person's ratio.

    The result is saved in ``out``, and a later call reads it from there.
    """
    result_path = out / "result.json"
    if not result_path.exists():
        skipped, num_samples = people.select_training(num_people, config.seed)
        with _delay_landmarks(delay):
            with (
                mock.patch.object(LeftOutSamples, "from_job", return_value=LeftOutSamples(skipped, {})),
                redirect_stdout(sys.stderr),
            ):
                if not train(Job(config, [people.root], out, resume=True)):
                    sys.exit("stopped by a signal")
            ratios = [*_measure_lip_ratios(people, config, out)]
        result_path.write_text(json.dumps({"samples": num_samples, "ratios": ratios}))
    return dict(json.loads(result_path.read_text()))


def count_verdicts(runs: Sequence[Sequence[float]], num_held_out: int) -> tuple[float, float]:
    """Return how often training would say that the dataset teaches lip motion, and how often it would warn that it does not.

    Args:
        runs: The ratios of all held-out people, for each trained model.
        num_held_out: How many people each verdict rests on. They are drawn with replacement, to imitate other datasets.
    """
    random = np.random.default_rng(0)
    outcomes = []
    for ratios in runs:
        for drawn_ratios in random.choice(ratios, (_NUM_DRAWS, num_held_out)):
            values = summarise_ratios(np.repeat(drawn_ratios[:, None], 3, axis=1) * [np.nan, 1, np.nan])
            warns = any(describe_unused_inputs(values, ["lips"], ""))
            outcomes.append((not warns and is_use_certain(values, "lips"), warns))
    teaches, warns = np.mean(outcomes, axis=0).tolist()
    return teaches, warns


def describe_runs(num_people: int, delay: int, results: Sequence[Mapping[str, Any]]) -> str:
    """Return a line with the ``uses_lips`` of some results of :func:`measure_run`, and the frequency of each verdict."""
    runs = [result["ratios"] for result in results]
    samples = ", ".join(str(result["samples"]) for result in results)
    means = ", ".join(f"{np.exp(np.log(ratios).mean()):.2f}" for ratios in runs)
    verdicts = ", ".join(
        "{}: {:.0%} / {:.0%}".format(size, *count_verdicts(runs, size))
        for size in _HELD_OUT_SIZES
        if size <= len(runs[0])
    )
    return (
        f"{num_people} people ({samples} samples), {delay} frames late: uses_lips {means}; "
        f"teaches / warning, by held-out people: {verdicts}"
    )


def _delay_landmarks(delay: int) -> AbstractContextManager[object]:
    """Return a context in which all landmarks are drawn ``delay`` frames late."""

    def read_late_record(fields: Mapping[str, Any]) -> LandmarkRecord:
        record = record_of(fields)
        return record.frames((np.arange(len(record)) - delay).clip(0))

    return mock.patch.object(drawings, "record_of", read_late_record) if delay else nullcontext()


@torch.no_grad()
def _measure_lip_ratios(people: People, config: TrainConfig, run: Path) -> Iterator[float]:
    """Yield the ``uses_lips`` of each held-out person, as validation computes it, but without its other passes."""
    model = build_model(config.model, config.codec, config.data.grid, guider=True).eval()
    weights = trained_weights(latest_checkpoint(run / CHECKPOINTS), ema=config.ema.decay > 0)
    model.load_state_dict(weights, strict=False)
    recipe = Recipe(config.data, config.codec, config.reference, config.weight, "rendered", seed=config.seed)
    held_out = HeldOut(people.root, recipe, people.select_held_out())
    redrawer = LandmarkRedrawer(held_out)
    schedule = NoiseSchedule(load_schedule_config(config.model))
    for index in range(len(held_out)):
        fields = held_out.read_landmarks(index)
        inputs = model_inputs(held_out.prepared([index], 999), schedule, None, torch.float32)
        _, frozen_lips = redrawer.draw_frozen_landmarks(fields)
        mouth_mask = mask_face_and_mouth(fields, config.data.shrink)[1:]
        true_loss, frozen_loss = (
            velocity_loss(model(**inputs.arguments | {"renders": renders}), inputs.target, mouth_mask)
            for renders in (inputs.arguments["renders"], frozen_lips)
        )
        yield float(frozen_loss / true_loss)
