"""What the measured costs mean. Times are CPU seconds, and sizes are bytes."""

from dataclasses import dataclass


@dataclass(frozen=True)
class BuildCosts:
    """A kind of build, without RAFT, SigLIP and the export."""

    kept: float
    """Seconds of windows per second of footage."""
    decoding_s: float
    """Per gigapixel of footage, with the search for cuts."""
    analysis_s: float
    """Per second of footage: all other work of face workers."""
    audio_s: float
    """Per second of footage: speech, sync and who speaks."""
    ray_s: float
    """Per second of footage: Ray's own processes, and writing blocks."""
    sample_s: float
    """Per sample: its crop and its video."""
    closing_s: float
    """Per sample: its prompt."""
    fixed_s: float
    """Per build: the start of a core's workers, and the rest of the command's own time, as for the audit page."""
    sample_bytes: float
    """Per sample, without flow and tokens."""
    analysis_bytes: float
    """Per second of footage: all of the dataset but its shards."""


@dataclass(frozen=True)
class MeasuredCosts:
    """Of a build of the paper's ``dataset`` and one ``for_trainer``, both on CPUs."""

    source: str
    """The footage and the processor, in words."""
    dataset: BuildCosts
    for_trainer: BuildCosts
    width: int
    frames: int
    """The mean sample without bars and repeats."""
    faces: float
    """Per sample: those that SigLIP sees with ``face.per=shot``."""
    face_s: float
    """Per sample: the aligned face and the reference image."""
    statistics_s: float
    """Per sample: all of the flow but RAFT, which stays on the CPU."""
    raft_s: float
    """Per TFLOP."""
    siglip_s: float
    """Per face."""
    export_s: float
    export_bytes: float
    """Both per exported gigapixel."""
    coarse_s: float
    """Per sample: what ``flow.coarse`` has in place of ``statistics_s``."""
