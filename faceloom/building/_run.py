"""The steps of a build, in order. All that can be refused is refused before anything in the output is replaced.

What needs the audit page is imported where it is used, so that the first clip does not wait for DuckDB and pandas.
"""

import errno
import math
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from rich.console import Console
from rich.text import Text

from faceloom.building._audio_notes import audio_lines
from faceloom.building._copies import find_copies
from faceloom.building._decisions.steps import bring_decisions, count_drops
from faceloom.building._display import choice_lines, next_command, review_lines, yield_lines
from faceloom.building._footage import is_given_manifest, list_footage
from faceloom.building._hardware import Hardware, memory_note
from faceloom.building._neighbours.run import Neighbours
from faceloom.building._people import sort_people
from faceloom.building._person.choosing import choose_people
from faceloom.building._person.wanted import Wanted, with_export
from faceloom.building._prompts.run import Prompts
from faceloom.building._prompts.view import View
from faceloom.building._request import Request
from faceloom.building._result import BuildResult, result_of
from faceloom.building._reuse import EarlierBuild
from faceloom.building._transcripts import LateTranscripts
from faceloom.building._ungraded import ungraded_lines
from faceloom.curation._other_voices import samples_with_other_voice
from faceloom.curation.config import CurationConfig
from faceloom.curation.display import plan_table
from faceloom.curation.exports import plan as exports
from faceloom.curation.exports._checksums import Checksums
from faceloom.curation.exports._frames import in_words
from faceloom.curation.exports.display import outcome_lines
from faceloom.curation.exports.outcomes import read_outcomes
from faceloom.curation.exports.run import ExportRunner, _finish_without_cutting
from faceloom.curation.exports.targets import CAPTION
from faceloom.curation.manifest.clips import is_manifest
from faceloom.curation.model_files import fetch_large_models, weights
from faceloom.curation.notes import plan_notes
from faceloom.curation.preflight import (
    CurationPlan,
    PoolSizes,
    _prepare,
    inside_noise,
    large_block,
    measures_on_cpus,
    pool_sizes,
)
from faceloom.curation.run import Runner
from faceloom.errors import UserError
from faceloom.host._plural import counted
from faceloom.runtime import _foreseen, logs
from faceloom.runtime.cluster import connect
from faceloom.runtime.progress import progress_display
from faceloom.shards._format.decisions import read_decisions
from faceloom.shards._format.leases import writing
from faceloom.shards._format.receipts import kept_out
from faceloom.shards._format.storage import write_atomic
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.overwriting import refuse_foreign
from faceloom.storage.transfers import attempts
from faceloom.weights.node_models import bring_to_node

if TYPE_CHECKING:
    from faceloom.curation.budget import Budget

_PLANNED_FILES = 1000
"""``--plan`` reads the lengths of this many files at most, so that it stays quick."""


