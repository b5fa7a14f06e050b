"""The states that a clip can have in an export, and how its row in the ``outcomes/`` tables stores them.

A clip that is set aside keeps its files, so that it can be restored without its source. The messages in this module are
stored in rows and compared later, so they must not be reworded.

A sample is *replaced* when its video is processed again or removed from the manifest.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from faceloom.curation.blame import is_defect
from faceloom.video.errors import SourceChangedError

LOST = "has lost its reference image or voice, until the export is run again"
"""The message of a set-aside clip that waits to be mended."""
UNCHOSEN_MESSAGE = "is no longer chosen by --where, the caps or --take"
"""The message of a clip that has files, but that the export's condition or selection no longer includes."""
NO_SIDE_MESSAGE = "is too similar to held-out footage"
"""The message of a clip that ``--hold-out-people`` gives to neither side, such as a lookalike of a held-out person."""
MACHINE_ERRORS = (OSError.__name__, "NodeLost")
"""The errors of failed clips that say nothing about the clip."""


class ExportSide(StrEnum):
    """What a clip is used for in an export with ``--hold-out-people``."""

    TRAINING = "training"
    VALIDATION = "validation"


class ClipExportState(StrEnum):
    """The state of a clip in an export.

    ``EXPORTED`` and ``FAILED`` are stored in a row's ``outcome`` column. The others are stored in the ``stage`` column
    of a row whose outcome is ``left out``.
    """

    EXPORTED = "exported"
    FAILED = "failed"
    ASIDE = "set aside"
    """The clip was left out after it was extracted. Its row keeps all that is needed to restore it."""
    BEREFT = "bereft"
    """The clip is set aside without its reference image, reference voice and paired video, because the dataset has lost
    the origin of one of them.
    """
    DROPPED = "dropped"
    """The sample was dropped in review or replaced, or it is a worse copy of a dropped sample."""
    UNWANTED = "unwanted"
    """The clip is not needed, for example because it is a worse copy, or shows a person who was not chosen."""
    UNFIT = "unfit"
    """The trainer cannot use the clip."""
    TWIN = "twin"
    """The clip is in the export under an earlier id. Its id changed when a reviewer trimmed another clip from the same
    segment of the source.
    """
    WAITING = "waiting"
    """The clip is wanted, and waits to be extracted."""


SET_ASIDE_STATES = ClipExportState.ASIDE, ClipExportState.BEREFT
STATES_WITH_FILES = ClipExportState.EXPORTED, *SET_ASIDE_STATES
"""The states in which a clip has files, either in their usual place or set aside."""


class ExportExclusionReason(NamedTuple):
    """The reason why a clip is left out: the state and the message for its row."""

    state: ClipExportState
    message: str


def read_state(row: Mapping[str, object]) -> ClipExportState:
    """Return the state of a row of ``outcomes/``."""
    return ClipExportState(str(row["stage" if row["outcome"] == "left out" else "outcome"]))


def is_waiting(row: Mapping[str, object]) -> bool:
    """Return whether the next run must extract or mend the clip of this row of ``outcomes/``."""
    return row["message"] == LOST or read_state(row) is ClipExportState.WAITING


def is_retryable_failure(stage: str, error: str, has_clips: bool = True) -> bool:
    """Return whether the next export tries a failed clip again.

    It does if the source could not be fetched or opened, or differs from the one that was curated, because the right
    file may be back by then. It also does after a fault of the machine.

    Args:
        stage: The step in which the clip failed.
        error: The name of the exception.
        has_clips: Whether any clip has been exported. Until then, an unexpected error says more about the installation
            than about the clip, so it is retried too.
    """
    is_source_missing = stage in ("fetch", "probe") or error == SourceChangedError.__name__
    return is_source_missing or error in MACHINE_ERRORS or (not has_clips and is_defect(error))
