"""Made-up benchmark results for forecasts."""

from dataclasses import replace

from faceloom.builder.forecast.costs import BuildCosts, MeasuredCosts

# An hour gives 767 samples of 3.4 MB, for 0.65 core hours of face work and 0.7 CPU s each in the flow pool.
FREE = BuildCosts(*[0] * 10)
KIND = replace(FREE, kept=767 * 49 / 12 / 3600, analysis_s=0.65, sample_bytes=1.58e6)
COSTS = MeasuredCosts(
    "",
    KIND,
    KIND,
    720,
    49,
    0.25,
    0,
    statistics_s=0.7,
    raft_s=0,
    siglip_s=8,
    export_s=40,
    export_bytes=5e7,
    coarse_s=0.7,
)