class Build:
    """One run of ``request``. Everything here raises :class:`UserError`, and the same request resumes afterwards."""

    def __init__(self, request: Request, console: Console) -> None:
        request, self._transcripts = LateTranscripts.split_off(with_export(request))
        self._console = console
        self._begun = request.begun_with()
        self._earlier = None if request.reuse is None else EarlierBuild.at(request.reuse, request.dataset)
        self._notes = [] if self._earlier is None else self._earlier.notes()
        if self._earlier and self._begun is None and (pieces := self._earlier.overrides(request.recipe.settings())):
            request = replace(request, overrides=[*pieces, *request.overrides])
            self._notes.append(f"long videos are cut into the same pieces as in {request.reuse} (--set {pieces[0]})")
        self._request = request
        self._config = request.recipe.settings(begun=self._begun)
        self._options = request.export_options(self._config)
        self._prompts = Prompts(request, self._earlier.dataset if self._earlier else None, new=self._begun is None)
        if self._transcripts is not None:
            self._transcripts.check(self._config)
        read_decisions(request.dataset)  # refuses a bad line
        refuse_foreign(request.audit, _is_audit_page)
        if request.footage != request.manifest:
            refuse_foreign(request.manifest, is_manifest)

    def show_plan(self, machine: str | None = None, hours: float | None = None) -> None:
        """Print what :meth:`run` would do, and a forecast. Writes no file and downloads no model.

        ``machine`` and ``hours`` are those of the command: other hardware, and another amount of such footage.
        """
        from faceloom.building._forecast.display import forecast_lines
        from faceloom.building._forecast.machines import described

        other = None if machine is None else described(machine)
        with self._listed(downloads=False) as manifest:
            self._prompts.check(downloads=False)
            plan, sizes = self._fitted(manifest, None, other)
            self._print_plan(plan, sizes, other)
            self._say(self._neighbours.plan_lines())
            hardware = other or Hardware.of_cluster(self._request.address)
            self._say(forecast_lines(self._request, self._options, plan, hardware, sizes, hours))

    def estimate(self, clips: int) -> "Budget":
        """Decide so many ``clips``, drawn from those that are left, and print the plan and what curating all will take.

        A piece of a long video counts as a clip. Nothing of them stays in the output.
        """
        from faceloom.curation.budget import budget

        with self._listed() as manifest:
            fetch_large_models(self._config)
            self._prompts.check(downloads=False)
            self._wanted.refuse_without_photos(self._config)
            plan, sizes = self._connected(manifest, self._prepared(self._config, manifest))
            self._print_plan(plan, sizes)
            earlier = self._earlier.index() if self._earlier else None
            with progress_display(self._console, "deciding a sample") as report:
                estimated = budget(plan, clips, lambda trial: Runner(trial, sizes, report, earlier).run())
        self._console.print(estimated.table())
        if self._request.target is not None:
            self._say(["note: the estimate is for the dataset; the export takes more time and space"])
        return estimated

    def _print_plan(self, plan: CurationPlan, sizes: PoolSizes, other: Hardware | None = None) -> None:
        request = self._request
        table = plan_table(plan, self._resources(other), sizes)
        if options := self._options:
            shape = f"; {options.size}, {options.framing}" if options.size else ""
            shape += f"; {options.selection}" if options.selection else ""
            table.add_row(
                "export", Text(f"{request.export}: {in_words(options.frames)} frames for {request.target}{shape}")
            )
        if prompts := self._prompts.in_words():
            table.add_row("prompts", Text(prompts))
        if request.person:
            table.add_row("person", Text(self._wanted.in_words(plan.config)))
        if self._transcripts is not None:
            table.add_row("words", "samples without a transcript get one")
        self._console.print(table)

    def run(self) -> BuildResult:
        """Do all that is not done yet, and print the yield."""
        request = self._request
        with self._listed() as manifest:
            if self._earlier is not None:
                self._earlier.pass_on_takedowns()
            beyond_limit = self._curate(manifest)
            self._say(bring_decisions(request.dataset, self._earlier.dataset if self._earlier else None))
            if self._transcripts is not None:
                self._transcripts.add(self._config, self._console, request.address)
            self._neighbours.apply(request.dataset)
            of_files = list(self._neighbours.lines())
            people = sort_people(request.dataset, self._earlier.dataset if self._earlier else None, self._console)
            choice = choose_people(request, self._wanted, self._config)
            self._prompts.apply(View.of(request, self._options, self._config), self._console)
            from faceloom.building._advice import advice_lines
            from faceloom.building._audit_page import page_afterwards

            with page_afterwards(request, self._console):
                people += choice.lines()
                copies = find_copies(request.dataset, self._console)
                exported, of_export = (
                    (None, self._export_notes()) if request.target is None else self._export(request.target)
                )
            of_export = [*people, *copies, *of_export]
            of_files += [] if self._console.quiet else self._prompts.lines()
            result = result_of(request, exported)
            of_export += count_drops(request.dataset)
            with self._console.status("trying other settings"):
                advice = [] if self._console.quiet else list(advice_lines(request, self._config, result))
            with self._console.status("looking at the samples"):
                looks = [] if self._console.quiet else self._notes_on_looks()
            following = next_command(result, request.target, self._config)
            marked = samples_with_other_voice(request.dataset) if request.target is None else None
            looks += [] if self._console.quiet else audio_lines(request.dataset)
        voices = (
            [f"note: transcripts, and exports for models that train on audio, leave out {marked}"] if marked else []
        )
        if beyond_limit:
            following = f"the same command without --limit, which goes on with {counted(beyond_limit, 'more clip')}"
        of_export += of_files
        summary = [*yield_lines(result, self._config), *review_lines(result)]
        self._say(["", *summary, *looks, *voices, *of_export, *advice, f"next: {following}"])
        return result

    @contextmanager
    def _listed(self, *, downloads: bool = True) -> Iterator[Path]:
        """A temporary manifest of the footage. Errors in the block name the footage in its place.

        Photos of ``--person`` are looked at, unless that takes ``downloads``.
        """
        footage = self._request.footage
        with attempts(self._config.storage) as transfers:
            manifest = transfers.scratch.file(".parquet")
            try:
                self._say(list_footage(footage, manifest, self._request.columns))
                if self._earlier is not None:
                    self._earlier.refuse_renamed(manifest)
                given = is_given_manifest(footage, self._request.columns)
                self._neighbours = Neighbours(footage, manifest, self._config.beside, is_manifest=given)
                reused = self._earlier.dataset if self._earlier else None
                self._wanted = Wanted.of(self._request, self._config, manifest, reused, downloads=downloads)
                self._config = self._wanted.fitted(self._config)
                self._say(self._wanted.notes)
                yield manifest
            except UserError as error:
                raise UserError(str(error).replace(str(manifest), str(footage))) from None
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EACCES, errno.EROFS):
                    raise
                raise UserError(
                    f"{error.filename or self._request.out}: {error.strerror}; free some space or fix the permissions, then "
                    "run the same command again"
                ) from None

    def _prepared(
        self, config: CurationConfig, manifest: Path, earlier: CurationPlan | None = None, most_read: float = math.inf
    ) -> CurationPlan:
        request = self._request
        inherited = self._earlier.taken_down() if self._earlier else None  # a plan or a sample gets no receipts
        with self._console.status("reading the lengths of the clips"):
            plan = _prepare(
                config,
                manifest,
                request.dataset,
                request.limit,
                earlier=earlier,
                most_read=most_read,
                inherited=inherited,
            )
        return replace(plan, manifest=replace(plan.manifest, path=request.footage))

    def _resources(self, other: Hardware | None) -> dict[str, float]:
        """Ray's totals for the cluster, or for ``other`` hardware whose nodes are alike."""
        if other is None:
            return _foreseen.resources(self._request.address)
        return {kind: other.total(kind) for kind in other.nodes[0]}

    def _fitted(
        self, manifest: Path, earlier: CurationPlan | None, other: Hardware | None = None
    ) -> tuple[CurationPlan, PoolSizes]:
        """Choose the settings for the cluster or for ``other`` hardware, and say what they are.

        Without an ``earlier`` plan, this one is only to be shown.
        """
        resources = self._resources(other)
        hardware, begun = other or Hardware.of_cluster(self._request.address), self._begun is not None
        config = self._wanted.fitted(self._request.recipe.settings(hardware, self._begun))
        plan = self._prepared(config, manifest, earlier, math.inf if earlier else _PLANNED_FILES)
        sizes = pool_sizes(config.run, resources, config)
        self._say(choice_lines(plan.config, hardware, sizes, begun=begun))
        notes = [*self._notes, *plan_notes(plan, config), memory_note(config, hardware), large_block(plan.config)]
        notes.append(measures_on_cpus(config, resources))
        self._say(f"note: {note}" for note in [*notes, *inside_noise(config.motion)] if note)
        return plan, sizes

    def _connected(self, manifest: Path, plan: CurationPlan) -> tuple[CurationPlan, PoolSizes]:
        """Bring the models of ``plan`` here, join or start the cluster, and fit the plan to it."""
        bring_to_node(weights(plan.config))
        connect(self._request.address)
        return self._fitted(manifest, plan)

    def _curate(self, manifest: Path) -> int:
        """Returns the number of listed clips that ``--limit`` leaves out."""
        request = self._request
        # Models come before Ray, so that one that cannot be had is reported at once.
        fetch_large_models(self._config)
        plan = self._prepared(self._config, manifest)
        beyond_limit = plan._listed.clips - plan._listed.count(request.limit)
        if plan.finished:
            self._keep_manifest(plan)
            self._say(f"note: {note}" for note in plan_notes(plan, self._config))
            work = "do" if request.target is None else "curate"
            which = f"of {request.footage}" + (" within --limit" if beyond_limit else "")
            self._say([f"nothing to {work}: all clips {which} are decided in {request.dataset}"])
            return beyond_limit
        self._wanted.refuse_without_photos(self._config)
        self._prompts.check()
        plan, sizes = self._connected(manifest, plan)
        self._keep_manifest(plan)
        self._prompts.remember()
        log = logs.default_file(request.dataset, "curate")
        with logs.log_file(log, command="curate"), progress_display(self._console, "curating") as report:
            runner = Runner(plan, sizes, report, self._earlier.index() if self._earlier else None)
            runner.run()
        if request.reuse is not None:
            self._say(runner._reused.lines(request.reuse))
        return beyond_limit

    def _keep_manifest(self, plan: CurationPlan) -> None:
        if self._request.footage.absolute() == self._request.manifest.absolute():
            return
        with writing(plan.out, "build", "build"):
            if taken_down := kept_out(plan.out):
                from faceloom.building._takedown import write_without

                write_without(plan._listed, taken_down, self._request.manifest)
                return
            with plan._listed.file.open("rb") as listed:
                write_atomic(self._request.manifest, lambda stream: shutil.copyfileobj(listed, stream))

    def _export(self, target: str) -> tuple[int, list[str]]:
        """Returns the number of exported clips, and the lines that tell of them."""
        request, options = self._request, self._options
        assert options is not None
        plan = exports.prepare(
            request.dataset, request.export, target, caption=CAPTION, pairs=request.pairs, **vars(options)
        )
        if not _finish_without_cutting(plan):
            resources = connect(request.address)
            log = logs.default_file(plan.out, "export")
            with logs.log_file(log, command="export"), progress_display(self._console, "exporting") as report:
                runner = ExportRunner(plan, report, self._checksums())
                runner.run(resources)
            if runner._copied:
                self._say([f"took over {counted(runner._copied, 'exported clip')} from {request.reuse}"])
        exported = sum(table["outcome"].to_pylist().count("exported") for table in read_outcomes(plan.out, plan.parts))
        return exported, list(outcome_lines(plan, read_outcomes(plan.out, plan.parts)))

    def _checksums(self) -> Checksums | None:
        """None if this build neither stores an analysis nor reuses one."""
        if self._earlier is None:
            return Checksums.of(self._request.dataset) if self._config.run.store_analysis else None
        from faceloom.building._takedown import Beside

        return Checksums.of(self._request.dataset, self._earlier.dataset, Beside.of(self._earlier.dataset).export)

    def _notes_on_looks(self) -> list[str]:
        from faceloom.building._drawn import drawn_lines

        return [*ungraded_lines(self._request.dataset), *drawn_lines(self._request.dataset, self._config)]

    def _export_notes(self) -> list[str]:
        """Lets the export of an earlier run follow decisions and captions."""
        from faceloom.building._update import follow_beside

        return [*follow_beside(self._request.dataset, self._request.address), *self._notes_on_lag()]

    def _notes_on_lag(self) -> list[str]:
        """A note if an earlier run has made an export, which this one leaves behind."""
        from faceloom.building._takedown import Beside

        dataset = self._request.dataset
        if (folder := Beside.of(dataset).export) is None:
            return []
        record = exports.read_record(folder)
        if record.complete and record.dataset == DatasetRecord.load(dataset).checksum:
            if self._request.person:
                return [f"note: {folder} does not follow this choice yet; run the command that made it again"]
            return []
        return [f"note: {folder} lacks some samples; to export them, run this again with --for {record.trainer}"]

    def _say(self, lines: Iterable[str]) -> None:
        for line in lines:
            self._console.print(line, highlight=False, soft_wrap=True)


def _is_audit_page(path: Path) -> bool:
    from faceloom.curation.audit.page.page import is_audit_page

    return is_audit_page(path)
