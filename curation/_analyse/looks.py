"""The one pass over census frames: faces, silhouettes and bars, before anything is made of them."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation._overlays.bars import BarFinder
from faceloom.curation._overlays.insets import InsetFinder
from faceloom.curation.character._character import CharacterConfig
from faceloom.curation.character._faces import FaceFinder, is_among
from faceloom.curation.character._silhouettes import SilhouetteFinder
from faceloom.landmarks.landmarker import Box, Face, Region

PanelLocator = Callable[[Box, Sequence[Box] | None, Region], tuple[Region, float]]
"""For a face, the other faces that stay and the picture's content: the face's panel, and the statistic ``inset`` there.
With None for the others, the panel is the content."""

_CROWDED_LOOKS = 2
_STEADY_LOOKS = 2


@dataclass(frozen=True, eq=False)
class CensusFrames:
    """What the census frames at ``times_s[N]`` show. They have this ``size``, and ``content`` inside their bars.

    The search ends at a crowd, so there may be fewer ``faces`` than times. ``beside`` has the silhouettes next to each
    character's face, by its ``id``; None if they were not searched for.
    """

    times_s: np.ndarray
    faces: list[list[Face]]
    size: tuple[int, int]
    content: Region
    beside: Mapping[int, Sequence[Box]] | None

    def count_people(self, config: CharacterConfig) -> int:
        """The most characters that are seen at once, up to the first crowd."""
        counts: list[int] = []
        for faces in self.faces:
            counts.append(len(_characters(faces, self.size, config)))
            if _is_crowd(counts, config.max_people):
                break
        return max(map(min, counts, counts[1:]), default=counts[0])


def scan_census_frames(
    frames: Iterable[np.ndarray],
    times_s: np.ndarray,
    finder: FaceFinder,
    silhouettes: SilhouetteFinder | None,
    config: CharacterConfig,
    *,
    most_people: float = math.inf,
    edges: InsetFinder | None = None,
    skim: bool = False,
) -> CensusFrames:
    """Search ``frames`` (uint8 RGB ``[H, W, 3]``), until they show more than ``most_people``. ``edges`` sees them, too.

    ``skim`` is ``census.skim``.
    """
    bars = BarFinder()
    size = (0, 0)
    faces: list[list[Face]] = []
    beside: dict[int, list[Box]] = {}

    def has_crowd() -> bool:
        return _is_crowd([len(_characters(each, size, config)) for each in faces[-_CROWDED_LOOKS:]], most_people)

    def add_silhouettes(frame: np.ndarray, present: list[Face]) -> None:
        if silhouettes is not None:
            beside.update(silhouettes.find_other_people(frame, _characters(present, size, config)))

    alone = skim
    skipped = None
    for look, frame in enumerate(frames):
        bars.add(frame)
        if edges is not None:
            edges.add(frame)
        size, trusted = (frame.shape[1], frame.shape[0]), _find_steady(faces)
        faces.append(finder._detect_large_faces(frame, trusted) if skim else finder.census(frame))
        if alone and look % 2 and look < len(times_s) - 1 and len(faces[-1]) == 1:
            skipped = frame
            beside[id(faces[-1][0])] = []
            continue
        if skim:
            faces[-1] = finder._complete_census(frame, faces[-1], trusted)
        if not has_crowd():
            add_silhouettes(frame, faces[-1])
        alone = alone and len(faces[-1]) <= 1 and not any(beside.get(id(face)) for face in faces[-1])
        if skipped is not None and not alone:  # the other may have come there already
            del beside[id(faces[-2][0])]
            faces[-2] = finder._complete_census(skipped, faces[-2])
            add_silhouettes(skipped, faces[-2])
        skipped = None
        if has_crowd():
            break
    return CensusFrames(times_s, faces, size, bars.content(), None if silhouettes is None else beside)


def compute_min_character_area(main: Box, size: tuple[int, int], config: CharacterConfig) -> float:
    """The area in px² from which a face beside ``main`` is a character, in frames of ``size``."""
    return min(config.second_face_frame_share * size[0] * size[1], config.second_face_area * main.area)


def _find_steady(faces: list[list[Face]]) -> list[Box]:
    """The places that have a face in each of the last census frames."""
    if len(faces) < _STEADY_LOOKS:
        return []
    *before, last = ([face.box for face in present] for present in faces[-_STEADY_LOOKS:])
    return [box for box in last if all(is_among(box, places) for places in before)]


def _characters(faces: list[Face], size: tuple[int, int], config: CharacterConfig) -> list[Face]:
    return [face for face in faces if face.box.area >= compute_min_character_area(faces[0].box, size, config)]


def _is_crowd(counts: list[int], most_people: float) -> bool:
    return len(counts) >= _CROWDED_LOOKS and min(counts[-_CROWDED_LOOKS:]) > most_people
