"""Takes a reference image or a voice from the first of a clip's candidates that can give one."""

import errno
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import av
import numpy as np
from numpy.typing import NDArray

from faceloom.curation._clock import StepClock
from faceloom.curation._pipeline.fetch import FetchError, TooLargeError, _LastSourceCache
from faceloom.curation._pipeline.judged import SourceOpener
from faceloom.curation.crop._crop import CropWindow, render_window
from faceloom.curation.footage._soundtrack.hearing import VoiceSource, read_voice_audio
from faceloom.curation.footage._soundtrack.mixing import SILENCE_AMPLITUDE, peak_amplitude, prevent_clipping
from faceloom.curation.footage.video import FrameReader, NotAFileError, Probe, VideoError
from faceloom.curation.manifest.clips import Clip
from faceloom.exports._cutting.reframing import ExportCrops, Reframer, get_stored_crop
from faceloom.exports._cutting.timeline import (
    UnfitError,
    align_meta_times,
    attach_curated_audio,
    match_curated_format,
    shown_frames,
    window_of,
)
from faceloom.exports._references.origins import (
    ClipReferenceCandidates,
    ReferenceCandidate,
    ReferenceOrigin,
    hash_to_index,
)
from faceloom.exports._targets.sizes import Size
from faceloom.landmarks._eyes import measure_eye_opening, select_open_eye_frames
from faceloom.landmarks.record import dequantise
from faceloom.runtime.failures import machine_is_at_fault
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import _EYES_OPEN_KEY, decode_field
from faceloom.storage.transfers import StorageConfig

_OPEN_SOURCES = 6
_BLINKS, _JAW_OPEN = [9, 10], 25  # among the blendshapes
_BESIDE_FACE = 0.2  # of its width and height, on each side, if a crop gets another shape
_FADE_S = 0.01  # a voice that is cut in a word would begin with a click
_UNREADABLE = FetchError, NotAFileError, TooLargeError
_OF_CANDIDATE = VideoError, FetchError, OSError, UnfitError, DamageError, av.FFmpegError

Taken = TypeVar("Taken")
Fields = Callable[[str], Any]
"""Gives a field of a sample by its name."""


class ReferenceExtractor:
    """Reads samples of the dataset at ``root`` and their sources. Crops are judged as those of the clips are.

    A candidate that is unfit or cannot be read is passed over. Faults of this machine are raised.
    """

    def __init__(
        self, root: Path, storage: StorageConfig, shapes: ExportCrops | None, reframer: Reframer | None
    ) -> None:
        self._root = root
        self._shapes = shapes
        self._reframer = reframer
        self._opener = SourceOpener(storage, _OPEN_SOURCES)
        self._unreadable: set[str] = set()

    def extract_image(
        self, clip_id: str, candidates: ClipReferenceCandidates, size: Size, fps: int
    ) -> tuple[NDArray[np.uint8], ReferenceOrigin] | None:
        """An RGB picture of ``size`` for this clip of an export at ``fps``. Samples with shut eyes come last."""
        return self._try_candidates(
            self._defer_shut_eyes(candidates.images), partial(self._read_image, clip_id, size, fps)
        )

    def extract_voice(
        self, clip: Clip, own_s: tuple[float, float], candidates: ClipReferenceCandidates, rate: int
    ) -> tuple[NDArray[np.float32], ReferenceOrigin] | None:
        """Speech ``[2, N]`` at ``rate``, but none from between the times ``own_s`` on the clock of the source of ``clip``."""
        return self._try_candidates(
            candidates.voices, partial(self._read_voice, clip, own_s, candidates.whole_windows, rate)
        )

    def close(self) -> None:
        """Remove the copies of remote sources."""
        self._opener.close()

    def _try_candidates(
        self,
        candidates: Iterable[ReferenceCandidate],
        take: Callable[[Clip, Fields, Probe, _LastSourceCache], tuple[Taken, float]],
    ) -> tuple[Taken, ReferenceOrigin] | None:
        for each in candidates:
            if (clip := each.source.clip).path in self._unreadable:
                continue
            try:
                with self._opener.open(each.source) as opened:
                    taken, time_s = take(clip, self._make_field_reader(each), *opened)
            except _OF_CANDIDATE as error:
                if _is_of_machine(error):
                    raise
                if isinstance(error, _UNREADABLE):
                    self._unreadable.add(clip.path)  # or every clip would wait for all tries to fetch it
                continue
            return taken, ReferenceOrigin(each.sample, clip.source_key, time_s, each.place)
        return None

    def _defer_shut_eyes(self, candidates: Iterable[ReferenceCandidate]) -> Iterator[ReferenceCandidate]:
        shut = []
        for each in candidates:
            with suppress(*_OF_CANDIDATE):  # `_first` meets it again, and judges it
                if not self._make_field_reader(each)("meta.json").get(_EYES_OPEN_KEY, True):
                    shut.append(each)
                    continue
            yield each
        yield from shut

    def _make_field_reader(self, candidate: ReferenceCandidate) -> Fields:
        index = read_index(index_path(self._root, candidate.part))
        tar = tar_path(self._root, candidate.part)
        return lambda name: decode_field(name, read_field(tar, index.entry(candidate.sample, name)))

    def _read_image(
        self, clip_id: str, size: Size, fps: int, _clip: Clip, field: Fields, probed: Probe, _sources: _LastSourceCache
    ) -> tuple[NDArray[np.uint8], float]:
        meta = align_meta_times(field("meta.json"), probed)
        probed = match_curated_format(probed, meta)
        valid = meta["n_valid"]
        shown = shown_frames(probed, meta, fps, 1)
        times_s = np.array(meta["pts_s"][:valid])
        points = dequantise(field("landmarks.u16.npy")[:valid])
        if self._reframer is not None:
            crop, unfit = self._reframer.choose_crop(probed, shown, fps, points, times_s, meta)
            if unfit:
                raise UnfitError(unfit)
        else:
            crop = window_of(meta) if self._shapes is None else get_stored_crop(meta)
        found = np.array(meta["found"][:valid])
        if _EYES_OPEN_KEY in meta:
            found = select_open_eye_frames(found, measure_eye_opening(points, meta["source_wh"]))
        frame = _good_frame(clip_id, found, field("pose.npy"), field("blendshapes.npy"))
        if crop.size != size and self._shapes is not None:
            face_px = points[frame, :, :2] * meta["source_wh"]
            crop = _in_shape(crop, size, face_px, self._shapes.config.crop.max_upscale)
        at = int(np.abs(probed.pts_s - times_s[frame]).argmin())
        return render_window(next(FrameReader(probed).frames([at])), crop), float(probed.pts_s[at] - probed.pts_s[0])

    def _read_voice(
        self,
        own: Clip,
        own_s: tuple[float, float],
        whole_window: bool,
        rate: int,
        clip: Clip,
        field: Fields,
        probed: Probe,
        sources: _LastSourceCache,
    ) -> tuple[NDArray[np.float32], float]:
        meta = field("meta.json")
        if whole_window and "longer" in meta:
            meta = meta | {"pts_s": meta["longer"]["pts_s"], "n_valid": len(meta["longer"]["pts_s"])}
        meta, hearing = align_meta_times(meta, probed), VoiceSource.from_meta(meta)
        shown_frames(probed, meta, 1, 1)  # raises if the file has changed
        start_s, end_s = np.array(meta["pts_s"])[[0, meta["n_valid"] - 1]] - meta.get("audio_moved_ms", 0) / 1000
        if clip.path == own.path and start_s < own_s[1] and own_s[0] < end_s:
            raise UnfitError("is the clip's own audio")
        if hearing.from_file:
            probed = attach_curated_audio(sources, clip, probed, meta["audio_file_bytes"], StepClock())
        sound = read_voice_audio(probed, hearing, float(start_s), float(end_s - start_s), rate)
        if sound is None or peak_amplitude(sound) <= SILENCE_AMPLITUDE:
            raise UnfitError("has no sound")
        from_start = np.arange(sound.shape[1]) / (_FADE_S * rate)
        faded = prevent_clipping(sound) * np.minimum(1, np.minimum(from_start, from_start[::-1])).astype(np.float32)
        return np.broadcast_to(faded, (2, sound.shape[1])), float(start_s - probed.pts_s[0])


