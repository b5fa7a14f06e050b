"""Make one video or image for the review page. This runs in a worker process."""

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

from faceloom.audit.page.stills import encode_square, encode_thumbnail
from faceloom.audit.sources import format_error_note
from faceloom.errors import UserError
from faceloom.exports.migrations.samples import align_meta_times
from faceloom.exports.record import read_record
from faceloom.review.media import sound as media_sound
from faceloom.review.media.jobs import MAX_STRETCH_VIDEO_S, MediaFile, MediaRequest, OverlaySignal
from faceloom.review.media.lookup import SAMPLE_FILE, MediaLookup
from faceloom.review.media.signals import overlay_signal
from faceloom.shards.format.longer_span import long_enough
from faceloom.shards.index import DamageError
from faceloom.video.containers import find_video_stream, open_footage
from faceloom.video.errors import VideoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import in_span, sample_indices
from faceloom.video.mp4 import Mp4Writer, write_with_sound
from faceloom.video.photo_file import probe_photo, shrink_photo
from faceloom.video.probe import Probe, find_size_span, probe

_PREVIEW_SIDE_PX = 640
"""The maximum length of the longer side of a stretch's video."""
_EDITOR_SIDE_PX = 960
"""The maximum length of the longer side in the trim editor. OpenCV halves 1080p much faster than it scales it to other
sizes.
"""
_MAX_STRETCH_FPS = 30.5
"""The maximum frame rate of a stretch's video. A higher one is divided by a whole number, to keep the wait short."""
_MAX_STRETCH_FRAMES = 310
"""The number of frames above which a stretch's video skips frames, to keep the wait short."""
_CRF = 21
_PRESET = "ultrafast"
_KEYFRAME_INTERVAL = 15
"""The number of frames between keyframes. It is small because scrubbing decodes from the last keyframe."""
_PORTRAIT_PX = 160
_PORTRAIT_JPEG_QUALITY = 85
_LARGE_JPEG_QUALITY = 92
_PORTRAIT_FACE_SCALE = 1.6
"""The side of a portrait's crop, as a multiple of the longer side of the face box."""
_FACE_BOX_RGB = (255, 210, 0)
_BROWSER_H264_PROFILES = ("Constrained Baseline", "Baseline", "Main", "High")
"""The H.264 profiles that all browsers play. Lossless video has another one."""


def make_media_file(job: MediaRequest) -> MediaFile | str:
    """Make the file that a request asks for. Return it with the versions of its inputs, or return a message that says
    why it failed.
    """
    cv2.setNumThreads(1)  # The workers already run in parallel.
    try:
        with closing(MediaLookup(job)) as lookup:
            if job.kind == "video":
                path = _make_sample_video(lookup) if lookup.is_sample else _make_stretch_video(lookup)
            elif job.kind in get_args(OverlaySignal):
                path = _make_overlay_video(lookup)
            elif job.kind == "footage":
                # This is the trim editor's video, which is larger. A trim must lie within it, so it is not shortened.
                path = _make_stretch_video(lookup, _EDITOR_SIDE_PX, max_frames=math.inf, max_s=math.inf)
            elif job.kind == "scene":
                path = job.folder / "scene.json"
                path.write_text(json.dumps(_describe_scene(lookup)), "utf-8")
            else:
                # The kind ``still`` is a video's thumbnail. A training still is requested as ``small`` or ``large``.
                path = job.folder / "picture.jpg"
                path.write_bytes(
                    {"still": _make_thumbnail, "portrait": _make_portrait}.get(job.kind, _make_still_image)(lookup)
                )
        for intermediate_file in set(job.folder.iterdir()) - {path}:
            intermediate_file.unlink()
    except (UserError, DamageError) as error:
        return str(error)
    except Exception as error:  # A decoder may raise any exception.
        return format_error_note(error)
    return MediaFile(path, lookup.versions)


def _make_sample_video(lookup: MediaLookup) -> Path:
    """Return a video of the item's sample that browsers can play, made from the exported clip if there is one."""
    out = lookup.job.folder / "video.mp4"
    if (exported := lookup.find_exported_video()) is not None:
        return _make_playable(exported, out, partial(media_sound.read_export_audio, lookup))
    return _make_playable(lookup.copy_sample_video(), out, partial(media_sound.read_sample_audio, lookup))


