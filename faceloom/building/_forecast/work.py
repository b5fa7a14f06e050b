"""The work that some footage gives under a build's settings, however many workers share it."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from faceloom.building._forecast import operations
from faceloom.building._forecast.costs import MeasuredCosts
from faceloom.building._forecast.footage import FootageSize
from faceloom.building._forecast.gpus import GpuKind
from faceloom.building._forecast.yields import YieldEstimate, estimate_yield
from faceloom.building._hardware import _WHISPER_CPU_S_PER_S, _get_whisper_model
from faceloom.building._request import ExportOptions
from faceloom.curation.config import CurationConfig, _list_packaged_measures
from faceloom.exports._cutting.landmarks import MEASURED
from faceloom.exports._targets.sizes import area
from faceloom.exports.cutting import _has_skeleton
from faceloom.exports.targets import Target
from faceloom.shards import schema

PIXELS_PER_S_720P = 1280 * 720 * 30
"""In a second. Footage of unknown size counts as this."""
_TOKEN_BYTES = 2 * schema.FACE_TOKENS * schema.FACE_DIM
_FLOW_BYTES = 2 * schema.LATENT_FRAMES * schema.LATENT_HEIGHT * schema.LATENT_WIDTH
_SKELETON_S = 0.026 * 30
"""CPU seconds per exported second, by bench.skeleton."""
_LANDMARKS_S, _DRAWING_S = 0.008, 13.0
"""CPU seconds per exported frame, and per gigapixel of a control video or mask: the parts of bench.control_cost's time."""
_FRAME_BYTES = {"control": 4600, "face_mask": 2100, "keep_mask": 2100, "lip_mask": 1900, "landmarks": 6009}
"""The videos' are means of four real clips at 480p."""
_TOKENS_PER_S = 4
"""Of speech; an assumption."""


@dataclass(frozen=True)
class WorkEstimate:
    """Seconds of one core or, where the name says so, of one GPU."""

    samples: float
    face_s: float
    flow_s: float
    flow_gpu_s: float = 0.0
    whisper_gpu_s: float = 0.0
    ray_s: float = 0.0
    export_s: float = 0.0
    closing_s: float = 0.0
    fixed_s: float = 0.0
    dataset_bytes: float = 0.0
    export_bytes: float = 0.0
    clips: float = 0.0
    is_precut: bool = True
    decoding_s: float = 0.0
    """For each second of footage."""
    filled: float = 1.0
    """As in :class:`YieldEstimate`."""


def estimate_curation_work(
    footage: FootageSize, config: CurationConfig, gpu: GpuKind, costs: MeasuredCosts
) -> WorkEstimate:
    """The work of making the dataset. ``gpu`` counts only for the pools that have GPUs in ``config``."""
    kind = costs.for_trainer if config.export.sizes else costs.dataset
    seconds = footage.seconds
    given = estimate_yield(footage, config, kind.kept, costs.faces)
    samples = given.samples
    window_s = given.filled * config.window.frames / config.video.fps
    decoding_s = kind.decoding_s * (footage.pixels_per_s or PIXELS_PER_S_720P) / 1e9
    audio_s = (costs.dataset if config.sound.measure else costs.for_trainer).audio_s
    whisper_s, whisper_gpu_s = _transcribing(config, window_s, gpu)
    flow_s, flow_gpu_s = _finishing(config, gpu, costs, given)
    analysis_bytes = seconds * kind.analysis_bytes * config.run.store_analysis
    return WorkEstimate(
        samples=samples,
        face_s=seconds * (decoding_s + kind.analysis_s + audio_s) + samples * (kind.sample_s + whisper_s),
        flow_s=samples * flow_s,
        flow_gpu_s=samples * flow_gpu_s,
        whisper_gpu_s=samples * whisper_gpu_s,
        ray_s=seconds * kind.ray_s,
        closing_s=samples * kind.closing_s,
        fixed_s=kind.fixed_s,
        dataset_bytes=samples * (given.filled * kind.sample_bytes + estimate_feature_bytes(config)) + analysis_bytes,
        decoding_s=decoding_s,
        filled=given.filled,
    )


