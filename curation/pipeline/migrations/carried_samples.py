"""Keep the samples of an older dataset when a reviewer's trim causes their manifest entry to be processed again.

In this module, a *segment* is one manifest entry. A trim is applied by processing its segment again. The present
algorithms choose the same samples again if they made them in the first place. But if the dataset was begun with *former
algorithms*, its samples might change or vanish. They are therefore *carried*: they are copied, with their ledger rows,
and only the trims are made anew. The segment's face tracks and stretches come from the new analysis, so each copy is
assigned to the face track that shows its face.

A stretch names its face track by the number ``lane`` and the box ``face``, and a kept stretch has the id of its sample
in ``sample``. The ``track`` of a sample is the id of the first sample from the same face track.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path

from faceloom.curation.accounting.stretches import LEFTOVER_REASON, Stretch
from faceloom.curation.config import CurationConfig
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.ledger import CopyOrigin, Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.curation.rules.statistics import STATISTICS, own_statistics, own_texts
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection
from faceloom.curation.selection.trims import compute_trim_span_s, is_displaced
from faceloom.record_types import RowDict
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S, is_same_face
from faceloom.shards.decisions.trims import iter_segment_revisions
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN, TRIM_COLUMN, TURNS_COLUMN
from faceloom.shards.index import Entry, read_fields, read_index
from faceloom.shards.schema import TOKENS_FROM_KEY, decode_field
from faceloom.shards.side_tables.signatures import read_signatures_by_track
from faceloom.storage.location import location

_MIN_STRETCH_S = 1e-3
"""What remains of a stretch beside a carried sample is a rounding error if it is shorter than this."""


@dataclass(frozen=True)
class CarriedSample:
    """A stored sample that is copied into the new revision of its segment.

    Attributes:
        decision: Its ledger row.
        stretch: Its time span and face.
        tar: The file that holds its fields, at ``entries``.
    """

    decision: Decision
    stretch: Stretch
    tar: str
    entries: Sequence[Entry]

    def read_draft(self) -> Draft:
        """Read the sample's fields, and return them with the id and the labels of ``decision``."""
        stored_fields = read_fields(location(self.tar), self.entries)
        clip = self.decision.clip
        meta = decode_field("meta.json", stored_fields["meta.json"])
        meta |= {"clip_id": clip.clip_id, "person_id": clip.person_id, "licence": clip.licence}
        meta.pop(TOKENS_FROM_KEY, None)  # The sample has its tokens, and their source may be gone.
        return Draft(stored_fields, meta, is_finished=True)

    def fill_in(self, decision: Decision) -> Decision:
        """Return ``decision``, which holds the facts about the segment, with those about this sample."""
        names = (
            *("clip", "statistics", "texts", "text_boxes", "decoder", "file_checksum"),
            *("track", "lane", "signature", "copied_from"),
        )
        return replace(decision, **{name: getattr(self.decision, name) for name in names})


def find_carried_samples(
    root: Path, block_by_segment: Mapping[str, int], config: CurationConfig
) -> dict[str, list[CarriedSample]]:
    """Return the samples to carry over for each segment that has any from former algorithms, by its id without a revision.

    They include those that earlier trims have displaced, because these come back when a trim is undone.

    Args:
        root: A dataset that was begun with former algorithms.
        block_by_segment: The block of each segment that is processed again, by its present id.
    """
    # The blocks come latest first, so a segment's present revision is met before those that trims have replaced. It sets
    # the checksum of the source, and an earlier revision is ignored if it has another one. A sample that several
    # revisions hold is taken from the latest.
    checksums: dict[str, str | None] = {}
    samples_by_segment = defaultdict[str, list[CarriedSample]](list)

    for block, rows in iter_segment_revisions(root, block_by_segment):
        stretches_by_segment = {}
        for row in (row for row in rows if not row["of_clip"]):
            segment_id = replace(_read_clip(row), revision=None).clip_id
            if row["clip_id"] in block_by_segment:
                checksums[segment_id] = row.get("file_checksum")
            if segment_id in checksums and row.get("file_checksum") in (None, checksums[segment_id]):
                stretches_by_segment[segment_id] = [Stretch(**stretch) for stretch in row.get("stretches") or ()]
        for segment_id, sample in _read_samples(root, block, rows, stretches_by_segment, config):
            if not any(_is_same_sample(sample, later) for later in samples_by_segment[segment_id]):
                samples_by_segment[segment_id].append(sample)

    # ``made_by`` is the version of Faceloom that made a sample. It is stored as null for the former algorithms.
    return {
        segment_id: samples
        for segment_id, samples in samples_by_segment.items()
        if any(origin.made_by is None for sample in samples if (origin := sample.decision.copied_from))
    }


def _read_clip(row: RowDict) -> Clip:
    """Convert a ledger row to its manifest entry. An older ledger lacks some of the columns."""
    return Clip(**{field.name: row[field.name] for field in fields(Clip) if field.name in row})


