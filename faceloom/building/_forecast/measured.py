"""Measured costs and yields, as ``python -m bench.forecast`` prints them."""

from faceloom.building._forecast.costs import BuildCosts, Costs

COSTS = Costs(
    source="5.8 min of footage, on AMD EPYC",
    dataset=BuildCosts(
        kept=0.699,
        decoding_s=9.02,
        analysis_s=0.478,
        audio_s=0.0557,
        ray_s=0.0495,
        sample_s=1.14,
        closing_s=0.00348,
        fixed_s=89.3,
        sample_bytes=1_530_000,
        analysis_bytes=97_100,
    ),
    for_trainer=BuildCosts(
        kept=0.605,
        decoding_s=7.86,
        analysis_s=0.411,
        audio_s=0.024,
        ray_s=0.0295,
        sample_s=0.636,
        closing_s=0.00371,
        fixed_s=48.5,
        sample_bytes=2_040_000,
        analysis_bytes=88_400,
    ),
    width=715,
    frames=48,
    faces=0.267,
    face_s=0.0798,
    statistics_s=0.726,
    raft_s=22.9,
    siglip_s=11.7,
    export_s=57.6,
    export_bytes=93_900_000,
)
