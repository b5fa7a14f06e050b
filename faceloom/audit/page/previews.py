"""Makes small looping videos of clips with their landmarks: kept clips from their shard, others from their source."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import av
import cv2
import numpy as np

from faceloom.audit.page._budget import DecodeBudget, count_preroll_frames, find_cheapest_frame
from faceloom.audit.page._fields import SampleFieldReader
from faceloom.audit.page._sources import explain_unreadable, format_error_note, read_in_subprocesses
from faceloom.audit.page._stills import resize_frame
from faceloom.curation._pipeline.judged import CuratedSource
from faceloom.curation.character._faces import CensusConfig, FaceFinder
from faceloom.curation.footage._photo_file import shrink_photo
from faceloom.curation.footage.video import FrameReader, in_span, sample_indices
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.landmarker import Face, landmarker_file
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.dataset import index_path
from faceloom.shards.index import DamageError
from faceloom.shards.schema import HEIGHT, WIDTH, decode_field
from faceloom.shards.video import decode_video, encode_video

PREVIEW_HEIGHT = 160
_WIDEST = 284
_PREVIEW_FPS = 12
_FRAMES = 30
_CHEAP_FRAMES = 18
_PREVIEW_CRF = 27
_DRAWN = 2
"""Landmarks are drawn on a picture enlarged by this factor. Scaled down again, their lines are thin and smooth."""
_TEXT = (255, 60, 200)
_CENSUS_EVERY = 6
_DEADLINE_S = 120.0
_Asked = tuple[CuratedSource, Clip, Sequence[float] | None]
"""A source, a span of it, and the boxes of its text."""


@dataclass(frozen=True)
class Preview:
    """``video`` is MP4, or None if there is nothing to show. ``note`` says why, or what the video lacks."""

    video: bytes | None
    note: str = ""


def _make_sample_preview(
    stored: SampleFieldReader, part: int, clip_id: str, text_boxes: Sequence[float] | None
) -> Preview:
    try:
        video, landmarks, meta = (
            decode_field(name, stored.read(part, clip_id, name))
            for name in ("video.mp4", "landmarks.u16.npy", "meta.json")
        )
        frames = decode_video(video)[:_FRAMES]
        size = (PREVIEW_HEIGHT * WIDTH // HEIGHT * _DRAWN, PREVIEW_HEIGHT * _DRAWN)
        points = to_crop(dequantise(landmarks), meta["source_wh"], meta["crop_xywh"], size)
        text = to_crop(_corners(text_boxes), meta["source_wh"], meta["crop_xywh"], size)
        pictures = [
            _small(_framed(draw_on(resize_frame(frame, size), at), text))
            for frame, at in zip(frames, points, strict=False)
        ]
        return Preview(encode_video(pictures, round(meta["fps"]), _PREVIEW_CRF))
    except KeyError:
        return Preview(None, f"{index_path(stored.dataset, part)} does not list this clip")
    except (DamageError, av.FFmpegError, ValueError) as error:
        return Preview(None, str(error))


def _make_source_previews(asked: Sequence[_Asked], budget: DecodeBudget | None = None) -> Iterator[Preview]:
    """The loops of a ``budget`` go to the last, because later rules are more about motion. The others get one frame."""
    try:
        task_file = landmarker_file("faceloom audit")
        missing = ""
    except UserError as error:
        task_file, missing = None, f"without landmarks: {error}"
    notes = [explain_unreadable(source.clip.path, source.clip.path) for source, _, _ in asked]
    tried = [each for each, note in zip(asked, notes, strict=True) if not note]
    if budget is None:
        made = read_in_subprocesses(_make_source_preview, tried, _DEADLINE_S, partial(_start, task_file))
    else:
        sized = [(each, _CHEAP_FRAMES if len(tried) - at <= budget.loops else 1) for at, each in enumerate(tried)]
        made = read_in_subprocesses(_cheap_preview, sized, _DEADLINE_S, partial(_start, task_file), budget.readers)
    for note in notes:
        if isinstance(preview := note or next(made), str):
            yield Preview(None, preview)
        else:
            yield Preview(preview.video, preview.note or missing)


_finder: FaceFinder | None = None


def _start(task_file: Path | None) -> None:
    global _finder  # a worker process has no other place to keep the model between clips
    # Tiles need no other file than the landmarker's.
    _finder = FaceFinder(task_file, CensusConfig(tiles=4)) if task_file else None


def _cheap_preview(sized: tuple[_Asked, int]) -> Preview:
    return _make_source_preview(*sized, near_key=True)


def _make_source_preview(asked: _Asked, count: int = _FRAMES, *, near_key: bool = False) -> Preview:
    """``count`` frames from the middle of the span; or from its middle half, where they are ``near_key`` frames."""
    source, clip, text_boxes = asked
    try:
        with source.open() as probed:
            span = in_span(probed.pts_s, clip.t0_s, clip.t1_s)
            if not len(span):
                return Preview(None, "its span lies outside the video")
            chosen = span[sample_indices(probed.pts_s[span], _PREVIEW_FPS)]
            spare = max(0, len(chosen) - count)
            first, edge = spare // 2, spare // 4
            if near_key:
                first = edge + find_cheapest_frame(count_preroll_frames(probed), chosen[edge : spare - edge + 1])
            frames = FrameReader(shrink_photo(probed)).frames(chosen[first : first + count])
            note = "one frame; faceloom audit makes a video" if count == 1 and spare else ""
            return Preview(encode_video(_drawn(frames, _corners(text_boxes)), _PREVIEW_FPS, _PREVIEW_CRF), note)
    except Exception as error:  # the page then lacks only this preview
        return Preview(None, format_error_note(error))


def _drawn(frames: Iterator[np.ndarray], text: np.ndarray) -> Iterator[np.ndarray]:
    """The frames, scaled down, with the landmarks of every face and a frame around each line of ``text[N, 2, 2]``."""
    faces: list[Face] = []
    for number, frame in enumerate(frames):
        faces = _faces(frame, faces, look=number % _CENSUS_EVERY == 0)
        width, height = _compute_preview_size(frame)
        size = (width * _DRAWN, height * _DRAWN)
        picture = resize_frame(frame, size)
        for face in faces:
            picture = draw_on(picture, face.points[:, :2] * np.array(size, np.float32))
        yield _small(_framed(picture, text * size))


def _compute_preview_size(frame: np.ndarray) -> tuple[int, int]:
    """Width and height of ``frame`` in a preview."""
    height, width = frame.shape[:2]
    scale = min(PREVIEW_HEIGHT / height, _WIDEST / width)
    return _even(width * scale), _even(height * scale)


def _corners(text_boxes: Sequence[float] | None) -> np.ndarray:
    """The top left and bottom right of each line, as shares of the frame: ``[N, 2, 2]``."""
    return np.array(text_boxes or (), np.float32).reshape(-1, 2, 2)


def _framed(picture: np.ndarray, text: np.ndarray) -> np.ndarray:
    """The ``picture`` with a frame around each line of ``text[N, 2, 2]``, in px."""
    picture = np.ascontiguousarray(picture)
    for low, high in text.round().astype(int).tolist():
        cv2.rectangle(picture, low, high, _TEXT, _DRAWN)
    return picture


def _faces(frame: np.ndarray, before: Sequence[Face], look: bool) -> list[Face]:
    if _finder is None:
        return []
    if look:
        return _finder.census(frame)
    followed = (_finder.follow(frame, face.box) for face in before)
    return [face for face in followed if face is not None]


def _small(picture: np.ndarray) -> np.ndarray:
    height, width = picture.shape[:2]
    return resize_frame(picture, (width // _DRAWN, height // _DRAWN))


def _even(length: float) -> int:
    return max(2, round(length / 2) * 2)
