"""Extract a clip's reference image or voice reference from the first of its candidates that can provide one.

The reference is read from the candidate's source video.

In a sample's ``meta.json``, ``pts_s`` are the source times of its frames, of which the first ``n_valid`` are not
padding, and ``found`` marks the frames with a measured face. ``longer`` is a longer span of the shot around the sample,
and ``audio_moved_ms`` is the delay that brought the audio into sync with the lips. The entry on open eyes may be
absent.
"""

import errno
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import av
import numpy as np
from numpy.typing import NDArray

from faceloom.curation.clock import StepClock
from faceloom.curation.crop.window import CropWindow, render_window
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.curated_source import SourceOpener
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.exports.migrations.samples import align_meta_times
from faceloom.exports.reference_origins import (
    ClipReferenceCandidates,
    ReferenceCandidate,
    ReferenceOrigin,
    hash_to_index,
)
from faceloom.exports.reframing import ExportCrops, Reframer, get_stored_crop
from faceloom.exports.timeline import (
    UnfitError,
    attach_curated_audio,
    match_curated_format,
    shown_frames,
    window_of,
)
from faceloom.landmarks.eyes import measure_eye_opening, select_open_eye_frames
from faceloom.landmarks.record import dequantise
from faceloom.landmarks.topology import BLINK_BLENDSHAPES, JAW_OPEN_BLENDSHAPE
from faceloom.record_types import Size
from faceloom.runtime.failures import machine_is_at_fault
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import EYES_OPEN_KEY, decode_field
from faceloom.storage.disk_space import find_disk_fault
from faceloom.storage.transfers import StorageConfig
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude, prevent_clipping
from faceloom.video.audio.voice_reader import read_voice_audio
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.errors import FetchError, NotAFileError, TooLargeError, VideoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe

_MAX_OPEN_SOURCES = 6
_FACE_MARGIN = 0.2
"""The margin that must remain on each side of the face when a crop gets another aspect ratio, as a fraction of the
face's size.
"""
_FADE_S = 0.01
"""The duration of the fade at both ends of a voice. Without it, audio that starts or ends within a word would click."""
_UNREADABLE_SOURCE_ERRORS = FetchError, NotAFileError, TooLargeError
"""The errors after which a source is not tried again."""
_CANDIDATE_ERRORS = VideoError, FetchError, OSError, UnfitError, DamageError, av.FFmpegError
"""The errors after which the next candidate is tried, unless the machine is at fault."""

Fields = Callable[[str], Any]
"""A function that reads and decodes one field of a sample, given the field's name."""


