"""What a build and its ``--plan`` both start from: the checked request, the listed footage and the plan of curation."""

import errno
import math
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from rich.console import Console

from faceloom.building._display import describe_chosen_settings
from faceloom.building._footage import is_given_manifest, list_footage
from faceloom.building._hardware import (
    ClusterHardware,
    _find_cuda_fault,
    describe_cpu_whisper,
    describe_memory_shortage,
)
from faceloom.building._neighbours.corpora import advise_ingest
from faceloom.building._neighbours.run import SidecarFiles
from faceloom.building._person.wanted import PersonQuery, inherit_export_target
from faceloom.building._prompts.run import BuildPrompts
from faceloom.building._request import BuildRequest
from faceloom.building._reuse import EarlierBuild
from faceloom.building._sources.combining import CorpusManifest, combine_manifests, describe_manifests
from faceloom.building._sources.run import compare_sources, describe_missing_files
from faceloom.building._stills.option import restore_stills_option, validate_stills_option
from faceloom.building._transcripts import LateTranscripts
from faceloom.curation._planning.lengths import LengthReadOptions
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest._survey import use_listing_cache
from faceloom.curation.manifest.clips import is_manifest
from faceloom.curation.model_files import flow_weights, weights
from faceloom.curation.notes import plan_notes
from faceloom.curation.preflight import (
    CurationPlan,
    PoolSizes,
    _OtherRunError,
    _prepare_plan,
    inside_noise,
    large_block,
    measures_on_cpus,
    pool_sizes,
)
from faceloom.curation.rules._idle import describe_ineffective_settings
from faceloom.errors import UserError
from faceloom.host._advice import filter_advice
from faceloom.runtime._keepers import cache_sources_on_nodes
from faceloom.runtime._nodes import foreseen
from faceloom.runtime._nodes.needs import require_on_nodes
from faceloom.runtime._nodes.roster import is_checking_nodes
from faceloom.runtime._tasks import is_connected
from faceloom.runtime.cluster import connect
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._side_tables.receipts import KeptOut
from faceloom.storage._whole_files import resolve
from faceloom.storage.overwriting import refuse_foreign
from faceloom.storage.transfers import attempts
from faceloom.weights.node_models import bring_to_node

_PLANNED_FILES = 1000
"""``--plan`` reads the lengths of this many files at most, so that it stays quick."""

_NOT_SMIRK = (
    "note: these landmarks are MediaPipe's, which suit a new model. To fine-tune SkyReels-A1's released weights, build with "
    "--set landmarks.backend=smirk; that cannot be added later"
)


