"""Cuts a kept clip from its source anew: the time of the sample, at the rate and size of another model."""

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
import ray
from numpy.typing import NDArray

from faceloom.curation._clock import StepClock
from faceloom.curation._pipeline.fetch import FetchError, SourceChangedError, _LastSourceCache
from faceloom.curation._pipeline.judged import CuratedSource, DuplicateSources
from faceloom.curation._running.self_test import check_video
from faceloom.curation.crop._crop import render_window
from faceloom.curation.crop._planes import FrameCropper
from faceloom.curation.footage._combing.repair import DecombPlan
from faceloom.curation.footage._soundtrack.hearing import VoiceSource, read_voice_audio
from faceloom.curation.footage._soundtrack.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.curation.footage.mp4 import AUDIO_RATE, Mp4Writer
from faceloom.curation.footage.sample_video import SampleVideoConfig
from faceloom.curation.footage.video import FrameReader, Probe, VideoError
from faceloom.curation.measure.sound import SOUND_RATE
from faceloom.exports._checking.repeats import (
    RepeatedFrameMonitor,
    describe_too_few_frames,
    estimate_repeat_fraction,
    measure_repeat_fraction,
)
from faceloom.exports._cutting.copying import ClipFileChecksums, copy_or_write
from faceloom.exports._cutting.landmarks import FACE_MODELS, MEASURED, ClipFaceTracker, write_landmark_file
from faceloom.exports._cutting.poses import (
    POSE_MODELS,
    PoseModels,
    draw_skeleton,
    encode_points_npy,
    map_points_to_crop,
)
from faceloom.exports._cutting.precuts import StoredPrecut, can_precut_videos, precut_path, remove_precuts
from faceloom.exports._cutting.reframing import ExportCrops, Reframer, get_stored_crop
from faceloom.exports._cutting.takes import ClipCutSpec
from faceloom.exports._cutting.takes import KeptClip as KeptClip
from faceloom.exports._cutting.timeline import (
    UnfitError,
    align_meta_times,
    attach_curated_audio,
    get_sound_start_s,
    match_curated_format,
    shown_frames,
    window_of,
)
from faceloom.exports._prompts.words import add_silence_sentence, build_prompt, format_reference_prompt
from faceloom.exports._references.origins import Kind, ReferenceOrigin, replace_origins
from faceloom.exports._references.taking import ReferenceExtractor
from faceloom.exports._targets.frames import Lengths, parse_frames
from faceloom.exports._updating.mending import extract_own_reference_frame, read_set_aside_files
from faceloom.exports.drivers import same_moments, window_around
from faceloom.exports.faces import _mesh_boxes, cut_face, face_boxes
from faceloom.exports.targets import BLACK, Part, Target
from faceloom.landmarks._eyes import measure_eye_opening
from faceloom.landmarks.record import dequantise
from faceloom.runtime.failures import Failure, message_of
from faceloom.shards.dataset import tar_path
from faceloom.shards.index import DamageError, read_field
from faceloom.shards.schema import _EYES_OPEN_KEY, HEIGHT, WIDTH, decode_field
from faceloom.storage._whole_files import make_folder, replacement, write_atomic
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.transfers import Attempts, StorageConfig, current, upload
from faceloom.weights.models import sha256_of
from faceloom.weights.node_models import bring_to_node

_USUAL = SampleVideoConfig()
_REFERENCE_META = "reference.json"
"""In the entries of a clip: the ``meta.json`` of the sample that its ``reference.jpg`` is from."""


@dataclass(frozen=True)
class Cut:
    """What became of a clip: its video is written, unless there is a ``failure`` or a reason why it is ``unfit``.

    The caption of a written clip is its whole prompt, ``size`` is its width and height, and ``frames`` its length.
    """

    clip: KeptClip
    failure: Failure | None = None
    unfit: str | None = None
    size: tuple[int, int] | None = None
    _written: ClipFileChecksums | None = None
    frames: int | None = None
    _origins: Mapping[Kind, ReferenceOrigin] = field(default_factory=dict)
    _description: str | None = None
    """The caption that the prompt was made of."""