def _make_overlay_video(lookup: MediaLookup) -> Path:
    """Encode the sample's video with the requested overlay drawn on it, and return its path."""
    video, frames = overlay_signal(lookup, lookup.job.kind)
    probed = probe(str(video))
    fps = probed.fps or 1.0
    duration_s = probed.duration_s + 1 / fps

    # The overlay is drawn on the sample's own video or on the exported clip, and the file's name says which.
    if probed.has_audio:
        audio = media_sound.read_file_audio(video, float(probed.pts_s[0]), duration_s)
    else:
        audio = (media_sound.read_sample_audio if video.name == SAMPLE_FILE else media_sound.read_export_audio)(
            lookup, duration_s
        )
    return _write_video(lookup.job.folder / "video.mp4", frames, fps, audio)


def _make_playable(video: Path, out: Path, read_missing_audio: Callable[[float], np.ndarray | None]) -> Path:
    """Return a version of a video that browsers can play, with audio if there is any, changing as little as possible.

    Args:
        out: Where to write a converted video. The frames are encoded again only if browsers cannot play them.
        read_missing_audio: Given a duration in seconds, returns the audio for a video that has no audio track, or None.

    Returns:
        ``video`` itself if browsers play it and no audio can be added or converted, and otherwise ``out``.
    """
    probed = probe(str(video))
    with open_footage(probed.path) as container:
        stream = find_video_stream(container)
        assert stream is not None
        is_video_playable = (
            "mp4" in container.format.name and probed.codec == "h264" and stream.profile in _BROWSER_H264_PROFILES
        )
        is_audio_playable = all(
            track.codec_context and track.codec_context.name == "aac" for track in container.streams.audio
        )
    if is_video_playable and is_audio_playable and probed.has_audio:
        return video

    fps = probed.fps or 1.0
    start_s = float(probed.pts_s[0])
    duration_s = probed.duration_s + 1 / fps
    audio = (
        media_sound.read_file_audio(video, start_s, duration_s) if probed.has_audio else read_missing_audio(duration_s)
    )
    if not is_video_playable:
        frames = FrameReader(_scale_probe(probed, 0, math.inf)).frames(sample_indices(probed.pts_s, fps))
        return _write_video(out, frames, fps, audio)
    if audio is None:
        return video
    write_with_sound(probed.path, audio, start_s, str(out))
    return out


def _make_stretch_video(
    lookup: MediaLookup,
    longest_px: int = _PREVIEW_SIDE_PX,
    max_frames: float = _MAX_STRETCH_FRAMES,
    max_s: float = MAX_STRETCH_VIDEO_S,
) -> Path:
    """Encode the item's time span of its source, with a box around its face if it has one, and return the path.

    Args:
        longest_px: The maximum length of the video's longer side.
        max_frames: The frame rate is divided by a whole number until the video has about this many frames at most.
        max_s: Of a longer span, only the middle part of this duration is encoded.
    """
    probed = lookup.open_showable_source()
    frame_indices, middle_frame = _select_frames(probed, *lookup.span, max_s)
    times_s = probed.pts_s[frame_indices]
    source_fps = probed.fps or 1.0
    num_frames = (times_s[-1] - times_s[0]) * source_fps + 1
    fps = source_fps / math.ceil(max(source_fps / _MAX_STRETCH_FPS, num_frames / max_frames))
    shown_indices = frame_indices[sample_indices(times_s, fps)]
    audio = media_sound.read_stretch_audio(lookup, probed, float(times_s[0]), len(shown_indices) / fps)
    return _write_video(
        lookup.job.folder / "video.mp4",
        _iter_boxed_frames(lookup, probed, shown_indices, middle_frame, longest_px),
        fps,
        audio,
    )


def _describe_scene(lookup: MediaLookup) -> dict[str, Any]:
    """Describe the footage that the trim editor plays for the item.

    Returns:
        The time span ``shown_s``, the frame size ``source_wh``, and the duration of a frame, ``frame_s``. If the item's
        ledger row is a sample, ``clip`` has the ``start`` of its clip, the ``seconds`` from there to the last frame
        that it may have, and its ``crop``. The crop is x, y, width and height in source pixels, or None if it extends
        beyond the frame.
    """
    probed = lookup.open_showable_source()
    frame_indices, middle_frame = _select_frames(probed, *lookup.span, math.inf)

    # A video may change its size midway. Use the size of the middle frame.
    size_span = find_size_span(probed, middle_frame)
    frame_s = 1 / (probed.fps or 1.0)
    first_s, last_s = (probed.pts_s[frame_indices[[0, -1]]] - probed.pts_s[0]).tolist()
    scene = {
        "shown_s": [first_s, last_s + frame_s],
        "source_wh": [size_span.width, size_span.height],
        "frame_s": frame_s,
    }
    if lookup.row["outcome"] != "kept":
        return scene

    meta = json.loads(lookup.read_sample_field("meta.json"))

    # If the sample is shorter than an exported clip, use the longer span around it, if the metadata records one.
    if lookup.job.export is not None:
        record = read_record(lookup.job.export)
        meta = long_enough(meta, record.target.fps, record.target.count_written_frames(record.frames))

    # ``n_valid`` is the number of frames before the padding.
    times_s = align_meta_times(meta, probed)["pts_s"][: meta["n_valid"]]

    # ``framed``, if present, has the crop that curation chose for the export's size. Otherwise the sample's own crop
    # applies.
    x, y, width, height = (
        side * size_span.width / meta["source_wh"][0] for side in meta.get("framed", meta)["crop_xywh"]
    )
    # A sample may be padded with bars, so its crop may extend beyond the frame. Less than a pixel is tolerated.
    is_inside = min(x, y, size_span.width - x - width, size_span.height - y - height) > -1

    # ``last_pts_s``, if present, is the time of the footage's last frame, which comes after the last analysed one.
    clip = {"start": times_s[0] - probed.pts_s[0], "seconds": meta.get("last_pts_s", times_s[-1]) - times_s[0]}
    return scene | {"clip": clip | {"crop": [x, y, width, height] if is_inside else None}}