def _read_samples(
    root: Path,
    block: int,
    rows: Sequence[RowDict],
    stretches_by_segment: Mapping[str, Sequence[Stretch]],
    config: CurationConfig,
) -> Iterator[tuple[str, CarriedSample]]:
    """Yield the samples of some segments of one block, each with the id of its segment."""
    if not stretches_by_segment:
        return
    kept_rows = {row["clip_id"]: row for row in rows if row["outcome"] == "kept"}
    entries = defaultdict(list)
    for entry in read_index(index_path(root, block)).entries:
        entries[entry.key].append(entry)
    signatures = read_signatures_by_track(root, block)
    statistic_names = [*STATISTICS, *(statistic.name for statistic in own_statistics(config))]

    for segment_id, stretches in stretches_by_segment.items():
        for stretch in stretches:
            if (row := kept_rows.get(stretch.sample)) is None:
                continue
            decision = Decision(
                _read_clip(row),
                Kept(),
                {name: row[name] for name in statistic_names if row.get(name) is not None},
                row.get("decoder"),
                signature=signatures.get(row["track"]),
                text_boxes=row.get("text_boxes"),
                texts={
                    name: row[name]
                    for name in (TRIM_COLUMN, TURNS_COLUMN, *own_texts(config))
                    if row.get(name) is not None
                },
                track=row["track"],
                file_checksum=row.get("file_checksum"),
                copied_from=CopyOrigin(row["clip_id"], row.get(MADE_BY_COLUMN)),
            )
            tar = str(tar_path(root.absolute(), block))
            yield segment_id, CarriedSample(decision, stretch, tar, entries[row["clip_id"]])


def _is_same_sample(sample: CarriedSample, other: CarriedSample) -> bool:
    """Return whether two samples show the same face at overlapping times, and come from the same trim or both from none."""
    overlap_s = min(sample.stretch.t1_s, other.stretch.t1_s) - max(sample.stretch.t0_s, other.stretch.t0_s)
    return (
        _get_trim_id(sample) == _get_trim_id(other)
        and overlap_s > OVERLAP_TOLERANCE_S
        and is_same_face(sample.stretch.face, other.stretch.face)
    )


Sample = ChosenWindow | CarriedSample
"""A sample of a segment, which is either extracted anew or copied."""


def carry_samples(
    segment: Clip, selection: WindowSelection, carried: Sequence[CarriedSample], trims: Sequence[ReviewDecision]
) -> tuple[WindowSelection, list[Sample]]:
    """Replace the automatically chosen windows of a segment by its stored samples, apart from those that a trim displaces.

    Args:
        selection: What today's algorithms have chosen, with the trims.
        trims: The segment's active trims, oldest first.

    Returns:
        The new selection, and all samples in chronological order, with their new ids. If there is none, because the
        only stored samples belong to undone trims, the selection is unchanged and its windows are the samples.
    """
    samples = _apply_trims(carried, selection.chosen, trims)
    if not samples:
        return selection, [*selection.chosen]

    new_stretches = selection.stretches or []
    new_ids: dict[str | None, str] = {}
    track_ids: dict[object, str] = {}
    named_samples: list[Sample] = []
    # Give the samples their ids anew, because which one comes first may have changed. The first takes the segment's own
    # id. A copy whose face is in none of the new face tracks stays grouped by its former ``track``.
    for number, sample in enumerate(sorted(samples, key=lambda sample: _get_span_s(sample)[0])):
        if isinstance(sample, CarriedSample):
            stretch = sample.stretch
            clip = _name_further_sample(segment, sample.decision.clip, stretch) if number else segment
            face_track = _find_face_track(stretch, new_stretches)
            face_track_number = face_track.lane if face_track else None
            track = track_ids.setdefault(
                (face_track.lane, face_track.face) if face_track else sample.decision.track, clip.clip_id
            )
            decision = replace(sample.decision, clip=clip, track=track, lane=face_track_number)
            stretch = replace(stretch, lane=face_track_number, sample=clip.clip_id)
            named_samples.append(replace(sample, decision=decision, stretch=stretch))
        else:
            stretch = Stretch(sample.face_track.number, *_get_span_s(sample), "kept", face=sample.face_track.face)
            clip = _name_further_sample(segment, sample.clip, stretch) if number else segment
            clip = replace(clip, person_id=sample.clip.person_id, may_show=sample.clip.may_show)
            new_ids[sample.clip.clip_id] = clip.clip_id
            track = track_ids.setdefault((stretch.lane, stretch.face), clip.clip_id)
            named_samples.append(replace(sample, clip=clip, track=track))

    copies = [sample for sample in named_samples if isinstance(sample, CarriedSample)]
    carried_trims = dict.fromkeys(filter(None, map(_get_trim_id, copies)))
    new_selection = replace(
        selection,
        rejected=None,
        chosen=[sample for sample in named_samples if isinstance(sample, ChosenWindow)],
        stretches=_merge_stretches(new_stretches, new_ids, [copy.stretch for copy in copies]),
        tried_trims={**selection.tried_trims, **carried_trims},
    )
    return new_selection, named_samples


