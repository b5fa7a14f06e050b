"""By what factor the loss rises without an input. A model that ignores the input has a ratio of 1."""

import math
from collections.abc import Iterable, Iterator, Mapping

import numpy as np
import torch
from torch import Tensor, nn

from faceloom.training.config import StageConfig
from faceloom.training.diffusion.conditioning import Inputs
from faceloom.training.diffusion.objective import velocity_loss

INPUTS = {"head": "the motion of the head", "lips": "the drawn lips", "face": "the face tokens"}
_LEAST_RATIO = 1.02
_RESAMPLES = 2000
_REMEDIES = {
    "head": "look at the landmarks in the validation videos",
    "lips": "check that the drawn lips move with the true ones in the validation videos",
    "face": "check that the data show many people, and that reference.dropout is above 0",
}


def compute_ablation_losses(
    model: nn.Module, inputs: Inputs, frozen: tuple[Tensor, Tensor] | None, stranger: Tensor | None, masks: Tensor
) -> Tensor:
    """The losses [3, 2] of one clip, with and without each of :data:`INPUTS`. NaN if the replacement is None.

    ``frozen`` are landmarks with a still head, and with still lips. ``stranger`` are another person's face tokens. ``masks``
    [2, F, h, w] show the face and the mouth. It always calls the model five times, as FSDP requires.
    """
    own = inputs.arguments
    (face, mouth) = masks.to(inputs.target.device)[:, None]
    drawn = "renders" if "renders" in own else "landmarks"
    # The reference shows the face too, so a model could do without the tokens.
    faceless = own | {"reference": torch.zeros_like(own["reference"])}

    def predict(given: dict[str, Tensor], name: str, other: Tensor | None) -> Tensor:
        velocity: Tensor = model(**given if other is None else given | {name: other.to(given[name])})
        return velocity * math.nan if other is None else velocity

    usual = model(**own)
    (head, lips) = frozen or (None, None)
    rows = (
        (face, usual, predict(own, drawn, head)),
        (mouth, usual, predict(own, drawn, lips)),
        (face, model(**faceless), predict(faceless, "face_tokens", stranger)),
    )
    return torch.stack([torch.cat([velocity_loss(each, inputs.target, mask) for each in pair]) for mask, *pair in rows])


def summarise_ratios(ratios: np.ndarray) -> dict[str, float]:
    """``ratios`` [clips, 3] → geometric means ``uses_head`` …, with ``/low`` and ``/high`` of a 95 % bootstrap interval.

    An input is left out if no clip has a ratio, and its interval if only one has.
    """
    values: dict[str, float] = {}
    for name, column in zip(INPUTS, ratios.T, strict=True):
        if len(logs := np.log(column[np.isfinite(column) & (column > 0)])):
            values[f"uses_{name}"] = float(np.exp(logs.mean()))
        if len(logs) > 1:
            means = np.random.default_rng(0).choice(logs, (_RESAMPLES, len(logs))).mean(axis=1)
            low, high = np.exp(np.percentile(means, [2.5, 97.5])).tolist()
            values |= {f"uses_{name}/low": low, f"uses_{name}/high": high}
    return values


def list_trained_inputs(stage: StageConfig, parameters: Iterable[str]) -> list[str]:
    """The inputs that ``stage`` teaches a model with these ``parameters``."""
    parts = {name.partition(".")[0] for name in parameters if stage.trains(name)}
    landmarks = ["head", "lips"] if parts - {"face"} and stage.landmark_dropout < 1 else []
    return landmarks + (["face"] if "face" in parts and stage.face_dropout < 1 else [])


def describe_unused_inputs(values: Mapping[str, float], taught: Iterable[str], is_final: bool = True) -> Iterator[str]:
    """A sentence for each of the ``taught`` inputs that was measured, and has no effect.

    At a stage's end, the ratio must show an effect. Before, it is enough that the interval allows one, or is unknown.
    """
    for name in taught:
        mean, low, high = (values.get(f"uses_{name}{part}", math.nan) for part in ("", "/low", "/high"))
        if (mean if is_final else high) < _LEAST_RATIO:
            ratio = f"uses_{name} is {mean:.3f} " + ("on one clip" if math.isnan(low) else f"({low:.3f} to {high:.3f})")
            yield f"the model shows no use of {INPUTS[name]}: {ratio}; {_REMEDIES[name]}"