class ReferenceExtractor:
    """Extracts reference images and voices from a dataset's samples and their sources.

    A candidate that is unsuitable or unreadable is skipped. An error for which this machine is to blame is raised.

    Args:
        root: The dataset's folder.
        shapes: The export's crop settings, or None if clips have their samples' own crops.
        reframer: Chooses and checks new crops, as it does for the clips. It is None if the stored crops are used.
    """

    def __init__(
        self, root: Path, storage: StorageConfig, shapes: ExportCrops | None, reframer: Reframer | None
    ) -> None:
        self._root = root
        self._shapes = shapes
        self._reframer = reframer
        self._opener = SourceOpener(storage, _MAX_OPEN_SOURCES)
        self._unreadable_paths: set[str] = set()

    def extract_image(
        self, clip_id: str, candidates: ClipReferenceCandidates, size: Size, fps: int
    ) -> tuple[NDArray[np.uint8], ReferenceOrigin] | None:
        """Return a reference image (RGB) for a clip and its origin, or None if no candidate can provide one.

        Candidates with closed eyes are tried last.

        Args:
            clip_id: The id of the clip that needs the image, which seeds the choice of the frame.
            size: The width and height of the image.
            fps: The export's frame rate.
        """
        return self._try_candidates(
            self._defer_shut_eyes(candidates.images), partial(self._read_image, clip_id, size, fps)
        )

    def extract_voice(
        self, clip: Clip, clip_span_s: tuple[float, float], candidates: ClipReferenceCandidates, rate: int
    ) -> tuple[NDArray[np.float32], ReferenceOrigin] | None:
        """Return a voice reference ``[2, N]`` for a clip and its origin, or None if no candidate can provide one.

        Args:
            clip_span_s: The start and end of the clip's own audio on its source's clock. Candidates that overlap it are
                skipped.
            rate: The sample rate.
        """
        return self._try_candidates(
            candidates.voices, partial(self._read_voice, clip, clip_span_s, candidates.whole_windows, rate)
        )

    def close(self) -> None:
        """Delete the local copies of remote sources."""
        self._opener.close()

    def _try_candidates[Taken](
        self,
        candidates: Iterable[ReferenceCandidate],
        extract: Callable[[Clip, Fields, Probe, LastSourceCache], tuple[Taken, float]],
    ) -> tuple[Taken, ReferenceOrigin] | None:
        """Return the reference from the first candidate that can provide one, with its origin, or None if none can.

        Args:
            extract: Reads the reference from a candidate's opened source, and returns it with its time in that source.
        """
        for candidate in candidates:
            if (clip := candidate.source.clip).path in self._unreadable_paths:
                continue
            try:
                with self._opener.open(candidate.source) as probe_and_sources:
                    reference, time_s = extract(clip, self._make_field_reader(candidate), *probe_and_sources)
            except _CANDIDATE_ERRORS as error:
                if _is_machine_fault(error):
                    raise
                if isinstance(error, _UNREADABLE_SOURCE_ERRORS):
                    # Otherwise, every clip would wait for all retries to fetch it.
                    self._unreadable_paths.add(clip.path)
                continue
            return reference, ReferenceOrigin(candidate.sample, clip.source_key, time_s, candidate.proximity)
        return None

    def _defer_shut_eyes(self, candidates: Iterable[ReferenceCandidate]) -> Iterator[ReferenceCandidate]:
        """Yield the candidates in order, but last those whose metadata says that no frame has both eyes open."""
        deferred_candidates = []
        for candidate in candidates:
            with suppress(*_CANDIDATE_ERRORS):  # `_try_candidates` will hit the same error, and handle it.
                if not self._make_field_reader(candidate)("meta.json").get(EYES_OPEN_KEY, True):
                    deferred_candidates.append(candidate)
                    continue
            yield candidate
        yield from deferred_candidates

    def _make_field_reader(self, candidate: ReferenceCandidate) -> Fields:
        """Return a function that reads a field of the candidate's sample from the dataset."""
        index = read_index(index_path(self._root, candidate.block))
        tar = tar_path(self._root, candidate.block)
        return lambda name: decode_field(name, read_field(tar, index.entry(candidate.sample, name)))

    def _read_image(
        self,
        clip_id: str,
        size: Size,
        fps: int,
        _clip: Clip,
        read_sample_field: Fields,
        probed: Probe,
        _sources: LastSourceCache,
    ) -> tuple[NDArray[np.uint8], float]:
        """Render a reference image from a good frame of one candidate, and return it with its time from the start of
        the source.

        Raises:
            UnfitError: If the candidate has no acceptable crop of this size.
        """
        # Read the source as curation did, with the same frame times, frame size and deinterlacing. `shown_frames`
        # raises an error if the file has changed.
        meta = align_meta_times(read_sample_field("meta.json"), probed)
        probed = match_curated_format(probed, meta)
        num_valid = meta["n_valid"]
        shown = shown_frames(probed, meta, fps, 1)
        times_s = np.array(meta["pts_s"][:num_valid])
        points = dequantise(read_sample_field("landmarks.u16.npy")[:num_valid])

        # Crop the candidate as its own clip would be cropped: anew, with its sample's 720×480 crop, or with the export
        # crop that curation stored.
        if self._reframer is not None:
            crop, unfit_reason = self._reframer.choose_crop(probed, shown, fps, points, times_s, meta)
            if unfit_reason:
                raise UnfitError(unfit_reason)
        else:
            crop = window_of(meta) if self._shapes is None else get_stored_crop(meta)

        is_usable = np.array(meta["found"][:num_valid])
        if EYES_OPEN_KEY in meta:
            is_usable = select_open_eye_frames(is_usable, measure_eye_opening(points, meta["source_wh"]))
        frame = _choose_good_frame(
            clip_id, is_usable, read_sample_field("pose.npy"), read_sample_field("blendshapes.npy")
        )

        # The candidate may have got another of the export's sizes than the clip that needs the image.
        if crop.size != size and self._shapes is not None:
            face_px = points[frame, :, :2] * meta["source_wh"]
            crop = _fit_crop_to_size(crop, size, face_px, self._shapes.config.crop.max_upscale)
        source_index = int(np.abs(probed.pts_s - times_s[frame]).argmin())
        return render_window(next(FrameReader(probed).frames([source_index])), crop), float(
            probed.pts_s[source_index] - probed.pts_s[0]
        )

    def _read_voice(
        self,
        needing_clip: Clip,
        clip_span_s: tuple[float, float],
        whole_window: bool,
        rate: int,
        clip: Clip,
        read_sample_field: Fields,
        probed: Probe,
        sources: LastSourceCache,
    ) -> tuple[NDArray[np.float32], float]:
        """Read one candidate's speech as ``[2, N]``, faded at both ends, and return it with its time from the start of
        the source.

        Args:
            needing_clip: The manifest entry of the clip that needs the voice.
            clip_span_s: The start and end of that clip's own audio on its source's clock.
            whole_window: Use the ``longer`` span in the candidate's metadata, if it has one.
            clip: The candidate's manifest entry.

        Raises:
            UnfitError: If the candidate overlaps the clip's own audio, or is silent.
        """
        meta = read_sample_field("meta.json")
        if whole_window and "longer" in meta:
            meta = meta | {"pts_s": meta["longer"]["pts_s"], "n_valid": len(meta["longer"]["pts_s"])}
        meta = align_meta_times(meta, probed)
        voice_source = VoiceSource.from_meta(meta)
        shown_frames(probed, meta, 1, 1)  # This raises an error if the file has changed.
        start_s, end_s = np.array(meta["pts_s"])[[0, meta["n_valid"] - 1]] - meta.get("audio_moved_ms", 0) / 1000
        if clip.path == needing_clip.path and start_s < clip_span_s[1] and clip_span_s[0] < end_s:
            raise UnfitError("is the clip's own audio")

        # The voice is in a separate audio file, which must still have the size that it had when it was curated.
        if voice_source.from_file:
            probed = attach_curated_audio(sources, clip, probed, meta["audio_file_bytes"], StepClock())
        sound = read_voice_audio(probed, voice_source, float(start_s), float(end_s - start_s), rate)
        if sound is None or peak_amplitude(sound) <= SILENCE_AMPLITUDE:
            raise UnfitError("has no sound")
        fade_in = np.arange(sound.shape[1]) / (_FADE_S * rate)
        faded = prevent_clipping(sound) * np.minimum(1, np.minimum(fade_in, fade_in[::-1])).astype(np.float32)
        return np.broadcast_to(faded, (2, sound.shape[1])), float(start_s - probed.pts_s[0])


