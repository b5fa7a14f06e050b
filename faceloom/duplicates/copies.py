"""Find tracks that show the same footage: re-encoded, scaled, trimmed, mirrored, cropped, framed by bars, or all of these.

Each look of a signature has a 64-bit perceptual hash of the face, and nine motion values for head pose and expression.
Tracks are identified by their index in the signatures.

The looks of all tracks are concatenated in ``signatures.faces`` (the hashes) and ``signatures.motion``, and track ``n``
begins at ``signatures.starts[n]``. A look without a face has the hash 0 and the motion :data:`LOST`. Mirroring an image
flips the hash bits :data:`MIRRORED`, and negates the motion columns :data:`TURNED`, which are yaw and roll.

Comparing each of a million tracks with every other one would take weeks, so the search has three stages:

1. Sort all looks by one half of their hash, and then by the other. Two looks *meet* if that half is equal and the other
   nearly so. Only tracks with such a meeting are compared.
2. Discard the meetings around which the two faces clearly move differently. This test is cheap.
3. Compare the remaining pairs in detail, by how the face moves and how its hash changes.

A look's *code* is its hash, or that of its mirror image, rotated so that the half to sort by is in the high bits. A
*portion* is a subset of the looks that is sorted at one time.
"""

from collections.abc import Iterator, Sequence
from itertools import islice, product
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from faceloom.array_types import Floats32, Ints
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.side_tables.signatures import LOOKS_PER_S, LOST, MIN_SHARED_LOOKS, MIRRORED, TURNED, Signatures

_MAX_MEETING_BITS = 5
"""The maximum number of bits, out of 64, in which the hashes of two looks may differ for their tracks to be compared."""
MAX_DIFFERING_BITS = 12
"""The number of bits by which the hashes of one moment usually differ at most between copies. Those of two people
mostly differ by more.
"""
_MIN_TOTAL_CORRELATION = 0.7
"""The minimum sum of the correlation of the motion and that of the hashes, over the looks that two tracks share.

One person at two moments of a scene reached up to 0.66, and 97 % of the copies exceed 0.7.
"""
_MIN_MOTION_CORRELATION = 0.3
"""The minimum correlation of the motion alone. The quick test applies it to the 6 s around a meeting."""
_QUICK_TEST_STRIDE = 2
"""The step between the looks that the quick test uses. Every second look is enough."""
_QUICK_TEST_BATCH = 1 << 12
"""The number of meetings that the quick test handles at once."""
_COMPARISON_BATCH = 1 << 7
"""The number of pairs that are compared in detail at once, which takes 50 MB."""
MOTION_NOISE = np.array([2, 2, 2, 4, 4, 4, 4, 5, 4], np.float32)
"""How much each motion value varies on a still face. A value that varies less than this gets less weight in a
correlation.
"""
_CONTEXT_LOOKS = 10 * LOOKS_PER_S
"""The maximum number of looks before and after a meeting that are compared in detail."""
_PORTION = 1 << 22
"""The approximate number of looks that are sorted at a time. It is limited because their meetings take memory."""
_MAX_NEIGHBOURS = 1 << 14
"""If more looks than this agree in one half of the hash, each is compared only with this many neighbours in the sorted
order. The limit does not apply to a search with ``pairwise`` or with a mask of tracks.
"""
_OFFSET_BIN_LOOKS = 4
"""The width of the bins into which the offsets of two tracks' meetings are grouped. One meeting per bin is tested."""
_LAGS = np.arange(-3, 4)
"""The numbers of looks by which the true offset may differ from that of a meeting."""
HALF_HASH_BITS = np.uint64(32)


class Link(NamedTuple):
    """Two tracks that show the same footage.

    Attributes:
        a: The index of the first track.
        b: The index of the second track.
        share_of_a: The fraction of the first track that the second also shows.
        share_of_b: The fraction of the second track that the first also shows.
    """

    a: int
    b: int
    share_of_a: float
    share_of_b: float


class Alignment(NamedTuple):
    """The relative timing of two tracks that show the same footage.

    Attributes:
        a: The index of the first track.
        b: The index of the second track.
        mirrored: Whether one is the mirror image of the other.
        offset: Look ``t`` of the first track shows the same moment as look ``t + offset`` of the second.
    """

    a: int
    b: int
    mirrored: bool
    offset: int

    def turned(self) -> "Alignment":
        """Return this alignment with the two tracks swapped."""
        return Alignment(self.b, self.a, self.mirrored, -self.offset)


