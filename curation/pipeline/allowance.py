"""Compute how long a face worker may take for a video, which is known only once the video's file has been opened."""

from dataclasses import replace

from faceloom.curation.analysis.sampling import pixels_in_span
from faceloom.curation.config import CurationConfig, own_measures
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.selection.tiles import MEASURED_STEP
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.video.errors import OversizedVideoError
from faceloom.video.probe import MAX_VIDEO_HOURS, Probe


def compute_extra_deadline_s(clip: Clip, probed: Probe, config: CurationConfig) -> float:
    """Return the seconds that ``clip`` gets on top of ``run.face.deadline_s``.

    They grow with the pixels to decode and encode, and with the time of the user's measures. The errors of
    :func:`pixels_in_span` are passed on.
    """
    pixels = pixels_in_span(probed, clip) + _count_skipped_pixels(probed, clip)

    # Each person is tracked, and all of their frames may become samples. ``character.each`` tracks everybody, unless
    # the video's ``box`` singles out one face.
    num_people = int(config.character.max_people) if config.character.each and clip.box is None else 1
    pixels += round(num_people * _compute_clip_duration_s(clip, probed) * config.video.fps) * HEIGHT * WIDTH
    export_frame_pixels = max((width * height for width, height in config.export.sizes), default=0)
    pixels += round(num_people * _compute_clip_duration_s(clip, probed) * config.export.fps) * export_frame_pixels
    return pixels / 1e9 * config.run.face.deadline_s_per_gigapixel + num_people * _estimate_measure_time_s(
        clip, probed, config
    )


def check_video_duration(clip: Clip, probed: Probe) -> None:
    """Raise :class:`OversizedVideoError` if ``clip`` lasts longer than is supported."""
    if (hours := _compute_clip_duration_s(clip, probed) / 3600) > MAX_VIDEO_HOURS:
        raise OversizedVideoError(
            f"{clip.path} lasts {hours:.1f} hours, but at most {MAX_VIDEO_HOURS} are supported; split it, or list "
            "shorter segments of it"
        )


def _estimate_measure_time_s(clip: Clip, probed: Probe, config: CurationConfig) -> float:
    """Return how long the user's measures may take for one person. In the worst case, they see and reject every window."""
    num_windows = 1 + _compute_clip_duration_s(clip, probed) * config.video.fps / MEASURED_STEP
    if len(config.export.frames) > 1:
        num_windows *= 2  # Where a longer window is rejected, the shortest one is tried too.

    # With ``window.longer_s``, longer windows around the samples are measured too. ``window_s`` is the time that a
    # measure declares for one window.
    return (
        num_windows * (2 if config.window.longer_s else 1) * sum(measure.window_s for measure in own_measures(config))
    )


def _compute_clip_duration_s(clip: Clip, probed: Probe) -> float:
    """Return the duration of the video's time span, limited to what the file has."""
    return max(0.0, min(probed.duration_s, clip.t1_s or probed.duration_s) - clip.t0_s)


def _count_skipped_pixels(probed: Probe, clip: Clip) -> int:
    """Return the pixels before ``clip`` that must be decoded too, because its file can be read only from the start."""
    # Seeking is possible if the file has timestamps (``timed``), and is not several recordings in one file
    # (``joined``).
    if (probed.timed and not probed.joined) or not clip.t0_s:
        return 0
    return pixels_in_span(probed, replace(clip, t0_s=0.0, t1_s=clip.t0_s))
