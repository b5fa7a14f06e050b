"""Read the frames that the captioning model sees of a clip.

They should match the exported clip, which has not been extracted yet. So they come from the source video if the stored sample
lacks some of its crop or time span.

In a sample's ``meta.json``, ``valid_x0x1`` is the range of columns that are not black padding. A *probe* holds the
frame times and the format of a source video.
"""

import threading
from collections.abc import Iterable
from contextlib import suppress
from logging import getLogger
from typing import Any

import numpy as np
from PIL import Image

from faceloom.captioning.sources import sample_frames_evenly
from faceloom.captions.prompts.view import ClipFormat
from faceloom.captions.samples import Sample
from faceloom.curation.crop.window import render_window
from faceloom.curation.pipeline.curated_source import CuratedSource, SourceOpener
from faceloom.errors import UserError
from faceloom.exports.migrations.samples import align_meta_times
from faceloom.exports.reframing import ExportCrops, Reframer, get_stored_crop
from faceloom.exports.timeline import UnfitError, match_curated_format, shown_frames, window_of
from faceloom.landmarks.record import dequantise
from faceloom.shards.video import decode_video
from faceloom.video.errors import FetchError, VideoError
from faceloom.video.frame_reader import FrameReader

logger = getLogger(__name__)

_MAX_SIDE_PX = 832
"""Images are shrunk to this longer side, because the cost of a model grows with the pixels."""
_NUM_CACHED_SOURCES = 2
"""The number of fetched sources that are kept. One is not enough, because threads move on to the next source in any
order.
"""


class _SourceFrameReader:
    """Reads frames from source videos. The threads of a process take turns, so that a source is fetched once for all
    its clips.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._opener: SourceOpener | None = None
        self._reframer: Reframer | None = None

    def read(
        self, sample: Sample, meta: dict[str, Any], source: CuratedSource, view: ClipFormat
    ) -> Iterable[np.ndarray]:
        """Return evenly spaced frames of the clip that would be exported from a sample, cropped as in the export."""
        with self._lock:
            self._opener = self._opener or SourceOpener(view.storage, _NUM_CACHED_SOURCES)
            with self._opener.open(source) as (source_probe, _):
                # Take the time span from which the clip is extracted, which may be longer than the sample. Read the source as
                # curation did, with the same deinterlacing and frame size.
                window_meta = align_meta_times(view.extend_meta(meta), source_probe)
                curated_probe = match_curated_format(source_probe, window_meta)

                # Find the source frame for each frame at the export's rate, and keep the longest length that fits.
                # `UnfitError` is raised if even the shortest does not.
                frame_indices = shown_frames(curated_probe, window_meta, view.fps, view.lengths[0])
                frame_indices = frame_indices[: max(length for length in view.lengths if length <= len(frame_indices))]

                # Without `shapes`, the crop is stored: either the one that curation chose for the export ("framed"), or
                # the sample's own. Otherwise choose it among the shapes from the landmarks, as the export will.
                if not isinstance(view.shapes, ExportCrops):
                    crop = get_stored_crop(window_meta) if view.crop == "framed" else window_of(window_meta)
                else:
                    self._reframer = self._reframer or Reframer(view.shapes)
                    points = dequantise(sample.field("landmarks.u16.npy")[: meta["n_valid"]])
                    times_s = np.array(align_meta_times(meta, source_probe)["pts_s"][: meta["n_valid"]])
                    crop, _ = self._reframer.choose_crop(
                        curated_probe, frame_indices, view.fps, points, times_s, window_meta
                    )
                frames = (
                    render_window(frame, crop)
                    for frame in FrameReader(curated_probe).frames(sample_frames_evenly(frame_indices))
                )
                # A local file is decoded lazily, after the lock is released. A fetched copy may be gone by then.
                return frames if curated_probe.path == source.clip.path else list(frames)

    def close(self) -> None:
        """Close the cached sources. The reader can be used again afterwards."""
        with self._lock:
            if self._opener is not None:
                self._opener.close()
            self._opener = self._reframer = None


SOURCE_FRAME_READER = _SourceFrameReader()
"""The reader that all threads of this process share."""


def read_captioner_frames(
    sample: Sample, meta: dict[str, Any], source: CuratedSource, view: ClipFormat
) -> list[Image.Image]:
    """Return four frames of the clip that the trainer will get, evenly spaced from its first frame to its last.

    They come from the stored sample if that shows the whole clip, if the source is gone or cannot be decoded, or if no
    clip can be exported from it. Otherwise they come from the source.

    Args:
        meta: The sample's ``meta.json``.
        view: The crop and length of the clips that the trainer gets.

    Raises:
        UserError: If the source cannot be fetched, or the sample is damaged.
    """
    # Read nothing before taking the reader's lock. Slow storage would reorder the threads, and with them the sources.
    if not view.is_in_sample(meta):
        try:
            with suppress(UnfitError):
                return [
                    shrink_for_captioner(Image.fromarray(frame))
                    for frame in SOURCE_FRAME_READER.read(sample, meta, source, view)
                ]
        except VideoError as error:
            logger.warning(
                "%s: the captioner gets the stored sample, because the source video cannot be read: %s",
                sample.clip_id,
                error,
            )
        except (FetchError, OSError) as error:
            raise UserError(str(error)) from None

    # Use the frames of the stored sample that lie within the clip's duration, with 1 ms of tolerance for rounded times.
    num_frames = int(
        (np.array(meta["pts_s"][: meta["n_valid"]]) - meta["pts_s"][0] <= view.get_duration_s(meta) + 1e-3).sum()
    )
    x0, x1 = meta["valid_x0x1"]
    return [
        Image.fromarray(frame)
        for frame in sample_frames_evenly(decode_video(sample.field("video.mp4"))[:num_frames, :, x0:x1])
    ]


def shrink_for_captioner(picture: Image.Image) -> Image.Image:
    """Shrink an image in place to the largest size that a captioner needs, and return it converted to RGB."""
    picture.thumbnail((_MAX_SIDE_PX, _MAX_SIDE_PX))
    return picture.convert("RGB")
