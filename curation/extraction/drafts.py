"""Extract a selected window as a draft: crop and encode its frames and landmarks, and record where they came from.

A sample always has 49 frames: a shorter window is padded with its last frame, and of a longer one only the beginning is
used. SMIRK is an optional model that estimates 3D face parameters.

The *sampled frames* are the source's frames at the dataset's frame rate. ``sampling.indices`` gives their numbers in
the source, and ``sampling.times_s`` their times. A window's ``voice_source`` names the audio file, track, channel and
gain with which its voice is read. Its ``longer`` is a longer window around it that also passes the filters, if there is
one. An *export* is a set of clips for another trainer, which may need more frames or another crop than the sample has.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import av
import numpy as np

from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.audio.roles import describe_other_voice
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.export_crop import to_sample_crop
from faceloom.curation.crop.planes import FrameCropper, Picture
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.extraction.videos import SampleVideoCache
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.motion.geometry import POSE_TAGS
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.sync import get_audio_delay_ms
from faceloom.curation.selection.window import pad_to_window
from faceloom.landmarks.eyes import SHUT_EYE_THRESHOLD, measure_eye_opening
from faceloom.landmarks.landmarker import Region
from faceloom.landmarks.lips import LIPS_KEY
from faceloom.landmarks.record import LandmarkRecord, dequantise, quantise
from faceloom.shards.schema import EYES_OPEN_KEY, FRAMES, HEIGHT, WIDTH, encode_field
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.video.audio.voice_reader import read_voice_audio
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe
from faceloom.video.sample_video import encode_sample, replace_sample_audio

if TYPE_CHECKING:
    from faceloom.landmarks.smirk.encoder import SmirkEncoder


@dataclass(frozen=True)
class Draft:
    """A sample that has been cropped and encoded, but has no optical flow or face tokens yet.

    Attributes:
        fields: The encoded fields so far, by file name.
        meta: The provenance, which becomes ``meta.json``.
    """

    fields: dict[str, bytes]
    meta: dict[str, Any]
    reusable_fields: Mapping[str, bytes] = field(default_factory=dict)
    """If the video was reused from a sample of an earlier build, the fields of that sample that may be reused."""
    early_clip: bytes | None = None
    """The clip that was extracted for the export, until the face worker has stored it."""
    is_finished: bool = False
    """Whether this is a copy of a stored sample, to which nothing is to be added."""


Export = Callable[[Draft, Probe, FrameReader, StepClock], Draft]
"""A function that returns a draft with its exported clip added, while the frames are in memory. It has no other effect."""


def extract_draft(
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
    """Crop and encode one window, and return its draft.

    The errors of decoders and models are passed on, and ``clock.current`` then names the step that failed.

    Args:
        clip: The manifest entry under whose id the sample is recorded.
        sampling: The sampled frames to which the window's positions refer.
        smirk: The SMIRK encoder, if its parameters are wanted.
        panel: The person's rectangle of a split screen, which is noted in the metadata.
        videos: The cache of encoded videos. An earlier build's video is reused if possible, and this one is recorded.
    """
    with clock.step("crop"):
        # An earlier build's sample with the same key has exactly this video, so it need not be cropped and encoded
        # again.
        video_key = video_inputs(window, probed, sampling, config)
        earlier_sample = None if videos is None else videos.load_earlier_sample(video_key)
        frame_indices = sample_frames(window)
        window = _trim_to_sample(window)
        window_offsets = frame_indices - window.start
        crop = _sample_crop(window)
        source_indices = sampling.indices[frame_indices]

        record = window.record if smirk is None else add_smirk_motion(window.record, reader, source_indices, smirk)
        record = record.frames(window_offsets)
        if earlier_sample is None:
            frames = list(FrameCropper(reader, crop, config.sample_video.quick).read(source_indices))

    with clock.step("encode"):
        if earlier_sample is None:
            draft = make_draft(clip, probed, sampling, window, frame_indices, frames, record, config)
        else:
            fields, audio = earlier_sample
            draft = _assemble_draft(
                clip, probed, sampling, window, frame_indices, fields["video.mp4"], audio, record, config
            )
            draft = replace(draft, reusable_fields=fields)
        if videos is not None:
            videos.record_video(video_key, clip.clip_id, draft.fields["video.mp4"], draft.meta["audio"])

    if reader.transparent:
        draft.meta["source_transparent"] = True
    if panel is not None:
        draft.meta["panel_xywh"] = list(panel)
    return draft


def sample_frames(window: Candidate) -> np.ndarray:
    """Return the positions among the sampled frames of the 49 frames that a window's sample shows, including the padding."""
    return pad_to_window(np.arange(window.start, min(window.stop, window.start + FRAMES)))


