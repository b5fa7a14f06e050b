"""``prompts.json``: what a build was asked to make its prompts of. It is no part of the dataset's checksum.

A dataset of ``curate``, or of a build that a released version began, has none.
"""

from pathlib import Path

from faceloom.errors import UserError
from faceloom.shards._format.inventory import add_to_inventory, read_dataset_file
from faceloom.shards._format.record import SealedRecord

PROMPTS_NAME = "prompts.json"
PROMPTS_ADVICE = "give `build` its --caption, --trigger and --captioner again, or "


class PromptsRecord(SealedRecord):
    """The options of these names, and what the stored captions were made for."""

    caption: str | None = None
    trigger: str | None = None
    captioner: str | None = None
    described: str | None = None
    """The fingerprint of the crops and lengths that the measured captions are true of."""
    asked: str | None = None
    """The fingerprint of the captioner and the question whose answers are stored."""


def read_prompts(root: Path) -> PromptsRecord | None:
    """The record of the dataset ``root``, if it has one. Raises :class:`UserError` if it cannot be read."""
    path = root / PROMPTS_NAME
    try:
        if (data := read_dataset_file(root, PROMPTS_NAME, PROMPTS_ADVICE)) is None:
            return None
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror or error}; fix its permissions") from None
    return PromptsRecord.from_bytes(data, path, "delete it, and give `build` its --caption, --trigger and --captioner")


def write_prompts(root: Path, record: PromptsRecord) -> None:
    """Replace the record, whole or not at all."""
    record.write(root / PROMPTS_NAME)
    add_to_inventory(root, [PROMPTS_NAME])
