"""Gives every sample of a build a caption without asking a model: the user's own, else ``--caption``, else a measured one."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._neighbours.captions import of_table
from faceloom.building._prompts.describing import Described, describe
from faceloom.building._prompts.view import View
from faceloom.managing.captions._by_build import BY_BUILD, GIVEN, MEASURED, UNANSWERED, is_stand_in
from faceloom.managing.captions._captioning import clean_captions, kept_samples
from faceloom.managing.captions._replies import MAY_REFUSE, clean_stored
from faceloom.managing.captions.store import Caption, read_captions
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables.captions import NO_CAPTIONS, StoredCaptions, by_clip
from faceloom.shards._side_tables.receipts import KeptOut

_OF_COMMAND = "measured"
"""What `faceloom captions` calls its sentences about the stored sample."""


def stand_ins(
    root: Path, part: int, taken_down: KeptOut, view: View, given: str | None, *, redescribe: bool, forget: bool
) -> dict[str, Caption]:
    """The captions that ``part`` should have. ``given`` is the text of ``--caption``.

    Measured ones stay unless they are to ``redescribe``, and a captioner's stay unless it is to ``forget`` them. A sample
    that is damaged gets none.
    """
    captions = clean_captions(read_captions(root, part))
    wanting = []
    for sample, labels in kept_samples(root, part, taken_down):
        clip = sample.clip_id
        source = captions[sample.clip_id].source if sample.clip_id in captions else MEASURED
        if not source.startswith(BY_BUILD) and not (source == _OF_COMMAND and given):
            continue
        mark = UNANSWERED if source.endswith(UNANSWERED) and not forget else ""
        if own := of_table(labels):
            captions[clip] = own
        elif source.startswith(BY_BUILD) and not is_stand_in(source) and not forget:
            continue
        elif given:
            captions[clip] = Caption(given, GIVEN + mark)
        elif clip in captions and source.startswith(MEASURED) and not redescribe:
            captions[clip] = Caption(captions[clip].text, MEASURED + mark)
        else:
            wanting.append((sample, mark))
    results = describe(root, part, [sample for sample, _ in wanting], view)
    for (sample, mark), result in zip(wanting, results, strict=True):
        if isinstance(result, Described):
            captions[sample.clip_id] = Caption(result.text, MEASURED + mark)
        else:
            captions.pop(sample.clip_id, None)
    return captions


def find_unsettled(root: Path, parts: Sequence[int], given: str | None) -> Iterator[int]:
    """The parts whose captions :func:`stand_ins` may change, unless it is to redescribe or forget. Reads no sample."""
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
    if set(captions["caption"].filter(pc.starts_with(sources, GIVEN)).unique().to_pylist()) - {given}:
        return False
    doubtful = captions.filter(pc.match_substring_regex(captions["caption"], MAY_REFUSE, ignore_case=True))
    if not all(clean_stored(*each) for each in by_clip(doubtful).values()):
        return False
    if "labels" not in samples.column_names:
        return True
    labels = samples["labels"].cast(pa.string()).filter(pc.starts_with(sources, BY_BUILD)).unique()
    return not any(map(of_table, labels.filter(pc.match_substring(labels, "caption", ignore_case=True)).to_pylist()))


def wants_an_answer(caption: Caption | None, *, again: bool) -> bool:
    """Whether a captioner is asked about a sample with this caption; one at which it has failed only ``again``."""
    if caption is None or caption.source.endswith(UNANSWERED):
        return caption is not None and again
    return is_stand_in(caption.source) or caption.source == _OF_COMMAND
