"""Makes one video or picture of the review page. It runs in a worker."""

import json
import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, get_args

import cv2
import numpy as np

from faceloom._review.media import sound as media_sound
from faceloom._review.media.jobs import MAX_STRETCH_VIDEO_S, MediaFile, MediaRequest, OverlaySignal
from faceloom._review.media.lookup import SAMPLE_FILE, MediaLookup
from faceloom._review.media.signals import overlay_signal
from faceloom.audit.page._sources import format_error_note
from faceloom.audit.page._stills import encode_thumbnail
from faceloom.curation.footage._photo_file import probe_photo, shrink_photo
from faceloom.curation.footage.containers import _find_video_stream, open_footage
from faceloom.curation.footage.mp4 import Mp4Writer, _write_with_sound
from faceloom.curation.footage.video import FrameReader, Probe, VideoError, _part_at, in_span, probe, sample_indices
from faceloom.errors import UserError
from faceloom.exports._cutting.timeline import align_meta_times
from faceloom.exports.cutting import long_enough
from faceloom.exports.plan import read_record
from faceloom.shards.index import DamageError

_LONGEST_PX, _FOOTAGE_PX = 640, 960  # OpenCV halves 1080p much faster than it scales it to another size
_MOST_FPS, _MOST_FRAMES = 30.5, 310
"""Of a stretch. Beyond them, only every second or third frame is shown, so that nobody waits long."""
_CRF = 21
_PRESET = "ultrafast"
_KEYFRAME_EVERY = 15  # frames; scrubbing decodes from the last keyframe
_PORTRAIT_PX = 160
_PORTRAIT_QUALITY = 85
_LARGE_QUALITY = 92
_AROUND = 1.6
"""The side of a portrait, in sides of the face."""
_BOX = (255, 210, 0)
# H.264 that all browsers play. Lossless video has another profile.
_PROFILES = ("Constrained Baseline", "Baseline", "Main", "High")


def make_media_file(job: MediaRequest) -> MediaFile | str:
    """The file that ``job`` asks for, or why there is none."""
    cv2.setNumThreads(1)  # the workers already run in parallel
    try:
        with closing(MediaLookup(job)) as lookup:
            if job.kind == "video":
                path = _sample_video(lookup) if lookup.is_sample else _stretch_video(lookup)
            elif job.kind in get_args(OverlaySignal):
                path = _signal_video(lookup)
            elif job.kind == "footage":
                path = _stretch_video(lookup, _FOOTAGE_PX, math.inf)
            elif job.kind == "scene":
                path = job.folder / "scene.json"
                path.write_text(json.dumps(_describe_scene(lookup)), "utf-8")
            else:
                path = job.folder / "picture.jpg"
                path.write_bytes({"still": _still, "portrait": _portrait}.get(job.kind, _picture)(lookup))
        for other in set(job.folder.iterdir()) - {path}:
            other.unlink()
    except (UserError, DamageError) as error:
        return str(error)
    except Exception as error:  # a decoder may raise anything
        return format_error_note(error)
    return MediaFile(path, lookup.versions)


def _sample_video(lookup: MediaLookup) -> Path:
    out = lookup.job.folder / "video.mp4"
    if (exported := lookup.find_exported_video()) is not None:
        return _playable(exported, out, partial(media_sound.read_export_audio, lookup))
    return _playable(lookup.copy_sample_video(), out, partial(media_sound.read_sample_audio, lookup))


def _signal_video(lookup: MediaLookup) -> Path:
    video, frames = overlay_signal(lookup, lookup.job.kind)
    probed = probe(str(video))
    fps = probed.fps or 1.0
    duration_s = probed.duration_s + 1 / fps
    if probed.has_audio:
        sound = media_sound.read_file_audio(video, float(probed.pts_s[0]), duration_s)
    else:
        sound = (media_sound.read_sample_audio if video.name == SAMPLE_FILE else media_sound.read_export_audio)(
            lookup, duration_s
        )
    return _written(lookup.job.folder / "video.mp4", frames, fps, sound)


