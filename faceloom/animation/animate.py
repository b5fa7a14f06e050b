"""Animate one portrait with one driving video.

:func:`prepare` reads both files, transfers the motion of the driving face to the portrait's landmarks, and needs no
loaded model. :func:`animate` then runs the model on drawings of these landmarks, and writes the video.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import numpy as np
from numpy.typing import NDArray

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.driving_video import Drawings, DrivingVideo, drive, read_driving_video
from faceloom.animation.interpolation import at_rate, compute_frame_positions
from faceloom.animation.out_of_memory import explain_out_of_memory
from faceloom.animation.output import find_sound, write_videos
from faceloom.animation.portrait import Portrait, read_portrait
from faceloom.animation.progress import ProgressCallback
from faceloom.animation.stitch import stitch
from faceloom.animation.windows import Seams
from faceloom.curation.analysis.driving_face import describe_start_pose
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import refuse_foreign
from faceloom.training.cpu_models.preview import get_preview_note
from faceloom.video.files.given_files import check_writable
from faceloom.video.interpolation import interpolated
from faceloom.video.mp4 import is_video

FINDING = "finding the face"
"""The task name that is reported while the face is tracked through the driving video."""
ANIMATING = "animating"
"""The task name that is reported during denoising."""


class InputFormat(Protocol):
    """The properties of a model that determine how its input is prepared. They are known before the model is loaded."""

    @property
    def style(self) -> str:
        """The style in which the driving landmarks are drawn."""
        ...

    @property
    def fps(self) -> int:
        """The frame rate at which the model was trained."""
        ...

    @property
    def inertia(self) -> float:
        """The smoothing of the head's rotation: the fraction that each frame takes from the previous one."""
        ...

    @property
    def robust_pupils(self) -> bool:
        """Whether the pupils of the SMIRK landmark backend must be placed as in SkyReels-A1's release."""
        ...


class Animator(InputFormat, Protocol):
    """The interface of :class:`faceloom.animation.pipeline.PortraitAnimationPipeline` that this module needs."""

    def __call__(
        self,
        canvas: NDArray[np.uint8],
        face: NDArray[np.uint8],
        drawings: Sequence[NDArray[np.uint8]],
        reference_drawing: NDArray[np.uint8],
        *,
        steps: int,
        guidance: float,
        seed: int,
        overlap: int,
        seams: Seams,
        on_step: Callable[[int, int], None] | None,
    ) -> Iterator[NDArray[np.uint8]]:
        """Yield one generated frame, uint8 ``[480, 720, 3]``, for each landmark drawing in ``drawings``."""
        ...


@dataclass(frozen=True, init=False)
class Pair:
    """A portrait, the driving video that animates it, and the files to write.

    Attributes:
        out: The path of the animated video.
        side_by_side: The path of an optional second video that shows the portrait, the driving video and the result.
    """

    portrait: Path
    driving: Path
    out: Path
    side_by_side: Path | None = None

    def __init__(self, portrait: AnyPath, driving: AnyPath, out: AnyPath, side_by_side: AnyPath | None = None) -> None:
        vars(self).update(
            portrait=location(portrait),
            driving=location(driving),
            out=location(out),
            side_by_side=None if side_by_side is None else location(side_by_side),
        )


@dataclass(frozen=True)
class Animation:
    """The description of a video that has been generated and written.

    Attributes:
        frames: The number of frames.
        sound: Whether the video has the driving video's audio.
        took_s: The time spent on generating and writing the video, in seconds.
    """

    out: Path
    side_by_side: Path | None
    frames: int
    fps: int
    width: int
    height: int
    seed: int
    sound: bool
    stitched: bool
    """Whether the model's frames were blended back into the full portrait image."""
    took_s: float
    notes: tuple[str, ...]
    """Remarks about the input files, for the user."""

    @property
    def duration_s(self) -> float:
        """Length of the video in seconds."""
        return self.frames / self.fps


@dataclass(frozen=True, eq=False)
class PreparedPair:
    """A pair that is ready to be animated, because its files have been read and checked.

    Attributes:
        drawings: The driving landmarks, retargeted to the portrait and drawn on its canvas.
        sound: Whether the driving video has audio that can be decoded.
        notes: Remarks about the input files, for the user.
    """

    pair: Pair
    portrait: Portrait
    driving: DrivingVideo
    drawings: Drawings
    sound: bool
    notes: tuple[str, ...]
    is_sample: bool = False
    """Whether the pair is an evaluation sample from a held-out dataset. As in training, the portrait then takes the
    place of driving frame 0, instead of preceding it (see :mod:`faceloom.animation.windows`).
    """


