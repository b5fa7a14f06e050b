"""Measured costs and yields, as ``python -m bench.forecast`` prints them.

They are the basis of the forecast of ``build --plan``. ``dataset`` is a build of the paper's dataset, and
``for_trainer`` one that exports clips for another trainer. Fields that end in ``_s`` are CPU seconds per unit of work,
and ``kept`` is the fraction of the footage that became samples. :mod:`faceloom.builder.forecast.costs` states the
unit of each field.
"""

from faceloom.builder.forecast.costs import BuildCosts, MeasuredCosts

MEASURED_COSTS = MeasuredCosts(
    source="1.4 min of footage, on AMD EPYC",
    dataset=BuildCosts(
        kept=0.922,
        decoding_s=8.17,
        analysis_s=0.511,
        audio_s=0.0301,
        ray_s=0.0558,
        sample_s=0.479,
        closing_s=0.00433,
        fixed_s=23.1,
        sample_bytes=1_060_000,
        analysis_bytes=47_100,
    ),
    for_trainer=BuildCosts(
        kept=0.798,
        decoding_s=9.99,
        analysis_s=0.42,
        audio_s=0.0278,
        ray_s=0.0306,
        sample_s=0.346,
        closing_s=0.00429,
        fixed_s=15.6,
        sample_bytes=1_360_000,
        analysis_bytes=47_000,
    ),
    width=720,
    frames=48,
    faces=0.316,
    face_s=0.0419,
    statistics_s=0.64,
    raft_s=9.54,
    siglip_s=7.41,
    export_s=21.6,
    export_bytes=68_600_000,
    coarse_s=0.915,
)
