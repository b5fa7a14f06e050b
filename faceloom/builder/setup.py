"""Prepare what both a build and its ``--plan`` start from: the checked request, the listed footage and the curation plan.

A build is *begun* if its dataset already exists; it then keeps its saved settings.

The curation *plan* says which entries remain to be done, with which settings. It is made twice: first without the
hardware, which shows whether a cluster is needed at all, and then fitted to the cluster. Planning reads the durations
of the videos, in order to split the long ones into segments.
"""

import errno
import math
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from rich.console import Console

from faceloom import add_ons
from faceloom.audit.page.page_identity import is_audit_page
from faceloom.builder.display import describe_chosen_settings
from faceloom.builder.export import open_export
from faceloom.builder.person.query import PersonQuery
from faceloom.builder.request import BuildRequest
from faceloom.builder.reuse import EarlierBuild
from faceloom.builder.sources.combined_manifest import CorpusManifest, combine_manifests, describe_manifests
from faceloom.builder.sources.comparison import compare_sources, describe_missing_files
from faceloom.builder.sources.listing import is_given_manifest, list_footage
from faceloom.builder.steps.captions import BuildPrompts
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.builder.steps.stills_option import restore_stills_option, validate_stills_option
from faceloom.builder.steps.transcripts import LateTranscripts
from faceloom.curation.config import CurationConfig
from faceloom.curation.execution.workload import describe_curation
from faceloom.curation.manifest.clips import is_manifest
from faceloom.curation.manifest.survey import use_listing_cache
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.advice import inside_noise, large_block, measures_on_cpus
from faceloom.curation.planning.hardware import (
    ClusterHardware,
    describe_cpu_whisper,
    describe_memory_shortage,
    find_cuda_fault,
)
from faceloom.curation.planning.lengths import LengthReadOptions
from faceloom.curation.planning.model_files import flow_weights, select_fixed_weights
from faceloom.curation.planning.notes import plan_notes
from faceloom.curation.planning.pools import PoolSizes
from faceloom.curation.planning.resuming import OtherRunError
from faceloom.curation.preflight import pool_sizes, prepare_plan
from faceloom.curation.rules.idle import describe_ineffective_settings
from faceloom.errors import UserError
from faceloom.host.messages.advice import filter_advice
from faceloom.ingest.sidecars.corpora import advise_ingest
from faceloom.runtime.cluster import connect
from faceloom.runtime.failures import make_write_error
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.storage.disk_space import find_disk_fault, make_disk_fault_error
from faceloom.storage.overwrite_guard import refuse_foreign
from faceloom.storage.transfers import attempts
from faceloom.storage.whole_files import resolve
from faceloom.weights.node_models import bring_to_node

_PLANNED_FILES = 1000
"""``--plan`` reads the durations of at most this many files, so that it stays quick."""

_NOT_SMIRK_NOTE = (
    "note: this build uses MediaPipe's landmarks, which are suitable for training a new model. To fine-tune the "
    "released SkyReels-A1 weights, build with --set landmarks.backend=smirk instead. SMIRK is another face tracker, "
    "whose files you must download yourself (see `faceloom models list`). The tracker cannot be changed later"
)


