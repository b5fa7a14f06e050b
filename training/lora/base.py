"""Check that a model can serve as the base of a LoRA adapter, and recognise that base later by a hash of its weights.

The base is either the release, which has no record, or an export, whose record holds the settings of its training.
"""

import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from faceloom.config import differences, leaves, values
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.messages.advice import Suggestion
from faceloom.training.checkpoints.model_tensors import iter_model_tensors
from faceloom.training.checkpoints.release_drawings import RELEASE_DRAWING_SETTINGS
from faceloom.training.config import TrainConfig
from faceloom.training.networks.convert import kind_of
from faceloom.training.networks.pretrained import CONFIG, Weights, find_part, read_json
from faceloom.training.run_folder import EXPORT_RECORD, FROM_RELEASE_KEY

_RELEASE_INPUTS = {"codec.codec": "vae", "data.face_tokens": "siglip"}
"""The settings that an adapter must share with its base, with the values of the release."""


def find_base_model(config: TrainConfig) -> Path:
    """Return the folder of ``model.init``. Raise :class:`UserError` unless it is the release or an export that fits
    ``config``.
    """
    init = config.model.init
    transformer = find_part(init, "transformer")
    if transformer is None:
        raise UserError(
            f"model.init: an adapter needs a trained model, but {init!r} is neither a model folder nor in the local "
            "Hugging Face cache; set it to a model exported with --layout diffusers, or download SkyReels-A1 with: "
            "hf download Skywork/SkyReels-A1 --exclude 'text_encoder/*'"
        )
    folder = transformer.parent
    shapes = Weights(transformer).shapes
    if kind_of(init, read_json(transformer / CONFIG), shapes, (folder / "face_projector").is_dir()) == "base":
        raise UserError(
            f"model.init: {init} is a plain CogVideoX, which has no landmark or face inputs, so an adapter is not "
            "enough; use the released SkyReels-A1 or an exported model, or train it fully with: "
            + Suggestion.TRAIN_FULL_MODEL.format()
        )
    if config.model.guider is not None:
        raise UserError("model.guider: an adapter must use the guider of its base model; remove model.guider")
    run_settings = leaves(values(config))
    base_record = _read_export_record(folder)
    for key, release_value in _RELEASE_INPUTS.items():
        if (base_value := base_record.get(f"config.{key}", release_value)) != run_settings[key]:
            raise UserError(
                f"model.init: {init} was trained with {key}={base_value}, not {run_settings[key]}; "
                "set the same value, and use data that was made with it"
            )
    return folder


def describe_drawing_mismatch(base: Path, drawings: Mapping[str, str]) -> str | None:
    """Return a note if the run draws landmarks differently from its base model, and otherwise None.

    Args:
        drawings: The ``backend``, ``style`` and ``layout`` of the run's landmark drawings.
    """
    record = _read_export_record(base)
    keys = {"backend": "drawings.backend", "style": "drawings.style", "layout": "config.data.layout"}

    # What the record does not say, and so everything for the release, is taken to be as the release draws it.
    base_settings = {name: record.get(key, RELEASE_DRAWING_SETTINGS[name]) for name, key in keys.items()}
    if changes := differences(base_settings, {name: drawings[name] for name in keys}):
        return (
            f"the base model was trained on different landmark drawings ({'; '.join(changes)}), so the adapter must also "
            "learn the new ones"
        )
    return None


def describe_mode_problem(mode: str) -> str | None:
    """Return a note on why the landmark mode is unsuitable for training an adapter, or None for the suitable mode,
    ``first``.

    The mode says where the landmarks are drawn. ``first`` draws each frame's face where it is, with frame 0 as the
    portrait, as at inference. ``self`` draws the same, but the portrait is the sample's own reference frame. The other
    modes keep the head at the portrait's position and size, although it moves in the video.
    """
    if mode == "first":
        return None
    fault = "do not start in the portrait's pose" if mode == "self" else "do not line up with a moving face"
    return (
        f"the adapter is trained on landmarks of mode {mode}, which {fault}; run "
        f"`{Suggestion.ENCODE_FOR_LORA.format('DATASET')}`, and start a new run with --set data.layer=latents-first"
    )


def is_based_on_release(base: Path) -> bool:
    """Return whether the model in ``base`` is the release, with or without merged adapters."""
    record = _read_export_record(base)
    return not record or bool(record.get(FROM_RELEASE_KEY))


def hash_base_model(folder: Path) -> str:
    """Hash the weights of a model's transformer, face projector and guider.

    The result depends neither on the model's location nor on its layout. This reads all the weights.
    """
    return fingerprint(
        **{name: hashlib.sha256(tensor.numpy().data).hexdigest() for name, tensor in iter_model_tensors(folder)}
    )


def check_base_model(folder: Path, digest: str, init: str, adapter: Path) -> None:
    """Raise :class:`UserError` unless the model in ``folder`` is the one on which an adapter was trained.

    Args:
        digest: The result of :func:`hash_base_model` when the adapter was trained.
        init: Where the base model was at that time, for the message.
        adapter: The adapter's folder, for the message.
    """
    if (actual_digest := hash_base_model(folder)) != digest:
        raise UserError(
            f"{folder} is not the base model of the adapter {adapter}: its weights have the hash {actual_digest[:12]}, not "
            f"{digest[:12]}; use the model that was at {init} during training"
        )


def _read_export_record(folder: Path) -> dict[str, Any]:
    """Return the record of an export, flattened to dotted keys. It is empty for the release, which has none."""
    return leaves(read_json(folder / EXPORT_RECORD)) if (folder / EXPORT_RECORD).is_file() else {}
