"""The work of the two pools, as classes that keep their models loaded and as the Ray actors made from them.

Each call processes one clip, or in the flow pool one window of a clip, so that a crash has exactly one suspect. An exception
becomes the outcome ``failed``, unless the machine is to blame. Workers pass samples on as encoded bytes of a few MB, never as
frames.
"""

import traceback
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import starmap
from typing import TYPE_CHECKING, Any

import cv2

from faceloom.curation._analyse.store import AnalysisStore
from faceloom.curation._analyse.tools import FaceTools
from faceloom.curation._clock import StepClock
from faceloom.curation._cut.drafts import Draft
from faceloom.curation._cut.finish import CannotLoad, FlowTools, LateFlowTools, finish
from faceloom.curation._cut.shared_tokens import EncodedFields
from faceloom.curation._pipeline.allowance import check_clip_duration, compute_extra_deadline_s
from faceloom.curation._pipeline.clip import ClipPipeline
from faceloom.curation._pipeline.fetch import FetchError, LocalSource, SourceChangedError, _LastSourceCache
from faceloom.curation._pipeline.reuse import ReusableAnalysis
from faceloom.curation._reused import ClipReuse
from faceloom.curation._running.measure_pool import call_measure_pool, compute_max_wait_s
from faceloom.curation._running.self_test import check_video
from faceloom.curation._select.candidates import Candidate
from faceloom.curation._select.selection import ChosenWindow, WindowSelection
from faceloom.curation._worker_memory import size_face_pool
from faceloom.curation.config import ClipPoolConfig, CurationConfig
from faceloom.curation.footage._soundtrack.audio_file import UnpairedError, has_only_audio
from faceloom.curation.footage.video import NotFootageError, NoVideoStreamError, Probe
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest._finding.photos import has_animation
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.model_files import face_weights
from faceloom.curation.rules.outcome import Failed, Kept, Outcome
from faceloom.curation.rules.table import first_failure
from faceloom.runtime._gpus import make_gpu_actor
from faceloom.runtime._nodes.placing import apply_placement
from faceloom.runtime.failures import _raise_if_machine_fault, message_of
from faceloom.runtime.memory_limit import limit_memory, resident_mib
from faceloom.shards._side_tables.analysis import ClipTables
from faceloom.storage._file_kinds import ANIMATED_IMAGE_MESSAGE
from faceloom.storage._outage import OutageError
from faceloom.storage.transfers import attempts
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node

if TYPE_CHECKING:
    from faceloom.exports._cutting.precutting import Precutter


