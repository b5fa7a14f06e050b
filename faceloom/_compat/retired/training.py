"""Released functions of ``faceloom.training`` that Faceloom no longer calls.

An earlier ``demo --long`` used them to split its dataset, and to check that the training had worked.
"""

from collections.abc import Collection
from typing import Any

from faceloom.managing.repack import repack
from faceloom.storage.location import AnyPath, location
from faceloom.training._validating.uses import describe_unused_inputs
from faceloom.training.demo import _read_metrics

LEAST_USE = 1.05
"""The model counts as using its landmarks if those of another clip raise the held-out loss by at least this factor."""

_TOLERATED_LOSS_FACTORS = {"identity": 1.01}
"""By training stage, the factor by which it may raise the held-out loss. The demo shows only one man, so his face adds
no information.
"""

_SAMPLES_PER_SHARD = 4


def split(dataset: AnyPath, training: AnyPath, held_out: AnyPath, held_out_keys: Collection[str]) -> None:
    """Copy the clips whose ``source_key`` is in ``held_out_keys`` to the dataset ``held_out``, and the others to
    ``training``.

    An existing folder is left as it is. A :class:`UserError` from :func:`faceloom.managing.repack.repack` propagates.
    """
    dataset = location(dataset)
    training = location(training)
    held_out = location(held_out)
    keys = ", ".join(f"'{key}'" for key in sorted(held_out_keys))
    for out, condition in ((training, f"source_key NOT IN ({keys})"), (held_out, f"source_key IN ({keys})")):
        if not out.exists():
            repack(dataset, out, _SAMPLES_PER_SHARD, where=condition)


def unlearned(run: AnyPath) -> list[str]:
    """Return a message for each thing that the training run in the folder ``run`` should have learned, but did not.

    Each stage should lower the held-out loss, and the final model should respond to its landmarks.
    """
    lines = _read_metrics(location(run))
    validations: list[dict[str, Any]] = [line for line in lines if "held_out" in line]
    last_validation = validations[-1]
    loss_before = validations[0]["held_out"]
    messages = []

    # Compare the last validation of each stage with that of the stage before, or with the run's first validation.
    for stage, loss_after in {line["stage"]: line["held_out"] for line in validations[1:]}.items():
        if loss_after >= loss_before * _TOLERATED_LOSS_FACTORS.get(stage, 1.0):
            messages.append(
                f"stage {stage}: the held-out loss did not fall; it went from {loss_before:.5f} to {loss_after:.5f}"
            )
        loss_before = loss_after
    if last_validation["held_out_other_landmarks"] < LEAST_USE * last_validation["held_out"]:
        messages.append(
            f"the model hardly uses its landmarks: the held-out loss is {last_validation['held_out']:.4f}, and only "
            f"{last_validation['held_out_other_landmarks']:.4f} with the landmarks of another clip"
        )
    return [*messages, *describe_unused_inputs(last_validation, ["head", "lips"], "in the validation videos")]
