"""Analyse one segment of a video: find its shots, the people in each shot, and their landmarks.

The steps run from cheap to expensive. Once a rule has ended a face track, its later steps are skipped.
:func:`first_failure` ignores the rules whose statistics are still missing, so it is called after each step, with what
is known by then.

A *still* is a single image of a person that is exported for training. Stills are chosen later, from the stored
analysis, and ``people.short_shots`` makes the analysis store what they need.

A video's ``single_shot`` is True if its manifest promises that it has no cut, and its ``box`` selects one person.
"""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from faceloom.curation.analysis.census import Census, census_statistics, clear_of_others
from faceloom.curation.analysis.census_scan import CensusFrames
from faceloom.curation.analysis.embeddings import FaceTrackEmbedding, normalise_box, select_best_observations
from faceloom.curation.analysis.face_tracks import (
    NOT_ANALYSED,
    AnalysedFaceTrack,
    RuleFailure,
    create_face_track,
    create_faceless_face_tracks,
    list_detections,
    list_observations,
    reject_too_short,
)
from faceloom.curation.analysis.faceless_spans import SKIPPED_KEY
from faceloom.curation.analysis.onlookers import LazyTrack, create_onlooker_tracks
from faceloom.curation.analysis.people import PersonInShot, find_people_to_track
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.shot_analysis import ShotAnalysis
from faceloom.curation.analysis.skipped import describe_skipped_segment
from faceloom.curation.analysis.store.cache import NotAnalysed
from faceloom.curation.analysis.track import make_track
from faceloom.curation.analysis.tracked_face import TrackedFace, split_at_edits, track_statistics
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import NOT_IN_PHOTOS, first_failure
from faceloom.landmarks.geometry import CanonicalFace


@dataclass(frozen=True)
class _UsableShot:
    """A shot that passes the rules on its length and frame rate.

    Attributes:
        span: Its span in the segment's sampled frames.
        statistics: The statistics that are known so far. Its face tracks inherit them.
    """

    span: tuple[int, int]
    statistics: Mapping[str, float]


@dataclass(frozen=True)
class _PeopleInShot:
    """The people of a shot, before any is tracked.

    Attributes:
        face_tracks_and_people: Each person with their face track, which is ended if it fails a rule on the census.
        faceless_tracks: The face tracks of the frames that show nobody.
    """

    shot: _UsableShot
    sampling: Sampling
    census_frames: CensusFrames
    face_tracks_and_people: Sequence[tuple[AnalysedFaceTrack, PersonInShot]]
    faceless_tracks: Sequence[AnalysedFaceTrack]


