"""Scan the census frames once for faces, silhouettes and black bars, without yet deciding who is who."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation.character.config import CharacterConfig
from faceloom.curation.character.faces import FaceFinder, is_among
from faceloom.curation.character.silhouettes import SilhouetteFinder
from faceloom.curation.overlays.bars import BarFinder
from faceloom.curation.overlays.insets import InsetFinder
from faceloom.landmarks.landmarker import Box, Face, Region

PanelLocator = Callable[[Box, Sequence[Box], Region], tuple[Region, float]]
"""A function that locates the panel around a face.

It takes the face's box, the boxes of the other faces that stay in the image, and the image area inside the black bars.
It returns the panel and the statistic ``inset``, which is the evidence for a picture-in-picture there.
"""

_MIN_CROWD_FRAMES = 2
"""The number of consecutive census frames that must show too many characters for a crowd."""
_MIN_STEADY_FRAMES = 2
"""After this many consecutive census frames in one place, a face needs less verification when skimming."""


@dataclass(frozen=True, eq=False)
class CensusFrames:
    """The raw detections in N census frames.

    Attributes:
        times_s: The times of the frames, ``[N]``.
        faces: The faces of each frame, largest first. The scan stops at a crowd, so there may be fewer than N entries.
        size: The width and height of the frames.
        content: The image area inside the black bars, as ``(x, y, width, height)``.
        silhouettes: The silhouettes next to each character, keyed by ``id(face)``. None if they were not searched for.
    """

    times_s: np.ndarray
    faces: list[list[Face]]
    size: tuple[int, int]
    content: Region
    silhouettes: Mapping[int, Sequence[Box]] | None

    def count_people(self, config: CharacterConfig) -> int:
        """Return the largest number of characters that two consecutive frames both show, up to the first crowd.

        If there is only one frame, return its number of characters.
        """
        counts: list[int] = []
        for faces in self.faces:
            counts.append(len(select_characters(faces, self.size, config)))
            if _is_crowd(counts, config.max_people):
                break

        # Take the smaller count of each pair of consecutive frames, so that a detection in a single frame does not
        # count.
        return max(map(min, counts, counts[1:], strict=False), default=counts[0])


def scan_census_frames(
    frames: Iterable[np.ndarray],
    times_s: np.ndarray,
    finder: FaceFinder,
    silhouettes: SilhouetteFinder | None,
    config: CharacterConfig,
    *,
    max_people: float = math.inf,
    edges: InsetFinder | None = None,
    skim: bool = False,
) -> CensusFrames:
    """Detect the faces, silhouettes and black bars in the census frames of a shot.

    Args:
        frames: The census frames, as uint8 RGB ``[H, W, 3]``.
        silhouettes: The body detector, or None to skip that search.
        max_people: Stop once two consecutive frames show more characters than this.
        edges: An inset finder that is also fed each frame.
        skim: While the shot shows only one person, search every second frame for large faces only.
            Anything that is visible in only one such frame may then be missed.
    """
    bar_finder = BarFinder()
    size = (0, 0)
    faces: list[list[Face]] = []
    silhouettes_by_face: dict[int, list[Box]] = {}

    def has_crowd() -> bool:
        return _is_crowd(
            [len(select_characters(frame_faces, size, config)) for frame_faces in faces[-_MIN_CROWD_FRAMES:]],
            max_people,
        )

    def add_silhouettes(frame: np.ndarray, frame_faces: list[Face]) -> None:
        if silhouettes is not None:
            silhouettes_by_face.update(
                silhouettes.find_other_people(frame, select_characters(frame_faces, size, config))
            )

    # Skimming ends for the rest of the shot once a fully searched frame shows a second face or another body.
    may_skim = skim
    skimmed_frame = None
    for index, frame in enumerate(frames):
        bar_finder.add(frame)
        if edges is not None:
            edges.add(frame)
        size = (frame.shape[1], frame.shape[0])

        # With ``skim``, the search has two stages: large faces first, and the rest in ``complete_census``. Faces at
        # the steady boxes are verified less.
        steady_boxes = _find_steady_boxes(faces)
        faces.append(finder.detect_large_faces(frame, steady_boxes) if skim else finder.census(frame))

        # Skip the search for small faces and silhouettes, but keep the frame in case the next one shows somebody else.
        if may_skim and index % 2 and index < len(times_s) - 1 and len(faces[-1]) == 1:
            skimmed_frame = frame
            silhouettes_by_face[id(faces[-1][0])] = []
            continue

        if skim:
            faces[-1] = finder.complete_census(frame, faces[-1], steady_boxes)

        # The scan stops at a crowd, so its silhouettes are not needed.
        if not has_crowd():
            add_silhouettes(frame, faces[-1])
        may_skim = may_skim and len(faces[-1]) <= 1 and not any(silhouettes_by_face.get(id(face)) for face in faces[-1])
        # Somebody else has appeared, and may already be in the skimmed frame. Complete its search.
        if skimmed_frame is not None and not may_skim:
            del silhouettes_by_face[id(faces[-2][0])]
            faces[-2] = finder.complete_census(skimmed_frame, faces[-2])
            add_silhouettes(skimmed_frame, faces[-2])
        skimmed_frame = None
        if has_crowd():
            break
    return CensusFrames(
        times_s, faces, size, bar_finder.content(), None if silhouettes is None else silhouettes_by_face
    )


def compute_min_character_area(main: Box, size: tuple[int, int], config: CharacterConfig) -> float:
    """Return the smallest area, in square pixels, at which a face beside the face ``main`` counts as a character.

    Args:
        size: The width and height of the frame.
    """
    return min(config.second_face_frame_share * size[0] * size[1], config.second_face_area * main.area)


def _find_steady_boxes(faces: list[list[Face]]) -> list[Box]:
    """Return the face boxes of the latest census frame whose place also had a face in the frame before."""
    if len(faces) < _MIN_STEADY_FRAMES:
        return []
    *earlier_frames, last_boxes = ([face.box for face in frame_faces] for frame_faces in faces[-_MIN_STEADY_FRAMES:])
    return [box for box in last_boxes if all(is_among(box, earlier_boxes) for earlier_boxes in earlier_frames)]


def select_characters(faces: list[Face], size: tuple[int, int], config: CharacterConfig) -> list[Face]:
    """Return the faces of one frame that are large enough to count beside its first, and largest, face."""
    return [face for face in faces if face.box.area >= compute_min_character_area(faces[0].box, size, config)]


def _is_crowd(counts: list[int], max_people: float) -> bool:
    """Return whether the latest census frames all show more than ``max_people``, given each frame's number of characters."""
    return len(counts) >= _MIN_CROWD_FRAMES and min(counts[-_MIN_CROWD_FRAMES:]) > max_people
