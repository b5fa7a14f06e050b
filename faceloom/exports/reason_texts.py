"""Translate the stored reasons for excluding a clip from an export into the text that users see.

The reasons are stored in the export's ``outcomes/`` tables, and later runs compare them, so they cannot be reworded.
Each text continues the clip's name, or a count of clips.
"""

import re

from faceloom.exports.states import LOST, NO_SIDE_MESSAGE, UNCHOSEN_MESSAGE
from faceloom.shards.decisions.left_out import COPY_REASON_PREFIX, OTHER_PERSON_REASON, REPLACED_REASON, UNLISTED

_DISPLAY_TEXTS = {
    LOST: "needs a new reference image or voice; run the export again",
    UNCHOSEN_MESSAGE: "is no longer selected by --where, --max-per-person, --max-per-source or --take",
    NO_SIDE_MESSAGE: "is too similar to held-out footage, or may have a held-out voice",
    OTHER_PERSON_REASON: "shows a person who was not selected with --person",
    REPLACED_REASON: "was replaced when its source video was processed again",
    UNLISTED: "is no longer in the list of input videos",
    COPY_REASON_PREFIX: "is a duplicate of ",
    "--silent-share leaves no room": "the limit of --silent-share is reached",
    "waits to be cut from its source": "has not been cut from its source video yet",
    "is wanted again, and waits for the export to be run": "is selected again; run the export to cut it",
    "and waits for the export to be run": "and will be cut again when you run the export",
    "so it would lack landmarks": "so some frames would have no landmarks",
    "its source changes shape; curate it again": "its source video changes aspect ratio; process that video again",
    "its video is in no kept pair": "its source video is not in any pair that passed the filters",
    "goes on after the end of its pair": "extends beyond the part of its pair that was compared",
    "shows no face then": "shows no face at that time",
    "its sound could not be decoded": "its audio could not be decoded",
    "has no sound": "has no audio",
}
"""Maps a stored reason, or a phrase within one, to its replacement."""
_STORED_PHRASE = re.compile("|".join(map(re.escape, _DISPLAY_TEXTS)))


def describe_stored_reason(message: str) -> str:
    """Return the text to show for the ``message`` of an excluded clip. A message that is already plain is unchanged."""
    return _STORED_PHRASE.sub(lambda match: _DISPLAY_TEXTS[match[0]], message)
