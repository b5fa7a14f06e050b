"""Find a sample's frames, crop and audio file in its source video again, so that an exported clip can be extracted from them.

Throughout this module, ``meta`` is the sample's ``meta.json``, and ``probed`` has the sizes and frame times of the
source.

In ``meta``, ``pts_s`` are the source times of the sample's frames, of which the first ``n_valid`` are not padding. If
the clip is extracted from a longer span around the sample, they are only that span's first and last time. ``source_wh`` is
the size that the source had. ``audio_moved_ms`` is the delay that brought the audio into sync with the lips. In
``probed``, ``parts`` are the runs of frames with one size, and ``combing`` is the plan for repairing interlacing and
telecine, with one letter per frame. The letter ``r`` marks the surplus fifth frame of telecine.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.clock import StepClock
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.fetch import RESTORE, LastSourceCache
from faceloom.exports.migrations.samples import is_distorted
from faceloom.shards.schema import WIDTH
from faceloom.video.errors import SourceChangedError
from faceloom.video.exact_rgb import ExactRgbReader
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.interlacing.repair import DecombPlan
from faceloom.video.interpolation import interpolated
from faceloom.video.probe import Probe

_TIME_TOLERANCE_S = 0.001
"""Two frame times that differ by no more than this count as the same."""
_SNAP_DISTANCE_FRAMES = 0.1
"""Within this distance of a source frame, that frame is used instead of an interpolated one, because it is sharper and
just as accurate.
"""


class UnfitError(Exception):
    """Raised for a clip that is not damaged, but that the trainer cannot use. The message gives the reason."""


def attach_curated_audio(sources: LastSourceCache, clip: Clip, probed: Probe, size: int, clock: StepClock) -> Probe:
    """Return the probe with the clip's separate audio file attached.

    Args:
        size: The size in bytes that the audio file had when it was curated.

    Raises:
        SourceChangedError: If the clip now has no audio file, or one of another size.
    """
    probed = sources.with_audio(clip, probed, clock)
    if probed.audio_file is None or Path(probed.audio_file.path).stat().st_size != size:
        raise SourceChangedError(f"{clip.audio_path} is not the audio file that the dataset was built from; {RESTORE}")
    return probed


def _list_frame_sizes(probed: Probe) -> set[tuple[int, int]]:
    """Return every width and height that the source's frames have."""
    return {(span.width, span.height) for span in probed.parts} | {(probed.width, probed.height)}


def match_curated_format(probed: Probe, meta: dict[str, Any]) -> Probe:
    """Return the probe with the sample's deinterlacing plan, and with the sample's frame size if the file has several.

    Raises:
        UnfitError: If the sample's frames were stretched from another aspect ratio to that size.
    """
    if (decomb_plan := DecombPlan.from_meta(meta, probed.pts_s)) != probed.combing:
        probed = replace(probed, combing=decomb_plan)

    width, height = meta["source_wh"]
    if len(probed.parts) < 2 or (width, height) not in _list_frame_sizes(probed):
        return probed
    if is_distorted(probed, meta, _TIME_TOLERANCE_S):
        raise UnfitError("was distorted where its source changes shape; curate it again")
    return replace(probed, width=width, height=height)


def shown_frames(probed: Probe, meta: dict[str, Any], fps: int, frames: int) -> NDArray[np.int64]:
    """Return the index of the nearest source frame for each frame of a video at ``fps`` that spans the whole sample.

    Args:
        frames: The minimum number of frames. The result may be longer.

    Raises:
        SourceChangedError: If the source's frames have other times or another size than when it was curated.
        UnfitError: If the sample is too short.
    """
    times = np.array(meta["pts_s"][: meta["n_valid"]])
    first_and_last = [int(np.abs(probed.pts_s - time).argmin()) for time in (times[0], times[-1])]
    has_same_size = tuple(meta["source_wh"]) in _list_frame_sizes(probed)
    if not has_same_size or np.abs(probed.pts_s[first_and_last] - times[[0, -1]]).max() > _TIME_TOLERANCE_S:
        raise SourceChangedError(
            f"{probed.path} is not the file that the dataset was built from: its frames differ; {RESTORE}"
        )

    # A sample that is a whole video may have source frames after its last analysed one. `last_pts_s` says how far these
    # go.
    if "last_pts_s" in meta:
        first_and_last[1] = int(np.searchsorted(probed.pts_s, meta["last_pts_s"] + _TIME_TOLERANCE_S)) - 1
    indices = first_and_last[0] + sample_indices(probed.pts_s[first_and_last[0] : first_and_last[1] + 1], fps)
    if len(indices) < frames:
        raise UnfitError(f"lasts {times[-1] - times[0]:.1f} s; {frames} frames take {(frames - 1) / fps:.1f} s")
    return probed.combing.resample_telecine(indices, probed.pts_s, fps) if probed.combing else np.asarray(indices)


def read_interpolated_frames(probed: Probe, shown: NDArray[np.int64], fps: int) -> Iterator[np.ndarray]:
    """Return an iterator over images that are interpolated at the exact frame times of a video at ``fps``, as uint8 RGB
    ``[H, W, 3]``.

    Telecined film is not interpolated, because it was not shot at the times of its frames.

    Args:
        shown: The indices of the nearest source frames, one for each image.
    """
    if probed.combing and "r" in probed.combing.letters:  # The film is telecined.
        return ExactRgbReader(FrameReader(probed)).read(shown)
    source_indices = np.arange(shown[0], shown[-1] + 1)  # A frame outside this range may belong to another shot.

    # Express each output time as a fractional index into these source frames.
    positions = np.interp(
        probed.pts_s[shown[0]] + np.arange(len(shown)) / fps, probed.pts_s[source_indices], source_indices - shown[0]
    )
    positions = np.where(np.abs(positions - positions.round()) <= _SNAP_DISTANCE_FRAMES, positions.round(), positions)
    return interpolated(ExactRgbReader(FrameReader(probed)).read(source_indices), positions)


def window_of(meta: dict[str, Any]) -> CropWindow:
    """Return a sample's own crop.

    Raises:
        UnfitError: If the sample is padded with black bars, which a model would learn to draw.
    """
    x, y, w, h = meta["crop_xywh"]

    # `valid_x0x1` is the range of the sample's columns that show footage.
    if list(meta["valid_x0x1"]) != [0, WIDTH]:
        raise UnfitError("has black bars")
    return CropWindow(x, y, w, h, meta["crop_mode"], (x, x + w))
