"""Validate a model while it trains: choose the held-out samples, measure the model on them, and report the results."""

from collections.abc import Iterator, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.host.messages.commands import format_command
from faceloom.splits.sample_people import find_first_samples
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.batches.held_out_order import ShuffledHeldOut
from faceloom.training.batches.prepared import Recipe
from faceloom.training.distributed.collective_errors import run_on_rank_zero
from faceloom.training.distributed.heartbeat import Heartbeat
from faceloom.training.estimates.activations import release_memory
from faceloom.training.position import Position
from faceloom.training.reports.metrics import Metrics
from faceloom.training.run_setup import RunSetup
from faceloom.training.stage import Stage
from faceloom.training.validation.cadence import count_verdict_samples, find_first_verdict_step
from faceloom.training.validation.guard import ValidationGuard
from faceloom.training.validation.headcount import Headcount
from faceloom.training.validation.strangers import pair_with_other_people
from faceloom.training.validation.uses import conclude_preview, describe_unused_inputs, list_trained_inputs
from faceloom.training.validation.validator import Validation

_VALIDATION_TIMEOUT_S = 7200.0
"""Seconds that a rank may spend on a validation before the run is ended."""


@dataclass(frozen=True)
class _HeldOutSamples:
    """The held-out samples of a run, once they have been opened.

    Attributes:
        indices: The samples on which the ``uses_*`` ratios are measured.
        other_people: Maps each of these to a sample of another person, if it has one.
    """

    validation: Validation
    indices: list[int]
    other_people: dict[int, int]


class StageValidator:
    """Validates the model of one stage, and logs the results.

    If the run has enough people, it also prints its verdict on the model's use of the inputs.

    Args:
        recipe: How the stage prepares its samples.
    """

    def __init__(
        self,
        setup: RunSetup,
        stage: Stage,
        recipe: Recipe,
        schedule_config: Mapping[str, Any],
        metrics: Metrics,
        heartbeat: Heartbeat,
    ) -> None:
        self._setup = setup
        self._stage = stage
        self._recipe = recipe
        self._schedule_config = schedule_config
        self._metrics = metrics
        self._heartbeat = heartbeat
        self._guard = ValidationGuard(setup.world, strict=setup.job.rehearsal)
        self._trained_inputs = list_trained_inputs(stage.config, stage.trained)
        self._has_verdict = setup.headcount is not None and setup.headcount.is_enough and not setup.job.rehearsal
        self._samples: _HeldOutSamples | None = None

    def validate(self, position: Position) -> None:
        """Validate the model, with its averaged weights if it has any. Do nothing if the run has no held-out samples.

        The samples are opened on first use. If that fails, this validation is skipped with a warning, and the next one
        tries again. A rehearsal raises the error instead. This is a collective call.
        """
        root = self._setup.job.held_out
        if root is None:
            return
        self._heartbeat.beat(position.step, "validating", _VALIDATION_TIMEOUT_S)
        if self._samples is None:
            self._samples = self._guard.attempt(
                f"the validation of step {position.step}", partial(self._open_samples, root)
            )
        if (samples := self._samples) is None:
            return

        stage = self._stage
        averaged_weights = nullcontext() if stage.ema is None else stage.ema.swapped(stage.model)
        release_memory(self._setup.world.device)
        with averaged_weights:
            values = samples.validation.measure_all(stage.model, position.step, samples.indices, samples.other_people)
        release_memory(self._setup.world.device)
        self._metrics.log_validation(position.step, values)

        # For a verdict, `samples.indices` has one sample per person. Check their number again, because the run may read
        # fewer people than the datasets' tables list: it skips damaged shards, and footage that was added after it
        # began.
        has_people = self._has_verdict and Headcount(None, len(samples.indices)).is_enough

        # Judge the use of the inputs only once the stage has had enough steps to teach it.
        if has_people and position.stage_step >= find_first_verdict_step(stage.config):
            for line in self._iter_verdict_lines(values, position, len(samples.indices)):
                self._metrics.print_line(line)

    def _open_samples(self, root: Path) -> _HeldOutSamples:
        """Open the held-out samples of the dataset ``root``, and let rank 0 choose among them. A collective call."""
        setup = self._setup
        # Shuffle a split, because validation takes the first samples, which would all come from one video.
        held_out = (ShuffledHeldOut if setup.split else HeldOut)(root, self._recipe, setup.left_out.held_out)
        local_choice = self._choose_samples(root, held_out) if setup.world.is_rank_zero else ([], {})

        # All ranks give up here if one has failed, instead of waiting for it in the collective call that follows.
        self._guard.sync_failures()
        indices, other_people = run_on_rank_zero(setup.world, lambda: local_choice)
        if "face" in self._trained_inputs and not other_people:
            self._metrics.print_line(
                "note: the held-out data seems to show one person, so uses_face cannot be measured"
            )
        validation = Validation(
            setup.config.validation,
            held_out,
            self._schedule_config,
            setup.world,
            self._stage.dtype,
            setup.job.out,
            self._guard,
        )
        return _HeldOutSamples(validation, indices, other_people)

    def _choose_samples(self, root: Path, held_out: HeldOut) -> tuple[list[int], dict[int, int]]:
        """Choose the samples for the ``uses_*`` ratios: one per person if the run gives a verdict, else the first ones.

        Return their indices, and a map from each index to that of a sample of another person, if there is one.
        """
        config = self._setup.config.validation
        indices = [*range(min(config.samples, len(held_out)))]
        if self._has_verdict:
            sample_ids = map(held_out.read_id, range(len(held_out)))
            indices = [*find_first_samples(root, sample_ids, count_verdict_samples(config)).values()]
        return indices, pair_with_other_people(root, held_out, indices)

    def _iter_verdict_lines(self, values: Mapping[str, float], position: Position, num_people: int) -> Iterator[str]:
        """Yield a warning for each trained input that the model ignores, or else the preview's conclusion."""
        stage_config = self._stage.config
        trained_inputs = self._trained_inputs
        is_final = position.stage_step == stage_config.steps
        is_preview = self._setup.config.model.scratch.preview
        if is_preview:  # Its head moves by a 2D warp, which is not learned.
            trained_inputs = [name for name in trained_inputs if name == "lips"]
        where = (
            "in the validation videos"
            if self._setup.config.validation.videos
            else f"in the landmark overlay of: {format_command('review', self._setup.job.data[0])}"
        )
        progress_phrase = f"after {position.stage_step} of {stage_config.steps} steps of stage {stage_config.name}"
        warnings = [*describe_unused_inputs(values, trained_inputs, where, is_final)]
        for sentence in warnings:
            yield f"warning: {progress_phrase}, {sentence}"
        if is_preview and is_final and trained_inputs and not warnings and "uses_lips/low" in values:
            yield f"conclusion: {conclude_preview(values, num_people)}"
