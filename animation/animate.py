"""Animates one pair: a portrait and a driving video."""

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import numpy as np
from numpy.typing import NDArray

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.driving import Drawings, DrivingVideo, drive, read_driving_video
from faceloom.animation.interpolation import at_rate, interpolated, places
from faceloom.animation.out_of_memory import telling_remedy
from faceloom.animation.output import find_sound, write_videos
from faceloom.animation.portrait import Portrait, read_portrait
from faceloom.animation.stitch import stitch
from faceloom.animation.windows import Seams
from faceloom.curation._analyse.driving import describe_start_pose
from faceloom.curation.footage.given_files import check_writable
from faceloom.curation.footage.mp4 import is_video
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwriting import refuse_foreign

Report = Callable[[str, int, int], None]
"""Called with progress: the name of the task, how much of it is done, and how much there is."""

FINDING = "finding the face"
ANIMATING = "animating"


class InputFormat(Protocol):
    """How a model's input must be prepared. This is known before the model is loaded."""

    @property
    def style(self) -> str:
        """Drawing style of the driving landmarks."""
        ...

    @property
    def fps(self) -> int:
        """Frames per second that it was trained at."""
        ...

    @property
    def inertia(self) -> float:
        """How much the head's rotation must be smoothed."""
        ...

    @property
    def robust_pupils(self) -> bool:
        """Whether SMIRK's pupils must be placed as in SkyReels-A1's release."""
        ...


class Animator(InputFormat, Protocol):
    """The part of :class:`faceloom.animation.pipeline.PortraitAnimationPipeline` that is used here."""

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
        """Yield one frame, uint8 [480, 720, 3], for each of ``drawings``."""
        ...


@dataclass(frozen=True, init=False)
class Pair:
    """A portrait, the driving video that animates it, and the files to write."""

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
    """A finished video."""

    out: Path
    side_by_side: Path | None
    frames: int
    fps: int
    width: int
    height: int
    seed: int
    sound: bool
    stitched: bool
    """Whether the model's frames were put back into the portrait's picture."""
    took_s: float
    notes: tuple[str, ...]
    """Remarks about the input files, for the user."""

    @property
    def duration_s(self) -> float:
        """Length of the video in seconds."""
        return self.frames / self.fps


@dataclass(frozen=True, eq=False)
class Prepared:
    """A pair that is ready to be animated: its files have been read and checked."""

    pair: Pair
    portrait: Portrait
    driving: DrivingVideo
    drawings: Drawings
    sound: bool
    notes: tuple[str, ...]
    _is_sample: bool = False


@telling_remedy(None)
def prepare(
    pair: Pair, model: InputFormat, reader: FaceReader, config: AnimateConfig, report: Report = lambda *_: None
) -> Prepared:
    """Read both files of ``pair`` and transfer the motion of the driving video to the portrait.

    Raises :class:`UserError` that names the file and the remedy, also if memory runs out.
    """
    for path, option in ((pair.out, "out"), (pair.side_by_side, "side-by-side")):
        if path is not None:
            check_writable(path, option)
            refuse_foreign(path, is_video, option, (pair.portrait, pair.driving))
    if pair.side_by_side is not None and pair.side_by_side.resolve() == pair.out.resolve():
        raise UserError(f"--out and --side-by-side are the same file, {pair.out}; choose another --side-by-side")
    portrait = read_portrait(pair.portrait, reader, config.portrait)
    # Above its own rate, the model would see less motion from frame to frame than it was trained on.
    fps = min(config.fps or model.fps, model.fps)
    driving = read_driving_video(pair.driving, fps, reader, lambda done, of: report(FINDING, done, of))
    inertia = model.inertia if config.inertia is None else config.inertia
    travels = _has_trait(model, "travels")
    points_px, held = drive(portrait, driving, reader.backend, config.motion, inertia, model.robust_pupils, travels)
    notes = [*portrait.notes, *([driving.note] if driving.note else []), *driving._cut_notes]
    if config.motion == "relative":
        notes += describe_start_pose(pair.driving, driving.record, portrait.record, fps, reader)
    if held:
        notes.append(
            f"{pair.driving} shows no face in {held} of {len(driving)} frames, in gaps too long to fill; the portrait "
            "holds still there"
        )
    if config.fps is not None and config.fps > fps:
        notes.append(f"the model makes {fps} frames per second; the frames in between are interpolated by optical flow")
    sound, lost = find_sound(driving)
    if lost:
        notes.append(lost)
    return Prepared(pair, portrait, driving, Drawings(points_px, model.style), sound, tuple(notes))


def animate(prepared: Prepared, model: Animator, config: AnimateConfig, report: Report = lambda *_: None) -> Animation:
    """Make the video and write it, whole or not at all.

    For its whole length, only landmarks are kept in memory. On the CPU, equal files, settings and weights give equal
    bytes. Raises :class:`UserError` if settings do not fit the model, if memory runs out, or if a file cannot be written.
    """
    with telling_remedy(getattr(model, "memory", None)):
        return _animate(prepared, model, config, report)


def _animate(prepared: Prepared, model: Animator, config: AnimateConfig, report: Report) -> Animation:
    began = time.monotonic()
    pair = prepared.pair
    portrait = prepared.portrait
    driving = prepared.driving
    timing: dict[str, Any] = {"_is_sample": True} if prepared._is_sample else {}  # a user's own model may not know it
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
        on_step=lambda done, of: report(ANIMATING, done, of),
        **timing,
    )
    if _has_trait(model, "ignores_bars"):
        frames = _blacken_bars(frames, *portrait.window.valid_x0x1)
    if config.fps is not None and config.fps > driving.fps:
        frames = interpolated(frames, places(driving, config.fps))
        driving = at_rate(driving, config.fps)
    write_videos(
        stitch(frames, portrait) if portrait.stitched else frames,
        driving,
        pair.out,
        config.video,
        sound=prepared.sound,
        portrait=portrait.picture if portrait.stitched else portrait.canvas,
        side_by_side=pair.side_by_side,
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
        took_s=time.monotonic() - began,
        notes=prepared.notes,
    )


def _has_trait(model: InputFormat, name: str) -> bool:
    """A switch of :class:`faceloom.animation.checkpoint.TrainedOn`, which a user's own model need not have."""
    return bool(getattr(getattr(model, "trained_on", model), name, False))


def _blacken_bars(frames: Iterator[NDArray[np.uint8]], x0: int, x1: int) -> Iterator[NDArray[np.uint8]]:
    for frame in frames:
        yield np.pad(frame[:, x0:x1], ((0, 0), (x0, frame.shape[1] - x1), (0, 0)))
