"""Cut the kept clips of a dataset from their sources again, at the frame rate and size that another model needs.

An exported clip usually begins where its *sample*, the dataset's own version of the clip, begins. One that is cut from
a longer span around the sample (``window.longer_s``) may begin earlier. This module uses these terms:

- A *target* describes a trainer and one of its models. Its *parts* are the files that it reads of a clip, such as the
  video, the audio or a reference image. (``KeptClip.part`` is something else: the dataset block that holds the sample.)
- A clip is *unfit* if nothing has gone wrong, but the trainer cannot use it.
- A *reference* is an image or a voice of the clip's person. Its *origin* says which sample it comes from.
- A *driver* is the other video of a pair, which shows the same motion.
- A *precut* is a clip that a build has already cut, while it had the frames in memory.
- A clip is *set aside* if it was left out after it had been cut. Its files are kept in a separate folder of the export.
- *Curation* is the run that made the dataset. A *build* is the command that curates and then exports.
- A clip's *candidates* (``KeptClip.candidates``) are the samples that may provide its references. They are None if the
  export does not record origins.
- ``KeptClip._cut`` is set if a reviewer has cut the clip by hand, which exempts it from the quality rules.

Of a target, ``track`` is the sample rate and channel count of the video's audio (None for no audio), and ``hears`` says
whether the model trains on audio. ``delay`` is the number of frames by which the face, pose and sound files start after
the video. ``together`` marks the generic targets, whose caption file is JSON that also describes the clip.

In a sample's ``meta.json``, ``pts_s`` are the source times of its frames, of which the first ``n_valid`` are not
padding. In a :class:`ClipCutSpec`, ``shown`` is the index of the source frame for each output frame.
"""

import json
import wave
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal, cast

import cv2
import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.clock import StepClock
from faceloom.curation.crop.planes import FrameCropper
from faceloom.curation.crop.window import render_window
from faceloom.curation.execution.self_test import check_video
from faceloom.curation.motion.geometry import POSE_TAGS
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.curation.pipeline.judged import CuratedSource, DuplicateSources
from faceloom.exports.checks.repeats import (
    RepeatedFrameMonitor,
    describe_too_few_frames,
    estimate_repeat_fraction,
    measure_repeat_fraction,
)
from faceloom.exports.clips.aligned import read_warped_frames, track_face
from faceloom.exports.clips.copying import ClipFileChecksums, copy_or_write
from faceloom.exports.clips.drivers import same_moments, window_around
from faceloom.exports.clips.faces import compute_mesh_boxes, cut_face, face_boxes
from faceloom.exports.clips.landmarks import FACE_MODELS, MEASURED, ClipFaceTracker, write_landmark_file
from faceloom.exports.clips.mending import (
    extract_own_reference_frame,
    lacks_skeleton,
    read_set_aside_files,
    track_skeleton,
)
from faceloom.exports.clips.poses import POSE_MODELS, PoseModels, encode_points_npy, map_points_to_crop
from faceloom.exports.clips.precuts import StoredPrecut, can_precut_videos, precut_path, remove_precuts
from faceloom.exports.clips.steadying import STEADYING_REVISION
from faceloom.exports.clips.syncing import find_audio_delay_ms
from faceloom.exports.clips.takes import ClipCutSpec, KeptClip
from faceloom.exports.prompts.words import add_silence_sentence, build_prompt, format_reference_prompt
from faceloom.exports.reference_origins import Kind, ReferenceOrigin, replace_origins
from faceloom.exports.references.taking import ReferenceExtractor
from faceloom.exports.reframing import ExportCrops, Reframer, get_stored_crop
from faceloom.exports.targets.face_crop import FaceCrop, transform_points
from faceloom.exports.targets.frames import Lengths, parse_frames
from faceloom.exports.targets.shapes import long_enough
from faceloom.exports.targets.target import Part, Target, has_skeleton, later_by
from faceloom.exports.timeline import (
    UnfitError,
    align_meta_times,
    attach_curated_audio,
    get_sound_start_s,
    match_curated_format,
    shown_frames,
    window_of,
)
from faceloom.landmarks.body.skeleton import draw_skeleton
from faceloom.landmarks.eyes import measure_eye_opening
from faceloom.landmarks.lips import get_lip_tags
from faceloom.landmarks.record import dequantise
from faceloom.runtime.failures import Failure, message_of
from faceloom.shards.dataset import tar_path
from faceloom.shards.index import DamageError, read_field
from faceloom.shards.schema import EYES_OPEN_KEY, HEIGHT, WIDTH, decode_field
from faceloom.storage.location import location
from faceloom.storage.transfers import Attempts, StorageConfig, upload
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import make_folder, replacement, write_atomic
from faceloom.video.audio.hearing import read_voice_audio
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.config import SampleVideoConfig
from faceloom.video.errors import FetchError, SourceChangedError, VideoError
from faceloom.video.interlacing.repair import DecombPlan
from faceloom.video.mp4 import AUDIO_RATE, Mp4Writer
from faceloom.video.probe import FrameReader, Probe
from faceloom.weights.models import sha256_of
from faceloom.weights.node_models import bring_to_node

_DEFAULT_VIDEO_CONFIG = SampleVideoConfig()
"""The default encoder settings."""
REFERENCE_META = "reference.json"
"""The key in ``KeptClip.entries`` for the ``meta.json`` of the sample that provides the clip's ``reference.jpg``."""


