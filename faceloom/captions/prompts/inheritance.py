"""Carry the captions that ``faceloom captions`` stored in an earlier build over to a build that reuses it.

A build cannot make these captions again. Its samples may have other times or crops, so they are matched to the earlier
ones by source video, time span and face.

*Source* has two meanings here. A sample's source is its video, which ``dataset`` and ``source_key`` name. A caption's
``source`` says who wrote it, such as ``table`` for a table that was passed to ``faceloom captions``. A sample is
*replaced* if its video was processed again or is no longer listed. It is then still stored, but does not count. A *face
span* is a time span of one face in one video. A *trim* is a reviewer's choice of a sample's time, and a sample's
*origin* is its time span before any trim.
"""

from collections import defaultdict
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.captions.migrations import clean_captions
from faceloom.duplicates.renamed_sources import SourceRenaming
from faceloom.host.messages.plural import pluralize
from faceloom.record_types import SourceName
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.decisions.origins import get_sample_place
from faceloom.shards.decisions.places import FaceSpanIndex, list_committed_blocks, read_sample_spans
from faceloom.shards.decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards.decisions.sample_captions import CAPTION_FROM_LABEL, SampleCaptions
from faceloom.shards.decisions.trims import read_made_trims
from faceloom.shards.decisions.verdicts import DecisionResolver
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.caption_origins import BUILD_SOURCE_PREFIX
from faceloom.shards.side_tables.captions import FROM_FILE, Caption, StoredCaptions, by_clip, write_captions

_CaptionedSamples = list[tuple[dict[str, Any], Caption]]
"""The rows of earlier samples, each with its caption."""
_MIN_OVERLAP_FRACTION = 0.5


def inherit_captions(dataset: Path, earlier: Path) -> list[str]:
    """Copy the captions that a build cannot regenerate from an earlier dataset, and return lines that report it.

    A sample gets the caption of the earlier sample that it overlaps most, provided that they share at least half of the
    shorter one. Failing that, it gets the caption of its source, if the source had several samples and a table gave all
    of them the same one. A sample that already has such an irreplaceable caption keeps it. Samples that trims have moved
    are compared at their origins.
    """
    replaced = read_replaced(earlier)
    if not (captioned_samples := _read_inheritable_captions(earlier, replaced)):
        return []
    samples = read_replaced(dataset).drop_replaced(read_sample_spans(dataset))

    # The same video may have another name in the new dataset. Conversely, another video may have taken its name, and
    # must not get its captions.
    renaming = SourceRenaming(earlier, dataset)
    captioned_samples = [
        entry
        for entry in captioned_samples
        if not renaming.is_other_video((entry[0]["dataset"], entry[0]["source_key"]))
    ]
    earlier_samples = replaced.drop_replaced(read_sample_spans(earlier))
    caption_by_row = _match_by_origin(captioned_samples, earlier_samples, samples, renaming)
    caption_by_source = _find_source_captions(captioned_samples, earlier_samples, renaming)

    # Each sample of a video that had captions gets an offer, which is None if no caption fits. The column `part` holds
    # the number of its block.
    offers_by_block: dict[int, dict[str, Caption | None]] = defaultdict(dict)
    for row_index, row in enumerate(samples.select(["clip_id", "part", "dataset", "source_key"]).to_pylist()):
        if (source := (row["dataset"], row["source_key"])) in caption_by_source:
            offers_by_block[row["part"]][row["clip_id"]] = caption_by_row.get(row_index) or caption_by_source[source]

    num_inherited = num_unmatched = 0
    with lease_for_writing(dataset, "build", "captions") as lease:
        stored_by_block = map(by_clip, StoredCaptions(dataset).read(list(offers_by_block)))
        for (block, offers), stored_captions in zip(offers_by_block.items(), stored_by_block, strict=True):
            replaceable_ids = [
                clip_id
                for clip_id in offers
                if clip_id not in stored_captions or _can_be_regenerated(stored_captions[clip_id])
            ]
            if new_captions := {clip_id: caption for clip_id in replaceable_ids if (caption := offers[clip_id])}:
                lease.check()
                write_captions(dataset, block, stored_captions | new_captions)
            num_inherited += len(new_captions)
            num_unmatched += len(replaceable_ids) - len(new_captions)

    lines = (
        [f"copied the captions of {pluralize(num_inherited, 'sample', grouped=True)} from {earlier}"]
        if num_inherited
        else []
    )
    if num_unmatched:
        lines.append(
            f"note: {earlier} has no matching caption for {pluralize(num_unmatched, 'sample', grouped=True)} of the "
            "captioned videos; to caption them, run `faceloom captions` on this build too"
        )
    return lines


