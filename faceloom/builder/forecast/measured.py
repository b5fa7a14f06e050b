"""Measured costs and yields, as ``python -m bench.forecast`` prints them.

They are the basis of the forecast of ``build --plan``. ``dataset`` is a build of the paper's dataset, and
``for_trainer`` one that exports clips for another trainer. Fields that end in ``_s`` are CPU seconds per unit of work,
and ``kept`` is the fraction of the footage that became samples. :mod:`faceloom.builder.forecast.costs` states the
unit of each field.
"""

from faceloom.builder.forecast.costs import BuildCosts, MeasuredCosts

MEASURED_COSTS = MeasuredCosts(
    source="1.9 min of footage, on Intel(R) Xeon(R) Processor @ 2.00GHz",
    dataset=BuildCosts(
        kept=0.949,
        decoding_s=10,
        analysis_s=0.749,
        audio_s=0.0785,
        ray_s=0.0577,
        sample_s=0.783,
        closing_s=0.00455,
        fixed_s=32.7,
        sample_bytes=1_200_000,
        analysis_bytes=46_400,
    ),
    for_trainer=BuildCosts(
        kept=0.801,
        decoding_s=12.5,
        analysis_s=0.763,
        audio_s=0.0401,
        ray_s=0.0399,
        sample_s=0.92,
        closing_s=0.00822,
        fixed_s=26.7,
        sample_bytes=1_550_000,
        analysis_bytes=44_700,
    ),
    width=720,
    frames=47,
    faces=0.37,
    face_s=0.0963,
    statistics_s=1.2,
    raft_s=20.1,
    siglip_s=9.74,
    export_s=42.7,
    export_bytes=76_700_000,
    coarse_s=1.24,
)
