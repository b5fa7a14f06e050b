"""Handle the models that a run needs and this machine lacks.

``train --plan`` makes its estimates without them, and lists them.
"""

from collections.abc import Iterator
from pathlib import Path

from faceloom.errors import UserError
from faceloom.shards.reading.local_copy import local_model
from faceloom.training.config import SCRATCH, CodecConfig, ModelConfig, TrainConfig
from faceloom.weights import hub


def replace_absent_models(config: TrainConfig) -> TrainConfig:
    """Return ``config`` with each absent model replaced by its default, which is CogVideoX-5B-I2V with its built-in
    sizes.

    The configuration of a small stand-in model, with the codec ``pixels`` or with shrunk latents, is returned unchanged.
    """
    if config.codec.codec != "vae" or config.data.shrink != 1:  # the sizes of a stand-in cannot be guessed
        return config
    model = config.model
    codec = config.codec
    if model.init != SCRATCH and _is_absent(model.init):
        model = model.model_copy(update={"init": ModelConfig().init})
    if model.guider is not None and _is_absent(model.guider):
        model = model.model_copy(update={"guider": None})
    if _is_absent(codec.vae_model):
        codec = codec.model_copy(update={"vae_model": CodecConfig().vae_model})
    return config.model_copy(update={"model": model, "codec": codec})


def list_missing_models(config: TrainConfig) -> Iterator[str]:
    """Yield a line for each model that the run would download, or would not find."""
    # Map each setting to the model that it names, and to the subfolder of that model which the run needs.
    models_by_key = {} if config.model.init == SCRATCH else {"model.init": (config.model.init, "transformer")}
    if config.codec.codec == "vae":
        models_by_key["codec.vae_model"] = (config.codec.vae_model, "vae")
    if config.model.guider is not None:
        models_by_key["model.guider"] = (config.model.guider, "vae")
    for key, (model, part) in models_by_key.items():
        # A run downloads the VAE of any model on the Hugging Face hub, but an initial model only if Faceloom's
        # `models.toml` lists it (`hub.recorded`), and never a guider.
        is_downloadable = hub.is_id(model) if key == "codec.vae_model" else key == "model.init" and hub.recorded(model)
        if is_downloadable:
            if hub.cached(model, part) is None:
                yield f"{key}: {model} is not in the cache yet; the run will download its {part}"
        elif _is_absent(model):
            remedy = f"run: hf download {model}" if hub.is_id(model) else "put the model at that path"
            yield f"{key}: {model} was not found, so this plan assumes the sizes of CogVideoX-5B; {remedy}"


def _is_absent(model: str) -> bool:
    """Return whether ``model`` is neither an existing folder nor in the Hugging Face cache.

    A model that exists but is damaged does not count as absent, so that planning reports the error.
    """
    try:
        folder = Path(local_model(model))
    except UserError:
        return True

    # A cached model counts if it has the configuration of a transformer or a VAE, or one at its top level ("").
    return not folder.exists() and not any(
        next(hub.snapshots(model, part), None) for part in ("transformer", "vae", "")
    )
