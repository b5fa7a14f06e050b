"""The models that a plan can do without, but that the user must supply before the run."""

from collections.abc import Callable
from functools import partial

from faceloom.curation.character._recognition import MODEL_KEY, NETWORKS, PEOPLE_KEY
from faceloom.curation.config import CurationConfig
from faceloom.curation.face_tokens._face_tokens import _find_model_folder, _is_paper_model
from faceloom.curation.measure.sound import SYNCNET_FILE, SYNCNET_KEY
from faceloom.errors import UserError
from faceloom.landmarks.smirk_backend import smirk_fingerprint
from faceloom.weights.models import user_path


def describe_missing_curation_models(config: CurationConfig) -> tuple[str, ...]:
    """Say for each missing model that a fingerprint needs what it is, and how to get it. Loads none."""
    searches: list[Callable[[], object]] = []
    if config.landmarks.backend == "smirk":
        searches.append(partial(smirk_fingerprint, "landmarks.backend"))
    if network := NETWORKS.get(config.identity_check.model):
        searches.append(partial(user_path, network.file, MODEL_KEY))
    if config.people.find and (network := NETWORKS.get(config.people.model)):
        searches.append(partial(user_path, network.file, PEOPLE_KEY))
    if config.sound.syncnet and config.sound.wanted_by:
        searches.append(partial(user_path, SYNCNET_FILE, SYNCNET_KEY))
    if config.face.encoder == "siglip" and not _is_paper_model(config.face.siglip_model):
        searches.append(partial(_find_model_folder, config.face.siglip_model))
    lacking = []
    for search in searches:
        try:
            search()
        except UserError as error:
            lacking.append(str(error))
    return tuple(lacking)