@explain_out_of_memory(None)
def prepare(
    pair: Pair,
    model: InputFormat,
    reader: FaceReader,
    config: AnimateConfig,
    report: ProgressCallback = lambda *_: None,
) -> PreparedPair:
    """Read both input files of a pair, and transfer the motion of the driving video to the portrait's landmarks.

    Args:
        reader: Finds faces and their landmarks.

    Raises:
        UserError: If an input is unusable, an output cannot be written, or memory runs out. The message names the
            remedy, and the file if one is at fault.
    """
    # Check the outputs before the slow work. ``refuse_foreign`` rejects a path that is one of the inputs, or that holds
    # a non-empty file other than a video of Faceloom's.
    for path, option in ((pair.out, "out"), (pair.side_by_side, "side-by-side")):
        if path is not None:
            check_writable(path, option)
            refuse_foreign(path, is_video, option, (pair.portrait, pair.driving))
    if pair.side_by_side is not None and pair.side_by_side.resolve() == pair.out.resolve():
        raise UserError(f"--out and --side-by-side are the same file, {pair.out}; choose another --side-by-side")

    portrait = read_portrait(pair.portrait, reader, config.portrait)
    # Never sample faster than the model's training frame rate, because it would then see less motion from frame to
    # frame than it was trained on.
    fps = min(config.fps or model.fps, model.fps)
    driving = read_driving_video(pair.driving, fps, reader, lambda num_done, total: report(FINDING, num_done, total))
    inertia = model.inertia if config.inertia is None else config.inertia

    # ``travels`` says that the model was trained on drawings in which the head changes its position and size, as the
    # driving head does. For other models, the head stays where it is in the portrait.
    has_head_translation = _has_trait(model, "travels")
    points_px, num_faceless_frames = drive(
        portrait, driving, reader.backend, config.motion, inertia, model.robust_pupils, has_head_translation
    )

    notes = [*portrait.notes, *([driving.note] if driving.note else []), *driving.cut_notes]

    # Relative motion measures head turns from the first driving frame, so tell the user if a later frame matches the
    # portrait's pose much better.
    if config.motion == "relative":
        notes += describe_start_pose(pair.driving, driving.record, portrait.record, fps, reader)
    if num_faceless_frames:
        notes.append(
            f"{pair.driving} shows no face in {num_faceless_frames} of {len(driving)} frames, in gaps that are too long "
            "to interpolate; the portrait holds still during these gaps"
        )
    if config.fps is not None and config.fps > fps:
        notes.append(
            f"the model generates {fps} frames per second; the frames in between are interpolated by optical flow"
        )
    has_audio, audio_note = find_sound(driving)
    if audio_note:
        notes.append(audio_note)
    return PreparedPair(pair, portrait, driving, Drawings(points_px, model.style), has_audio, tuple(notes))


def animate(
    prepared: PreparedPair, model: Animator, config: AnimateConfig, report: ProgressCallback = lambda *_: None
) -> Animation:
    """Generate the video of a prepared pair, and write it atomically.

    Frames are streamed, so only the landmarks of the whole video are held in memory. On the CPU, the same files,
    settings, weights and number of threads give byte-identical output.

    Raises:
        UserError: If the settings do not fit the model, memory runs out, or a file cannot be written.
    """
    with explain_out_of_memory(getattr(model, "memory", None)):
        return _generate_and_write(prepared, model, config, report)


def _generate_and_write(
    prepared: PreparedPair, model: Animator, config: AnimateConfig, report: ProgressCallback
) -> Animation:
    """Run the model, post-process its frames and write the video files."""
    start_time = time.monotonic()
    pair = prepared.pair
    portrait = prepared.portrait
    driving = prepared.driving
    # Pass this keyword only if it is needed, because a user's own model may not accept it.
    timing_kwargs: dict[str, Any] = {"is_sample": True} if prepared.is_sample else {}
    frames = model(
        portrait.canvas,
        portrait.face,
        prepared.drawings,
        portrait.reference_drawing,
        steps=config.steps,
        guidance=config.guidance,
        seed=config.seed,
        overlap=config.overlap,
        seams=config.seams,
        on_step=lambda num_done, total: report(ANIMATING, num_done, total),
        **timing_kwargs,
    )

    # A narrow portrait is padded with black side bars, and `valid_x0x1` are the canvas columns between them. If the bars
    # had no weight in the loss, the model may have drawn anything there.
    if _has_trait(model, "ignores_bars"):
        frames = _blacken_bars(frames, *portrait.window.valid_x0x1)

    # The model made its frames at ``driving.fps``. Each output frame lies at a fractional index among them. The driving
    # video is then resampled too, because the writer takes the frame rate and the side-by-side frames from it.
    if config.fps is not None and config.fps > driving.fps:
        frames = interpolated(frames, compute_frame_positions(driving, config.fps))
        driving = at_rate(driving, config.fps)
    write_videos(
        stitch(frames, portrait) if portrait.stitched else frames,
        driving,
        pair.out,
        config.video,
        sound=prepared.sound,
        portrait=portrait.picture if portrait.stitched else portrait.canvas,
        side_by_side=pair.side_by_side,
        model_note=get_preview_note(_has_trait(model, "is_warp")) if _has_trait(model, "is_preview") else None,
    )

    height, width = (portrait.picture if portrait.stitched else portrait.canvas).shape[:2]
    return Animation(
        out=pair.out,
        side_by_side=pair.side_by_side,
        frames=len(driving),
        fps=driving.fps,
        width=width,
        height=height,
        seed=config.seed,
        sound=prepared.sound,
        stitched=portrait.stitched,
        took_s=time.monotonic() - start_time,
        notes=prepared.notes,
    )


def _has_trait(model: InputFormat, name: str) -> bool:
    """Return a flag of :class:`faceloom.animation.checkpoint.TrainedOn`, or False if a user's own model lacks it."""
    return bool(getattr(getattr(model, "trained_on", model), name, False))


def _blacken_bars(frames: Iterator[NDArray[np.uint8]], x0: int, x1: int) -> Iterator[NDArray[np.uint8]]:
    """Yield the frames with every column outside ``[x0, x1)`` set to black."""
    for frame in frames:
        yield np.pad(frame[:, x0:x1], ((0, 0), (x0, frame.shape[1] - x1), (0, 0)))
