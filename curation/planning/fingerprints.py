"""Compute the fingerprints of a run: hashes of the code revision, settings and weights that determine its samples."""

from collections.abc import Mapping
from typing import Any

from faceloom import revisions
from faceloom.config import differences
from faceloom.curation.character.faces import FULL_RANGE_FILE, MTCNN_FILES
from faceloom.curation.character.recognition import MODEL_KEY, NETWORKS, Embedder
from faceloom.curation.config import CurationConfig, get_builtin_measures
from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.face_tokens.encoder import describe_encoder
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.planning.model_files import list_overlay_weights
from faceloom.curation.stored_settings import DECLARATIONS, drop_unhashed, store_config, store_section
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.landmarks.smirk.backend import load_smirk
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS
from faceloom.weights.models import file_sha256, sha256_of, user_path


def compute_fingerprints(config: CurationConfig, tree: Mapping[str, Any] | None = None) -> dict[str, str]:
    """Return one hash per group of sample fields, covering the code revision, settings and weights that determine it.

    Args:
        tree: The stored form of the settings to hash, such as that in a dataset's record. By default, it is computed.
    """
    tree = store_config(config) if tree is None else tree

    # Sections are excluded by name, so that a newly added section enters the fingerprint by default.
    other_sections = ("landmarks", "flow", "face", "run", "copies", "listing", DECLARATIONS)
    selection_settings = drop_unhashed({name: section for name, section in tree.items() if name not in other_sections})

    # Collect the hashes of the models in use. `NETWORKS` has the face recognition models that the user supplies, and a
    # built-in measure is on if it has a `wanted_by`.
    landmarker_hash = sha256_of("face_landmarker")
    detector_hashes = [sha256_of(name) for name in MTCNN_FILES] if config.census.detector != "blazeface" else []
    detector_hashes += [sha256_of(FULL_RANGE_FILE)] if config.census.searches_squares else []
    detector_hashes += map(sha256_of, list_overlay_weights(config))
    detector_hashes += [sha256_of("silero_vad")] if config.voice.find else []
    detector_hashes += filter(None, [Embedder.sha256_of(config.people.model)] if config.people.find else [])
    measure_hashes = {
        measure.name: measure.weight_hashes() for measure in get_builtin_measures(config).values() if measure.wanted_by
    }
    network = NETWORKS.get(config.identity_check.model)
    recogniser_hash = None if network is None else file_sha256(user_path(network.file, MODEL_KEY))
    runtime_settings = {key: value for key, value in tree["landmarks"].items() if key == "runtime"}  # Empty by default.

    # `revisions` holds the version numbers of the code that produces each group. They are unrelated to a dataset's
    # revisions.
    return {
        "video": fingerprint(
            version=revisions.VIDEO,
            choice=selection_settings,
            face_landmarker=landmarker_hash,
            detector=detector_hashes,
            recogniser=recogniser_hash,
            **measure_hashes,
            **{key: tree[key] for key in tree.keys() & {DECLARATIONS}},
            **runtime_settings,
        ),
        "landmarks": fingerprint(
            version=revisions.LANDMARKS,
            census=selection_settings["census"],
            face_landmarker=landmarker_hash,
            smirk=load_smirk("landmarks.backend").fingerprint if config.landmarks.backend == "smirk" else None,
            **runtime_settings,
        ),
        **flow_fingerprint(config.flow),
        "face": fingerprint(version=revisions.FACE, template="facexlib-512", face_landmarker=landmarker_hash),
        **tokens_fingerprint(config.face),
    }


def flow_fingerprint(config: FlowConfig) -> dict[str, str]:
    """Return the entry ``flow`` of a record's fingerprints as a dict, which is empty if flow is off."""
    if config.model == "none":
        return {}
    flow_settings = store_section("flow", config, exclude={"device"})
    return {"flow": fingerprint(version=revisions.FLOW, flow=flow_settings, weights=sha256_of(config.model))}


def tokens_fingerprint(config: FaceConfig) -> dict[str, str]:
    """Return the entry ``face_tokens`` of a record's fingerprints as a dict, which is empty if tokens are off.

    Raises:
        UserError: If the encoder is missing, or its tokens have the wrong shape.
    """
    encoder = describe_encoder(config)
    if encoder is None:
        return {}
    if encoder.shape != (FACE_TOKENS, FACE_DIM):
        raise UserError(
            f"face.siglip_model: {config.siglip_model!r} produces tokens of shape {list(encoder.shape)}, but the "
            f"projector needs {[FACE_TOKENS, FACE_DIM]}; use google/siglip-so400m-patch14-384"
        )
    return {"face_tokens": encoder.fingerprint}


def compute_run_fingerprint(tree: Mapping[str, Any], fingerprints: Mapping[str, str]) -> str:
    """Return the hash by which a ledger fragment names its run, from the recorded configuration and field fingerprints."""
    return fingerprint(config=_drop_listing_section(tree), fields=fingerprints)


def _drop_listing_section(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return a recorded configuration without the section ``listing``, on which no video's outcome depends."""
    return {section: settings for section, settings in config.items() if section != "listing"}


def list_setting_changes(old_tree: Mapping[str, Any], new_tree: Mapping[str, Any]) -> list[str]:
    """List the differences between two recorded configurations that would change a video's outcome."""
    return differences(_drop_listing_section(old_tree), _drop_listing_section(new_tree))
