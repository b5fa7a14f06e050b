"""List the model files that a configuration needs, by the pool of workers that loads them.

The *census* is face detection on a few frames per second. Each listing maps a model's name in ``models.toml`` to the
setting that asks for it.

*Built-in* measures have their own sections of settings. Their ``wanted_by`` is the setting that switches them on, or
None if they are off. *Added* measures (``own_measures``) come from ``--measure`` or the section ``measures``.
"""

from faceloom.curation.audio.speech import SPEECH_FILE
from faceloom.curation.audio.voice_search import VOICE_KEY
from faceloom.curation.character.dlib_resnet import DLIB_FILE
from faceloom.curation.character.faces import FULL_RANGE_FILE, MTCNN_FILES
from faceloom.curation.character.silhouettes import SEGMENTATION_FILE
from faceloom.curation.config import CurationConfig, get_builtin_measures, list_packaged_measures, own_measures
from faceloom.curation.face_tokens.encoder import fetch_encoder
from faceloom.curation.measure.text import TEXT_FILES


def fetch_large_models(config: CurationConfig) -> None:
    """Download the face encoder and the models of the added measures, if this machine lacks them.

    Raises:
        UserError: If a model cannot be fetched.
    """
    fetch_encoder(config.face)
    for measure in own_measures(config):
        measure.fetch()


def weights(config: CurationConfig) -> dict[str, str]:
    """Return the model files of a whole run, mapping each name in ``models.toml`` to the setting that asks for it.

    These are the files with a pinned hash. Large models from the Hugging Face hub (see :func:`fetch_large_models`) and
    files that the user must supply are not included.
    """
    return face_weights(config) | flow_weights(config)


def face_weights(config: CurationConfig) -> dict[str, str]:
    """Return the models of the face pool, mapping each name in ``models.toml`` to the setting that asks for it."""
    return {
        **census_weights(config),
        **silhouette_weights(config),
        **list_overlay_weights(config),
        **({DLIB_FILE: "people.find"} if needs_face_embeddings(config) and config.people.model == "dlib" else {}),
        **({SPEECH_FILE: VOICE_KEY} if config.voice.find else {}),
        **{
            name: key
            for measure in get_builtin_measures(config).values()
            if (key := measure.wanted_by)
            for name in measure.models
        },
        **{
            name: f"measures.{added_measure.declaration.name}"
            for added_measure in own_measures(config)
            for name in added_measure.models
        },
    }


def census_weights(config: CurationConfig) -> dict[str, str]:
    """Return the models for face detection, mapping each name in ``models.toml`` to the setting that asks for it."""
    mtcnn_files = MTCNN_FILES if config.census.detector != "blazeface" else ()
    return {
        "face_landmarker": "census",
        **({FULL_RANGE_FILE: "census.tiles"} if config.census.searches_squares else {}),
        **dict.fromkeys(mtcnn_files, "census.detector"),
    }


def silhouette_weights(config: CurationConfig) -> dict[str, str]:
    """Return the person segmentation model and the setting that asks for it, if ``character.silhouettes`` is on."""
    return {SEGMENTATION_FILE: "character.silhouettes"} if config.character.silhouettes else {}


def list_overlay_weights(config: CurationConfig) -> dict[str, str]:
    """Return the models for finding overlays such as text, each with the setting that asks for it.

    Of the text models, only the detector (``TEXT_FILES[0]``) is needed, and not the recogniser.
    """
    return dict.fromkeys((TEXT_FILES[0], SEGMENTATION_FILE), "overlays.find") if config.overlays.find else {}


def needs_overlay_probe(config: CurationConfig) -> bool:
    """Return whether the final crop of each passing window is checked for overlays that the search has missed.

    The check uses the model of the packaged measure ``company``. It is off without that measure, so that such a build
    does not need the model.
    """
    return config.overlays.find and config.overlays.probe and "company" in list_packaged_measures(config)


def needs_face_embeddings(config: CurationConfig) -> bool:
    """Return whether face embeddings are computed, which happens only if they are wanted and the analysis is stored."""
    return config.people.find and config.run.store_analysis


def select_fixed_weights(config: CurationConfig, *, is_begun: bool) -> dict[str, str]:
    """Return those of :func:`weights` that a run needs on any hardware.

    The hardware chooses the size of RAFT for a new dataset, so that model is left out, unless the user has set
    ``flow.model`` or the dataset already exists (``is_begun``).
    """
    undecided = {} if is_begun or "model" in config.flow.model_fields_set else flow_weights(config)
    return {name: key for name, key in weights(config).items() if name not in undecided}


def flow_weights(config: CurationConfig) -> dict[str, str]:
    """Return the optical flow model and the setting that asks for it, or an empty dict if flow is off."""
    return {} if config.flow.model == "none" else {config.flow.model: "flow.model"}