@dataclass(frozen=True)
class Cut:
    """The result of cutting one clip. Its files have been written, unless ``failure`` or ``unfit`` is set.

    Attributes:
        clip: The clip. If it was written, its caption is the complete prompt.
        unfit: The reason why the clip is left out.
        size: The width and height of the written video.
        frames: The number of frames of the written video.
    """

    clip: KeptClip
    failure: Failure | None = None
    unfit: str | None = None
    size: tuple[int, int] | None = None
    written: ClipFileChecksums | None = None
    """The checksums of the clip's videos, if the export records them for later builds."""
    frames: int | None = None
    origins: Mapping[Kind, ReferenceOrigin] = field(default_factory=dict)
    """Where the reference image and voice come from, if the export records that."""
    description: str | None = None
    """The caption from which the prompt was built."""


class ClipCutter:
    """Cuts clips from their sources, and writes all the files that a target reads.

    Args:
        root: The dataset.
        out: The export's folder, which may be remote.
        frames: The allowed numbers of trained frames. Each clip gets the largest that fits.
        shapes: The wanted sizes and framing. If None, each clip has the crop of its sample.
        earlier: The files of earlier exports, from which identical videos are copied instead of being encoded. Passing
            a table, even an empty one, also records the checksums of the videos in each :class:`Cut`.
        max_repeated_share: A clip in which a larger fraction of the frames repeat is unfit. None disables this check.
    """

    def __init__(
        self,
        root: str,
        out: str,
        target: Target,
        frames: int | Lengths,
        storage: StorageConfig,
        shapes: ExportCrops | None = None,
        earlier: pa.Table | None = None,
        max_repeated_share: float | None = None,
    ) -> None:
        cv2.setNumThreads(1)  # The workers already run in parallel.
        check_video()
        self.root = location(root)
        self.target = target
        self._attempts = Attempts(storage)
        self._export = location(out)
        # Encoders need local files, so the files of a remote export are written to the scratch folder and then
        # uploaded.
        self.out = self._attempts.scratch.folder if is_remote(self._export) else self._export

        # These are the lengths of the written videos. They exceed the trained ones if the trainer skips both ends of a
        # video.
        self.lengths = tuple(map(target.written, parse_frames(frames)))
        self.sources = LastSourceCache(storage)
        self._drivers = LastSourceCache(storage)
        self._shapes = shapes
        self._earlier = earlier
        self._max_repeated_share = max_repeated_share
        self._compression = _DEFAULT_VIDEO_CONFIG if shapes is None else shapes.wanted.video
        self._interpolates_frames = shapes is not None and shapes.config.export.even_steps
        """Whether a frame that falls between two source frames is interpolated, instead of being the nearer one."""
        bring_to_node(models_of(target, shapes))

        # The reframer chooses and checks new crops. It is not needed if curation has already done so for these sizes.
        self._reframer = None if shapes is None or shapes.matches_curation else Reframer(shapes)
        self._poses = PoseModels() if has_skeleton(target) else None
        self.measured = sorted(target.parts & MEASURED)
        """The parts that are made from landmarks measured on the exported frames, such as control videos."""
        self._reference_extractor = ReferenceExtractor(self.root, storage, shapes, self._reframer)
        self._duplicates = DuplicateSources(self.root)

    def cut(self, kept: KeptClip) -> tuple[Cut, None]:
        """Write all files of a clip.

        Returns:
            The result, and None in place of the payload that the engine expects from a worker.
        """
        if kept.unfit:
            return Cut(kept, unfit=kept.unfit), None
        file_names = self.target.list_clip_files(kept.clip_id)
        try:
            with self._attempts.in_use():
                return self._cut(kept, file_names), None
        finally:
            for name in file_names if is_remote(self._export) else ():
                (self.out / name).unlink(missing_ok=True)

    def _cut(self, kept_clip: KeptClip, file_names: list[str]) -> Cut:
        """Write a clip's files, and upload them if the export is remote. An exception becomes a failed or unfit
        :class:`Cut`.

        Args:
            file_names: The paths within the export of all files that the clip may have.
        """
        clock = StepClock()
        try:
            try:
                cut = self._write_files(kept_clip, file_names, clock)
            finally:
                self._discard_if_source_changed(file_names)
            with clock.step("upload"):
                for name in file_names if is_remote(self._export) else ():
                    if (self.out / name).exists():
                        upload(self.out / name, self._export / name)
            return cut
        except UnfitError as error:
            return Cut(kept_clip, unfit=str(error))
        except Exception as error:
            is_clip_error = isinstance(error, VideoError | DamageError | FetchError)
            message = self.sources.scrub_message(message_of(error))
            return Cut(kept_clip, Failure.of(error, clock.current, message, of_item=is_clip_error))

    def _write_files(self, kept_clip: KeptClip, file_names: list[str], clock: StepClock) -> Cut:
        """Write a clip's audio, videos, references and caption to the local output folder, and return the result.

        A clip that is set aside is restored from its own files where possible, if the source cannot be read or the clip
        has never had its skeleton.
        """
        target = self.target
        with clock.step("read"):
            sample_meta = self.load_field(kept_clip, "meta.json")
        if kept_clip.aside and lacks_skeleton(self._export, target, kept_clip.clip_id):
            with clock.step("cut"):
                if mended_cut := self._mend_from_set_aside(kept_clip, sample_meta):
                    return mended_cut
        try:
            spec = self._prepare_cut(kept_clip, sample_meta, clock)
        except VideoError, FetchError:
            if not (mended_cut := self._mend_from_set_aside(kept_clip, sample_meta)):
                raise
            return mended_cut

        kept_clip = judge_voices(kept_clip, spec.meta)
        for name in file_names:
            make_folder((self.out / name).parent)
        with clock.step("sound"):
            if delay_ms := find_audio_delay_ms(spec, target):
                # A precut is named after the sample's metadata, so one with the unshifted audio is no longer found.
                shift = {"audio_moved_ms": delay_ms}
                sample_meta = sample_meta | shift
                spec = replace(spec, meta=spec.meta | shift)
            audio_track = self.read_audio_track(spec)
            if "sound" in target.parts:
                self._write_sound(spec)
            voice = self._find_voice_reference(kept_clip, spec.sound_start_s, spec.frames)
        with clock.step("driver"):
            if target.paired:
                self._write_driver(spec, clock)
        with clock.step("cut"):
            checksums = self._place_precut(kept_clip, sample_meta) or self.make_videos(spec, audio_track)
            origins: dict[Kind, ReferenceOrigin] = {}
            if "reference" in target.parts and (origin := self._write_reference(spec)):
                origins["reference"] = origin
            if voice is not None:
                sound, rate, origins["voice"] = voice
                _write_wav(self.output_path("voice", kept_clip), sound, rate)
            kept_clip = self.with_prompt(kept_clip, spec.sound_start_s, spec.frames, has_voice=voice is not None)
            details = replace(spec, kept=kept_clip).describe(target.fps, origins) if target.together else {}
            if details and "landmarks" in target.parts:
                details |= POSE_TAGS
            self.write_caption(kept_clip, details)
        return Cut(kept_clip, None, None, spec.crop.size, checksums, spec.frames, origins, spec.kept.caption)

    def _mend_from_set_aside(self, kept_clip: KeptClip, sample_meta: dict[str, Any]) -> Cut | None:
        """Restore a set-aside clip without its source: reuse its own files, and give it new references, a new prompt,
        and its skeleton if it has never had one.

        Returns None if the clip is not set aside, or if its files are not enough to do that.
        """
        target = self.target
        row = kept_clip.aside
        candidates = kept_clip.candidates
        if row is None or (set_aside_files := read_set_aside_files(self._export, target, kept_clip.clip_id)) is None:
            return None
        needs_skeleton = lacks_skeleton(self._export, target, kept_clip.clip_id)
        if needs_skeleton and self._shapes is not None:  # The crop of such a clip is not recorded.
            return None

        # `row` is the clip's row in the export's outcomes. It has a size only if the export has sizes of its own, and a
        # length only if it has several.
        size = (row.get("width", WIDTH), row.get("height", HEIGHT))
        frames = row.get("frames", self.lengths[-1])
        meta = long_enough(sample_meta, target.fps, self.lengths[-1])
        prompted_clip = judge_voices(kept_clip, meta)
        start_s = get_sound_start_s(meta)
        voice = self._find_voice_reference(kept_clip, start_s, frames)

        # Copy the clip's own files back into place.
        for name in target.list_clip_files(kept_clip.clip_id):
            make_folder((self.out / name).parent)
        for name, data in set_aside_files.items():
            write_atomic(self.out / name, data)
        if needs_skeleton and self._poses is not None:
            landmarks = self.load_field(kept_clip, "landmarks.u16.npy")
            video = self.output_path("video", kept_clip)
            points = track_skeleton(video, self._poses, target, landmarks, sample_meta, meta)
            self._write_skeleton(kept_clip, points, size)

        # Write new references. If no other sample provides an image, take a frame of the clip's exported video.
        origins: dict[Kind, ReferenceOrigin] = {}
        if "reference" in target.parts:
            reference = (
                self._reference_extractor.extract_image(kept_clip.clip_id, candidates, size, target.fps)
                if candidates
                else None
            )
            image, origin = reference or extract_own_reference_frame(
                self.output_path("video", kept_clip), kept_clip, sample_meta, meta["pts_s"][0]
            )
            _write_image(self.output_path("reference", kept_clip), image)
            if candidates:
                origins["reference"] = origin
        if voice is not None:
            sound, rate, origins["voice"] = voice
            _write_wav(self.output_path("voice", kept_clip), sound, rate)

        prompted_clip = self.with_prompt(prompted_clip, start_s, frames, has_voice=voice is not None)
        details = json.loads(
            replace_origins(set_aside_files.get(target.file("caption", kept_clip.clip_id), b"{}"), origins)
        )
        self.write_caption(prompted_clip, details | {"caption": prompted_clip.caption})
        return Cut(prompted_clip, None, None, size, None, frames, origins, kept_clip.caption)

    def _place_precut(self, kept_clip: KeptClip, sample_meta: dict[str, Any]) -> ClipFileChecksums | None:
        """Move the files of a clip's precut into the export, and return their checksums.

        Returns None if there is no intact precut, or if this export cannot use precuts. A precut that is found is
        removed from the dataset, even if its files turn out to be damaged. Only a build's export, which records
        checksums, may use precuts.
        """
        if self._earlier is None or not can_precut_videos(self.target, self._shapes):
            return None
        if (
            precut := StoredPrecut.find(
                self.precut_path(sample_meta, kept_clip.judged.checksum if kept_clip.judged else None)
            )
        ) is None:
            return None
        checksums = precut.place_all_files(lambda part: self.output_path(part, kept_clip))
        remove_precuts([precut.path], self.measured)
        return checksums

    def precut_path(self, meta: dict[str, Any], source_checksum: str | None) -> Path:
        """Return the path in the dataset of a sample's precut. It depends on the options with which the clip is cut."""
        target = self.target
        encoder_settings = self._compression.model_dump(mode="json")
        options = [
            target.fps,
            target.delay,
            target.track,
            target.hears,
            self.lengths,
            encoder_settings,
            *self.measured,
        ]
        options += [target.thickness] * bool(target.thickness)
        return precut_path(
            self.root, meta, source_checksum, [*options, self._interpolates_frames, self._max_repeated_share]
        )

    def with_prompt(self, kept_clip: KeptClip, start_s: float, num_frames: int, *, has_voice: bool) -> KeptClip:
        """Return a copy of the clip whose caption is the complete prompt, and whose transcript is limited to the
        exported time.

        Args:
            start_s: When the clip's audio begins, on the source's clock.
            has_voice: Whether the clip has a reference voice that the prompt can mention.
        """
        target = self.target
        transcript = kept_clip.said and kept_clip.said.between(start_s, start_s + num_frames / target.fps)
        caption = add_silence_sentence(kept_clip.caption, kept_clip.silence)

        # `target.speech` names the style in which the model's prompts quote speech.
        prompt = build_prompt(target.speech, caption, transcript, music=kept_clip.has_music)
        if target.names_references:
            prompt = format_reference_prompt(prompt, voice=has_voice)
        return replace(kept_clip, caption=prompt, said=transcript)

    def _discard_if_source_changed(self, file_names: list[str]) -> None:
        """Delete the given files and raise :class:`SourceChangedError` if the source or driver has changed since it was
        opened.
        """
        try:
            self.sources.refuse_changed()
            self._drivers.refuse_changed()
        except SourceChangedError:
            self.sources.close()  # Otherwise the next clip would fail too.
            self._drivers.close()
            for name in file_names:
                (self.out / name).unlink(missing_ok=True)
            raise

    def close(self) -> None:
        """Release the cached source, the reference extractor and the scratch space."""
        self.sources.close()
        self._reference_extractor.close()
        self._attempts.close()

    def output_path(self, part: Part, kept_clip: KeptClip) -> Path:
        """Return the path to which one part of a clip is written. For a remote export, it is in the scratch folder."""
        return self.out / self.target.file(part, kept_clip.clip_id)

    def _open_video_writer(
        self, part: Part, kept_clip: KeptClip, sound: NDArray[np.float32] | None = None
    ) -> AbstractContextManager[Mp4Writer]:
        """Open the writer for one of a clip's videos, optionally with the audio ``sound[channels, N]``."""
        sample_rate = AUDIO_RATE if self.target.track is None else self.target.track[0]
        return _open_mp4_writer(
            self.output_path(part, kept_clip), self.target.fps, self._compression, sound, sample_rate
        )

    def _read_field_bytes(self, kept_clip: KeptClip, name: str) -> bytes:
        """Read the bytes of one of a clip's fields from the dataset's tar."""
        return read_field(tar_path(self.root, kept_clip.part), kept_clip.entries[name])

    def load_field(self, kept_clip: KeptClip, name: str) -> Any:
        """Read one of a clip's fields from the dataset's tar, and decode it."""
        return decode_field(name, self._read_field_bytes(kept_clip, name))

    def _prepare_cut(self, kept_clip: KeptClip, sample_meta: dict[str, Any], clock: StepClock) -> ClipCutSpec:
        """Fetch and verify a clip's source, and choose its frames and crop. Raise :class:`UnfitError` if the clip is
        unfit.
        """
        with clock.step("read"):
            landmarks = self.load_field(kept_clip, "landmarks.u16.npy")
            if self._shapes is None:  # Reject a crop with black bars before fetching anything.
                window_of(long_enough(sample_meta, self.target.fps, self.lengths[-1]))

        # `judged` holds what identifies the source as it was curated. If that file is missing or has changed, its
        # duplicates are tried.
        probed = self._duplicates.probe(kept_clip.judged or CuratedSource(kept_clip.clip), self.sources, clock)
        return self.choose_frames_and_crop(kept_clip, sample_meta, landmarks, probed, clock)

    def choose_frames_and_crop(
        self,
        kept_clip: KeptClip,
        sample_meta: dict[str, Any],
        landmarks: NDArray[np.uint16],
        probed: Probe,
        clock: StepClock,
    ) -> ClipCutSpec:
        """Choose the source frames and the crop of an exported clip.

        The rules on repeated frames and on reframing do not reject a clip that a reviewer has cut by hand.

        Args:
            landmarks: The sample's quantised landmarks, as stored.

        Raises:
            UnfitError: If there are no frames or no crop that the model can use.
        """
        target = self.target
        meta = long_enough(sample_meta, target.fps, self.lengths[-1])

        # Without sizes of its own, the export takes the sample's crop. `window_of` rejects one that has black bars.
        crop = window_of(meta) if self._shapes is None else None
        with clock.step("probe"):
            # Read the source as curation did: with its separate audio file, if the voice is there, and with the same
            # frame times, frame size and deinterlacing.
            if VoiceSource.from_meta(meta).from_file and target.carries_audio:
                probed = attach_curated_audio(self.sources, kept_clip.clip, probed, meta["audio_file_bytes"], clock)
            sample_meta = align_meta_times(sample_meta, probed)
            meta = align_meta_times(meta, probed)
            probed = match_curated_format(probed, meta)

            # Take the longest allowed length that fits, plus the extra frames for files that begin later than the
            # video.
            source_frames = shown_frames(probed, meta, target.fps, self.lengths[0])
            num_frames = max(length for length in self.lengths if length <= len(source_frames))
            source_frames = source_frames[: num_frames + later_by(target)]
            if not kept_clip.cut:
                self._check_repeat_fraction(estimate_repeat_fraction(source_frames[:num_frames], meta, target.fps))
            landmarks_s = np.array(sample_meta["pts_s"][: sample_meta["n_valid"]])
            landmarks = landmarks[: sample_meta["n_valid"]]

        with clock.step("frame"):
            if self._reframer is not None:
                crop, unfit_reason = self._reframer.choose_crop(
                    probed, source_frames, target.fps, dequantise(landmarks), landmarks_s, meta
                )
                if unfit_reason and not kept_clip.cut:
                    raise UnfitError(unfit_reason)
        return ClipCutSpec(
            kept_clip, meta, probed, source_frames, num_frames, crop or get_stored_crop(meta), landmarks, landmarks_s
        )

    def make_videos(self, spec: ClipCutSpec, audio_track: NDArray[np.float32] | None) -> ClipFileChecksums | None:
        """Copy or encode a clip's videos, and return their checksums if the export records them.

        Raises:
            UnfitError: If too many frames repeat, or the face is lost. The clip's files are deleted first.
        """
        repeat_monitor = RepeatedFrameMonitor(spec.crop.size, self.target.fps, self._compression.crf)
        try:
            checksums = self._copy_or_write_videos(spec, audio_track, repeat_monitor)
            self._check_written_repeats(spec, repeat_monitor)
        except UnfitError, VideoError:
            for name in self.target.list_clip_files(spec.kept.clip_id):
                (self.out / name).unlink(missing_ok=True)
            raise
        return checksums

    def _check_repeat_fraction(self, repeat_fraction: float) -> None:
        """Raise :class:`UnfitError` if the fraction of repeated frames exceeds the limit."""
        if self._max_repeated_share is not None and repeat_fraction > self._max_repeated_share:
            raise UnfitError(describe_too_few_frames(repeat_fraction, self._max_repeated_share, self.target.fps))

    def _check_written_repeats(self, spec: ClipCutSpec, repeat_monitor: RepeatedFrameMonitor) -> None:
        """Measure the repeated frames of the written video as ``--check`` does, and raise :class:`UnfitError` if there
        are too many.

        The result can differ from curation's, because this sees more than the face, and a shorter time. The check is
        skipped for a clip that a reviewer has cut, or if the monitor has seen far fewer repeats than the limit.
        """
        max_fraction = self._max_repeated_share
        if max_fraction is None or spec.kept.cut or repeat_monitor.is_far_below(max_fraction):
            return
        self._check_repeat_fraction(
            measure_repeat_fraction(self.output_path("video", spec.kept), spec.frames, self.target.fps)
        )

    def _copy_or_write_videos(
        self, spec: ClipCutSpec, audio_track: NDArray[np.float32] | None, repeat_monitor: RepeatedFrameMonitor
    ) -> ClipFileChecksums | None:
        """Copy a clip's videos from an earlier export if that made them from the same inputs, and otherwise encode them.

        Returns:
            The checksums of the files, or None if the export records none.
        """
        if self._earlier is None:
            self._write_videos(spec, audio_track, repeat_monitor)
            return None
        target = self.target
        probed = spec.probed
        parts = {"video", *self.measured} | (target.parts & ({"face", "pose", "points"} if self._poses else {"face"}))
        parts |= target.parts & {"meta"}

        # This is the cache key, so it must cover everything that `_write_videos` reads. `combing` is the plan for
        # deinterlacing, and `thickness` is that of the lines in control videos.
        inputs: dict[str, Any] = {
            "frames": [
                self.sources.get_combined_checksum(probed),
                probed.width,
                probed.height,
                spec.shown,
                spec.frames,
            ],
            "target": [sorted(parts), target.fps, target.delay, target.track],
            "video": [spec.crop, self._compression.model_dump(mode="json"), audio_track],
            "face": [spec.landmarks, spec.landmarks_s, spec.meta["source_wh"]] if len(parts) > 1 else None,
            "poses": [*map(sha256_of, POSE_MODELS)] if self._poses else None,
            **({"combing": probed.combing} if probed.combing else {}),
            **({"thickness": target.thickness} if target.thickness else {}),
            **({"even_steps": True} if self._interpolates_frames else {}),
            **({"measured": [*map(sha256_of, FACE_MODELS), bool(spec.kept.cut)]} if self.measured else {}),
            **(get_lip_tags() if self.measured else {}),
            **(POSE_TAGS if "landmarks" in parts else {}),
        }
        if target.face_crop:
            # A `meta` file names the clip's other files, so it suits only a clip with the same id.
            own_name = target.file("meta", spec.kept.clip_id) if "meta" in parts else None
            inputs["face"] = [spec.landmarks, spec.landmarks_s, spec.meta["source_wh"], spec.meta.get("panel_xywh")]
            inputs["face_crop"] = [target.face_crop.share, own_name, *map(sha256_of, FACE_MODELS), get_lip_tags()]
            inputs["steadying"] = STEADYING_REVISION
        paths: dict[str, Path] = {part: self.output_path(part, spec.kept) for part in parts}
        return copy_or_write(
            self._earlier, inputs, paths, lambda: self._write_videos(spec, audio_track, repeat_monitor)
        )

    def _write_videos(
        self, spec: ClipCutSpec, audio_track: NDArray[np.float32] | None, repeat_monitor: RepeatedFrameMonitor
    ) -> None:
        """Encode a clip in one pass over its source, together with the face video, skeleton and landmarks if the model
        reads them.
        """
        target = self.target
        kept_clip = spec.kept
        meta = spec.meta
        if target.face_crop:
            self._write_face_crop(spec, target.face_crop, audio_track, repeat_monitor)
            return
        pose_tracker = None if self._poses is None else self._poses.start_tracking(target.fps)
        face_tracker = ClipFaceTracker(spec, target.fps, in_full="landmarks" in target.parts) if self.measured else None

        # The face video and the pose model work on the whole source frame, and not on the crop.
        if needs_rgb := pose_tracker is not None or "face" in target.parts:
            frame_times_s = spec.probed.pts_s[spec.shown]
            face_crop_boxes = face_boxes(spec.landmarks, meta["source_wh"], spec.landmarks_s, frame_times_s)
            mesh_boxes = compute_mesh_boxes(spec.landmarks, meta["source_wh"], spec.landmarks_s, frame_times_s)

        with ExitStack() as stack:
            video_writer = stack.enter_context(self._open_video_writer("video", kept_clip, audio_track))
            face_writer = (
                stack.enter_context(self._open_video_writer("face", kept_clip)) if "face" in target.parts else None
            )

            # The face video may begin later than the clip and repeat its last frame, so count how often it shows each
            # frame.
            face_frame_counts = Counter(spec.list_delayed_frames(target.delay))
            frame_pairs = spec.read(
                target.fps, even=self._interpolates_frames, quick=self._compression.quick, needs_rgb=needs_rgb
            )
            for index, (cropped_frame, full_frame) in enumerate(frame_pairs):
                if index < spec.frames:
                    video_writer.add(cropped_frame)
                    if self._max_repeated_share is not None:
                        repeat_monitor.add(cropped_frame)
                    if face_tracker is not None:
                        face_tracker.add(index, cropped_frame)
                if full_frame is None:
                    continue
                if pose_tracker is not None:
                    pose_tracker.add(full_frame, mesh_boxes[index])
                if face_writer is not None:
                    for _ in range(face_frame_counts[index]):
                        face_writer.add(cut_face(full_frame, face_crop_boxes[index]))

        if face_tracker is not None:
            landmark_record = face_tracker.finish()
            for part in self.measured:
                write_landmark_file(
                    self.output_path(part, kept_clip), part, landmark_record, target.fps, target.thickness
                )
        if pose_tracker is not None:
            points = pose_tracker.compute_points()[spec.list_delayed_frames(target.delay)]
            crop = spec.crop
            points = map_points_to_crop(points, (crop.x, crop.y, crop.w, crop.h), crop.size)
            self._write_skeleton(kept_clip, points, crop.size)

    def _write_face_crop(
        self,
        spec: ClipCutSpec,
        face_crop: FaceCrop,
        audio_track: NDArray[np.float32] | None,
        repeat_monitor: RepeatedFrameMonitor,
    ) -> None:
        """Encode a clip that follows the face, and write its ``meta`` file if the trainer reads one."""
        target = self.target
        even = self._interpolates_frames
        points, steady_points = track_face(spec, target.fps, even=even)
        transforms = face_crop.fit(steady_points, spec.crop.size)
        with self._open_video_writer("video", spec.kept, audio_track) as writer:
            for picture in read_warped_frames(spec, transforms, target.fps, even=even):
                writer.add(picture)
                if self._max_repeated_share is not None:
                    repeat_monitor.add(picture)
        if face_crop.encode_meta:
            video = target.file("video", spec.kept.clip_id)
            sound = target.file("sound", spec.kept.clip_id)
            data = face_crop.encode_meta(transform_points(points, transforms), spec.crop.size, video, sound)
            write_atomic(self.output_path("meta", spec.kept), data)

    def _write_skeleton(self, kept_clip: KeptClip, points: NDArray[np.float32], size: tuple[int, int]) -> None:
        """Write the points file and pose video that the model reads, given the body points in the clip's pixels."""
        if "points" in self.target.parts:
            write_atomic(self.output_path("points", kept_clip), encode_points_npy(points))
        if "pose" in self.target.parts:
            with self._open_video_writer("pose", kept_clip) as writer:
                for frame_points in points:
                    writer.add(draw_skeleton(frame_points, size))

    def _write_driver(self, spec: ClipCutSpec, clock: StepClock) -> None:
        """Cut the clip's time span from the other video of its pair.

        Raises:
            UnfitError: If there is no such video, if the pair ends too early, or if the other video shows no face at
                that time.
            SourceChangedError: If either video has changed since the pair was compared.
        """
        kept_clip = spec.kept
        probed = spec.probed
        source_frames = spec.shown
        driver = kept_clip.driver
        if driver is None:
            raise UnfitError("its video is in no kept pair")
        begin_s = float(probed.pts_s[source_frames[0]] - probed.pts_s[0])
        end_s = begin_s + (spec.frames - 1) / self.target.fps

        # The two videos were compared only for their first `driver.seconds`.
        if end_s > driver.seconds:
            raise UnfitError("goes on after the end of its pair")

        # In the source's combined checksum, that of a separate audio file follows the "+". Only the video's was
        # recorded for the pair.
        with clock.step("probe"):
            checksum = self._drivers.open(replace(kept_clip.clip, path=driver.path)).read_checksum(clock)
            driver.verify_checksums(
                checksum, kept_clip.clip.path, self.sources.get_combined_checksum(probed).partition("+")[0]
            )
            driver_probe = self._drivers.probe(driver.path, salvage=False)

        crop = window_around(driver, begin_s, end_s, (driver_probe.width, driver_probe.height), spec.crop.size)
        if crop is None:
            raise UnfitError("the other video of its pair shows no face then")
        driver_frames = same_moments(driver_probe, probed, source_frames[: spec.frames], self.target.fps)
        with self._open_video_writer("driver", kept_clip) as writer:
            for frame in FrameCropper(FrameReader(driver_probe), crop, self._compression.quick).read(driver_frames):
                writer.add(frame)

    def read_audio_track(self, spec: ClipCutSpec) -> NDArray[np.float32] | None:
        """Return the audio to embed in a clip's video, ``[channels, N]``, or None if the video gets no audio."""
        return None if self.target.track is None else self._read_sound(spec, 0, *self.target.track)

    def _read_sound(self, spec: ClipCutSpec, delay: int, sample_rate: int, channels: int) -> NDArray[np.float32] | None:
        """Read a clip's audio as ``[channels, N]``, exactly as long as the video.

        Args:
            delay: How many frames after the video's start the audio begins.

        Returns:
            The audio, or None if it is absent or silent and is not required.

        Raises:
            UnfitError: If the audio is absent or silent, but the model trains on it or the clip is to show a silent
                person.
        """
        fps = self.target.fps
        probed = spec.probed
        audio_status = spec.meta["audio"]
        sound = None
        # An exported clip may be longer than its sample, and have audio outside the sample's time.
        if audio_status == "kept" or (audio_status == "none" and probed.has_audio and "longer" in spec.meta):
            start_s = spec.sound_start_s + delay / fps
            max_channels = cast(Literal[1, 2], channels)
            sound = read_voice_audio(
                probed, VoiceSource.from_meta(spec.meta), start_s, spec.frames / fps, sample_rate, max_channels
            )
        if sound is None or peak_amplitude(sound) <= SILENCE_AMPLITUDE:
            # A muted track does not prove that the person is silent.
            if not (self.target.hears or spec.kept.silence):
                return None
            raise UnfitError("its sound could not be decoded" if audio_status == "unreadable" else "has no sound")
        return np.broadcast_to(sound, (channels, sound.shape[1]))

    def _write_sound(self, spec: ClipCutSpec) -> None:
        """Write a clip's audio as a mono WAV file at 16 kHz, if there is any."""
        if (sound := self._read_sound(spec, self.target.delay, SOUND_RATE, 1)) is not None:
            _write_wav(self.output_path("sound", spec.kept), sound, SOUND_RATE)

    def _find_voice_reference(
        self, kept_clip: KeptClip, start_s: float, num_frames: int
    ) -> tuple[NDArray[np.float32], int, ReferenceOrigin] | None:
        """Extract the person's voice from another clip, avoiding the time span of this one.

        Returns:
            The audio ``[2, N]``, its sample rate and its origin. None if the export has no reference voices, or if none
            was found and the trainer can do without.

        Raises:
            UnfitError: If the trainer needs a reference voice, and none was found.
        """
        target = self.target
        candidates = kept_clip.candidates
        if "voice" not in target.parts or target.track is None or candidates is None:
            return None
        clip_span_s = (start_s, start_s + num_frames / target.fps)
        sample_rate = target.track[0]
        voice = self._reference_extractor.extract_voice(kept_clip.clip, clip_span_s, candidates, sample_rate)

        # A trainer with `names_references` has a list of references for each clip, in which the voice is optional.
        if voice is None and not target.names_references:
            raise UnfitError("no other clip has the person's voice alone, without other voices or music")
        return voice and (voice[0], sample_rate, voice[1])

    def _write_reference(self, spec: ClipCutSpec) -> ReferenceOrigin | None:
        """Write a clip's reference image, and return its origin if the export records origins.

        The image comes from one of the clip's candidate samples if possible. Otherwise it is the dataset's stored
        ``reference.jpg`` if clips have the crops of their samples, or else a frame that is decoded from the clip's
        source.
        """
        kept_clip = spec.kept
        path = self.output_path("reference", spec.kept)
        reference = kept_clip.candidates and self._reference_extractor.extract_image(
            kept_clip.clip_id, kept_clip.candidates, spec.crop.size, self.target.fps
        )

        # The clips have the crops of their samples, so the dataset's stored image can be used.
        if reference is None and self._shapes is None:
            data = self._read_field_bytes(kept_clip, "reference.jpg")
            if path.suffix == ".png":
                data = cv2.imencode(".png", cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_COLOR))[1].tobytes()
            write_atomic(path, data)
            if kept_clip.candidates is None:
                return None
            reference_meta = self._load_reference_meta(kept_clip)
            return spec.make_reference_origin(reference_meta, _find_reference_frame(reference_meta, spec.probed))
        image, origin = reference or self._read_reference_image(spec)
        _write_image(path, image)
        return origin if kept_clip.candidates else None

    def _load_reference_meta(self, kept_clip: KeptClip) -> Any:
        """Load the ``meta.json`` of the sample that provides a clip's ``reference.jpg``."""
        return decode_field("meta.json", self._read_field_bytes(kept_clip, REFERENCE_META))

    def _read_reference_image(self, spec: ClipCutSpec) -> tuple[NDArray[np.uint8], ReferenceOrigin]:
        """Decode a reference image from a clip's source, and return it as RGB with its origin.

        It is the reference frame of the sample that provides the clip's ``reference.jpg`` (another sample of the same
        face, if there is one), in that sample's stored crop. A frame of the clip itself is used instead if that crop or
        that sample's source frames have another size, if the export chooses its own crops, or if only the clip's own
        reference frame has open eyes.
        """
        reference_meta = self._load_reference_meta(spec.kept)
        only_own_eyes_open = spec.meta.get(EYES_OPEN_KEY) and not reference_meta.get(EYES_OPEN_KEY, True)
        crop = get_stored_crop(reference_meta) if self._reframer is None and not only_own_eyes_open else None
        if crop is None or crop.size != spec.crop.size or reference_meta["source_wh"] != spec.meta["source_wh"]:
            reference_meta = self.load_field(spec.kept, "meta.json")
            crop = spec.crop

        frame_index = _find_reference_frame(reference_meta, spec.probed)
        if crop is spec.crop and not spec.shown[0] <= frame_index <= spec.shown[-1]:
            if EYES_OPEN_KEY in reference_meta:
                frame_index = self._find_open_eyes(spec, reference_meta)
            # The clip's crop was checked only on the exported frames, so stay within them.
            frame_index = int(np.clip(frame_index, spec.shown[0], spec.shown[-1]))
        probed = replace(spec.probed, combing=DecombPlan.from_meta(reference_meta, spec.probed.pts_s))
        return render_window(next(FrameReader(probed).frames([frame_index])), crop), spec.make_reference_origin(
            reference_meta, frame_index
        )

    def _find_open_eyes(self, spec: ClipCutSpec, sample_meta: dict[str, Any]) -> int:
        """Return the index of the source frame in which the eyes are widest open, among the sample's frames within the
        exported clip.
        """
        eye_opening = measure_eye_opening(
            dequantise(self.load_field(spec.kept, "landmarks.u16.npy")), sample_meta["source_wh"]
        )
        times_s = align_meta_times(sample_meta, spec.probed)["pts_s"]
        source_frames = np.array([np.abs(spec.probed.pts_s - time_s).argmin() for time_s in times_s])

        # `found` is False for the frames whose landmarks were interpolated, because no face was detected.
        is_usable = (
            (spec.shown[0] <= source_frames) & (source_frames <= spec.shown[-1]) & np.array(sample_meta["found"])
        )
        return int(source_frames[np.where(is_usable, eye_opening, -1).argmax()])

    def write_caption(self, kept_clip: KeptClip, details: Mapping[str, Any]) -> None:
        """Write the caption file next to a clip's video, if the trainer reads one. A JSON file also includes ``details``."""
        # `beside` is the extension of such a file, and is empty if there is none.
        if self.target.loader.beside:
            path = self.output_path("caption", kept_clip)
            fields = {"caption": kept_clip.caption, **details}
            text = json.dumps(fields, ensure_ascii=False) if path.suffix == ".json" else kept_clip.caption
            write_atomic(path, text.encode())