class FaceWork:
    """The work of the face pool, on the CPU: everything from the probe to the sample's video."""

    _opened: tuple[LocalSource, StepClock] | None = None
    """The clip that :meth:`allowance_s` opened. :meth:`decide` then need not fetch the file and read its container again."""

    _outage: OutageError | None = None
    """What opening that clip has met. To try again at once would use up its deadline."""
    _clip: Clip
    """The one that is being decided."""
    _earlier: ReusableAnalysis | None = None
    _precutter: "Precutter | None" = None
    _finisher: "FlowWork | None" = None
    """In a run without a flow pool. Ray then gets finished samples in place of drafts."""
    _analysis: ClipTables | None = None
    """Of the clip that was decided last, if it is to be stored."""

    def __init__(
        self,
        config: CurationConfig,
        all_statistics: bool = False,
        earlier: ReusableAnalysis | None = None,
        _mailbox: Any = None,
        _precutter: "Precutter | None" = None,
        _make_finisher: "Callable[[], FlowWork] | None" = None,
    ) -> None:
        # Workers already run in parallel. Threads of their own would only compete for the same CPUs.
        cv2.setNumThreads(1)
        check_video()  # this node may have other libraries than the driver
        if config.landmarks.backend == "smirk" or config.census.detector != "blazeface" or config.sound.syncnet:
            import torch

            torch.set_num_threads(1)  # also because the last bits of a network's output may depend on it
        self._config = config
        self._all_statistics = all_statistics
        self._earlier = earlier
        self._precutter = _precutter
        bring_to_node(face_weights(config))
        asking = None if _mailbox is None else lambda *request: call_measure_pool(_mailbox, self._clip, *request)
        self._tools = FaceTools.load(model_path("face_landmarker", "census"), config, asking)
        self._finisher = _make_finisher() if _make_finisher else None

    @cached_property
    def _sources(self) -> _LastSourceCache:
        return _LastSourceCache(self._config.storage)

    def allowance_s(self, clip: Clip) -> float:
        """Extra seconds that :meth:`decide` may take for ``clip``: the time that fetching it took, and more for a large clip.

        The size of a clip is known only after it has been opened.
        """
        clock = StepClock()
        source = self._sources.open(clip)
        self._opened = (source, clock)
        self._outage = None
        try:
            path = source.path(clock)
            with clock.step("probe"):
                probed = self._sources.probe(path, self._config.video.salvage, photos=self._config.people.find)
            self._with_audio(clip, probed, clock)
            allowed_s = compute_extra_deadline_s(clip, probed, self._config) + compute_max_wait_s(self._config)
        except (Exception, OutageError) as error:
            self._outage = error if isinstance(error, OutageError) else None
            return clock.wall_s.get("fetch", 0.0)  # decide() gets the same error and reports it
        return clock.wall_s.get("fetch", 0.0) + allowed_s

    def decide(self, clip: Clip) -> list[tuple[Decision, Draft | None]]:
        """The decision on ``clip``; if it has passed every rule so far, one for each window to keep, with its draft."""
        return list(self._decisions(clip))

    def _decisions(self, clip: Clip) -> Generator[tuple[Decision, Draft | None], None, None]:
        opened = self._opened
        self._opened = None
        if opened is None or opened[0].clip != clip:
            opened = self._sources.open(clip), StepClock()
        elif self._outage is not None:
            raise self._outage
        try:
            for decision, draft in self._decide(*opened):
                yield decision if decision.window else replace(decision, retries=opened[0].retries), draft
        finally:
            if not clip.t0_s and clip.t1_s is None:  # no other part of this source will follow
                self._close()

    def _close(self) -> None:
        self._sources.close()

    def _finish(self, decision: Decision, draft: Draft | None) -> tuple[Decision, Draft | dict[str, bytes] | None]:
        return (decision, draft) if draft is None or self._finisher is None else self._finisher.finish(decision, draft)

    def _decide_as_stream(self, clip: Clip) -> Iterator[Any]:
        """The draft of each window as soon as it is made, any analysis to store, and then the list of decisions."""
        decisions = []
        for decision, draft in starmap(self._finish, self._decisions(clip)):
            decisions.append(decision)
            yield draft
        for analysis in self._to_store():  # noqa: UP028 - Ray sends values into the generator, which a list refuses
            yield analysis
        worn = resident_mib() > size_face_pool(self._config).recycle_mib
        yield [replace(decision, worn=worn) for decision in decisions]

    def _decide(self, source: LocalSource, clock: StepClock) -> Iterator[tuple[Decision, Draft | None]]:
        clip = source.clip
        config = self._config
        pipeline = store = reuse = unused = checksum = None
        self._clip = clip
        self._analysis = None
        try:
            path = source.path(clock)
            with clock.step("probe"):
                checksum = source.read_checksum(clock)
                with suppress(FetchError):  # it is raised again if the audio is needed
                    checksum = self._sources.add_audio_checksum(clip, checksum, clock)
                probed = self._sources.probe(path, self._config.video.salvage, photos=self._config.people.find)
                if config.listing.as_shown and probed._photo and has_animation(probed.path):
                    raise NotFootageError(f"{path} {ANIMATED_IMAGE_MESSAGE}")
                if config.video.piece_s:
                    check_clip_duration(clip, probed)
                probed, unused = self._with_audio(clip, probed, clock)
                store, reuse = self._store_of(clip, probed)
            origin = self._earlier and self._earlier.choose_build(clip)
            fields_of = (
                partial(origin.read_reusable_fields, origin.get_latest_clip_id(clip), config.storage)
                if origin
                else None
            )
            cuts = self._earlier.cuts.get(replace(clip, revision=None).clip_id, ()) if self._earlier else ()
            export = partial(self._precutter.cut, clip, self._sources) if self._precutter else None
            pipeline = ClipPipeline(clip, self._tools, config, clock, store, fields_of, cuts, export)
            selection = pipeline.select_windows(probed, self._all_statistics)
            outcome: Outcome | None = selection.rejected
        except Exception as error:
            _raise_if_machine_fault(error)
            selection = replace(pipeline.selection, chosen=()) if pipeline else WindowSelection()
            if config.voice.find and isinstance(error, NoVideoStreamError) and has_only_audio(source.path(clock)):
                selection = WindowSelection({"audio_only": 1.0}, first_failure({"audio_only": 1.0}, config))
            # With --all-statistics, measuring continues after a rule has failed. An error there changes no decision.
            outcome = selection.rejected or _failure(clip, clock, error, source.told)
        if changed := self._fail_if_changed(clip, clock):
            outcome = changed
            selection = WindowSelection()
            pipeline = None
            checksum = None
        if reuse is not None and store is not None:
            reuse = replace(reuse, reused=store.reused, computed=store.computed)
        row = Decision(clip, Kept(), decoder=pipeline.decoder if pipeline else None, leap_marks=selection.leap_marks)
        row = replace(row, _file_checksum=checksum)
        first = replace(
            row, stretches=selection.stretches, _reuse=reuse, _audio_unused=unused, _tried_cuts=selection.tried_cuts
        )
        if outcome is not None:
            yield _decided(first, outcome, selection.statistics, selection.window, clock), None
        for number, chosen in enumerate(selection.chosen if outcome is None else ()):
            assert pipeline is not None
            own = replace(row, of_clip=clip.clip_id, window=number, _reuse=reuse and ClipReuse()) if number else first
            decision, draft = _cut(pipeline, chosen, own, StepClock() if number else clock, source.told)
            if changed := self._fail_if_changed(clip, clock):
                decision = replace(decision, outcome=changed, _file_checksum=None)
                draft = None
            if draft is not None and self._precutter is not None:
                draft = self._precutter.store(draft, checksum)
            yield decision, draft
        if pipeline is not None and config.run.store_analysis:
            self._analysis = pipeline.get_analysis_tables()

    def _fail_if_changed(self, clip: Clip, clock: StepClock) -> Failed | None:
        """The failure that replaces any other outcome if the files are no longer what their checksum says."""
        try:
            self._sources.refuse_changed()
        except SourceChangedError as error:
            return _failure(clip, clock, error)
        return None

    def _with_audio(self, clip: Clip, probed: Probe, clock: StepClock) -> tuple[Probe, str | None]:
        """``probed`` with the clip's audio file; or without, and why. The pictures are of use either way."""
        if clip.audio_path is not None and not self._config.voice.find:
            return probed, f"{clip.audio_path} is read only with voice.find=true"
        try:
            return self._sources.with_audio(clip, probed, clock), None
        except UnpairedError as error:
            return probed, str(error)

    def _store_of(self, clip: Clip, probed: Probe) -> tuple[AnalysisStore | None, ClipReuse | None]:
        """The clip's store, if its analysis is kept or reused; and what an earlier build has for it."""
        if self._earlier is None and not self._config.run.store_analysis:
            return None, None
        source = self._sources.get_combined_checksum(probed)
        if self._earlier is None:
            return AnalysisStore(clip.clip_id, source), None
        with attempts(self._config.storage):
            tables, reuse = self._earlier.choose_build(clip).find(clip, source)
        return AnalysisStore(clip.clip_id, source, tables), reuse

    def _to_store(self) -> list[ClipTables | None]:
        """The last clip's analysis as the only element, if the run stores that."""
        analysis = self._analysis
        self._analysis = None
        return [analysis] if self._config.run.store_analysis else []

    def decide_as_objects(self, clip: Clip) -> list[Any]:
        """Like :meth:`decide`, in a form that Ray can split into objects.

        The list holds the decisions, then the draft of each window, filled up with None to ``window.most``. With
        ``run.store_analysis``, the analysis comes last.
        """
        decided = list(starmap(self._finish, self.decide(clip)))
        drafts = [draft for _, draft in decided]
        worn = resident_mib() > size_face_pool(self._config).recycle_mib
        return [
            [replace(decision, worn=worn) for decision, _ in decided],
            *drafts,
            *[None] * (self._config.window.most - len(drafts)),
            *self._to_store(),
        ]


