"""List the models that the user must supply before a run, so that a plan can be shown while they are still missing."""

from collections.abc import Callable
from functools import partial

from faceloom.curation.character.recognition import MODEL_KEY, NETWORKS, PEOPLE_KEY
from faceloom.curation.config import CurationConfig
from faceloom.curation.face_tokens.encoder import find_model_folder, is_paper_model
from faceloom.curation.measure.sound import SYNCNET_FILE, SYNCNET_KEY
from faceloom.errors import UserError
from faceloom.landmarks.smirk.backend import smirk_fingerprint
from faceloom.weights.models import user_path


def describe_missing_curation_models(config: CurationConfig) -> tuple[str, ...]:
    """Return one message per missing model, which names the model and says how to get it.

    This checks the user-supplied models that are needed to compute a run's fingerprints. It loads none of them.
    """
    # Each lookup raises a UserError with the message if its model is missing. The `*_KEY` constants are the settings
    # that the message names. `NETWORKS` has only those face recognition models that the user must supply.
    lookups: list[Callable[[], object]] = []
    if config.landmarks.backend == "smirk":
        lookups.append(partial(smirk_fingerprint, "landmarks.backend"))
    if network := NETWORKS.get(config.identity_check.model):
        lookups.append(partial(user_path, network.file, MODEL_KEY))
    if config.people.find and (network := NETWORKS.get(config.people.model)):
        lookups.append(partial(user_path, network.file, PEOPLE_KEY))

    # `wanted_by` is the setting that switches the audio checks on, or None if they are off.
    if config.sound.syncnet and config.sound.wanted_by:
        lookups.append(partial(user_path, SYNCNET_FILE, SYNCNET_KEY))

    # The SigLIP model of the SkyReels-A1 paper is downloaded when it is needed. Any other must be there already.
    if config.face.encoder == "siglip" and not is_paper_model(config.face.siglip_model):
        lookups.append(partial(find_model_folder, config.face.siglip_model))
    messages = []
    for lookup in lookups:
        try:
            lookup()
        except UserError as error:
            messages.append(str(error))
    return tuple(messages)
