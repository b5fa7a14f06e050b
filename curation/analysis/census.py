"""Hold the result of a census, and compute its statistics.

A census frame is *contested* if it shows a second character beside the main one.
"""

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np

from faceloom.curation.character.bystanders import Bystander, Kind
from faceloom.curation.character.main_person import Cast, clear_frames, face_height_px, is_second_character_tolerated
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.neighbours import boxes_to_array
from faceloom.curation.crop.window import head_boxes
from faceloom.curation.frames.regions import is_inside
from faceloom.curation.frames.spans import find_tracked_spans
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.landmarks.runs import find_runs


@dataclass(frozen=True)
class Census:
    """The people in N census frames, with one of them as the main character.

    Attributes:
        cast: The main character's face in each census frame, and all other faces.
        content: The image area inside the source's black bars, or the main character's panel of a split screen, as
            ``(x, y, width, height)`` in source pixels.
        is_contested: True for the census frames that show a second character, ``[N]``. It is all False if the crop is to
            avoid other people instead, as with ``character.each`` or a box in the manifest.
        size: The width and height of the whole frame, in source pixels.
        bystanders: Faces on posters and in mirrors. They do not count as second characters, but a crop must leave them out.
            With ``bystanders.allow_large``, it only avoids posters where it can.
        inset: The visible fraction of the faintest edge of a picture-in-picture around the face, from 0 to 1.
    """

    cast: Cast
    content: Region
    is_contested: np.ndarray
    size: tuple[int, int]
    bystanders: list[Bystander]
    inset: float
    panel: Region | None = None
    """The same region as ``content`` if that is a panel. Whatever lies outside it is ignored."""

    @property
    def contested_s(self) -> np.ndarray:
        """The times of the census frames that ``is_contested`` marks, in seconds."""
        return np.asarray(self.cast.times_s[self.is_contested])

    def aside_heads(self, kind: Kind, start_s: float, stop_s: float) -> list[Box]:
        """Return the head boxes of the posters or mirror images (``kind``) between two times, in source pixels.

        For each of them, the nearest census frame on either side of that time span counts too. Faces outside ``panel``
        are left out.
        """
        times_s = self.cast.times_s
        boxes = [
            box
            for bystander in self.bystanders
            if bystander.kind == kind
            for box in bystander.boxes(times_s, start_s, stop_s)
        ]
        boxes = [box for box in boxes if is_inside(box, self.panel)]
        return [Box(*head) for head in head_boxes(boxes_to_array(boxes)).tolist()]


def census_times(times_s: np.ndarray, fps: float, config: CurationConfig) -> np.ndarray:
    """Return the times of the census frames, which are picked from the sampled frames at about ``census.fps``.

    Args:
        times_s: The times of the sampled frames, ``[T]``.
        fps: The rate of the sampled frames.
    """
    last = len(times_s) - 1
    # Include the last frame; otherwise a second face could enter after the last census frame.
    return np.asarray(times_s[sorted({*range(0, last, max(1, round(fps / config.census.fps))), last})])


def compute_median_box(faces: Iterable[Face]) -> Box:
    """Return the median of the faces' boxes.

    The median is used because an inset or a panel need not contain the whole path of someone who walks through the image.
    """
    return Box(*np.median(boxes_to_array([face.box for face in faces]), axis=0).tolist())


def clear_of_others(census: Census, times_s: np.ndarray, config: CurationConfig) -> np.ndarray:
    """Return which of the frames at ``times_s[T]`` are free of a second character, as bool ``[T]``.

    All frames count as free if the second character appears so briefly that the settings tolerate it. Otherwise, the
    frames near a contested census frame do not.
    """
    if is_second_character_tolerated(census.is_contested, config.character):
        return np.ones(len(times_s), bool)
    return clear_frames(times_s, census.cast, census.is_contested)


def census_statistics(census: Census, clear: np.ndarray, fps: float, config: CurationConfig) -> dict[str, float]:
    """Compute the statistics of a census that the rules check, such as the face's size and how long it is visible.

    Args:
        clear: The result of :func:`clear_of_others` for the sampled frames, ``[T]``.
        fps: The rate of the sampled frames.
    """
    cast = census.cast
    (width, height) = census.size
    has_main_face = np.array([face is not None for face in cast.main])

    # Find the runs of census frames that show the main face. No cuts are marked, and one missed frame is bridged.
    runs = find_tracked_spans(has_main_face, np.zeros(len(has_main_face), bool), max_gap=1)
    # A face found in census frames i to j may have been there from just after frame i-1 until just before frame j+1.
    run_durations_s = [cast.times_s[stop - 1] - cast.times_s[start] + 2 / config.census.fps for start, stop in runs]
    heights = [face_height_px(face.points, width, height) for face in cast.main if face is not None]
    face_height = float(np.median(heights)) if heights else float("nan")

    # ``contested_run`` counts census frames, and ``clear_run_s`` lasts from a run's first sampled frame to its last.
    # ``content`` is ``(x, y, width, height)``, so ``face_frame_share`` is a fraction of the height of that area.
    return {
        "bars_share": 1 - census.content[2] * census.content[3] / (width * height),
        "inset": census.inset,
        "face_run_s": float(max(run_durations_s, default=0.0)),
        "contested_share": float(census.is_contested.mean()),
        "contested_run": float(max((stop - start for start, stop in find_runs(census.is_contested)), default=0)),
        "clear_run_s": max((stop - start - 1 for start, stop in find_runs(clear)), default=0) / fps,
        "background_faces": float(max(len(others) for others in cast.others)),
        "posters": float(sum(bystander.kind == "poster" for bystander in census.bystanders)),
        "mirrors": float(sum(bystander.kind == "mirror" for bystander in census.bystanders)),
        "face_height_px": face_height,
        "face_frame_share": face_height / census.content[3],
    }