class FlowWork:
    """The work of the flow pool, on a CPU or GPU: optical flow, aligned face and reference frame of a draft.

    In a run that is ``reusing`` an earlier build, a network is loaded only when a draft needs it.
    """

    def __init__(
        self, config: CurationConfig, planned: str | None = None, reusing: bool = False, _tools: FlowTools | None = None
    ) -> None:
        self._config = config
        self._tools = _tools or (LateFlowTools(config, planned) if reusing else FlowTools.for_worker(config, planned))

    def finish(
        self, decision: Decision, draft: Draft, _share: Callable[[str, EncodedFields], EncodedFields] | None = None
    ) -> tuple[Decision, dict[str, bytes] | None]:
        """The final decision, and the encoded fields of the sample; None instead of the fields if it failed."""
        clock = StepClock()
        statistics = dict(decision.statistics)
        outcome = decision.outcome
        fields = None
        try:
            own = finish(draft, self._tools, self._config, statistics, clock)
            fields = dict(_share(decision.clip.clip_id, own)) if _share else own
        except Exception as error:
            _raise_if_machine_fault(error)
            outcome = _failure(decision.clip, clock, error)
            if isinstance(error, CannotLoad):
                decision = replace(decision, _reuse=ClipReuse(cannot_load=str(error)))
        wall_s = decision.wall_s | clock.wall_s
        cpu_s = decision.cpu_s | clock.cpu_s
        worn = resident_mib() > self._config.run.flow.recycle_mib
        decided = replace(decision, outcome=outcome, statistics=statistics, wall_s=wall_s, cpu_s=cpu_s)
        return replace(decided, worn=worn, traceback=clock.traceback), fields


