"""Build the inputs that several kinds of analysis results have in their keys in the store."""

from typing import Any

from faceloom.curation.analysis.faceless_spans import compute_look_gap_s
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.model_files import census_weights
from faceloom.curation.stored_settings import store_section
from faceloom.weights.models import sha256_of


def get_sampling_key(part: SourceSegment, sampling: Sampling) -> list[Any]:
    """Return the values that identify the frames of ``sampling`` in a key of the store."""
    return [sampling.times_s, sampling.fps, (part.probed.width, part.probed.height)]


def get_looks_key(part: SourceSegment, config: CurationConfig) -> list[Any]:
    """Return the values that identify the sparse search for a usable face in a segment, in a key of the store."""
    return [
        part.sampling.times_s,
        (part.probed.width, part.probed.height),
        compute_look_gap_s(config, part.sampling.fps),
        get_census_model_key(config),
        store_section("census", config.census, exclude={"fps", "rest"}),
    ]


def get_census_model_key(config: CurationConfig) -> list[str]:
    """Return the values that identify the face models and their runtime in a key of the store."""
    return [config.landmarks.runtime, *map(sha256_of, census_weights(config))]
