"""Define the workers of a curation run, as classes that keep their models loaded and as actors made from them.

A face worker analyses a video, chooses its windows, and encodes a draft of each. A flow worker finishes a draft. Both
return decisions.

Each call processes one video, or in the flow pool one window, so that a crash has exactly one suspect. An exception
becomes the outcome ``failed``, unless the machine is to blame. Workers pass samples on as encoded bytes of a few MB,
never as frames.

Each window has its own decision. The first (``window`` is 0) has that of the manifest entry, and the others name that
entry in ``of_clip``. A *probe* holds the properties of an opened video file.
"""

import traceback
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import starmap
from typing import TYPE_CHECKING, Any

import cv2

from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.execution.measure_pool import call_measure_pool, compute_max_wait_s
from faceloom.curation.execution.self_test import check_video
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.extraction.finish import CannotLoad, FlowTools, LateFlowTools, finish
from faceloom.curation.extraction.shared_tokens import EncodedFields
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.folders.photos import has_animation
from faceloom.curation.pipeline.allowance import check_video_duration, compute_extra_deadline_s
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.pipeline.fetch import LastSourceCache, LocalSource
from faceloom.curation.pipeline.migrations.carried_samples import CarriedSample, Sample, carry_samples
from faceloom.curation.pipeline.reuse import ReusableAnalysis
from faceloom.curation.pipeline.reuse_tally import VideoReuse
from faceloom.curation.planning.model_files import face_weights
from faceloom.curation.planning.worker_memory import size_face_pool
from faceloom.curation.rules.outcome import Failed, Kept, Outcome
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection
from faceloom.runtime.failures import message_of, raise_if_machine_fault
from faceloom.runtime.pools.gpus import make_gpu_actor
from faceloom.runtime.pools.memory_limit import resident_mib
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.shards.side_tables.analysis import VideoTables
from faceloom.storage.file_kinds import ANIMATED_IMAGE_MESSAGE
from faceloom.storage.outage import OutageError
from faceloom.storage.transfers import attempts
from faceloom.video.audio.audio_file import has_only_audio
from faceloom.video.errors import FetchError, NotFootageError, NoVideoStreamError, SourceChangedError, UnpairedError
from faceloom.video.probe import Probe
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node

if TYPE_CHECKING:
    from faceloom.curation.execution.early_extraction import EarlyExtractionHook


