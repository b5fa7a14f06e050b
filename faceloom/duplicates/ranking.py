"""Rank several sources of the same footage by their quality.

Sources are compared by a sequence of *merits*, such as face size and frame rate. A later merit decides only between
sources that are nearly equal in the earlier ones. A *track* is one face, tracked through one shot, that has samples.

Of a track, ``face_px`` is the height of the face (0 if unknown), ``pictures_per_s`` the frame rate without repeated
frames, and ``looks`` the duration, in steps of a fixed length. Its *clarity*, ``clear_px``, is the detail that the
face really has, in pixels, discounted for compression. It is None if that was not measured.
"""

from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean

from faceloom.duplicates.tracks import SignatureTrack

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

_Source = tuple[str, str]
"""A source's dataset and key."""


def sort_best_first(tracks: Sequence[SignatureTrack]) -> list[SignatureTrack]:
    """Sort tracks of the same footage from the best source to the worst, and by id within a source. The input order
    does not matter.
    """
    by_source: dict[_Source, list[SignatureTrack]] = {}
    for track in sorted(tracks, key=lambda track: track.track_id):
        by_source.setdefault(track.source, []).append(track)
    has_clarity = all(track.clear_px and track.face_px for track in tracks)
    merits = {source: _compute_merits(source_tracks, has_clarity) for source, source_tracks in by_source.items()}
    return [track for source in _iter_ranked_sources(list(merits), merits) for track in by_source[source]]


def _compute_merits(tracks: Sequence[SignatureTrack], has_clarity: bool) -> tuple[float, ...]:
    """Return the merits of one source's tracks, in order of priority: face size times capped frame rate, frame rate,
    sharpness, duration, and sharpness again.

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
    sources: list[_Source], merits: Mapping[_Source, Sequence[float]], merit_index: int = 0
) -> Iterator[_Source]:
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
