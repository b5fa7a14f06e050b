"""Build the inputs that several kinds of analysis results have in their keys in the store."""

from typing import Any

from faceloom.curation.analysis.faceless_spans import compute_look_gap_s
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import hash_inputs
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.view import Shot
from faceloom.curation.planning.model_files import census_weights
from faceloom.curation.stored_settings import store_section
from faceloom.weights.models import sha256_of


def get_sampling_key(segment: SourceSegment, sampling: Sampling) -> list[Any]:
    """Return the values that identify the frames of ``sampling`` in a key of the store."""
    return [sampling.times_s, sampling.fps, (segment.probed.width, segment.probed.height)]


def get_looks_key(segment: SourceSegment, config: CurationConfig) -> list[Any]:
    """Return the values that identify the sparse search for a usable face in a segment, in a key of the store."""
    return [
        segment.sampling.times_s,
        (segment.probed.width, segment.probed.height),
        compute_look_gap_s(config, segment.sampling.fps),
        get_census_model_key(config),
        store_section("census", config.census, exclude={"fps", "rest"}),
    ]


def get_census_model_key(config: CurationConfig) -> list[str]:
    """Return the values that identify the face models and their runtime in a key of the store."""
    return [config.landmarks.runtime, *map(sha256_of, census_weights(config))]


def hash_shot(shot: Shot) -> str:
    """Return a hash of the shot's frame times, frame size and landmarks. It is cached in ``shot.memo``."""
    if "_digest" not in shot.memo:
        record = shot.record
        shot.memo["_digest"] = hash_inputs(
            [shot.times_s, shot.fps, record.width, record.height, record.points, record.pose]
        )
    return str(shot.memo["_digest"])
