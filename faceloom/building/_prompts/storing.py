"""Gives every sample of a build a caption without asking a model: the user's own, else ``--caption``, else a measured one."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._neighbours.captions import get_label_caption
from faceloom.building._prompts.describing import ClipDescription, describe_samples
from faceloom.building._prompts.view import ClipFormat
from faceloom.managing.captions._by_build import (
    BUILD_SOURCE_PREFIX,
    CAPTION_OPTION_SOURCE,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
    is_placeholder_source,
)
from faceloom.managing.captions._captioning import clean_captions, iter_kept_samples
from faceloom.managing.captions._replies import REFUSAL_PREFILTER_PATTERN, clean_stored_caption
from faceloom.managing.captions.store import Caption, read_captions
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables.captions import NO_CAPTIONS, StoredCaptions, by_clip
from faceloom.shards._side_tables.receipts import KeptOut

_OF_COMMAND = "measured"
"""What `faceloom captions` calls its sentences about the stored sample."""


def make_fallback_captions(
    root: Path, part: int, taken_down: KeptOut, view: ClipFormat, given: str | None, *, redescribe: bool, forget: bool
) -> dict[str, Caption]:
    """The captions that ``part`` should have. ``given`` is the text of ``--caption``.

    Measured ones stay unless they are to ``redescribe``, and a captioner's stay unless it is to ``forget`` them. A sample
    that is damaged gets none.
    """
    captions = clean_captions(read_captions(root, part))
    wanting = []
    for sample, labels in iter_kept_samples(root, part, taken_down):
        clip = sample.clip_id
        source = captions[sample.clip_id].source if sample.clip_id in captions else MEASURED
        if not source.startswith(BUILD_SOURCE_PREFIX) and not (source == _OF_COMMAND and given):
            continue
        mark = CAPTIONER_FAILED_SUFFIX if source.endswith(CAPTIONER_FAILED_SUFFIX) and not forget else ""
        if own := get_label_caption(labels):
            captions[clip] = own
        elif source.startswith(BUILD_SOURCE_PREFIX) and not is_placeholder_source(source) and not forget:
            continue
        elif given:
            captions[clip] = Caption(given, CAPTION_OPTION_SOURCE + mark)
        elif clip in captions and source.startswith(MEASURED) and not redescribe:
            captions[clip] = Caption(captions[clip].text, MEASURED + mark)
        else:
            wanting.append((sample, mark))
    results = describe_samples(root, part, [sample for sample, _ in wanting], view)
    for (sample, mark), result in zip(wanting, results, strict=True):
        if isinstance(result, ClipDescription):
            captions[sample.clip_id] = Caption(result.text, MEASURED + mark)
        else:
            captions.pop(sample.clip_id, None)
    return captions


def find_outdated_parts(root: Path, parts: Sequence[int], given: str | None) -> Iterator[int]:
    """The parts whose captions :func:`make_fallback_captions` may change, unless it is to redescribe or forget. Reads no sample."""
    samples = ClipTable(root, parts).iter_samples(["labels"])
    for part, kept, stored in zip(parts, samples, StoredCaptions(root).read(parts), strict=True):
        captions = NO_CAPTIONS if stored is None else stored
        if not _is_settled(kept, captions.take(pc.index_in(kept["clip_id"], captions["clip_id"])), given):
            yield part


def _is_settled(samples: pa.Table, captions: pa.Table, given: str | None) -> bool:
    sources = captions["caption_from"]
    if sources.null_count:
        return False
    if given and any(each == _OF_COMMAND or each.startswith(MEASURED) for each in sources.unique().to_pylist()):
        return False
    if set(captions["caption"].filter(pc.starts_with(sources, CAPTION_OPTION_SOURCE)).unique().to_pylist()) - {given}:
        return False
    doubtful = captions.filter(
        pc.match_substring_regex(captions["caption"], REFUSAL_PREFILTER_PATTERN, ignore_case=True)
    )
    if not all(clean_stored_caption(*each) for each in by_clip(doubtful).values()):
        return False
    if "labels" not in samples.column_names:
        return True
    labels = samples["labels"].cast(pa.string()).filter(pc.starts_with(sources, BUILD_SOURCE_PREFIX)).unique()
    return not any(
        map(get_label_caption, labels.filter(pc.match_substring(labels, "caption", ignore_case=True)).to_pylist())
    )


def needs_captioner(caption: Caption | None, *, again: bool) -> bool:
    """Whether a captioner is asked about a sample with this caption; one at which it has failed only ``again``."""
    if caption is None or caption.source.endswith(CAPTIONER_FAILED_SUFFIX):
        return caption is not None and again
    return is_placeholder_source(caption.source) or caption.source == _OF_COMMAND
