"""Define the benchmark results on which a forecast is based. Their values are in ``measured.py``.

Times are CPU seconds, and sizes are bytes.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class BuildCosts:
    """The yield and costs of one kind of build, excluding RAFT flow, SigLIP face tokens and the export."""

    kept: float
    """The seconds of accepted windows per second of footage."""
    decoding_s: float
    """The time to decode a gigapixel of footage and search it for cuts."""
    analysis_s: float
    """The face workers' time per second of footage that no other field covers."""
    audio_s: float
    """The time per second of footage to detect speech, check lip sync and identify the speaker."""
    ray_s: float
    """The time per second of footage for Ray's own processes, and for writing the dataset."""
    sample_s: float
    """The time to crop one sample and encode its video."""
    closing_s: float
    """The time to compose the prompt of one sample."""
    fixed_s: float
    """The time per build to start one core's workers, and for the command's other work, such as the audit page."""
    sample_bytes: float
    """The size of one sample, without its flow and face tokens."""
    analysis_bytes: float
    """The size per second of footage of everything in the dataset except the shards (the tars of samples)."""


@dataclass(frozen=True)
class MeasuredCosts:
    """The costs that were measured in two builds, both on CPUs.

    Attributes:
        dataset: The costs of building the paper's dataset.
        for_trainer: The costs of a build that exports clips for another trainer.
    """

    source: str
    """A description of the benchmark's footage and processor."""
    dataset: BuildCosts
    for_trainer: BuildCosts
    width: int
    """The mean width of a sample in pixels, without padding bars."""
    frames: int
    """The mean number of frames in a sample, without repeated frames."""
    faces: float
    """The SigLIP passes per sample with ``face.per=shot``, where one person's samples in a shot share their tokens."""
    face_s: float
    """The time per sample to make the aligned face and the reference image."""
    statistics_s: float
    """The time per sample for the flow work other than RAFT. It is an upper bound for a GPU, which takes over most of it."""
    raft_s: float
    """The time of RAFT per TFLOP."""
    siglip_s: float
    """The time of SigLIP per face."""
    export_s: float
    """The time per exported gigapixel."""
    export_bytes: float
    """The size of the export per exported gigapixel."""
    coarse_s: float
    """The time per sample that replaces ``statistics_s`` if ``flow.coarse`` is set."""