def add_export_work(
    work: WorkEstimate, target: Target, options: ExportOptions, costs: MeasuredCosts, *, is_precut: bool = True
) -> WorkEstimate:
    """``work``, and the longest clip that fits each of its samples, as far as ``--take`` has room."""
    length = max(work.filled * target.written(options.frames[-1]), target.written(options.frames[0]))
    clips = work.samples
    if options.selection and (take := options.selection.take):
        clips = min(clips, take.value * target.fps / length if take.unit == "s" else take.value)
    size = target.sizes_of(options.size)[0] if options.size else (schema.WIDTH, schema.HEIGHT)
    pixels = area(size) * len(target.parts & {"video", "driver"}) + schema.FACE_SIZE**2 * ("face" in target.parts)
    gigapixels = clips * length * pixels / 1e9
    second_s = _SKELETON_S * _has_skeleton(target) + work.decoding_s * (not is_precut)
    export_s = gigapixels * costs.export_s + second_s * clips * length / target.fps
    if measured := target.parts & MEASURED:
        export_s += clips * length * (_LANDMARKS_S + _DRAWING_S * len(measured - {"landmarks"}) * area(size) / 1e9)
    export_bytes = gigapixels * costs.export_bytes + clips * length * sum(_FRAME_BYTES[part] for part in measured)
    return replace(work, export_s=export_s, export_bytes=export_bytes, clips=clips, is_precut=is_precut)


def estimate_feature_bytes(config: CurationConfig) -> int:
    """Of a sample's flow and tokens."""
    return _FLOW_BYTES * (config.flow.model != "none") + _TOKEN_BYTES * (config.face.encoder != "none")


def list_unknown_costs(config: CurationConfig) -> Iterator[str]:
    """The networks and measures of ``config`` whose costs are not known."""
    counted = _list_packaged_measures(config) & {"acoustics", "backlight", "company", "cover", "picture", "speaker"}
    counted |= {"transcript"} if _get_whisper_model(config) else set()
    yield from (f"the measure {name}" for name in config.measures if name not in counted)
    used = {
        "SMIRK": config.landmarks.backend == "smirk",
        "MTCNN": config.census.detector != "blazeface",
        "SyncNet": bool(config.sound.syncnet),
        "the search for text": bool(config.text.wanted_by),
    }
    yield from (name for name in used if used[name])


def _finishing(config: CurationConfig, gpu: GpuKind, costs: MeasuredCosts, given: YieldEstimate) -> tuple[float, float]:
    """The CPU and GPU seconds of a sample in the flow pool."""
    flow = config.flow
    face = config.face
    statistics_s = costs.coarse_s if flow.coarse else costs.statistics_s
    cpu_s = costs.face_s + statistics_s * (flow.model != "none")
    gpu_s = 0.0
    raft = operations.count_raft_operations(flow, costs.width, max(2, round(given.filled * costs.frames)))
    if config.run.flow.gpus and flow.device != "cpu":
        gpu_s += gpu.estimate_seconds(raft, tensor_cores=flow.dtype in ("tf32", "bf16"))
    else:
        cpu_s += costs.raft_s * raft.flop / 1e12
    faces = (face.encoder == "siglip") * (given.faces if face.per == "shot" else 1.0)
    if config.run.flow.gpus and face.device != "cpu":
        return cpu_s, gpu_s + faces * gpu.estimate_seconds(operations.count_siglip_operations())
    return cpu_s + faces * costs.siglip_s, gpu_s


def _transcribing(config: CurationConfig, window_s: float, gpu: GpuKind) -> tuple[float, float]:
    """The CPU and GPU seconds of a window's words."""
    if (model := _get_whisper_model(config)) is None:
        return 0.0, 0.0
    if config.run.measure.gpus or config.run.face.gpus:
        return 0.0, gpu.estimate_seconds(operations.count_whisper_operations(model, _TOKENS_PER_S * window_s))
    return _WHISPER_CPU_S_PER_S[model] * window_s, 0.0
