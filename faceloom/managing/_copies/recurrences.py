"""Finds footage that comes again within one source: loops, replays and teasers.

One person in one scene often looks and moves alike, so this asks for much more than the search among sources does.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import scipy
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.managing._copies.copies import _MAX_DIFFERING_BITS, _MOTION_NOISE, Floats, Ints, _unpack_hash_bits
from faceloom.managing._copies.tracks import SignatureTrack, factorize_sources, join_signatures, parse_tracks
from faceloom.shards._side_tables.signatures import LOOKS_PER_S, LOST, Signatures

_LENGTH, _EVERY = 15, 3
"""Looks in a passage that is searched for, and from one to the next."""
_MOTION, _HASHES = 0.8, 0.6
"""The least correlations of two passages."""
_TRIED = 8
_BATCH = 64


def mark_recurring(tracks: pa.Table) -> Ints:
    """The alignments ``[N, 4]`` with themselves of those ``tracks`` that show something again."""
    marks = []
    for rows in _split_sources(tracks):
        origins = _trace_origins(own := tracks.take(rows))
        marks += np.unique(rows.repeat(own["looks"].to_numpy())[origins != np.arange(len(origins))]).tolist()
    return np.outer(sorted(marks), [1, 1, 0, 0]).astype(np.int64)


def leave_out_repeats(tracks: pa.Table, rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The ``rows`` of ``copies.parquet``, with those of ``tracks``, which are whole sources that repeat themselves."""
    found = {row["clip_id"]: row for row in rows}
    for footage, track in enumerate(parse_tracks(tracks), len(rows)):
        common = {"part": track.part, "track": track.track_id, "source_key": track.source[1], "footage": footage}
        found |= {sample: {"clip_id": sample, **common} for sample in track.samples if sample not in found}
    same = scipy.cluster.hierarchy.DisjointSet(row["footage"] for row in found.values())
    worse = {row["clip_id"] for row in rows if row["better_source"]}
    repeats = dict[str, list[str]]()
    current = tracks.filter(pc.invert(tracks["replaced"]))
    for own in map(current.take, _split_sources(current)):
        parsed = list(parse_tracks(own))
        origins = _trace_origins(own)
        repeats |= _choose_among_repeats(parsed, origins, worse)
        of_looks = np.repeat([found[min(track.samples)]["footage"] for track in parsed], own["looks"].to_numpy())
        for pair in np.unique([of_looks, of_looks[origins]], axis=1).T.tolist():
            same.merge(*pair)
    for sample, row in found.items():
        row["footage"] = same[row["footage"]]
        if sample in repeats:
            row.update(better_source=row["source_key"], better_samples=repeats[sample])
        elif sample in worse:
            staying = (each for better in row["better_samples"] for each in repeats.get(better, [better]))
            row["better_samples"] = list(dict.fromkeys(staying))
    return list(found.values())


def _split_sources(tracks: pa.Table) -> Iterator[Ints]:
    """The rows of each source with several samples, in the order of time. Tracks without a time are left out."""
    sources = factorize_sources(tracks)
    start_s = tracks["start_s"].to_numpy()
    several = np.bincount(sources, tracks["samples"].combine_chunks().value_lengths().to_numpy()) > 1
    order = np.lexsort((start_s, sources))
    order = order[(several[sources] & ~np.isnan(start_s))[order]]
    return filter(len, np.split(order, np.flatnonzero(np.diff(sources[order])) + 1))


def _trace_origins(tracks: pa.Table) -> Ints:
    """For each look of the ``tracks`` of one source, in the order of time, the first that shows the same."""
    signatures = join_signatures(tracks)
    origins = np.arange(len(signatures.faces))
    track = np.arange(len(tracks)).repeat(tracks["looks"].to_numpy())
    times = origins + (tracks["start_s"].to_numpy() * LOOKS_PER_S - signatures.starts[:-1])[track]
    for later, earlier in _match_passages(signatures, track, times):
        origins[later : later + _LENGTH] = origins[earlier : earlier + _LENGTH]
    return origins


def _choose_among_repeats(
    tracks: Sequence[SignatureTrack], origins: Ints, worse: Collection[str]
) -> dict[str, list[str]]:
    """The samples of which others have more than half, with these. Those that are ``worse`` copies anyway take no part."""
    users: dict[int, str] = {}
    found = {}
    parts = np.split(origins, np.cumsum([track.looks for track in tracks]))
    # The longest take comes first, because a teaser is a part of it.
    for track, own in sorted(zip(tracks, parts, strict=False), key=lambda each: -(each[0].looks // _LENGTH)):
        for sample, span in track.samples.items():
            looks = [] if sample in worse else own[span.start : span.stop].tolist()
            used = Counter(users[look] for look in looks if look in users)
            if 2 * used.total() > len(looks):
                found[sample] = [other for other, _ in used.most_common()]
            else:
                users |= dict.fromkeys(looks, sample)
    return found


def _match_passages(signatures: Signatures, track: Ints, times: np.ndarray) -> Iterator[tuple[int, int]]:
    """The first looks of passages that come again, in order, each with that of an earlier one."""
    faces = signatures.faces
    seen = signatures.motion[:, 0] != LOST
    if len(faces) < 2 * _LENGTH:
        return
    firsts = np.flatnonzero(track[: 1 - _LENGTH] == track[_LENGTH - 1 :])
    looks = firsts[:, None] + np.arange(_LENGTH)
    # Where the face is lost for a moment, the last look stands in.
    looks = np.maximum.accumulate(np.arange(len(faces)) * seen)[looks]
    whole = sliding_window_view(seen, _LENGTH)[firsts].mean(axis=1) > 0.8
    firsts = firsts[whole]
    looks = looks[whole]
    if not len(firsts):
        return
    motion = _standardise(signatures.motion[looks] / _MOTION_NOISE)
    # A repeat may show the moments halfway between those of the original.
    following = np.arange(len(firsts)) + (np.diff(firsts, append=0) == 1)
    both = np.linalg.norm(motion + motion[following], axis=1) + 1e-3
    asked = np.arange(0, len(firsts), _EVERY)
    for some in np.array_split(asked, -(-len(asked) // _BATCH)):
        alike = motion[some] @ motion.T
        alike = np.maximum(alike, (alike + alike[:, following]) / both)
        for at, row in zip(some, alike, strict=True):
            near = np.flatnonzero(row[:at] >= _MOTION)
            near = near[np.abs(times[firsts[at]] - times[firsts[near]]) >= _LENGTH]  # listed spans may overlap
            for other in near[np.argsort(-row[near], kind="stable")[:_TRIED]]:
                if _look_alike(*_unpack_hash_bits(faces[looks[[at, other, following[other]]]])):
                    yield firsts[at], firsts[other]
                    break


def _look_alike(bits: Floats, other: Floats, following: Floats) -> bool:
    """Whether the hashes ``bits[T, 64]`` are near the ``other`` ones, and change like them."""
    own, *others = _standardise(np.stack([bits, other, (other + following) / 2]))
    return bool(np.abs(bits - other).sum(axis=1).mean() <= _MAX_DIFFERING_BITS and (others @ own).max() >= _HASHES)


def _standardise(passages: Floats) -> Floats:
    """``[N, T, C]`` as unit vectors. Columns that vary by more than 1 count the same, and the others less."""
    passages = (passages - passages.mean(axis=1, keepdims=True)) / np.maximum(passages.std(axis=1, keepdims=True), 1)
    rows = passages.reshape(len(passages), -1)
    return np.asarray(rows / (np.linalg.norm(rows, axis=1, keepdims=True) + 1e-3), np.float32)
