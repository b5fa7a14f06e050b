"""The lips of a video as they are tracked if the face is small. For ``bench.speakers``."""

import tempfile
from dataclasses import replace
from fractions import Fraction
from pathlib import Path

import av
import cv2
import numpy as np

from bench.audio.sync import Video
from faceloom.config import load
from faceloom.curation.analysis.track import track_face_in_frames
from faceloom.curation.audio.lip_sync import lip_shape
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.main_person import Cast
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.geometry import metric_landmarks, read_geometry
from faceloom.landmarks.landmarker import Box
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.weights.models import model_path


def shrunk(path: Path, video: Video, face_px: float) -> Video:
    """``video``, which was read from ``path``, with the lips of a copy in H.264 in which the face is ``face_px`` tall."""
    config, task_file = load(CurationConfig, "quick"), model_path("face_landmarker", "bench.speakers")
    finder, canonical, probed = FaceFinder(task_file, config.census), read_geometry(task_file), probe(str(path))
    indices = np.abs(probed.pts_s - video.times_s[:, None]).argmin(axis=1)
    (first,) = FrameReader(probed).frames(indices[:1])
    face = finder.census(first)[0]
    scale = face_px / face.box.height
    width, height = (2 * round(side * scale / 2) for side in (probed.width, probed.height))
    with tempfile.TemporaryDirectory() as folder:
        with av.open(f"{folder}/small.mp4", "w") as container:
            stream = container.add_stream("libx264", Fraction(probed.fps).limit_denominator(1001), {"crf": "23"})
            stream.width, stream.height, stream.thread_count = width, height, 1
            for frame in FrameReader(probed).frames(np.arange(len(probed.pts_s))):
                small = cv2.resize(frame, (width, height), interpolation=cv2.INTER_AREA)
                container.mux(stream.encode(av.VideoFrame.from_ndarray(small, "rgb24")))
            container.mux(stream.encode())
        # The census is told where the face is, because this is not about finding it.
        box = Box(*(side * scale for side in (face.box.x0, face.box.y0, face.box.x1, face.box.y1)))
        cast = Cast(video.times_s[:1] - 1, [replace(face, box=box)], [[]])
        frames = FrameReader(probe(f"{folder}/small.mp4")).frames(indices)
        fps = 1 / float(np.diff(video.times_s).mean())
        record = track_face_in_frames(
            frames, video.times_s, fps, cast, finder, canonical, (width, height), config, True
        ).record
    return replace(video, mouths=lip_shape(metric_landmarks(record.points, width, height, canonical).points))