def judge_voices(kept_clip: KeptClip, meta: dict[str, Any]) -> KeptClip:
    """Return the clip, without its transcript if ``meta`` reports another person's voice.

    Only the metadata of a longer span around a sample has the entry ``other_voice``; see :func:`long_enough`.

    Raises:
        UnfitError: If there is another voice although the clip must have only one, unless a reviewer has cut the clip.
    """
    if (other_voice_reason := meta.get("other_voice")) and kept_clip.one_voice and not kept_clip.cut:
        raise UnfitError(other_voice_reason)
    return replace(kept_clip, said=None) if other_voice_reason else kept_clip


def _find_reference_frame(meta: dict[str, Any], probed: Probe) -> int:
    """Return the index in the source of the reference frame of the sample that ``meta`` describes."""
    return int(np.abs(probed.pts_s - align_meta_times(meta, probed)["pts_s"][meta["reference_frame"]]).argmin())


def models_of(target: Target, shapes: ExportCrops | None) -> dict[str, str]:
    """Return the models that a :class:`ClipCutter` loads, in the form that :func:`bring_to_node` takes."""
    face_models = FACE_MODELS if target.parts & MEASURED or target.face_crop else {}
    return face_models | (POSE_MODELS if has_skeleton(target) else {}) | ({} if shapes is None else shapes.models)