def _is_of_machine(error: Exception) -> bool:
    """A disk that fails need not be the one with the clip's own source."""
    return machine_is_at_fault(error) and getattr(error, "errno", None) not in (errno.EIO, errno.ESTALE)


def _good_frame(clip_id: str, found: NDArray[np.bool_], pose: NDArray[Any], blendshapes: NDArray[Any]) -> int:
    """One of the best quarter of the frames with a face: eyes open, turned to the camera, and the mouth not wide open."""
    flaws = blendshapes[:, _BLINKS].max(axis=1) + blendshapes[:, _JAW_OPEN] / 2 + 3 * (1 - pose[:, 2, 2])
    frames = np.flatnonzero(found)
    best = frames[np.argsort(flaws[frames], kind="stable")]
    return int(best[hash_to_index(clip_id, "frame", -(-len(best) // 4))])


def _in_shape(crop: CropWindow, size: Size, face_px: NDArray[Any], max_upscale: float) -> CropWindow:
    """The largest part of ``crop`` with the shape of ``size``, around the points ``face_px[N, 2]``.

    Whatever ``crop`` leaves out stays out. Raises :class:`UnfitError` if the face does not fit, or is enlarged too much.
    """
    corner = np.array([crop.x, crop.y])
    outer = np.array([crop.w, crop.h])
    scale = (outer / size).min()
    sides = np.round(np.array(size) * scale).astype(int)
    low = face_px.min(axis=0)
    high = face_px.max(axis=0)
    middle = (low + high) / 2
    margin = _BESIDE_FACE * (high - low)
    # The face comes to the middle, and keeps its share of the height above it.
    place = np.array([0.5, (middle[1] - crop.y) / crop.h])
    start = np.clip(np.round(middle - place * sides).astype(int), corner, corner + outer - sides)
    needed = np.maximum(low - margin, corner), np.minimum(high + margin, corner + outer)
    if (needed[0] < start).any() or (needed[1] > start + sides).any() or scale * max_upscale < 1:
        raise UnfitError("does not fit the clip's shape")
    x, y, w, h = map(int, (*start, *sides))
    return replace(crop, x=x, y=y, w=w, h=h, columns=(x, x + w), size=size)
