"""Take the census of the whole image, for one main character and without looking for the panels of a split screen.

A *census* is face detection on sparse frames. It says who the main character is, and when other people appear.
"""

from faceloom.curation.analysis.census import Census, usual_box
from faceloom.curation.analysis.census_scan import CensusFrames, PanelLocator
from faceloom.curation.character.bystanders import bystanders, without
from faceloom.curation.character.main_person import contested, find_cast
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.geometry import CanonicalFace


def whole_census(
    looks: CensusFrames, borders: PanelLocator, canonical: CanonicalFace, config: CurationConfig
) -> Census:
    """Build the census of the whole image from raw detections.

    The main character is the face that fills most of it over time.

    Args:
        looks: The detections in the census frames.
        borders: Used only for the statistic ``inset``, the evidence for a picture-in-picture around the main face.
            It takes the face's box, the other faces' boxes or None, and the image area inside the black bars. It
            returns a panel, which is ignored here, and that evidence.
    """
    # The cast divides the faces into the main character's (`main`, None in frames without it) and all others. `content`
    # is the image area inside the black bars, as (x, y, width, height).
    cast = find_cast(looks.times_s, looks.faces)
    content = looks.content

    # Bystanders are faces on posters and in mirrors. Without them, `contest` marks the census frames in which another
    # face is large enough to be a second character.
    found_bystanders = bystanders(cast, looks.size, canonical, config.bystanders)
    contest = contested(without(cast, found_bystanders), content[2] * content[3], config.character)
    main_faces = [face for face in cast.main if face is not None]
    return Census(
        cast,
        content,
        contest,
        looks.size,
        found_bystanders,
        borders(usual_box(main_faces), None, content)[1] if main_faces else 0.0,
    )
