"""Gives a new cut the captions that ``faceloom captions`` has stored in an earlier build. A build cannot make them again."""

from collections import defaultdict
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.host._plural import pluralize
from faceloom.managing._copies.renaming import SourceName, SourceRenaming
from faceloom.managing.captions._by_build import BUILD_SOURCE_PREFIX
from faceloom.managing.captions._captioning import clean_captions
from faceloom.managing.captions.store import FROM_FILE
from faceloom.shards._decisions.places import FaceSpanIndex, get_face_span, list_committed_parts, read_sample_spans
from faceloom.shards._decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards._decisions.sample_captions import CAPTION_FROM_LABEL, SampleCaptions
from faceloom.shards._format.catalogue import VOLUME_BLOCKS
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.captions import Caption, StoredCaptions, by_clip, write_captions

_Given = list[tuple[dict[str, Any], Caption]]
"""Earlier samples, each with its caption."""
_LEAST_SHARE = 0.5


def inherit_captions(dataset: Path, earlier: Path) -> list[str]:
    """Store these captions of ``earlier`` in ``dataset``, unless it has its own. Returns lines that tell of it.

    A sample gets the caption of the earlier one that it overlaps most, if that is half of the shorter of the two. If a table
    gave several samples of a source one caption, and none another, every sample of the source gets it.
    """
    replaced = read_replaced(earlier)
    if not (given := _read_given(earlier, replaced)):
        return []
    samples = read_replaced(dataset).drop_replaced(read_sample_spans(dataset))
    renaming = SourceRenaming(earlier, dataset)
    given = [each for each in given if not renaming.is_other_video((each[0]["dataset"], each[0]["source_key"]))]
    found = _match_places(given, samples, renaming)
    of_sources = _captions_of_sources(given, replaced.drop_replaced(read_sample_spans(earlier)), renaming)
    by_part: dict[int, dict[str, Caption | None]] = defaultdict(dict)
    for number, row in enumerate(samples.select(["clip_id", "part", "dataset", "source_key"]).to_pylist()):
        if (source := (row["dataset"], row["source_key"])) in of_sources:
            by_part[row["part"]][row["clip_id"]] = found.get(number) or of_sources[source]
    taken = lacking = 0
    with lease_for_writing(dataset, "build", "captions") as lease:
        before = map(by_clip, StoredCaptions(dataset).read(list(by_part)))
        for (part, offered), stored in zip(by_part.items(), before, strict=True):
            wanting = [clip for clip in offered if clip not in stored or _is_remade(stored[clip])]
            if new := {clip: caption for clip in wanting if (caption := offered[clip])}:
                lease.check()
                write_captions(dataset, part, stored | new)
            taken, lacking = taken + len(new), lacking + len(wanting) - len(new)
    lines = [f"took over the captions of {pluralize(taken, 'sample', grouped=True)} from {earlier}"] if taken else []
    if lacking:
        lines.append(
            f"note: no caption of {earlier} fits {pluralize(lacking, 'sample', grouped=True)} of the captioned videos; "
            "to describe them, run `faceloom captions` here, too"
        )
    return lines


def _is_remade(caption: Caption) -> bool:
    return caption.source.startswith(BUILD_SOURCE_PREFIX) or caption.source in (
        FROM_FILE,
        CAPTION_FROM_LABEL,
        "measured",
    )


def _read_given(earlier: Path, replaced: ReplacedRows) -> _Given:
    captions = SampleCaptions(earlier, reviewed=False)
    given = []
    parts = list_committed_parts(earlier)
    for some in (parts[at : at + VOLUME_BLOCKS] for at in range(0, len(parts), VOLUME_BLOCKS)):
        stored = by_clip(captions.read_table(some))
        if own := clean_captions({clip: each for clip, each in stored.items() if not _is_remade(each)}):
            rows = replaced.drop_replaced(read_sample_spans(earlier, some)).to_pylist()
            given += [(row, own[row["clip_id"]]) for row in rows if row["clip_id"] in own]
    return given


def _match_places(given: _Given, samples: pa.Table, renaming: SourceRenaming) -> dict[int, Caption]:
    """By row of ``samples``."""
    places = FaceSpanIndex(samples)
    best = dict[int, tuple[float, Caption]]()
    for old, caption in given:
        for place in renaming.rename_face_spans((get_face_span(old, old["clip_id"]),)):
            for row in places.find_overlapping(place).tolist():
                starts, ends = np.array([[place.t0_s, places.t0_s[row]], [place.t1_s, places.t1_s[row]]], float)
                shared_s = float(
                    np.nan_to_num(ends.min() - starts.max(), nan=np.inf)
                )  # without times, the id has matched
                if not shared_s < _LEAST_SHARE * (ends - starts).min() and shared_s > best.get(row, (0.0,))[0]:
                    best[row] = shared_s, caption
    return {row: caption for row, (_, caption) in best.items()}


def _captions_of_sources(given: _Given, before: pa.Table, renaming: SourceRenaming) -> dict[SourceName, Caption | None]:
    """Each captioned source, under its present names, with the caption of the whole source if it has one."""
    counts = before.group_by(["dataset", "source_key"]).aggregate([([], "count_all")]).to_pylist()
    sizes = {(row["dataset"], row["source_key"]): row["count_all"] for row in counts}
    by_source: dict[SourceName, list[Caption]] = defaultdict(list)
    for row, caption in given:
        by_source[row["dataset"], row["source_key"]].append(caption)
    found: dict[SourceName, Caption | None] = {}
    for source, captions in by_source.items():
        is_whole = len(captions) == sizes[source] > 1 and len(set(captions)) == 1 and captions[0].source == "table"
        found[source] = captions[0] if is_whole else None
        for name in set(renaming.get_current_names(source)) - sizes.keys():
            found[name] = found[source]
    return found
