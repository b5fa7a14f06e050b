"""Build the inputs that several kinds of analysis results have in their keys in the store."""

from typing import Any

from faceloom.curation.analysis.faceless_spans import compute_look_gap_s
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.config import CurationConfig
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
