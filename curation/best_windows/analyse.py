"""Analyse a part of a clip as a single lane, which tracks its main character through all shots.

A *part* is a run of frames with one frame size and no damage. A *lane* holds one person's track and statistics. The
*census* is face detection on sparse frames, and *onlookers* are other people who are tracked only to tell who speaks.
"""

from collections.abc import Iterator
from dataclasses import replace

from faceloom.curation.analysis.census import census_statistics, clear_of_others
from faceloom.curation.analysis.followed import FollowedClip, track_statistics
from faceloom.curation.analysis.lanes import AnalysedLane, SegmentAnalyser, ShotAnalysis
from faceloom.curation.analysis.onlookers import create_onlooker_tracks
from faceloom.curation.analysis.track import track_of
from faceloom.curation.best_windows.census import whole_census
from faceloom.curation.rules.table import first_failure


def analyse_as_single_lane(analyser: SegmentAnalyser, all_statistics: bool = False) -> Iterator[ShotAnalysis]:
    """Analyse the main character in the whole image, and yield the lane again after each step.

    The steps are the check of the file's properties, the census, and the tracking, during which cuts are found.
    Yielding after each means that an error loses only the step in which it occurs.

    Args:
        all_statistics: Continue after a rule has failed. The analysis still stops at damage, or if there is no face.
    """
    config = analyser.config
    part = analyser.footage.part
    sampling = part.sampling

    # A rule is a threshold on statistics. Those whose statistics are still missing are skipped, so the rules can be
    # applied after every step. `ended` is the first rule that fails, or None.
    def apply_rules(lane: AnalysedLane) -> AnalysedLane:
        return replace(lane, ended=first_failure(lane.statistics, config))

    # Start with a lane that has no person yet, and spans all sampled frames of the part.
    lane = apply_rules(analyser.create_lane((0, len(sampling.indices)), part.statistics))
    yield ShotAnalysis([lane])
    if lane.ended and (not all_statistics or part.statistics.get("damaged")):
        return

    with analyser.clock.step("census"):
        census_frames, locate_panel = analyser.footage.run_census(sampling, of_everybody=False)
        census = whole_census(census_frames, locate_panel, analyser.canonical, config)
        if (
            analyser.footage.has_transparency
        ):  # The empty background beside a person who was cut out is not a black bar.
            census = replace(census, content=(0, 0, *census.size))

        # `content` above is the image area inside the black bars. `clear` marks the sampled frames without a second
        # character, and the conversion errors are an image on its side, or with red and blue swapped.
        clear = clear_of_others(census, sampling.times_s, config)
        statistics = {**lane.statistics, **census_statistics(census, clear, sampling.fps, config)}
        statistics |= analyser.footage.detect_conversion_errors(census_frames)
    lane = apply_rules(replace(lane, census=census, statistics=statistics))
    yield ShotAnalysis([lane])

    # `face_run_s` is the longest time that the main face can have been in the image. At 0, there is nothing to track.
    if (lane.ended and not all_statistics) or statistics["face_run_s"] == 0:
        return

    # Track the main face of the census. If the dataset promises a single shot, no cuts are looked for. Otherwise,
    # `split_at_edits` also splits the track at the edits that the changes between source frames reveal.
    sightings = analyser.footage.track_face(
        sampling, census.cast, analyser.canonical, one_shot=analyser.clip.single_shot is True
    )
    with analyser.clock.step("landmarks"):
        track = track_of(sightings, analyser.canonical, config)
    followed = analyser.split_at_edits(
        FollowedClip(analyser.clip.clip_id, sampling, census, clear, track, analyser.canonical)
    )

    # Onlookers are not needed if the track already fails a rule. The windows are not counted yet, so assume one.
    track_failure = not all_statistics and first_failure(track_statistics(followed, 1, config), config)
    onlookers = (
        []
        if track_failure
        else create_onlooker_tracks([census], sampling, analyser.footage, analyser.canonical, config)
    )
    yield ShotAnalysis([replace(lane, followed=followed)], lambda: onlookers)
