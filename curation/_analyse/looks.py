"""The one pass over census frames: faces, silhouettes and bars, before anything is made of them."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation._vision.bars import BarFinder
from faceloom.curation._vision.character import CharacterConfig
from faceloom.curation._vision.faces import FaceFinder
from faceloom.curation._vision.insets import InsetFinder
from faceloom.curation._vision.silhouettes import SilhouetteFinder
from faceloom.landmarks.landmarker import Box, Face, Region

Borders = Callable[[Box, Sequence[Box] | None, Region], tuple[Region, float]]
"""For a face, the other faces that stay and the picture's content: the face's panel, and the statistic ``inset`` there.
With None for the others, the panel is the content."""

_CROWDED_LOOKS = 2


@dataclass(frozen=True, eq=False)
class Looks:
    """What the census frames at ``times_s[N]`` show. They have this ``size``, and ``content`` inside their bars.

    The search ends at a crowd, so there may be fewer ``faces`` than times. ``beside`` has the silhouettes next to each
    character's face, by its ``id``; None if they were not searched for.
    """

    times_s: np.ndarray
    faces: list[list[Face]]
    size: tuple[int, int]
    content: Region
    beside: Mapping[int, Sequence[Box]] | None

    def people(self, config: CharacterConfig) -> int:
        """The most characters that are seen at once, up to the first crowd."""
        counts: list[int] = []
        for faces in self.faces:
            counts.append(len(_characters(faces, self.size, config)))
            if _is_crowd(counts, config.max_people):
                break
        return max(map(min, counts, counts[1:]), default=counts[0])


def look_at(
    frames: Iterable[np.ndarray],
    times_s: np.ndarray,
    finder: FaceFinder,
    silhouettes: SilhouetteFinder | None,
    config: CharacterConfig,
    *,
    most_people: float = math.inf,
    edges: InsetFinder | None = None,
) -> Looks:
    """Search ``frames`` (uint8 RGB ``[H, W, 3]``), until they show more than ``most_people``. ``edges`` sees them, too."""
    bars, faces, counts, size = BarFinder(), [], [], (0, 0)
    beside: dict[int, list[Box]] = {}
    for frame in frames:
        bars.add(frame)
        if edges is not None:
            edges.add(frame)
        faces.append(finder.census(frame))
        size = (frame.shape[1], frame.shape[0])
        characters = _characters(faces[-1], size, config)
        counts.append(len(characters))
        if _is_crowd(counts, most_people):
            break
        if silhouettes is not None:
            beside |= silhouettes.beside(frame, characters)
    return Looks(times_s, faces, size, bars.content(), None if silhouettes is None else beside)


def least_area(main: Box, size: tuple[int, int], config: CharacterConfig) -> float:
    """The area in px² from which a face beside ``main`` is a character, in frames of ``size``."""
    return min(config.second_face_frame_share * size[0] * size[1], config.second_face_area * main.area)


def _characters(faces: list[Face], size: tuple[int, int], config: CharacterConfig) -> list[Face]:
    return [face for face in faces if face.box.area >= least_area(faces[0].box, size, config)]


def _is_crowd(counts: list[int], most_people: float) -> bool:
    return len(counts) >= _CROWDED_LOOKS and min(counts[-_CROWDED_LOOKS:]) > most_people