def to_array(alignments: Sequence[Alignment]) -> Ints:
    """Return the alignments as an ``[N, 4]`` array with the columns ``a``, ``b``, ``mirrored`` and ``offset``."""
    return np.array(alignments, np.int64).reshape(-1, 4)


def find_links(
    signatures: Signatures, sources: npt.NDArray[np.int64], ours: npt.NDArray[np.bool_] | None = None
) -> list[Link]:
    """Return the pairs of tracks that show the same footage for at least 2 s, with the fraction of each that they share.

    Args:
        sources: The source number of each track, ``[N]``. Tracks of the same source are not compared.
        ours: A mask of the tracks, ``[N]``. If given, only pairs of a track in the mask and one outside it are found.
    """
    return [
        Link(alignment.a, alignment.b, *_compute_shared_fractions(signatures, *alignment))
        for alignment in find_alignments(signatures, sources, ours)
    ]


def find_alignments(
    signatures: Signatures,
    sources: npt.NDArray[np.int64],
    ours: npt.NDArray[np.bool_] | None = None,
    *,
    pairwise: bool = False,
) -> list[Alignment]:
    """Return an alignment, with ``a < b``, for each pair of tracks that show the same footage for at least 2 s.

    This takes up to 1 GB of memory beyond ``signatures``, whose arrays may be memory-mapped.

    Args:
        sources: The source number of each track, ``[N]``. Tracks of the same source are not compared, because their
            time spans already say what they share.
        ours: A mask of the tracks, ``[N]``. If given, only pairs of a track in the mask and one outside it are found.
        pairwise: Make the result for a pair independent of all other tracks, so that a search can be divided in any
            way. All looks are then sorted at once.
    """
    alignment_by_pair: dict[tuple[int, int], Alignment] = {}
    for meetings in _iter_meetings(signatures, sources, ours, pairwise):
        is_copy = np.zeros(len(meetings), bool)
        offsets = np.zeros(len(meetings), np.int64)
        for batch_rows, looks in _iter_comparison_batches(signatures, meetings):
            is_copy[batch_rows], offsets[batch_rows] = _compare_in_detail(signatures, meetings[batch_rows], looks)
        for (a, b, mirrored, _, _), offset in zip(meetings[is_copy].tolist(), offsets[is_copy].tolist(), strict=True):
            alignment_by_pair.setdefault((a, b), Alignment(a, b, bool(mirrored), offset))
    return [alignment_by_pair[pair] for pair in sorted(alignment_by_pair)]


def is_same_footage_in(signatures: Signatures, alignment: Alignment, span: range) -> bool:
    """Return whether two aligned tracks show the same footage within ``span``, as far as both have a face there.

    An alignment is found around one moment, and one of the tracks may have been edited elsewhere. Less than 2 s are
    judged by the hashes alone.

    Args:
        span: A range of looks of the track ``alignment.a``.
    """
    a, b, mirrored, offset = alignment
    looks = np.arange(span.start, span.stop)
    motion_a, in_a = _gather_motion(signatures, a, looks)
    motion_b, in_b = _gather_motion(signatures, b, looks + offset, mirrored)
    is_visible = in_a & in_b & (motion_a[:, 0] != LOST) & (motion_b[:, 0] != LOST)
    is_similar = is_visible & _match_hashes(
        _gather_hashes(signatures, a, looks), signatures, b, looks + offset, mirrored
    )
    if 2 * is_similar.sum() <= is_visible.sum():
        return False
    return bool(
        is_visible.sum() < MIN_SHARED_LOOKS
        or _compute_correlation(is_visible, motion_a, motion_b) >= _MIN_MOTION_CORRELATION
    )


