"""Run the analysis of a video, and start it again if the footage turns out to be damaged or interlaced.

Both faults may show only in decoded frames, and a separate pass to find them would decode every clean video twice. So
the first attempt assumes that the footage is clean, and the frames are checked while the analysis reads them. If a
check fails, all results so far came from the wrong pixels, and are discarded.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from faceloom.curation.analysis.damage import DamageSplitter
from faceloom.curation.analysis.interlacing import Combed, InterlacingCheck
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.pipeline.span_skipper import FacelessSpanSkipper
from faceloom.curation.selection.selection import WindowSelection
from faceloom.video.errors import VideoError

_Segments = Sequence[SourceSegment]


@dataclass(frozen=True)
class _Attempt:
    """One way to split a video into segments.

    Attributes:
        interlacing: Holds the segments to analyse, and checks them for interlacing.
        watched: Those segments, with hooks that raise :class:`Combed` at interlaced frames. None if the check is off,
            or must be finished before the analysis.
        unread: The segments that are only rejected, because they are damaged or have no usable face.
        confirm_clean: Finishes the search for damage, and returns whether the analysed segments have none. None if the
            search had finished before the attempt.
    """

    interlacing: InterlacingCheck
    watched: _Segments | None
    unread: _Segments
    confirm_clean: Callable[[], bool] | None


def select_with_restarts(
    select: Callable[[_Segments, _Segments], WindowSelection],
    splitter: DamageSplitter,
    skipper: FacelessSpanSkipper | None,
    store: AnalysisStore,
    config: CurationConfig,
    clock: StepClock,
    *,
    reads_every_frame: bool,
) -> WindowSelection:
    """Call ``select`` until it has seen only intact, progressive frames, and return its last result.

    Args:
        select: Analyses the segments of its first argument, and selects their windows. Its second argument holds the
            segments that are only rejected.
        skipper: Knows the spans without a usable face. None if the whole video is to be analysed.
        reads_every_frame: Whether ``select`` reads every frame. If not, the check for interlacing needs its own pass.
    """
    attempts = _plan_attempts(splitter, skipper, store, config, clock, reads_every_frame)
    attempt = next(attempts)
    while True:
        try:
            segments = attempt.interlacing.deinterlace_segments() if attempt.watched is None else attempt.watched
            selection = select(segments, attempt.unread)
            if attempt.confirm_clean is None or attempt.confirm_clean():
                break
        except Combed:
            # The footage is interlaced, so analyse the same segments again, after deinterlacing them.
            store.clear()
            attempt = replace(attempt, watched=None)
            continue
        except VideoError:
            # While the search for damage is running, the analysis borrows its frames, which end at the damage.
            if attempt.confirm_clean is None:
                raise

        # The footage is damaged, so split it in the next way.
        store.clear()
        attempt = next(attempts)

    if attempt.confirm_clean is None:
        splitter.record_damage()
    if skipper is not None:
        skipper.record_spans()
    return selection


def _plan_attempts(
    splitter: DamageSplitter,
    skipper: FacelessSpanSkipper | None,
    store: AnalysisStore,
    config: CurationConfig,
    clock: StepClock,
    reads_every_frame: bool,
) -> Iterator[_Attempt]:
    """Yield the ways to split a video, cheapest first. The last one needs no confirmation.

    Each depends on what the store holds, so request it only after the results of the previous one have been discarded.
    """

    def create_attempt(intact: _Segments, unread: _Segments, confirm_clean: Callable[[], bool] | None) -> _Attempt:
        check = InterlacingCheck(intact, store, decomb=config.video.decomb, kept_mib=config.run.face.kept_mib)
        return _Attempt(check, check.watch_segments(reads_every_frame), unread, confirm_clean)

    # Only the spans with a usable face, assuming that they are clean.
    if skipper is not None and skipper.skipped:
        yield create_attempt(skipper.analysed, skipper.skipped, partial(skipper.confirm_clean, clock))

    # The whole video, assuming that it is clean.
    if (whole_segment := splitter.lend_clean_segment()) is not None:
        yield create_attempt([whole_segment], (), splitter.confirm_clean)

    # The intact segments, after all damage has been found.
    intact, damaged = splitter.split()
    yield create_attempt(intact, damaged, None)
