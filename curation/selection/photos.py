"""Create the result for a source that is a photo, and therefore has no window of frames to select.

A photo is recorded as rejected, with one stretch per face. It may still be used as a *still*, a single training image,
which is decided later by other rules.
"""

from collections.abc import Sequence
from dataclasses import replace

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.selection import WindowSelection
from faceloom.shards.format.photos import PHOTO_DURATION_S, PHOTO_RULE


def select_photo(clip: Clip, faces: Sequence[tuple[float, ...]], config: CurationConfig) -> WindowSelection:
    """Return the selection of a photo: a rejection with one stretch per face, or a single stretch if there is no face.

    Args:
        faces: The face boxes, as fractions of the photo's size.
    """
    # Each of these statistics is certain to fail its rule. The reason is that the file has the same bytes as an earlier
    # one, or else that it is a photo or, without a face, that it shows nobody.
    statistics = {"duplicate": 1.0} if clip.duplicate_of else {PHOTO_RULE: 1.0} if faces else {"face_run_s": 0.0}
    rejected = first_failure(statistics, config)
    assert rejected is not None
    faceless_stretch = Stretch(None, 0.0, PHOTO_DURATION_S, "rejected", **vars(rejected))
    stretches = [replace(faceless_stretch, lane=number, face=face) for number, face in enumerate(faces)]
    return WindowSelection(statistics, rejected, stretches=stretches or [faceless_stretch])
