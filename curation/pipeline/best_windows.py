"""Select only the best few windows of a clip's main person, instead of filling every shot with windows.

This is the route without ``window.tile``, ``character.each`` or a face box in the manifest. A *segment* is a run of
frames with one frame size and no damage, and a *window* is a range of frames that can become a sample.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial

from faceloom.curation.analysis.lanes import SegmentAnalyser
from faceloom.curation.best_windows.analyse import analyse_as_single_lane
from faceloom.curation.best_windows.select import select_best, select_best_across_segments
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.selection.judging import WindowJudge
from faceloom.curation.selection.selection import WindowSelection


def iter_best_selections(
    clip: Clip,
    analysers: Iterable[SegmentAnalyser],
    create_judge: Callable[..., WindowJudge],
    config: CurationConfig,
    clock: StepClock,
    all_statistics: bool,
) -> Iterator[WindowSelection]:
    """Select the best windows in each segment, and then the best among all segments.

    Args:
        analysers: The analyser of each segment. The first supplies the rejection reason if no window is selected.
        create_judge: Creates the judge of a lane, from the lane, the other people and ``all_statistics``.
        all_statistics: Keep computing the first segment's statistics after a rule has failed.

    Yields:
        The first segment's selection after each step, so that an error loses only that step, and then the final one.
    """
    segment_selections: list[WindowSelection] = []
    for analyser in analysers:
        is_first = not segment_selections
        measure_all = all_statistics and is_first
        create_segment_judge = partial(create_judge, all_statistics=measure_all)
        selection = WindowSelection()
        for analysis in analyse_as_single_lane(analyser, measure_all):
            for selection in select_best(clip, analysis, create_segment_judge, config, clock, measure_all):
                if is_first:
                    yield selection
        segment_selections.append(selection)
    if len(segment_selections) > 1:
        yield select_best_across_segments(clip, segment_selections, config)
    else:
        yield segment_selections[0]
