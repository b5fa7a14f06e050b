"""Measure whether the model uses each of its inputs, by the factor by which the loss rises without that input.

A model that ignores an input has a ratio of 1. The inputs are the head motion and the lip motion in the landmarks, and
the face tokens.
"""

import math
from collections.abc import Iterable, Iterator, Mapping

import numpy as np
import torch
from torch import Tensor, nn

from faceloom.training.config import StageConfig
from faceloom.training.diffusion.conditioning import Inputs
from faceloom.training.diffusion.objective import velocity_loss

INPUTS = {"head": "the motion of the head", "lips": "the drawn lips", "face": "the face tokens"}
"""The inputs that are tested, each with the phrase that messages use for it."""
_MIN_LOSS_RATIO = 1.02
"""The smallest loss ratio that counts as an effect."""
_NUM_BOOTSTRAP_RESAMPLES = 2000
_REMEDIES = {
    "head": "check that the landmarks follow the head {where}",
    "lips": "check that the people speak, and that the drawn lips move with the real ones {where}",
    "face": "check that the data shows many people, and that reference.dropout is above 0",
}


def compute_ablation_losses(
    model: nn.Module, inputs: Inputs, frozen: tuple[Tensor, Tensor] | None, stranger: Tensor | None, masks: Tensor
) -> Tensor:
    """Compute the loss of one sample with each of :data:`INPUTS`, and with that input replaced.

    This always calls the model five times, because FSDP needs the same calls on all ranks.

    Args:
        frozen: The sample's landmarks with a motionless head, and with motionless lips.
        stranger: The face tokens of another person.
        masks: The masks of the face and of the mouth, ``[2, F, h, w]``. The loss of the lips is measured on the mouth,
            and the others on the face.

    Returns:
        The losses ``[3, 2]``, with the true input first. The second loss is NaN if the replacement is None.
    """
    arguments = inputs.arguments
    (face_mask, mouth_mask) = masks.to(inputs.target.device)[:, None]

    # The model takes landmarks either as drawings (`renders`) or as their latents.
    landmark_key = "renders" if "renders" in arguments else "landmarks"
    # Test the face tokens without the reference. It shows the face too, so the model could otherwise do without them.
    no_reference_arguments = arguments | {"reference": torch.zeros_like(arguments["reference"])}

    def predict(base_arguments: dict[str, Tensor], name: str, replacement: Tensor | None) -> Tensor:
        velocity: Tensor = model(
            **base_arguments if replacement is None else base_arguments | {name: replacement.to(base_arguments[name])}
        )
        return velocity * math.nan if replacement is None else velocity

    true_velocity = model(**arguments)
    (frozen_head, frozen_lips) = frozen or (None, None)

    # Each row is one input: its mask, the prediction with the true input, and the prediction with the replacement.
    rows = (
        (face_mask, true_velocity, predict(arguments, landmark_key, frozen_head)),
        (mouth_mask, true_velocity, predict(arguments, landmark_key, frozen_lips)),
        (face_mask, model(**no_reference_arguments), predict(no_reference_arguments, "face_tokens", stranger)),
    )
    return torch.stack(
        [
            torch.cat([velocity_loss(velocity, inputs.target, mask) for velocity in velocities])
            for mask, *velocities in rows
        ]
    )


def summarise_ratios(ratios: np.ndarray) -> dict[str, float]:
    """Summarise the loss ratios ``[samples, 3]`` of each input as ``uses_head``, ``uses_lips`` and ``uses_face``.

    Each is a geometric mean, and the keys with ``/low`` and ``/high`` appended give its 95 % bootstrap interval. An
    input is left out if no sample has a valid ratio, and its interval is left out if only one has.
    """
    values: dict[str, float] = {}
    for name, column in zip(INPUTS, ratios.T, strict=True):
        if len(log_ratios := np.log(column[np.isfinite(column) & (column > 0)])):
            values[f"uses_{name}"] = float(np.exp(log_ratios.mean()))
        if len(log_ratios) > 1:
            means = (
                np.random.default_rng(0).choice(log_ratios, (_NUM_BOOTSTRAP_RESAMPLES, len(log_ratios))).mean(axis=1)
            )
            low, high = np.exp(np.percentile(means, [2.5, 97.5])).tolist()
            values |= {f"uses_{name}/low": low, f"uses_{name}/high": high}
    return values


def list_trained_inputs(stage: StageConfig, parameters: Iterable[str]) -> list[str]:
    """Return the keys of :data:`INPUTS` that a training stage teaches the model to use.

    Args:
        parameters: The names of the model's parameters.
    """
    # The module `face` projects the face tokens. Training any other one (the transformer or the landmark encoder)
    # teaches the landmarks. An input that is always dropped is not taught.
    trained_modules = {name.partition(".")[0] for name in parameters if stage.trains(name)}
    landmark_inputs = ["head", "lips"] if trained_modules - {"face"} and stage.landmark_dropout < 1 else []
    return landmark_inputs + (["face"] if "face" in trained_modules and stage.face_dropout < 1 else [])


def describe_unused_inputs(
    values: Mapping[str, float], trained_inputs: Iterable[str], where: str, is_final: bool = True
) -> Iterator[str]:
    """Yield a sentence for each trained input that was measured and has no effect.

    Args:
        values: The result of :func:`summarise_ratios`. An input without an interval rests on one sample, and is not
            judged.
        where: Where the user can see the landmarks, as the end of a sentence.
        is_final: Whether the stage has ended, in which case the mean ratio must show an effect. Before that, it is
            enough that the interval allows one.
    """
    for name in trained_inputs:
        key = f"uses_{name}"
        if f"{key}/high" in values and values[key if is_final else f"{key}/high"] < _MIN_LOSS_RATIO:
            remedy = _REMEDIES[name].format(where=where)
            yield f"the model shows no use of {INPUTS[name]}: {_describe_ratio(values, name)}; {remedy}"


def is_use_certain(values: Mapping[str, float], name: str) -> bool:
    """Return whether the whole interval of an input's ratio is above 1, the ratio of a model that ignores the input."""
    return values[f"uses_{name}/low"] > 1


def conclude_preview(values: Mapping[str, float], num_people: int) -> str:
    """Return the conclusion of a preview run whose ``uses_lips`` is high enough to get no warning.

    Args:
        values: The result of :func:`summarise_ratios`, with an interval for the lips.
        num_people: The number of held-out people on whom the ratio was measured.
    """
    evidence = f"on {num_people} held-out people, {_describe_ratio(values, 'lips')}"
    if is_use_certain(values, "lips"):
        return f"this dataset teaches lip motion: {evidence}"
    return (
        f"it is unclear whether this dataset teaches lip motion: {evidence}; add footage of more people who speak, or "
        "measure more held-out people with a higher validation.samples"
    )


def _describe_ratio(values: Mapping[str, float], name: str) -> str:
    """Return a phrase with the ratio of one input, its interval, and the value that means no effect."""
    mean, low, high = (values[f"uses_{name}{suffix}"] for suffix in ("", "/low", "/high"))
    return f"uses_{name} is {mean:.3f} (95% interval {low:.3f} to {high:.3f}; a model that ignores this input scores 1)"
