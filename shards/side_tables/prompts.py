"""Read and write ``prompts.json``, which stores the options from which a build makes its captions and prompts.

The file is not covered by the dataset's checksum. A dataset may have none, as when ``curate`` made it.
The file is *lost* if it is missing although the inventory names it.

A *caption* says what a sample shows. A *prompt* is the text that a trainer gets: the caption with the trigger word.
"""

from pathlib import Path

from faceloom.errors import UserError
from faceloom.shards.format.inventory import add_to_inventory, read_dataset_file
from faceloom.shards.format.record import SealedRecord

PROMPTS_NAME = "prompts.json"
PROMPTS_ADVICE = "run `build` again with the same --caption, --trigger and --captioner, or "
"""The advice in the error message about a lost ``prompts.json``."""


class PromptsRecord(SealedRecord):
    """The content of ``prompts.json``: the build's caption options, and what the stored captions were made for.

    Attributes:
        caption: The value of ``--caption``.
        trigger: The value of ``--trigger``, the word that calls up the trained person or style.
        captioner: The value of ``--captioner``.
    """

    caption: str | None = None
    trigger: str | None = None
    captioner: str | None = None
    described: str | None = None
    """A fingerprint of the clip lengths, frame rate and crop for which the build has generated captions from the
    samples' measurements. It is None while these captions are being rewritten for other settings.
    """
    asked: str | None = None
    """A fingerprint of the captioning model and of the instruction with which it made the stored captions."""


def read_prompts(root: Path) -> PromptsRecord | None:
    """Read ``prompts.json``, or return None if the dataset has none. Raise :class:`UserError` if it is lost or
    unreadable.
    """
    path = root / PROMPTS_NAME
    try:
        if (data := read_dataset_file(root, PROMPTS_NAME, PROMPTS_ADVICE)) is None:
            return None
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror or error}; fix its permissions") from None
    return PromptsRecord.from_bytes(
        data, path, "delete it, and run `build` again with the same --caption, --trigger and --captioner"
    )


def write_prompts(root: Path, record: PromptsRecord) -> None:
    """Replace ``prompts.json`` atomically, and add it to the dataset's inventory."""
    record.write(root / PROMPTS_NAME)
    add_to_inventory(root, [PROMPTS_NAME])
