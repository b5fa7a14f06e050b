"""Finds clips that show the same footage: re-encoded, scaled, trimmed, mirrored, cropped, framed by bars, or all of that.

Comparing each of a million clips with every other one would take weeks. So only clips are compared that have a look in
common: hashes of a face that agree in one half and nearly so in the other. Such looks meet when all are sorted.
Whether two clips then show the same is decided by how the face moves and how its hash changes.
"""

from collections.abc import Iterator, Sequence
from itertools import islice, product
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from faceloom.host._counting import iter_with_progress
from faceloom.shards._side_tables.signatures import LOOKS_PER_S, LOST, MIRRORED, TURNED, Signatures

_MEET = 5
"""Most bits of 64 in which the hashes of two looks may differ if their clips are to be compared."""
_MAX_DIFFERING_BITS = 12
"""Most bits in which hashes of one moment differ in copies, as a rule. Those of two people mostly differ in more."""
_LEAST = 2 * LOOKS_PER_S
"""Looks that two clips must share: 2 s, because the shortest clips last 2.7 s."""
_CORRELATION = 0.7
"""Minimum correlation of what two clips share: that of the motion and that of the hashes, added up. One person at two moments
of a scene had up to 0.66, and 97 % of the copies have more than 0.7."""
_PROMISING = 0.3
"""The same of the motion alone, over 6 s, for a first impression."""
_EVERY = 2
"""For that, every second look is enough."""
_BATCH = 1 << 12
_PAIRS = 1 << 7
"""So many pairs are compared at once, which takes 50 MB."""
_MOTION_NOISE = np.array([2, 2, 2, 4, 4, 4, 4, 5, 4], np.float32)
"""How much each column of the motion varies on a still face. It counts less if it varies less."""
_AROUND = 10 * LOOKS_PER_S
"""Of long clips, so many looks before and after the common one are compared."""
_PORTION = 1 << 22
"""Looks that are sorted at a time, because their meetings take memory."""
_CROWD = 1 << 14
"""Of more looks that agree in one half, only near neighbours meet."""
_TOGETHER = 4
"""Meetings of two clips whose offsets differ by less are tried once."""
_LAGS = np.arange(-3, 4)
"""By so many looks, the true offset may differ from that of a meeting."""
_HALF_HASH_BITS = np.uint64(32)

Ints = npt.NDArray[np.int64]
Floats = npt.NDArray[np.float32]


class Link(NamedTuple):
    """Clips number ``a`` and ``b`` show the same footage: so much of each that the other has it, too, as a share."""

    a: int
    b: int
    share_of_a: float
    share_of_b: float


class Alignment(NamedTuple):
    """Clip number ``b`` shows the footage of ``a`` ``offset`` looks later, and perhaps ``mirrored``."""

    a: int
    b: int
    mirrored: bool
    offset: int

    def turned(self) -> "Alignment":
        """The same, seen from ``b``."""
        return Alignment(self.b, self.a, self.mirrored, -self.offset)


def to_array(alignments: Sequence[Alignment]) -> Ints:
    """``[N, 4]``."""
    return np.array(alignments, np.int64).reshape(-1, 4)


def find_links(
    signatures: Signatures, sources: npt.NDArray[np.int64], ours: npt.NDArray[np.bool_] | None = None
) -> list[Link]:
    """The pairs of :func:`find_alignments`, with how much they have in common."""
    return [Link(each.a, each.b, *_shares(signatures, *each)) for each in find_alignments(signatures, sources, ours)]


def find_alignments(
    signatures: Signatures,
    sources: npt.NDArray[np.int64],
    ours: npt.NDArray[np.bool_] | None = None,
    *,
    pairwise: bool = False,
) -> list[Alignment]:
    """All pairs of clips that show the same footage for at least 2 s.

    Clips of one source, by the numbers ``sources[N]``, are not compared: their spans say what they have in common. With
    ``ours[N]``, only pairs of one of these clips and one of the others count. Takes up to 1 GB beyond ``signatures``, whose
    arrays may lie in files.

    With ``pairwise``, no other clip has any effect on the result for a pair, so a search can be divided in any way. All looks
    are then sorted at once.
    """
    found: dict[tuple[int, int], Alignment] = {}
    for meetings in _meetings(signatures, sources, ours, pairwise):
        alike = np.zeros(len(meetings), bool)
        offsets = np.zeros(len(meetings), np.int64)
        for some, looks in _batch(signatures, meetings):
            alike[some], offsets[some] = _compare(signatures, meetings[some], looks)
        for (a, b, mirrored, _, _), offset in zip(meetings[alike].tolist(), offsets[alike].tolist(), strict=True):
            found.setdefault((a, b), Alignment(a, b, bool(mirrored), offset))
    return [found[pair] for pair in sorted(found)]


