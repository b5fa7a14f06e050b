"""Decides, sample by sample, what a better copy makes needless.

Windows of two copies need not begin at the same moment, so it is their time that is compared. A sample is left out if better
sources have all of it, and have rejected less than half.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain

import numpy as np
import scipy

from faceloom.managing._copies.copies import Alignment, holds_in
from faceloom.managing._copies.ranking import sort_best_first
from faceloom.managing._copies.tracks import SignatureTrack
from faceloom.shards._side_tables.signatures import LOOKS_PER_S, Signatures

_UNSURE = 2
"""So many looks of a sample may seem to be missing in a better copy, because times and offsets are rounded to looks."""


def iter_copy_rows(
    signatures: Signatures,
    alignments: Sequence[Alignment],
    tracks: Mapping[int, SignatureTrack],
    replaced: Collection[int],
) -> Iterator[dict[str, object]]:
    """The rows of ``copies.parquet``. ``tracks`` has all that are aligned, and the tracks that adjoin these.

    A ``replaced`` track is neither better nor worse than another. It has rows only so that a takedown finds it.
    """
    number_of = {track.track_id: number for number, track in tracks.items()}
    others = list_alignments(signatures, alignments, tracks)
    choice = _Choice(signatures, tracks)
    # A takedown follows these, so they rest only on what the search has found, not on a moment at a seam.
    footage = {each.track_id: at for at, same in enumerate(_groups(others, alignments, tracks)) for each in same}
    for group in _groups(others, chain.from_iterable(others.values()), tracks):
        for track in sort_best_first(group):
            number = number_of[track.track_id]
            rivals = [each for each in others[number] if each.a not in replaced and each.b not in replaced]
            for sample, better in choice.decide(number, rivals).items():
                yield {
                    "clip_id": sample,
                    "part": track.part,
                    "track": track.track_id,
                    "source_key": track.source[1],
                    "footage": footage[track.track_id],
                    "better_source": choice.source_keys[better[0]] if better else None,
                    "better_samples": better or None,
                }


def list_alignments(
    signatures: Signatures, alignments: Sequence[Alignment], tracks: Mapping[int, SignatureTrack]
) -> dict[int, list[Alignment]]:
    """For each track that has copies, their alignments, with itself as ``a``.

    An alignment goes on where a long source was cut into pieces. The search does not find what is shorter than 2 s there.
    """
    pairs = {(each.a, each.b): each for found in alignments for each in (found, found.turned())}
    seams = _seams(tracks)
    for a, b, mirrored, offset in list(pairs.values()):
        for piece, later in seams[b]:
            further = Alignment(a, piece, mirrored, offset - later)
            if (a, piece) not in pairs and holds_in(signatures, further, range(tracks[a].looks)):
                pairs[a, piece], pairs[piece, a] = further, further.turned()
    others = defaultdict(list)
    for each in sorted(pairs.values(), key=lambda each: tracks[each.b].track_id):
        others[each.a].append(each)
    return others


def _seams(tracks: Mapping[int, SignatureTrack]) -> dict[int, list[tuple[int, int]]]:
    """For each track, those of other clips of its source that adjoin it, and how many looks later they begin."""
    starts = {number: round(each.start_s * LOOKS_PER_S) for number, each in tracks.items() if each.start_s is not None}
    beginning = defaultdict(list)
    seams = defaultdict(list)
    for number, start in starts.items():
        beginning[tracks[number].source, start].append(number)
    for number, start in starts.items():
        track = tracks[number]
        for later in (track.looks - 1, track.looks, track.looks + 1):
            for following in beginning[track.source, start + later]:
                if tracks[following].clip_id != track.clip_id:
                    seams[number].append((following, later))
                    seams[following].append((number, -later))
    return seams


def _groups(
    numbers: Collection[int], alignments: Iterable[Alignment], tracks: Mapping[int, SignatureTrack]
) -> list[list[SignatureTrack]]:
    """The tracks ``numbers``, as ``alignments`` connect them, in the order of their ids."""
    a, b = np.array([each[:2] for each in alignments]).T
    edges = scipy.sparse.coo_array((np.ones(len(a), bool), (a, b)), (max(numbers) + 1,) * 2)
    labels = scipy.sparse.csgraph.connected_components(edges, directed=False)[1]
    groups = defaultdict(list)
    for number in sorted(numbers, key=lambda number: tracks[number].track_id):
        groups[labels[number]].append(tracks[number])
    return list(groups.values())


class _Choice:
    """Is asked about the tracks from the best on. ``source_keys`` has those of the samples that stay."""

    def __init__(self, signatures: Signatures, tracks: Mapping[int, SignatureTrack]) -> None:
        self._signatures = signatures
        self._tracks = tracks
        self._decided: dict[int, dict[str, list[str]]] = {}
        self.source_keys: dict[str, str] = {}

    def decide(self, number: int, others: Sequence[Alignment]) -> dict[str, list[str]]:
        """For each sample of a track, the samples that stay in its place, the nearest first; none if it stays itself."""
        track = self._tracks[number]
        better = [each for each in others if each.b in self._decided]
        found = self._decided[number] = {sample: self._instead(span, better) for sample, span in track.samples.items()}
        self.source_keys |= {sample: track.source[1] for sample, instead in found.items() if not instead}
        return found

    def _instead(self, span: range, better: Sequence[Alignment]) -> list[str]:
        shown: set[int] = set()
        passed: set[int] = set()
        common: Counter[str] = Counter()
        for each in better:
            other = self._tracks[each.b]
            if not holds_in(self._signatures, each, span):
                continue
            there = range(span.start + each.offset, span.stop + each.offset)
            shown.update(look - each.offset for look in there if 0 <= look < other.looks)
            for usable in (*other.samples.values(), *other.unused):
                passed.update(look - each.offset for look in there if look in usable)
            for sample, own in other.samples.items():
                looks = min(own.stop, there.stop) - max(own.start, there.start)  # negative if they are apart
                for staying in self._decided[each.b][sample] or [sample]:
                    common[staying] = max(looks, common.get(staying, looks))
        if not common or len(span) - len(shown) > _UNSURE or 2 * len(passed) <= len(span):
            return []
        nearest, *further = sorted(common, key=lambda sample: (-common[sample], sample))
        return [nearest, *(sample for sample in further if common[sample] > _UNSURE)]
