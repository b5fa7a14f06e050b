"""Caption new samples in the task that writes their block, where their bytes are in memory anyway."""

from collections.abc import Callable, Collection
from pathlib import Path

from faceloom.captions.measured import FIELDS
from faceloom.captions.prompts.descriptions import describe_fields
from faceloom.captions.prompts.view import ClipFormat
from faceloom.curation.audio.transcript import CONFIDENCE_COLUMN, LANGUAGE_COLUMN, WORDS_COLUMN, Transcript
from faceloom.curation.extraction.shared_tokens import EncodedFields
from faceloom.curation.ledger import Decision
from faceloom.ingest.sidecars.captions import get_label_caption
from faceloom.shards.decisions.sample_captions import CAPTION_FROM_LABEL
from faceloom.shards.format.inventory import read_inventory
from faceloom.shards.schema import decode_field
from faceloom.shards.side_tables.analysis import VideoTables
from faceloom.shards.side_tables.caption_origins import CAPTION_OPTION_SOURCE, MEASURED
from faceloom.shards.side_tables.captions import CAPTIONS_FOLDER, Caption, captions_file, read_captions
from faceloom.storage.whole_files import block_tables, remove_temporaries


def caption_sample(
    view: ClipFormat,
    caption_option: str | None,
    decision: Decision,
    fields: EncodedFields,
    fetch_analysis: Callable[[], VideoTables],
) -> Caption | None:
    """Return the caption that :func:`make_fallback_captions` would give a new sample, or None to leave it to that
    function.

    The user's label comes first, then ``--caption``, then a sentence from the measurements.

    Args:
        view: The crop and length of the clips that the trainer gets.
        caption_option: The text of ``--caption``, if any.
        decision: The result of curating the sample.
        fetch_analysis: Returns the face tracks and other analysis of the sample's video.
    """
    try:
        if label_caption := get_label_caption(decision.clip.labels):
            return label_caption
        if caption_option:
            return Caption(caption_option, CAPTION_OPTION_SOURCE)

        # If the sample was transcribed, its words and language are among the decision's text results. They help to tell
        # whether anybody speaks.
        transcript = None
        texts = decision.texts
        if (words_json := texts.get(WORDS_COLUMN)) is not None:
            transcript = Transcript.from_json(
                texts.get(LANGUAGE_COLUMN) or "", words_json, decision.statistics.get(CONFIDENCE_COLUMN)
            )
        decoded_fields = {name: decode_field(name, fields[name]) for name in FIELDS}
        return Caption(describe_fields(decoded_fields, view, transcript, fetch_analysis).text, MEASURED)
    except ValueError, TypeError, LookupError, AttributeError:  # A failure to caption must not lose the whole block.
        return None


def clear_uncommitted_captions(root: Path, committed: Collection[int]) -> set[int]:
    """Delete the caption files that killed writers have left for unfinished blocks, and return the blocks that still
    have one.

    A file stays if it is in the dataset's inventory, the list of files that the dataset must have, or if it has a
    caption that a writer would not make. The user may have deleted a finished block's results to redo it, and its
    captions may have been expensive.

    Args:
        committed: The numbers of the blocks that were written completely.
    """
    remove_temporaries(root / CAPTIONS_FOLDER)
    captioned_blocks = {int(path.stem.removeprefix("part-")) for path in block_tables(root / CAPTIONS_FOLDER)}
    expected_files = read_inventory(root).files
    for block in (
        block for block in captioned_blocks.difference(committed) if captions_file(block) not in expected_files
    ):
        if all(
            caption.source in (MEASURED, CAPTION_OPTION_SOURCE, CAPTION_FROM_LABEL)
            for caption in read_captions(root, block).values()
        ):
            (root / captions_file(block)).unlink(missing_ok=True)
            captioned_blocks.remove(block)
    return captioned_blocks