def holds_in(signatures: Signatures, alignment: Alignment, span: range) -> bool:
    """Whether the clips show the same in those looks ``span`` of clip ``a`` that both have.

    An alignment is found around one moment. Elsewhere, one of the clips may have been edited. Less than 2 s are judged by the
    hashes alone.
    """
    a, b, mirrored, offset = alignment
    looks = np.arange(span.start, span.stop)
    (one, has), (other, have) = _motion(signatures, a, looks), _motion(signatures, b, looks + offset, mirrored)
    seen = has & have & (one[:, 0] != LOST) & (other[:, 0] != LOST)
    alike = seen & _alike(_faces(signatures, a, looks), signatures, b, looks + offset, mirrored)
    if 2 * alike.sum() <= seen.sum():
        return False
    return bool(seen.sum() < _LEAST or _correlation(seen, one, other) >= _PROMISING)


def _meetings(
    signatures: Signatures, sources: npt.NDArray[np.int64], ours: npt.NDArray[np.bool_] | None, pairwise: bool
) -> Iterator[npt.NDArray[np.int64]]:
    """Pairs of clips with a common look, portion by portion: ``[n, 5]``.

    The columns are the clips, a < b, whether one is mirrored, and the positions of the looks in their clips.
    """
    size = max(1, len(signatures.faces)) if pairwise else _PORTION
    portions = -(-len(signatures.faces) // size)
    for half, portion in iter_with_progress(product((0, 1), range(portions)), 2 * portions, "portion"):
        codes, looks = _select_portion(signatures, half, portion, size)
        clips = np.searchsorted(signatures.starts, looks, "right") - 1
        if ours is None:
            order = np.argsort(codes)
            first = np.arange(len(codes))
            second = first + 1
        else:
            of_ours = ours[clips]
            own, other = (side[np.argsort(codes[side])] for side in map(np.flatnonzero, (of_ours, ~of_ours)))
            order = np.concatenate([own, other])
            first = np.arange(len(own))
            second = len(own) + np.searchsorted(codes[other], codes[own] >> _HALF_HASH_BITS << _HALF_HASH_BITS)
        codes, looks, clips = codes[order], looks[order], clips[order]
        met = [np.empty((0, 5), np.int64)]
        for near in islice(_iter_near_pairs(codes, first, second), None if pairwise or ours is not None else _CROWD):
            both = near[:, sources[clips[near[0]]] != sources[clips[near[1]]]]
            both = np.where(clips[both[0]] < clips[both[1]], both, both[::-1])
            flipped = _code(signatures.faces[looks[both]], half) != codes[both]
            at = looks[both] - signatures.starts[clips[both]]
            met.append(np.column_stack([*clips[both], flipped[0] != flipped[1], *at]))
        together = np.concatenate(met)
        a, b, mirrored, look_a, look_b = together.T
        pair = (a * len(sources) + b) * 2 + mirrored
        # Of the looks that two clips have in common at one offset, the middle one lies deepest in what they share.
        alignment = pair << 12 | (look_a - look_b) // _TOGETHER & 0xFFF
        order = np.lexsort((look_b, look_a, alignment) if pairwise else (look_a, alignment))
        _, begins, count = np.unique(alignment[order], return_index=True, return_counts=True)
        once = order[begins + count // 2]
        promise = _promise(signatures, together[once])
        once = once[promise >= _PROMISING]
        promise = promise[promise >= _PROMISING]
        by_promise = once[np.lexsort((-promise, pair[once]))]
        _, best = np.unique(pair[by_promise], return_index=True)
        yield together[by_promise[best]]


def _iter_near_pairs(
    codes: npt.NDArray[np.uint64], first: npt.NDArray[np.int64], second: npt.NDArray[np.int64]
) -> Iterator[npt.NDArray[np.int64]]:
    """Each look ``first`` meets its ``second``, then the next, for as long as one half agrees. Yields pairs, ``[2, n]``."""
    while len(first):
        apart = codes[first] ^ codes.take(second, mode="clip")
        agree = (apart >> _HALF_HASH_BITS == 0) & (second < len(codes))
        near = np.flatnonzero(agree & (np.bitwise_count(apart) <= _MEET))
        yield np.stack([first[near], second[near]])
        first = first[agree]
        second = second[agree] + 1


def _promise(signatures: Signatures, met: npt.NDArray[np.int64]) -> Floats:
    """How alike the faces of the meetings ``met[n, 5]`` move for 3 s before and after: -1 to 1.

    This takes a small part of the time of :func:`_compare`, and most who meet are one person at different times.
    """
    result = np.zeros(len(met), np.float32)
    around = np.arange(-3 * LOOKS_PER_S, 3 * LOOKS_PER_S, _EVERY)
    # A lively face may have met itself a moment earlier or later.
    wider = np.arange(around[0] - _EVERY, around[-1] + 2 * _EVERY, _EVERY)
    for start in range(0, len(met), _BATCH):
        a, b, mirrored, look_a, look_b = met[start : start + _BATCH, :, None].transpose(1, 0, 2)
        one, has_one = _motion(signatures, a, look_a + around)
        others, have = _motion(signatures, b, look_b + wider, mirrored)
        best = np.full(len(a), -1.0)
        for lag in range(3):
            other = others[:, lag : lag + len(around)]
            has = has_one & have[:, lag : lag + len(around)]
            seen = has & (one[..., 0] != LOST) & (other[..., 0] != LOST)
            promise = np.where(seen.sum(axis=1) * _EVERY < _LEAST, _PROMISING, _correlation(seen, one, other))
            # A face that is lost here may be seen elsewhere.
            best = np.maximum(best, np.where(has.sum(axis=1) * _EVERY < _LEAST, -1, promise))
        result[start : start + _BATCH] = best
    return result


def _motion(
    signatures: Signatures,
    clips: npt.NDArray[np.int64] | int,
    looks: npt.NDArray[np.int64],
    mirrored: npt.NDArray[np.int64] | bool = False,
) -> tuple[Floats, npt.NDArray[np.bool_]]:
    """How ``clips`` move in ``looks[..., T]``, as ``[..., T, 9]``, and which of these looks they have."""
    starts = signatures.starts[clips]
    has = (looks >= 0) & (looks < signatures.starts[np.add(clips, 1)] - starts)
    motion = signatures.motion[np.where(has, starts + looks, 0)].astype(np.float32)
    lost = motion[..., :1] == LOST
    motion[..., TURNED] *= np.where(np.asarray(mirrored, bool)[..., None] & ~lost, -1, 1)
    return motion, has


def _correlation(
    seen: npt.NDArray[np.bool_], a: Floats, b: Floats, noise: npt.NDArray[np.float32] | float = _MOTION_NOISE
) -> Floats:
    """How alike ``a`` and ``b``, ``[..., t, c]``, change in the looks ``seen[..., t]``: -1 to 1.

    Columns that vary more than their ``noise`` count the same, and the others less.
    """
    share = (seen / np.maximum(seen.sum(axis=-1, keepdims=True), 1)).astype(np.float32)[..., None, :]
    mean_a = (share @ a)[..., 0, :]
    mean_b = (share @ b)[..., 0, :]
    variance_a = (share @ a**2)[..., 0, :] - mean_a**2
    variance_b = (share @ b**2)[..., 0, :] - mean_b**2
    covariance = (share @ (a * b))[..., 0, :] - mean_a * mean_b
    most = np.maximum(variance_a, variance_b)
    scale = np.maximum(most, noise**2)
    return np.asarray((covariance / scale).sum(axis=-1) / np.maximum((most / scale).sum(axis=-1), 1e-9))


def _select_portion(
    signatures: Signatures, half: int, portion: int, size: int
) -> tuple[npt.NDArray[np.uint64], npt.NDArray[np.int64]]:
    """The codes of those looks that belong to ``portion``, and their positions in ``signatures.faces``."""
    codes = [np.empty(0, np.uint64)]
    looks = [np.empty(0, np.int64)]
    starts = signatures.starts
    portions = -(-len(signatures.faces) // size)
    for start in range(0, len(signatures.faces), size):
        faces = np.asarray(signatures.faces[start : start + size])
        code = np.minimum(_code(faces, half), _code(faces ^ MIRRORED, half))
        # A face that does not move looks the same again and again.
        new = np.append(True, faces[1:] != faces[:-1])
        begins = starts[np.searchsorted(starts, start) : np.searchsorted(starts, start + len(faces))] - start
        new[begins] = True
        chosen = np.flatnonzero(new & (faces != 0) & ((code >> _HALF_HASH_BITS) % np.uint64(portions) == portion))
        codes.append(code[chosen])
        looks.append(chosen + start)
    return np.concatenate(codes), np.concatenate(looks)


def _code(faces: npt.NDArray[np.uint64], half: int) -> npt.NDArray[np.uint64]:
    """The hashes with half 0, the lowest frequencies, or half 1 in the high bits."""
    return faces if half else faces << _HALF_HASH_BITS | faces >> _HALF_HASH_BITS


def _batch(
    signatures: Signatures, met: npt.NDArray[np.int64]
) -> Iterator[tuple[npt.NDArray[np.intp], npt.NDArray[np.int64]]]:
    """Some rows of ``met[n, 5]``, and the looks of clip a to compare for each. Nothing is padded to another row's length."""
    a = met[:, 0]
    look = met[:, 3]
    first = np.maximum(look - _AROUND, 0)
    widths = np.minimum(look + _AROUND, signatures.starts[a + 1] - signatures.starts[a]) - first
    for width in np.unique(widths):
        rows = np.flatnonzero(widths == width)
        for some in np.array_split(rows, -(-len(rows) // _PAIRS)):
            yield some, first[some, None] + np.arange(width)


def _compare(
    signatures: Signatures, met: npt.NDArray[np.int64], looks: npt.NDArray[np.int64]
) -> tuple[npt.NDArray[np.bool_], npt.NDArray[np.int64]]:
    """Which meetings ``met[n, 5]`` are of clips that show the same footage, and how many looks later clip b shows it."""
    a, b, mirrored, look_a, look_b = met[:, :, None].transpose(1, 0, 2)
    offsets = look_b - look_a + _LAGS
    others = looks[:, None] + offsets[..., None]
    motion, has = _motion(signatures, a, looks)
    moved, have = _motion(signatures, b[..., None], others, mirrored[..., None])
    seen = has[:, None] & (motion[:, None, :, 0] != LOST) & have & (moved[..., 0] != LOST)
    # Two clips may have only a part in common. But two people look alike now and then, too.
    faces = _faces(signatures, a, looks)
    alike = seen & _alike(faces[:, None], signatures, b[..., None], others, mirrored[..., None])
    count = alike.sum(axis=-1)
    enough = (count >= _LEAST) & (count >= 0.5 * seen.sum(axis=-1))
    # A copy may show the moments halfway between those of the original.
    moved = np.concatenate([moved, (moved[:, 1:] + moved[:, :-1]) / 2], axis=1)
    alike, enough = (np.concatenate([each, each[:, 1:] & each[:, :-1]], axis=1) for each in (alike, enough))
    correlation = np.where(enough, _correlation(alike, motion[:, None], moved), -1)
    best = np.argmax(correlation, axis=1)[:, None]
    offset = np.take_along_axis(offsets, best % len(_LAGS), axis=1)
    bits = _unpack_hash_bits(_faces(signatures, b, looks + offset, mirrored))
    next_bits = _unpack_hash_bits(_faces(signatures, b, looks + offset + (best >= len(_LAGS)), mirrored))
    share = np.take_along_axis(alike, best[..., None], axis=1)[:, 0]
    change = _correlation(share, _unpack_hash_bits(faces), (bits + next_bits) / np.float32(2), noise=1.0)
    most = np.take_along_axis(correlation, best, axis=1)[:, 0]
    return (most >= _PROMISING) & (most + change >= _CORRELATION), offset[:, 0]


def _shares(signatures: Signatures, a: int, b: int, mirrored: bool, offset: int) -> tuple[float, float]:
    """Which share of clips ``a`` and ``b`` the other one shows, too, if ``b`` shows it ``offset`` looks later."""
    faces, others = (signatures.faces[slice(*signatures.starts[clip : clip + 2])] for clip in (a, b))
    looks = np.arange(len(faces))
    shown = np.count_nonzero(_alike(faces, signatures, b, looks + offset, mirrored))
    return shown / np.count_nonzero(faces), min(1.0, shown / np.count_nonzero(others))


def _faces(
    signatures: Signatures,
    clips: npt.NDArray[np.int64] | int,
    looks: npt.NDArray[np.int64],
    mirrored: npt.NDArray[np.int64] | bool = False,
) -> npt.NDArray[np.uint64]:
    """The hashes of ``clips`` in their ``looks[..., T]``; 0 where they have none."""
    starts = signatures.starts[clips]
    has = (looks >= 0) & (looks < signatures.starts[np.add(clips, 1)] - starts)
    faces = np.where(has, signatures.faces[np.where(has, starts + looks, 0)], np.uint64(0))
    return np.where(np.asarray(mirrored, bool) & (faces != 0), faces ^ MIRRORED, faces)


def _alike(
    faces: npt.NDArray[np.uint64],
    signatures: Signatures,
    clips: npt.NDArray[np.int64] | int,
    looks: npt.NDArray[np.int64],
    mirrored: npt.NDArray[np.int64] | bool,
) -> npt.NDArray[np.bool_]:
    """Whether ``faces[..., T]`` are like those of ``clips`` in their ``looks[..., T]``, or in the look before or after."""
    result = np.zeros(looks.shape, bool)
    for by in (-1, 0, 1):
        others = _faces(signatures, clips, looks + by, mirrored)
        result |= (np.bitwise_count(faces ^ others) <= _MAX_DIFFERING_BITS) & (faces != 0) & (others != 0)
    return result


def _unpack_hash_bits(faces: npt.NDArray[np.uint64]) -> Floats:
    """The 64 bits of each of ``faces[..., T]``."""
    return np.unpackbits(np.ascontiguousarray(faces)[..., None].view(np.uint8), axis=-1).astype(np.float32)
