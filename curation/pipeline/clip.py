"""Run one input clip through the three phases of curation: analyse its faces, select windows, and cut samples.

This module uses the following terms:

- A *part* is a run of frames with one frame size and no damage.
- A *lane* is one person's face, tracked through one shot.
- A *window* is a range of frames in a lane that can become a training sample.
- A *draft* is a sample that has been cut and encoded, but has no optical flow or face tokens yet.
- *Face tokens* are the embedding of the person's face on which the model is conditioned.
- A *rule* is a filter on statistics, and a *measure* is a plug-in that computes statistics of a window.
- The *store* caches the clip's analysis between builds. Selection can be repeated from it alone, without the footage.
- The *census* is face detection on sparse frames, which precedes the tracking.

There are two modes of selection. With ``window.tile``, ``character.each`` or a face box in the manifest, every shot is
filled with windows. Otherwise only the best few windows of the main person are chosen.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import dropwhile

import numpy as np

from faceloom.curation.analysis.combs import Combed, InterlacingCheck
from faceloom.curation.analysis.damage import DamageSplitter
from faceloom.curation.analysis.first_look import SKIPPED_KEY
from faceloom.curation.analysis.lanes import AnalysedLane, RuleFailure, SegmentAnalyser
from faceloom.curation.analysis.parts import SourceSegment, split_into_segments
from faceloom.curation.analysis.people import PersonInShot
from faceloom.curation.analysis.photos import analyse_photo
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.store.tables import LANE_EMBEDDINGS_TABLE, PARTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.best_windows.analyse import analyse_as_single_lane
from faceloom.curation.best_windows.select import select_best, select_best_across_segments
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.cutting.drafts import Draft, Export, cut_draft, video_inputs
from faceloom.curation.cutting.videos import SampleFieldsLoader, SampleVideoCache
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.view import Shot
from faceloom.curation.pipeline.skipping import FacelessSpanSkipper, relabel_margins
from faceloom.curation.planning.model_files import needs_overlay_probe
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.cuts import ReviewerCutApplier
from faceloom.curation.selection.every_second import TiledLane, select_every_second, tile_shot
from faceloom.curation.selection.hearings import resolve_voice_source
from faceloom.curation.selection.hopeless import predict_rule_failures
from faceloom.curation.selection.judging import WindowJudge, WindowMeasure
from faceloom.curation.selection.measures import create_measure_factory
from faceloom.curation.selection.photos import select_photo
from faceloom.curation.selection.probing import CropProber
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.shards.format.ledger_columns import CUT_COLUMN
from faceloom.shards.schema import EYES_OPEN_KEY, TOKENS_FROM_KEY
from faceloom.shards.side_tables.analysis import ClipTables
from faceloom.video.probe import FrameReader, Probe, VideoError
from faceloom.video.shared_reader import SharedReader

_MAX_EARLY_DRAFTS = 32
"""The number of drafts that may be held in memory before the selection is final. Each takes a few MB."""


def selects_all_windows(clip: Clip, config: CurationConfig) -> bool:
    """Return whether every shot of ``clip`` is filled with windows.

    Otherwise, only the best few windows of the main person are selected.
    """
    return config.fills_shots or clip.box is not None


class ClipPipeline:
    """Selects the usable windows of one input clip, and cuts them into samples.

    Call :meth:`select_windows` first, and then :meth:`cut` for each chosen window.

    The methods raise :class:`faceloom.video.probe.VideoError`, and pass on the errors of decoders and models.
    After an error, ``clock.current`` names the step that failed, and :attr:`selection` and :attr:`decoder` hold the
    results so far.

    Args:
        clip: The manifest entry to process.
        tools: The loaded face models. Pass only the canonical face to select from stored analysis without running a
            model. Such a pipeline cannot cut samples.
        config: The curation settings.
        clock: Records the time that each step takes.
        store: The cache of analysis results. Whatever it holds is not computed again.
        fields_of: Returns the reusable fields of a sample from an earlier build, given its id.
        cuts: Windows that reviewers have cut by hand. They become samples even if they fail a rule, unless they cannot
            be cut at all. They are ignored unless :func:`selects_all_windows`.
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
        cuts: Sequence[ReviewDecision] = (),
        export: Export | None = None,
    ) -> None:
        self._early_drafts: dict[tuple[AnalysedLane, int, int], Draft] = {}
        """Drafts that were cut during selection, keyed by lane, start frame and stop frame."""
        self.selection = WindowSelection()
        self._reviewer_cuts = cuts
        self._export = export
        self.decoder: str | None = None
        """The name of the decoding library, for the clip's result row. None until the analysis has got far enough."""
        self.on_shots: Callable[[list[list[AnalysedLane]]], None] = lambda _: None
        """Called with all lanes of each shot if :func:`selects_all_windows`. The selection keeps only some of them."""
        self._clip = clip
        self._config = config
        self._clock = clock
        self._store = store or AnalysisStore(clip.clip_id)
        if self._store.footage:  # Without the footage, stored tracks are used in whichever format they have.
            self._store.compact = config.analysis.compact
        self._tools = tools if isinstance(tools, FaceTools) else None
        self._canonical = tools.canonical if isinstance(tools, FaceTools) else tools
        self._videos = None if store is None else SampleVideoCache(store, fields_of)
        """Finds encoded videos of an earlier build that can be reused."""
        self._footage: SegmentReader | None = None
        """Reads the part that is being analysed. Only this part and the ``_piece_readers`` have frames in memory."""
        self._piece_readers: list[SharedReader] = []
        """The readers of the pieces into which skipping has split the clip. They share one cache."""
        self._was_transparent = False
        self._first_samples: dict[tuple[AnalysedLane, int, bool], ChosenWindow] = {}
        """The first sample that was cut, keyed by lane, shot number and whether the eyes are open."""
        # Each lane gets its own list of measures. With a store, they are wrapped so that their results are cached.
        loaded_measures = None if self._tools is None else self._tools.measures(config)
        self._measures: Callable[[], Sequence[WindowMeasure]] = (
            partial(list, loaded_measures or ())
            if store is None
            else create_measure_factory(store, config, loaded_measures)
        )

    def select_windows(self, probed: Probe, all_statistics: bool = False) -> WindowSelection:
        """Analyse the clip, and select the windows that will become samples.

        Args:
            probed: The clip's file, with its frame sizes and timestamps.
            all_statistics: Keep computing statistics after a rule has failed. Ignored if :func:`selects_all_windows`.
        """
        if probed.photo:
            return self._select_photo(probed)

        # ``video.salvage`` keeps the intact parts of a damaged video. Without it, no damage is searched for.
        if not self._config.video.salvage:
            with self._clock.step("probe"):
                parts = split_into_segments(self._clip, probed, self._config.video)
            return self._deinterlace_and_select(parts, (), all_statistics)

        splitter = DamageSplitter(self._clip, probed, self._config.video, self._store, self._clock)
        if (skipper := self._look_for_faces(splitter)) is None:
            return self._salvage_and_select(splitter, all_statistics)

        selection = self._select_without_skipped(skipper) if skipper.skipped else None
        selection = selection or self._salvage_and_select(splitter, all_statistics)
        skipper.record_spans()
        return selection

    def _look_for_faces(self, splitter: DamageSplitter) -> FacelessSpanSkipper | None:
        """Find the spans of the clip that have no usable face, or return None if all of it is to be analysed."""
        config = self._config

        # Stills (``people.short_shots``) can come from a face that is shown too briefly for the sparse search.
        if config.history.fixes < 2 or not selects_all_windows(self._clip, config) or config.people.short_shots:
            return None
        if self._tools is None or (part := splitter.sole_part) is None:
            return None

        # A clip that fails a rule on its size, length or tags is not decoded at all.
        config = config.fit_to_take(part.statistics["duration_s"])
        statistics = part.statistics | self._get_tag_statistics(part.probed)
        del statistics["repeated_share"]  # This is judged per shot.
        if first_failure(statistics, config):
            return None
        with self._clock.step("census"):
            return FacelessSpanSkipper(
                part,
                self._tools.finder,
                config,
                self._store,
                cuts=self._reviewer_cuts,
                is_inspected=splitter.is_inspected,
            )

    def _select_without_skipped(self, skipper: FacelessSpanSkipper) -> WindowSelection | None:
        """Select windows from the spans that have a usable face. Return None if these turn out to be damaged."""
        with suppress(VideoError):  # The borrowed frames end at the damage, which raises this error.
            selection = self._deinterlace_and_select(skipper.analysed, skipper.skipped, all_statistics=False)
            with self._clock.step("probe"):
                if skipper.confirm_clean():
                    return selection
        self._store.clear()
        return None

    def _salvage_and_select(self, splitter: DamageSplitter, all_statistics: bool) -> WindowSelection:
        """Select windows from the intact parts of the clip."""
        # Some damage shows only during decoding. So that clean footage is decoded only once, first assume that there is
        # none, and analyse the frames that the search for damage decodes.
        if (clean_part := splitter.lend_clean_part()) is not None:
            with suppress(VideoError):  # The borrowed frames end at the damage, which raises this error.
                selection = self._deinterlace_and_select([clean_part], (), all_statistics)
                if splitter.confirm_clean():
                    return selection

            # There was damage after all, so discard what the attempt has stored, and analyse the intact parts afresh.
            self._store.clear()

        intact, damaged = splitter.split()
        selection = self._deinterlace_and_select(intact, damaged, all_statistics)
        splitter.record_damage()
        return selection

    def _deinterlace_and_select(
        self, intact: Sequence[SourceSegment], unread: Sequence[SourceSegment], all_statistics: bool
    ) -> WindowSelection:
        """Select windows from the parts of the clip. With ``video.decomb``, interlaced parts are deinterlaced first.

        Args:
            unread: The parts that are only rejected, because they are damaged or have no usable face.
        """
        check = InterlacingCheck(
            intact, self._store, decomb=self._config.video.decomb, kept_mib=self._config.run.face.kept_mib
        )

        # To save a pass over progressive footage, first check the frames while the analysis decodes them. A watched
        # part raises ``Combed`` if it turns out to be interlaced. The results so far then came from the wrong pixels,
        # and are discarded. ``watch_parts`` returns None if the check is off or must run beforehand. The analysis is
        # relied on to read every frame only if it searches for jump cuts (``edits.find``) and fills every shot with
        # windows.
        reads_every_frame = self._config.edits.find and selects_all_windows(self._clip, self._config)
        if (watched_parts := check.watch_parts(reads_every_frame)) is not None:
            with suppress(Combed):
                return self.select_from_segments(self._begin_attempt(watched_parts, unread), all_statistics)
            self._store.clear()

        return self.select_from_segments(self._begin_attempt(check.deinterlace_parts(), unread), all_statistics)

    def _begin_attempt(self, intact: Sequence[SourceSegment], unread: Sequence[SourceSegment]) -> list[SourceSegment]:
        """Save the parts in the store, and return them in the order for :meth:`select_from_segments`."""
        # If no window is selected, the first part supplies the rejection reason. Put the unread parts first if no
        # intact part is long enough for a window, so that their reason is given.
        has_room = any(len(part.sampling.indices) >= self._config.window.min_frames for part in intact)
        parts = [*intact, *unread] if has_room else [*unread, *intact]
        for part in parts:
            # With ``voice.find``, a rule rejects files that have audio but no video. This file has frames, so it
            # passes.
            if self._config.voice.find:
                part.statistics["audio_only"] = 0.0
            part.statistics.update(self._get_tag_statistics(part.probed))

            # Store the part with the source's checksum, from which a later build can tell whether the file has changed.
            self._store.record_result(PARTS, [part.sampling.times_s], (self._store.source or "", part))
        # Discard the drafts of an earlier attempt that was interrupted by interlacing or damage.
        self._early_drafts.clear()
        self._piece_readers.clear()
        return parts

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

    def select_from_segments(self, parts: Sequence[SourceSegment], all_statistics: bool = False) -> WindowSelection:
        """Select the windows of a clip that is already split into ``parts``.

        Unless :func:`selects_all_windows`, the first part supplies the rejection reason if no window is selected, so it
        should normally be the longest. See :meth:`select_windows` for ``all_statistics``.
        """
        total_s = max(part.end_s for part in parts) - min(part.sampling.times_s[0] for part in parts)
        # A clip that is too short for a full window may be allowed a lower `window.min_frames`.
        self._config = self._config.fit_to_take(total_s if parts[1:] else parts[0].statistics["duration_s"])
        if selects_all_windows(self._clip, self._config):
            self.selection = self._select_all_windows(sorted(parts, key=lambda part: part.sampling.times_s[0]))
        else:
            self.selection = self._select_best_windows(parts, all_statistics)
        return self.selection

    def cut(self, chosen: ChosenWindow, clock: StepClock) -> Draft:
        """Crop and encode one window of :attr:`selection`, and return its draft. The time is recorded in ``clock``."""
        draft = self._pop_early_draft(chosen)
        if draft is None:
            self._plan_decoding(chosen)
            draft = self._make_draft(chosen.clip, chosen.lane, chosen.window, clock, self._videos)

        # A window that a reviewer has cut carries the id of that decision among its text results.
        if reviewer_cut := next(
            (cut for cut in self._reviewer_cuts if cut.id == chosen.window.texts.get(CUT_COLUMN)), None
        ):
            draft.meta[CUT_COLUMN] = {"id": reviewer_cut.id, "crop": reviewer_cut.crop}

        # With `face.per=shot`, face tokens are computed once for each person and shot, and other samples refer to them.
        face_config = self._config.face
        if (
            face_config.per == "shot"
            and face_config.encoder != "none"
            and (token_source := self._find_token_source(chosen, draft)) is not chosen
        ):
            draft.meta[TOKENS_FROM_KEY] = token_source.clip.clip_id
        return draft

    def get_reader(self, probed: Probe) -> FrameReader:
        """Return a frame reader for one part. If its reader from the analysis is left, frames may be cached."""
        readers = [*self._piece_readers, *([] if self._footage is None else [self._footage.reader])]
        return next((reader for reader in readers if reader.probe is probed), None) or FrameReader(probed)

    def get_analysis_tables(self) -> ClipTables:
        """Return the analysis tables to save with the dataset.

        For a video with transparency, only the embeddings are returned. Transparency is only detected during decoding, so
        a later build must decode such a video again.
        """
        transparent = self._was_transparent or (self._footage is not None and self._footage.has_transparency)
        return {
            name: rows
            for name, rows in self._store.to_tables().items()
            if name == LANE_EMBEDDINGS_TABLE.name or not transparent
        }

    def _find_token_source(self, chosen: ChosenWindow, draft: Draft) -> ChosenWindow:
        """Return the sample whose face tokens ``chosen`` should use, which may be ``chosen`` itself.

        This is the first sample with open eyes that was cut from the same lane and shot. Until there is one, the first
        sample with closed eyes is used.
        """
        assert chosen.lane.followed is not None
        # After a jump cut, the same lane may show a different person, so tokens are never shared across one.
        shots = chosen.lane.followed.shots(self._config.character.max_gap)
        shot_key = chosen.lane, sum(start <= chosen.window.start for start, _ in shots)

        # Register this sample if it is the first of its kind. The second entry of the key is the number of the shot.
        first_sample = self._first_samples.setdefault((*shot_key, draft.meta.get(EYES_OPEN_KEY, True)), chosen)
        return self._first_samples.get((*shot_key, True), first_sample)

    def _make_draft(
        self, clip: Clip, lane: AnalysedLane, window: Candidate, clock: StepClock, videos: SampleVideoCache | None
    ) -> Draft:
        """Cut ``window`` into a draft, and add the exported clip if there is an export."""
        assert self._tools is not None
        probed = lane.part.probed
        reader = self.get_reader(lane.part.probed)
        draft = cut_draft(
            clip, window, reader, probed, lane.sampling, self._tools.smirk, self._config, clock, lane.panel, videos
        )
        return draft if self._export is None else self._export(draft, probed, reader, clock)

    def _cut_early(self, lane: AnalysedLane, window: Candidate) -> None:
        """Cut a window as soon as it is accepted, to avoid decoding its frames a second time.

        The measures have just decoded these frames. If the part does not fit into memory, they would be evicted before
        :meth:`cut` is called.
        """
        assert self._footage is not None
        reader = self._footage.reader
        window_config = self._config.window
        part_frames = lane.part.sampling.indices
        # With these settings, an accepted window may still be extended or dropped, which would waste the draft. The
        # last condition means that the part may hold more windows than ``window.most`` allows.
        may_change = (
            window_config.longer_s
            or window_config.per_minute
            or window_config.most * window_config.min_frames < len(part_frames)
        )
        if (
            self._tools is None
            or may_change
            or len(self._early_drafts) >= _MAX_EARLY_DRAFTS
            or reader.has_cached(part_frames)
        ):
            return
        # If the window was not decoded at all, cutting it later costs no more than cutting it now.
        if not reader.has_cached(_get_source_frames(lane, window)[:1]):
            return
        window = replace(window, statistics={**lane.statistics, **window.statistics})

        # If an earlier build has this video, `cut` reuses it, and an early draft would save nothing.
        if self._videos is None or not self._videos.has(self._get_video_key(lane, window)):
            reader.plan_windows(_get_source_frames(lane, window))
            # An error here would fail the whole clip. `cut` will hit it again, and there it fails only this window.
            with suppress(Exception):
                draft = self._make_draft(self._clip, lane, window, self._clock, None)
                self._early_drafts[lane, window.start, window.stop] = draft

    def _pop_early_draft(self, chosen: ChosenWindow) -> Draft | None:
        """Remove and return the draft that :meth:`_cut_early` made for ``chosen``, or return None if there is none."""
        clip = chosen.clip
        lane = chosen.lane
        window = chosen.window
        # A reviewer's cut may have a different crop, so it never uses an early draft.
        if (
            CUT_COLUMN in window.texts
            or (draft := self._early_drafts.pop((lane, window.start, window.stop), None)) is None
        ):
            return None
        # The sample's final ids were not yet known when the draft was cut.
        draft.meta.update(clip_id=clip.clip_id, person_id=clip.person_id)
        if clip.may_show is not None:
            draft.meta["may_show"] = clip.may_show
        if self._videos is not None:
            video = draft.fields["video.mp4"]
            self._videos.record_video(self._get_video_key(lane, window), clip.clip_id, video, draft.meta["audio"])
        return draft

    def _get_video_key(self, lane: AnalysedLane, window: Candidate) -> dict[str, object]:
        """Return everything that determines the encoded video of ``window``. It is the key for reusing that video."""
        return video_inputs(window, lane.part.probed, lane.sampling, self._config)

    def _plan_decoding(self, chosen: ChosenWindow) -> None:
        """Tell the reader which frames to keep, so that overlapping samples and their exports are decoded only once."""
        footage = self._footage
        if footage is not None and chosen.lane.part is footage.part:
            chosen_frames = _get_source_frames(chosen.lane, chosen.window)

            # Of this sample and those after it, list the ones in this part that start within this sample.
            remaining = dropwhile(lambda other: other is not chosen, self.selection.chosen)
            windows = (
                _get_source_frames(other.lane, other.window) for other in remaining if other.lane.part is footage.part
            )
            footage.reader.plan_windows(
                *(frames for frames in windows if chosen_frames[0] <= frames[0] <= chosen_frames[-1])
            )

    def _select_all_windows(self, parts: Sequence[SourceSegment]) -> WindowSelection:
        """Fill the shots of every tracked person with windows, and then apply the reviewers' cuts."""
        tiled_shots: list[Sequence[TiledLane]] = []
        cutter = ReviewerCutApplier(self._reviewer_cuts, self._config)
        for analyser in map(self._create_analyser, parts):
            for shot in analyser.analyse_shots():
                # Without models, no sample is cut, so ``brief`` skips the fingerprints and the details of rejections.
                tiled_lanes = list(tile_shot(shot, self._create_judge, brief=self._tools is None))
                tiled_shots.append(
                    cutter.apply(shot, tiled_lanes, analyser, partial(self._create_judge, all_statistics=True))
                )
            self.decoder = FrameReader.decoder
        tiled_shots = [*relabel_margins(tiled_shots)]
        self.on_shots([[tiled.lane for tiled in shot] for shot in tiled_shots])
        all_lanes = [tiled for shot in tiled_shots for tiled in shot]
        return replace(select_every_second(self._clip, all_lanes, self._config), tried_cuts=cutter.refusals)

    def _select_best_windows(self, parts: Sequence[SourceSegment], all_statistics: bool) -> WindowSelection:
        """Select the best windows of the main person in each part, and then the best among all parts."""
        part_selections: list[WindowSelection] = []
        for part in parts:
            # Only the first part is measured in full, and only its progress is visible in `self.selection`.
            measure_all = all_statistics and not part_selections
            create_judge = partial(self._create_judge, all_statistics=measure_all)
            selection = WindowSelection()

            # Both generators yield their result again after each step, so that an error loses only that step. The last
            # selection is the part's final one.
            for analysis in analyse_as_single_lane(self._create_analyser(part), measure_all):
                for selection in select_best(
                    self._clip, analysis, create_judge, self._config, self._clock, measure_all
                ):
                    if not part_selections:
                        self._record_progress(selection)
            part_selections.append(selection)
        return self._record_progress(
            select_best_across_segments(self._clip, part_selections, self._config)
            if len(part_selections) > 1
            else part_selections[0]
        )

    def _record_progress(self, selection: WindowSelection) -> WindowSelection:
        """Save and return ``selection``, so that the caller can still read it if a later step raises."""
        self.selection = selection

        # The census is the first step of the analysis that decodes frames.
        self.decoder = FrameReader.decoder if selection.lane and selection.lane.census else None
        return selection

    def _create_analyser(self, part: SourceSegment) -> SegmentAnalyser:
        """Create the object that detects and tracks the faces in ``part``.

        This frees the previous part's frames, unless both are pieces around a skipped span.
        """
        self._was_transparent |= self._footage is not None and self._footage.has_transparency
        export_fps = None if self._export is None else self._config.export.fps
        self._footage = SegmentReader(part, self._store, self._tools, self._config, self._clock, export_fps)

        # A piece's deinterlacing plan covers only its own frames, so such a piece cannot share a cache.
        if SKIPPED_KEY in part.statistics and part.probed.combing is None:
            if self._piece_readers:
                self._footage.reader.take_over_cache(self._piece_readers[-1])
            self._piece_readers.append(self._footage.reader)
        else:
            self._piece_readers.clear()
        return SegmentAnalyser(
            self._clip, self._footage, self._canonical, self._config, self._clock, self._predict_faults
        )

    def _predict_faults(self, lane: AnalysedLane, person: PersonInShot) -> list[RuleFailure] | None:
        """Check from the sparse face detections whether tracking this lane would be wasted work.

        Returns:
            The rejection reason for each frame if no window can pass, or None if the lane must be tracked.
        """
        if not self._config.analysis.skip_hopeless or ReviewerCutApplier(self._reviewer_cuts, self._config).touches(
            lane
        ):
            return None
        return predict_rule_failures(lane, person, self._canonical, self._config)

    def _create_judge(self, lane: AnalysedLane, others: Iterable[Shot], all_statistics: bool = False) -> WindowJudge:
        """Create the object that applies the rules and measures to the windows of ``lane``.

        Args:
            lane: The tracked face.
            others: The other people in the same shot.
            all_statistics: Run every measure, even after a rule has failed.
        """
        assert lane.followed is not None
        assert self._footage is not None
        measures = self._measures()
        find_voice = partial(resolve_voice_source, self._store, self._config.voice)
        cut_early = partial(self._cut_early, lane)
        # The prober looks for overlays in the final crop, and may move the crop. It must not move a reviewer's crop,
        # which is judged with `all_statistics`.
        prober = None
        if needs_overlay_probe(self._config) and lane.followed.overlays is not None and not all_statistics:
            overlay_model = None if self._tools is None else self._tools.probe
            prober = CropProber(lane.followed, self._footage.reader, self._store, overlay_model, self._config)
        return WindowJudge(
            lane.followed,
            lane.part.probed,
            self._footage.reader,
            lane.statistics,
            measures,
            self._config,
            self._clock,
            all_statistics=all_statistics,
            others=others,
            hear=find_voice,
            on_taken=cut_early,
            prober=prober,
        )


def _get_source_frames(lane: AnalysedLane, window: Candidate) -> np.ndarray:
    """Return the indices in the source video of the window's frames."""
    return lane.sampling.indices[window.start : window.stop]