@dataclass(frozen=True)
class SegmentAnalyser:
    """Finds and tracks the people in one segment of a video. Its methods pass on the errors of :class:`SegmentReader`.

    Attributes:
        footage: Provides all results that need the segment's pixels.
        canonical: The reference face mesh to which poses are fitted.
        clock: Records the time that each step takes.
    """

    clip: Clip
    footage: SegmentReader
    canonical: CanonicalFace
    config: CurationConfig
    clock: StepClock
    foresee: Callable[[AnalysedFaceTrack, PersonInShot], Sequence[RuleFailure] | None] = lambda *_: None
    """Returns the rejection reason for each frame of a hopeless face track, or None if the face track may pass."""
    _insisted: AnalysedFaceTrack | None = None
    """The face track that :meth:`force_tracking` tracks although a rule has ended it. If it is set, no other is tracked."""

    def analyse_shots(self) -> Iterator[ShotAnalysis]:
        """Yield the analysis of each shot, with a face track for each person to track.

        Shots are analysed one at a time, so that a shot's frames are still in memory when the caller uses it.
        """
        return map(self.track_landmarks, map(self.find_people, self.find_shots()))

    def find_shots(self) -> Iterator[_UsableShot | ShotAnalysis]:
        """Yield the segment's shots.

        A segment that fails a rule, and a shot that is too short or repeats too many frames, come as a finished
        analysis with ended face tracks. :meth:`find_people` and :meth:`track_landmarks` pass that on unchanged.
        """
        config = self.config
        sampling = self.footage.segment.sampling
        whole_span = (0, len(sampling.indices))
        segment_statistics = dict(self.footage.segment.statistics)
        # This is judged per shot below, because a screen recording may stall in one shot only.
        del segment_statistics["repeated_share"]
        is_skipped = segment_statistics.pop(SKIPPED_KEY, False)
        if config.export.frames:  # Rounded timestamps must not reject a video that is exactly long enough.
            segment_statistics["duration_s"] = max(segment_statistics["duration_s"], (whole_span[1] - 1) / sampling.fps)

        # A segment that fails a rule is not analysed, unless it is merely too short and may still give stills.
        failure = first_failure(segment_statistics, config)
        short_segment_failure = (
            failure if failure and failure.rule == "too_short" and self._may_give_stills(whole_span) else None
        )
        if failure and not short_segment_failure:
            yield ShotAnalysis([create_face_track(self.footage.segment, whole_span, segment_statistics, failure)])
            return

        if is_skipped:
            yield from describe_skipped_segment(
                self.footage, segment_statistics, self.clip.box, self.canonical, config, self.clock
            )
            return

        shots = [whole_span] if self.clip.single_shot else self.footage.detect_shots()
        for start, stop in shots:
            if short_segment_failure or stop - start < config.window.min_frames:
                short_shot_failure = reject_too_short(
                    "shot_too_short", "shot_run_s", stop - start, sampling.fps, config.window.min_frames
                )
                yield self._analyse_short_shot(
                    (start, stop),
                    segment_statistics,
                    *((short_segment_failure, {}) if short_segment_failure else short_shot_failure),
                )
                continue

            # A source frame is sampled more than once where the source is slower than the sampling rate.
            repeat_statistics = {"repeated_share": float(np.mean(np.diff(sampling.indices[start:stop]) == 0))}
            if failure := first_failure(repeat_statistics, config):
                yield ShotAnalysis(
                    [
                        create_face_track(
                            self.footage.segment, (start, stop), segment_statistics, failure, repeat_statistics
                        )
                    ]
                )
                continue
            yield _UsableShot((start, stop), segment_statistics | repeat_statistics)

    def find_people(self, shot: _UsableShot | ShotAnalysis) -> _PeopleInShot | ShotAnalysis:
        """Take the census of a shot, and give each person a face track. A shot with too many people is finished here."""
        if isinstance(shot, ShotAnalysis):
            return shot
        try:
            return self._take_census(shot)
        except NotAnalysed:
            return self._describe_unanalysed(shot)

    def track_landmarks(self, people: _PeopleInShot | ShotAnalysis) -> ShotAnalysis:
        """Finish the analysis of a shot by tracking the faces that may still pass the rules."""
        if isinstance(people, ShotAnalysis):
            return people
        try:
            return self._track_people(people)
        except NotAnalysed:
            return self._describe_unanalysed(people.shot)

    def _describe_unanalysed(self, shot: _UsableShot) -> ShotAnalysis:
        """Return one ended face track for a shot whose analysis is not stored, if there is no footage."""
        statistics = {name: value for name, value in shot.statistics.items() if name != "repeated_share"}
        return ShotAnalysis([create_face_track(self.footage.segment, shot.span, statistics, NOT_ANALYSED)])

    def force_tracking(self, face_track: AnalysedFaceTrack) -> list[AnalysedFaceTrack]:
        """Analyse the shots that overlap ``face_track`` again, and track its person as if no rule had ended the face track.

        This serves a reviewer who trims a sample by hand from rejected footage.

        Returns:
            The person's face tracks or, if ``face_track`` belongs to nobody, all face tracks of those shots, not yet
            tracked. They keep the original ``rejection`` and ``cause``. If there are none, the list holds
            ``face_track`` itself.
        """
        times_s = self.footage.segment.sampling.times_s
        face_track_times_s = face_track.sampling.times_s
        lenient_analyser = replace(self, _insisted=face_track)
        shot_face_tracks = list[AnalysedFaceTrack]()
        for start, stop in [(0, len(times_s))] if self.clip.single_shot else self.footage.detect_shots():
            if times_s[start] > face_track_times_s[-1] or times_s[stop - 1] < face_track_times_s[0]:
                continue
            if stop - start < self.config.window.min_frames:
                shot_face_tracks.append(create_face_track(self.footage.segment, (start, stop), face_track.statistics))
            else:
                shot_face_tracks += lenient_analyser.analyse_shot(
                    (start, stop), {**face_track.statistics, **face_track.cause}
                ).face_tracks
        matching_face_tracks = (
            shot_face_track
            for shot_face_track in shot_face_tracks
            if face_track.number in (None, shot_face_track.number)
        )
        return [
            replace(shot_face_track, rejection=face_track.rejection, cause=face_track.cause)
            for shot_face_track in matching_face_tracks
        ] or [face_track]

    def analyse_shot(self, shot: tuple[int, int], statistics: Mapping[str, float]) -> ShotAnalysis:
        """Find and track the people in a span of sampled frames, whose face tracks inherit ``statistics``."""
        people = self._take_census(_UsableShot(shot, statistics))
        return people if isinstance(people, ShotAnalysis) else self._track_people(people)

    def _take_census(self, usable_shot: _UsableShot) -> _PeopleInShot | ShotAnalysis:
        """Detect the faces of one shot, create a face track for each person, and apply the rules that need only the census.

        A shot with too many people gets one ended face track instead, unless :meth:`force_tracking` is running.
        """
        config = self.config
        shot = usable_shot.span
        statistics = usable_shot.statistics

        # This face track serves only to slice the segment's sampling to the shot.
        sampling = create_face_track(self.footage.segment, shot, statistics).sampling
        with self.clock.step("census"):
            # Detect all faces. The census stops at a crowd, unless a face track is forced, whose person may be part of
            # that crowd.
            census_frames, locate_panel = self.footage.run_census(sampling, of_crowd=bool(self._insisted))

            # Transparent areas are shown as plain white. Keep the whole frame, so that they are not removed as bars.
            if self.footage.has_transparency:
                census_frames = replace(census_frames, content=(0, 0, *census_frames.size))
            count_statistics = {"people": float(census_frames.count_people(config.character))}
            if not self._insisted and (crowd_failure := first_failure(count_statistics, config)):
                return ShotAnalysis(
                    [create_face_track(self.footage.segment, shot, statistics, crowd_failure, count_statistics)]
                )

            # Check for sideways video and swapped colours, and then choose the people and find the bodies beside each.
            conversion_errors = self.footage.detect_conversion_errors(census_frames)
            face_track_statistics = {**statistics, **conversion_errors}
            people = find_people_to_track(census_frames, locate_panel, self.canonical, config, self.clip.box)
            people = [self.footage.separate_bodies(person, census_frames) for person in people]

        # These replace each person's own values. A person's ``content`` is only their panel, and the rest of a split
        # screen must not count as bars.
        shot_statistics = {
            "people": max(count_statistics["people"], 1.0),
            "bars_share": 1
            - census_frames.content[2] * census_frames.content[3] / (census_frames.size[0] * census_frames.size[1]),
        }

        face_tracks_and_people, is_empty = self._create_person_face_tracks(
            shot, sampling, face_track_statistics, people, census_frames.size
        )
        judged_pairs = [
            (self._judge_census(face_track, person, census_frames, shot_statistics, embedding), person)
            for (face_track, person), embedding in zip(
                face_tracks_and_people, self._embed_face_tracks(face_tracks_and_people), strict=True
            )
        ]
        faceless_tracks = create_faceless_face_tracks(
            self.footage.segment, shot, is_empty, face_track_statistics, conversion_errors, config
        )
        return _PeopleInShot(usable_shot, sampling, census_frames, judged_pairs, faceless_tracks)

    def _track_people(self, people: _PeopleInShot) -> ShotAnalysis:
        """Track the faces that may still pass, and find the overlays and onlookers that their windows depend on."""
        config = self.config
        judged_pairs = people.face_tracks_and_people
        sampling = people.sampling
        census_frames = people.census_frames
        face_tracks, deferred = self._track_promising_faces(judged_pairs)

        # Overlays and onlookers are needed only if a face track can still give samples.
        find_onlookers: Callable[[], list[LazyTrack]] = list
        if self._insisted:
            face_tracks = self._attach_overlays(face_tracks, sampling, census_frames)
        elif any(face_track.rejection is None for face_track in face_tracks):
            face_tracks = self._attach_overlays(face_tracks, sampling, census_frames)
            find_onlookers = self._make_onlooker_finder(face_tracks, deferred, sampling)

        # ``people.short_shots`` is on in builds that want stills. A face track with ``faults`` is hopeless for windows,
        # but has passed the census rules.
        if (
            config.people.short_shots
            and not self._insisted
            and any(face_track.faults or not face_track.rejection for face_track in face_tracks)
        ):
            self._store_overlays_for_stills(judged_pairs, sampling, census_frames)

        return ShotAnalysis([*face_tracks, *people.faceless_tracks], find_onlookers, deferred)

    def _create_person_face_tracks(
        self,
        shot: tuple[int, int],
        sampling: Sampling,
        statistics: Mapping[str, float],
        people: Sequence[PersonInShot],
        frame_size: tuple[int, int],
    ) -> tuple[list[tuple[AnalysedFaceTrack, PersonInShot]], NDArray[np.bool_]]:
        """Create a face track for the frames of a shot in which each person may be present, if there are any.

        Returns:
            Each face track with its person, and a mask of the shot's sampled frames that belong to no face track.
        """
        face_tracks_and_people = []
        is_empty = np.ones(shot[1] - shot[0], bool)
        for number, person in enumerate(people):
            start, stop = _find_presence_span(person.census, sampling)
            if start < stop:
                is_empty[start:stop] = False
                face_track = create_face_track(self.footage.segment, (shot[0] + start, shot[0] + stop), statistics)
                face_tracks_and_people.append(
                    (replace(face_track, number=number, face=normalise_box(person.face, frame_size)), person)
                )
        return face_tracks_and_people, is_empty

    def _track_promising_faces(
        self, judged_pairs: Sequence[tuple[AnalysedFaceTrack, PersonInShot]]
    ) -> tuple[list[AnalysedFaceTrack], dict[AnalysedFaceTrack, Callable[[], AnalysedFaceTrack]]]:
        """Track the faces that have neither failed a rule nor been ended by :meth:`_end_hopeless_face_tracks`.

        Returns:
            All face tracks in their original order, and for each face track that was ended as hopeless, a function that
            tracks it.
        """
        hopeless_face_tracks = self._end_hopeless_face_tracks(judged_pairs)
        deferred: dict[AnalysedFaceTrack, Callable[[], AnalysedFaceTrack]] = {
            hopeless_face_tracks[face_track]: partial(self._track_face, face_track, person)
            for face_track, person in judged_pairs
            if face_track in hopeless_face_tracks
        }
        face_tracks = [
            hopeless_face_tracks.get(face_track)
            or (face_track if face_track.rejection else self._track_face(face_track, person))
            for face_track, person in judged_pairs
        ]
        return face_tracks, deferred

    def _make_onlooker_finder(
        self, face_tracks: Sequence[AnalysedFaceTrack], deferred: Container[AnalysedFaceTrack], sampling: Sampling
    ) -> Callable[[], list[LazyTrack]]:
        """Return a function that finds a shot's onlookers, given its face tracks and those that can be tracked on demand."""
        tracked_censuses = [
            face_track.census
            for face_track in face_tracks
            if face_track.census and (face_track.followed or face_track in deferred)
        ]

        # Count the face tracks that were ended because the build wants only the person in some photos. They may become
        # onlookers.
        num_skipped = sum(
            face_track.rejection is not None and face_track.rejection.rule == NOT_IN_PHOTOS
            for face_track in face_tracks
        )
        return partial(
            create_onlooker_tracks, tracked_censuses, sampling, self.footage, self.canonical, self.config, num_skipped
        )

    def _store_overlays_for_stills(
        self,
        face_tracks_and_people: Sequence[tuple[AnalysedFaceTrack, PersonInShot]],
        sampling: Sampling,
        census_frames: CensusFrames,
    ) -> None:
        """Save the overlays of each person's panel in the store, for stills.

        A still's own search sees too few frames to find a logo. A panel is skipped if its result is not stored and
        there is no footage.
        """
        for panel in dict.fromkeys(person.census.panel for _, person in face_tracks_and_people):
            with suppress(NotAnalysed):
                self.footage.detect_overlays(sampling, census_frames, panel)

    def _may_give_stills(self, shot: tuple[int, int]) -> bool:
        """Return whether ``people.short_shots`` is on and the shot is long enough for a still.

        Only a census frame that lies between two others can become a still.
        """
        census_stride = round(self.footage.segment.sampling.fps / self.config.census.fps)
        return self.config.people.short_shots and shot[1] - shot[0] > census_stride + 2

    def _analyse_short_shot(
        self, shot: tuple[int, int], statistics: Mapping[str, float], ended: Rejected, cause: Mapping[str, float]
    ) -> ShotAnalysis:
        """Return the analysis of a shot that is too short for a window. Nobody is tracked in it.

        If it may give stills, each of its people gets a face track, and their embeddings are saved in the store. This
        is skipped if it has more than ``character.max_people``, or if its census is not stored and there is no footage.

        Args:
            ended: The rule that rejects the shot.
            cause: The statistics of that rule.
        """
        config = self.config
        face_track = create_face_track(self.footage.segment, shot, statistics, ended, cause)
        face_tracks_and_people = list[tuple[AnalysedFaceTrack, PersonInShot]]()
        if self._may_give_stills(shot):
            with suppress(NotAnalysed), self.clock.step("census"):
                census_frames, locate_panel = self.footage.run_census(face_track.sampling)
                if census_frames.count_people(config.character) <= config.character.max_people:
                    # Stills later read this result from the store.
                    self.footage.detect_conversion_errors(census_frames)
                    for number, person in enumerate(
                        find_people_to_track(census_frames, locate_panel, self.canonical, config, self.clip.box)
                    ):
                        # On a split screen, stills also read the result for the person's panel alone.
                        if person.census.panel:
                            self.footage.detect_conversion_errors(census_frames, person.census.panel)
                        face_box = normalise_box(person.face, census_frames.size)
                        detections = list_detections(person.census)
                        face_tracks_and_people.append(
                            (replace(face_track, number=number, face=face_box, detections=detections), person)
                        )
            self._embed_face_tracks(face_tracks_and_people)
        return ShotAnalysis([person_face_track for person_face_track, _ in face_tracks_and_people] or [face_track])

    def _embed_face_tracks(
        self, face_tracks_and_people: Sequence[tuple[AnalysedFaceTrack, PersonInShot]]
    ) -> Sequence[FaceTrackEmbedding | None]:
        """Return the face embedding of each face track of a shot, or None where there is none.

        Face tracks that a rule is going to end are embedded too, because a request to remove a person must find them.
        """
        if not self.footage.computes_embeddings:
            return [None] * len(face_tracks_and_people)
        with self.clock.step("embeddings"):
            observations = []
            for face_track, person in face_tracks_and_people:
                views = select_best_observations(person.census, self.canonical)
                observations.append(list_observations(face_track, views))
            return self.footage.compute_embeddings(observations)

    def _judge_census(
        self,
        face_track: AnalysedFaceTrack,
        person: PersonInShot,
        census_frames: CensusFrames,
        shot_statistics: Mapping[str, float],
        embedding: FaceTrackEmbedding | None,
    ) -> AnalysedFaceTrack:
        """Return ``face_track`` with the census of ``person`` and its statistics, ended if these already fail a rule.

        During :meth:`force_tracking`, the rules are skipped, and the face tracks of all other people are ended instead.
        """
        config = self.config
        sampling = face_track.sampling
        census = person.census
        clear = clear_of_others(census, sampling.times_s, config)
        statistics = {
            **face_track.statistics,
            **census_statistics(census, clear, sampling.fps, config),
            **shot_statistics,
        }

        # The face's median size over the whole shot must not end the face track, because the face may have a good size
        # during some window. So replace the median by the most favourable size.
        statistics |= _compute_best_face_sizes(census, config)

        # ``panel`` is set on a split screen. Faults of the image then count only within it.
        if census.panel:
            with self.clock.step("census"):
                statistics |= self.footage.detect_conversion_errors(census_frames, census.panel)
        if (
            embedding
            and config.people.photos
            and (distance := self.footage.measure_photo_distance(embedding)) is not None
        ):
            statistics["photo_distance"] = distance

        # The person's ``content`` is their panel, and the shot's is the whole area inside the black bars.
        # ``person.bystander_kind`` is "poster" or "mirror" for such a face, and None for a real person.
        panel = None if census.content == census_frames.content else census.content
        face_track = replace(
            face_track, statistics=statistics, is_person=not person.bystander_kind, panel=panel, census=census
        )
        face_track = replace(
            face_track, embedding=embedding, name=f"{self.clip.clip_id}:{face_track.number}:{sampling.indices[0]}"
        )

        # A poster or a mirror image is given the statistic that says that the crop shows one.
        bystander_statistics = {f"{person.bystander_kind}_in_crop": 1.0} if person.bystander_kind else {}
        if self._insisted and self._insisted.number != face_track.number:
            return replace(face_track, rejection=self._insisted.rejection)
        if not self._insisted and (failure := first_failure(statistics | bystander_statistics, config)):
            return replace(face_track, rejection=failure, cause=bystander_statistics)
        return face_track

    def _end_hopeless_face_tracks(
        self, face_tracks_and_people: Sequence[tuple[AnalysedFaceTrack, PersonInShot]]
    ) -> dict[AnalysedFaceTrack, AnalysedFaceTrack]:
        """Map each hopeless face track to an ended copy of it, which takes the failure of its middle frame.

        A hopeless face is not tracked now. It may still be tracked later, on demand, because the measures that judge
        another person's audio need its lips to tell who speaks. The result is empty during :meth:`force_tracking`.
        """
        ended_face_tracks = {}
        with self.clock.step("motion"):
            for face_track, person in sorted(face_tracks_and_people, key=lambda pair: -pair[1].face.area):
                if face_track.rejection or self._insisted:
                    continue
                if faults := self.foresee(face_track, person):
                    rule, cause = faults[len(faults) // 2]
                    ended_face_tracks[face_track] = replace(face_track, rejection=rule, cause=cause, faults=faults)
        return ended_face_tracks

    def _track_face(self, face_track: AnalysedFaceTrack, person: PersonInShot) -> AnalysedFaceTrack:
        """Track the face of ``person``, and add the landmarks and their statistics to ``face_track``.

        The returned copy is ended if these fail a rule. If a result is not stored and there is no footage, it is ended
        with :data:`NOT_ANALYSED` instead.
        """
        config = self.config
        sampling = face_track.sampling
        census = person.census
        panel = face_track.panel
        clear = clear_of_others(census, sampling.times_s, config)
        # The whole image is already split into shots, but a panel may have cuts of its own.
        one_shot = self.clip.single_shot is True or panel is None
        try:
            sightings = self.footage.track_face(sampling, census.cast, self.canonical, one_shot=one_shot, panel=panel)
            with self.clock.step("landmarks"):
                track = make_track(sightings, self.canonical, config)
            followed = self.split_at_edits(
                TrackedFace(
                    face_track.name,
                    sampling,
                    census,
                    clear,
                    track,
                    self.canonical,
                    person.neighbours,
                    person.silhouettes,
                    embedding=face_track.embedding,
                )
            )
        except NotAnalysed:
            return replace(face_track, rejection=NOT_ANALYSED)
        statistics = {**face_track.statistics, **track_statistics(followed, config)}
        return replace(
            face_track, statistics=statistics, followed=followed, rejection=first_failure(statistics, config)
        )

    def _attach_overlays(
        self, face_tracks: list[AnalysedFaceTrack], sampling: Sampling, census_frames: CensusFrames
    ) -> list[AnalysedFaceTrack]:
        """Return the face tracks of one shot, with its captions, logos and other overlays attached to each tracked face.

        If they are not stored and there is no footage, a face track that was not yet ended ends with
        :data:`NOT_ANALYSED`.
        """
        detect_in_panel = cache(partial(self.footage.detect_overlays, sampling, census_frames))

        def add(face_track: AnalysedFaceTrack, followed: TrackedFace) -> AnalysedFaceTrack:
            try:
                return replace(face_track, followed=replace(followed, overlays=detect_in_panel(followed.census.panel)))
            except NotAnalysed:
                return face_track if face_track.rejection else replace(face_track, rejection=NOT_ANALYSED)

        return [
            add(face_track, face_track.followed) if face_track.followed else face_track for face_track in face_tracks
        ]

    def split_at_edits(self, followed: TrackedFace) -> TrackedFace:
        """Attach the changes of every source frame to a tracked face, and split it at the edits that they reveal.

        A video that is declared to be a single shot is not split.
        """
        followed = replace(followed, changes=self.footage.full_pass.changes)
        return (
            followed if self.clip.single_shot else split_at_edits(followed, self.config, self.footage.full_pass.steps)
        )


def _find_presence_span(census: Census, sampling: Sampling) -> tuple[int, int]:
    """Return the ``(start, stop)`` span of sampled frames that may show the main face.

    It begins just after the census frame before the face is first seen, and ends just before the one after it is last
    seen.
    """
    census_times_s = census.cast.times_s
    times_s = sampling.times_s
    face_indices = np.flatnonzero([face is not None for face in census.cast.main])
    start = int(np.searchsorted(times_s, census_times_s[face_indices[0] - 1], "right")) if face_indices[0] else 0
    stop = (
        int(np.searchsorted(times_s, census_times_s[face_indices[-1] + 1]))
        if face_indices[-1] + 1 < len(census_times_s)
        else len(times_s)
    )
    return start, stop


def _compute_best_face_sizes(census: Census, config: CurationConfig) -> dict[str, float]:
    """Return the most favourable face size statistics that the main face holds for the length of a window.

    These are the largest rolling median of its height in pixels, and the smallest as a fraction of the image. They are
    lenient because each window later has its own face size checked.
    """
    heights = [face_height_px(face.points, *census.size) for face in census.cast.main if face is not None]
    num_census_frames = round(config.window.min_frames / config.video.fps * config.census.fps)
    rolling_medians = np.median(sliding_window_view(heights, int(np.clip(num_census_frames, 1, len(heights)))), axis=1)
    return {
        "face_height_px": float(rolling_medians.max()),
        "face_frame_share": float(rolling_medians.min()) / census.content[3],
    }
