"""A whole takedown: from the datasets, from what was made of them, and the verdict in the receipts."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import cache
from pathlib import Path

from faceloom._takedown.beside import BuildOutputs
from faceloom._takedown.derivatives.checking import find_oversized_tars
from faceloom._takedown.derivatives.finding import LocatedDerivative
from faceloom._takedown.derivatives.reach import TakedownReach
from faceloom._takedown.derivatives.runs import TrainingRunSamples, find_run_samples, list_removed_sample_files
from faceloom._takedown.takedown import Found, Request, find, surely_lacks, take_down
from faceloom.errors import UserError
from faceloom.exports._record import read_record
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.managing._lineage.recording import adopt_derivatives
from faceloom.shards._side_tables.receipts import RECEIPTS_FOLDER, KeptOut, Receipt, kept_out, key_of, read_receipts
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._archives.index import remove_indexes
from faceloom.storage._whole_files import remove_files, resolve

_COPIES = "an evaluation has copied some of the samples here; delete these, their results and its page"
_NAMES = "its record keeps the name in its --where; delete it, and make it again without that name"


class TakedownPlan:
    """The plan for ``request``. Only :meth:`carry_out` writes. Everything here raises :class:`UserError`.

    With ``checked``, the user has looked through all that could not be searched.
    """

    def __init__(self, reach: TakedownReach, named: Sequence[Path], request: Request, *, checked: bool = False) -> None:
        self._reach = reach
        self._request = request
        self._load = cache(DatasetRecord.load)  # only for the plan; the reach was found before any lease
        self._shares = {made: self._find_run_samples(made) for made in reach.made if made.entry.kind == "run"}
        if request:
            reach.spare_exports(request.digest)
        self._accepts = checked
        self.unexplained: dict[Path, str] = {}
        """After :meth:`carry_out`: the reached folders whose files do not agree with their rows, each with the remedy."""
        self.outputs = self._list_outputs()
        """What follows each dataset: the files of its build, and its other exports."""
        self.findings = find(reach.datasets, request, _derived=set(reach.datasets).difference(named))
        self._checked = {
            each.root: {key for gap in each._gaps for key in gap.keys if checked} for each in self.findings.found
        }
        self._found = {each.root: self._without_checked(each) for each in self.findings.found}
        self.findings = replace(self.findings, found=tuple(self._found.values()))
        self.runs = [made for made in reach.made if made.entry.kind == "run" and self._had_samples(made)]
        """The training runs that had any of the samples."""
        self.videos = [
            *dict.fromkeys(file for made in filter(reach.covers, self.runs) for file in self._list_videos(made))
        ]
        """Their validation videos that go."""
        reached = {resolve(made.path) for made in filter(reach.covers, reach.made) if made.entry.kind == "export"}
        left = (made for made in reach.made if not reach.covers(made) and resolve(made.path) not in reached)
        left_once: dict[Path, LocatedDerivative] = {}
        for made in filter(self._may_hold, left):
            # The build comes first, and its command to forget a run also serves its repacks.
            if not (made.is_gone and resolve(made.path) in left_once):
                left_once[resolve(made.path)] = made
        self.left = [
            replace(made, problem=made.problem or _COPIES) if made.entry.kind == "evaluation" else made
            for made in left_once.values()
        ]
        """The derivatives that are not reached, and may hold the footage."""
        self.left += [
            replace(made, problem=_NAMES) for made in filter(reach.covers, reach.made) if self._is_naming(made)
        ]

    def count_unresolved(self) -> dict[str, int]:
        """What keeps the takedown from being complete, as in the receipt."""
        counts = {
            "derivatives": len(self.left),
            "unexplained": len(self.unexplained),
            "unsearched": sum(len(gap.sources) or 1 for each in self.findings.found for gap in each._gaps),
            "doubtful": len({doubt.track.name for each in self.findings.found for doubt in each.doubts}),
        }
        return {name: count for name, count in counts.items() if count}

    def carry_out(self, reason: str) -> tuple[dict[Path, str], list[str]]:
        """Returns the new or changed receipt of each dataset, and a line for each other change. The datasets are reserved."""
        found = tuple(
            replace(each, _runs=tuple(made.entry.name for made in self.runs if made.origin == each.root))
            for each in self.findings.found
        )
        with ExitStack() as held:
            for outputs in self.outputs:
                held.enter_context(outputs.lease_export())
            self._reach.record_new_locations()
            for root in self._found:
                adopt_derivatives(root)
            try:
                receipts = take_down(replace(self.findings, found=found), reason)
            except UserError as error:  # one damaged dataset must not keep the footage in the exports of the others
                if not (done := [root for root in self._found if not kept_out(root).find_lacking(self.findings.keys)]):
                    raise
                self._clear_outputs(done)
                raise UserError(
                    f"{error}\nthe takedown is incomplete: only {', '.join(map(str, done))} has its receipt"
                ) from None
            lines = self._clear_outputs(self._found)
        try:
            for file in self.videos:
                remove_files([file])
        except OSError as error:
            raise UserError(f"cannot delete a validation video ({error}); fix that, then run this again") from None
        lines += [f"deleted {pluralize(len(self.videos), 'validation video')}"] if self.videos else []
        _remove_indexes()
        self.unexplained = dict(self._find_unexplained())
        return dict(self._settle_receipts()) | receipts, lines

    def _list_outputs(self) -> list[BuildOutputs]:
        outputs = [BuildOutputs.from_dataset(root) for root in self._reach.datasets]
        exports = (made for made in filter(self._reach.covers, self._reach.made) if made.entry.kind == "export")
        for made in sorted(exports, key=self._reach.rank):
            taken = (resolve(each.export) for each in outputs if each.export is not None)
            if resolve(made.path) not in taken:
                outputs.append(BuildOutputs(made.origin, export=made.path))
        return outputs

    def _clear_outputs(self, roots: Collection[Path]) -> list[str]:
        outputs = (each for each in self.outputs if each.dataset in roots)
        return [line for each in outputs for line in each.remove_taken_down(changed=self._found[each.dataset].changes)]

    def _find_unexplained(self) -> Iterator[tuple[Path, str]]:
        for root in self._found:
            if tars := find_oversized_tars(root):
                yield root, f"{tars[0]} holds more than its rows; see: faceloom verify {quote_path(root)}"
        for each in self.outputs:
            if each.export and each.unexplained and not self._accepts:
                files = (
                    f"files of {pluralize(len(each.unexplained), 'clip')} without a row, such as {each.unexplained[0]}"
                )
                yield each.export, f"it has {files}; delete them, or look at them and add --checked"

    def _settle_receipts(self) -> Iterator[tuple[Path, str]]:
        left = self.count_unresolved()
        unreached = {resolve(made.path) for made in self.left}
        origins = tuple(
            sorted(
                {str(made.path) for made in self._reach.made if made.is_upstream and resolve(made.path) in unreached}
            )
        )
        for root in self._found:
            for receipt in self._list_receipts(root):
                update: dict[str, object] = {"checked": tuple(sorted(self._checked[root].union(receipt.checked)))}
                # What is left of a wider request may not concern this receipt.
                if receipt.request == self._request.digest or not left:
                    update |= {"complete": not left, "left": left, "origins": origins}
                if receipt.complete is not None and (settled := receipt.model_copy(update=update)) != receipt:
                    settled.write(root / RECEIPTS_FOLDER / receipt.name)
                    yield root, f"{RECEIPTS_FOLDER}/{receipt.name}"

    def _list_receipts(self, root: Path) -> list[Receipt]:
        """The receipts that this takedown continues. Users add tracks and sources to the request for a person."""
        request = self._request
        covered = KeptOut(self.findings.keys)
        if not request:
            return [each for each in read_receipts(root) if not covered.find_lacking(each.keys)]
        digests = {request.digest, (Request(persons=request.persons) or request).digest}
        return [each for each in read_receipts(root) if each.request in digests]

    def _without_checked(self, found: Found) -> Found:
        receipts = self._list_receipts(found.root) if found._gaps else []
        unchecked = {key for each in receipts for key in set(each.unsearched).difference(each.checked)}
        checked = {key for each in receipts for key in each.checked} - unchecked | self._checked[found.root]
        return found._with_gaps([gap for gap in found._gaps if not gap.keys <= checked])

    def _is_naming(self, made: LocatedDerivative) -> bool:
        """Whether the condition that chose the samples of ``made`` names a person who is taken down."""
        where = read_record(made.path).where if made.entry.kind == "export" else None
        if made.is_dataset:
            where = self._load(made.path).config.get("repacked_from", {}).get("where")
        return any(key_of("person", text) in self.findings.keys for text in (where or "").split("'")[1::2])

    def _may_hold(self, made: LocatedDerivative) -> bool:
        found = self._found.get(made.origin)
        if made.entry.kind == "run":
            if found is None:
                return not self._is_clean(made.origin)
            return made in self.runs and bool(made.problem or self._list_videos(made))
        if made.problem:
            return True
        if made.entry.kind == "evaluation":
            base = self._load(made.origin)
            return (
                bool(list_removed_sample_files(made.path, base, found.rows))
                if found
                else not self._is_clean(made.origin)
            )
        if made.is_dataset:
            return not self._is_clean(made.path)
        if not self._is_clean(made.origin) if found is None else found.changes:
            return True
        record = read_record(made.path)
        is_current = record.dataset == self._load(made.origin).checksum
        return not is_current and record.takedowns < len(read_receipts(made.origin))

    def _is_clean(self, root: Path) -> bool:
        """Whether a dataset that is not searched has had this takedown, with no question open."""
        try:
            receipts = self._list_receipts(root)
            if any(each.left.keys() - {"derivatives"} for each in receipts):
                return False
            has_same = bool(self._request) and any(each.request == self._request.digest for each in receipts)
            is_new = any(each.changes for each in self.findings.found)
            has_had = (has_same and not is_new) or not kept_out(root).find_lacking(self.findings.keys)
            return has_had or self._is_unconcerned(root)
        except UserError:
            return False

    def _is_unconcerned(self, root: Path) -> bool:
        """Whether ``root`` is an origin that lacks the requested sources. Only a search could tell that of a person."""
        request = self._request
        is_origin = any(
            made.entry.kind == "origin" and resolve(made.path) == resolve(root) for made in self._reach.made
        )
        if not (is_origin and request.sources and request == Request(request.sources)):
            return False
        return surely_lacks(root, KeptOut(self.findings.keys))

    def _had_samples(self, run: LocatedDerivative) -> bool:
        if any(run.entry.name in receipt.runs for receipt in self.findings.done):
            return True
        if run.origin not in self._found:
            return False
        share = self._shares[run]
        done = self.findings.done
        if share.has_any(self._found[run.origin].rows, run.entry.blocks):
            return True
        # It may not have been known at the time, or be a later branch.
        return bool(done and (share.had_removed(self._load(run.origin), done) or self._list_videos(run)))

    def _list_videos(self, run: LocatedDerivative) -> list[Path]:
        if run.problem or not self._shares[run].validates:
            return []
        return list_removed_sample_files(run.path / "validation", self._load(run.origin), self._found[run.origin].rows)

    def _find_run_samples(self, run: LocatedDerivative) -> TrainingRunSamples:
        return (
            None if run.problem else find_run_samples(run.path, run.origin, self._load(run.origin))
        ) or TrainingRunSamples()


def _remove_indexes() -> None:
    """All of them: they hold names and content, also of an archive's earlier versions and of archives with captions."""
    try:
        remove_indexes()
    except OSError as error:
        raise UserError(f"cannot delete the indexes of archives ({error}); fix that, then run this again") from None