def _make_thumbnail(lookup: MediaLookup) -> bytes:
    """Return a JPEG thumbnail of a sample's first frame, or of the middle frame of a time span with its face box."""
    if lookup.is_sample:
        # Take the first frame, because no other frame has to be decoded for it.
        video = lookup.find_exported_video() or lookup.copy_sample_video()
        return encode_thumbnail(next(FrameReader(probe(str(video))).frames([0])))
    probed = lookup.open_showable_source()
    _, middle_frame = _select_frames(probed, *lookup.find_visible_span())
    return encode_thumbnail(
        next(_iter_boxed_frames(lookup, probed, np.array([middle_frame]), middle_frame, _PREVIEW_SIDE_PX))
    )


def _make_still_image(lookup: MediaLookup) -> bytes:
    """Return a small or large JPEG of a still's file or, if the item has none, of its source photo or frame."""
    file = lookup.job.item.file
    probed = probe_photo(str(lookup.find_still_file(file))) if file else lookup.open_showable_source()
    frame_index = 0 if lookup.job.item.t0_s is None else _select_frames(probed, *lookup.span)[1]
    image = next(
        FrameReader(shrink_photo(probed) if probed.photo else _scale_probe(probed, frame_index, math.inf)).frames(
            [frame_index]
        )
    )
    if lookup.job.kind == "small":
        return encode_thumbnail(image)
    return bytes(cv2.imencode(".jpg", image[..., ::-1], [cv2.IMWRITE_JPEG_QUALITY, _LARGE_JPEG_QUALITY])[1])


def _make_portrait(lookup: MediaLookup) -> bytes:
    """Return a square JPEG of the item's face.

    It is cropped from the source frame in which curation saw the face best, or else from the middle of the item's time
    span. A sample shows its stored face image instead. So does an item that overlaps a sample, if its source is remote
    or cannot be shown.
    """
    if lookup.is_sample:
        return _make_portrait_from_sample(lookup, lookup.row["clip_id"])
    # For a remote source, using a sample's face saves fetching a whole video.
    if "://" in lookup.row["path"] and (sample_id := lookup.find_overlapping_sample()) is not None:
        return _make_portrait_from_sample(lookup, sample_id)

    # Prefer the box of a single frame. A face track has one box for all its time, which misses a person who moves.
    best_look = lookup.find_best_look()
    span = (best_look[0], best_look[0]) if best_look else lookup.find_visible_span()
    try:
        probed = lookup.open_showable_source()
        _, middle_frame = _select_frames(probed, *span)
        frame = next(FrameReader(_scale_probe(probed, middle_frame, math.inf)).frames([middle_frame]))
    except UserError, VideoError:
        if (sample_id := lookup.find_overlapping_sample()) is None:
            raise
        return _make_portrait_from_sample(lookup, sample_id)

    face_path = None if best_look else lookup.find_face_path()
    located_face = face_path and face_path.locate_face(probed.pts_s[middle_frame] - probed.pts_s[0])
    face = best_look[1] if best_look else [*(located_face or lookup.job.item.face or (0, 0, 1, 1))]

    # Crop a square around the face, shifted and shrunk as necessary to stay within the frame.
    frame_wh = np.array(frame.shape[1::-1])
    top_left, bottom_right = np.reshape(face, (2, 2)) * frame_wh
    side = int(np.clip(_PORTRAIT_FACE_SCALE * max(bottom_right - top_left), 1, min(frame_wh)))
    x, y = np.clip((top_left + bottom_right - side) / 2, 0, frame_wh - side).astype(int)
    return encode_square(frame[y : y + side, x : x + side, ::-1], _PORTRAIT_PX, _PORTRAIT_JPEG_QUALITY)


