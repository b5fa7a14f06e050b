"""Retired functions of ``faceloom.training``, which an earlier ``demo --long`` called."""

from collections.abc import Collection
from typing import Any

from faceloom.managing.repack import repack
from faceloom.storage.location import AnyPath, location
from faceloom.training._validating.uses import describe_unused_inputs
from faceloom.training.demo import _read_metrics

LEAST_USE = 1.05
"""The model is said to use its landmarks if those of another clip make the held-out loss at least this many times as high."""

_NOTHING_TO_LEARN = {"identity": 1.01}
"""Factor by which a stage may raise the held-out loss. The demo shows only one man, so his face adds no information."""

_SAMPLES_PER_SHARD = 4


def split(dataset: AnyPath, training: AnyPath, held_out: AnyPath, held_out_keys: Collection[str]) -> None:
    """Copy the clips whose ``source_key`` is in ``held_out_keys`` to ``held_out`` and the others to ``training``.

    An existing folder is left as it is. Raises :class:`UserError` as :func:`faceloom.managing.repack.repack` does.
    """
    dataset = location(dataset)
    training = location(training)
    held_out = location(held_out)
    keys = ", ".join(f"'{key}'" for key in sorted(held_out_keys))
    for out, condition in ((training, f"source_key NOT IN ({keys})"), (held_out, f"source_key IN ({keys})")):
        if not out.exists():
            repack(dataset, out, _SAMPLES_PER_SHARD, where=condition)


def unlearned(run: AnyPath) -> list[str]:
    """One sentence for each thing that the run in ``run`` should have learned but did not."""
    lines = _read_metrics(location(run))
    measured: list[dict[str, Any]] = [line for line in lines if "held_out" in line]
    last = measured[-1]
    before = measured[0]["held_out"]
    surprises = []
    for stage, after in {line["stage"]: line["held_out"] for line in measured[1:]}.items():
        if after >= before * _NOTHING_TO_LEARN.get(stage, 1.0):
            surprises.append(f"stage {stage}: the held-out loss did not fall; it went from {before:.5f} to {after:.5f}")
        before = after
    if last["held_out_other_landmarks"] < LEAST_USE * last["held_out"]:
        surprises.append(
            f"the model hardly uses its landmarks: the held-out loss is {last['held_out']:.4f}, and only "
            f"{last['held_out_other_landmarks']:.4f} with the landmarks of another clip"
        )
    return [*surprises, *describe_unused_inputs(last, ["head", "lips"])]