class ClipCutter:
    """Cuts clips of the dataset at ``root`` into ``out``, each into the most of ``frames`` that fit, for ``target``.

    Without ``shapes``, each has the crop of its sample. With the files of an ``earlier`` export, which may be none, the same
    videos are copied from there, and each :class:`Cut` has checksums. With ``max_repeated_share``, a clip in which more
    frames repeat is unfit.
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
        cv2.setNumThreads(1)  # the workers already run in parallel
        check_video()
        self._root = location(root)
        self._target = target
        self._attempts = Attempts(storage)
        self._export = location(out)
        # Encoders need local files.
        self._out = self._attempts.scratch.folder if is_remote(self._export) else self._export
        self._lengths = tuple(map(target.written, parse_frames(frames)))
        self._sources = _LastSourceCache(storage)
        self._drivers = _LastSourceCache(storage)
        self._shapes = shapes
        self._earlier = earlier
        self._max_repeated_share = max_repeated_share
        self._compression = _USUAL if shapes is None else shapes.wanted.video
        self._even = shapes is not None and shapes.config.export.even_steps
        bring_to_node(models_of(target, shapes))
        self._reframer = None if shapes is None or shapes.matches_curation else Reframer(shapes)
        self._poses = PoseModels() if _has_skeleton(target) else None
        self._measured = sorted(target.parts & MEASURED)
        self._taker = ReferenceExtractor(self._root, storage, shapes, self._reframer)
        self._duplicates = DuplicateSources(self._root)

    def cut(self, kept: KeptClip) -> tuple[Cut, None]:
        """Write all files of the clip. There is no payload."""
        if kept.unfit:
            return Cut(kept, unfit=kept.unfit), None
        names = self._target._list_clip_files(kept.clip_id)
        try:
            with self._attempts.in_use():
                return self._cut(kept, names), None
        finally:
            for name in names if is_remote(self._export) else ():
                (self._out / name).unlink(missing_ok=True)

    def _cut(self, kept: KeptClip, names: list[str]) -> Cut:
        clock = StepClock()
        try:
            try:
                cut = self._write_files(kept, names, clock)
            finally:
                self._refuse_changed(names)
            with clock.step("upload"):
                for name in names if is_remote(self._export) else ():
                    if (self._out / name).exists():
                        upload(self._out / name, self._export / name)
            return cut
        except UnfitError as error:
            return Cut(kept, unfit=str(error))
        except Exception as error:
            of_item = isinstance(error, VideoError | DamageError | FetchError)
            message = self._sources.scrub_message(message_of(error))
            return Cut(kept, Failure.of(error, clock.current, message, of_item=of_item))

    def _write_files(self, kept: KeptClip, names: list[str], clock: StepClock) -> Cut:
        target = self._target
        with clock.step("read"):
            sample = self._load_field(kept, "meta.json")
        try:
            take = self._prepare_cut(kept, sample, clock)
        except (VideoError, FetchError):
            if not (mended := self._mend(kept, sample)):
                raise
            return mended
        kept = _judge_voices(kept, take.meta)
        for name in names:
            make_folder((self._out / name).parent)
        with clock.step("sound"):
            track = self._read_audio_track(take)
            if "sound" in target.parts:
                self._write_sound(take)
            voice = self._find_voice_reference(kept, take.sound_start_s, take.frames)
        with clock.step("driver"):
            if target.paired:
                self._write_driver(take, clock)
        with clock.step("cut"):
            written = self._take_precut(kept, sample) or self._make_videos(take, track)
            origins: dict[Kind, ReferenceOrigin] = {}
            if "reference" in target.parts and (origin := self._write_reference(take)):
                origins["reference"] = origin
            if voice is not None:
                sound, rate, origins["voice"] = voice
                _write_wav(self._output_path("voice", kept), sound, rate)
            kept = self._with_prompt(kept, take.sound_start_s, take.frames, has_voice=voice is not None)
            self._write_caption(kept, replace(take, kept=kept).describe(target.fps, origins) if target.together else {})
        return Cut(kept, None, None, take.crop.size, written, take.frames, origins, take.kept.caption)

    def _mend(self, kept: KeptClip, sample: dict[str, Any]) -> Cut | None:
        """Give a clip whose source is gone the files that are set aside, and new references. None if a file is missing."""
        target = self._target
        row = kept._aside
        candidates = kept._candidates
        if row is None or (files := read_set_aside_files(self._export, target, kept.clip_id)) is None:
            return None
        size = (row.get("width", WIDTH), row.get("height", HEIGHT))
        frames = row.get("frames", self._lengths[-1])
        meta = long_enough(sample, target.fps, self._lengths[-1])
        prompted = _judge_voices(kept, meta)
        start_s = get_sound_start_s(meta)
        voice = self._find_voice_reference(kept, start_s, frames)
        for name in target._list_clip_files(kept.clip_id):
            make_folder((self._out / name).parent)
        for name, data in files.items():
            write_atomic(self._out / name, data)
        origins: dict[Kind, ReferenceOrigin] = {}
        if "reference" in target.parts:
            found = self._taker.extract_image(kept.clip_id, candidates, size, target.fps) if candidates else None
            image, origin = found or extract_own_reference_frame(
                self._output_path("video", kept), kept, sample, meta["pts_s"][0]
            )
            _write_image(self._output_path("reference", kept), image)
            if candidates:
                origins["reference"] = origin
        if voice is not None:
            sound, rate, origins["voice"] = voice
            _write_wav(self._output_path("voice", kept), sound, rate)
        prompted = self._with_prompt(prompted, start_s, frames, has_voice=voice is not None)
        details = json.loads(replace_origins(files.get(target.file("caption", kept.clip_id), b"{}"), origins))
        self._write_caption(prompted, details | {"caption": prompted.caption})
        return Cut(prompted, None, None, size, None, frames, origins, kept.caption)

    def _take_precut(self, kept: KeptClip, sample: dict[str, Any]) -> ClipFileChecksums | None:
        """None if no intact one waits. Only a build's export, which has checksums, may take them."""
        if self._earlier is None or not can_precut_videos(self._target, self._shapes):
            return None
        if (
            precut := StoredPrecut.find(self._precut_path(sample, kept._judged.checksum if kept._judged else None))
        ) is None:
            return None
        written = precut.place_all_files(lambda part: self._output_path(part, kept))
        remove_precuts([precut.path], self._measured)
        return written

    def _precut_path(self, meta: dict[str, Any], checksum: str | None) -> Path:
        target = self._target
        how = self._compression.model_dump(mode="json")
        options = [target.fps, target.delay, target.track, target.hears, self._lengths, how, *self._measured]
        options += [target._thickness] * bool(target._thickness)
        return precut_path(self._root, meta, checksum, [*options, self._even, self._max_repeated_share])

    def _with_prompt(self, kept: KeptClip, start_s: float, frames: int, *, has_voice: bool) -> KeptClip:
        """``kept`` with the words of so many ``frames`` from ``start_s`` on, and with its whole prompt as the caption."""
        target = self._target
        said = kept.said and kept.said.between(start_s, start_s + frames / target.fps)
        caption = add_silence_sentence(kept.caption, kept._silence)
        text = build_prompt(target.speech, caption, said, music=kept._has_music, loosely=target._revision > 1)
        if target.names_references:
            text = format_reference_prompt(text, voice=has_voice)
        return replace(kept, caption=text, said=said)

    def _refuse_changed(self, names: list[str]) -> None:
        """If a source has changed meanwhile, delete the files ``names``, and raise :class:`SourceChangedError`."""
        try:
            self._sources.refuse_changed()
            self._drivers.refuse_changed()
        except SourceChangedError:
            self._sources.close()  # or the next clip would be blamed, too
            self._drivers.close()
            for name in names:
                (self._out / name).unlink(missing_ok=True)
            raise

    def _close(self) -> None:
        self._sources.close()
        self._taker.close()
        self._attempts.close()

    def _output_path(self, part: Part, kept: KeptClip) -> Path:
        return self._out / self._target.file(part, kept.clip_id)

    def _open_video_writer(
        self, part: Part, kept: KeptClip, sound: NDArray[np.float32] | None = None, rate: int = AUDIO_RATE
    ) -> AbstractContextManager[Mp4Writer]:
        return _video(self._output_path(part, kept), self._target.fps, self._compression, sound, rate)

    def _read_field_bytes(self, kept: KeptClip, name: str) -> bytes:
        return read_field(tar_path(self._root, kept.part), kept.entries[name])

    def _load_field(self, kept: KeptClip, name: str) -> Any:
        return decode_field(name, self._read_field_bytes(kept, name))

    def _prepare_cut(self, kept: KeptClip, sample: dict[str, Any], clock: StepClock) -> ClipCutSpec:
        """Open the source, and do :meth:`_choose_frames_and_crop`."""
        with clock.step("read"):
            landmarks = self._load_field(kept, "landmarks.u16.npy")
            if self._shapes is None:  # black bars are refused without fetching anything
                window_of(long_enough(sample, self._target.fps, self._lengths[-1]))
        probed = self._duplicates.probe(kept._judged or CuratedSource(kept.clip), self._sources, clock)
        return self._choose_frames_and_crop(kept, sample, landmarks, probed, clock)

    def _choose_frames_and_crop(
        self, kept: KeptClip, sample: dict[str, Any], landmarks: NDArray[np.uint16], probed: Probe, clock: StepClock
    ) -> ClipCutSpec:
        """Choose frames and crop. Raises :class:`UnfitError` if there are none that the model can use."""
        target = self._target
        meta = long_enough(sample, target.fps, self._lengths[-1])
        crop = window_of(meta) if self._shapes is None else None
        with clock.step("probe"):
            if VoiceSource.from_meta(meta).from_file and (target.track is not None or "sound" in target.parts):
                probed = attach_curated_audio(self._sources, kept.clip, probed, meta["audio_file_bytes"], clock)
            sample, meta = align_meta_times(sample, probed), align_meta_times(meta, probed)
            probed = match_curated_format(probed, meta)
            shown = shown_frames(probed, meta, target.fps, self._lengths[0])
            frames = max(each for each in self._lengths if each <= len(shown))
            shown = shown[: frames + later_by(target)]
            if not kept._cut:
                self._judge_repeats(estimate_repeat_fraction(shown[:frames], meta, target.fps))
            landmarks_s = np.array(sample["pts_s"][: sample["n_valid"]])
            landmarks = landmarks[: sample["n_valid"]]
        with clock.step("frame"):
            if self._reframer is not None:
                crop, unfit = self._reframer.choose_crop(
                    probed, shown, target.fps, dequantise(landmarks), landmarks_s, meta
                )
                if unfit and not kept._cut:
                    raise UnfitError(unfit)
        return ClipCutSpec(kept, meta, probed, shown, frames, crop or get_stored_crop(meta), landmarks, landmarks_s)

    def _make_videos(self, take: ClipCutSpec, track: NDArray[np.float32] | None) -> ClipFileChecksums | None:
        """Raises :class:`UnfitError`, and leaves no file, if the clip stutters or loses its face."""
        watch = RepeatedFrameMonitor(take.crop.size, self._target.fps, self._compression.crf)
        try:
            written = self._copy_or_write_videos(take, track, watch)
            self._judge_written(take, watch)
        except (UnfitError, VideoError):
            for name in self._target._list_clip_files(take.kept.clip_id):
                (self._out / name).unlink(missing_ok=True)
            raise
        return written

    def _judge_repeats(self, share: float) -> None:
        """Raise :class:`UnfitError` if this ``share`` of repeated frames is too large."""
        if self._max_repeated_share is not None and share > self._max_repeated_share:
            raise UnfitError(describe_too_few_frames(share, self._max_repeated_share, self._target.fps))

    def _judge_written(self, take: ClipCutSpec, watch: RepeatedFrameMonitor) -> None:
        """Judge the written video as ``--check`` does, which sees more than the head, and less time than curation."""
        most = self._max_repeated_share
        if most is None or take.kept._cut or watch.is_far_below(most):
            return
        self._judge_repeats(
            measure_repeat_fraction(self._output_path("video", take.kept), take.frames, self._target.fps)
        )

    def _copy_or_write_videos(
        self, take: ClipCutSpec, track: NDArray[np.float32] | None, watch: RepeatedFrameMonitor
    ) -> ClipFileChecksums | None:
        """``inputs`` must name all that :meth:`_write_videos` reads."""
        if self._earlier is None:
            self._write_videos(take, track, watch)
            return None
        target = self._target
        probed = take.probed
        parts = {"video", *self._measured} | (target.parts & ({"face", "pose", "points"} if self._poses else {"face"}))
        inputs = {
            "frames": [
                self._sources.get_combined_checksum(probed),
                probed.width,
                probed.height,
                take.shown,
                take.frames,
            ],
            "target": [sorted(parts), target.fps, target.delay, target.track],
            "video": [take.crop, self._compression.model_dump(mode="json"), track],
            "face": [take.landmarks, take.landmarks_s, take.meta["source_wh"]] if len(parts) > 1 else None,
            "poses": [*map(sha256_of, POSE_MODELS)] if self._poses else None,
            **({"combing": probed._combing} if probed._combing else {}),
            **({"thickness": target._thickness} if target._thickness else {}),
            **({"even_steps": True} if self._even else {}),
            **({"measured": [*map(sha256_of, FACE_MODELS), bool(take.kept._cut)]} if self._measured else {}),
        }
        paths: dict[str, Path] = {part: self._output_path(part, take.kept) for part in parts}
        return copy_or_write(self._earlier, inputs, paths, lambda: self._write_videos(take, track, watch))

    def _write_videos(self, take: ClipCutSpec, track: NDArray[np.float32] | None, watch: RepeatedFrameMonitor) -> None:
        """Write the clip and, if the model reads them, the face alone, skeleton and landmarks, in one pass."""
        target = self._target
        kept = take.kept
        meta = take.meta
        body = None if self._poses is None else self._poses.start_tracking(target.fps)
        follower = ClipFaceTracker(take, target.fps, in_full="landmarks" in target.parts) if self._measured else None
        if needs_rgb := body is not None or "face" in target.parts:
            known = take.landmarks, meta["source_wh"], take.landmarks_s, take.probed.pts_s[take.shown]
            boxes = face_boxes(*known)
            whole = _mesh_boxes(*known)
        with ExitStack() as stack:
            rate = AUDIO_RATE if target.track is None else target.track[0]
            video = stack.enter_context(self._open_video_writer("video", kept, track, rate))
            face = stack.enter_context(self._open_video_writer("face", kept)) if "face" in target.parts else None
            faces = Counter(take.list_delayed_frames(target.delay))
            pictures = take.read(target.fps, even=self._even, quick=self._compression.quick, needs_rgb=needs_rgb)
            for number, (picture, frame) in enumerate(pictures):
                if number < take.frames:
                    video.add(picture)
                    if self._max_repeated_share is not None:
                        watch.add(picture)
                    if follower is not None:
                        follower.add(number, picture)
                if frame is None:
                    continue
                if body is not None:
                    body.add(frame, whole[number])
                if face is not None:
                    for _ in range(faces[number]):
                        face.add(cut_face(frame, boxes[number]))
        if follower is not None:
            record = follower.finish()
            for part in self._measured:
                write_landmark_file(self._output_path(part, kept), part, record, target.fps, target._thickness)
        if body is not None:
            self._write_skeleton(take, body.compute_points()[take.list_delayed_frames(target.delay)])

    def _write_skeleton(self, take: ClipCutSpec, points: NDArray[np.float32]) -> None:
        crop = take.crop
        points = map_points_to_crop(points, (crop.x, crop.y, crop.w, crop.h), crop.size)
        if "points" in self._target.parts:
            write_atomic(self._output_path("points", take.kept), encode_points_npy(points))
        if "pose" in self._target.parts:
            with self._open_video_writer("pose", take.kept) as video:
                for each in points:
                    video.add(draw_skeleton(each, crop.size))

    def _write_driver(self, take: ClipCutSpec, clock: StepClock) -> None:
        """Write the same time of the other video. Raises :class:`UnfitError` if there is none."""
        kept = take.kept
        probed = take.probed
        shown = take.shown
        driver = kept.driver
        if driver is None:
            raise UnfitError("its video is in no kept pair")
        begin_s = float(probed.pts_s[shown[0]] - probed.pts_s[0])
        end_s = begin_s + (take.frames - 1) / self._target.fps
        if end_s > driver.seconds:
            raise UnfitError("goes on after the end of its pair")
        with clock.step("probe"):
            checksum = self._drivers.open(replace(kept.clip, path=driver.path)).read_checksum(clock)
            driver._verify_checksums(
                checksum, kept.clip.path, self._sources.get_combined_checksum(probed).partition("+")[0]
            )
            other = self._drivers.probe(driver.path)
        window = window_around(driver, begin_s, end_s, (other.width, other.height), take.crop.size)
        if window is None:
            raise UnfitError("the other video of its pair shows no face then")
        frames = same_moments(other, probed, shown[: take.frames], self._target.fps)
        with self._open_video_writer("driver", kept) as video:
            for picture in FrameCropper(FrameReader(other), window, self._compression.quick).read(frames):
                video.add(picture)

    def _read_audio_track(self, take: ClipCutSpec) -> NDArray[np.float32] | None:
        return None if self._target.track is None else self._read_sound(take, 0, *self._target.track)

    def _read_sound(self, take: ClipCutSpec, delay: int, rate: int, channels: int) -> NDArray[np.float32] | None:
        """The audio ``[channels, N]`` from ``delay`` frames after the video's start, exactly as long as the video.

        Raises :class:`UnfitError` if there is none, but the model needs it.
        """
        fps = self._target.fps
        probed = take.probed
        audio = take.meta["audio"]
        sound = None
        # A clip may be longer than its sample, and silent only there.
        if audio == "kept" or (audio == "none" and probed.has_audio and "longer" in take.meta):
            start_s = take.sound_start_s + delay / fps
            most = cast(Literal[1, 2], channels)
            sound = read_voice_audio(probed, VoiceSource.from_meta(take.meta), start_s, take.frames / fps, rate, most)
        if sound is None or peak_amplitude(sound) <= SILENCE_AMPLITUDE:
            if not (self._target.hears or take.kept._silence):  # a muted track proves no silence
                return None
            raise UnfitError("its sound could not be decoded" if audio == "unreadable" else "has no sound")
        return np.broadcast_to(sound, (channels, sound.shape[1]))

    def _write_sound(self, take: ClipCutSpec) -> None:
        """Write the audio as mono at 16 kHz, if there is any."""
        if (sound := self._read_sound(take, self._target.delay, SOUND_RATE, 1)) is not None:
            _write_wav(self._output_path("sound", take.kept), sound, SOUND_RATE)

    def _find_voice_reference(
        self, kept: KeptClip, start_s: float, frames: int
    ) -> tuple[NDArray[np.float32], int, ReferenceOrigin] | None:
        """The voice from another clip and its rate. Raises :class:`UnfitError` if the trainer needs one in vain."""
        target = self._target
        candidates = kept._candidates
        if "voice" not in target.parts or target.track is None or candidates is None:
            return None
        own_s = (start_s, start_s + frames / target.fps)
        rate = target.track[0]
        found = self._taker.extract_voice(kept.clip, own_s, candidates, rate)
        if found is None and not target.names_references:
            raise UnfitError("no other clip has the person's voice alone, without other voices or music")
        return found and (found[0], rate, found[1])

    def _write_reference(self, take: ClipCutSpec) -> ReferenceOrigin | None:
        """Returns where it is from, if the export is to say that."""
        kept = take.kept
        path = self._output_path("reference", take.kept)
        found = kept._candidates and self._taker.extract_image(
            kept.clip_id, kept._candidates, take.crop.size, self._target.fps
        )
        if found is None and self._shapes is None:
            data = self._read_field_bytes(kept, "reference.jpg")
            if path.suffix == ".png":
                data = cv2.imencode(".png", cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_COLOR))[1].tobytes()
            write_atomic(path, data)
            if kept._candidates is None:
                return None
            other = self._near(kept)
            return take.make_reference_origin(other, _reference_at(other, take.probed))
        image, origin = found or self._read_reference_image(take)
        _write_image(path, image)
        return origin if kept._candidates else None

    def _near(self, kept: KeptClip) -> Any:
        return decode_field("meta.json", self._read_field_bytes(kept, _REFERENCE_META))

    def _read_reference_image(self, take: ClipCutSpec) -> tuple[NDArray[np.uint8], ReferenceOrigin]:
        """The reference frame of another sample of the track, if its crop has the clip's size; else the clip's own."""
        other = self._near(take.kept)
        only_own_open = take.meta.get(_EYES_OPEN_KEY) and not other.get(_EYES_OPEN_KEY, True)
        crop = get_stored_crop(other) if self._reframer is None and not only_own_open else None
        if crop is None or crop.size != take.crop.size or other["source_wh"] != take.meta["source_wh"]:
            other = self._load_field(take.kept, "meta.json")
            crop = take.crop
        at = _reference_at(other, take.probed)
        if crop is take.crop and not take.shown[0] <= at <= take.shown[-1]:
            if _EYES_OPEN_KEY in other:
                at = self._find_open_eyes(take, other)
            at = int(np.clip(at, take.shown[0], take.shown[-1]))  # the crop was judged only there
        probed = replace(take.probed, _combing=DecombPlan.from_meta(other, take.probed.pts_s))
        return render_window(next(FrameReader(probed).frames([at])), crop), take.make_reference_origin(other, at)

    def _find_open_eyes(self, take: ClipCutSpec, meta: dict[str, Any]) -> int:
        """The source frame in which the clip has the widest eyes. ``meta`` is that of its own sample."""
        opening = measure_eye_opening(dequantise(self._load_field(take.kept, "landmarks.u16.npy")), meta["source_wh"])
        times_s = align_meta_times(meta, take.probed)["pts_s"]
        frames = np.array([np.abs(take.probed.pts_s - time_s).argmin() for time_s in times_s])
        usable = (take.shown[0] <= frames) & (frames <= take.shown[-1]) & np.array(meta["found"])
        return int(frames[np.where(usable, opening, -1).argmax()])

    def _write_caption(self, kept: KeptClip, details: Mapping[str, Any]) -> None:
        """Write the file beside the video, if the trainer reads one. As JSON, it also has the ``details``."""
        if self._target.loader.beside:
            path = self._output_path("caption", kept)
            known = {"caption": kept.caption, **details}
            text = json.dumps(known, ensure_ascii=False) if path.suffix == ".json" else kept.caption
            write_atomic(path, text.encode())