def _can_be_regenerated(caption: Caption) -> bool:
    """Return whether a build can make a caption again: it is a build's own, a measured one, or from a sidecar file or
    label.
    """
    return caption.source.startswith(BUILD_SOURCE_PREFIX) or caption.source in (
        FROM_FILE,
        CAPTION_FROM_LABEL,
        "measured",
    )


def _read_inheritable_captions(earlier: Path, replaced: ReplacedRows) -> _CaptionedSamples:
    """Return the earlier dataset's samples whose captions cannot be regenerated, omitting samples that were replaced."""
    # The captions that reviewers wrote are not read here.
    captions = SampleCaptions(earlier, reviewed=False)
    captioned_samples = []
    blocks = list_committed_blocks(earlier)
    for block_batch in (blocks[start : start + VOLUME_BLOCKS] for start in range(0, len(blocks), VOLUME_BLOCKS)):
        stored_captions = by_clip(captions.read_table(block_batch))
        if inheritable := clean_captions(
            {clip_id: caption for clip_id, caption in stored_captions.items() if not _can_be_regenerated(caption)}
        ):
            rows = replaced.drop_replaced(read_sample_spans(earlier, block_batch)).to_pylist()
            captioned_samples += [(row, inheritable[row["clip_id"]]) for row in rows if row["clip_id"] in inheritable]
    return captioned_samples


def _match_by_origin(
    captioned_samples: _CaptionedSamples, earlier_samples: pa.Table, samples: pa.Table, renaming: SourceRenaming
) -> dict[int, Caption]:
    """Return the caption of the earlier sample whose origin overlaps most, by row of ``samples``, where the overlap is
    large enough.
    """
    earlier_trims = read_made_trims(renaming.earlier, earlier_samples, read_decisions(renaming.earlier))
    trims = read_made_trims(renaming.dataset, samples, read_decisions(renaming.dataset))
    is_trimmed = np.asarray(pc.is_in(samples["clip_id"], pa.array(list(trims), pa.string())), bool)
    resolver = DecisionResolver(samples, None, trims=trims)
    span_index = FaceSpanIndex(samples)
    best_by_row = dict[int, tuple[float, Caption]]()
    for old_sample, caption in captioned_samples:
        for place in renaming.rename_face_spans((get_sample_place(old_sample, earlier_trims),)):
            # `place` is the earlier sample's face span, under a name that its video has now. A new sample that a trim
            # has made may lie elsewhere, so the resolver finds it by its origin, and it outranks any overlap (inf). Any
            # other new sample still lies at its origin, and is compared with the earlier sample's origin by time.
            if trims:
                best_by_row |= {row: (np.inf, caption) for row in resolver.find_sample(place) if is_trimmed[row]}
            span = place
            if place.origin_s:
                span = place.model_copy(update={"t0_s": place.origin_s[0], "t1_s": place.origin_s[1]})
            rows = span_index.find_overlapping(span)
            for row in rows[~is_trimmed[rows]].tolist():
                starts, ends = np.array([[span.t0_s, span_index.t0_s[row]], [span.t1_s, span_index.t1_s[row]]], float)
                # A sample without times was matched by its id, which counts as a full overlap. Its duration is NaN, so
                # the test is written as `not ... <`, which NaN passes.
                overlap_s = float(np.nan_to_num(ends.min() - starts.max(), nan=np.inf))
                if (
                    not overlap_s < _MIN_OVERLAP_FRACTION * (ends - starts).min()
                    and overlap_s > best_by_row.get(row, (0.0,))[0]
                ):
                    best_by_row[row] = overlap_s, caption
    return {row: caption for row, (_, caption) in best_by_row.items()}


def _find_source_captions(
    captioned_samples: _CaptionedSamples, earlier_samples: pa.Table, renaming: SourceRenaming
) -> dict[SourceName, Caption | None]:
    """Map each source with an inheritable caption to the caption that applies to the whole source, or to None if there
    is none.

    A source that has been renamed is also entered under its current names.
    """
    counts = earlier_samples.group_by(["dataset", "source_key"]).aggregate([([], "count_all")]).to_pylist()
    num_samples_by_source = {(row["dataset"], row["source_key"]): row["count_all"] for row in counts}
    captions_by_source: dict[SourceName, list[Caption]] = defaultdict(list)
    for row, caption in captioned_samples:
        captions_by_source[row["dataset"], row["source_key"]].append(caption)
    caption_by_source: dict[SourceName, Caption | None] = {}
    for source, captions in captions_by_source.items():
        is_source_caption = (
            len(captions) == num_samples_by_source[source] > 1
            and len(set(captions)) == 1
            and captions[0].source == "table"
        )
        caption_by_source[source] = captions[0] if is_source_caption else None
        for name in set(renaming.get_current_names(source)) - num_samples_by_source.keys():
            caption_by_source[name] = caption_by_source[source]
    return caption_by_source
