"""Split a driving video of any length into overlapping windows of 49 frames, and join the generated frames again.

A window's 49 frames are encoded as 13 latents: latent 0 stands for frame 0 alone, and each of the other twelve for four
frames. The overlap of two windows ends between latents, so they also share whole latents. The model's *layout* says
whether a window begins with the *reference*, which is the portrait itself. With n shared latents:

================ ======================== ====================== ========================= =============
layout           a window's 49 frames     latents of this window latents of the one before shared frames
================ ======================== ====================== ========================= =============
``contiguous49`` 49 driving frames        0, …, n − 1            13 − n, …, 12             4n − 3
``ref1+48``      the reference, 48 frames 1, …, n                13 − n, …, 12             4n
================ ======================== ====================== ========================= =============

In ``ref1+48``, every window begins with the reference. If a driving video has fewer than 48 frames, its first frame is
doubled, and the first copy is dropped with the reference. This is the timing of SkyReels-A1's ``inference.py``. Longer
driving videos have the timing of its ``inference_long_video.py``: nothing is doubled, and by default 8 frames are
shared.

A sample from a held-out dataset has the timing of training instead: the reference takes the place of its frame 0, so
its 49 frames fit into one window.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

import numpy as np

from faceloom.shards.schema import FRAMES
from faceloom.training.config import Layout
from faceloom.training.encoding.latents import STRIDE

Seams = Literal["faded", "release"]
"""How neighbouring windows are joined.

With ``faded``, their shared part is cross-faded, both in every denoising step and in the decoded frames. ``release``
follows SkyReels-A1's ``inference_long_video.py``, which blends latents in the middle steps only, and then cuts from one
window to the next.
"""

MAX_OVERLAP = 21
"""The largest overlap in frames. Rounded up to whole latents, it leaves no frame in three windows."""

MAX_LATENTS = 6
"""The number of latents that two windows share at the largest overlap."""


@dataclass(frozen=True)
class Window:
    """One run of the model, which generates the output for a range of driving frames.

    Attributes:
        begin: The index of the first driving frame.
        end: The index after the last driving frame.
        lead: The number of frames at the start of the window that precede ``begin``, and are dropped from the output.
    """

    begin: int
    end: int
    lead: int
    shared_latents: int
    """The number of latents that this window shares with the previous one."""
    first_shared: int
    """The index of the first latent that may be shared: 1 if latent 0 holds the reference, and otherwise 0."""


def windows(frames: int, layout: Layout, overlap: int, is_sample: bool = False) -> list[Window]:
    """Split a driving video into overlapping windows.

    Args:
        frames: The number of driving frames.
        overlap: The minimum number of frames that each window shares with the next. It is extended by up to three
            frames, so that it ends between latents.
        is_sample: Whether the video is a held-out sample, whose frame 0 the reference replaces in the layout
            ``ref1+48``.

    Raises:
        ValueError: If there are no frames, or if ``overlap`` is negative or larger than :data:`MAX_OVERLAP`.
    """
    if frames < 1:
        raise ValueError("the driving video has no frames")
    if not 0 <= overlap <= MAX_OVERLAP:
        raise ValueError(f"overlap must be from 0 to {MAX_OVERLAP} frames, not {overlap}")

    lead = 1 if layout == "ref1+48" else 0
    frames_per_window = FRAMES - lead
    # A held-out sample that fits into one window has a lead of 0, so the reference overwrites its frame 0. If the
    # model's frame rate is higher than the dataset's, a resampled sample can have more than 49 frames, and is then
    # split like any other video.
    if lead and is_sample and frames <= FRAMES:
        return [Window(0, frames, 0, 0, 1)]

    # A short video has a lead of 2: the reference, and the extra copy of its first frame.
    if lead and frames < frames_per_window:
        return [Window(0, frames, 2, 0, 1)]
    # Round the overlap up to whole latents, as in the table above: to 4n frames in `ref1+48`, and otherwise to 4n − 3.
    if lead:
        num_shared_latents = -(-overlap // STRIDE)
        num_shared_frames = STRIDE * num_shared_latents
    else:
        num_shared_latents = 1 - (1 - overlap) // STRIDE if overlap else 0
        num_shared_frames = STRIDE * (num_shared_latents - 1) + 1 if overlap else 0

    # A window after the first is needed only if it has frames beyond those that it shares with the previous one.
    begins = range(0, max(1, frames - num_shared_frames), frames_per_window - num_shared_frames)
    return [
        Window(begin, min(begin + frames_per_window, frames), lead, num_shared_latents if begin else 0, lead)
        for begin in begins
    ]


def window_drawings(
    window: Window, drawings: Sequence[np.ndarray] | np.ndarray, reference: np.ndarray | None
) -> np.ndarray:
    """Return the 49 landmark drawings that drive one window, uint8 ``[49, H, W, 3]``, repeating the last one if needed.

    Args:
        drawings: The driving landmarks of the whole video, uint8 ``[T, H, W, 3]``.
        reference: The portrait's own landmarks, uint8 ``[H, W, 3]``, which become drawing 0. Pass None unless the
            layout is ``ref1+48``.
    """
    driving_drawings = np.asarray(drawings[window.begin : window.end])
    sequence = np.concatenate([driving_drawings[:1].repeat(window.lead, axis=0), driving_drawings])
    if reference is not None:
        sequence[0] = reference
    return np.concatenate([sequence, sequence[-1:].repeat(FRAMES - len(sequence), axis=0)])


def iter_joined_frames(
    plan: Sequence[Window], make: Callable[[Window], np.ndarray], seams: Seams = "faded"
) -> Iterator[np.ndarray]:
    """Generate the windows one by one, and yield one output frame, uint8 ``[H, W, 3]``, for each driving frame.

    A window is generated only when all frames before it have been consumed. Memory holds only one window, and the
    frames that it shares with the next.

    Args:
        plan: The windows, in order.
        make: Returns the 49 generated frames of a window.
        seams: With ``faded``, shared frames are cross-faded. With ``release``, they are taken from the earlier window.
    """
    previous_tail = None
    for window, next_window in zip(plan, [*plan[1:], None], strict=True):
        window_frames = make(window)[window.lead : window.lead + window.end - window.begin]
        if previous_tail is not None:
            shared_frames = (
                previous_tail if seams == "release" else cross_faded(previous_tail, window_frames[: len(previous_tail)])
            )
            window_frames = np.concatenate([shared_frames, window_frames[len(previous_tail) :]])
        num_final_frames = (window.end if next_window is None else next_window.begin) - window.begin
        yield from window_frames[:num_final_frames]
        previous_tail = window_frames[num_final_frames:]


def cross_faded(before: np.ndarray, after: np.ndarray) -> np.ndarray:
    """Cross-fade between two sequences of n frames, uint8 ``[n, H, W, 3]``.

    The weight of ``after`` rises in equal steps from 1 / (n + 1) to n / (n + 1).
    """
    weight = np.linspace(0, 1, len(after) + 2, dtype=np.float32)[1:-1, None, None, None]
    blended_frames: np.ndarray = np.rint(before + weight * (after.astype(np.float32) - before)).astype(np.uint8)
    return blended_frames