# The same classes as Ray actors. ``decide_as_objects`` and ``finish`` are called with ``num_returns``, so that every payload
# is an object of its own.
FaceWorker: Any = make_gpu_actor(FaceWork)
FlowWorker: Any = make_gpu_actor(FlowWork)


def start_worker(actor: Any, pool: ClipPoolConfig, *arguments: Any) -> Any:
    """Start an ``actor`` with the resources and the memory limit of ``pool``."""
    options = {"num_cpus": pool.cpus, "num_gpus": pool.needs.get("GPU"), "resources": pool.resources}
    worker = apply_placement(actor, **options).remote(*arguments)
    worker.__ray_call__.remote(_limit_memory, pool.memory_mib)
    return worker


def _limit_memory(_worker: object, mib: int) -> None:
    limit_memory(mib)


def _cut(
    pipeline: ClipPipeline, chosen: ChosenWindow, row: Decision, clock: StepClock, told: Callable[[str], str]
) -> tuple[Decision, Draft | None]:
    """The decision and the draft of one window. If it fails, the other windows are not affected."""
    draft = None
    outcome: Outcome = Kept()
    try:
        draft = pipeline.cut(chosen, clock)
    except Exception as error:
        _raise_if_machine_fault(error)
        outcome = _failure(chosen.clip, clock, error, told)
    row = replace(row, clip=chosen.clip, track=chosen.track, lane=chosen.lane.number, signature=chosen.signature)
    if row._reuse is not None and draft is not None:
        row = replace(row, _reuse=replace(row._reuse, video=bool(draft._earlier)))
    return _decided(row, outcome, chosen.window.statistics, chosen.window, clock), draft


def _decided(
    row: Decision, outcome: Outcome, statistics: Mapping[str, float], window: Candidate | None, clock: StepClock
) -> Decision:
    if window is not None:
        row = replace(row, text_boxes=window.text_boxes, texts=window.texts)
    row = replace(row, wall_s=clock.wall_s, cpu_s=clock.cpu_s, traceback=clock.traceback)
    return replace(row, outcome=outcome, statistics=dict(statistics))


def _failure(clip: Clip, clock: StepClock, error: Exception, told: Callable[[str], str] = str) -> Failed:
    """The outcome for ``error``. ``told`` removes what a stored text must not contain."""
    clock.traceback = told(traceback.format_exc())  # for the driver's log
    message = told(message_of(error))
    if clip.path not in message:
        message = f"{clip.path}: {message}"
    return Failed(clock.current, type(error).__name__, message)