def _playable(video: Path, out: Path, missing_sound: Callable[[float], np.ndarray | None]) -> Path:
    """``video`` itself if browsers play it and no sound can be added; else ``out``, with as little changed as possible."""
    probed = probe(str(video))
    with open_footage(probed.path) as container:
        stream = _find_video_stream(container)
        assert stream is not None
        is_seen = "mp4" in container.format.name and probed.codec == "h264" and stream.profile in _PROFILES
        is_heard = all(track.codec_context and track.codec_context.name == "aac" for track in container.streams.audio)
    if is_seen and is_heard and probed.has_audio:
        return video
    fps = probed.fps or 1.0
    start_s = float(probed.pts_s[0])
    duration_s = probed.duration_s + 1 / fps
    sound = media_sound.read_file_audio(video, start_s, duration_s) if probed.has_audio else missing_sound(duration_s)
    if not is_seen:
        frames = FrameReader(_scaled(probed, 0, math.inf)).frames(sample_indices(probed.pts_s, fps))
        return _written(out, frames, fps, sound)
    if sound is None:
        return video
    _write_with_sound(probed.path, sound, start_s, str(out))
    return out


def _stretch_video(lookup: MediaLookup, longest_px: int = _LONGEST_PX, most_frames: float = _MOST_FRAMES) -> Path:
    probed = lookup.open_showable_source()
    span, middle = _frames_of(probed, *lookup.span)
    times_s = probed.pts_s[span]
    source_fps = probed.fps or 1.0
    frames = (times_s[-1] - times_s[0]) * source_fps + 1
    fps = source_fps / math.ceil(max(source_fps / _MOST_FPS, frames / most_frames))
    shown = span[sample_indices(times_s, fps)]
    sound = media_sound.read_stretch_audio(lookup, probed, float(times_s[0]), len(shown) / fps)
    return _written(lookup.job.folder / "video.mp4", _boxed(lookup, probed, shown, middle, longest_px), fps, sound)


def _describe_scene(lookup: MediaLookup) -> dict[str, Any]:
    probed = lookup.open_showable_source()
    span, middle = _frames_of(probed, *lookup.span)
    part = _part_at(probed, middle)
    frame_s = 1 / (probed.fps or 1.0)
    first_s, last_s = (probed.pts_s[span[[0, -1]]] - probed.pts_s[0]).tolist()
    scene = {"shown_s": [first_s, last_s + frame_s], "source_wh": [part.width, part.height], "frame_s": frame_s}
    if lookup.row["outcome"] != "kept":
        return scene
    meta = json.loads(lookup.read_sample_field("meta.json"))
    if lookup.job.export is not None:
        record = read_record(lookup.job.export)
        meta = long_enough(meta, record.target.fps, record.target.written(record.frames))
    times_s = align_meta_times(meta, probed)["pts_s"][: meta["n_valid"]]
    x, y, width, height = (side * part.width / meta["source_wh"][0] for side in meta.get("framed", meta)["crop_xywh"])
    is_inside = min(x, y, part.width - x - width, part.height - y - height) > -1  # a sample may have bars
    clip = {"start": times_s[0] - probed.pts_s[0], "seconds": meta.get("last_pts_s", times_s[-1]) - times_s[0]}
    return scene | {"clip": clip | {"crop": [x, y, width, height] if is_inside else None}}


def _still(lookup: MediaLookup) -> bytes:
    if lookup.is_sample:
        # The first frame needs no other to be decoded.
        video = lookup.find_exported_video() or lookup.copy_sample_video()
        return encode_thumbnail(next(FrameReader(probe(str(video))).frames([0])))
    probed = lookup.open_showable_source()
    _, middle = _frames_of(probed, *lookup.span)
    return encode_thumbnail(next(_boxed(lookup, probed, np.array([middle]), middle, _LONGEST_PX)))


def _picture(lookup: MediaLookup) -> bytes:
    file = lookup.job.item.file
    probed = probe_photo(str(lookup.find_still_file(file))) if file else lookup.open_showable_source()
    at = 0 if lookup.job.item.t0_s is None else _frames_of(probed, *lookup.span)[1]
    picture = next(FrameReader(shrink_photo(probed) if probed._photo else _scaled(probed, at, math.inf)).frames([at]))
    if lookup.job.kind == "small":
        return encode_thumbnail(picture)
    return bytes(cv2.imencode(".jpg", picture[..., ::-1], [cv2.IMWRITE_JPEG_QUALITY, _LARGE_QUALITY])[1])