def _iter_meetings(
    signatures: Signatures, sources: npt.NDArray[np.int64], is_query: npt.NDArray[np.bool_] | None, pairwise: bool
) -> Iterator[npt.NDArray[np.int64]]:
    """Yield the meetings that pass the quick test, for each half of the hash and each portion of the looks.

    Args:
        sources: The source number of each track. Looks of the same source do not meet.
        is_query: A mask of the tracks. If given, only a track in the mask and one outside it can meet.
        pairwise: Use a single portion and no limit on neighbours, so that other tracks cannot affect a pair's result.

    Yields:
        An ``[n, 5]`` array with the best meeting for each pair of tracks and each orientation. The columns are the
        tracks ``a < b``, whether one is mirrored, and the position of the look in each track.
    """
    portion_size = max(1, len(signatures.faces)) if pairwise else _PORTION
    num_portions = -(-len(signatures.faces) // portion_size)
    for half, portion in iter_with_progress(product((0, 1), range(num_portions)), 2 * num_portions, "portion"):
        codes, looks = select_portion(signatures, half, portion, portion_size)
        tracks = np.searchsorted(signatures.starts, looks, "right") - 1

        # Sort the looks. Look `first[i]` is then compared with the looks from `second[i]` on.
        if is_query is None:
            order = np.argsort(codes)
            first = np.arange(len(codes))
            second = first + 1
        else:
            is_query_look = is_query[tracks]
            query_looks, other_looks = (
                side[np.argsort(codes[side])] for side in map(np.flatnonzero, (is_query_look, ~is_query_look))
            )
            order = np.concatenate([query_looks, other_looks])
            first = np.arange(len(query_looks))
            second = len(query_looks) + np.searchsorted(
                codes[other_looks], codes[query_looks] >> HALF_HASH_BITS << HALF_HASH_BITS
            )
        codes, looks, tracks = codes[order], looks[order], tracks[order]

        meeting_batches = [np.empty((0, 5), np.int64)]
        for near_pairs in islice(
            iter_near_pairs(codes, first, second), None if pairwise or is_query is not None else _MAX_NEIGHBOURS
        ):
            # Drop the pairs within one source, and put the track with the lower index first. A look is flipped if its
            # code came from its mirror image, so two tracks are mirrored if just one of the looks is.
            pairs = near_pairs[:, sources[tracks[near_pairs[0]]] != sources[tracks[near_pairs[1]]]]
            pairs = np.where(tracks[pairs[0]] < tracks[pairs[1]], pairs, pairs[::-1])
            is_flipped = _rotate_hashes(signatures.faces[looks[pairs]], half) != codes[pairs]
            positions = looks[pairs] - signatures.starts[tracks[pairs]]
            meeting_batches.append(np.column_stack([*tracks[pairs], is_flipped[0] != is_flipped[1], *positions]))
        meetings = np.concatenate(meeting_batches)

        a, b, mirrored, look_a, look_b = meetings.T

        # Pack the two tracks and the orientation into one number. `bin_key` appends the offset's bin to it, in 12 bits.
        pair_key = (a * len(sources) + b) * 2 + mirrored
        # Test only the middle meeting of each offset bin, because it lies deepest within the footage that the tracks share.
        bin_key = pair_key << 12 | (look_a - look_b) // _OFFSET_BIN_LOOKS & 0xFFF
        order = np.lexsort((look_b, look_a, bin_key) if pairwise else (look_a, bin_key))
        _, bin_starts, bin_sizes = np.unique(bin_key[order], return_index=True, return_counts=True)
        candidates = order[bin_starts + bin_sizes // 2]

        scores = _score_meetings(signatures, meetings[candidates])
        candidates = candidates[scores >= _MIN_MOTION_CORRELATION]
        scores = scores[scores >= _MIN_MOTION_CORRELATION]

        # Keep the meeting with the highest score for each pair of tracks and orientation.
        ranked_candidates = candidates[np.lexsort((-scores, pair_key[candidates]))]
        _, best = np.unique(pair_key[ranked_candidates], return_index=True)
        yield meetings[ranked_candidates[best]]


def iter_near_pairs(
    codes: npt.NDArray[np.uint64], first: npt.NDArray[np.int64], second: npt.NDArray[np.int64]
) -> Iterator[npt.NDArray[np.int64]]:
    """Yield the pairs of looks whose codes have the same high half and differ in only a few bits, in ``[2, n]`` batches
    of indices.

    Look ``first[i]`` is compared with look ``second[i]``, then with the one after that, and so on for as long as the
    high half agrees. Each step yields one batch, which may be empty.

    Args:
        codes: The codes of the looks, ordered so that each look's candidates are consecutive.
    """
    while len(first):
        differing_bits = codes[first] ^ codes.take(second, mode="clip")
        has_same_half = (differing_bits >> HALF_HASH_BITS == 0) & (second < len(codes))
        near_indices = np.flatnonzero(has_same_half & (np.bitwise_count(differing_bits) <= _MAX_MEETING_BITS))
        yield np.stack([first[near_indices], second[near_indices]])
        first = first[has_same_half]
        second = second[has_same_half] + 1


def _score_meetings(signatures: Signatures, meetings: npt.NDArray[np.int64]) -> Floats32:
    """Return how similarly the two faces of each meeting move in the 3 s before and after it, from -1 to 1.

    This quick test takes a small part of the time of :func:`_compare_in_detail`, and most meetings only show one person
    at different times.

    Args:
        meetings: ``[n, 5]``, as :func:`_iter_meetings` yields them.
    """
    scores = np.zeros(len(meetings), np.float32)
    steps = np.arange(-3 * LOOKS_PER_S, 3 * LOOKS_PER_S, _QUICK_TEST_STRIDE)
    # A lively face may have met its copy a moment too early or too late, so three lags are tried.
    wider_steps = np.arange(steps[0] - _QUICK_TEST_STRIDE, steps[-1] + 2 * _QUICK_TEST_STRIDE, _QUICK_TEST_STRIDE)
    for start in range(0, len(meetings), _QUICK_TEST_BATCH):
        a, b, mirrored, look_a, look_b = meetings[start : start + _QUICK_TEST_BATCH, :, None].transpose(1, 0, 2)
        motion_a, in_a = _gather_motion(signatures, a, look_a + steps)
        wider_motion_b, in_b = _gather_motion(signatures, b, look_b + wider_steps, mirrored)
        best_scores = np.full(len(a), -1.0)
        for lag in range(3):
            motion_b = wider_motion_b[:, lag : lag + len(steps)]
            in_both = in_a & in_b[:, lag : lag + len(steps)]
            is_visible = in_both & (motion_a[..., 0] != LOST) & (motion_b[..., 0] != LOST)
            lag_scores = np.where(
                is_visible.sum(axis=1) * _QUICK_TEST_STRIDE < MIN_SHARED_LOOKS,
                _MIN_MOTION_CORRELATION,
                _compute_correlation(is_visible, motion_a, motion_b),
            )
            # If the face is mostly lost here, the meeting just passes, because it may be visible elsewhere. If the
            # tracks overlap too briefly, it fails.
            best_scores = np.maximum(
                best_scores, np.where(in_both.sum(axis=1) * _QUICK_TEST_STRIDE < MIN_SHARED_LOOKS, -1, lag_scores)
            )
        scores[start : start + _QUICK_TEST_BATCH] = best_scores
    return scores


def _gather_motion(
    signatures: Signatures,
    tracks: npt.NDArray[np.int64] | int,
    looks: npt.NDArray[np.int64],
    mirrored: npt.NDArray[np.int64] | bool = False,
) -> tuple[Floats32, npt.NDArray[np.bool_]]:
    """Return the motion of ``tracks`` at the positions ``looks``, ``[..., T]``, mirrored where requested.

    Returns:
        The motion, ``[..., T, 9]``, and a mask of the looks that lie within their track. The other looks' values are
        meaningless.
    """
    starts = signatures.starts[tracks]
    is_in_track = (looks >= 0) & (looks < signatures.starts[np.add(tracks, 1)] - starts)
    motion = signatures.motion[np.where(is_in_track, starts + looks, 0)].astype(np.float32)
    is_lost = motion[..., :1] == LOST
    motion[..., TURNED] *= np.where(np.asarray(mirrored, bool)[..., None] & ~is_lost, -1, 1)
    return motion, is_in_track


def _compute_correlation(
    mask: npt.NDArray[np.bool_], a: Floats32, b: Floats32, noise: npt.NDArray[np.float32] | float = MOTION_NOISE
) -> Floats32:
    """Return how similarly the time series ``a`` and ``b``, ``[..., T, C]``, change, from -1 to 1.

    Args:
        mask: The looks to use, ``[..., T]``.
        noise: The noise level of each column. Columns that vary more than this have equal weight, and the others less.
    """
    weights = (mask / np.maximum(mask.sum(axis=-1, keepdims=True), 1)).astype(np.float32)[..., None, :]
    mean_a = (weights @ a)[..., 0, :]
    mean_b = (weights @ b)[..., 0, :]
    variance_a = (weights @ a**2)[..., 0, :] - mean_a**2
    variance_b = (weights @ b**2)[..., 0, :] - mean_b**2
    covariance = (weights @ (a * b))[..., 0, :] - mean_a * mean_b

    # Dividing by the larger variance, and not by both standard deviations, also penalises a difference in amplitude.
    # The result is a weighted mean over the columns.
    max_variance = np.maximum(variance_a, variance_b)
    scale = np.maximum(max_variance, noise**2)
    return np.asarray((covariance / scale).sum(axis=-1) / np.maximum((max_variance / scale).sum(axis=-1), 1e-9))


def select_portion(
    signatures: Signatures, half: int, portion: int, portion_size: int
) -> tuple[npt.NDArray[np.uint64], npt.NDArray[np.int64]]:
    """Return the codes of the looks that belong to one portion, and their positions in ``signatures.faces``.

    Looks are assigned to portions by the high half of their code, so those that can meet are in the same one. Looks
    without a face are skipped, and so are those that repeat the previous hash of their track.

    Args:
        half: Which half of the hash goes into the high bits, 0 or 1.
        portion_size: The approximate number of looks per portion, which determines the number of portions.
    """
    codes = [np.empty(0, np.uint64)]
    looks = [np.empty(0, np.int64)]
    starts = signatures.starts
    num_portions = -(-len(signatures.faces) // portion_size)
    for start in range(0, len(signatures.faces), portion_size):
        faces = np.asarray(signatures.faces[start : start + portion_size])

        # Take the smaller of the hash and its mirror image, so that a mirrored copy gets the same code.
        code = np.minimum(_rotate_hashes(faces, half), _rotate_hashes(faces ^ MIRRORED, half))
        # A face that does not move has the same hash again and again, and one of these looks is enough.
        is_new = np.append(True, faces[1:] != faces[:-1])
        track_starts = starts[np.searchsorted(starts, start) : np.searchsorted(starts, start + len(faces))] - start
        is_new[track_starts] = True
        selected_looks = np.flatnonzero(
            is_new & (faces != 0) & ((code >> HALF_HASH_BITS) % np.uint64(num_portions) == portion)
        )
        codes.append(code[selected_looks])
        looks.append(selected_looks + start)
    return np.concatenate(codes), np.concatenate(looks)


def _rotate_hashes(faces: npt.NDArray[np.uint64], half: int) -> npt.NDArray[np.uint64]:
    """Return the hashes with the given half in the high bits. Half 0 holds the lowest frequencies."""
    return faces if half else faces << HALF_HASH_BITS | faces >> HALF_HASH_BITS


def _iter_comparison_batches(
    signatures: Signatures, meetings: npt.NDArray[np.int64]
) -> Iterator[tuple[npt.NDArray[np.intp], npt.NDArray[np.int64]]]:
    """Yield batches of row indices into ``meetings``, each with the looks of track ``a`` to compare, ``[n, T]``.

    All rows of a batch have the same number of looks, so that none is padded to another row's length.
    """
    a = meetings[:, 0]
    look = meetings[:, 3]
    first_looks = np.maximum(look - _CONTEXT_LOOKS, 0)
    widths = np.minimum(look + _CONTEXT_LOOKS, signatures.starts[a + 1] - signatures.starts[a]) - first_looks
    for width in np.unique(widths):
        rows = np.flatnonzero(widths == width)
        for batch_rows in np.array_split(rows, -(-len(rows) // _COMPARISON_BATCH)):
            yield batch_rows, first_looks[batch_rows, None] + np.arange(width)


def _compare_in_detail(
    signatures: Signatures, meetings: npt.NDArray[np.int64], looks: npt.NDArray[np.int64]
) -> tuple[npt.NDArray[np.bool_], npt.NDArray[np.int64]]:
    """Decide for each meeting whether its two tracks show the same footage.

    Args:
        meetings: ``[n, 5]``, as :func:`_iter_meetings` yields them.
        looks: The looks of track ``a`` to compare for each meeting, ``[n, T]``.

    Returns:
        A mask of the meetings that are copies, and for each meeting the number of looks by which track ``b`` is later.
    """
    a, b, mirrored, look_a, look_b = meetings[:, :, None].transpose(1, 0, 2)

    # Try each of the lags around the meeting's offset. They are on axis 1 of the following arrays.
    offsets = look_b - look_a + _LAGS
    looks_b = looks[:, None] + offsets[..., None]
    motion_a, in_a = _gather_motion(signatures, a, looks)
    motion_b, in_b = _gather_motion(signatures, b[..., None], looks_b, mirrored[..., None])
    is_visible = in_a[:, None] & (motion_a[:, None, :, 0] != LOST) & in_b & (motion_b[..., 0] != LOST)
    # Use only looks with similar hashes, because the tracks may share only a part. But require enough of them, because
    # two people also look alike now and then.
    hashes_a = _gather_hashes(signatures, a, looks)
    is_similar = is_visible & _match_hashes(hashes_a[:, None], signatures, b[..., None], looks_b, mirrored[..., None])
    num_similar = is_similar.sum(axis=-1)
    has_enough = (num_similar >= MIN_SHARED_LOOKS) & (num_similar >= 0.5 * is_visible.sum(axis=-1))
    # A copy's looks may fall halfway between those of the original, so also try the mean of each two neighbouring lags.
    motion_b = np.concatenate([motion_b, (motion_b[:, 1:] + motion_b[:, :-1]) / 2], axis=1)
    is_similar, has_enough = (
        np.concatenate([mask, mask[:, 1:] & mask[:, :-1]], axis=1) for mask in (is_similar, has_enough)
    )
    correlation = np.where(has_enough, _compute_correlation(is_similar, motion_a[:, None], motion_b), -1)
    best_lag = np.argmax(correlation, axis=1)[:, None]

    # The halfway lags follow the whole ones on axis 1. The modulo maps each to the whole lag before it.
    offset = np.take_along_axis(offsets, best_lag % len(_LAGS), axis=1)

    # At the best lag, also correlate the changes of the hash bits.
    bits = unpack_hash_bits(_gather_hashes(signatures, b, looks + offset, mirrored))
    next_bits = unpack_hash_bits(_gather_hashes(signatures, b, looks + offset + (best_lag >= len(_LAGS)), mirrored))
    shared_looks = np.take_along_axis(is_similar, best_lag[..., None], axis=1)[:, 0]
    hash_correlation = _compute_correlation(
        shared_looks, unpack_hash_bits(hashes_a), (bits + next_bits) / np.float32(2), noise=1.0
    )
    motion_correlation = np.take_along_axis(correlation, best_lag, axis=1)[:, 0]
    return (motion_correlation >= _MIN_MOTION_CORRELATION) & (
        motion_correlation + hash_correlation >= _MIN_TOTAL_CORRELATION
    ), offset[:, 0]


def _compute_shared_fractions(
    signatures: Signatures, a: int, b: int, mirrored: bool, offset: int
) -> tuple[float, float]:
    """Return the fractions of track ``a`` and of track ``b`` that the other also shows, counting only looks with a face.

    Args:
        offset: Look ``t`` of track ``a`` shows the same moment as look ``t + offset`` of track ``b``.
    """
    hashes_a, hashes_b = (signatures.faces[slice(*signatures.starts[track : track + 2])] for track in (a, b))
    looks = np.arange(len(hashes_a))
    num_shared = np.count_nonzero(_match_hashes(hashes_a, signatures, b, looks + offset, mirrored))
    return num_shared / np.count_nonzero(hashes_a), min(1.0, num_shared / np.count_nonzero(hashes_b))


def _gather_hashes(
    signatures: Signatures,
    tracks: npt.NDArray[np.int64] | int,
    looks: npt.NDArray[np.int64],
    mirrored: npt.NDArray[np.int64] | bool = False,
) -> npt.NDArray[np.uint64]:
    """Return the face hashes of ``tracks`` at the positions ``looks``, ``[..., T]``, mirrored where requested. A
    missing hash is 0.
    """
    starts = signatures.starts[tracks]
    is_in_track = (looks >= 0) & (looks < signatures.starts[np.add(tracks, 1)] - starts)
    faces = np.where(is_in_track, signatures.faces[np.where(is_in_track, starts + looks, 0)], np.uint64(0))
    return np.where(np.asarray(mirrored, bool) & (faces != 0), faces ^ MIRRORED, faces)


def _match_hashes(
    faces: npt.NDArray[np.uint64],
    signatures: Signatures,
    tracks: npt.NDArray[np.int64] | int,
    looks: npt.NDArray[np.int64],
    mirrored: npt.NDArray[np.int64] | bool,
) -> npt.NDArray[np.bool_]:
    """Return a mask of the hashes ``faces``, ``[..., T]``, that resemble those of ``tracks`` at ``looks``, or one look
    before or after.
    """
    is_similar = np.zeros(looks.shape, bool)
    for shift in (-1, 0, 1):
        other_faces = _gather_hashes(signatures, tracks, looks + shift, mirrored)
        is_similar |= (np.bitwise_count(faces ^ other_faces) <= MAX_DIFFERING_BITS) & (faces != 0) & (other_faces != 0)
    return is_similar


def unpack_hash_bits(faces: npt.NDArray[np.uint64]) -> Floats32:
    """Return the bits of the hashes ``[..., T]`` as zeros and ones, ``[..., T, 64]``."""
    return np.unpackbits(np.ascontiguousarray(faces)[..., None].view(np.uint8), axis=-1).astype(np.float32)
