"""Captions beside the ledger, see :mod:`faceloom.shards._side_tables.captions`, and those that a clip's labels hold."""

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
"""The source of a caption that lies beside its video."""


def trigger_of(root: AnyPath) -> str | None:
    """The word of ``build --trigger``, which :func:`caption_texts` puts into every caption of the dataset ``root``."""
    record = read_prompts(location(root))
    return None if record is None else record.trigger


def label_caption(labels: str | None) -> str | None:
    """The label ``caption`` of a clip, if there is one that says anything."""
    return parse_label_caption(labels)


def caption_texts(
    root: AnyPath, part: int, rows: Iterable[Mapping[str, Any]], *, reviewed: bool = True
) -> dict[str, str]:
    """What the samples show, by clip id: the captions of ``part``, or else the labels of its ledger ``rows``.

    If ``reviewed``, the captions that reviewers wrote come before both.
    """
    captions = SampleCaptions(location(root), reviewed=reviewed)
    return {clip: add_trigger_word(each.text, captions.trigger) for clip, each in captions.read(part, rows).items()}
