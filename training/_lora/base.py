"""The base model of an adapter: whether a run can adapt it, and how it is recognised later."""

import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from faceloom.config import differences, leaves, values
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.training._model_tensors import iter_model_tensors
from faceloom.training.config import TrainConfig
from faceloom.training.networks.convert import kind_of
from faceloom.training.networks.pretrained import CONFIG, Weights, find_part, read_json
from faceloom.training.release_drawings import _RELEASE_DRAWING_SETTINGS
from faceloom.training.run_folder import _FROM_RELEASE_KEY, EXPORT_RECORD

_RELEASE_INPUTS = {"codec.codec": "vae", "data.face_tokens": "siglip"}
"""The settings that an adapter must share with its base, with the values of the release."""


def find_base_model(config: TrainConfig) -> Path:
    """The folder of ``model.init``. Raises :class:`UserError` unless it is the release or an export that fits ``config``."""
    init = config.model.init
    transformer = find_part(init, "transformer")
    if transformer is None:
        raise UserError(
            f"model.init: an adapter needs a trained model, but {init!r} is neither the folder of one nor in the local "
            "Hugging Face cache; set it to an export with --layout diffusers, or get the release with: hf download "
            "Skywork/SkyReels-A1 --exclude 'text_encoder/*'"
        )
    folder = transformer.parent
    shapes = Weights(transformer).shapes
    if kind_of(init, read_json(transformer / CONFIG), shapes, (folder / "face_projector").is_dir()) == "base":
        raise UserError(
            f"model.init: {init} is a plain CogVideoX, which reads neither landmarks nor faces, so an adapter is not "
            "enough; use the release of SkyReels-A1 or an export, or train it with --config skyreels_a1"
        )
    if config.model.guider is not None:
        raise UserError("model.guider: an adapter is used with the guider of its base; leave model.guider out")
    ours = leaves(values(config))
    theirs = _record(folder)
    for key, of_release in _RELEASE_INPUTS.items():
        if (trained := theirs.get(f"config.{key}", of_release)) != ours[key]:
            raise UserError(
                f"model.init: {init} was trained with {key}={trained}, not {ours[key]}; set that, and use data made with it"
            )
    return folder


def describe_drawing_mismatch(base: Path, drawings: Mapping[str, str]) -> str | None:
    """Says how the ``backend``, ``style`` and ``layout`` of ``drawings`` differ from those of ``base``, if they do."""
    record = _record(base)
    keys = {"backend": "drawings.backend", "style": "drawings.style", "layout": "config.data.layout"}
    known = {name: record.get(key, _RELEASE_DRAWING_SETTINGS[name]) for name, key in keys.items()}
    if other := differences(known, {name: drawings[name] for name in keys}):
        return (
            f"the base model knows other landmark drawings ({'; '.join(other)}), so the adapter must learn these, too"
        )
    return None


def describe_mode_problem(mode: str) -> str | None:
    """Say what is wrong with training an adapter on landmarks of ``mode``, if anything."""
    if mode == "first":
        return None
    fault = "do not begin in the portrait's pose" if mode == "self" else "lie beside a face that moves"
    return (
        f"the adapter learns landmarks of mode {mode}, which {fault}; encode with --config lora --layer latents-first, and "
        "start a new run with --set data.layer=latents-first"
    )


def is_based_on_release(base: Path) -> bool:
    """Whether ``base`` is the release, with or without merged adapters."""
    record = _record(base)
    return not record or bool(record.get(_FROM_RELEASE_KEY))


def hash_base_model(folder: Path) -> str:
    """A digest of the weights of transformer, face projector and guider, whatever their place and layout. Reads them all."""
    return fingerprint(
        **{name: hashlib.sha256(tensor.numpy().data).hexdigest() for name, tensor in iter_model_tensors(folder)}
    )


def check_base_model(folder: Path, digest: str, init: str, adapter: Path) -> None:
    """Raise :class:`UserError` unless ``folder`` has the ``digest`` that ``init`` had when ``adapter`` was trained on it."""
    if (found := hash_base_model(folder)) != digest:
        raise UserError(
            f"{folder} is not the base of the adapter {adapter}: its weights have the digest {found[:12]}, not "
            f"{digest[:12]}; use the model that was at {init} during training"
        )


def _record(folder: Path) -> dict[str, Any]:
    """The record of an export by dotted keys. The release has none."""
    return leaves(read_json(folder / EXPORT_RECORD)) if (folder / EXPORT_RECORD).is_file() else {}