def _is_machine_fault(error: Exception) -> bool:
    """Return whether this machine, and not the candidate, is to blame for an error.

    I/O errors and stale file handles of a read are blamed on the candidate, because the failing disk need not be the one
    with the clip's own source.
    """
    is_bad_read = getattr(error, "errno", None) in (errno.EIO, errno.ESTALE) and not find_disk_fault(error)
    return machine_is_at_fault(error) and not is_bad_read


def _choose_good_frame(
    clip_id: str, is_usable: NDArray[np.bool_], pose: NDArray[Any], blendshapes: NDArray[Any]
) -> int:
    """Choose a frame for a reference image, pseudo-randomly among the best quarter of the usable ones.

    A good frame has open eyes, a head that faces the camera, and a mouth that is not wide open.
    """
    # `pose` is `[T, 4, 4]`, and `pose[:, 2, 2]` is the cosine of the angle between the face's direction and the
    # camera's axis.
    flaws = (
        blendshapes[:, list(BLINK_BLENDSHAPES)].max(axis=1)
        + blendshapes[:, JAW_OPEN_BLENDSHAPE] / 2
        + 3 * (1 - pose[:, 2, 2])
    )
    usable_frames = np.flatnonzero(is_usable)
    best_first = usable_frames[np.argsort(flaws[usable_frames], kind="stable")]
    return int(best_first[hash_to_index(clip_id, "frame", -(-len(best_first) // 4))])


def _fit_crop_to_size(crop: CropWindow, size: Size, face_px: NDArray[Any], max_upscale: float) -> CropWindow:
    """Return the largest part of a crop that has the aspect ratio of ``size``, placed around the face.

    The result lies within the original crop, so whatever that excludes stays excluded.

    Args:
        face_px: The face's landmarks in source pixels, ``[N, 2]``.

    Raises:
        UnfitError: If the face and its margin do not fit, or if the image would be upscaled by more than ``max_upscale``.
    """
    corner = np.array([crop.x, crop.y])
    crop_wh = np.array([crop.w, crop.h])
    scale = (crop_wh / size).min()
    new_wh = np.round(np.array(size) * scale).astype(int)
    low = face_px.min(axis=0)
    high = face_px.max(axis=0)
    middle = (low + high) / 2
    margin = _FACE_MARGIN * (high - low)

    # Centre the face horizontally, and keep its relative vertical position.
    face_position = np.array([0.5, (middle[1] - crop.y) / crop.h])
    new_corner = np.clip(np.round(middle - face_position * new_wh).astype(int), corner, corner + crop_wh - new_wh)
    required_box = np.maximum(low - margin, corner), np.minimum(high + margin, corner + crop_wh)
    if (required_box[0] < new_corner).any() or (required_box[1] > new_corner + new_wh).any() or scale * max_upscale < 1:
        raise UnfitError("does not fit the clip's shape")
    x, y, w, h = map(int, (*new_corner, *new_wh))
    return replace(crop, x=x, y=y, w=w, h=h, columns=(x, x + w), size=size)
