"""The forecast of a plan, as it is printed."""

from collections.abc import Iterator, Sequence

from faceloom.building._exporting import make_precutter
from faceloom.building._forecast import overhead
from faceloom.building._forecast.footage import FootageSize, estimate_remaining_footage
from faceloom.building._forecast.gpus import A800
from faceloom.building._forecast.machines import find_slowest_gpu
from faceloom.building._forecast.measured import MEASURED_COSTS
from faceloom.building._forecast.pace import (
    CORES_LABEL,
    FACE,
    FLOW,
    GPUS_LABEL,
    LONGEST_PIECE_LABEL,
    MEASURE_WORKERS_LABEL,
    WallTimeEstimate,
    estimate_wall_time,
)
from faceloom.building._forecast.work import (
    PIXELS_PER_S_720P,
    WorkEstimate,
    add_export_work,
    estimate_curation_work,
    list_unknown_costs,
)
from faceloom.building._hardware import ClusterHardware
from faceloom.building._request import BuildRequest, ExportOptions
from faceloom.building.budget import _format_two_digits
from faceloom.curation._planning.pieces import compute_piece_s
from faceloom.curation.preflight import CurationPlan, PoolSizes, block_clips
from faceloom.exports.targets import target_of
from faceloom.host._plural import pluralize
from faceloom.shards._side_tables.prompts import read_prompts
from faceloom.storage.location import is_remote

_REMEDIES = {
    CORES_LABEL: "more of them would help",
    GPUS_LABEL: "more of them would help, or less work for them, such as a lower flow.scale",
    FACE: "more cores, and memory for them, would help",
    FLOW: "more of them would help (run.flow.workers), if there is memory for them",
    MEASURE_WORKERS_LABEL: "more of them would help (run.measure.workers)",
    LONGEST_PIECE_LABEL: "there is too little footage for all workers; --hours computes for more",
    overhead.WRITERS_LABEL: "more nodes would help",
    overhead.NETWORK_LABEL: "more nodes would help",
    overhead.DISPATCH_LABEL: "more and smaller nodes would help",
    overhead.DRIVER_LABEL: "several builds side by side would help",
}


def format_forecast(
    request: BuildRequest,
    options: ExportOptions | None,
    plan: CurationPlan,
    hardware: ClusterHardware,
    sizes: PoolSizes,
    hours: float | None,
) -> list[str]:
    """What the clips that ``plan`` has left will take on ``hardware``, or so many ``hours`` of such footage."""
    if (footage := estimate_remaining_footage(plan)) is None:
        return [f"no forecast: {'no clip that is left has a known length' if plan.blocks_left else 'no clip is left'}"]
    footage = footage.scale_to_duration(3600 * hours) if hours else footage
    gpu = find_slowest_gpu(hardware)
    work = estimate_curation_work(footage, plan.config, gpu or A800, MEASURED_COSTS)
    if request.target is not None and options is not None:
        precutter = make_precutter(request, options, plan.config)
        is_precut = precutter is not None and "reference" not in precutter.target.parts  # which needs the source again
        work = add_export_work(work, options.make_target(request.target), options, MEASURED_COSTS, is_precut=is_precut)
    load = _load_of(plan, footage, work, hours).with_stills(request.stills, len(request.person or ()))
    besides = overhead.estimate_overhead(load, max(1, len(hardware.nodes)), max(1.0, hardware.total("CPU")))
    pace = estimate_wall_time(work, footage, hardware, plan.config.run, sizes, besides)
    rows = _rows(footage, work, pace)
    if GPUS_LABEL in pace.busy_s:
        name = gpu.name if gpu else f"{A800.name}, because yours is not known"
        rows["GPU times"] = f"from counted operations and assumed speeds for the model {name}"
    if load.fetched_bytes or load.remote_out:
        fetched = f", and {_size(load.fetched_bytes)} of footage" if load.fetched_bytes else ""
        rows["assumed"] = (
            f"{1000 * overhead.REQUEST_LATENCY_S:g} ms per request, {_size(overhead.STREAM_BYTES_PER_S)}/s per transfer, "
            f"{_size(overhead.NODE_BYTES_PER_S)}/s per node{fetched}"
        )
    left_out = [*list_unknown_costs(plan.config), *_uncounted_options(request, options, plan)]
    rows["not counted"] = "; ".join([*left_out, "model downloads, slow disks and retries"])
    return [
        "forecast (computed, not measured; --plan --sample N measures your footage on your hardware):",
        *(f"  {name + ':':13}{text}" for name, text in rows.items()),
    ]


