"""Measured costs and yields, as ``python -m bench.forecast`` prints them."""

from faceloom.building._forecast.costs import BuildCosts, Costs

# Both rows are those of a build for musubi. The flow was timed on its widest sample, and SigLIP's time is bench.cost's.
COSTS = Costs(
    source="3.3 min of footage, on AMD EPYC",
    dataset=BuildCosts(
        kept=0.602,
        decoding_s=9.18,
        analysis_s=0.607,
        audio_s=0.0304,
        ray_s=0.101,
        sample_s=1.23,
        closing_s=0.00507,
        fixed_s=33.9,
        sample_bytes=854_000,
        analysis_bytes=90_900,
    ),
    for_trainer=BuildCosts(
        kept=0.602,
        decoding_s=9.18,
        analysis_s=0.607,
        audio_s=0.0304,
        ray_s=0.101,
        sample_s=1.23,
        closing_s=0.00507,
        fixed_s=33.9,
        sample_bytes=854_000,
        analysis_bytes=90_900,
    ),
    width=480,
    frames=49,
    faces=0.435,
    face_s=0.113,
    statistics_s=0.687,
    raft_s=27.9,
    siglip_s=10.6,
    export_s=100,
    export_bytes=39_500_000,
)
