"""Write generated frames to video files, one frame at a time, with the audio of the driving video."""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import av
import numpy as np
from numpy.typing import NDArray

from faceloom.animation.driving_video import DrivingVideo
from faceloom.curation.landmark_videos import scaled
from faceloom.errors import UserError
from faceloom.shards.video import GENERATED_COMMENT
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import replacement
from faceloom.video.config import SampleVideoConfig
from faceloom.video.files.given_files import Picture
from faceloom.video.mp4 import Mp4Writer
from faceloom.video.sample_video import sound_blocks


def write_videos(
    frames: Iterable[NDArray[np.uint8]],
    driving: DrivingVideo,
    out: AnyPath,
    config: SampleVideoConfig,
    *,
    sound: bool,
    portrait: Picture,
    side_by_side: AnyPath | None = None,
    model_note: str | None = None,
) -> None:
    """Write the generated frames to ``out`` as H.264 in MP4, with the pixel format yuv420p.

    The ``comment`` tag of each file says that the video is generated. If generating or encoding a frame fails, no
    file is created or changed.

    Args:
        frames: One frame for each sampled frame of the driving video, uint8 RGB ``[H, W, 3]`` with even sides. They are
            consumed one at a time.
        sound: Add the driving video's audio to both files, starting at its first frame.
        portrait: The image to show in the side-by-side video.
        side_by_side: The path of a second video that shows the portrait, the driving video and the result, each 480 px
            high.
        model_note: A remark about the model, to append to the comment.

    Raises:
        UserError: If a file cannot be written.
    """
    out = location(out)
    side_by_side = None if side_by_side is None else location(side_by_side)
    comment = f"{GENERATED_COMMENT} Note: {model_note}." if model_note else GENERATED_COMMENT
    with ExitStack() as stack:
        result_writer = stack.enter_context(_open_video_writer(out, driving, sound, config, comment))
        if side_by_side is None:
            for frame in frames:
                result_writer.add(frame)
            return
        comparison_writer = stack.enter_context(_open_video_writer(side_by_side, driving, sound, config, comment))
        scaled_portrait = scaled(portrait)
        for frame, driving_frame in zip(frames, driving.frames(), strict=True):
            result_writer.add(frame)
            comparison_writer.add(np.concatenate([scaled_portrait, scaled(driving_frame), scaled(frame)], axis=1))


def find_sound(driving: DrivingVideo) -> tuple[bool, str | None]:
    """Check whether the driving video has usable audio, by decoding all of it.

    Returns:
        Whether there is usable audio, and a note for the user if the audio cannot be decoded (otherwise None).
    """
    has_audio = False
    try:
        for _ in _iter_audio_blocks(driving):
            has_audio = True
    except (av.FFmpegError, ValueError) as error:
        reason = (error.strerror if isinstance(error, av.FFmpegError) else None) or error
        return False, f"the audio of {driving.path} cannot be decoded ({reason}); the result has no audio"
    return has_audio, None


def _iter_audio_blocks(driving: DrivingVideo) -> Iterator[NDArray[np.float32]]:
    """Return an iterator over the audio during the driving video's sampled frames, in blocks. It is empty if there is
    no audio.
    """
    if not driving.probed.has_audio:
        return iter(())

    # ``joined`` says that the file consists of several concatenated recordings, each with its own clock.
    return sound_blocks(str(driving.path), driving.start_s, len(driving) / driving.fps, driving.probed.joined)


@contextmanager
def _open_video_writer(
    path: Path, driving: DrivingVideo, with_audio: bool, config: SampleVideoConfig, comment: str
) -> Iterator[Mp4Writer]:
    """Yield a writer for an MP4 file at the driving video's frame rate. The file replaces ``path`` only on success."""
    audio_blocks = _iter_audio_blocks(driving) if with_audio else iter(())
    try:
        with (
            replacement(path) as stream,
            Mp4Writer(
                stream.name,
                driving.fps,
                audio_blocks,
                crf=config.crf,
                preset=config.preset,
                faststart=True,
                comment=comment,
            ) as writer,
        ):
            yield writer
    except OSError as error:
        # FFmpeg's errors about files are OSErrors, too.
        raise UserError(
            f"cannot write {path}: {error.strerror or error}; free some space, or choose another file"
        ) from None