CutWorker: Any = ray.remote(ClipCutter)
""":class:`ClipCutter` as a Ray actor. ``cut`` is called with ``num_returns=2``, as the engine requires."""


def _judge_voices(kept: KeptClip, meta: dict[str, Any]) -> KeptClip:
    """``kept``, without its words if it has another voice. Raises :class:`UnfitError` if it must have none."""
    if (other_voice := meta.get("other_voice")) and kept.one_voice and not kept._cut:
        raise UnfitError(other_voice)
    return replace(kept, said=None) if other_voice else kept


def _reference_at(meta: dict[str, Any], probed: Probe) -> int:
    """The number in the source of a sample's reference frame."""
    return int(np.abs(probed.pts_s - align_meta_times(meta, probed)["pts_s"][meta["reference_frame"]]).argmin())


def _has_skeleton(target: Target) -> bool:
    return target.skeleton and bool(target.parts & {"pose", "points"})


def later_by(target: Target) -> int:
    """How many frames of the source an export needs after the video's last, for files that begin later."""
    return target.delay if "face" in target.parts or _has_skeleton(target) else 0


def models_of(target: Target, shapes: ExportCrops | None) -> dict[str, str]:
    """The networks that a :class:`ClipCutter` loads, as :func:`bring_to_node` takes them."""
    of_face = FACE_MODELS if target.parts & MEASURED else {}
    return of_face | (POSE_MODELS if _has_skeleton(target) else {}) | ({} if shapes is None else shapes.models)


