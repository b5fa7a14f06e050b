"""Extract a clip for each sample of a dataset from its source video, at the frame rate and size that another model needs.

An exported clip usually begins where its sample begins. One that is extracted from a longer span around the sample
(``window.longer_s``) may begin earlier.

Of a target, ``track`` is the sample rate and channel count of the video's audio (None for no audio). ``one_folder``
marks the generic targets, whose caption file is JSON that also describes the clip.

In a sample's ``meta.json``, ``pts_s`` are the source times of its frames, of which the first ``n_valid`` are not
padding. In a :class:`ClipSpec`, ``frame_indices`` has the index of the source frame for each output frame.
"""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.curation.audio.clip_speech import SPEECH_KEYS
from faceloom.curation.clock import StepClock
from faceloom.curation.crop.config import CLIP_ENCODING
from faceloom.curation.execution.self_test import check_video
from faceloom.curation.motion.geometry import POSE_TAGS
from faceloom.curation.pipeline.curated_source import CuratedSource, DuplicateSources
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.exports.checks.repeats import estimate_repeat_fraction
from faceloom.exports.clips.audio import read_audio_track, write_sound, write_wav
from faceloom.exports.clips.caption_files import judge_voices, with_prompt, with_speech, write_caption
from faceloom.exports.clips.drivers import same_moments, window_around
from faceloom.exports.clips.early_clips import (
    StoredEarlyClip,
    can_extract_videos_early,
    early_clip_path,
    remove_early_clips,
)
from faceloom.exports.clips.file_reuse import ClipFileChecksums
from faceloom.exports.clips.landmarks import FACE_MODELS, MEASURED
from faceloom.exports.clips.lip_sync import find_audio_delay_ms
from faceloom.exports.clips.migrations import lacks_skeleton, track_skeleton
from faceloom.exports.clips.poses import POSE_MODELS
from faceloom.exports.clips.recovery import (
    extract_own_reference_frame,
    read_set_aside_files,
)
from faceloom.exports.clips.reference_images import ReferenceImageWriter, write_image
from faceloom.exports.clips.takes import ClipSpec, Extraction, KeptSample
from faceloom.exports.clips.videos import ClipVideoWriter
from faceloom.exports.migrations.samples import align_meta_times
from faceloom.exports.reference_origins import Kind, ReferenceOrigin, replace_origins
from faceloom.exports.references.extractor import ReferenceExtractor
from faceloom.exports.reframing import ExportCrops, Reframer, get_stored_crop
from faceloom.exports.targets.frames import Lengths, parse_frames
from faceloom.exports.targets.target import ClipPart, Target, count_extra_frames, has_skeleton
from faceloom.exports.timeline import (
    UnfitError,
    attach_curated_audio,
    match_curated_format,
    shown_frames,
    window_of,
)
from faceloom.landmarks.record import dequantise
from faceloom.runtime.failures import Failure, message_of
from faceloom.shards.format.longer_span import long_enough
from faceloom.shards.index import DamageError
from faceloom.shards.schema import HEIGHT, WIDTH, get_audio_start_s
from faceloom.storage.location import location
from faceloom.storage.transfers import Attempts, StorageConfig, upload
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import make_folder, write_atomic
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.config import SampleVideoConfig
from faceloom.video.errors import FetchError, SourceChangedError, VideoError
from faceloom.video.probe import Probe
from faceloom.weights.node_models import bring_to_node


