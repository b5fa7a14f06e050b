"""Fill in what earlier releases did not record about a dataset's sources."""

from contextlib import suppress
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.flags import to_numpy_mask
from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.planning.revisions import hash_manifest_sources
from faceloom.errors import UserError
from faceloom.ingest.changes.tables import is_in_array


def guess_list_ownership(clips: pa.Table, manifest: Path, footage: Path, has_unknown_owner: Flags) -> Flags:
    """Return a mask of the entries that a list of videos probably owns, among those without a recorded owner.

    Earlier releases recorded no owner. But they named the corpus after the list's stem, and kept the last run's
    manifest. So the list is taken to own the entries of that corpus whose sources are in that manifest.

    Args:
        clips: The dataset's entries.
        manifest: The build's copy of the last run's manifest.
        footage: The list of videos.
    """
    has_unknown_owner &= to_numpy_mask(pc.equal(clips["dataset"], footage.stem))
    if has_unknown_owner.any():
        with suppress(UserError):
            return has_unknown_owner & is_in_array(
                clips["source"], pa.array(hash_manifest_sources(open_manifest(manifest)))
            )
    return np.zeros(len(has_unknown_owner), bool)
