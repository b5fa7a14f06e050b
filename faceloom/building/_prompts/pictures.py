"""The frames that a captioner sees of a clip: those of the export, which is not cut yet."""

import threading
from collections.abc import Iterable
from contextlib import suppress
from logging import getLogger
from typing import Any

import numpy as np
from PIL import Image

from faceloom.building._prompts.view import ClipFormat
from faceloom.curation._pipeline.fetch import FetchError
from faceloom.curation._pipeline.judged import CuratedSource, SourceOpener
from faceloom.curation.crop._crop import render_window
from faceloom.curation.footage.video import FrameReader, VideoError
from faceloom.errors import UserError
from faceloom.exports._cutting.reframing import Reframer, get_stored_crop
from faceloom.exports._cutting.timeline import (
    UnfitError,
    align_meta_times,
    match_curated_format,
    shown_frames,
    window_of,
)
from faceloom.landmarks.record import dequantise
from faceloom.managing.captions.sources import Sample, _sample_frames_evenly
from faceloom.shards.video import decode_video

logger = getLogger("faceloom.curation.captions.run")

_LONGEST_PX = 832
"""Models charge by the pixel."""
_COPIES = 2
"""Threads pass from one source to the next in any order."""


class _Footage:
    """The threads of a process take turns at it, so that a source is fetched once for all its clips."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._opener: SourceOpener | None = None
        self._reframer: Reframer | None = None

    def read(
        self, sample: Sample, meta: dict[str, Any], source: CuratedSource, view: ClipFormat
    ) -> Iterable[np.ndarray]:
        with self._lock:
            self._opener = self._opener or SourceOpener(view.storage, _COPIES)
            with self._opener.open(source) as (opened, _):
                whole = align_meta_times(view.extend_meta(meta), opened)
                probed = match_curated_format(opened, whole)
                shown = shown_frames(probed, whole, view.fps, view.lengths[0])
                shown = shown[: max(each for each in view.lengths if each <= len(shown))]
                if view.shapes is None:
                    crop = get_stored_crop(whole) if view.crop == "framed" else window_of(whole)
                else:
                    self._reframer = self._reframer or Reframer(view.shapes)
                    points = dequantise(sample.field("landmarks.u16.npy")[: meta["n_valid"]])
                    times_s = np.array(align_meta_times(meta, opened)["pts_s"][: meta["n_valid"]])
                    crop, _ = self._reframer.choose_crop(probed, shown, view.fps, points, times_s, whole)
                frames = (
                    render_window(frame, crop) for frame in FrameReader(probed).frames(_sample_frames_evenly(shown))
                )
                # A local file is decoded after the turn, but a copy may be gone by then.
                return frames if probed.path == source.clip.path else list(frames)

    def close(self) -> None:
        with self._lock:
            if self._opener is not None:
                self._opener.close()
            self._opener = self._reframer = None


SOURCE_FRAME_READER = _Footage()


def read_captioner_frames(
    sample: Sample, meta: dict[str, Any], source: CuratedSource, view: ClipFormat
) -> list[Image.Image]:
    """Four frames of the clip in this ``view``, from its first to its last. Raises :class:`UserError`.

    They come from the ``sample`` if that has all of the clip, if the ``source`` is gone, or if there will be no clip.
    """
    # Nothing is read before the turn: slow storage would shuffle the threads, and with them the sources.
    if not view.is_in_sample(meta):
        try:
            with suppress(UnfitError):
                return [
                    shrink_for_captioner(Image.fromarray(frame))
                    for frame in SOURCE_FRAME_READER.read(sample, meta, source, view)
                ]
        except VideoError as error:
            logger.warning("%s: the captioner sees only the sample: %s", sample.clip_id, error)
        except (FetchError, OSError) as error:
            raise UserError(str(error)) from None
    frames = int(
        (np.array(meta["pts_s"][: meta["n_valid"]]) - meta["pts_s"][0] <= view.get_duration_s(meta) + 1e-3).sum()
    )
    x0, x1 = meta["valid_x0x1"]
    return [
        Image.fromarray(frame)
        for frame in _sample_frames_evenly(decode_video(sample.field("video.mp4"))[:frames, :, x0:x1])
    ]


def shrink_for_captioner(picture: Image.Image) -> Image.Image:
    """``picture`` in RGB, no larger than a captioner needs."""
    picture.thumbnail((_LONGEST_PX, _LONGEST_PX))
    return picture.convert("RGB")
