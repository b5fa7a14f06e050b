"""Gives a new sample its caption in the writer of its block, which has the sample's bytes anyway."""

from collections.abc import Callable, Collection
from pathlib import Path

from faceloom.building._neighbours.captions import get_label_caption
from faceloom.building._prompts.describing import describe_fields
from faceloom.building._prompts.view import ClipFormat
from faceloom.curation._audio.said import CONFIDENCE_COLUMN, LANGUAGE_COLUMN, WORDS_COLUMN, Transcript
from faceloom.curation._cut.shared_tokens import EncodedFields
from faceloom.curation.ledger import Decision
from faceloom.managing.captions._by_build import CAPTION_OPTION_SOURCE, MEASURED
from faceloom.managing.captions.measured import FIELDS
from faceloom.shards._decisions.sample_captions import CAPTION_FROM_LABEL
from faceloom.shards._format.inventory import read_inventory
from faceloom.shards._side_tables.analysis import ClipTables
from faceloom.shards._side_tables.captions import CAPTIONS_FOLDER, Caption, captions_file, read_captions
from faceloom.shards.schema import decode_field
from faceloom.storage._whole_files import part_tables, remove_temporaries


def caption_sample(
    view: ClipFormat,
    given: str | None,
    decision: Decision,
    fields: EncodedFields,
    fetch_analysis: Callable[[], ClipTables],
) -> Caption | None:
    """The caption that :func:`stand_ins` would give the stored sample; None leaves it to that."""
    try:
        if own := get_label_caption(decision.clip.labels):
            return own
        if given:
            return Caption(given, CAPTION_OPTION_SOURCE)
        said, texts = None, decision.texts
        if (words := texts.get(WORDS_COLUMN)) is not None:
            said = Transcript.from_json(
                texts.get(LANGUAGE_COLUMN) or "", words, decision.statistics.get(CONFIDENCE_COLUMN)
            )
        decoded = {name: decode_field(name, fields[name]) for name in FIELDS}
        return Caption(describe_fields(decoded, view, said, fetch_analysis).text, MEASURED)
    except (ValueError, TypeError, LookupError, AttributeError):  # a caption must not cost the block
        return None


def clear_uncommitted_captions(root: Path, committed: Collection[int]) -> set[int]:
    """Delete the captions that killed writers have left. Returns the blocks that still have captions.

    A block whose ledger fragment the user has deleted keeps its captions, which may have cost much.
    """
    remove_temporaries(root / CAPTIONS_FOLDER)
    captioned = {int(path.stem.removeprefix("part-")) for path in part_tables(root / CAPTIONS_FOLDER)}
    expected = read_inventory(root).files
    for part in (part for part in captioned.difference(committed) if captions_file(part) not in expected):
        if all(
            each.source in (MEASURED, CAPTION_OPTION_SOURCE, CAPTION_FROM_LABEL)
            for each in read_captions(root, part).values()
        ):
            (root / captions_file(part)).unlink(missing_ok=True)
            captioned.remove(part)
    return captioned
