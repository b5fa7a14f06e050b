"""The state of a clip in an export, as its row of ``outcomes/`` stores it."""

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from faceloom.curation._blame import is_defect
from faceloom.curation._pipeline.fetch import SourceChangedError
from faceloom.shards._decisions.left_out import DROPPED_REASON, LEFT_OUT_REASONS, REPLACED_REASON

LOST = "has lost its reference image or voice, until the export is run again"
UNCHOSEN_MESSAGE = "is no longer chosen by --where, the caps or --take"


class ClipExportState(StrEnum):
    """The first two are a row's ``outcome``. The others are the ``stage`` of a row that is ``left out``."""

    EXPORTED = "exported"
    FAILED = "failed"
    ASIDE = "set aside"
    """Left out after it was cut. Its row keeps all that is needed to bring it back."""
    BEREFT = "bereft"
    """The same without its reference image, voice and other video, because the dataset has lost the origin of one."""
    DROPPED = "dropped"
    UNWANTED = "unwanted"
    """A worse copy, or a person who was not chosen."""
    UNFIT = "unfit"
    """The trainer cannot use it."""
    TWIN = "twin"
    """It is in the export under the id that it had before a reviewer cut another clip of its piece."""
    WAITING = "waiting"


SET_ASIDE_STATES = ClipExportState.ASIDE, ClipExportState.BEREFT
STATES_WITH_FILES = ClipExportState.EXPORTED, *SET_ASIDE_STATES


class ExportExclusionReason(NamedTuple):
    """Why a clip is left out."""

    state: ClipExportState
    message: str


def read_state(row: Mapping[str, object]) -> ClipExportState:
    """The state of a row. Released versions stored most states only in the message."""
    if row["outcome"] != "left out":
        return ClipExportState(str(row["outcome"]))
    if row.get("stage") is not None:
        return ClipExportState(str(row["stage"]))
    if (message := str(row["message"])).startswith(LEFT_OUT_REASONS):
        return (
            ClipExportState.DROPPED if message.endswith((DROPPED_REASON, REPLACED_REASON)) else ClipExportState.UNWANTED
        )
    return ClipExportState.WAITING if message == LOST else ClipExportState.UNFIT


def is_waiting(row: Mapping[str, object]) -> bool:
    """Whether the next run must cut the clip, or mend it."""
    return row["message"] == LOST or read_state(row) is ClipExportState.WAITING


def is_retryable_failure(stage: str, error: str, has_clips: bool = True) -> bool:
    """Whether a clip that has failed in this way is tried again by the next export.

    Until an export ``has_clips``, an unforeseen error says more about the installation than about the clip.
    """
    return stage in ("fetch", "probe") or error == SourceChangedError.__name__ or (not has_clips and is_defect(error))
