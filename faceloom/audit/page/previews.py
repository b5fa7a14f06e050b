"""Make the small looping videos of the audit page's examples, with face landmarks and boxes around overlaid text.

A kept example is drawn from its stored sample. Any other is decoded from its source video, in a subprocess that also
detects the landmarks again.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import av
import cv2
import numpy as np

from faceloom.audit.page.budget import DecodeBudget, count_preroll_frames, find_cheapest_frame
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.stills import resize_frame
from faceloom.audit.sources import explain_unreadable, format_error_note, read_in_subprocesses
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.curated_source import CuratedSource
from faceloom.errors import UserError
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.landmarker import Face, landmarker_file
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.dataset import index_path
from faceloom.shards.index import DamageError
from faceloom.shards.schema import HEIGHT, WIDTH, decode_field
from faceloom.shards.video import decode_video, encode_video
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import in_span, sample_indices
from faceloom.video.photo_file import shrink_photo

PREVIEW_HEIGHT = 160
"""The maximum height of a preview, in pixels."""
_MAX_WIDTH_PX = 284
PREVIEW_FPS = 12
_MAX_FRAMES = 30
"""The maximum number of frames in a preview from a stored sample or a source video."""
_MAX_BUDGETED_FRAMES = 18
"""The maximum number of frames in a preview from a source video, if decoding is limited by a budget."""
PREVIEW_CRF = 27
_SUPERSAMPLING = 2
"""Landmarks are drawn on an image that is larger by this factor. Scaling it down then makes their lines thin and smooth."""
_TEXT_BOX_RGB = (255, 60, 200)
_FACE_BOX_RGB = (255, 225, 77)
"""The colour with which the timelines mark a face too."""
_DETECTION_INTERVAL = 6
"""Faces are detected in one of this many frames, and tracked in between."""
_DEADLINE_S = 120.0
"""The time limit for making one preview from a source video."""
_PreviewRequest = tuple[CuratedSource, Clip, Sequence[float] | None]
"""A source video, the time span to show, and the boxes of its text lines as a flat list. The entry's ``box`` marks the
face that the preview is about. All boxes are in fractions of the frame.
"""


@dataclass(frozen=True)
class Preview:
    """The preview of one example.

    Attributes:
        video: An MP4 file, or None if there is nothing to show.
        note: Why there is no video, or what the video lacks.
    """

    video: bytes | None
    note: str = ""


def make_sample_preview(
    field_reader: SampleFieldReader, block: int, clip_id: str, text_boxes: Sequence[float] | None
) -> Preview:
    """Make a preview from the first frames of a stored sample, with its stored landmarks.

    If the sample is missing or damaged, the preview has only a note that says why.

    Args:
        block: The number of the block that holds the sample.
        text_boxes: ``x0, y0, x1, y1`` of each line of text, as a flat list of fractions of the source frame.
    """
    try:
        video, landmarks, meta = (
            decode_field(name, field_reader.read(block, clip_id, name))
            for name in ("video.mp4", "landmarks.u16.npy", "meta.json")
        )
        frames = decode_video(video)[:_MAX_FRAMES]
        size = (PREVIEW_HEIGHT * WIDTH // HEIGHT * _SUPERSAMPLING, PREVIEW_HEIGHT * _SUPERSAMPLING)

        # The landmarks and the text boxes are relative to the source frame, but the video shows a crop of it.
        points = to_crop(dequantise(landmarks), meta["source_wh"], meta["crop_xywh"], size)
        text_corners = to_crop(_to_box_corners(text_boxes), meta["source_wh"], meta["crop_xywh"], size)
        pictures = [
            _downsample(_draw_boxes(draw_on(resize_frame(frame, size), frame_points), text_corners, _TEXT_BOX_RGB))
            for frame, frame_points in zip(frames, points, strict=False)
        ]
        return Preview(encode_video(pictures, round(meta["fps"]), PREVIEW_CRF))
    except KeyError:
        return Preview(None, f"{index_path(field_reader.dataset, block)} does not list this sample")
    except (DamageError, av.FFmpegError, ValueError) as error:
        return Preview(None, str(error))


def make_source_previews(requests: Sequence[_PreviewRequest], budget: DecodeBudget | None = None) -> Iterator[Preview]:
    """Yield a preview from the source video for each request, in order. An unreadable source gets only a note.

    Args:
        budget: If given, only the last ``budget.loops`` readable requests get a video, and the others a single frame.
            The examples are in the order of the rules, and later rules are more about motion.
    """
    try:
        task_file = landmarker_file("faceloom audit")
        landmarker_note = ""
    except UserError as error:
        task_file = None
        landmarker_note = f"without landmarks: {error}"

    notes = [explain_unreadable(source.clip.path, source.clip.path) for source, _, _ in requests]
    readable_requests = [request for request, note in zip(requests, notes, strict=True) if not note]
    if budget is None:
        results = read_in_subprocesses(
            _make_source_preview, readable_requests, _DEADLINE_S, partial(_load_face_finder, task_file)
        )
    else:
        sized_requests = [
            (request, _MAX_BUDGETED_FRAMES if len(readable_requests) - index <= budget.loops else 1)
            for index, request in enumerate(readable_requests)
        ]
        results = read_in_subprocesses(
            _make_budgeted_preview, sized_requests, _DEADLINE_S, partial(_load_face_finder, task_file)
        )

    # `results` has an entry only for each readable request. A string in it says that the process failed.
    for note in notes:
        if isinstance(preview := note or next(results), str):
            yield Preview(None, preview)
        else:
            yield Preview(preview.video, preview.note or landmarker_note)


_finder: FaceFinder | None = None
"""The face detector and tracker of this reader process, or None if it has no landmark model."""


def _load_face_finder(task_file: Path | None) -> None:
    """Load the face finder of a reader process from the landmarker's model file. With None, no landmarks are drawn."""
    global _finder  # A worker process has no other place to keep the model between previews.
    # Searching for faces in tiles of the frame needs no other model file than the landmarker's.
    _finder = FaceFinder(task_file, CensusConfig(tiles=4)) if task_file else None


