"""Encode the video of an exported clip, together with the files that are made from the same frames: the face video, the
skeleton and the landmarks.

The target's ``delay`` is the number of frames by which the face and pose files start after the video.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.curation.crop.planes import FrameCropper
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.motion.geometry import POSE_TAGS
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.exports.body.skeleton import draw_skeleton
from faceloom.exports.checks.repeats import RepeatedFrameMonitor, describe_too_few_frames, measure_repeat_fraction
from faceloom.exports.clips.aligned_frames import read_warped_frames, track_face
from faceloom.exports.clips.faces import compute_mesh_boxes, crop_face, face_boxes
from faceloom.exports.clips.file_reuse import ClipFileChecksums, copy_or_write
from faceloom.exports.clips.landmarks import FACE_MODELS, MEASURED, ClipFaceTracker, write_landmark_file
from faceloom.exports.clips.poses import POSE_MODELS, PoseModels, encode_points_npy, map_points_to_crop
from faceloom.exports.clips.stabiliser import STEADYING_REVISION
from faceloom.exports.clips.takes import ClipSpec, KeptSample
from faceloom.exports.reframing import ExportCrops
from faceloom.exports.targets.face_crop import FaceCrop, transform_points
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.target import ClipPart, Target, has_skeleton
from faceloom.exports.timeline import UnfitError
from faceloom.landmarks.lips import get_lip_tags
from faceloom.storage.whole_files import replacement, write_atomic
from faceloom.video.config import SampleVideoConfig
from faceloom.video.errors import VideoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.mp4 import AUDIO_RATE, Mp4Writer
from faceloom.video.probe import Probe
from faceloom.weights.models import sha256_of


class ClipVideoWriter:
    """Writes the videos of an export's clips into the local folder ``out``.

    Args:
        shapes: The wanted sizes and framing. If None, each clip has the crop of its sample.
        earlier: The files of earlier exports, from which identical videos are copied instead of being encoded. If it is
            None, no checksums are computed.
        max_repeated_share: A clip in which a larger fraction of the frames repeat is unfit. None disables this check.
    """

    def __init__(
        self,
        out: Path,
        target: Target,
        shapes: ExportCrops | None,
        encoding: SampleVideoConfig,
        earlier: pa.Table | None,
        max_repeated_share: float | None,
    ) -> None:
        self._out = out
        self._target = target
        self._encoding = encoding
        self._earlier = earlier
        self._max_repeated_share = max_repeated_share
        self._interpolates_frames = shapes is not None and shapes.config.export.even_steps
        """Whether a frame that falls between two source frames is interpolated, instead of being the nearer one."""
        self.poses = PoseModels() if has_skeleton(target) else None
        self.measured = sorted(target.parts & MEASURED)
        """The parts that are made from landmarks measured on the exported frames, such as control videos."""

    def list_options(self, lengths: Lengths) -> list[object]:
        """Return the options on which the videos of clips with these lengths depend. An early clip is named after them."""
        target = self._target
        encoder_settings = self._encoding.model_dump(mode="json")
        options: list[object] = [
            target.fps,
            target.delay,
            target.track,
            target.uses_audio,
            lengths,
            encoder_settings,
            *self.measured,
        ]
        options += [target.thickness] * bool(target.thickness)
        return [*options, self._interpolates_frames, self._max_repeated_share]

    def write(
        self, spec: ClipSpec, audio_track: NDArray[np.float32] | None, sources: LastSourceCache
    ) -> ClipFileChecksums | None:
        """Copy or encode a clip's videos, and return their checksums if the export records them.

        Args:
            sources: The cache in which the clip's source is open.

        Raises:
            UnfitError: If too many frames repeat, or the face is lost. The clip's files are deleted first.
        """
        repeat_monitor = RepeatedFrameMonitor(spec.crop.size, self._target.fps, self._encoding.crf)
        try:
            checksums = self._copy_or_write_videos(spec, audio_track, sources, repeat_monitor)
            self._check_written_repeats(spec, repeat_monitor)
        except UnfitError, VideoError:
            for name in self._target.list_clip_files(spec.kept.clip_id):
                (self._out / name).unlink(missing_ok=True)
            raise
        return checksums

    def check_repeat_fraction(self, repeat_fraction: float) -> None:
        """Raise :class:`UnfitError` if the fraction of repeated frames exceeds the limit."""
        if self._max_repeated_share is not None and repeat_fraction > self._max_repeated_share:
            raise UnfitError(describe_too_few_frames(repeat_fraction, self._max_repeated_share, self._target.fps))

    def _check_written_repeats(self, spec: ClipSpec, repeat_monitor: RepeatedFrameMonitor) -> None:
        """Measure the repeated frames of the written video as ``--check`` does, and raise :class:`UnfitError` if there
        are too many.

        The result can differ from curation's, because it covers the whole crop and not only the face, and only the
        clip's own time. The check is skipped for a clip that a reviewer has trimmed, or if the monitor has seen far fewer
        repeats than the limit.
        """
        max_fraction = self._max_repeated_share
        if max_fraction is None or spec.kept.trim_id or repeat_monitor.is_far_below(max_fraction):
            return
        self.check_repeat_fraction(
            measure_repeat_fraction(self.output_path("video", spec.kept), spec.frames, self._target.fps)
        )

    def _copy_or_write_videos(
        self,
        spec: ClipSpec,
        audio_track: NDArray[np.float32] | None,
        sources: LastSourceCache,
        repeat_monitor: RepeatedFrameMonitor,
    ) -> ClipFileChecksums | None:
        """Copy a clip's videos from an earlier export if that made them from the same inputs, and otherwise encode them.

        Returns:
            The checksums of the files, or None if the export records none.
        """
        if self._earlier is None:
            self._write_videos(spec, audio_track, repeat_monitor)
            return None
        target = self._target
        probed = spec.probed
        parts = {"video", *self.measured} | (target.parts & ({"face", "pose", "points"} if self.poses else {"face"}))
        parts |= target.parts & {"meta"}

        # This is the cache key, so it must cover everything that `_write_videos` reads. `combing` is the plan for
        # deinterlacing, and `thickness` is that of the lines in control videos. `get_lip_tags` and `POSE_TAGS` name the
        # versions of the lip correction and of the head pose's convention.
        inputs: dict[str, Any] = {
            "frames": [
                sources.get_combined_checksum(probed),
                probed.width,
                probed.height,
                spec.frame_indices,
                spec.frames,
            ],
            "target": [sorted(parts), target.fps, target.delay, target.track],
            "video": [spec.crop, self._encoding.model_dump(mode="json"), audio_track],
            "face": [spec.landmarks, spec.landmarks_s, spec.meta["source_wh"]] if len(parts) > 1 else None,
            "poses": [*map(sha256_of, POSE_MODELS)] if self.poses else None,
            **({"combing": probed.combing} if probed.combing else {}),
            **({"thickness": target.thickness} if target.thickness else {}),
            **({"even_steps": True} if self._interpolates_frames else {}),
            **({"measured": [*map(sha256_of, FACE_MODELS), bool(spec.kept.trim_id)]} if self.measured else {}),
            **(get_lip_tags() if self.measured else {}),
            **(POSE_TAGS if "landmarks" in parts else {}),
        }
        if target.face_crop:
            # A `meta` file names the clip's other files, so it suits only a clip with the same id.
            own_name = target.file("meta", spec.kept.clip_id) if "meta" in parts else None
            inputs["face"] = [spec.landmarks, spec.landmarks_s, spec.meta["source_wh"], spec.meta.get("panel_xywh")]
            inputs["face_crop"] = [
                target.face_crop.face_fraction,
                own_name,
                *map(sha256_of, FACE_MODELS),
                get_lip_tags(),
            ]
            inputs["steadying"] = STEADYING_REVISION
        paths: dict[str, Path] = {part: self.output_path(part, spec.kept) for part in parts}
        return copy_or_write(
            self._earlier, inputs, paths, lambda: self._write_videos(spec, audio_track, repeat_monitor)
        )

    def _write_videos(
        self, spec: ClipSpec, audio_track: NDArray[np.float32] | None, repeat_monitor: RepeatedFrameMonitor
    ) -> None:
        """Encode a clip in one pass over its source, together with the face video, skeleton and landmarks if the model
        reads them.
        """
        target = self._target
        kept_sample = spec.kept
        meta = spec.meta
        if target.face_crop:
            self._write_face_crop(spec, target.face_crop, audio_track, repeat_monitor)
            return
        pose_tracker = None if self.poses is None else self.poses.start_tracking(target.fps)
        face_tracker = ClipFaceTracker(spec, target.fps, in_full="landmarks" in target.parts) if self.measured else None

        # The face video and the pose model work on the whole source frame, and not on the crop.
        if pose_tracker is not None or "face" in target.parts:
            frame_times_s = spec.probed.pts_s[spec.frame_indices]
            face_crop_boxes = face_boxes(spec.landmarks, meta["source_wh"], spec.landmarks_s, frame_times_s)
            mesh_boxes = compute_mesh_boxes(spec.landmarks, meta["source_wh"], spec.landmarks_s, frame_times_s)

        with ExitStack() as stack:
            video_writer = stack.enter_context(self._open_writer("video", kept_sample, audio_track))
            face_writer = (
                stack.enter_context(self._open_writer("face", kept_sample)) if "face" in target.parts else None
            )

            # The face video may begin later than the clip and repeat its last frame, so count how often it shows each
            # frame.
            face_frame_counts = Counter(spec.list_delayed_frames(target.delay))
            frame_pairs = spec.read(
                target.fps,
                interpolate=self._interpolates_frames,
                quick=self._encoding.quick,
                needs_rgb=face_writer is not None,
                rough_every=0 if pose_tracker is None else pose_tracker.every,
            )
            for index, (cropped_frame, full_frame) in enumerate(frame_pairs):
                if index < spec.frames:
                    video_writer.add(cropped_frame)
                    if self._max_repeated_share is not None:
                        repeat_monitor.add(cropped_frame)
                    if face_tracker is not None:
                        face_tracker.add(index, cropped_frame)
                if pose_tracker is not None:
                    pose_tracker.add(full_frame, mesh_boxes[index])
                if face_writer is not None and full_frame is not None:
                    for _ in range(face_frame_counts[index]):
                        face_writer.add(crop_face(full_frame, face_crop_boxes[index]))

        if face_tracker is not None:
            landmark_record = face_tracker.finish()
            for part in self.measured:
                write_landmark_file(
                    self.output_path(part, kept_sample), part, landmark_record, target.fps, target.thickness
                )
        if pose_tracker is not None:
            points = pose_tracker.compute_points()[spec.list_delayed_frames(target.delay)]
            crop = spec.crop
            points = map_points_to_crop(points, (crop.x, crop.y, crop.w, crop.h), crop.size)
            self.write_skeleton(kept_sample, points, crop.size)

    def _write_face_crop(
        self,
        spec: ClipSpec,
        face_crop: FaceCrop,
        audio_track: NDArray[np.float32] | None,
        repeat_monitor: RepeatedFrameMonitor,
    ) -> None:
        """Encode a clip that follows the face, and write its ``meta`` file if the trainer reads one."""
        target = self._target
        should_interpolate = self._interpolates_frames
        points, steady_points = track_face(spec, target.fps, interpolate=should_interpolate)
        transforms = face_crop.fit(steady_points, spec.crop.size)
        with self._open_writer("video", spec.kept, audio_track) as writer:
            for picture in read_warped_frames(spec, transforms, target.fps, interpolate=should_interpolate):
                writer.add(picture)
                if self._max_repeated_share is not None:
                    repeat_monitor.add(picture)
        if face_crop.encode_meta:
            video = target.file("video", spec.kept.clip_id)
            sound = target.file("sound", spec.kept.clip_id)
            data = face_crop.encode_meta(transform_points(points, transforms), spec.crop.size, video, sound)
            write_atomic(self.output_path("meta", spec.kept), data)

    def write_skeleton(self, kept_sample: KeptSample, points: NDArray[np.float32], size: tuple[int, int]) -> None:
        """Write the points file and pose video that the model reads, given the body points in the clip's pixels."""
        if "points" in self._target.parts:
            write_atomic(self.output_path("points", kept_sample), encode_points_npy(points))
        if "pose" in self._target.parts:
            with self._open_writer("pose", kept_sample) as writer:
                for frame_points in points:
                    writer.add(draw_skeleton(frame_points, size))

    def write_driver(
        self, kept_sample: KeptSample, probed: Probe, crop: CropWindow, frame_indices: NDArray[np.int64]
    ) -> None:
        """Encode a clip's driving video from these frames of the other video of its pair."""
        with self._open_writer("driver", kept_sample) as writer:
            for frame in FrameCropper(FrameReader(probed), crop, self._encoding.quick).read(frame_indices):
                writer.add(frame)

    def output_path(self, part: ClipPart, kept_sample: KeptSample) -> Path:
        """Return the path to which one part of a clip is written."""
        return self._out / self._target.file(part, kept_sample.clip_id)

    @contextmanager
    def _open_writer(
        self, part: ClipPart, kept_sample: KeptSample, sound: NDArray[np.float32] | None = None
    ) -> Iterator[Mp4Writer]:
        """Open the writer for one of a clip's videos, which appears only once it is complete.

        Args:
            sound: The audio to embed, ``[channels, N]``, or None for a video without audio.
        """
        target = self._target
        sample_rate = AUDIO_RATE if target.track is None else target.track[0]
        audio_blocks = iter(() if sound is None else (sound,))
        with (
            replacement(self.output_path(part, kept_sample)) as stream,
            Mp4Writer(
                stream, target.fps, audio_blocks, sound_rate=sample_rate, **self._encoding.writer_options
            ) as writer,
        ):
            yield writer
