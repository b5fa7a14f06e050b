"""Find footage that recurs within one source: loops, replays and teasers.

One person in one scene often looks and moves alike, so this requires a much closer match than the search across sources
does.

A *passage* is a short run of consecutive looks. Each passage is compared with the earlier ones of its source, first by
motion and then by hashes. A look's *origin* is the earliest look that shows the same moment.

A table of tracks gives each one's ``start_s`` in its source, its number of ``looks``, its ``samples``, and whether it
is ``replaced``. ``copies.parquet`` has a row per sample, whose id is ``clip_id``. A worse copy's row names the
``better_source`` and the ``better_samples``.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import scipy
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.array_types import Flags, Floats32, Ints
from faceloom.duplicates.copies import MAX_DIFFERING_BITS, MOTION_NOISE, unpack_hash_bits
from faceloom.duplicates.tracks import SignatureTrack, factorize_sources, join_signatures, parse_tracks
from faceloom.shards.side_tables.signatures import LOOKS_PER_S, LOST, Signatures

_PASSAGE_LOOKS = 15
"""The length of a passage, in looks."""
_PASSAGE_STRIDE = 3
"""The step, in looks, between the passages that are searched for."""
_MIN_MOTION_CORRELATION = 0.8
"""The minimum correlation of the motion in two matching passages."""
_MIN_HASH_CORRELATION = 0.6
"""The minimum correlation of the hash bits in two matching passages."""
_MAX_CANDIDATES = 8
"""The maximum number of earlier passages with similar motion whose hashes are compared with those of a passage."""
_PASSAGE_BATCH = 64
"""The number of passages that are searched for at once."""


def mark_recurring(tracks: pa.Table) -> Ints:
    """Return an alignment of each track with itself if it repeats earlier footage of its source.

    The result is an ``[N, 4]`` array of rows ``(i, i, 0, 0)``, where ``i`` is an index into ``tracks``. This is the
    form in which the search across sources reports copies: two tracks, whether one is mirrored, and their offset.
    """
    recurring_rows = []
    for rows in _iter_source_rows(tracks):
        origins = _trace_origins(source_tracks := tracks.take(rows))
        recurring_rows += np.unique(
            rows.repeat(source_tracks["looks"].to_numpy())[origins != np.arange(len(origins))]
        ).tolist()
    return np.outer(sorted(recurring_rows), [1, 1, 0, 0]).astype(np.int64)


def leave_out_repeats(tracks: pa.Table, rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the rows of ``copies.parquet`` with the samples of ``tracks`` added, and with repeated samples marked as
    worse copies.

    Tracks that repeat one another get the same ``footage`` number.

    Args:
        tracks: All tracks of some sources that repeat themselves.
        rows: The rows that the comparison across sources has given. They are changed in place.
    """
    row_by_sample = {row["clip_id"]: row for row in rows}

    # Add rows for the samples that have none. Counting from `len(rows)` gives each track a footage number that is not
    # in use.
    for footage, track in enumerate(parse_tracks(tracks), len(rows)):
        track_columns = {"part": track.part, "track": track.track_id, "source_key": track.source[1], "footage": footage}
        row_by_sample |= {
            sample: {"clip_id": sample, **track_columns} for sample in track.samples if sample not in row_by_sample
        }

    # An unsampled track may have several rows, of which the mapping holds only the last.
    all_rows = [*row_by_sample.values(), *(row for row in rows if row_by_sample[row["clip_id"]] is not row)]
    footage_sets = scipy.cluster.hierarchy.DisjointSet(row["footage"] for row in all_rows)
    worse_samples = {row["clip_id"] for row in rows if row["better_source"]}
    repeats = dict[str, list[str]]()
    current_tracks = tracks.filter(pc.invert(tracks["replaced"]))
    for source_tracks in map(current_tracks.take, _iter_source_rows(current_tracks)):
        parsed_tracks = list(parse_tracks(source_tracks))
        origins = _trace_origins(source_tracks)
        repeats |= _choose_among_repeats(parsed_tracks, origins, worse_samples)

        # Join the footage number of each look's track with that of its origin's track.
        footage_of_look = np.repeat(
            [row_by_sample[min(track.samples)]["footage"] for track in parsed_tracks], source_tracks["looks"].to_numpy()
        )
        for pair in np.unique([footage_of_look, footage_of_look[origins]], axis=1).T.tolist():
            footage_sets.merge(*pair)

    # Mark the repeats. A worse copy whose better sample is itself a repeat now points to the samples that replace that
    # one.
    for row in all_rows:
        sample = row["clip_id"]
        row["footage"] = footage_sets[row["footage"]]
        if sample in repeats:
            row.update(better_source=row["source_key"], better_samples=repeats[sample])
        elif sample in worse_samples:
            kept_samples = (
                kept_sample
                for better_sample in row["better_samples"]
                for kept_sample in repeats.get(better_sample, [better_sample])
            )
            row["better_samples"] = list(dict.fromkeys(kept_samples))
    return all_rows


