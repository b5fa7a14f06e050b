"""Analyses a clip as one lane."""

from collections.abc import Iterator
from dataclasses import replace

from faceloom.curation._analyse.census import census_statistics, clear_of_others
from faceloom.curation._analyse.followed import FollowedClip, track_statistics
from faceloom.curation._analyse.lanes import AnalysedLane, SegmentAnalyser, ShotAnalysis
from faceloom.curation._analyse.onlookers import create_onlooker_tracks
from faceloom.curation._analyse.track import track_of
from faceloom.curation._best.census import whole_census
from faceloom.curation.rules.table import first_failure


def analyse_as_single_lane(analyst: SegmentAnalyser, all_statistics: bool = False) -> Iterator[ShotAnalysis]:
    """One lane, of the main character in the whole picture; again after each step, so that an error loses only that.

    Cuts are found while the face is followed. With ``all_statistics``, a broken rule does not end the analysis.
    """
    config = analyst.config
    part = analyst.footage.part
    sampling = part.sampling

    def judged(lane: AnalysedLane) -> AnalysedLane:
        return replace(lane, ended=first_failure(lane.statistics, config))

    lane = judged(analyst._create_lane((0, len(sampling.indices)), part.statistics))
    yield ShotAnalysis([lane])
    if lane.ended and (not all_statistics or part.statistics.get("damaged")):
        return
    with analyst.clock.step("census"):
        looks, borders = analyst.footage.run_census(sampling, of_everybody=False)
        census = whole_census(looks, borders, analyst.canonical, config)
        if analyst.footage.has_transparency:  # the ground beside a person who was cut out is no bar
            census = replace(census, content=(0, 0, *census.size))
        clear = clear_of_others(census, sampling.times_s, config)
        statistics = {**lane.statistics, **census_statistics(census, clear, sampling.fps, config)}
        statistics |= analyst.footage.detect_conversion_errors(looks)
    lane = judged(replace(lane, census=census, statistics=statistics))
    yield ShotAnalysis([lane])
    if (lane.ended and not all_statistics) or statistics["face_run_s"] == 0:
        return
    seen = analyst.footage.track_face(sampling, census.cast, one_shot=analyst.clip.single_shot is True)
    with analyst.clock.step("landmarks"):
        track = track_of(seen, analyst.canonical, config)
    followed = analyst._split_at_edits(
        FollowedClip(analyst.clip.clip_id, sampling, census, clear, track, analyst.canonical)
    )
    hopeless = not all_statistics and first_failure(track_statistics(followed, 1, config), config)
    others = [] if hopeless else create_onlooker_tracks([census], sampling, analyst.footage, analyst.canonical, config)
    for follow in others if not config.analysis.defer_others else ():
        follow()
    yield ShotAnalysis([replace(lane, followed=followed)], lambda: others)
