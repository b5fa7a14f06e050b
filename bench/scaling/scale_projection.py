"""The projections of ``bench.scale``: the forecast of ``--plan``, with measured costs in place of its stored ones."""

from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

from faceloom.builder.forecast import overhead
from faceloom.builder.forecast.footage import FootageSize
from faceloom.builder.forecast.machines import find_slowest_gpu, parse_machine_spec
from faceloom.builder.forecast.measured import MEASURED_COSTS
from faceloom.builder.forecast.pace import estimate_wall_time
from faceloom.builder.forecast.work import PIXELS_PER_S_720P, estimate_curation_work
from faceloom.builder.request import BuildRequest
from faceloom.curation.preflight import pool_sizes
from faceloom.exports.building.export import BuildExport
from faceloom.exports.building.forecast import add_export_work

SAMPLES_PER_VIDEO = 3
_SIZES = (10_000, 16), (100_000, 128)
"""Hours and nodes."""
_NODE, _FILE_S = "cores=128,gib=1024,gpus=8,gpu=A800", 36
_OPENING = "setup", "list", "plan", "engine"

Run = dict[str, Any]


def project(
    small: Run, large: Run, dealt: Run, requests: dict[str, float], target: str | None, stills: int | None
) -> Iterator[str]:
    """Lines for a plain build and, with a ``target``, for a build with its export."""
    costs = _find_costs(small, large, dealt, requests, exports=bool(target))
    yield from (f"{name} = {cost:.2g}  # stored: {getattr(overhead, name):g}" for name, cost in costs.items())
    plain = BuildRequest(Path("talks"), Path("out"))
    for request in [plain, BuildRequest(plain.footage, plain.out, target=target, stills=stills)] if target else [plain]:
        for hours, nodes in _SIZES:
            with patch.multiple(overhead, **costs):
                load = yield from _project_time(request, hours, nodes)
        yield f"  the driver's memory: {_project_mib(small, large, load) / 1024:.1f} GiB"


def _find_costs(small: Run, large: Run, dealt: Run, requests: dict[str, float], *, exports: bool) -> dict[str, float]:
    samples = large["samples"] - small["samples"]

    def grow(quantity: str, *steps: str) -> float:
        return max(0.0, sum(large[quantity][step] - small[quantity][step] for step in steps) / samples)

    closing = [step for step in large["cpu_s"] if step not in (*_OPENING, "export")]
    aside_s = (large["aside_s"] - small["aside_s"]) / samples
    people_s, page_s = grow("tasks_cpu_s", "people"), grow("tasks_cpu_s", "audit")
    written = sum(count for kind, count in requests.items() if kind.startswith("PUT"))
    costs = {
        "PLAN_S_PER_FILE": grow("cpu_s", "list", "plan") * SAMPLES_PER_VIDEO,
        "SCHEDULING_S_PER_BLOCK": dealt["cpu_s"]["engine"] / dealt["blocks"],
        # The longest of the audit page's three tasks has half of their work.
        "CLOSING_S_PER_SAMPLE": grow("cpu_s", *closing) + aside_s + page_s / 2,
        "PEOPLE_S_PER_SAMPLE": max(0.0, people_s - aside_s),
        "TASKS_S_PER_SAMPLE": grow("tasks_cpu_s", *closing) - people_s - page_s,
        "WRITER_REQUESTS_PER_BLOCK": written,
        "CLOSING_REQUESTS_PER_BLOCK": sum(requests.values()) - written,
    }
    of_export = {"LISTS_S_PER_CLIP": grow("cpu_s", "export"), "PLACING_S_PER_CLIP": grow("tasks_cpu_s", "export")}
    return costs | of_export if exports else costs


def _project_time(request: BuildRequest, hours: int, nodes: int) -> Generator[str, None, overhead.RunSize]:
    hardware, files = parse_machine_spec(f"{_NODE},nodes={nodes}"), hours * 3600 // _FILE_S
    config, footage = request.recipe.make_config(hardware), FootageSize(hours * 3600, files, _FILE_S, PIXELS_PER_S_720P)
    sizes = pool_sizes(config.run, {kind: hardware.total(kind) for kind in hardware.nodes[0]}, config)
    work = estimate_curation_work(footage, config, find_slowest_gpu(hardware), MEASURED_COSTS)
    if request.target:
        work = add_export_work(work, BuildExport(request, config).clips, MEASURED_COSTS)
    fetched = footage.seconds * PIXELS_PER_S_720P * overhead.SOURCE_BYTES_PER_PIXEL
    counts = files, files, files, work.samples, overhead.estimate_num_blocks(hours, tokens=not request.target)
    more = {"remote_out": True, "prompts_s": work.closing_s, "clips": work.clips, "is_extracted_early": True}
    load = overhead.RunSize(*counts, work.dataset_bytes, work.export_bytes, fetched, **more).with_stills(request.stills)
    besides = overhead.estimate_overhead(load, nodes, hardware.total("CPU"))
    alone, whole = (
        estimate_wall_time(work, footage, hardware, config.run, sizes, each)
        for each in (overhead.BuildOverhead({}, {}), besides)
    )
    kind = f"for {request.target}, with {load.stills:,.0f} stills" if request.target else "with flow"
    yield f"projected for {hours:,} h in {files:,} files on S3, {work.samples:,.0f} samples {kind}, on {nodes} nodes:"
    for name, parts in (("side by side", whole.busy_s), ("added", {"encoding": whole.export_s, **whole.added_s})):
        yield f"  {name}: " + ", ".join(f"{part} {seconds / 3600:.2f} h" for part, seconds in parts.items() if seconds)
    all_h, curation_h = whole.seconds / 3600, alone.curation_s / 3600
    yield f"  all {all_h:.2f} h ÷ curation {curation_h:.2f} h = {all_h / curation_h:.2f}"
    if whole.export_s:
        ratio = whole.seconds / (alone.curation_s + whole.export_s)
        yield f"  with the encoding counted as curation, where it is done: {ratio:.2f}"
    return load


def _project_mib(small: Run, large: Run, load: overhead.RunSize) -> float:
    """The peak grows with the files until curation ends, and beyond that with the samples.

    In small builds, fixed buffers hide the latter. So it counts at least as the largest table: the face tracks, for stills.
    """
    early, late = (
        (pick(large["peak_mib"]) - pick(small["peak_mib"])) / (large["samples"] - small["samples"])
        for pick in (lambda peaks: peaks["engine"], lambda peaks: max(peaks.values()))
    )
    sample_mib = max(late - early, large["lanes_mib"] / large["samples"])
    return max(large["peak_mib"].values()) + early * SAMPLES_PER_VIDEO * load.files + sample_mib * load.samples