class FaceWork:
    """A face worker, which does everything from opening a source file to encoding the videos of its samples.

    Args:
        earlier: An earlier build whose analysis and encoded samples are reused.
        mailbox: The actor through which the measures on GPUs are called, if the run has a measure pool.
        early_extractor: Extracts the clips of an export while their frames are still in memory.
        make_finisher: Creates the object that finishes drafts in this worker, if the run has no flow pool.
    """

    _opened: tuple[LocalSource, StepClock] | None = None
    """The source that :meth:`allowance_s` opened, and its clock. :meth:`decide` then need not fetch and probe it again."""

    _outage: OutageError | None = None
    """The storage outage that :meth:`allowance_s` met. It is raised again, as an immediate retry would use up the
    deadline.
    """
    _clip: Clip
    """The video that is being processed."""
    _earlier: ReusableAnalysis | None = None
    _early_extractor: "EarlyExtractionHook | None" = None
    _finisher: "FlowWork | None" = None
    """Finishes drafts in a run without a flow pool. Ray then gets finished samples in place of drafts."""
    _analysis: VideoTables | None = None
    """The analysis of the video that was processed last, if it is to be stored."""

    def __init__(
        self,
        config: CurationConfig,
        earlier: ReusableAnalysis | None = None,
        mailbox: Any = None,
        early_extractor: "EarlyExtractionHook | None" = None,
        make_finisher: "Callable[[], FlowWork] | None" = None,
    ) -> None:
        # Workers already run in parallel. Threads of their own would only compete for the same CPUs.
        cv2.setNumThreads(1)
        check_video()  # This node may have other libraries than the driver.
        if config.landmarks.backend == "smirk" or config.census.detector != "blazeface" or config.sound.syncnet:
            import torch

            torch.set_num_threads(1)  # The thread count may also change the last bits of a model's output.
        self._config = config
        self._earlier = earlier
        self._early_extractor = early_extractor
        bring_to_node(face_weights(config))

        # The lambda reads `self._clip` at each call, to name the current video.
        call_pool = None if mailbox is None else lambda *request: call_measure_pool(mailbox, self._clip, *request)
        self._tools = FaceTools.load(model_path("face_landmarker", "census"), config, call_pool)
        self._finisher = make_finisher() if make_finisher else None

    @cached_property
    def _sources(self) -> LastSourceCache:
        """The cache of the last source file, which consecutive segments of one source share."""
        return LastSourceCache(self._config.storage)

    def allowance_s(self, clip: Clip) -> float:
        """Open a video, and return the seconds that :meth:`decide` may take for it on top of the usual deadline.

        They cover the time that fetching took, the size of the video, which is known only once it is open, and waiting
        for the measure pool. If the video cannot be opened, only the time for fetching is returned.
        """
        clock = StepClock()
        source = self._sources.open(clip)
        self._opened = (source, clock)
        self._outage = None
        try:
            path = source.path(clock)
            with clock.step("probe"):
                probed = self._sources.probe(path, photos=self._config.people.find)
            self._with_audio(clip, probed, clock)
            allowed_s = compute_extra_deadline_s(clip, probed, self._config) + compute_max_wait_s(self._config)
        except (Exception, OutageError) as error:
            self._outage = error if isinstance(error, OutageError) else None
            return clock.wall_s.get("fetch", 0.0)  # decide() meets the same error and reports it.
        return clock.wall_s.get("fetch", 0.0) + allowed_s

    def decide(self, clip: Clip) -> list[tuple[Decision, Draft | None]]:
        """Process a video, and return its decisions, each with its draft.

        A video that passes gives one pair per chosen window. A rejected or failed video gives a single pair. The draft
        is None unless the decision is ``kept``.
        """
        return list(self.decisions(clip))

    def decisions(self, clip: Clip) -> Generator[tuple[Decision, Draft | None]]:
        """Yield a video's decisions and drafts, reusing the source that :meth:`allowance_s` has opened for it.

        A storage outage that it met there is raised again. If the entry is a whole source, the cached file is released
        at the end.
        """
        opened = self._opened
        self._opened = None
        if opened is None or opened[0].clip != clip:
            opened = self._sources.open(clip), StepClock()
        elif self._outage is not None:
            raise self._outage

        source, clock = opened
        try:
            for decision, draft in self._decide(source, clock):
                # Report the download's retries only once, with the first decision.
                yield decision if decision.window else replace(decision, retries=source.retries), draft
        finally:
            if not clip.t0_s and clip.t1_s is None:  # The entry is the whole source, so no segment will follow.
                self.close()

    def close(self) -> None:
        """Release the cached source file."""
        self._sources.close()

    def _finish(self, decision: Decision, draft: Draft | None) -> tuple[Decision, Draft | dict[str, bytes] | None]:
        """Finish a draft here if the run has no flow pool. Otherwise, or without a draft, return the arguments unchanged."""
        return (decision, draft) if draft is None or self._finisher is None else self._finisher.finish(decision, draft)

    def decide_as_stream(self, clip: Clip) -> Iterator[Any]:
        """Process a video, and yield the results for Ray to stream.

        Yields:
            The draft of each decision as soon as it is made (see :meth:`_finish`), then the analysis if
            ``run.store_analysis`` is set, and finally the list of decisions.
        """
        decisions = []
        for decision, draft in starmap(self._finish, self.decisions(clip)):
            decisions.append(decision)
            yield draft
        for analysis in self._pop_analysis():  # noqa: UP028 - Ray sends values into the generator, which a list refuses
            yield analysis
        needs_recycling = resident_mib() > size_face_pool(self._config).recycle_mib
        yield [replace(decision, needs_recycling=needs_recycling) for decision in decisions]

    def _decide(self, source: LocalSource, clock: StepClock) -> Iterator[tuple[Decision, Draft | None]]:
        """Fetch and analyse a manifest entry, then yield a decision and a draft per chosen window.

        A rejected or failed video yields one decision without a draft. Errors become failed decisions, unless the
        machine is to blame. If the source changes in the meantime, that failure replaces any other outcome.
        """
        clip = source.clip
        pipeline = store = reuse = audio_unused_reason = checksum = None
        self._clip = clip
        self._analysis = None

        # Fetch and probe the file, and select the windows.
        try:
            path = source.path(clock)
            with clock.step("probe"):
                checksum = source.read_checksum(clock)
                with suppress(FetchError):  # The error is raised again if the audio is needed.
                    checksum = self._sources.add_audio_checksum(clip, checksum, clock)
                probed = self._probe_and_check(clip, path)
                probed, audio_unused_reason = self._with_audio(clip, probed, clock)
                store, reuse = self._store_of(clip, probed)
            pipeline = self._create_pipeline(clip, clock, store)
            selection = pipeline.select_windows(probed)
            outcome: Outcome | None = selection.rejected  # This is None if windows were chosen.
        except Exception as error:
            raise_if_machine_fault(error)
            selection = self._recover_selection(error, pipeline, source, clock)
            # `source.clean_message` removes secrets and the path of a temporary copy from the message.
            outcome = selection.rejected or _make_failure(clip, clock, error, source.clean_message)
        if change_failure := self._fail_if_changed(clip, clock):
            outcome = change_failure
            selection = WindowSelection()
            pipeline = None
            checksum = None

        # This entry may be processed again to apply a reviewer's trim. If former algorithms made its stored samples,
        # today's would choose other windows, so those samples are copied (*carried*), and only the trims are made anew.
        # If the entry has failed, the samples are still copied, and each trim is refused with the error's message.
        samples: Sequence[Sample] = selection.chosen
        if carried := self._earlier and self._earlier.carried_samples.get(replace(clip, revision=None).clip_id):
            trims = self._get_trims(clip)
            if isinstance(outcome, Failed):
                selection = WindowSelection(tried_trims={trim.id: outcome.message for trim in trims})
            selection, samples = carry_samples(clip, selection, carried, trims)
            outcome = None if samples else outcome

        # Report how many results of the analysis came from the earlier build, and how many were computed.
        if reuse is not None and store is not None:
            reuse = replace(reuse, num_reused=store.num_reused, num_computed=store.num_computed)

        # All decisions share `base_decision`, whose `Kept()` is only a placeholder. Facts about the whole video go only
        # into the first one. See `Decision` for the fields.
        base_decision = Decision(clip, Kept(), decoder=pipeline.decoder if pipeline else None)
        base_decision = replace(base_decision, file_checksum=checksum)
        clip_decision = replace(
            base_decision,
            stretches=selection.stretches,
            reuse=reuse,
            audio_unused=audio_unused_reason,
            tried_trims=selection.tried_trims,
            signed_tracks=selection.signed_tracks,
        )
        if outcome is not None:
            yield _complete_decision(clip_decision, outcome, selection.statistics, selection.window, clock), None
        else:
            if pipeline is not None:
                pipeline.selection = selection
            yield from self._extract_windows(pipeline, samples, clip_decision, base_decision, source, clock)
        if pipeline is not None and self._config.run.store_analysis:
            self._analysis = pipeline.get_analysis_tables()

    def _probe_and_check(self, clip: Clip, path: str) -> Probe:
        """Probe a video's local file, and refuse footage that cannot be processed.

        Photos are accepted only with ``people.find``, and an animated one is refused. If long videos are split
        (``video.piece_s``), the entry must also pass :func:`check_video_duration`.
        """
        config = self._config
        probed = self._sources.probe(path, photos=config.people.find)
        if probed.photo and has_animation(probed.path):
            raise NotFootageError(f"{path} {ANIMATED_IMAGE_MESSAGE}")
        if config.video.piece_s:
            check_video_duration(clip, probed)
        return probed

    def _create_pipeline(self, clip: Clip, clock: StepClock, store: AnalysisStore | None) -> VideoPipeline:
        """Create a video's pipeline, with an earlier build's sample fields, reviewers' trims and the early extractor,
        if any.
        """
        config = self._config

        # Several earlier builds may be reused. Take the first that has analysed this video.
        earlier_build = self._earlier and self._earlier.choose_build(clip)
        read_earlier_fields = (
            partial(earlier_build.read_reusable_fields, earlier_build.get_latest_clip_id(clip), config.storage)
            if earlier_build
            else None
        )

        extract_export_clip = (
            partial(self._early_extractor.extract, clip, self._sources) if self._early_extractor else None
        )
        return VideoPipeline(
            clip, self._tools, config, clock, store, read_earlier_fields, self._get_trims(clip), extract_export_clip
        )

    def _get_trims(self, clip: Clip) -> Sequence[ReviewDecision]:
        """Return the windows that reviewers have chosen by hand in a video."""
        # A video gets a new id each time it is processed again, so trims are stored under its id without a revision.
        return self._earlier.trims.get(replace(clip, revision=None).clip_id, ()) if self._earlier else ()

    def _recover_selection(
        self, error: Exception, pipeline: VideoPipeline | None, source: LocalSource, clock: StepClock
    ) -> WindowSelection:
        """Return what is known about a video after an error, as a selection without chosen windows.

        With ``voice.find``, a file that has audio but no video is judged by the statistic ``audio_only`` instead.
        """
        selection = replace(pipeline.selection, chosen=()) if pipeline else WindowSelection()
        if self._config.voice.find and isinstance(error, NoVideoStreamError) and has_only_audio(source.path(clock)):
            return WindowSelection({"audio_only": 1.0}, first_failure({"audio_only": 1.0}, self._config))
        return selection

    def _extract_windows(
        self,
        pipeline: VideoPipeline | None,
        samples: Sequence[Sample],
        clip_decision: Decision,
        base_decision: Decision,
        source: LocalSource,
        clock: StepClock,
    ) -> Iterator[tuple[Decision, Draft | None]]:
        """Encode the windows one at a time, and yield the decision and the draft of each.

        A window fails, and has no draft, if it cannot be encoded or if the source has changed in the meantime.

        Args:
            clip_decision: The decision to fill in for the first window, which holds the facts about the whole video.
            base_decision: The decision to fill in for each later window.
            clock: The video's clock, which also times the first window. Later windows get their own.
        """
        clip = source.clip
        for number, sample in enumerate(samples):
            # The reuse of the analysis is reported with the first window. In a run that reuses a build, the others
            # start with an empty report, which `_extract_window` fills in.
            window_decision = (
                replace(base_decision, of_clip=clip.clip_id, window=number, reuse=clip_decision.reuse and VideoReuse())
                if number
                else clip_decision
            )
            if isinstance(sample, CarriedSample):
                yield self._copy_sample(sample, window_decision)
                continue
            assert pipeline is not None
            decision, draft = _extract_window(
                pipeline, sample, window_decision, StepClock() if number else clock, source.clean_message
            )
            if change_failure := self._fail_if_changed(clip, clock):
                decision = replace(decision, outcome=change_failure, file_checksum=None)
                draft = None

            # Write the export clip that the draft may carry into the dataset, and take it out of the draft.
            if draft is not None and self._early_extractor is not None:
                draft = self._early_extractor.store(draft, base_decision.file_checksum)
            yield decision, draft

    def _copy_sample(self, sample: CarriedSample, decision: Decision) -> tuple[Decision, Draft | None]:
        """Read a stored sample, and return its decision and its draft. If that is impossible, the decision fails."""
        decision = sample.fill_in(decision)
        clock = StepClock()
        try:
            with clock.step("fetch"), attempts(self._config.storage):
                return decision, sample.read_draft()
        except Exception as error:
            raise_if_machine_fault(error)
            return replace(decision, outcome=_make_failure(decision.clip, clock, error)), None

    def _fail_if_changed(self, clip: Clip, clock: StepClock) -> Failed | None:
        """Return a failure if the source files have changed since their checksum was read, and otherwise None.

        This failure replaces any other outcome.
        """
        try:
            self._sources.refuse_changed()
        except SourceChangedError as error:
            return _make_failure(clip, clock, error)
        return None

    def _with_audio(self, clip: Clip, probed: Probe, clock: StepClock) -> tuple[Probe, str | None]:
        """Attach the video's separate audio file to its probe, if it has one.

        Returns:
            The probe, and the reason if the audio file cannot be used. The video is still useful in that case.
        """
        if clip.audio_path is not None and not self._config.voice.find:
            return probed, f"{clip.audio_path} is read only with voice.find=true"
        try:
            return self._sources.with_audio(clip, probed, clock), None
        except UnpairedError as error:
            return probed, str(error)

    def _store_of(self, clip: Clip, probed: Probe) -> tuple[AnalysisStore | None, VideoReuse | None]:
        """Create the store for a video's analysis, filled with what an earlier build has for the video.

        Returns:
            The store, or None if the analysis is neither stored nor reused; and the report on reuse, or None without an
            earlier build.
        """
        if self._earlier is None and not self._config.run.store_analysis:
            return None, None
        source_checksum = self._sources.get_combined_checksum(probed)
        if self._earlier is None:
            return AnalysisStore(clip.clip_id, source_checksum), None
        with attempts(self._config.storage):
            tables, reuse = self._earlier.choose_build(clip).find(clip, source_checksum, probed)
        return AnalysisStore(clip.clip_id, source_checksum, tables), reuse

    def _pop_analysis(self) -> list[VideoTables | None]:
        """Hand over the last video's analysis as a list of one element, or return an empty list if the run stores none."""
        analysis = self._analysis
        self._analysis = None
        return [analysis] if self._config.run.store_analysis else []

    def decide_as_objects(self, clip: Clip) -> list[Any]:
        """Process a video, and return the results as a list of fixed length that Ray can split into objects.

        Returns:
            The list of decisions, followed by the draft of each (see :meth:`_finish`), padded with None to
            ``window.most`` entries. With ``run.store_analysis``, the analysis comes last.
        """
        results = list(starmap(self._finish, self.decide(clip)))
        drafts = [draft for _, draft in results]
        needs_recycling = resident_mib() > size_face_pool(self._config).recycle_mib
        return [
            [replace(decision, needs_recycling=needs_recycling) for decision, _ in results],
            *drafts,
            *[None] * (self._config.window.most - len(drafts)),
            *self._pop_analysis(),
        ]


