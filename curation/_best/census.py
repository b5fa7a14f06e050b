"""The census of the whole picture."""

from collections.abc import Iterable

import numpy as np

from faceloom.curation._analyse.census import Census, usual_box
from faceloom.curation._analyse.looks import CensusFrames, PanelLocator, scan_census_frames
from faceloom.curation._overlays.insets import InsetFinder
from faceloom.curation.character._bystanders import bystanders, without
from faceloom.curation.character._character import contested, find_cast
from faceloom.curation.character._faces import FaceFinder
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.geometry import CanonicalFace


def take_census(
    frames: Iterable[np.ndarray],
    times_s: np.ndarray,
    finder: FaceFinder,
    canonical: CanonicalFace,
    config: CurationConfig,
) -> Census:
    """The census of ``frames`` (uint8 RGB ``[H, W, 3]``), shown at ``times_s[N]``."""
    edges = InsetFinder()
    looks = scan_census_frames(frames, times_s, finder, None, config.character, edges=edges)
    return whole_census(looks, lambda face, _, content: (content, edges.support(face, content)), canonical, config)


def whole_census(
    looks: CensusFrames, borders: PanelLocator, canonical: CanonicalFace, config: CurationConfig
) -> Census:
    """The census of the whole picture, with the face that fills most of it over time as the main character."""
    cast = find_cast(looks.times_s, looks.faces)
    content = looks.content
    aside = bystanders(cast, looks.size, canonical, config.bystanders)
    contest = contested(without(cast, aside), content[2] * content[3], config.character)
    main = [face for face in cast.main if face is not None]
    return Census(
        cast, content, contest, looks.size, aside, borders(usual_box(main), None, content)[1] if main else 0.0
    )
