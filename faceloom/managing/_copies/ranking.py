"""Which of several sources of the same footage is the best."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean

from faceloom.managing._copies.tracks import SignatureTrack

_ENOUGH_FPS = 30
"""No trainer takes more, so a higher rate does not make up for a smaller face."""
_EQUAL = (1.15, 1.15, 1.25, 1.02, 1.0)
"""Up to which ratio each of the :func:`_merits` counts as equal. Copies differ that much by where their windows lie."""
_SIZE_POWER = -0.1
"""A larger copy that is no clearer was probably enlarged. At twice the size, it must be 7 % clearer. See bench.picture."""

_Source = tuple[str, str]


def sort_best_first(tracks: Sequence[SignatureTrack]) -> list[SignatureTrack]:
    """``tracks`` of the same footage, source by source. The order in which they are given does not matter."""
    by_source: dict[_Source, list[SignatureTrack]] = {}
    for track in sorted(tracks, key=lambda track: track.track_id):
        by_source.setdefault(track.source, []).append(track)
    measured = all(track.clear_px and track.face_px for track in tracks)
    merits = {source: _merits(own, measured) for source, own in by_source.items()}
    return [track for source in _ordered(list(merits), merits) for track in by_source[source]]


def _merits(tracks: Sequence[SignatureTrack], measured: bool) -> tuple[float, ...]:
    """In the order in which they decide. If the picture is ``measured``, that stands for both size and sharpness."""
    rate = fmean(track.pictures_per_s for track in tracks)
    face_px = fmean(track.face_px for track in tracks)
    sharpness = fmean(track.sharpness for track in tracks)
    if measured:
        face_px = sharpness = fmean(track.clear_px or 0.0 for track in tracks) * face_px**_SIZE_POWER
    return face_px * min(rate, _ENOUGH_FPS), rate, sharpness, sum(track.looks for track in tracks), sharpness


def _ordered(sources: list[_Source], merits: Mapping[_Source, Sequence[float]], at: int = 0) -> Iterator[_Source]:
    """Those that equal the best in merit ``at`` are ordered by the next. Fixed steps could part two that are nearly equal."""
    if at == len(_EQUAL) or len(sources) == 1:
        yield from sorted(sources)
        return
    while sources:
        least = max(merits[source][at] for source in sources) / _EQUAL[at]
        yield from _ordered([source for source in sources if not merits[source][at] < least], merits, at + 1)
        sources = [source for source in sources if merits[source][at] < least]