def video_inputs(window: Candidate, probed: Probe, sampling: Sampling, config: CurationConfig) -> dict[str, object]:
    """Return everything that determines the video of a window's sample, apart from the bytes of its source."""
    frame_indices = sample_frames(window)
    window = _trim_to_sample(window)
    return {
        "frames": [
            sampling.indices[frame_indices],
            sampling.times_s[frame_indices],
            window.stop - window.start,
            sampling.fps,
        ],
        "size": [probed.width, probed.height],
        "crop": _sample_crop(window),
        "audio_moved_ms": get_audio_delay_ms(window, config),
        **window.voice_source.to_meta(),
        **_make_deinterlacing_meta(probed, *sampling.times_s[frame_indices[[0, -1]]]),
        "settings": config.sample_video.model_dump(mode="json"),
        "yuv": True,  # Stored keys without this entry belong to videos that were cropped in RGB.
    }


def add_smirk_motion(
    record: LandmarkRecord, reader: FrameReader, source_indices: np.ndarray, smirk: "SmirkEncoder"
) -> LandmarkRecord:
    """Run SMIRK on the uncropped frames of a window, and return the window's landmarks with its parameters.

    Args:
        source_indices: The numbers of the sample's frames in the source. SMIRK does not see the padding at their end.
    """
    frames = reader.frames(source_indices[: len(record)])
    return replace(record, smirk=smirk.encode(frames, record.points, record.found))


def make_draft(
    clip: Clip,
    probed: Probe,
    sampling: Sampling,
    best: Candidate,
    shown: np.ndarray,
    frames: Iterable[Picture],
    record: LandmarkRecord,
    config: CurationConfig,
) -> Draft:
    """Encode a window's cropped frames together with its audio, and return the draft.

    Silent or unreadable audio is left out.

    Args:
        clip: The manifest entry under whose id the sample is recorded.
        best: The window, of at most 49 frames.
        shown: The positions of the sample's frames among the sampled frames, ``[49]``.
        frames: The 49 cropped frames.
        record: Their landmarks.
    """
    waveform, audio_status = _read_sample_audio(best, probed, sampling, config)
    video = encode_sample(frames, sampling.fps, waveform, config.sample_video)
    return _assemble_draft(clip, probed, sampling, best, shown, video, audio_status, record, config)


def shift_draft_audio(
    draft: Draft, window: Candidate, probed: Probe, sampling: Sampling, config: CurationConfig
) -> Draft:
    """Correct the lip sync of a draft that was extracted with unshifted audio. No frame is decoded or encoded."""
    waveform, audio_status = _read_sample_audio(_trim_to_sample(window), probed, sampling, config)
    video = replace_sample_audio(draft.fields["video.mp4"], sampling.fps, waveform, config.sample_video)
    meta = draft.meta | _make_audio_meta(window, audio_status, config)
    return replace(draft, fields=draft.fields | {"video.mp4": video}, meta=meta)


