"""Compute the captions that need no model: the user's label, else ``--caption``, else a sentence made from measurements.

The last two are placeholders, which the captioner replaces later. If it fails on a sample, the placeholder's source
gets :data:`CAPTIONER_FAILED_SUFFIX`. In tables, the source is the column ``caption_from``.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.captions.migrations import clean_captions, has_stored_refusals
from faceloom.captions.prompts.view import ClipFormat
from faceloom.ingest.sidecars.captions import get_label_caption
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.side_tables.caption_origins import (
    BUILD_SOURCE_PREFIX,
    CAPTION_OPTION_SOURCE,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
    is_placeholder_source,
)
from faceloom.shards.side_tables.captions import NO_CAPTIONS, Caption, StoredCaptions, read_captions
from faceloom.shards.side_tables.receipts import TakedownKeys

CAPTIONS_COMMAND_MEASURED = "measured"
"""The source of the measured sentences of ``faceloom captions``, which describe the stored sample."""


def make_fallback_captions(
    root: Path,
    block: int,
    taken_down: TakedownKeys,
    view: ClipFormat,
    caption: str | None,
    *,
    redescribe: bool,
    forget: bool,
) -> dict[str, Caption]:
    """Return the captions that one block should have, by sample id. Nothing is written.

    Captions that the build did not make stay, except that ``--caption`` displaces the measured ones of
    ``faceloom captions``. A sample that needs a measured caption but is damaged gets none.

    Args:
        taken_down: The footage that takedowns have removed. Its samples are skipped.
        view: The crop and length of the clips that the trainer gets.
        caption: The text of ``--caption``, if any.
        redescribe: Make the build's measured captions again.
        forget: Discard the captioner's answers, and the marks of its failures.
    """
    from faceloom.captions.prompts.descriptions import SampleDescription, describe_samples
    from faceloom.captions.samples import iter_kept_samples

    captions = clean_captions(read_captions(root, block))
    samples_to_describe = []
    for sample, labels in iter_kept_samples(root, block, taken_down):
        clip_id = sample.clip_id

        # A sample without a caption is treated like one with a placeholder.
        source = captions[sample.clip_id].source if sample.clip_id in captions else MEASURED
        if not source.startswith(BUILD_SOURCE_PREFIX) and not (source == CAPTIONS_COMMAND_MEASURED and caption):
            continue
        failure_suffix = CAPTIONER_FAILED_SUFFIX if source.endswith(CAPTIONER_FAILED_SUFFIX) and not forget else ""

        # The user's label wins. Next, the captioner's answer stays unless it is to be forgotten. Then comes --caption,
        # then a measured sentence that is still valid, and last a new one.
        if label_caption := get_label_caption(labels):
            captions[clip_id] = label_caption
        elif source.startswith(BUILD_SOURCE_PREFIX) and not is_placeholder_source(source) and not forget:
            continue
        elif caption:
            captions[clip_id] = Caption(caption, CAPTION_OPTION_SOURCE + failure_suffix)
        elif clip_id in captions and source.startswith(MEASURED) and not redescribe:
            captions[clip_id] = Caption(captions[clip_id].text, MEASURED + failure_suffix)
        else:
            samples_to_describe.append((sample, failure_suffix))

    results = describe_samples(root, block, [sample for sample, _ in samples_to_describe], view)
    for (sample, failure_suffix), result in zip(samples_to_describe, results, strict=True):
        if isinstance(result, SampleDescription):
            captions[sample.clip_id] = Caption(result.text, MEASURED + failure_suffix)
        else:
            captions.pop(sample.clip_id, None)
    return captions


def find_outdated_blocks(root: Path, blocks: Sequence[int], given: str | None) -> Iterator[int]:
    """Yield the blocks whose captions :func:`make_fallback_captions` may change without ``redescribe`` or ``forget``.

    This reads only tables, and no sample.

    Args:
        given: The text of ``--caption``, if any.
    """
    samples = LedgerTable(root, blocks).iter_samples(["labels"])
    for block, block_samples, stored_table in zip(blocks, samples, StoredCaptions(root).read(blocks), strict=True):
        captions = NO_CAPTIONS if stored_table is None else stored_table
        if not _is_up_to_date(
            block_samples, captions.take(pc.index_in(block_samples["clip_id"], captions["clip_id"])), given
        ):
            yield block


def _is_up_to_date(samples: pa.Table, captions: pa.Table, caption_option: str | None) -> bool:
    """Return whether a block's captions need no change.

    Args:
        captions: The stored caption of each row of ``samples``, with nulls where it has none.
    """
    sources = captions["caption_from"]
    if sources.null_count or has_stored_refusals(captions):
        return False

    # `--caption` displaces measured captions, and texts from an earlier value of it are outdated.
    if caption_option and any(
        source == CAPTIONS_COMMAND_MEASURED or source.startswith(MEASURED) for source in sources.unique().to_pylist()
    ):
        return False
    if set(captions["caption"].filter(pc.starts_with(sources, CAPTION_OPTION_SOURCE)).unique().to_pylist()) - {
        caption_option
    }:
        return False

    # A caption in the user's labels displaces one that the build made.
    if "labels" not in samples.column_names:
        return True
    labels = samples["labels"].cast(pa.string()).filter(pc.starts_with(sources, BUILD_SOURCE_PREFIX)).unique()
    return not any(
        map(get_label_caption, labels.filter(pc.match_substring(labels, "caption", ignore_case=True)).to_pylist())
    )
