"""Choose between a clip's caption in the dataset and the export's ``--caption``.

``CAPTION`` is the default of that option. A *placeholder* is a caption that a sample has only until a person or a model
describes it.
"""

from faceloom.exports.targets.target import CAPTION
from faceloom.shards.side_tables.caption_cleaning import clean_stored_caption
from faceloom.shards.side_tables.caption_origins import is_placeholder_source


def choose_caption(text: str, source: str, export_caption: str) -> str:
    """Return the caption that a clip gets in an export.

    This is the dataset's cleaned caption, or ``export_caption`` if the former is empty or a captioning model's refusal.
    A custom ``--caption`` also replaces a placeholder caption.

    Args:
        text: The caption that the dataset stores.
        source: Where that caption came from.
        export_caption: The value of ``--caption``, or its default.
    """
    return (
        export_caption
        if export_caption != CAPTION and is_placeholder_source(source)
        else clean_stored_caption(text, source) or export_caption
    )