class FlowWork:
    """A flow worker, which adds optical flow, the aligned face, its tokens and the reference frame to drafts.

    It runs on a CPU or a GPU.

    Args:
        planned: The fingerprint of the face encoder with which the run was planned, if it is known.
        reusing: Whether the run reuses an earlier build. If so, a model is loaded only when a draft needs it.
        tools: Models that are already loaded.
    """

    def __init__(
        self, config: CurationConfig, planned: str | None = None, reusing: bool = False, tools: FlowTools | None = None
    ) -> None:
        self._config = config
        self.tools = tools or (LateFlowTools(config, planned) if reusing else FlowTools.for_worker(config, planned))

    def finish(
        self, decision: Decision, draft: Draft, share: Callable[[str, EncodedFields], EncodedFields] | None = None
    ) -> tuple[Decision, dict[str, bytes] | None]:
        """Finish a draft, and return the final decision and the sample's encoded fields, which are None if it failed.

        Args:
            share: Called with the sample's id and fields, and returns the fields with any shared face tokens added.
        """
        clock = StepClock()
        statistics = dict(decision.statistics)
        outcome = decision.outcome
        fields = None
        try:
            finished_fields = finish(draft, self.tools, self._config, statistics, clock)
            fields = dict(share(decision.clip.clip_id, finished_fields)) if share else finished_fields
        except Exception as error:
            raise_if_machine_fault(error)
            outcome = _make_failure(decision.clip, clock, error)
            if isinstance(error, CannotLoad):
                decision = replace(decision, reuse=VideoReuse(cannot_load=str(error)))

        wall_s = decision.wall_s | clock.wall_s
        cpu_s = decision.cpu_s | clock.cpu_s
        needs_recycling = resident_mib() > self._config.run.flow.recycle_mib
        final_decision = replace(decision, outcome=outcome, statistics=statistics, wall_s=wall_s, cpu_s=cpu_s)
        return replace(final_decision, needs_recycling=needs_recycling, traceback=clock.traceback), fields


