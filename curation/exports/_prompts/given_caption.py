"""The caption of a clip in an export, which may have a ``--caption`` of its own."""

from faceloom.curation.captions._by_build import is_stand_in
from faceloom.curation.captions._replies import clean_stored
from faceloom.curation.exports.targets import CAPTION


def choose_caption(text: str, source: str, given: str) -> str:
    """The dataset's ``text`` from ``source``, or the export's ``given`` caption in place of a stand-in or a refusal."""
    return given if given != CAPTION and is_stand_in(source) else clean_stored(text, source) or given