class BuildSetup:
    """The settings and inputs of one run of a build.

    This class writes no samples or settings to the output. The constructor and the methods raise :class:`UserError` for
    whatever the build must refuse.

    Attributes:
        request: The request, completed with the options that it inherits from earlier runs and reused builds.
        config: The settings, not yet fitted to the hardware.
        export: The export that the request asks for or that an earlier run has begun, or None for a plain build.
        transcripts: The step that adds transcripts after curation, if the build needs one.
        earlier_builds: The builds of ``--reuse``, each only once.
        reused_datasets: The datasets of those builds.
        printed_lines: The lines that :meth:`print_lines` has printed so far.
    """

    def __init__(self, request: BuildRequest, console: Console) -> None:
        # With --person but no --for, take the target from the existing export, which would otherwise keep the people who
        # are no longer chosen.
        if request.person and not request.target and (request.export / EXPORT_RECORD_NAME).is_file():
            request = add_ons.BuildExport.inherit_target(request)

        # Split off the transcript options if the build was begun without transcripts, because its curation would refuse
        # them.
        request, self.transcripts = LateTranscripts.split_off(request)
        self.console = console
        self.printed_lines: list[str] = []
        self._corpus_manifests: list[CorpusManifest] = []
        """The manifests that were combined into the listing, if several were passed."""
        self._stored_settings = request.read_stored_settings()
        earlier_builds = (EarlierBuild.from_path(path, request.dataset) for path in request.reuse)
        self.earlier_builds = list({resolve(build.dataset): build for build in earlier_builds}.values())
        self.reused_datasets = [build.dataset for build in self.earlier_builds]
        self._notes = [note for build in self.earlier_builds for note in build.list_notes()]

        # A new build adopts the settings that it needs to reuse the first earlier build. The user's overrides come
        # later in the list, so they win.
        if self.earlier_builds and self._stored_settings is None:
            first_build = self.earlier_builds[0]
            first_path = request.reuse[0]
            if segment_overrides := first_build.list_required_overrides(request.recipe.make_config()):
                request = replace(request, overrides=[*segment_overrides, *request.overrides])
                self._notes.append(
                    f"long videos are split into the same segments as in {first_path} (--set {segment_overrides[0]})"
                )

        # --stills keeps its value from an earlier run or a reused build. With stills, a new build also finds the people
        # in shots that are too short for a clip.
        self.request = restore_stills_option(request, self.reused_datasets, is_begun=self._stored_settings is not None)
        if self.request.stills and self._stored_settings is None:
            self.request = replace(self.request, overrides=["people.short_shots=true", *request.overrides])
        self.config = self.request.recipe.make_config(stored_settings=self._stored_settings)
        self.print_lines(describe_ineffective_settings(self.config))
        if request.target is None and self._stored_settings is None and self.config.landmarks.backend != "smirk":
            self.print_lines([_NOT_SMIRK_NOTE])

        # Check the options and the output folder now, before any work is done.
        request.refuse_export_options()
        validate_stills_option(request, self.config)
        with self._suggest_rebuild_on_conflict():
            self.export = open_export(request, self.config)
        if self.export is not None and request.stills:  # A number that is only inherited needs no export that takes it.
            self.export.check_takes_stills()
        self.prompts = BuildPrompts(request, self.reused_datasets, new=self._stored_settings is None)
        if self.transcripts is not None:
            self.transcripts.check(self.config)
        read_decisions(request.dataset)  # This raises if the file has a bad line.

        # Refuse to overwrite a file of the user's that happens to have the name of one of the build's outputs.
        refuse_foreign(request.audit, is_audit_page)
        if request.footage != request.manifest:
            refuse_foreign(request.manifest, is_manifest)

    @contextmanager
    def temporary_manifest(self, *, downloads: bool = True) -> Iterator[Path]:
        """List the footage, and yield the path of its temporary manifest.

        This also sets three attributes: ``sources`` (how the files differ from those in the dataset), ``sidecars``
        (the files beside the videos) and ``person_query`` (the people of ``--person``). It adds the photos of
        ``--person`` to ``config``.

        If the ``with`` block raises :class:`UserError`, the footage replaces the temporary path in its message. Errors
        about disk space or permissions become a :class:`UserError`, too.

        Args:
            downloads: Whether models may be downloaded. If not, the photos are examined only if that needs no download.
        """
        # Within the `with` statement, each folder is listed only once, and transfers are retried and have a scratch
        # folder. `_exit_stack` lets :meth:`join_cluster` start services that last until the caller's block ends.
        footage = self.request.footage
        with (
            attempts(self.config.storage) as transfers,
            use_listing_cache(self.request.dataset, self.join_running_cluster),
            ExitStack() as self._exit_stack,
        ):
            manifest = transfers.scratch.file(".parquet")
            try:
                self._list_footage(manifest)
                self.sources = compare_sources(
                    self.request, manifest, self.reused_datasets, self.join_running_cluster, self._corpus_manifests
                )
                self.print_lines(self.sources.lines)
                for earlier_build in self.earlier_builds:
                    earlier_build.refuse_renamed(manifest)
                is_ready_manifest = is_given_manifest(footage, self.request.columns)
                self.sidecars = SidecarFiles(
                    footage,
                    manifest,
                    self.config.beside,
                    is_manifest=is_ready_manifest,
                    listing=self.config.listing,
                    dataset=self.request.dataset,
                    join=self.join_running_cluster,
                )
                self.print_lines(advise_ingest(self.sidecars.corpora))
                self.person_query = PersonQuery.from_request(
                    self.request, self.config, manifest, self.reused_datasets, downloads=downloads
                )
                self.config = self.person_query.apply_to_config(self.config)
                self.print_lines(self.person_query.notes)
                yield manifest
            except UserError as error:
                raise UserError(str(error).replace(str(manifest), self.request.footage_names)) from None
            except OSError as error:
                if fault := find_disk_fault(error):
                    raise make_disk_fault_error(fault, self.request.out) from None
                if error.errno not in (errno.EACCES, errno.EROFS):
                    raise
                raise make_write_error(error.filename or self.request.out, error) from None

    def write_listing(self, manifest: Path) -> list[str]:
        """List the request's footage into the local file ``manifest``, and return the lines to print about it."""
        request = self.request
        lists_photos = self.request.stills is not None
        if request.more_footage:
            self._corpus_manifests = combine_manifests(request, manifest, is_new=self._stored_settings is None)
            return list(describe_manifests(self._corpus_manifests))
        with use_listing_cache() as listing_cache:
            # This setting says how the captions in a list of videos are recognised.
            listing_cache.captions = self.config.beside.metadata
            listing_cache.stored_datasets = [request.dataset, *self.reused_datasets]
            return list_footage(request.footage, manifest, request.columns, self.config.listing, photos=lists_photos)

    def _list_footage(self, manifest: Path) -> None:
        """Write the manifest and print the listing's notes. If that fails, first name a begun dataset's missing files."""
        try:
            self.print_lines(self.write_listing(manifest))
        except UserError:
            if self._stored_settings is not None:
                self.print_lines(describe_missing_files(self.request))
            raise

    def prepare_plan(
        self,
        config: CurationConfig,
        manifest: Path,
        earlier_plan: CurationPlan | None = None,
        max_files_read: float = math.inf,
        *,
        stores: bool = True,
        is_shown: bool = False,
    ) -> CurationPlan:
        """Plan the curation of ``manifest``.

        Args:
            earlier_plan: A plan of the same manifest. What it has read is not read again.
            max_files_read: The maximum number of files whose durations are read.
            stores: Whether to store these durations in the dataset.
            is_shown: Whether the plan is only displayed. It then lists missing models instead of raising an error.
        """
        request = self.request
        length_options = LengthReadOptions(
            max_files_read, request.dataset if stores else None, self.join_running_cluster
        )
        # With --plan, the receipts of the reused builds are not copied to the dataset, so pass their keys explicitly.
        inherited_takedowns = TakedownKeys.join(build.read_takedowns() for build in self.earlier_builds)

        # `sources.revision` names the entries that must be processed again. `sources.belongs_to_dataset` says that the
        # footage belongs to this dataset, even if none of its entries is there yet.
        with self.console.status("reading the lengths of the videos"), self._suggest_rebuild_on_conflict():
            plan = prepare_plan(
                config,
                manifest,
                request.dataset,
                request.limit,
                earlier=earlier_plan,
                reading=length_options,
                inherited=inherited_takedowns,
                revision=self.sources.revision,
                continues=self.sources.belongs_to_dataset,
                is_shown=is_shown,
            )

        # Messages should name a path that the user knows, and not the temporary manifest.
        shown_path = request.manifest if request.more_footage else request.footage
        return replace(plan, manifest=replace(plan.manifest, path=shown_path))

    @contextmanager
    def _suggest_rebuild_on_conflict(self) -> Iterator[None]:
        """Run the ``with`` block. If it refuses to change a begun build, add a command that rebuilds with ``--reuse``
        to the error.
        """
        try:
            yield
        except OtherRunError as error:
            from faceloom.builder.changes import suggest_rebuild_command  # slow to import

            if self._stored_settings is None:
                raise
            command = suggest_rebuild_command(self.request, self.config)
            raise UserError(
                f"{error}\nto build into a new folder, reusing this build's analysis and review decisions, run:\n  "
                f"{command}"
            ) from None

    def join_running_cluster(self) -> float:
        """Join the build's cluster if one is already running, and return its number of CPUs. Otherwise return 0."""
        from faceloom.runtime.nodes import predicted_resources

        return predicted_resources.join_if_running(self.request.address)

    def count_resources(self, other_hardware: ClusterHardware | None) -> dict[str, float]:
        """Return the total of each Ray resource in the cluster.

        Args:
            other_hardware: Hardware to count instead of the cluster. Its nodes must be alike.
        """
        from faceloom.runtime.nodes import predicted_resources

        if other_hardware is None:
            return predicted_resources.predict_total_resources(self.request.address)
        return {kind: other_hardware.total(kind) for kind in other_hardware.nodes[0]}

    def fit_plan(
        self, manifest: Path, earlier_plan: CurationPlan | None, other_hardware: ClusterHardware | None = None
    ) -> tuple[CurationPlan, PoolSizes]:
        """Fit the settings to the hardware, print them with any notes, and return the plan and the sizes of the worker
        pools.

        Args:
            earlier_plan: The plan that was made before the hardware was known. If it is None, the result is only for
                display, and reads the durations of at most :data:`_PLANNED_FILES` files.
            other_hardware: Hardware to plan for instead of the cluster.
        """
        resources = self.count_resources(other_hardware)
        hardware = other_hardware or ClusterHardware.from_cluster(self.request.address)
        is_begun = self._stored_settings is not None
        config = self.person_query.apply_to_config(self.request.recipe.make_config(hardware, self._stored_settings))
        max_files_read = math.inf if earlier_plan else _PLANNED_FILES
        plan = self.prepare_plan(
            config, manifest, earlier_plan, max_files_read, stores=False, is_shown=earlier_plan is None
        )
        sizes = pool_sizes(config.run, resources, config)

        # The settings were fitted to all nodes, including those that a fault bars from work. Show only the nodes that
        # can work.
        working_hardware = other_hardware or ClusterHardware.from_cluster(self.request.address, checked=True)
        self.print_lines(describe_chosen_settings(plan.config, working_hardware, sizes, is_resumed=is_begun))

        # Each of the single notes is None if it does not apply. `large_block` warns of too many samples in memory, and
        # `inside_noise` of limits on motion that a still face would pass.
        notes = [
            *self._notes,
            *plan_notes(plan, config),
            describe_memory_shortage(config, hardware),
            large_block(plan.config),
        ]
        notes += [
            describe_cpu_whisper(config, hardware),
            None if find_cuda_fault(hardware) else measures_on_cpus(config, resources),
        ]
        self.print_lines(f"note: {note}" for note in [*notes, *inside_noise(config.motion)] if note)
        return plan, sizes

    def join_cluster(self, manifest: Path, plan: CurationPlan) -> tuple[CurationPlan, PoolSizes]:
        """Fetch the plan's models to this machine, and join or start the cluster unless the plan is small.

        Returns:
            The plan, fitted to the cluster, and the sizes of the worker pools.
        """
        from faceloom.runtime.nodes.roster import is_checking_nodes
        from faceloom.runtime.pools.keepers import cache_sources_on_nodes

        bring_to_node(select_fixed_weights(plan.config, is_begun=self._stored_settings is not None))
        connect(self.request.address, describe_curation(plan, self.reused_datasets))

        # Let a node work only if it can read the files of the first remaining entry.
        if is_checking_nodes():
            require_on_nodes("source", *plan.list_first_files())

        # The export reads the source videos again, so let each node keep up to `kept_mib` of the remote ones that it
        # has fetched.
        if self.request.target is not None and plan.config.storage.kept_mib and plan.original_manifest.has_urls():
            self._exit_stack.enter_context(cache_sources_on_nodes(plan.config.storage))
        plan, sizes = self.fit_plan(manifest, plan)
        bring_to_node(flow_weights(plan.config))
        return plan, sizes

    def print_lines(self, lines: Iterable[str]) -> None:
        """Print ``lines`` without wrapping them, and append them to ``printed_lines``. Hidden advice is skipped."""
        for line in filter_advice(lines):
            self.printed_lines.append(line)
            self.console.print(line, highlight=False, soft_wrap=True)