@contextmanager
def _open_mp4_writer(
    path: Path,
    fps: int,
    encoder_config: SampleVideoConfig,
    sound: NDArray[np.float32] | None = None,
    rate: int = AUDIO_RATE,
) -> Iterator[Mp4Writer]:
    """Open a writer for a video that appears at ``path`` only once it is complete.

    Args:
        sound: The audio to embed, ``[channels, N]``, or None for a video without audio.
        rate: The sample rate of the audio.
    """
    audio_blocks = iter(() if sound is None else (sound,))
    with (
        replacement(path) as stream,
        Mp4Writer(stream, fps, audio_blocks, sound_rate=rate, **encoder_config.writer_options) as writer,
    ):
        yield writer


def _write_image(path: Path, rgb: NDArray[np.uint8]) -> None:
    """Write an RGB image atomically, as a PNG or a JPEG according to the suffix of ``path``."""
    # OpenCV warns if a JPEG quality is passed for a PNG.
    quality = [] if path.suffix == ".png" else [cv2.IMWRITE_JPEG_QUALITY, 95]
    write_atomic(path, cv2.imencode(path.suffix, rgb[..., ::-1], quality)[1].tobytes())


def _write_wav(path: Path, sound: NDArray[np.float32], sample_rate: int) -> None:
    """Write ``sound[channels, N]`` as a 16-bit WAV file."""
    pcm = np.clip(np.round(sound.T * 32767), -32768, 32767).astype("<i2")
    with replacement(path) as stream, wave.open(stream, "wb") as writer:
        writer.setnchannels(len(sound))
        writer.setsampwidth(2)
        writer.setframerate(sample_rate)
        writer.writeframes(pcm.tobytes())