def _apply_trims(
    carried: Sequence[CarriedSample], chosen: Sequence[ChosenWindow], trims: Sequence[ReviewDecision]
) -> list[Sample]:
    """Return the samples of the trims, and the stored automatic samples, without those that a later trim displaces."""
    samples: list[Sample] = [sample for sample in carried if _get_trim_id(sample) is None]
    candidates: list[Sample] = [*chosen, *carried]
    # If a trim has both a new window and a stored sample, the stored sample is used, because it comes later in the list.
    sample_by_trim = {_get_trim_id(sample): sample for sample in candidates}
    trim_by_id: dict[str | None, ReviewDecision] = {trim.id: trim for trim in trims}
    for trim in trims:
        if (trimmed_sample := sample_by_trim.pop(trim.id, None)) is None:
            continue
        if isinstance(trimmed_sample, ChosenWindow):
            trim_span_s = compute_trim_span_s(trimmed_sample.face_track, trimmed_sample.window, trim)
        else:
            trim_span_s = _get_span_s(trimmed_sample)
        samples = [
            sample
            for sample in samples
            if not is_same_face(_get_face(sample), _get_face(trimmed_sample))
            or not is_displaced(_get_span_s(sample), trim_by_id.get(_get_trim_id(sample)), trim_span_s, trim)
        ]
        samples.append(trimmed_sample)
    return samples


def _get_trim_id(sample: Sample) -> str | None:
    """Return the id of the trim that has made a sample, if any."""
    return (sample.window if isinstance(sample, ChosenWindow) else sample.decision).texts.get(TRIM_COLUMN)


def _get_face(sample: Sample) -> Sequence[float] | None:
    """Return the box of a sample's face, in fractions of the frame."""
    return (sample.face_track if isinstance(sample, ChosenWindow) else sample.stretch).face


def _get_span_s(sample: Sample) -> tuple[float, float]:
    """Return the times at which a sample starts and ends in its source."""
    if isinstance(sample, ChosenWindow):
        return sample.face_track.frame_time_s(sample.window.start), sample.face_track.frame_time_s(sample.window.stop)
    return sample.stretch.t0_s, sample.stretch.t1_s


def _name_further_sample(segment: Clip, clip: Clip, stretch: Stretch) -> Clip:
    """Return the entry of a sample that is not the first of its segment, and so needs a span and a box of its own.

    Args:
        clip: The entry that the sample has had so far. Its span and box are kept, unless it is the entry of the whole
            segment, as it is for a sample that used to be the first. The span is then that of ``stretch``, and so is
            the box if the segment has none.
    """
    if replace(clip, revision=segment.revision).clip_id != segment.clip_id:
        return replace(segment, t0_s=clip.t0_s, t1_s=clip.t1_s, box=clip.box)
    return replace(segment, t0_s=round(stretch.t0_s, 6), t1_s=round(stretch.t1_s, 6), box=segment.box or stretch.face)


def _find_face_track(stretch: Stretch, new_stretches: Sequence[Stretch]) -> Stretch | None:
    """Return the new stretch that shows the face of a stored one at its midpoint, if there is one."""
    middle_s = (stretch.t0_s + stretch.t1_s) / 2
    matches = (
        other
        for other in new_stretches
        if other.lane is not None and other.t0_s <= middle_s < other.t1_s and is_same_face(other.face, stretch.face)
    )
    return min(matches, key=lambda other: math.dist(other.face or [0] * 4, stretch.face or [0] * 4), default=None)


def _merge_stretches(
    new_stretches: Sequence[Stretch], new_ids: Mapping[str | None, str], copied: Collection[Stretch]
) -> list[Stretch]:
    """Return a segment's new stretches with those of the copied samples put in.

    The stretch of a newly chosen window that does not become a sample is marked as unused.

    Args:
        new_ids: The final id of each window that becomes a sample, by its id in ``new_stretches``.
    """
    stretches = [
        replace(stretch, outcome="unused", rule=LEFTOVER_REASON, sample=None)
        if stretch.outcome == "kept" and stretch.sample not in new_ids
        else replace(stretch, sample=new_ids.get(stretch.sample))
        for stretch in new_stretches
    ]
    for copy in copied:
        stretches = [remainder for stretch in stretches for remainder in _subtract(stretch, copy)]
    return sorted([*stretches, *copied], key=lambda stretch: stretch.t0_s)


def _subtract(stretch: Stretch, copy: Stretch) -> list[Stretch]:
    """Return what remains of a stretch beside that of a copied sample."""
    if stretch.t1_s <= copy.t0_s or copy.t1_s <= stretch.t0_s or not is_same_face(stretch.face, copy.face):
        return [stretch]
    remainders = replace(stretch, t1_s=copy.t0_s), replace(stretch, t0_s=copy.t1_s)
    return [remainder for remainder in remainders if remainder.t1_s - remainder.t0_s > _MIN_STRETCH_S]
