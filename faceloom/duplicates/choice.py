"""Decide, sample by sample, which footage is redundant because the dataset has a better copy of it.

The samples of two copies need not begin at the same moment, so their time spans are compared. A sample is left out if
better sources show all of it, and their filters have rejected less than half of it.

All times here are counted in looks. A *seam* is where a long video was split into two segments.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain, product
from statistics import fmean

import numpy as np

from faceloom.duplicates.components import label_components
from faceloom.duplicates.copies import Alignment, is_same_footage_in
from faceloom.duplicates.tracks import SignatureTrack
from faceloom.record_types import SourceName
from faceloom.shards.side_tables.signatures import LOOKS_PER_S, Signatures

_ROUNDING_TOLERANCE_LOOKS = 2
"""How many looks of a sample may seem to be missing from a better copy, because times and offsets are rounded to looks."""

_MAX_USEFUL_FPS = 30
"""No trainer uses more frames per second, so a higher rate does not make up for a smaller face."""
_TIE_RATIOS = (1.15, 1.15, 1.25, 1.02, 1.0)
"""For each merit of :func:`_compute_merits`, the ratio up to which two values count as equal. Copies differ that much
merely by where their samples lie.
"""
_SIZE_POWER = -0.1
"""The exponent of the face size by which clarity is discounted, because a larger copy that is no clearer was probably
upscaled. At twice the size, a copy must be 7 % clearer. See ``bench.picture``.
"""


def iter_copy_rows(
    signatures: Signatures,
    alignments: Sequence[Alignment],
    tracks: Mapping[int, SignatureTrack],
    replaced: Collection[int],
) -> Iterator[dict[str, object]]:
    """Yield the rows of ``copies.parquet`` for the samples of all tracks that have a copy.

    Tracks that are connected by alignments share a ``footage`` number. Only a sample that is left out has
    ``better_samples``, which replace it, and ``better_source``, the source of the first of them. An unsampled track
    replaces nothing and connects nothing, because its copies may be different excerpts of it. It has a row under its own
    id for each ``footage`` that it shows.

    Args:
        tracks: All aligned tracks and those that adjoin them, by their index in ``signatures``.
        replaced: The indices of the tracks whose manifest entries were processed again or removed. These are neither
            better nor worse than another track.
    """
    number_by_track_id = {track.track_id: number for number, track in tracks.items()}
    alignments_by_track = list_alignments(signatures, alignments, tracks)
    chooser = _CopyChooser(signatures, tracks)
    # The footage numbers rest only on what the search has found, and not on a brief match at a seam.
    footage = {
        member.track_id: group_index
        for group_index, members in enumerate(_group_connected_tracks(alignments_by_track, alignments, tracks))
        for member in members
    }
    for group in _group_connected_tracks(
        alignments_by_track, chain.from_iterable(alignments_by_track.values()), tracks
    ):
        for track in sort_best_first(group) if len(group) > 1 else group:
            number = number_by_track_id[track.track_id]
            live_alignments = [
                alignment
                for alignment in alignments_by_track[number]
                if alignment.a not in replaced and alignment.b not in replaced
            ]
            replacements = chooser.decide(number, live_alignments) if track.samples else {track.track_id: []}
            others = () if track.samples else (tracks[alignment.b] for alignment in alignments_by_track[number])
            shown = {footage[other.track_id] for other in others if other.samples} or {footage[track.track_id]}
            for (sample, better_samples), footage_number in product(replacements.items(), sorted(shown)):
                yield {
                    "clip_id": sample,
                    "part": track.part,
                    "track": track.track_id,
                    "source_key": track.source[1],
                    "footage": footage_number,
                    "better_source": chooser.source_keys[better_samples[0]] if better_samples else None,
                    "better_samples": better_samples or None,
                }


def list_alignments(
    signatures: Signatures, alignments: Sequence[Alignment], tracks: Mapping[int, SignatureTrack]
) -> dict[int, list[Alignment]]:
    """Map each track that has copies to its alignments, in which it is ``a``, sorted by the other track's id.

    An alignment is also continued across a seam if the footage still matches there, because the search does not find
    overlaps shorter than 2 s.
    """
    # Enter each alignment in both directions. Look `t` of track `a` shows the same moment as look `t + offset` of `b`.
    alignment_by_pair = {
        (alignment.a, alignment.b): alignment
        for searched_alignment in alignments
        for alignment in (searched_alignment, searched_alignment.turned())
    }
    seams = _find_seams(tracks)

    # `is_same_footage_in` checks that the faces of the two tracks really match within the given looks of `a`.
    for a, b, mirrored, offset in list(alignment_by_pair.values()):
        for adjoining_track, delay in seams[b]:
            continuation = Alignment(a, adjoining_track, mirrored, offset - delay)
            if (a, adjoining_track) not in alignment_by_pair and is_same_footage_in(
                signatures, continuation, range(tracks[a].looks)
            ):
                alignment_by_pair[a, adjoining_track] = continuation
                alignment_by_pair[adjoining_track, a] = continuation.turned()
    alignments_by_track = defaultdict(list)
    for alignment in sorted(alignment_by_pair.values(), key=lambda alignment: tracks[alignment.b].track_id):
        alignments_by_track[alignment.a].append(alignment)
    return alignments_by_track


def _find_seams(tracks: Mapping[int, SignatureTrack]) -> dict[int, list[tuple[int, int]]]:
    """Map each track to the tracks that adjoin it in other segments of its source.

    Each is a pair of the track's index and the number of looks by which it begins later, which is negative for a
    preceding track.
    """
    starts = {
        number: round(timed_track.start_s * LOOKS_PER_S)
        for number, timed_track in tracks.items()
        if timed_track.start_s is not None
    }
    tracks_by_start = defaultdict(list)
    seams = defaultdict(list)
    for number, start in starts.items():
        tracks_by_start[tracks[number].source, start].append(number)
    for number, start in starts.items():
        track = tracks[number]
        for delay in (track.looks - 1, track.looks, track.looks + 1):
            for next_number in tracks_by_start[track.source, start + delay]:
                if tracks[next_number].clip_id != track.clip_id:
                    seams[number].append((next_number, delay))
                    seams[next_number].append((number, -delay))
    return seams


def _group_connected_tracks(
    numbers: Collection[int], alignments: Iterable[Alignment], tracks: Mapping[int, SignatureTrack]
) -> list[list[SignatureTrack]]:
    """Group the tracks with the indices ``numbers`` into those that ``alignments`` connect. Groups and their members
    are ordered by track id. An unsampled track is a group of its own.
    """
    pairs = [(a, b) for a, b, *_ in alignments if tracks[a].samples and tracks[b].samples]
    a, b = np.array(pairs, np.int64).reshape(-1, 2).T
    labels = label_components(a, b, max(numbers) + 1)
    groups = defaultdict(list)
    for number in sorted(numbers, key=lambda number: tracks[number].track_id):
        groups[labels[number]].append(tracks[number])
    return list(groups.values())


class _CopyChooser:
    """Finds the better samples that replace each sample of a track. It must be given the tracks from the best to the
    worst.

    Attributes:
        source_keys: The source key of each sample that is kept so far, by sample id.
    """

    def __init__(self, signatures: Signatures, tracks: Mapping[int, SignatureTrack]) -> None:
        self._signatures = signatures
        self._tracks = tracks
        self._replacements_by_track: dict[int, dict[str, list[str]]] = {}
        self.source_keys: dict[str, str] = {}

    def decide(self, number: int, others: Sequence[Alignment]) -> dict[str, list[str]]:
        """Map each sample of the track ``number`` to the kept samples that replace it, with the largest overlap first.

        The list is empty for a sample that is kept itself.

        Args:
            others: The track's alignments. Only those with tracks that were passed earlier are used.
        """
        track = self._tracks[number]
        better_alignments = [alignment for alignment in others if alignment.b in self._replacements_by_track]
        replacements = self._replacements_by_track[number] = {
            sample: self._find_replacements(span, better_alignments) for sample, span in track.samples.items()
        }
        self.source_keys |= {
            sample: track.source[1] for sample, better_samples in replacements.items() if not better_samples
        }
        return replacements

    def _find_replacements(self, span: range, better_alignments: Sequence[Alignment]) -> list[str]:
        """Return the kept samples that replace the sample at ``span``, with the largest overlap first, or an empty list
        if it must be kept.
        """
        # A look of the sample is covered if a better track has it at all. It is usable if it lies in one of that
        # track's samples, or in an `unused` span, which fails no filter but is in no sample.
        covered_looks: set[int] = set()
        usable_looks: set[int] = set()
        overlap_by_sample: Counter[str] = Counter()
        for alignment in better_alignments:
            better_track = self._tracks[alignment.b]

            # One of the copies may have been edited, so check that they match during this very sample.
            if not is_same_footage_in(self._signatures, alignment, span):
                continue
            aligned_span = range(span.start + alignment.offset, span.stop + alignment.offset)
            covered_looks.update(look - alignment.offset for look in aligned_span if 0 <= look < better_track.looks)
            for usable_span in (*better_track.samples.values(), *better_track.unused):
                usable_looks.update(look - alignment.offset for look in aligned_span if look in usable_span)
            for sample, sample_span in better_track.samples.items():
                # The overlap is negative if the samples are apart.
                overlap = min(sample_span.stop, aligned_span.stop) - max(sample_span.start, aligned_span.start)

                # If the better sample was itself left out, use those that replace it.
                for kept_sample in self._replacements_by_track[alignment.b][sample] or [sample]:
                    overlap_by_sample[kept_sample] = max(overlap, overlap_by_sample.get(kept_sample, overlap))

        if (
            not overlap_by_sample
            or len(span) - len(covered_looks) > _ROUNDING_TOLERANCE_LOOKS
            or 2 * len(usable_looks) <= len(span)
        ):
            return []
        nearest, *other_samples = sorted(overlap_by_sample, key=lambda sample: (-overlap_by_sample[sample], sample))
        return [nearest, *(sample for sample in other_samples if overlap_by_sample[sample] > _ROUNDING_TOLERANCE_LOOKS)]


def sort_best_first(tracks: Sequence[SignatureTrack]) -> list[SignatureTrack]:
    """Sort tracks of the same footage from the best source to the worst, and by id within a source. The input order
    does not matter.

    Sources are compared by a sequence of *merits*, such as face size and frame rate. A later merit decides only between
    sources that are nearly equal in the earlier ones.

    Of a track, ``face_px`` is the height of the face (0 if unknown), ``pictures_per_s`` the frame rate without repeated
    frames, and ``looks`` the duration, in steps of a fixed length. Its *clarity*, ``clear_px``, is the detail that the
    face really has, in pixels, discounted for compression. It is None if that was not measured.
    """
    by_source: dict[SourceName, list[SignatureTrack]] = {}
    for track in sorted(tracks, key=lambda track: track.track_id):
        by_source.setdefault(track.source, []).append(track)
    has_clarity = all(track.clear_px and track.face_px for track in tracks)
    merits = {source: _compute_merits(source_tracks, has_clarity) for source, source_tracks in by_source.items()}
    return [track for source in _iter_ranked_sources(list(merits), merits) for track in by_source[source]]


def _compute_merits(tracks: Sequence[SignatureTrack], has_clarity: bool) -> tuple[float, ...]:
    """Return the merits of one source's tracks, in order of priority: face size times capped frame rate, frame rate,
    sharpness, duration, and sharpness again. The repeat has no tolerance (see :data:`_TIE_RATIOS`), and so breaks the
    remaining ties.

    Args:
        has_clarity: Whether the tracks have ``clear_px``. That value then stands for both face size and sharpness.
    """
    fps = fmean(track.pictures_per_s for track in tracks)
    face_px = fmean(track.face_px for track in tracks)
    sharpness = fmean(track.sharpness for track in tracks)
    if has_clarity:
        face_px = sharpness = fmean(track.clear_px or 0.0 for track in tracks) * face_px**_SIZE_POWER
    return face_px * min(fps, _MAX_USEFUL_FPS), fps, sharpness, sum(track.looks for track in tracks), sharpness


def _iter_ranked_sources(
    sources: list[SourceName], merits: Mapping[SourceName, Sequence[float]], merit_index: int = 0
) -> Iterator[SourceName]:
    """Yield ``sources`` from the best to the worst, judging by the merits from ``merit_index`` on, and last by name.

    Sources that tie with the best one are ordered by the next merit. Ties are relative to the best, because fixed steps
    could separate two sources that are nearly equal.
    """
    if merit_index == len(_TIE_RATIOS) or len(sources) == 1:
        yield from sorted(sources)
        return
    while sources:
        min_tied_value = max(merits[source][merit_index] for source in sources) / _TIE_RATIOS[merit_index]
        yield from _iter_ranked_sources(
            [source for source in sources if not merits[source][merit_index] < min_tied_value], merits, merit_index + 1
        )
        sources = [source for source in sources if merits[source][merit_index] < min_tied_value]