def _read_sample_audio(
    window: Candidate, probed: Probe, sampling: Sampling, config: CurationConfig
) -> tuple[np.ndarray | None, str]:
    """Return the audio of a window after any shift, or None if it is silent or unreadable, and its status."""
    if not probed.has_audio:
        return None, "none"
    start_s = float(sampling.times_s[window.start]) - get_audio_delay_ms(window, config) / 1000
    try:
        waveform = read_voice_audio(probed, window.voice_source, start_s, (window.stop - window.start) / sampling.fps)
    except av.FFmpegError, ValueError:  # PyAV raises ValueError for a channel layout that it does not know.
        return None, "unreadable"
    return (None, "none") if waveform is None or peak_amplitude(waveform) <= SILENCE_AMPLITUDE else (waveform, "kept")


def _make_audio_meta(window: Candidate, audio_status: str, config: CurationConfig) -> dict[str, Any]:
    """Return the metadata that says what became of the audio, and by how much it was shifted to match the lips."""
    delay_ms = get_audio_delay_ms(window, config) if audio_status == "kept" else 0
    return {"audio": audio_status} | ({"audio_moved_ms": round(delay_ms)} if delay_ms else {})


def _assemble_draft(
    clip: Clip,
    probed: Probe,
    sampling: Sampling,
    window: Candidate,
    frame_indices: np.ndarray,
    video: bytes,
    audio_status: str,
    record: LandmarkRecord,
    config: CurationConfig,
) -> Draft:
    """Build a draft around an encoded video, by encoding the landmarks and collecting the metadata.

    Args:
        frame_indices: The positions of the sample's frames among the sampled frames, ``[49]``.
        audio_status: What became of the audio: ``"kept"``, ``"none"`` or ``"unreadable"``.
        record: The landmarks of the 49 frames.
    """
    num_valid = window.stop - window.start
    crop = _sample_crop(window)
    fields = {
        "video.mp4": video,
        "landmarks.u16.npy": encode_field("landmarks.u16.npy", quantise(record.points)),
        "blendshapes.npy": encode_field("blendshapes.npy", record.blendshapes.astype(np.float16)),
        "pose.npy": encode_field("pose.npy", record.pose),
    }
    if record.smirk is not None:
        smirk_fields = {
            "smirk.npy": record.smirk.parameters,
            "smirk_shape.npy": record.smirk.shape,
            "smirk_crop.npy": record.smirk.crop,
        }
        fields |= {name: encode_field(name, values) for name, values in smirk_fields.items()}

    meta = {
        "clip_id": clip.clip_id,
        "dataset": clip.dataset,
        "source_key": clip.source_key,
        "person_id": clip.person_id,
        "licence": clip.licence,
        "fps": sampling.fps,
        "n_valid": num_valid,
        "source_wh": [probed.width, probed.height],
        "pts_s": [round(float(t), 6) for t in sampling.times_s[frame_indices]],
        "crop_xywh": [crop.x, crop.y, crop.w, crop.h],
        "valid_x0x1": list(crop.valid_x0x1),
        "crop_mode": crop.mode,
        "found": record.found.tolist(),
        "landmark_backend": config.landmarks.backend,
        **POSE_TAGS,
        LIPS_KEY: config.weights.lips,
        **_make_audio_meta(window, audio_status, config),
        **window.voice_source.to_meta(),
    }

    # Measure the landmarks as they are stored, after quantisation.
    opening = measure_eye_opening(dequantise(quantise(record.points)), (probed.width, probed.height))
    meta[EYES_OPEN_KEY] = bool((opening[record.found] >= SHUT_EYE_THRESHOLD).any())
    if window.voice_source.from_file and probed.audio_file is not None:
        meta["audio_file_bytes"] = Path(probed.audio_file.path).stat().st_size

    if window.longer is not None:
        # Record the longer window's first and last time and its crop, and whether somebody else is heard in it.
        longer_crop = _sample_crop(window.longer)
        meta["longer"] = {
            "pts_s": [
                round(float(sampling.times_s[frame_index]), 6)
                for frame_index in (window.longer.start, window.longer.stop - 1)
            ],
            "crop_xywh": [longer_crop.x, longer_crop.y, longer_crop.w, longer_crop.h],
            "valid_x0x1": list(longer_crop.valid_x0x1),
        }
        if reason := describe_other_voice(window.longer.statistics):
            meta["longer"]["other_voice"] = reason

    # The remaining entries describe the longer window if there is one, since exports may extract all of it.
    full_window = window.longer or window
    if config.export.frames:
        # If the window is the whole manifest entry, the source may have frames after the last sampled one, which an
        # export can use.
        last_s = round(
            float(sampling.times_s[full_window.start])
            + sampling.span_s(full_window.start, full_window.stop, probed.fps),
            6,
        )
        if last_s > sampling.times_s[full_window.stop - 1] + 1e-6:
            meta["last_pts_s"] = last_s

    # ``framed`` is the crop that was chosen for the export's size, from which the sample's crop was derived.
    if config.export.sizes:
        meta["framed"] = _describe_crop(window.crop)
        if window.longer is not None:
            meta["longer"]["framed"] = _describe_crop(window.longer.crop)

    # Record what an export's crop should avoid, in px of the source: other people's heads, overlays such as captions
    # and logos, things that may be overlays or part of the scene, and areas that passers-by cross.
    avoided_boxes = {
        "others": full_window.neighbour_heads,
        "overlays": full_window.overlays,
        "signs": full_window.signs,
        "passers": full_window.passers,
    }
    for kind, boxes in avoided_boxes.items():
        if boxes:
            meta[f"{kind}_xyxy"] = [[round(side) for side in (box.x0, box.y0, box.x1, box.y1)] for box in boxes]

    # This is the source's rate of distinct frames, without repeated ones. It is infinite if it is unknown.
    if np.isfinite(full_window.pictures_per_s):
        meta["pictures_per_s"] = round(full_window.pictures_per_s, 3)

    # ``may_show`` is a person who is named for the whole source, but need not be in this sample. ``hdr`` is the name of
    # an HDR transfer curve, and a ``joined`` file holds several recordings on one continued timeline.
    if clip.may_show is not None:
        meta["may_show"] = clip.may_show
    if probed.hdr is not None:
        meta["source_transfer"] = probed.hdr
    if probed.joined:
        meta["source_joined"] = True
    meta |= _make_deinterlacing_meta(
        probed, sampling.times_s[full_window.start], meta.get("last_pts_s", sampling.times_s[full_window.stop - 1])
    )
    return Draft(fields, meta)