class ClipExtractor:
    """Extracts clips from their sources, and writes all the files that a target reads.

    Args:
        root: The dataset.
        out: The export's folder, which may be remote.
        frames: The allowed numbers of trained frames. Each clip gets the largest that fits.
        shapes: The wanted sizes and framing. If None, each clip has the crop of its sample.
        earlier: The files of earlier exports, from which identical videos are copied instead of being encoded. Passing
            a table, even an empty one, also records the checksums of the videos in each :class:`Extraction`.
        max_repeated_share: A clip in which a larger fraction of the frames repeat is unfit. None disables this check.
        encoding: How the videos are compressed, unless ``shapes`` says so.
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
        encoding: SampleVideoConfig = CLIP_ENCODING,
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
        self.lengths = tuple(map(target.count_written_frames, parse_frames(frames)))
        self.sources = LastSourceCache(storage)
        self._drivers = LastSourceCache(storage)
        self._shapes = shapes
        self._earlier = earlier
        bring_to_node(list_extractor_models(target, shapes))

        # The reframer chooses and checks new crops. It is not needed if curation has already done so for these sizes.
        self._reframer = None if shapes is None or shapes.matches_curation else Reframer(shapes)
        encoding = encoding if shapes is None else shapes.export_config.video
        self.videos = ClipVideoWriter(self.out, target, shapes, encoding, earlier, max_repeated_share)
        self._reference_extractor = ReferenceExtractor(self.root, storage, shapes, self._reframer)
        self._reference_images = ReferenceImageWriter(self.root, target.fps, shapes, self._reference_extractor)
        self._duplicates = DuplicateSources(self.root)

    def extract(self, kept: KeptSample) -> tuple[Extraction, None]:
        """Write all files of a clip.

        Returns:
            The result, and None in place of the payload that the engine expects from a worker.
        """
        if kept.exclusion_reason:
            return Extraction(kept, exclusion_reason=kept.exclusion_reason), None
        file_names = self.target.list_clip_files(kept.clip_id)
        try:
            with self._attempts.in_use():
                return self._extract(kept, file_names), None
        finally:
            for name in file_names if is_remote(self._export) else ():
                (self.out / name).unlink(missing_ok=True)

    def _extract(self, kept_sample: KeptSample, file_names: list[str]) -> Extraction:
        """Write a clip's files, and upload them if the export is remote. An exception becomes a failed or unfit
        :class:`Extraction`.

        Args:
            file_names: The paths within the export of all files that the clip may have.
        """
        clock = StepClock()
        try:
            try:
                extraction = self._write_files(kept_sample, file_names, clock)
            finally:
                self._discard_if_source_changed(file_names)
            with clock.step("upload"):
                for name in file_names if is_remote(self._export) else ():
                    if (self.out / name).exists():
                        upload(self.out / name, self._export / name)
            return extraction
        except UnfitError as error:
            return Extraction(kept_sample, exclusion_reason=str(error))
        except Exception as error:
            is_clip_error = isinstance(error, VideoError | DamageError | FetchError)
            message = self.sources.scrub_message(message_of(error))
            return Extraction(kept_sample, Failure.of(error, clock.current, message, of_item=is_clip_error))

    def _write_files(self, kept_sample: KeptSample, file_names: list[str], clock: StepClock) -> Extraction:
        """Write a clip's audio, videos, references and caption to the local output folder, and return the result.

        A clip that is set aside is restored from its own files, if they suffice, in two cases: its source cannot be
        read, or it was exported before there were body skeletons and now needs one.
        """
        target = self.target
        with clock.step("read"):
            sample_meta = kept_sample.load_field(self.root, "meta.json")
        if kept_sample.set_aside_row and lacks_skeleton(self._export, target, kept_sample.clip_id):
            with clock.step("cut"):
                if mended_extraction := self._mend_from_set_aside(kept_sample, sample_meta):
                    return mended_extraction
        try:
            spec = self._prepare_extraction(kept_sample, sample_meta, clock)
        except VideoError, FetchError:
            if not (mended_extraction := self._mend_from_set_aside(kept_sample, sample_meta)):
                raise
            return mended_extraction

        kept_sample = judge_voices(kept_sample, spec.meta)
        for name in file_names:
            make_folder((self.out / name).parent)
        with clock.step("sound"):
            if delay_ms := find_audio_delay_ms(spec, target):
                # Put the delay into the sample's metadata too. An early clip is named after that metadata, so an early
                # clip that was made without this delay is then not found, and the clip is extracted again.
                shift = {"audio_moved_ms": delay_ms}
                sample_meta = sample_meta | shift
                spec = replace(spec, meta=spec.meta | shift)
            kept_sample = with_speech(kept_sample, target, spec.meta, float(spec.landmarks_s[0]), spec.frames)
            audio_track = read_audio_track(spec, target)
            if "sound" in target.parts:
                write_sound(self.output_path("sound", kept_sample), spec, target)
            voice = self._find_voice_reference(kept_sample, spec.sound_start_s, spec.frames)
        with clock.step("driver"):
            if target.paired:
                self._write_driver(spec, clock)
        with clock.step("cut"):
            checksums = self._place_early_clip(kept_sample, sample_meta) or self.videos.write(
                spec, audio_track, self.sources
            )
            origins: dict[Kind, ReferenceOrigin] = {}
            if "reference" in target.parts and (
                origin := self._reference_images.write(self.output_path("reference", kept_sample), spec)
            ):
                origins["reference"] = origin
            if voice is not None:
                sound, rate, origins["voice"] = voice
                write_wav(self.output_path("voice", kept_sample), sound, rate)
            kept_sample = with_prompt(kept_sample, target, spec.sound_start_s, spec.frames, has_voice=voice is not None)
            details = replace(spec, kept=kept_sample).describe(target.fps, origins) if target.one_folder else {}
            if details and "landmarks" in target.parts:
                details |= POSE_TAGS
            write_caption(self.out, target, kept_sample, details)
        written = Extraction(
            kept_sample, None, None, spec.crop.size, checksums, spec.frames, origins, spec.kept.caption
        )
        return replace(written, audio_moved_ms=spec.meta.get("audio_moved_ms", 0))

    def _mend_from_set_aside(self, kept_sample: KeptSample, sample_meta: dict[str, Any]) -> Extraction | None:
        """Restore a set-aside clip without its source: reuse its own files, and give it new references, a new prompt,
        and its skeleton if it has never had one.

        Returns None if the clip is not set aside, or if its files are not enough to do that.
        """
        target = self.target
        row = kept_sample.set_aside_row
        candidates = kept_sample.candidates
        if row is None or (set_aside_files := read_set_aside_files(self._export, target, kept_sample.clip_id)) is None:
            return None
        needs_skeleton = lacks_skeleton(self._export, target, kept_sample.clip_id)
        if needs_skeleton and self._shapes is not None:  # The crop of such a clip is not recorded.
            return None

        # `row` is the clip's row in the export's outcomes. It has a size only if the export has sizes of its own, and a
        # length only if it has several.
        size = (row.get("width", WIDTH), row.get("height", HEIGHT))
        frames = row.get("frames", self.lengths[-1])
        meta = long_enough(sample_meta, target.fps, self.lengths[-1])
        prompted_clip = judge_voices(kept_sample, meta)
        start_s = get_audio_start_s(meta)
        if kept_sample.speech is not None:  # The audio stays as it was exported.
            prompted_clip = replace(prompted_clip, speech={key: row.get(key) or "" for key in SPEECH_KEYS})
        voice = self._find_voice_reference(kept_sample, start_s, frames)

        # Copy the clip's own files back into place.
        for name in target.list_clip_files(kept_sample.clip_id):
            make_folder((self.out / name).parent)
        for name, data in set_aside_files.items():
            write_atomic(self.out / name, data)
        if needs_skeleton and self.videos.poses is not None:
            landmarks = kept_sample.load_field(self.root, "landmarks.u16.npy")
            video = self.output_path("video", kept_sample)
            points = track_skeleton(video, self.videos.poses, target, landmarks, sample_meta, meta)
            self.videos.write_skeleton(kept_sample, points, size)

        # Write new references. If no other sample provides an image, take a frame of the clip's exported video.
        origins: dict[Kind, ReferenceOrigin] = {}
        if "reference" in target.parts:
            reference = (
                self._reference_extractor.extract_image(kept_sample.clip_id, candidates, size, target.fps)
                if candidates
                else None
            )
            image, origin = reference or extract_own_reference_frame(
                self.output_path("video", kept_sample), kept_sample, sample_meta, meta["pts_s"][0]
            )
            write_image(self.output_path("reference", kept_sample), image)
            if candidates:
                origins["reference"] = origin
        if voice is not None:
            sound, rate, origins["voice"] = voice
            write_wav(self.output_path("voice", kept_sample), sound, rate)

        prompted_clip = with_prompt(prompted_clip, target, start_s, frames, has_voice=voice is not None)
        details = json.loads(
            replace_origins(set_aside_files.get(target.file("caption", kept_sample.clip_id), b"{}"), origins)
        )
        write_caption(self.out, target, prompted_clip, details | {"caption": prompted_clip.caption})
        return Extraction(
            prompted_clip, None, None, size, None, frames, origins, kept_sample.caption, row.get("audio_moved_ms")
        )

    def _place_early_clip(self, kept_sample: KeptSample, sample_meta: dict[str, Any]) -> ClipFileChecksums | None:
        """Move the files of a sample's early clip into the export, and return their checksums.

        Returns None if there is no intact early clip, or if this export cannot use early clips. An early clip that is
        found is removed from the dataset, even if its files turn out to be damaged. Only a build's export, which
        records checksums, may use early clips.
        """
        if self._earlier is None or not can_extract_videos_early(self.target, self._shapes):
            return None
        if (
            early_clip := StoredEarlyClip.find(
                self.early_clip_path(
                    sample_meta, kept_sample.curated_source.checksum if kept_sample.curated_source else None
                )
            )
        ) is None:
            return None
        checksums = early_clip.place_all_files(lambda part: self.output_path(part, kept_sample))
        remove_early_clips([early_clip.path], self.videos.measured)
        return checksums

    def early_clip_path(self, meta: dict[str, Any], source_checksum: str | None) -> Path:
        """Return the path in the dataset of a sample's early clip. It depends on the options with which the clip is
        extracted.
        """
        return early_clip_path(self.root, meta, source_checksum, self.videos.list_options(self.lengths))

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

    def output_path(self, part: ClipPart, kept_sample: KeptSample) -> Path:
        """Return the path to which one part of a clip is written. For a remote export, it is in the scratch folder."""
        return self.out / self.target.file(part, kept_sample.clip_id)

    def _prepare_extraction(self, kept_sample: KeptSample, sample_meta: dict[str, Any], clock: StepClock) -> ClipSpec:
        """Fetch and verify a clip's source, and choose its frames and crop. Raise :class:`UnfitError` if the clip is
        unfit.
        """
        with clock.step("read"):
            landmarks = kept_sample.load_field(self.root, "landmarks.u16.npy")
            if self._shapes is None:  # Reject a crop with black bars before fetching anything.
                window_of(long_enough(sample_meta, self.target.fps, self.lengths[-1]))

        # `curated_source` holds what identifies the source as it was curated. If that file is missing or has changed,
        # its duplicates are tried.
        probed = self._duplicates.probe(
            kept_sample.curated_source or CuratedSource(kept_sample.clip), self.sources, clock
        )
        return self.choose_frames_and_crop(kept_sample, sample_meta, landmarks, probed, clock)

    def choose_frames_and_crop(
        self,
        kept_sample: KeptSample,
        sample_meta: dict[str, Any],
        landmarks: NDArray[np.uint16],
        probed: Probe,
        clock: StepClock,
    ) -> ClipSpec:
        """Choose the source frames and the crop of an exported clip.

        The rules on repeated frames and on reframing do not reject a clip that a reviewer has trimmed by hand.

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
                probed = attach_curated_audio(self.sources, kept_sample.clip, probed, meta["audio_file_bytes"], clock)
            sample_meta = align_meta_times(sample_meta, probed)
            meta = align_meta_times(meta, probed)
            probed = match_curated_format(probed, meta)

            # Take the longest allowed length that fits, plus the extra frames for files that begin later than the
            # video.
            source_frames = shown_frames(probed, meta, target.fps, self.lengths[0])
            num_frames = max(length for length in self.lengths if length <= len(source_frames))
            source_frames = source_frames[: num_frames + count_extra_frames(target)]
            if not kept_sample.trim_id:
                self.videos.check_repeat_fraction(
                    estimate_repeat_fraction(source_frames[:num_frames], meta, target.fps)
                )
            landmarks_s = np.array(sample_meta["pts_s"][: sample_meta["n_valid"]])
            landmarks = landmarks[: sample_meta["n_valid"]]

        with clock.step("frame"):
            if self._reframer is not None:
                crop, unfit_reason = self._reframer.choose_crop(
                    probed, source_frames, target.fps, dequantise(landmarks), landmarks_s, meta
                )
                if unfit_reason and not kept_sample.trim_id:
                    raise UnfitError(unfit_reason)
        return ClipSpec(
            kept_sample, meta, probed, source_frames, num_frames, crop or get_stored_crop(meta), landmarks, landmarks_s
        )

    def _write_driver(self, spec: ClipSpec, clock: StepClock) -> None:
        """Extract the clip's time span from the other video of its pair.

        Raises:
            UnfitError: If there is no such video, if the pair ends too early, or if the other video shows no face at
                that time.
            SourceChangedError: If either video has changed since the pair was compared.
        """
        kept_sample = spec.kept
        probed = spec.probed
        source_frames = spec.frame_indices
        driver = kept_sample.driver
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
            checksum = self._drivers.open(replace(kept_sample.clip, path=driver.path)).read_checksum(clock)
            driver.verify_checksums(
                checksum, kept_sample.clip.path, self.sources.get_combined_checksum(probed).partition("+")[0]
            )
            driver_probe = self._drivers.probe(driver.path, salvage=False)

        crop = window_around(driver, begin_s, end_s, (driver_probe.width, driver_probe.height), spec.crop.size)
        if crop is None:
            raise UnfitError("the other video of its pair shows no face then")
        driver_frames = same_moments(driver_probe, probed, source_frames[: spec.frames], self.target.fps)
        self.videos.write_driver(kept_sample, driver_probe, crop, driver_frames)

    def _find_voice_reference(
        self, kept_sample: KeptSample, start_s: float, num_frames: int
    ) -> tuple[NDArray[np.float32], int, ReferenceOrigin] | None:
        """Extract the person's voice from another clip, avoiding the time span of this one.

        Returns:
            The audio ``[2, N]``, its sample rate and its origin. None if the export has no reference voices, or if none
            was found and the trainer can do without.

        Raises:
            UnfitError: If the trainer needs a reference voice, and none was found.
        """
        target = self.target
        candidates = kept_sample.candidates
        if "voice" not in target.parts or target.track is None or candidates is None:
            return None
        clip_span_s = (start_s, start_s + num_frames / target.fps)
        sample_rate = target.track[0]
        voice = self._reference_extractor.extract_voice(kept_sample.clip, clip_span_s, candidates, sample_rate)

        # A trainer with `names_references` has a list of references for each clip, in which the voice is optional.
        if voice is None and not target.names_references:
            raise UnfitError("no other clip has the person's voice alone, without other voices or music")
        return voice and (voice[0], sample_rate, voice[1])


def list_extractor_models(target: Target, shapes: ExportCrops | None) -> dict[str, str]:
    """Return the models that a :class:`ClipExtractor` loads, in the form that :func:`bring_to_node` takes."""
    face_models = FACE_MODELS if target.parts & MEASURED or target.face_crop else {}
    return face_models | (POSE_MODELS if has_skeleton(target) else {}) | ({} if shapes is None else shapes.models)