def _make_budgeted_preview(request_and_num_frames: tuple[_PreviewRequest, int]) -> Preview:
    """Make a preview with a given maximum number of frames, starting where decoding is cheap."""
    return _make_source_preview(*request_and_num_frames, near_key_frame=True)


def _make_source_preview(
    request: _PreviewRequest, max_frames: int = _MAX_FRAMES, *, near_key_frame: bool = False
) -> Preview:
    """Make a preview of up to ``max_frames`` frames from the middle of a time span. Any error becomes its note.

    Args:
        near_key_frame: Instead of the exact middle, take the start that is cheapest to decode within the middle half of
            the possible starts.
    """
    source, clip, text_boxes = request
    try:
        with source.open() as probed:
            span = in_span(probed.pts_s, clip.t0_s, clip.t1_s)
            if not len(span):
                return Preview(None, "its time range is outside the video")
            frame_indices = span[sample_indices(probed.pts_s[span], PREVIEW_FPS)]

            # The preview can start at any position from 0 to `num_spare` in the span's frames.
            num_spare = max(0, len(frame_indices) - max_frames)
            first = num_spare // 2
            margin = num_spare // 4
            if near_key_frame:
                first = margin + find_cheapest_frame(
                    count_preroll_frames(probed), frame_indices[margin : num_spare - margin + 1]
                )
            frames = FrameReader(shrink_photo(probed)).frames(frame_indices[first : first + max_frames])
            note = "a single frame; run faceloom audit to get a video preview" if max_frames == 1 and num_spare else ""
            pictures = _iter_annotated_frames(frames, _to_box_corners(text_boxes), _to_box_corners(clip.box))
            return Preview(encode_video(pictures, PREVIEW_FPS, PREVIEW_CRF), note)
    except Exception as error:  # Any error should cost the page only this preview.
        return Preview(None, format_error_note(error))


def _iter_annotated_frames(
    frames: Iterator[np.ndarray], text_corners: np.ndarray, face_corners: np.ndarray
) -> Iterator[np.ndarray]:
    """Yield the frames at preview size, with the landmarks of every face and a rectangle around each line of text.

    Args:
        text_corners: The top left and bottom right of each line, as fractions of the frame, ``[N, 2, 2]``.
        face_corners: The same for the face that gets a rectangle too, ``[0 or 1, 2, 2]``.
    """
    faces: list[Face] = []
    for number, frame in enumerate(frames):
        faces = _find_faces(frame, faces, should_detect=number % _DETECTION_INTERVAL == 0)
        width, height = compute_preview_size(frame)
        size = (width * _SUPERSAMPLING, height * _SUPERSAMPLING)
        picture = resize_frame(frame, size)
        for face in faces:
            picture = draw_on(picture, face.points[:, :2] * np.array(size, np.float32))
        picture = _draw_boxes(picture, face_corners * size, _FACE_BOX_RGB)
        yield _downsample(_draw_boxes(picture, text_corners * size, _TEXT_BOX_RGB))


def compute_preview_size(frame: np.ndarray) -> tuple[int, int]:
    """Return the even width and height that ``frame`` has in a preview."""
    height, width = frame.shape[:2]
    scale = min(PREVIEW_HEIGHT / height, _MAX_WIDTH_PX / width)
    return _round_to_even(width * scale), _round_to_even(height * scale)


def _to_box_corners(boxes: Sequence[float] | None) -> np.ndarray:
    """Reshape a flat list of boxes to the top left and bottom right corner of each, ``[N, 2, 2]``."""
    return np.array(boxes or (), np.float32).reshape(-1, 2, 2)


def _draw_boxes(picture: np.ndarray, corners_px: np.ndarray, rgb: tuple[int, int, int]) -> np.ndarray:
    """Draw a rectangle for each pair of corners ``[N, 2, 2]``, and return the image. The input may be modified."""
    picture = np.ascontiguousarray(picture)
    for top_left, bottom_right in corners_px.round().astype(int).tolist():
        cv2.rectangle(picture, top_left, bottom_right, rgb, _SUPERSAMPLING)
    return picture


def _find_faces(frame: np.ndarray, previous_faces: Sequence[Face], should_detect: bool) -> list[Face]:
    """Detect the faces in a frame, or track those of the previous frame. Without a landmark model, there are none."""
    if _finder is None:
        return []
    if should_detect:
        return _finder.census(frame)
    tracked_faces = (_finder.follow(frame, face.box) for face in previous_faces)
    return [face for face in tracked_faces if face is not None]


def _downsample(picture: np.ndarray) -> np.ndarray:
    """Scale a supersampled image down to its preview size."""
    height, width = picture.shape[:2]
    return resize_frame(picture, (width // _SUPERSAMPLING, height // _SUPERSAMPLING))


def _round_to_even(length: float) -> int:
    """Round a length in pixels to an even number of at least 2."""
    return max(2, round(length / 2) * 2)