def _make_deinterlacing_meta(probed: Probe, first_s: float, last_s: float) -> dict[str, Any]:
    """Return the metadata that says how the frames from ``first_s`` to ``last_s`` were deinterlaced.

    Empty if they were not.
    """
    return probed.combing.to_meta(probed.pts_s, first_s, last_s) if probed.combing else {}


def _trim_to_sample(window: Candidate) -> Candidate:
    """Trim a window to the 49 frames of a sample.

    If it is trimmed, its ``longer`` holds the whole window, unless already set.
    """
    if window.stop - window.start <= FRAMES:
        return window
    record = window.record.frames(slice(0, FRAMES))
    return replace(window, stop=window.start + FRAMES, record=record, longer=window.longer or window)


def _sample_crop(window: Candidate) -> CropWindow:
    """Return the crop of a window's sample.

    If the window was framed for another output size, this is a crop in the sample's shape that shows nothing outside
    the original one, because the rules have checked only that.
    """
    if window.crop.size == (WIDTH, HEIGHT):
        return window.crop

    # The second argument is the face's horizontal position in px of the source: the median x of its landmarks.
    return to_sample_crop(window.crop, float(np.nanmedian(window.record.points[..., 0])) * window.record.width)


def _describe_crop(crop: CropWindow) -> dict[str, list[int]]:
    """Return a crop's rectangle and output size, for the metadata."""
    return {"crop_xywh": [crop.x, crop.y, crop.w, crop.h], "size": list(crop.size)}