# The same classes as actors. ``decide_as_objects`` and ``finish`` are called with ``num_returns``, so that every payload
# is an object of its own.
FaceWorker: Any = make_gpu_actor(FaceWork)
FlowWorker: Any = make_gpu_actor(FlowWork)


def _extract_window(
    pipeline: VideoPipeline,
    chosen_window: ChosenWindow,
    decision: Decision,
    clock: StepClock,
    clean_message: Callable[[str], str],
) -> tuple[Decision, Draft | None]:
    """Encode one window, and return its decision and its draft.

    An error gives a failed decision without a draft, so that the other windows are not affected. It is raised only if
    the machine is to blame.

    Args:
        decision: The decision to fill in.
        clean_message: Removes from an error's text what must not be stored.
    """
    draft = None
    outcome: Outcome = Kept()
    try:
        draft = pipeline.extract(chosen_window, clock)
    except Exception as error:
        raise_if_machine_fault(error)
        outcome = _make_failure(chosen_window.clip, clock, error, clean_message)
    decision = replace(
        decision,
        clip=chosen_window.clip,
        track=chosen_window.track,
        lane=chosen_window.face_track.number,
        signature=chosen_window.signature,
    )

    # `reusable_fields` holds the fields of an earlier build's sample if its video was reused, and is otherwise empty.
    if decision.reuse is not None and draft is not None:
        decision = replace(decision, reuse=replace(decision.reuse, video=bool(draft.reusable_fields)))
    return _complete_decision(decision, outcome, chosen_window.window.statistics, chosen_window.window, clock), draft


def _complete_decision(
    decision: Decision, outcome: Outcome, statistics: Mapping[str, float], window: Candidate | None, clock: StepClock
) -> Decision:
    """Return ``decision`` with its outcome, statistics, timings and traceback, and the text results of ``window``."""
    if window is not None:
        decision = replace(decision, text_boxes=window.text_boxes, texts=window.texts)
    decision = replace(decision, wall_s=clock.wall_s, cpu_s=clock.cpu_s, traceback=clock.traceback)
    return replace(decision, outcome=outcome, statistics=dict(statistics))


def _make_failure(clip: Clip, clock: StepClock, error: Exception, clean_message: Callable[[str], str] = str) -> Failed:
    """Convert the exception that is being handled to a failed outcome, and save its traceback in ``clock``.

    Args:
        clean_message: Removes from a text what must not be stored, such as secrets and temporary paths.
    """
    clock.traceback = clean_message(traceback.format_exc())  # The driver writes this to its log.
    message = clean_message(message_of(error))
    if clip.path not in message:
        message = f"{clip.path}: {message}"
    return Failed(clock.current, type(error).__name__, message)