def find_repeats_of(signatures: Signatures, is_query: Flags) -> Flags:
    """Return a mask of the tracks that show a moment of one of the tracks in the mask ``is_query``, including these.

    Args:
        signatures: Tracks of one source, in any order.
    """
    origins = np.arange(len(signatures.faces))
    track_of_look = np.arange(len(is_query)).repeat(np.diff(signatures.starts))
    for later, earlier in _match_passages(signatures, track_of_look, origins.copy()):
        origins[later : later + _PASSAGE_LOOKS] = origins[earlier : earlier + _PASSAGE_LOOKS]
    shows_query = np.isin(origins, origins[is_query[track_of_look]])
    return np.bincount(track_of_look[shows_query], minlength=len(is_query)) > 0


def _iter_source_rows(tracks: pa.Table) -> Iterator[Ints]:
    """Return, for each source with several samples, the indices of its tracks in chronological order. Tracks without a
    time are skipped.
    """
    sources = factorize_sources(tracks)
    start_s = tracks["start_s"].to_numpy()
    has_several_samples = np.bincount(sources, tracks["samples"].combine_chunks().value_lengths().to_numpy()) > 1
    order = np.lexsort((start_s, sources))
    order = order[(has_several_samples[sources] & ~np.isnan(start_s))[order]]
    return filter(len, np.split(order, np.flatnonzero(np.diff(sources[order])) + 1))


def _trace_origins(tracks: pa.Table) -> Ints:
    """Return, for each look, the index of the earliest look that shows the same moment, which is its own if it repeats
    nothing.

    Args:
        tracks: The tracks of one source, in chronological order. Their looks are numbered consecutively.
    """
    signatures = join_signatures(tracks)
    origins = np.arange(len(signatures.faces))
    track_of_look = np.arange(len(tracks)).repeat(tracks["looks"].to_numpy())

    # Convert the consecutive numbers of the looks into times in the source, counted in looks.
    times = origins + (tracks["start_s"].to_numpy() * LOOKS_PER_S - signatures.starts[:-1])[track_of_look]

    # The passages come in order, so the earlier one already points to its own origins.
    for later, earlier in _match_passages(signatures, track_of_look, times):
        origins[later : later + _PASSAGE_LOOKS] = origins[earlier : earlier + _PASSAGE_LOOKS]
    return origins


