"""Read the captions of a dataset's samples.

Captions are stored in one file per *part* (a numbered group of clips), as :mod:`faceloom.shards._side_tables.captions`
describes. A clip can also bring a caption in its *labels*, a JSON column of the *ledger*, the table of per-clip
results.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from faceloom.shards._decisions.sample_captions import SampleCaptions, parse_label_caption
from faceloom.shards._side_tables.captions import (
    CAPTIONS_FOLDER,
    COLUMNS,
    SCHEMA,
    Caption,
    read_captions,
    write_captions,
)
from faceloom.shards._side_tables.prompts import read_prompts
from faceloom.shards._side_tables.trigger import add_trigger_word
from faceloom.storage.location import AnyPath, location

__all__ = [
    "CAPTIONS_FOLDER",
    "COLUMNS",
    "FROM_FILE",
    "SCHEMA",
    "Caption",
    "caption_texts",
    "label_caption",
    "read_captions",
    "trigger_of",
    "write_captions",
]

FROM_FILE = "file"
"""The source of a caption that was read from a text file beside its video."""


def trigger_of(root: AnyPath) -> str | None:
    """Return the word of ``build --trigger``, or None if there is none.

    The trigger is the word that calls up the trained person or style. :func:`caption_texts` adds it to each caption
    that lacks it.
    """
    record = read_prompts(location(root))
    return None if record is None else record.trigger


def label_caption(labels: str | None) -> str | None:
    """Return the label ``caption`` from a clip's labels, given as JSON, or None if it is missing or empty."""
    return parse_label_caption(labels)


def caption_texts(
    root: AnyPath, part: int, rows: Iterable[Mapping[str, Any]], *, reviewed: bool = True
) -> dict[str, str]:
    """Return the captions of the samples in one part by clip id, with the dataset's trigger word if it has one.

    A stored caption takes precedence over one in the clip's labels.

    Args:
        rows: The ledger rows of the samples.
        reviewed: Let the captions that reviewers wrote take precedence over both.
    """
    captions = SampleCaptions(location(root), reviewed=reviewed)
    return {
        clip_id: add_trigger_word(caption.text, captions.trigger)
        for clip_id, caption in captions.read(part, rows).items()
    }
