"""The row of a photo, which has no window to select."""

from collections.abc import Sequence
from dataclasses import replace

from faceloom.curation._select.selection import WindowSelection
from faceloom.curation._stretches import Stretch
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.table import first_failure
from faceloom.shards._format.photos import PHOTO_DURATION_S, PHOTO_RULE


def select_photo(clip: Clip, faces: Sequence[tuple[float, ...]], config: CurationConfig) -> WindowSelection:
    """A stretch for each of the ``faces``, which are shares of the photo. The rules for stills come later."""
    statistics = {"duplicate": 1.0} if clip.duplicate_of else {PHOTO_RULE: 1.0} if faces else {"face_run_s": 0.0}
    rejected = first_failure(statistics, config)
    assert rejected is not None
    nobody = Stretch(None, 0.0, PHOTO_DURATION_S, "rejected", **vars(rejected))
    stretches = [replace(nobody, lane=number, face=face) for number, face in enumerate(faces)]
    return WindowSelection(statistics, rejected, stretches=stretches or [nobody])