class BuildSetup:
    """The settings and inputs of ``request``. Writes nothing to the output. Everything here raises :class:`UserError`."""

    def __init__(self, request: BuildRequest, console: Console) -> None:
        request, self.transcripts = LateTranscripts.split_off(inherit_export_target(request))
        self.console = console
        self.said: list[str] = []
        self._parts: list[CorpusManifest] = []
        self._begun = request.read_stored_settings()
        found = (EarlierBuild.from_path(given, request.dataset) for given in request.reuse)
        self.earlier = list({resolve(each.dataset): each for each in found}.values())
        self.reused = [each.dataset for each in self.earlier]
        self._notes = [note for each in self.earlier for note in each.list_notes()]
        if self.earlier and self._begun is None:
            first = self.earlier[0]
            name = request.reuse[0]
            if pieces := first.list_required_overrides(request.recipe.make_config()):
                request = replace(request, overrides=[*pieces, *request.overrides])
                self._notes.append(f"long videos are cut into the same pieces as in {name} (--set {pieces[0]})")
            if kept := first.inherit_settings(request.recipe):
                request = replace(request, overrides=[*kept, *request.overrides])
                self._notes.append(f"these settings stay as in {name}, to reuse its work: {', '.join(kept)}")
        self.request = restore_stills_option(request, self.reused, is_begun=self._begun is not None)
        if self.request.stills and self._begun is None:
            self.request = replace(self.request, overrides=["people.short_shots=true", *request.overrides])
        self.config = self.request.recipe.make_config(begun=self._begun)
        self.print_lines(describe_ineffective_settings(self.config))
        if request.target is None and self._begun is None and self.config.landmarks.backend != "smirk":
            self.print_lines([_NOT_SMIRK])
        with self._offering_second_cut():
            self.options = request.make_export_options(self.config)
        validate_stills_option(request, self.config)
        self.prompts = BuildPrompts(request, self.reused, new=self._begun is None)
        if self.transcripts is not None:
            self.transcripts.check(self.config)
        read_decisions(request.dataset)  # refuses a bad line
        refuse_foreign(request.audit, _is_audit_page)
        if request.footage != request.manifest:
            refuse_foreign(request.manifest, is_manifest)

    @contextmanager
    def temporary_manifest(self, *, downloads: bool = True) -> Iterator[Path]:
        """Yield a temporary manifest of the footage. Errors in the block name the footage in its place.

        Sets ``sources``, ``neighbours`` and ``wanted``, and adds the photos of ``--person`` to ``config``. The photos are
        looked at, unless that takes ``downloads``.
        """
        footage = self.request.footage
        with (
            attempts(self.config.storage) as transfers,
            use_listing_cache(self.request.dataset, self._join_running_cluster),
            ExitStack() as self._until_the_end,
        ):
            manifest = transfers.scratch.file(".parquet")
            try:
                self._list_footage(manifest)
                self.sources = compare_sources(
                    self.request, manifest, self.reused, self._join_running_cluster, self._parts
                )
                self.print_lines(self.sources.lines)
                for each in self.earlier:
                    each.refuse_renamed(manifest)
                given = is_given_manifest(footage, self.request.columns)
                self.neighbours = SidecarFiles(
                    footage,
                    manifest,
                    self.config.beside,
                    is_manifest=given,
                    listing=self.config.listing,
                    dataset=self.request.dataset,
                    join=self._join_running_cluster,
                )
                self.print_lines(advise_ingest(self.neighbours.corpora))
                self.wanted = PersonQuery.from_request(
                    self.request, self.config, manifest, self.reused, downloads=downloads
                )
                self.config = self.wanted.apply_to_config(self.config)
                self.print_lines(self.wanted.notes)
                yield manifest
            except UserError as error:
                raise UserError(str(error).replace(str(manifest), self.request.footage_names)) from None
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EACCES, errno.EROFS):
                    raise
                raise UserError(
                    f"{error.filename or self.request.out}: {error.strerror}; free some space or fix the permissions, then "
                    "run the same command again"
                ) from None

    def write_listing(self, manifest: Path) -> list[str]:
        """As :func:`list_footage`, with the options of the request."""
        request = self.request
        photos = self.request.stills is not None
        if request.more_footage:
            self._parts = combine_manifests(request, manifest, is_new=self._begun is None)
            return list(describe_manifests(self._parts))
        with use_listing_cache() as survey:
            survey.captions = self.config.beside.metadata
            survey.by_form = self.config.beside.by_form
            return list_footage(request.footage, manifest, request.columns, self.config.listing, photos=photos)

    def _list_footage(self, manifest: Path) -> None:
        try:
            self.print_lines(self.write_listing(manifest))
        except UserError:
            if self._begun is not None:
                self.print_lines(describe_missing_files(self.request))
            raise

    def prepare_plan(
        self,
        config: CurationConfig,
        manifest: Path,
        earlier: CurationPlan | None = None,
        most_read: float = math.inf,
        *,
        stores: bool = True,
        is_shown: bool = False,
    ) -> CurationPlan:
        """Plan the curation of ``manifest``. Reads the lengths of ``most_read`` files at most, and ``stores`` them.

        A plan that only ``is_shown`` lists missing models instead of refusing them.
        """
        request = self.request
        reading = LengthReadOptions(most_read, request.dataset if stores else None, self._join_running_cluster)
        inherited = KeptOut(
            frozenset().union(*(each.read_takedowns().keys for each in self.earlier))
        )  # a plan gets no receipts
        with self.console.status("reading the lengths of the clips"), self._offering_second_cut():
            plan = _prepare_plan(
                config,
                manifest,
                request.dataset,
                request.limit,
                earlier=earlier,
                reading=reading,
                inherited=inherited,
                revision=self.sources.revision,
                continues=self.sources.continues,
                is_shown=is_shown,
            )
        shown = request.manifest if request.more_footage else request.footage
        return replace(plan, manifest=replace(plan.manifest, path=shown))

    @contextmanager
    def _offering_second_cut(self) -> Iterator[None]:
        """Add the command with ``--reuse`` to a refusal of other settings."""
        try:
            yield
        except _OtherRunError as error:
            from faceloom.building._changes import suggest_rebuild_command  # slow to import

            if self._begun is None:
                raise
            command = suggest_rebuild_command(self.request, self.config)
            raise UserError(
                f"{error}\nto build it in a new folder, with this analysis and review:\n  {command}"
            ) from None

    def _join_running_cluster(self) -> float:
        resources = foreseen.predict_total_resources(self.request.address)
        return resources.get("CPU", 0.0) if is_connected() else 0.0

    def count_resources(self, other: ClusterHardware | None) -> dict[str, float]:
        """Ray's totals for the cluster, or for ``other`` hardware whose nodes are alike."""
        if other is None:
            return foreseen.predict_total_resources(self.request.address)
        return {kind: other.total(kind) for kind in other.nodes[0]}

    def fit_plan(
        self, manifest: Path, earlier: CurationPlan | None, other: ClusterHardware | None = None
    ) -> tuple[CurationPlan, PoolSizes]:
        """Choose the settings for the cluster or for ``other`` hardware, and say what they are.

        Without an ``earlier`` plan, this one is only to be shown.
        """
        resources = self.count_resources(other)
        hardware = other or ClusterHardware.from_cluster(self.request.address)
        begun = self._begun is not None
        config = self.wanted.apply_to_config(self.request.recipe.make_config(hardware, self._begun))
        most_read = math.inf if earlier else _PLANNED_FILES
        plan = self.prepare_plan(config, manifest, earlier, most_read, stores=False, is_shown=earlier is None)
        sizes = pool_sizes(config.run, resources, config)
        working = other or ClusterHardware.from_cluster(self.request.address, checked=True)
        self.print_lines(describe_chosen_settings(plan.config, working, sizes, begun=begun))
        notes = [
            *self._notes,
            *plan_notes(plan, config),
            describe_memory_shortage(config, hardware),
            large_block(plan.config),
        ]
        notes += [
            describe_cpu_whisper(config, hardware),
            None if _find_cuda_fault(hardware) else measures_on_cpus(config, resources),
        ]
        self.print_lines(f"note: {note}" for note in [*notes, *inside_noise(config.motion)] if note)
        return plan, sizes

    def join_cluster(self, manifest: Path, plan: CurationPlan) -> tuple[CurationPlan, PoolSizes]:
        """Bring the models of ``plan`` here, join or start the cluster, and fit the plan to it."""
        is_settled = self._begun is not None or "model" in self.config.flow.model_fields_set
        later = {} if is_settled else flow_weights(plan.config)  # the hardware chooses the size of RAFT
        bring_to_node({name: key for name, key in weights(plan.config).items() if name not in later})
        connect(self.request.address)
        if is_checking_nodes():
            require_on_nodes("source", *plan._list_first_files())
        if self.request.target is not None and plan.config.storage.kept_mib and plan._original_manifest._has_urls():
            self._until_the_end.enter_context(cache_sources_on_nodes(plan.config.storage))
        plan, sizes = self.fit_plan(manifest, plan)
        bring_to_node(flow_weights(plan.config))
        return plan, sizes

    def print_lines(self, lines: Iterable[str]) -> None:
        """Print ``lines`` without wrapping them."""
        for line in filter_advice(lines):
            self.said.append(line)
            self.console.print(line, highlight=False, soft_wrap=True)


def _is_audit_page(path: Path) -> bool:
    from faceloom.audit.page.page import is_audit_page

    return is_audit_page(path)
