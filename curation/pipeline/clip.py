"""Turn one input video into samples. :meth:`VideoPipeline.select_from_segments` is the main path of curation."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from faceloom.curation.analysis.damage import DamageSplitter
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack, RuleFailure
from faceloom.curation.analysis.people import PersonInShot
from faceloom.curation.analysis.photos import analyse_photo
from faceloom.curation.analysis.segment_analyser import SegmentAnalyser
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.shot_analysis import ShotAnalysis
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.store.tables import FACE_TRACK_EMBEDDINGS_TABLE, SEGMENTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.audio.recording_sync import SyncDecision
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.extraction.drafts import Draft, Export
from faceloom.curation.extraction.videos import SampleFieldsLoader, SampleVideoCache
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.view import Shot
from faceloom.curation.pipeline.readers import VideoReaders
from faceloom.curation.pipeline.restarts import select_with_restarts
from faceloom.curation.pipeline.samples import SampleExtractor
from faceloom.curation.pipeline.span_skipper import FacelessSpanSkipper, relabel_margins
from faceloom.curation.planning.model_files import needs_overlay_probe
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.crop_probe import CropProber
from faceloom.curation.selection.every_second import TiledFaceTrack, select_every_second, tile_shot
from faceloom.curation.selection.hopeless import predict_rule_failures
from faceloom.curation.selection.measures import StoredMeasure, create_measure_factory
from faceloom.curation.selection.photos import select_photo
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection
from faceloom.curation.selection.sync import VideoSync, needs_video_sync
from faceloom.curation.selection.tiles import tile_face_track
from faceloom.curation.selection.trims import ReviewerTrimApplier
from faceloom.curation.selection.voice_sources import StoredVoiceSearch
from faceloom.curation.selection.window_judge import WindowJudge, WindowMeasure
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.shards.side_tables.analysis import VideoTables
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe


class VideoPipeline:
    """Selects the usable windows of one input video, and extracts them as samples.

    Call :meth:`select_windows` first, and then :meth:`extract` for each chosen window.

    The methods raise :class:`faceloom.video.errors.VideoError`, and pass on the errors of decoders and models.
    After an error, ``clock.current`` names the step that failed.

    Args:
        clip: The manifest entry to process.
        tools: The loaded face models. Pass only the canonical face to select from stored analysis without running a
            model. Such a pipeline cannot extract samples.
        config: The curation settings.
        clock: Records the time that each step takes.
        store: The cache of analysis results. Whatever it holds is not computed again.
        fields_of: Returns the reusable fields of a sample from an earlier build, given its id.
        trims: Windows that reviewers have trimmed by hand. They become samples even if they fail a rule, unless they cannot
            be extracted at all.
        export: Adds the exported clip to a draft while its frames are still in memory. The draft may later get a
            different clip id, or be dropped.
    """

    def __init__(
        self,
        clip: Clip,
        tools: FaceTools | CanonicalFace,
        config: CurationConfig,
        clock: StepClock,
        store: AnalysisStore | None = None,
        fields_of: SampleFieldsLoader | None = None,
        trims: Sequence[ReviewDecision] = (),
        export: Export | None = None,
    ) -> None:
        self.selection = WindowSelection()
        self.decoder: str | None = None
        """The name of the decoding library, for the video's ledger row. None until the analysis has got far enough."""
        self.on_shots: Callable[[list[list[AnalysedFaceTrack]]], None] = lambda _: None
        """Called with all face tracks of each shot. The selection keeps only some of them."""
        self._clip = clip
        self._tools = tools if isinstance(tools, FaceTools) else None
        self._canonical = tools.canonical if isinstance(tools, FaceTools) else tools
        self._config = config
        self._clock = clock
        self._store = store or AnalysisStore(clip.clip_id)
        self._videos = None if store is None else SampleVideoCache(store, fields_of)
        self._voices = StoredVoiceSearch(self._store, config.voice, prefers_file=bool(clip.prefer_audio_file))
        self._reviewer_trims = trims
        self._export = export
        self._readers = VideoReaders()
        self._extractor: SampleExtractor | None = None
        """Extracts the windows of :attr:`selection`. Each attempt gets a new one, which discards the drafts of the last."""
        self._sync: VideoSync | None = None
        """The lip sync of the present attempt."""
        # Each face track gets its own list of measures. With a store, they are wrapped so that their results are
        # cached.
        loaded_measures = None if self._tools is None else self._tools.measures(config)
        self._measures: Callable[[], Sequence[WindowMeasure]] = (
            partial(list, loaded_measures or ())
            if store is None
            else create_measure_factory(store, config, loaded_measures)
        )

    def select_windows(self, probed: Probe) -> WindowSelection:
        """Analyse the video, and select the windows that will become samples.

        Args:
            probed: The video's file, with its frame sizes and timestamps.
        """
        if probed.photo:
            return self._select_photo(probed)

        splitter = DamageSplitter(self._clip, probed, self._config.video, self._store, self._clock)
        return select_with_restarts(
            lambda intact, unread: self.select_from_segments(self._begin_attempt(intact, unread)),
            splitter,
            self._look_for_faces(splitter),
            self._store,
            self._config,
            self._clock,
            reads_every_frame=self._config.edits.find,  # Only the search for jump cuts needs every frame.
        )

    def select_from_segments(self, segments: Sequence[SourceSegment]) -> WindowSelection:
        """Go from a video's segments to its shots, people, landmarks, windows, crops and samples."""
        # A video that is too short for a full window may be allowed a lower `window.min_frames`.
        self._config = self._config.fit_to_take(_compute_duration_s(segments))
        self._extractor = self._create_extractor()
        self._sync = VideoSync(self._store, self._config, self._voices.resolve)
        reviewer_trims = ReviewerTrimApplier(self._reviewer_trims, self._config)
        create_trim_judge = partial(self._create_judge, all_statistics=True)
        tiled_shots: list[Sequence[TiledFaceTrack]] = []

        # Steps 1 to 4 run one shot at a time, so that its frames are still in memory for the next steps. But a shot is
        # too short to tell its lip sync, so a video with audio has all its faces tracked first.
        shots: Iterable[tuple[SegmentAnalyser, ShotAnalysis]] = self._analyse_shots(segments)
        if any(needs_video_sync(segment.probed, self._config) for segment in segments):
            shots = list(self._rehearse_shots(shots, has_one_segment=len(segments) == 1))
            with self._clock.step("sound"):
                self._sync.decide(track for _, shot in shots for track in shot.face_tracks)

        for analyser, shot in shots:
            # 5. Windows, and 6. their crops. The rules and measures judge a window as it is cropped. Without models, no
            # sample is extracted, so ``brief`` skips the fingerprints and the details of rejections.
            self._readers.switch_to(analyser.footage)
            tiled_face_tracks = list(tile_shot(shot, self._create_judge, brief=self._tools is None))
            tiled_shots.append(reviewer_trims.apply(shot, tiled_face_tracks, analyser, create_trim_judge))
        tiled_shots = [*relabel_margins(tiled_shots)]
        self.on_shots([[tiled.face_track for tiled in shot] for shot in tiled_shots])

        # 7. Samples: the windows within the video's limits. The caller encodes them one at a time, with `extract`.
        selection = select_every_second(self._clip, [tiled for shot in tiled_shots for tiled in shot], self._config)
        self.selection = replace(selection, tried_trims=reviewer_trims.refusals)
        return self.selection

    def _analyse_shots(self, segments: Sequence[SourceSegment]) -> Iterator[tuple[SegmentAnalyser, ShotAnalysis]]:
        """Yield each shot with its tracked faces, together with the analyser of its segment."""
        # 1. Segments, in chronological order.
        for segment in sorted(segments, key=lambda segment: segment.sampling.times_s[0]):
            analyser = self._create_analyser(segment)

            # 2. Shots.
            for found_shot in analyser.find_shots():
                # 3. The people in the shot.
                people = analyser.find_people(found_shot)

                # 4. Their landmarks.
                yield analyser, analyser.track_landmarks(people)
            self.decoder = FrameReader.decoder

    def _rehearse_shots(
        self, shots: Iterable[tuple[SegmentAnalyser, ShotAnalysis]], *, has_one_segment: bool
    ) -> Iterator[tuple[SegmentAnalyser, ShotAnalysis]]:
        """Pass the shots on, after doing the work on the pixels of those whose frames may leave the cache.

        This *rehearsal* selects the shot's windows without listening to the audio, and extracts them. The real
        selection, after the lip sync is decided, then finds the measures' results and the drafts, and decodes nothing.
        A rehearsal changes no result. It is skipped where it may be wasted: if the audio can change the windows, and for
        an export, whose early clips cannot be shifted.
        """
        measures = [measure for measure in self._measures() if isinstance(measure, StoredMeasure)]
        can_audio_change_windows = any(measure.reads_audio and measure.affects_windows for measure in measures)
        is_promising = self._store.source is not None and self._export is None and not can_audio_change_windows
        image_measures = [measure for measure in measures if not measure.reads_audio]

        for analyser, shot in shots:
            reader = analyser.footage.reader
            is_safe = has_one_segment and reader.has_cached(analyser.footage.segment.sampling.indices)
            for face_track in shot.face_tracks if is_promising and not is_safe else ():
                tracked_face = None if face_track.rejection else face_track.followed
                if tracked_face and reader.has_cached(face_track.sampling.indices[:1]):
                    # Work on copies, because a tracked face remembers crops and overlays, and a shot its other people.
                    others = replace(shot).list_others(face_track)
                    judge = self._create_face_judge(face_track, replace(tracked_face), others, image_measures)
                    with self._store.hold_back(), self._clock.step("motion"):
                        tile_face_track(judge, brief=True)
            yield analyser, shot

    def extract(self, chosen: ChosenWindow, clock: StepClock) -> Draft:
        """Crop and encode one window of :attr:`selection`, and return its draft. The time is recorded in ``clock``."""
        assert self._extractor is not None
        return self._extractor.extract(chosen, self.selection, clock)

    def get_reader(self, probed: Probe) -> FrameReader:
        """Return a frame reader for one segment. If its reader from the analysis is left, frames may be cached."""
        return self._readers.get_frame_reader(probed)

    def get_analysis_tables(self) -> VideoTables:
        """Return the analysis tables to save with the dataset.

        For a video with transparency, only the embeddings are returned. Transparency is only detected during decoding, so
        a later build must decode such a video again.
        """
        return {
            name: rows
            for name, rows in self._store.to_tables().items()
            if name == FACE_TRACK_EMBEDDINGS_TABLE.name or not self._readers.has_transparency
        }

    def _look_for_faces(self, splitter: DamageSplitter) -> FacelessSpanSkipper | None:
        """Find the spans of the video that have no usable face, or return None if all of it is to be analysed."""
        config = self._config

        # Stills (``people.short_shots``) can come from a face that is shown too briefly for the sparse search.
        if config.people.short_shots:
            return None
        if self._tools is None or (segment := splitter.sole_segment) is None:
            return None

        # A video that fails a rule on its size, length or tags is not decoded at all.
        config = config.fit_to_take(segment.statistics["duration_s"])
        statistics = segment.statistics | self._get_tag_statistics(segment.probed)
        del statistics["repeated_share"]  # This is judged per shot.
        if first_failure(statistics, config):
            return None
        with self._clock.step("census"):
            return FacelessSpanSkipper(
                segment,
                self._tools.finder,
                config,
                self._store,
                trims=self._reviewer_trims,
                is_inspected=splitter.is_inspected,
            )

    def _begin_attempt(self, intact: Sequence[SourceSegment], unread: Sequence[SourceSegment]) -> list[SourceSegment]:
        """Save the segments in the store, and return them in the order for :meth:`select_from_segments`."""
        # If no window is selected, the first segment supplies the rejection reason. Put the unread segments first if no
        # intact segment is long enough for a window, so that their reason is given.
        has_room = any(len(segment.sampling.indices) >= self._config.window.min_frames for segment in intact)
        segments = [*intact, *unread] if has_room else [*unread, *intact]
        for segment in segments:
            # With ``voice.find``, a rule rejects files that have audio but no video. This file has frames, so it
            # passes.
            if self._config.voice.find:
                segment.statistics["audio_only"] = 0.0
            segment.statistics.update(self._get_tag_statistics(segment.probed))

            # Store the segment with the source's checksum, from which a later build can tell whether the file has changed.
            self._store.record_result(SEGMENTS, [segment.sampling.times_s], (self._store.source or "", segment))

        # An earlier attempt may have been interrupted by interlacing or damage, so its frames must not be used.
        self._readers.forget_segments()
        return segments

    def _select_photo(self, probed: Probe) -> WindowSelection:
        """Detect the faces in a source that is a photo, and return its selection."""
        assert self._tools is not None
        with self._clock.step("census"):
            faces = analyse_photo(self._clip, probed, self._store, self._tools, self._config)
        selection = select_photo(self._clip, faces, self._config)
        return replace(selection, statistics={**selection.statistics, **self._get_tag_statistics(probed)})

    def _get_tag_statistics(self, probed: Probe) -> dict[str, float]:
        """Return the statistics from the file's metadata, such as a slow-motion tag, if ``video.vet`` is on."""
        return probed.tags if probed.tags and self._config.video.vet else {}

    def _create_analyser(self, segment: SourceSegment) -> SegmentAnalyser:
        """Create the object that detects and tracks the faces in ``segment``. This may free the previous one's frames."""
        export_fps = None if self._export is None else self._config.export.fps
        footage = SegmentReader(segment, self._store, self._tools, self._config, self._clock, export_fps)
        self._readers.switch_to(footage)
        return SegmentAnalyser(self._clip, footage, self._canonical, self._config, self._clock, self._predict_faults)

    def _predict_faults(self, face_track: AnalysedFaceTrack, person: PersonInShot) -> list[RuleFailure] | None:
        """Check from the sparse face detections whether tracking this face track would be wasted work.

        Returns:
            The rejection reason for each frame if no window can pass, or None if the face track must be tracked.
        """
        if ReviewerTrimApplier(self._reviewer_trims, self._config).touches(face_track):
            return None
        return predict_rule_failures(face_track, person, self._canonical, self._config)

    def _create_judge(
        self, face_track: AnalysedFaceTrack, others: Iterable[Shot], all_statistics: bool = False
    ) -> WindowJudge:
        """Create the object that applies the rules and measures to the windows of ``face_track``.

        Args:
            face_track: The tracked face.
            others: The other people in the same shot.
            all_statistics: Run every measure, even after a rule has failed.
        """
        assert face_track.followed is not None
        assert self._sync is not None
        sync = self._sync.find_decision(face_track)
        return self._create_face_judge(face_track, face_track.followed, others, self._measures(), sync, all_statistics)

    def _create_face_judge(
        self,
        face_track: AnalysedFaceTrack,
        tracked_face: TrackedFace,
        others: Iterable[Shot],
        measures: Sequence[WindowMeasure],
        sync: SyncDecision | None = None,
        all_statistics: bool = False,
    ) -> WindowJudge:
        """Create a judge as :meth:`_create_judge` does, for a given copy of the track's face, measures and lip sync."""
        assert self._readers.current is not None
        assert self._extractor is not None
        reader = self._readers.current.reader
        extract_early = partial(self._extractor.extract_early, face_track)
        # The prober looks for overlays in the final crop, and may move the crop. It must not move a reviewer's crop,
        # which is judged with `all_statistics`.
        prober = None
        if needs_overlay_probe(self._config) and tracked_face.overlays is not None and not all_statistics:
            overlay_model = None if self._tools is None else self._tools.probe
            prober = CropProber(tracked_face, reader, self._store, overlay_model, self._config)
        return WindowJudge(
            tracked_face,
            face_track.segment.probed,
            reader,
            face_track.statistics,
            measures,
            self._config,
            self._clock,
            all_statistics=all_statistics,
            others=others,
            resolve_voice_source=self._voices.resolve,
            sync=sync,
            on_taken=extract_early,
            prober=prober,
        )

    def _create_extractor(self) -> SampleExtractor:
        """Create the object that extracts windows as drafts."""
        return SampleExtractor(
            self._clip,
            self._tools,
            self._config,
            self._clock,
            readers=self._readers,
            videos=self._videos,
            reviewer_trims=self._reviewer_trims,
            export=self._export,
        )


def _compute_duration_s(segments: Sequence[SourceSegment]) -> float:
    """Return the duration of the video that consists of ``segments``."""
    if len(segments) == 1:
        return segments[0].statistics["duration_s"]
    return float(max(segment.end_s for segment in segments) - min(segment.sampling.times_s[0] for segment in segments))