@contextmanager
def _video(
    path: Path, fps: int, how: SampleVideoConfig, sound: NDArray[np.float32] | None = None, rate: int = AUDIO_RATE
) -> Iterator[Mp4Writer]:
    """A video that is at ``path`` once it is complete, with ``sound[channels, N]`` at ``rate``."""
    blocks = iter(() if sound is None else (sound,))
    with (
        replacement(path) as stream,
        Mp4Writer(stream, fps, blocks, sound_rate=rate, **how._writer_options) as writer,
    ):
        yield writer


def _write_image(path: Path, rgb: NDArray[np.uint8]) -> None:
    quality = [] if path.suffix == ".png" else [cv2.IMWRITE_JPEG_QUALITY, 95]  # OpenCV warns of it for a PNG
    write_atomic(path, cv2.imencode(path.suffix, rgb[..., ::-1], quality)[1].tobytes())


def _write_wav(path: Path, sound: NDArray[np.float32], rate: int) -> None:
    """Write ``sound[channels, N]`` with 16 bits."""
    codes = np.clip(np.round(sound.T * 32767), -32768, 32767).astype("<i2")
    with replacement(path) as stream, wave.open(stream, "wb") as writer:
        writer.setnchannels(len(sound))
        writer.setsampwidth(2)
        writer.setframerate(rate)
        writer.writeframes(codes.tobytes())


def write_black(out: AnyPath, fps: int, frames: int) -> None:
    """Write the black video that stands for body poses in exports that a released version began, 480×720."""
    out = location(out)
    local = current().scratch.file(".mp4") if is_remote(out) else out / BLACK
    with _video(local, fps, _USUAL) as video:
        for _ in range(frames):
            video.add(np.zeros((HEIGHT, WIDTH, 3), np.uint8))
    if is_remote(out):
        upload(local, out / BLACK)


def long_enough(meta: dict[str, Any], fps: int, frames: int) -> dict[str, Any]:
    """``meta`` or, if the sample is too short for so many frames, that of the longer part of the shot around it, if known."""
    lasts_s = meta["pts_s"][meta["n_valid"] - 1] - meta["pts_s"][0]
    if "longer" not in meta or lasts_s * fps + 1 >= frames:
        return meta
    longer: dict[str, Any] = meta["longer"]
    return {**meta, **longer, "n_valid": len(longer["pts_s"])}
