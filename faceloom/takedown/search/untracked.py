"""Find the time spans of the named videos in which a face was not tracked, so that its copies cannot be recognised.

A face is not tracked if it is certain to be rejected, for example because it is too small, or if its segment fails. A
better copy of the same seconds may still give samples.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.host.messages.commands import quote_path
from faceloom.shards.catalogue.ledger_reader import read_ledger_files
from faceloom.shards.dataset import ledger_path
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE, Span, Stretches, is_span_covered
from faceloom.shards.side_tables.signatures import LOOKS_PER_S, MIN_SHARED_LOOKS, SIGNATURE_FOLDER, read_block
from faceloom.storage.whole_files import block_numbers
from faceloom.takedown.survey import TakedownSurvey

RULES_WITHOUT_FACES = ("duplicate", "audio_only", "no_face", "photo", TAKEN_DOWN_RULE)
"""If footage was rejected by one of these rules and has no face track, there is nobody to find in it."""
_MIN_SPAN_S = MIN_SHARED_LOOKS / LOOKS_PER_S
"""No copy of a shorter span is recognised, whether or not its face was tracked."""


@dataclass(frozen=True)
class FootageSpan:
    """A time span of a video that shows a face, or may show one.

    Attributes:
        video: The file's checksum, or its name if that is unknown.
        t1_s: The end, which is infinite if the span reaches the end of a video of unknown length.
        face: The face's box ``(x0, y0, x1, y1)`` as fractions of the frame, or None if it is unknown.
    """

    dataset: str
    source_key: str
    video: str
    t0_s: float
    t1_s: float
    face: Sequence[float] | None
    is_tracked: bool

    def is_same_face(self, other: "FootageSpan") -> bool:
        """Return whether two spans of one video mostly overlap in time, and do not have their faces in different places."""
        overlap_s = min(self.t1_s, other.t1_s) - max(self.t0_s, other.t0_s)
        if 2 * overlap_s < min(self.t1_s - self.t0_s, other.t1_s - other.t0_s):
            return False
        if self.face is None or other.face is None:
            return True
        return all(
            other.face[axis] <= (self.face[axis] + self.face[axis + 2]) / 2 <= other.face[axis + 2] for axis in (0, 1)
        )


def find_untracked_spans(
    surveys: Sequence[TakedownSurvey], ledger: pa.Table, is_named: Flags
) -> list[list[FootageSpan]]:
    """Return for each dataset the spans of the named videos that neither it nor another dataset has tracked.

    Args:
        ledger: The rows of all datasets.
        is_named: A mask of the rows of the named videos.
    """
    entries = ledger.filter(is_named).filter(pc.field("of_clip").is_null() & ~pc.field("replaced"))

    # A repack has only samples, and no signatures of the faces beside them.
    spans_by_dataset = [
        [] if survey.record.repacked else list(_iter_spans(survey, entries.filter(pc.field("root") == index)))
        for index, survey in enumerate(surveys)
    ]
    untracked_by_dataset = []
    for spans in spans_by_dataset:
        tracked_elsewhere = defaultdict[str, list[FootageSpan]](list)
        for other in itertools.chain(*(others for others in spans_by_dataset if others is not spans)):
            if other.is_tracked:
                tracked_elsewhere[other.video].append(other)
        untracked = (span for span in spans if not span.is_tracked)
        untracked_by_dataset.append(
            [span for span in untracked if not any(map(span.is_same_face, tracked_elsewhere[span.video]))]
        )
    return untracked_by_dataset


def _iter_spans(survey: TakedownSurvey, entries: pa.Table) -> Iterator[FootageSpan]:
    """Yield the spans of some manifest entries of one dataset, given as their own ledger rows."""
    root = survey.root
    blocks = sorted(entries["part"].unique().to_pylist())
    signed_blocks = set(block_numbers(root / SIGNATURE_FOLDER)).intersection(blocks) if blocks else set()
    remedy = f"to see what is damaged, run: faceloom verify {quote_path(root)}"
    fragments = read_ledger_files([ledger_path(root, block) for block in blocks], ["clip_id", "stretches"], remedy)
    for block, fragment in zip(blocks, fragments, strict=True):
        stretches_by_entry = {row["clip_id"]: row.get("stretches") for row in fragment.to_pylist()}
        unsampled_by_entry = defaultdict[str, list[Span]](list)
        if block in signed_blocks:
            for row in read_block(root, block).filter(pc.field("lane").is_valid()).to_pylist():
                unsampled_by_entry[row["clip_id"]].append(row)
        for entry in entries.filter(pc.field("part") == block).to_pylist():
            video = entry["file_checksum"] or f"{entry['dataset']}/{entry['source_key']}"
            create_span = partial(FootageSpan, entry["dataset"], entry["source_key"], video)
            unsampled = unsampled_by_entry[entry["clip_id"]]
            if stretches := stretches_by_entry.get(entry["clip_id"]):
                yield from itertools.starmap(create_span, _iter_face_spans(stretches, unsampled))
            elif entry["rule"] not in RULES_WITHOUT_FACES:
                is_tracked = entry["outcome"] == "kept" or bool(unsampled)
                yield create_span(entry["t0_s"] or 0.0, entry["t1_s"] or inf, None, is_tracked)


def _iter_face_spans(stretches: Stretches, unsampled: Sequence[Span]) -> Iterator[tuple[float, float, Any, bool]]:
    """Yield the start, the end and the box of each face of one entry, and whether it was tracked.

    Args:
        unsampled: The places of the entry's faces that have a signature, but no sample.
    """

    def classify(stretch: Span) -> tuple[object, ...]:
        is_faceless = stretch["face"] is None and stretch["rule"] in RULES_WITHOUT_FACES
        return is_faceless, stretch["lane"], stretch["face"], is_span_covered(stretch, unsampled)

    for (is_faceless, _, face, is_signed), group in itertools.groupby(stretches, classify):
        run = list(group)
        t0_s = run[0]["t0_s"]
        t1_s = run[-1]["t1_s"]
        if not is_faceless and t1_s - t0_s >= _MIN_SPAN_S:
            yield t0_s, t1_s, face, bool(is_signed) or any(stretch["outcome"] == "kept" for stretch in run)
