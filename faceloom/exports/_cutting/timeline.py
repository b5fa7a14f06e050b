"""Finds a sample in its source again: its frames, its crop and its audio file."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation._clock import StepClock
from faceloom.curation._pipeline.fetch import RESTORE, SourceChangedError, _LastSourceCache
from faceloom.curation.crop._crop import CropWindow
from faceloom.curation.footage._combing.repair import DecombPlan
from faceloom.curation.footage._exact_rgb import ExactRgbReader
from faceloom.curation.footage._interpolation import interpolated
from faceloom.curation.footage._sizes import has_same_aspect
from faceloom.curation.footage.containers import Clock, _find_video_stream, open_footage, packets_of
from faceloom.curation.footage.video import FrameReader, Probe, _part_at, sample_indices
from faceloom.curation.manifest.clips import Clip
from faceloom.shards.schema import WIDTH

_MOVED_S = 0.001
_ALIKE = 0.1  # frames; so near to a frame of the source, that frame is sharper and as good


class UnfitError(Exception):
    """Nothing is wrong with the clip, but a trainer cannot use it. The message says why."""


def attach_curated_audio(sources: _LastSourceCache, clip: Clip, probed: Probe, size: int, clock: StepClock) -> Probe:
    """``probed`` with the audio file that had ``size`` bytes when it was curated."""
    probed = sources.with_audio(clip, probed, clock)
    if probed._audio_file is None or Path(probed._audio_file.path).stat().st_size != size:
        raise SourceChangedError(f"{clip.audio_path} is not the audio that was curated; {RESTORE}")
    return probed


def get_sound_start_s(meta: dict[str, Any]) -> float:
    """When the audio begins that belongs to the first frame of ``meta``, on the source's clock."""
    return float(meta["pts_s"][0] - meta.get("audio_moved_ms", 0) / 1000)


def align_meta_times(meta: dict[str, Any], probed: Probe) -> dict[str, Any]:
    """``meta`` with the times that its frames have in ``probed``. Earlier versions counted joined recordings differently."""
    if not probed.joined or meta.get("source_joined"):
        return meta

    def times_s(clock: Clock | None) -> NDArray[np.float64]:
        with open_footage(probed.path) as container:
            stream = _find_video_stream(container)
            assert stream is not None
            ticks = [packet.pts if probed.timed else packet.dts for packet in packets_of(container, stream, clock)]
            return np.array([tick for tick in ticks if tick is not None]) * float(stream.time_base or 0)

    then = times_s(Clock())
    moved = times_s(None) - then
    return {**meta, "pts_s": [time + moved[np.abs(then - time).argmin()] for time in meta["pts_s"]]}


def _sizes_of(probed: Probe) -> set[tuple[int, int]]:
    return {(part.width, part.height) for part in probed.parts} | {(probed.width, probed.height)}


def match_curated_format(probed: Probe, meta: dict[str, Any]) -> Probe:
    """``probed`` with the combing of the sample, and at the size that it was cut from, if the file has several.

    Raises :class:`UnfitError` if an earlier version stretched the sample's frames to that size.
    """
    if (combing := DecombPlan.from_meta(meta, probed.pts_s)) != probed._combing:
        probed = replace(probed, _combing=combing)
    width, height = meta["source_wh"]
    if len(probed.parts) < 2 or (width, height) not in _sizes_of(probed):
        return probed
    first, last = np.searchsorted(probed.pts_s, np.array(meta["pts_s"])[[0, meta["n_valid"] - 1]] - _MOVED_S)
    parts = {_part_at(probed, index) for index in range(first, last + 1)}
    if not all(has_same_aspect((part.width, part.height), (width, height)) for part in parts):
        raise UnfitError("was distorted where its source changes shape; curate it again")
    return replace(probed, width=width, height=height)


def shown_frames(probed: Probe, meta: dict[str, Any], fps: int, frames: int) -> NDArray[np.int64]:
    """The numbers of the source frames that are nearest to the instants of a video at ``fps``, at least ``frames`` many.

    The video begins with the sample, and could go on to its end. Raises :class:`SourceChangedError` if the source has other
    frames than when it was curated, and :class:`UnfitError` if the sample is too short.
    """
    times = np.array(meta["pts_s"][: meta["n_valid"]])
    ends = [int(np.abs(probed.pts_s - time).argmin()) for time in (times[0], times[-1])]
    same = tuple(meta["source_wh"]) in _sizes_of(probed)
    if not same or np.abs(probed.pts_s[ends] - times[[0, -1]]).max() > _MOVED_S:
        raise SourceChangedError(f"{probed.path} is not the file that was curated: it has other frames; {RESTORE}")
    if "last_pts_s" in meta:
        ends[1] = int(np.searchsorted(probed.pts_s, meta["last_pts_s"] + _MOVED_S)) - 1
    shown = ends[0] + sample_indices(probed.pts_s[ends[0] : ends[1] + 1], fps)
    if len(shown) < frames:
        raise UnfitError(f"lasts {times[-1] - times[0]:.1f} s; {frames} frames take {(frames - 1) / fps:.1f} s")
    return probed._combing.resample_telecine(shown, probed.pts_s, fps) if probed._combing else np.asarray(shown)


def read_interpolated_frames(probed: Probe, shown: NDArray[np.int64], fps: int) -> Iterator[np.ndarray]:
    """In place of the frames ``shown``, the pictures at the very instants of a video at ``fps``; uint8 RGB ``[H, W, 3]``."""
    if probed._combing and "r" in probed._combing.letters:  # a telecined film was not shot at the times of its frames
        return ExactRgbReader(FrameReader(probed)).read(shown)
    every = np.arange(shown[0], shown[-1] + 1)  # a frame beyond may belong to another shot
    places = np.interp(probed.pts_s[shown[0]] + np.arange(len(shown)) / fps, probed.pts_s[every], every - shown[0])
    places = np.where(np.abs(places - places.round()) <= _ALIKE, places.round(), places)
    return interpolated(ExactRgbReader(FrameReader(probed)).read(every), places)


def window_of(meta: dict[str, Any]) -> CropWindow:
    """The crop of a sample. Raises :class:`UnfitError` if it has black bars, which a model would learn to draw."""
    x, y, w, h = meta["crop_xywh"]
    if list(meta["valid_x0x1"]) != [0, WIDTH]:
        raise UnfitError("has black bars")
    return CropWindow(x, y, w, h, meta["crop_mode"], (x, x + w))
