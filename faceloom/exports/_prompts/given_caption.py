"""The caption of a clip in an export, which may have a ``--caption`` of its own."""

from faceloom.exports.targets import CAPTION
from faceloom.managing.captions._by_build import is_placeholder_source
from faceloom.managing.captions._replies import clean_stored_caption


def choose_caption(text: str, source: str, given: str) -> str:
    """The dataset's ``text`` from ``source``, or the export's ``given`` caption in place of a stand-in or a refusal."""
    return given if given != CAPTION and is_placeholder_source(source) else clean_stored_caption(text, source) or given