def _portrait(lookup: MediaLookup) -> bytes:
    if lookup.is_sample:
        return _aligned_face(lookup, lookup.row["clip_id"])
    if (
        "://" in lookup.row["path"] and (sample := lookup.find_overlapping_sample()) is not None
    ):  # spares fetching a whole video
        return _aligned_face(lookup, sample)
    # A lane has one box for all its time, and whoever moves is not in it.
    best = lookup.find_best_look()
    span, face = ((best[0], best[0]), best[1]) if best else (lookup.span, [*(lookup.job.item.face or (0, 0, 1, 1))])
    try:
        probed = lookup.open_showable_source()
        _, middle = _frames_of(probed, *span)
        frame = next(FrameReader(_scaled(probed, middle, math.inf)).frames([middle]))
    except (UserError, VideoError):
        if (sample := lookup.find_overlapping_sample()) is None:
            raise
        return _aligned_face(lookup, sample)
    size = np.array(frame.shape[1::-1])
    low, high = np.reshape(face, (2, 2)) * size
    side = int(np.clip(_AROUND * max(high - low), 1, min(size)))
    x, y = np.clip((low + high - side) / 2, 0, size - side).astype(int)
    return _portrait_jpeg(frame[y : y + side, x : x + side, ::-1])


def _aligned_face(lookup: MediaLookup, sample: str) -> bytes:
    face = cv2.imdecode(np.frombuffer(lookup.read_sample_field("face.jpg", sample), np.uint8), cv2.IMREAD_COLOR)
    if face is None:
        raise UserError("the face of its sample is not a valid JPEG")
    return _portrait_jpeg(face)


def _portrait_jpeg(square_bgr: np.ndarray) -> bytes:
    how = cv2.INTER_AREA if len(square_bgr) > _PORTRAIT_PX else cv2.INTER_CUBIC
    small = cv2.resize(square_bgr, (_PORTRAIT_PX, _PORTRAIT_PX), interpolation=how)
    return bytes(cv2.imencode(".jpg", small, [cv2.IMWRITE_JPEG_QUALITY, _PORTRAIT_QUALITY])[1])


def _frames_of(probed: Probe, t0_s: float, t1_s: float | None) -> tuple[np.ndarray, int]:
    """The numbers of the frames in the middle :data:`MAX_STRETCH_VIDEO_S` of a time, at least one, and that of its middle."""
    end_s = probed.duration_s + 1 / (probed.fps or 1.0)
    if not 0 <= t0_s < end_s:
        raise UserError(f"its source ends at {end_s:.1f} s, before this time")
    t1_s = end_s if t1_s is None else min(max(t0_s, t1_s), end_s)
    middle_s = (t0_s + t1_s) / 2
    half_s = min(t1_s - t0_s, MAX_STRETCH_VIDEO_S) / 2
    middle = int(np.searchsorted(probed.pts_s - probed.pts_s[0], middle_s + 1e-6, "right")) - 1
    span = in_span(probed.pts_s, middle_s - half_s, middle_s + half_s)
    return (span, max(middle, int(span[0]))) if len(span) else (np.array([middle]), middle)


def _scaled(probed: Probe, frame: int, longest_px: float) -> Probe:
    """``probed`` in the shape that it has at ``frame``, with even sides of at most ``longest_px``."""
    part = shrink_photo(probed) if probed._photo else _part_at(probed, frame)
    scale = min(1.0, longest_px / max(part.width, part.height))
    width, height = (max(2, round(side * scale / 2) * 2) for side in (part.width, part.height))
    return replace(probed, width=width, height=height)


def _boxed(lookup: MediaLookup, probed: Probe, shown: np.ndarray, middle: int, longest_px: int) -> Iterator[np.ndarray]:
    """The frames ``shown``, scaled down, with a box round the item's face."""
    small = _scaled(lookup.decomb(probed, shown), middle, longest_px)
    face = lookup.job.item.face
    for frame in FrameReader(small).frames(shown):
        if face is None:
            yield frame
        else:
            low, high = (np.reshape(face, (2, 2)) * (small.width, small.height)).round().astype(int).tolist()
            yield cv2.rectangle(frame.copy(), low, high, _BOX, 2)


def _written(out: Path, frames: Iterable[np.ndarray], fps: float, sound: np.ndarray | None) -> Path:
    blocks = iter(() if sound is None else (sound,))
    with Mp4Writer(str(out), fps, blocks, crf=_CRF, preset=_PRESET, faststart=True, quick=True) as writer:
        writer._video.codec_context.gop_size = _KEYFRAME_EVERY
        for frame in frames:
            writer.add(frame)
    return out
