"""The model files that a configuration needs, by the pool whose workers load them."""

from faceloom.curation._audio.finding import VOICE_KEY
from faceloom.curation._audio.speech import SPEECH_FILE
from faceloom.curation.character._dlib_resnet import DLIB_FILE
from faceloom.curation.character._faces import FULL_RANGE_FILE, MTCNN_FILES
from faceloom.curation.character._silhouettes import SEGMENTATION_FILE
from faceloom.curation.config import CurationConfig, _list_packaged_measures, built_in, own_measures
from faceloom.curation.face_tokens._face_tokens import fetch_encoder
from faceloom.curation.measure.text import TEXT_FILES


def fetch_large_models(config: CurationConfig) -> None:
    """Fetch the face encoder and what added measures download, if this machine lacks them. Raises :class:`UserError`."""
    fetch_encoder(config.face)
    for own in own_measures(config):
        own.fetch()


def weights(config: CurationConfig) -> dict[str, str]:
    """The models of a whole run: name in ``models.toml`` → the config key that asks for it."""
    return face_weights(config) | flow_weights(config)


def face_weights(config: CurationConfig) -> dict[str, str]:
    """Like :func:`weights`, for the face pool."""
    return {
        **census_weights(config),
        **_silhouette_weights(config),
        **_overlay_weights(config),
        **({DLIB_FILE: "people.find"} if _needs_face_embeddings(config) and config.people.model == "dlib" else {}),
        **({SPEECH_FILE: VOICE_KEY} if config.voice.find else {}),
        **{name: key for measure in built_in(config).values() if (key := measure.wanted_by) for name in measure.models},
        **{name: f"measures.{own.declaration.name}" for own in own_measures(config) for name in own.models},
    }


def census_weights(config: CurationConfig) -> dict[str, str]:
    """Like :func:`weights`, for finding faces."""
    mtcnn = MTCNN_FILES if config.census.detector != "blazeface" else ()
    return {
        "face_landmarker": "census",
        **({FULL_RANGE_FILE: "census.tiles"} if config.census.searches_squares else {}),
        **dict.fromkeys(mtcnn, "census.detector"),
    }


def _silhouette_weights(config: CurationConfig) -> dict[str, str]:
    return {SEGMENTATION_FILE: "character.silhouettes"} if config.character.silhouettes else {}


def _overlay_weights(config: CurationConfig) -> dict[str, str]:
    people = {SEGMENTATION_FILE: "overlays.thorough"} if config.overlays.thorough else {}
    return {TEXT_FILES[0]: "overlays.find", **people} if config.overlays.find else {}


def _needs_overlay_probe(config: CurationConfig) -> bool:
    """A build without ``company`` must not need its network."""
    return config.overlays.find and config.overlays.probe and "company" in _list_packaged_measures(config)


def _needs_face_embeddings(config: CurationConfig) -> bool:
    """Embeddings are computed only where they are stored."""
    return config.people.find and config.run.store_analysis


def flow_weights(config: CurationConfig) -> dict[str, str]:
    """Like :func:`weights`, for the flow pool."""
    return {} if config.flow.model == "none" else {config.flow.model: "flow.model"}