def _make_portrait_from_sample(lookup: MediaLookup, sample_id: str) -> bytes:
    """Return the aligned face that is stored with a sample as a portrait JPEG. Raise :class:`UserError` if it cannot be
    decoded.
    """
    face = cv2.imdecode(np.frombuffer(lookup.read_sample_field("face.jpg", sample_id), np.uint8), cv2.IMREAD_COLOR)
    if face is None:
        raise UserError("the face image stored with the sample is not a valid JPEG")
    return encode_square(face, _PORTRAIT_PX, _PORTRAIT_JPEG_QUALITY)


def _select_frames(
    probed: Probe, t0_s: float, t1_s: float | None, max_s: float = MAX_STRETCH_VIDEO_S
) -> tuple[np.ndarray, int]:
    """Return the indices of the frames to show for a time span, and the index of its middle frame.

    At least one frame is returned.

    Args:
        t0_s: The start in seconds from the source's first frame.
        t1_s: The end, or None for the end of the source.
        max_s: Of a longer span, only the middle part of this duration is returned.

    Raises:
        UserError: If the start lies outside the source.
    """
    end_s = probed.duration_s + 1 / (probed.fps or 1.0)
    if not 0 <= t0_s < end_s:
        raise UserError(f"the source video ends at {end_s:.1f} s, before this time")
    t1_s = end_s if t1_s is None else min(max(t0_s, t1_s), end_s)
    middle_s = (t0_s + t1_s) / 2
    half_duration_s = min(t1_s - t0_s, max_s) / 2

    # Find the frame that is on screen at the middle. The microsecond absorbs rounding errors.
    middle_frame = int(np.searchsorted(probed.pts_s - probed.pts_s[0], middle_s + 1e-6, "right")) - 1
    frame_indices = in_span(probed.pts_s, middle_s - half_duration_s, middle_s + half_duration_s)
    return (
        (frame_indices, max(middle_frame, int(frame_indices[0])))
        if len(frame_indices)
        else (np.array([middle_frame]), middle_frame)
    )


def _scale_probe(probed: Probe, frame_index: int, longest_px: float) -> Probe:
    """Return a probe that decodes with the aspect ratio of frame ``frame_index``, with even sides of at most
    ``longest_px``.

    The frame matters because the size of a video may change midway.
    """
    native_size = shrink_photo(probed) if probed.photo else find_size_span(probed, frame_index)
    scale = min(1.0, longest_px / max(native_size.width, native_size.height))
    width, height = (max(2, round(side * scale / 2) * 2) for side in (native_size.width, native_size.height))
    return replace(probed, width=width, height=height)


def _iter_boxed_frames(
    lookup: MediaLookup, probed: Probe, frame_indices: np.ndarray, middle_frame: int, longest_px: int
) -> Iterator[np.ndarray]:
    """Yield RGB frames of the source, deinterlaced if necessary and scaled down, with a box around the item's face if
    it has one.

    Args:
        middle_frame: The index of the frame whose aspect ratio is used.
        longest_px: The maximum length of the longer side.
    """
    scaled_probe = _scale_probe(lookup.decomb(probed, frame_indices), middle_frame, longest_px)
    face_path = lookup.find_face_path()
    times_s = probed.pts_s[frame_indices] - probed.pts_s[0]
    for frame, time_s in zip(FrameReader(scaled_probe).frames(frame_indices), times_s, strict=False):
        # The item's own box is the median of its shot, which misses a person who moves.
        face = face_path.locate_face(time_s) if face_path else lookup.job.item.face
        if face is None:
            yield frame
        else:
            top_left, bottom_right = (
                (np.reshape(face, (2, 2)) * (scaled_probe.width, scaled_probe.height)).round().astype(int).tolist()
            )
            yield cv2.rectangle(frame.copy(), top_left, bottom_right, _FACE_BOX_RGB, 2)


def _write_video(out: Path, frames: Iterable[np.ndarray], fps: float, audio: np.ndarray | None) -> Path:
    """Encode RGB frames and optional audio as an MP4 file that is quick to make and to seek in, and return its path."""
    audio_blocks = iter(() if audio is None else (audio,))
    with Mp4Writer(str(out), fps, audio_blocks, crf=_CRF, preset=_PRESET, faststart=True, quick=True) as writer:
        writer.video.codec_context.gop_size = _KEYFRAME_INTERVAL
        for frame in frames:
            writer.add(frame)
    return out