def _choose_among_repeats(
    tracks: Sequence[SignatureTrack], origins: Ints, worse_samples: Collection[str]
) -> dict[str, list[str]]:
    """Map each sample that is more than half covered by other, kept samples to those samples, with the largest overlap
    first.

    Args:
        origins: The result of :func:`_trace_origins` for ``tracks``.
        worse_samples: The samples that are already left out as worse copies. They are ignored.
    """
    sample_by_origin: dict[int, str] = {}
    repeats = {}
    origins_by_track = np.split(origins, np.cumsum([track.looks for track in tracks]))
    # Prefer the longest track, because a teaser is an excerpt of it.
    for track, track_origins in sorted(
        zip(tracks, origins_by_track, strict=False), key=lambda pair: -(pair[0].looks // _PASSAGE_LOOKS)
    ):
        for sample, span in track.samples.items():
            looks = [] if sample in worse_samples else track_origins[span.start : span.stop].tolist()
            shared_looks = Counter(sample_by_origin[look] for look in looks if look in sample_by_origin)
            if 2 * shared_looks.total() > len(looks):
                repeats[sample] = [other_sample for other_sample, _ in shared_looks.most_common()]
            else:
                sample_by_origin |= dict.fromkeys(looks, sample)
    return repeats


def _match_passages(signatures: Signatures, track_of_look: Ints, times: np.ndarray) -> Iterator[tuple[int, int]]:
    """Yield the first look of each passage that repeats an earlier one, with the first look of that earlier passage, in
    order.

    Args:
        track_of_look: The index of each look's track. A passage lies within one track.
        times: The time of each look in its source, counted in looks.
    """
    faces = signatures.faces

    # `LOST` is the motion value of a look without a face.
    is_visible = signatures.motion[:, 0] != LOST
    if len(faces) < 2 * _PASSAGE_LOOKS:
        return

    # A passage can start at each look whose track also has the passage's last look.
    passage_starts = np.flatnonzero(track_of_look[: 1 - _PASSAGE_LOOKS] == track_of_look[_PASSAGE_LOOKS - 1 :])
    looks = passage_starts[:, None] + np.arange(_PASSAGE_LOOKS)
    # Where the face is lost for a moment, use the last look in which it was visible.
    looks = np.maximum.accumulate(np.arange(len(faces)) * is_visible)[looks]
    is_mostly_visible = sliding_window_view(is_visible, _PASSAGE_LOOKS)[passage_starts].mean(axis=1) > 0.8
    passage_starts = passage_starts[is_mostly_visible]
    looks = looks[is_mostly_visible]
    if not len(passage_starts):
        return

    # Divide each motion value by how much it varies on a still face, so that mere noise gets little weight.
    motion = _standardise(signatures.motion[looks] / MOTION_NOISE)
    # A repeat's looks may fall halfway between those of the original, so also compare with the mean of two neighbouring
    # passages.
    next_passage = np.arange(len(passage_starts)) + (np.diff(passage_starts, append=0) == 1)
    pair_norms = np.linalg.norm(motion + motion[next_passage], axis=1) + 1e-3
    queries = np.arange(0, len(passage_starts), _PASSAGE_STRIDE)
    for batch in np.array_split(queries, -(-len(queries) // _PASSAGE_BATCH)):
        correlations = motion[batch] @ motion.T
        correlations = np.maximum(correlations, (correlations + correlations[:, next_passage]) / pair_norms)
        for query, row in zip(batch, correlations, strict=True):
            candidates = np.flatnonzero(row[:query] >= _MIN_MOTION_CORRELATION)
            # The entries of a manifest may overlap in time, and the same moment in two of them is no repeat.
            candidates = candidates[
                np.abs(times[passage_starts[query]] - times[passage_starts[candidates]]) >= _PASSAGE_LOOKS
            ]
            for candidate in candidates[np.argsort(-row[candidates], kind="stable")[:_MAX_CANDIDATES]]:
                if _hashes_match(*unpack_hash_bits(faces[looks[[query, candidate, next_passage[candidate]]]])):
                    yield passage_starts[query], passage_starts[candidate]
                    break


def _hashes_match(bits: Floats32, other_bits: Floats32, next_bits: Floats32) -> bool:
    """Return whether the hash bits of two passages, each ``[T, 64]``, are close and change in the same way.

    Args:
        next_bits: The bits of the passage one look after the other one. The changes may also match the mean of these two.
    """
    vector, *other_vectors = _standardise(np.stack([bits, other_bits, (other_bits + next_bits) / 2]))
    return bool(
        np.abs(bits - other_bits).sum(axis=1).mean() <= MAX_DIFFERING_BITS
        and (other_vectors @ vector).max() >= _MIN_HASH_CORRELATION
    )


def _standardise(passages: Floats32) -> Floats32:
    """Centre each column of the passages ``[N, T, C]`` over time, and flatten each passage into a unit vector,
    ``[N, T * C]``.

    Columns with a standard deviation above 1 get equal weight, and the others less.
    """
    passages = (passages - passages.mean(axis=1, keepdims=True)) / np.maximum(passages.std(axis=1, keepdims=True), 1)
    rows = passages.reshape(len(passages), -1)
    return np.asarray(rows / (np.linalg.norm(rows, axis=1, keepdims=True) + 1e-3), np.float32)
