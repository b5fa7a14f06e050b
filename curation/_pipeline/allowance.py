"""How long a face worker may take for a clip, which is known only once the clip has been opened."""

from dataclasses import replace

from faceloom.curation._analyse.sampling import pixels_in_span
from faceloom.curation._pipeline.clip import selects_all_windows
from faceloom.curation._select.tiles import _MEASURED_STEP
from faceloom.curation.config import CurationConfig, own_measures
from faceloom.curation.footage.video import _MAX_CLIP_HOURS, OversizedVideoError, Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.shards.schema import HEIGHT, WIDTH


def compute_extra_deadline_s(clip: Clip, probed: Probe, config: CurationConfig) -> float:
    """The seconds that ``clip`` gets on top of ``run.face.deadline_s``. Raises the errors of :func:`pixels_in_span`."""
    pixels = pixels_in_span(probed, clip) + _skipped_pixels(probed, clip)
    people = 1
    if selects_all_windows(clip, config):  # each person is followed, and all their frames may become samples
        people = int(config.character.max_people) if config.character.each and clip.box is None else 1
        pixels += round(people * _span_s(clip, probed) * config.video.fps) * HEIGHT * WIDTH
        exported = max((width * height for width, height in config.export.sizes), default=0)
        pixels += round(people * _span_s(clip, probed) * config.export.fps) * exported
    return pixels / 1e9 * config.run.face.deadline_s_per_gigapixel + people * _measuring_s(clip, probed, config)


def check_clip_duration(clip: Clip, probed: Probe) -> None:
    """Raise :class:`OversizedVideoError` if ``clip`` lasts longer than is supported."""
    if (hours := _span_s(clip, probed) / 3600) > _MAX_CLIP_HOURS:
        raise OversizedVideoError(
            f"{clip.path} lasts {hours:.1f} hours, but at most {_MAX_CLIP_HOURS} are supported; split it, or list spans of it"
        )


def _measuring_s(clip: Clip, probed: Probe, config: CurationConfig) -> float:
    """What the added measures may take. If they reject every window, they see them all."""
    stride = _MEASURED_STEP if selects_all_windows(clip, config) else config.window.stride
    windows = 1 + _span_s(clip, probed) * config.video.fps / stride
    if len(config.export.frames) > 1:
        windows *= 2  # the shortest is tried where a longer one is rejected
    return windows * (2 if config.window.longer_s else 1) * sum(own.window_s for own in own_measures(config))


def _span_s(clip: Clip, probed: Probe) -> float:
    return max(0.0, min(probed.duration_s, clip.t1_s or probed.duration_s) - clip.t0_s)


def _skipped_pixels(probed: Probe, clip: Clip) -> int:
    """The pixels in front of ``clip`` that are decoded too, because its file can be read only from the start."""
    if (probed.timed and not probed.joined) or not clip.t0_s:
        return 0
    return pixels_in_span(probed, replace(clip, t0_s=0.0, t1_s=clip.t0_s))
