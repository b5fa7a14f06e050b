"""Makes the draft of a window that passed: encodes its frames and landmarks, and records where they came from."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

import av
import numpy as np

from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._audio.roles import describe_other_voice
from faceloom.curation._clock import StepClock
from faceloom.curation._cut.videos import SampleVideoCache
from faceloom.curation._select.candidates import Candidate
from faceloom.curation._select.sync import get_audio_delay_ms
from faceloom.curation._select.window import pad_to_window
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import CropWindow, render_window
from faceloom.curation.crop._export_crop import to_sample_crop
from faceloom.curation.crop._planes import FrameCropper, Picture
from faceloom.curation.footage._soundtrack.hearing import read_voice_audio
from faceloom.curation.footage._soundtrack.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.curation.footage.sample_video import encode_sample
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.landmarks._eyes import SHUT_EYE_THRESHOLD, measure_eye_opening
from faceloom.landmarks.landmarker import Region
from faceloom.landmarks.record import LandmarkRecord, dequantise, quantise
from faceloom.shards.schema import _EYES_OPEN_KEY, FRAMES, HEIGHT, WIDTH, encode_field

if TYPE_CHECKING:
    from faceloom.landmarks.smirk_encoder import SmirkEncoder


@dataclass(frozen=True)
class Draft:
    """A window that passed every rule: the fields encoded so far, and the provenance that becomes ``meta.json``."""

    fields: dict[str, bytes]
    meta: dict[str, Any]
    _earlier: Mapping[str, bytes] = field(default_factory=dict)
    """If the video was taken from a sample of an earlier build: what else of that sample may be taken."""
    _precut: bytes | None = None
    """Its clip for the export, until the face worker has stored that."""


Export = Callable[[Draft, Probe, FrameReader, StepClock], Draft]
"""Adds the exported clip to a draft while its frames are in memory. It has no other effect."""


def cut_draft(
    clip: Clip,
    window: Candidate,
    reader: FrameReader,
    probed: Probe,
    sampling: Sampling,
    smirk: "SmirkEncoder | None",
    config: CurationConfig,
    clock: StepClock,
    panel: Region | None = None,
    videos: SampleVideoCache | None = None,
) -> Draft:
    """The draft of a ``window`` of the frames ``sampling``, which is recorded as ``clip``.

    Its video is noted in ``videos``, and is taken from there if possible. Raises whatever a decoder or model raises;
    ``clock.current`` then names the step.
    """
    with clock.step("crop"):
        inputs = video_inputs(window, probed, sampling, config)
        earlier = None if videos is None else videos.load_earlier_sample(inputs)
        window, shown = _sample_part(window), sample_frames(window)
        at = shown - window.start
        crop = _sample_crop(window)
        indices = sampling.indices[shown]
        quick = config.sample_video.quick
        frames: Iterable[Picture]
        if smirk is not None or (earlier is None and not config.crop.yuv):
            frames, record = shown_frames(reader.frames(indices), window.record, at, crop, smirk, quick)
        else:
            record = window.record.frames(at)
        if earlier is None and config.crop.yuv:
            frames = list(FrameCropper(reader, crop, quick).read(indices))
    with clock.step("encode"):
        if earlier is None:
            draft = draft_of(clip, probed, sampling, window, shown, frames, record, config)
        else:
            fields, audio = earlier
            draft = _with_video(clip, probed, sampling, window, shown, fields["video.mp4"], audio, record, config)
            draft = replace(draft, _earlier=fields)
        if videos is not None:
            videos.record_video(inputs, clip.clip_id, draft.fields["video.mp4"], draft.meta["audio"])
    if reader.transparent:
        draft.meta["source_transparent"] = True
    if panel is not None:
        draft.meta["panel_xywh"] = list(panel)
    return draft


def sample_frames(window: Candidate) -> np.ndarray:
    """Which sampled frames the sample of ``window`` shows, ``[49]``."""
    return pad_to_window(np.arange(window.start, min(window.stop, window.start + FRAMES)))


def video_inputs(window: Candidate, probed: Probe, sampling: Sampling, config: CurationConfig) -> dict[str, object]:
    """All that the video of the sample of ``window`` depends on, besides the bytes of its source."""
    window, shown = _sample_part(window), sample_frames(window)
    return {
        "frames": [sampling.indices[shown], sampling.times_s[shown], window.stop - window.start, sampling.fps],
        "size": [probed.width, probed.height],
        "crop": _sample_crop(window),
        "audio_moved_ms": get_audio_delay_ms(window, config),
        **window._hearing.to_meta(),
        **_combing_meta(probed, *sampling.times_s[shown[[0, -1]]]),
        "settings": config.sample_video.model_dump(mode="json"),
        **({"yuv": True} if config.crop.yuv else {}),
    }


def shown_frames(
    source: Iterable[np.ndarray],
    record: LandmarkRecord,
    at: np.ndarray,
    crop: CropWindow,
    smirk: "SmirkEncoder | None",
    quick: bool = False,
) -> tuple[np.ndarray, LandmarkRecord]:
    """The frames of the sample, and its record with SMIRK's part, from a single pass over the ``source`` frames.

    ``record`` is that of the window. ``at`` says which frames of the window ``source`` shows: all, then the last one again as
    padding. SMIRK does not see the padding. ``quick`` is the setting ``sample_video.quick``.
    """
    rendered: list[np.ndarray] = []

    def rendering() -> Iterator[np.ndarray]:
        for frame in source:
            rendered.append(render_window(frame, crop, quick))
            yield frame

    frames = rendering()
    if smirk is not None:
        motion = smirk.encode(islice(frames, len(record)), record.points, record.found)
        record = replace(record, smirk=motion)
    deque(frames, maxlen=0)
    return np.stack(rendered), record.frames(at)


def draft_of(
    clip: Clip,
    probed: Probe,
    sampling: Sampling,
    best: Candidate,
    shown: np.ndarray,
    frames: Iterable[Picture],
    record: LandmarkRecord,
    config: CurationConfig,
) -> Draft:
    """The draft of ``clip``, which is the window ``best``.

    ``frames[49]`` and ``record`` are what it shows, and ``shown[49]`` says which sampled frames these are.
    """
    n_valid = best.stop - best.start
    moved_ms = get_audio_delay_ms(best, config)
    audio = "none"
    sound = None
    if probed.has_audio:
        try:
            start_s = float(sampling.times_s[best.start]) - moved_ms / 1000
            duration_s = n_valid / sampling.fps
            sound = read_voice_audio(probed, best._hearing, start_s, duration_s)
            if sound is not None and peak_amplitude(sound) <= SILENCE_AMPLITUDE:
                sound = None
            audio = "none" if sound is None else "kept"
        except (av.FFmpegError, ValueError):  # ValueError: a layout that PyAV does not know
            audio = "unreadable"
    video = encode_sample(frames, sampling.fps, sound, config.sample_video)
    return _with_video(clip, probed, sampling, best, shown, video, audio, record, config)


def _with_video(
    clip: Clip,
    probed: Probe,
    sampling: Sampling,
    best: Candidate,
    shown: np.ndarray,
    video: bytes,
    audio: str,
    record: LandmarkRecord,
    config: CurationConfig,
) -> Draft:
    """As :func:`draft_of`, with the encoded ``video`` and what became of its ``audio``."""
    n_valid = best.stop - best.start
    moved_ms = get_audio_delay_ms(best, config)
    crop = _sample_crop(best)
    fields = {
        "video.mp4": video,
        "landmarks.u16.npy": encode_field("landmarks.u16.npy", quantise(record.points)),
        "blendshapes.npy": encode_field("blendshapes.npy", record.blendshapes.astype(np.float16)),
        "pose.npy": encode_field("pose.npy", record.pose),
    }
    if record.smirk is not None:
        motion = {
            "smirk.npy": record.smirk.parameters,
            "smirk_shape.npy": record.smirk.shape,
            "smirk_crop.npy": record.smirk.crop,
        }
        fields |= {name: encode_field(name, values) for name, values in motion.items()}
    meta = {
        "clip_id": clip.clip_id,
        "dataset": clip.dataset,
        "source_key": clip.source_key,
        "person_id": clip.person_id,
        "licence": clip.licence,
        "fps": sampling.fps,
        "n_valid": n_valid,
        "source_wh": [probed.width, probed.height],
        "pts_s": [round(float(t), 6) for t in sampling.times_s[shown]],
        "crop_xywh": [crop.x, crop.y, crop.w, crop.h],
        "valid_x0x1": list(crop.valid_x0x1),
        "crop_mode": crop.mode,
        "found": record.found.tolist(),
        "landmark_backend": config.landmarks.backend,
        "audio": audio,
        **best._hearing.to_meta(),
    }
    if config.face.open_eyes:
        opening = measure_eye_opening(dequantise(quantise(record.points)), (probed.width, probed.height))  # as stored
        meta[_EYES_OPEN_KEY] = bool((opening[record.found] >= SHUT_EYE_THRESHOLD).any())
    if best._hearing.from_file and probed._audio_file is not None:
        meta["audio_file_bytes"] = Path(probed._audio_file.path).stat().st_size
    if moved_ms and audio == "kept":
        meta["audio_moved_ms"] = round(moved_ms)
    if best.longer is not None:
        longer = _sample_crop(best.longer)
        meta["longer"] = {
            "pts_s": [round(float(sampling.times_s[at]), 6) for at in (best.longer.start, best.longer.stop - 1)],
            "crop_xywh": [longer.x, longer.y, longer.w, longer.h],
            "valid_x0x1": list(longer.valid_x0x1),
        }
        if reason := describe_other_voice(best.longer.statistics):
            meta["longer"]["other_voice"] = reason
    whole = best.longer or best
    if config.export.frames:
        last_s = round(float(sampling.times_s[whole.start]) + sampling._span_s(whole.start, whole.stop, probed.fps), 6)
        if last_s > sampling.times_s[whole.stop - 1] + 1e-6:
            meta["last_pts_s"] = last_s
    if config.export.sizes:
        meta["framed"] = _framed(best.crop)
        if best.longer is not None:
            meta["longer"]["framed"] = _framed(best.longer.crop)
    avoided = {"others": whole.others, "overlays": whole._overlays, "signs": whole._signs, "passers": whole._passers}
    for kind, boxes in avoided.items():
        if boxes:
            meta[f"{kind}_xyxy"] = [[round(side) for side in (box.x0, box.y0, box.x1, box.y1)] for box in boxes]
    if np.isfinite(whole._pictures_per_s):
        meta["pictures_per_s"] = round(whole._pictures_per_s, 3)
    if clip.may_show is not None:
        meta["may_show"] = clip.may_show
    if probed.hdr is not None:
        meta["source_transfer"] = probed.hdr
    if probed.joined:
        meta["source_joined"] = True
    meta |= _combing_meta(
        probed, sampling.times_s[whole.start], meta.get("last_pts_s", sampling.times_s[whole.stop - 1])
    )
    return Draft(fields, meta)


def _combing_meta(probed: Probe, first_s: float, last_s: float) -> dict[str, Any]:
    return probed._combing.to_meta(probed.pts_s, first_s, last_s) if probed._combing else {}


def _sample_part(window: Candidate) -> Candidate:
    """The frames of ``window`` that its sample shows. If these are not all, the whole window becomes its ``longer``."""
    if window.stop - window.start <= FRAMES:
        return window
    record = window.record.frames(slice(0, FRAMES))
    return replace(window, stop=window.start + FRAMES, record=record, longer=window.longer or window)


def _sample_crop(window: Candidate) -> CropWindow:
    """The crop of a window's sample, which shows nothing that the rules have not judged."""
    if window.crop.size == (WIDTH, HEIGHT):
        return window.crop
    return to_sample_crop(window.crop, float(np.nanmedian(window.record.points[..., 0])) * window.record.width)


def _framed(crop: CropWindow) -> dict[str, list[int]]:
    return {"crop_xywh": [crop.x, crop.y, crop.w, crop.h], "size": list(crop.size)}