def _load_of(plan: CurationPlan, footage: FootageSize, work: WorkEstimate, hours: float | None) -> overhead.RunSize:
    files: float = plan._original_manifest.clips
    unread: float = footage.unread
    blocks: float = plan.blocks_left
    if hours:
        files = footage.seconds / footage.clip_s if footage.clip_s else footage.pieces
        unread = files if footage.clip_s else 0
    if hours or unread:
        step_s = compute_piece_s(plan.config)
        tokens = plan.config.face.encoder != "none"
        by_length = overhead.estimate_num_blocks(footage.seconds / 3600, step_s, tokens=tokens) if plan._pieces else 1.0
        blocks = max(by_length, footage.pieces / block_clips(round(footage.pieces)))
    source_bytes = footage.seconds * (footage.pixels_per_s or PIXELS_PER_S_720P) * overhead.SOURCE_BYTES_PER_PIXEL
    return overhead.RunSize(
        files=files,
        unread=unread if plan._pieces else 0,
        pieces=footage.pieces,
        samples=work.samples,
        blocks=blocks,
        dataset_bytes=work.dataset_bytes,
        export_bytes=work.export_bytes,
        fetched_bytes=source_bytes * plan._original_manifest._has_urls(),
        remote_out=is_remote(plan.out),
        prompts_s=work.closing_s,
        clips=work.clips,
        is_precut=work.is_precut,
    )


def _rows(footage: FootageSize, work: WorkEstimate, pace: WallTimeEstimate) -> dict[str, str]:
    length = f"{footage.seconds / 3600:,.1f} h" if footage.seconds >= 3600 else _time(footage.seconds)
    size = "of unknown size, taken to be"
    if footage.pixels_per_s:
        size = f"with {_format_two_digits(footage.pixels_per_s / PIXELS_PER_S_720P)} times the pixels of"
    unread = f"; the mean length is assumed for {pluralize(footage.unread, 'clip')}" if footage.unread else ""
    phases = {"curation": pace.curation_s, "export": pace.export_s}
    phases |= {name: seconds for name, seconds in pace.added_s.items() if seconds >= 1}
    busy = {
        name: 100 * seconds / pace.curation_s for name, seconds in pace.busy_s.items() if name != LONGEST_PIECE_LABEL
    }
    busy = {name: share for name, share in busy.items() if share >= 0.5 or name == CORES_LABEL}
    exported = f", of which the export has {_size(work.export_bytes)}" if work.export_bytes else ""
    return {
        "footage": f"{length}, {size} 720p at 30 fps{unread}",
        "time": f"{_time(pace.seconds)}, or {_format_two_digits(footage.seconds / pace.seconds)} h of footage per hour",
        "of that": ", ".join(f"{name} {_time(seconds)}" for name, seconds in phases.items() if seconds),
        "samples": _format_two_digits(round(work.samples)),
        "storage": _size(work.dataset_bytes + work.export_bytes) + exported,
        "bottleneck": _bottleneck(pace),
        "busy": ", ".join(f"{name} {share:.0f} %" for name, share in busy.items()) + " during curation",
        "based on": f"the yield and CPU times of {MEASURED_COSTS.source}",
    }


def _bottleneck(pace: WallTimeEstimate) -> str:
    if pace.added_s[overhead.CLOSING_STEPS_LABEL] > max(pace.curation_s, pace.export_s):
        return f"the {overhead.CLOSING_STEPS_LABEL}; {_REMEDIES[overhead.DRIVER_LABEL]}"
    if pace.export_s > pace.curation_s:
        return f"cores, in the export; {_REMEDIES[CORES_LABEL]}"
    return f"{pace.bottleneck}; {_REMEDIES[pace.bottleneck]}"


def _uncounted_options(request: BuildRequest, options: ExportOptions | None, plan: CurationPlan) -> Iterator[str]:
    stored = read_prompts(request.dataset)
    captioner = stored.captioner if stored and request.captioner is None else request.captioner
    if captioner and str(captioner).lower() != "none":
        yield "the captioner"
    if plan.done:
        yield "the closing steps for the samples of earlier runs"
    if request.target is not None:
        if plan.done:
            yield "exporting the samples of earlier runs"
        if target_of(request.target, None)._has_transcripts and "transcript" not in plan.config.measures:
            yield "transcripts"
    caps = options.selection.limits if options and options.selection else {}
    saving = {"--reuse": request.reuse, "--person": request.person, **caps}
    yield from (f"what {option} saves" for option, given in saving.items() if given and option != "--take")


def _time(seconds: float) -> str:
    return _in_units(seconds, [(3600, "h"), (60, "min"), (1, "s")])


def _size(size: float) -> str:
    return _in_units(size, [(1e12, "TB"), (1e9, "GB"), (1e6, "MB")])


def _in_units(value: float, units: Sequence[tuple[float, str]]) -> str:
    unit, name = next((each for each in units if value >= each[0]), units[-1])
    return f"{_format_two_digits(value / unit)} {name}"
