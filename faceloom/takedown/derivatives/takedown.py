"""Plan and carry out a whole takedown: clean the datasets and their derivatives, and record whether anything is left.

A receipt is marked as complete if none of the following is left:

- Derivatives that were not reached, and may hold the footage.
- Folders with *unexplained* files, which no row accounts for.
- Gaps that the user has not checked by hand.
- Doubtful tracks.
- *Links*: files that were replaced, but whose content stays behind a symbolic or hard link.

The *reach* says which ``datasets`` are searched, lists all their ``derivatives``, and tells with ``covers`` whether one
is cleaned. A derivative's attribute ``origin`` is the dataset that has recorded it, which is not the same as the kind
"origin". Its ``problem`` says why it cannot be cleaned, and is otherwise empty.

A dataset's findings have ``changes`` if it loses rows or faces, or has doubtful tracks to withhold. ``findings.done``
holds the receipts of earlier runs of the same request, and a request's ``digest`` is the hash by which these are
recognised. An empty request is false, and stands for everything that was ever taken down from the named datasets.
"""

import tarfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import assert_never

from faceloom.builder.outputs import BuildOutputs
from faceloom.errors import UserError
from faceloom.exports.clip_ids import ClipIds
from faceloom.exports.record import read_record
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.discovery import LocatedDerivative
from faceloom.lineage.registration import adopt_derivatives
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.format.layer_files import list_stored_layers, parse_shard_name
from faceloom.shards.layers import layer_command
from faceloom.shards.schema import BASE_LAYER, CLIP_ID
from faceloom.shards.side_tables.derivative_kinds import VALIDATION_FOLDER
from faceloom.shards.side_tables.receipts import (
    LinkedFile,
    Receipt,
    TakedownKeys,
    key_of,
    read_receipts,
    read_takedown_keys,
)
from faceloom.storage.archives.index import remove_indexes
from faceloom.storage.atomic_replace import RECEIPTS_FOLDER
from faceloom.storage.whole_files import file_sizes, remove_files, resolve
from faceloom.takedown.derivatives.reach import TakedownReach
from faceloom.takedown.derivatives.runs import TrainingRunSamples, find_run_samples, list_removed_sample_files
from faceloom.takedown.erasure.build_files import lease_export, remove_taken_down
from faceloom.takedown.erasure.layer_blocks import load_usable_layers
from faceloom.takedown.erasure.temporaries import remove_all_temporaries
from faceloom.takedown.findings import DatasetFindings, Request
from faceloom.takedown.links import AffectedFiles, find_links, is_left
from faceloom.takedown.migrations import is_early_receipt
from faceloom.takedown.plan import find, surely_lacks
from faceloom.takedown.takedown import take_down

_WHERE_PROBLEM = (
    "its record contains the person's name in its --where condition; delete it, and create it again without that name"
)


class TakedownPlan:
    """The plan of a takedown across datasets and their derivatives. Only :meth:`carry_out` writes.

    Both planning and carrying out raise :class:`UserError` for problems that the user can fix.

    Args:
        named: The folders that the user has named.
        checked: Whether the user has looked through all footage that could not be searched and through the unexplained
            files of exports, and has dealt with the hard links that an earlier run has named.

    Attributes:
        findings: What is to be removed from each dataset, without the gaps that the user has checked.
    """

    def __init__(self, reach: TakedownReach, named: Sequence[Path], request: Request, *, checked: bool = False) -> None:
        self._reach = reach
        self._request = request
        self._load_record = cache(DatasetRecord.load)
        self._samples_by_run = {run: self._find_run_samples(run) for run in reach.list_holding("run")}
        self._reached_exports = list(filter(reach.covers, reach.list_holding("export")))
        self._is_checked = checked
        self.unexplained: dict[Path, str] = {}
        """The reached folders whose files do not agree with their rows, each with the remedy. It is filled by
        :meth:`carry_out`.
        """
        self.outputs = self._list_outputs()
        """The files to clean after the datasets: the outputs of each dataset's build, and its other reached exports."""
        self.findings = find(reach.datasets, request, derived=set(reach.datasets).difference(named))

        # With ``checked``, the keys of all present gaps count as checked, and are recorded as such in the receipts.
        self._checked_keys = {
            dataset_findings.root: {key for gap in dataset_findings.gaps for key in gap.keys if checked}
            for dataset_findings in self.findings.found
        }
        self._found_by_dataset = {
            dataset_findings.root: self._drop_checked_gaps(dataset_findings) for dataset_findings in self.findings.found
        }
        self.findings = replace(self.findings, found=tuple(self._found_by_dataset.values()))

        self.runs = list(filter(self._has_used_samples, reach.list_holding("run")))
        """The training runs that have used any of the removed samples, or may have."""
        self.videos = [
            *dict.fromkeys(
                file for derivative in filter(reach.covers, self.runs) for file in self._list_removed_videos(derivative)
            )
        ]
        """The validation videos to delete from the reached runs."""
        reached_exports = {resolve(export.path) for export in self._reached_exports}
        unreached = (
            derivative
            for derivative in reach.derivatives
            if not reach.covers(derivative) and resolve(derivative.path) not in reached_exports
        )
        unreached_by_path: dict[Path, LocatedDerivative] = {}
        for derivative in filter(self._may_hold_footage, unreached):
            # Of several entries for a folder that is gone, keep the first. That is the build's entry. Its message
            # suggests ``verify --forget`` for the build, which also deletes the entries of the build's repacks.
            if not (derivative.is_gone and resolve(derivative.path) in unreached_by_path):
                unreached_by_path[resolve(derivative.path)] = derivative
        self.left = [
            replace(derivative, problem=derivative.problem or derivative.entry.traits.manual_remedy)
            for derivative in unreached_by_path.values()
        ]
        """The derivatives that the user must deal with: unreached ones that may hold the footage, and reached ones
        whose ``--where`` names the person.
        """
        self.left += [
            replace(derivative, problem=_WHERE_PROBLEM)
            for derivative in filter(reach.covers, reach.derivatives)
            if self._names_removed_person(derivative)
        ]
        self.links = self._find_links()
        """The links behind which removed footage stays. :meth:`carry_out` drops those that it did not have to replace."""
        self.copied_from = {
            copy: original
            for copy, original in reach.copied_from.items()
            if original not in map(resolve, reach.datasets)
        }
        """For each dataset that is a copy, its original, unless that is cleaned too."""

    def count_unresolved(self) -> dict[str, int]:
        """Count what keeps the takedown from being complete, as in ``Receipt.left``. The result is empty if nothing does."""
        counts = {
            "derivatives": len(self.left),
            "unexplained": len(self.unexplained),
            "links": len(self.links),
            "unsearched": sum(
                len(gap.sources) or 1 for dataset_findings in self.findings.found for gap in dataset_findings.gaps
            ),
            "doubtful": len(
                {doubt.track.name for dataset_findings in self.findings.found for doubt in dataset_findings.doubts}
            ),
        }
        return {name: count for name, count in counts.items() if count}

    def carry_out(self, reason: str) -> tuple[dict[Path, str], list[str]]:
        """Remove the footage from the datasets and the reached derivatives, and record in the receipts what is left.

        A reached training run loses only the validation videos of removed samples. This machine's indexes of footage
        archives are deleted too. The caller must hold the datasets with ``reserve_reach``.

        Args:
            reason: The user's reason, which is stored in the receipts.

        Returns:
            The relative path of the new or changed receipt of each dataset that has one, and lines for the user about
            the other changes.
        """
        found_with_runs = tuple(
            replace(
                dataset_findings,
                runs=tuple(run.entry.name for run in self.runs if run.origin == dataset_findings.root),
                links=self.links,
            )
            for dataset_findings in self.findings.found
        )

        with ExitStack() as leases:
            for outputs in self.outputs:
                leases.enter_context(lease_export(outputs))
            for folder in (*self._found_by_dataset, *(outputs.export for outputs in self.outputs if outputs.export)):
                remove_all_temporaries(folder)
            self._reach.record_new_locations()

            # Add the missing links between each dataset, its repacks and the training runs on them.
            for root in self._found_by_dataset:
                adopt_derivatives(root)
            try:
                receipts = take_down(replace(self.findings, found=found_with_runs), reason)
            except UserError as error:
                # One damaged dataset must not keep the footage in the exports of the others.
                if not (
                    cleaned_datasets := [
                        root
                        for root in self._found_by_dataset
                        if not read_takedown_keys(root).find_lacking(self.findings.keys)
                    ]
                ):
                    raise
                self._clear_outputs(cleaned_datasets)
                raise UserError(
                    f"{error}\nthe takedown is incomplete: it was recorded only in "
                    f"{', '.join(map(str, cleaned_datasets))}"
                ) from None
            lines = [*self._describe_deleted_blocks(), *self._clear_outputs(self._found_by_dataset)]
        try:
            for file in self.videos:
                remove_files([file])
        except OSError as error:
            raise UserError(
                f"cannot delete a validation video ({error}); fix that, then run the same command again"
            ) from None
        lines += [f"deleted {pluralize(len(self.videos), 'validation video')}"] if self.videos else []

        _remove_archive_indexes()
        self.unexplained = dict(self._find_unexplained())
        self.links = tuple(filter(is_left, self.links))
        return dict(self._finalise_receipts()) | receipts, lines

    def _find_links(self) -> tuple[LinkedFile, ...]:
        """Return the links among the files that will be replaced or deleted, and those of earlier takedowns.

        The links in the receipts of other requests count too, because what stays behind a link may also hold the
        present footage.
        """
        affected = {
            root: AffectedFiles(dataset_findings, self._load_record(root))
            for root, dataset_findings in self._found_by_dataset.items()
        }
        files = {
            file: affected_files for affected_files in affected.values() for file in affected_files.iter_in_dataset()
        }
        for run in filter(self._reach.covers, self.runs):
            files |= dict.fromkeys(self._list_removed_videos(run), affected[run.origin])
        for outputs in self.outputs:
            of_dataset = affected[outputs.dataset]
            if self._found_by_dataset[outputs.dataset].changes:
                files |= dict.fromkeys(filter(None, (outputs.manifest, outputs.audit, outputs.sheet)), of_dataset)
            if outputs.export:
                files |= dict.fromkeys(of_dataset.iter_in_export(outputs.export), of_dataset)
        earlier_links = (link for root in affected for receipt in read_receipts(root) for link in receipt.links)
        return find_links(files, [link for link in earlier_links if link.target or not self._is_checked])

    def _describe_deleted_blocks(self) -> Iterator[str]:
        """Yield a line for each layer that has lost whole blocks, with the command that makes them again."""
        for root, dataset_findings in self._found_by_dataset.items():
            for layer, blocks in dataset_findings.stray_blocks.items():
                yield (
                    f"{root}: {pluralize(len(blocks), 'shard')} of the layer {layer} deleted; to recompute the layer "
                    f"for the remaining samples, run the same `{layer_command(root, layer)}` command again"
                )

    def _list_outputs(self) -> list[BuildOutputs]:
        """Return the outputs of each dataset's build, followed by each other reached export with the dataset that it
        follows.
        """
        outputs = [BuildOutputs.from_dataset(root) for root in self._reach.datasets]

        # Several copies of a dataset may have recorded one export. It follows the one with the lowest rank.
        for export in sorted(self._reached_exports, key=self._reach.rank):
            listed_exports = (resolve(output.export) for output in outputs if output.export is not None)
            if resolve(export.path) not in listed_exports:
                outputs.append(BuildOutputs(export.origin, export=export.path))
        return outputs

    def _clear_outputs(self, roots: Collection[Path]) -> list[str]:
        """Remove what was taken down from the outputs of the datasets ``roots``, and return lines that report the
        changes.
        """
        outputs = (output for output in self.outputs if output.dataset in roots)
        return [
            line
            for output in outputs
            for line in remove_taken_down(output, changed=self._found_by_dataset[output.dataset].changes)
        ]

    def _find_unexplained(self) -> Iterator[tuple[Path, str]]:
        """Yield each dataset with an unexplained tar and each export with unexplained files, together with a message.

        Exports are skipped if the user has passed ``--checked``.
        """
        for root in self._found_by_dataset:
            if message := next(describe_unexplained_tars(root), None):
                yield root, message
        for output in self.outputs:
            if output.export and output.unexplained and not self._is_checked:
                files = (
                    f"files of {pluralize(len(output.unexplained), 'clip')} that it has no record of, such as "
                    f"{output.unexplained[0]}"
                )
                yield output.export, f"it contains {files}; delete them, or check them yourself and pass --checked"

    def _finalise_receipts(self) -> Iterator[tuple[Path, str]]:
        """Record in the takedown's receipts what was checked and what is left. Yield the dataset and path of each
        changed one.
        """
        unresolved_counts = self.count_unresolved()
        unreached_paths = {resolve(derivative.path) for derivative in self.left}
        origins = tuple(
            sorted(
                {
                    str(derivative.path)
                    for derivative in self._reach.derivatives
                    if derivative.is_upstream and resolve(derivative.path) in unreached_paths
                }
            )
        )
        for root in self._found_by_dataset:
            continued_receipts = self._list_receipts(root)
            for receipt in read_receipts(root):
                update: dict[str, object] = {"links": tuple(link for link in receipt.links if link in self.links)}
                if receipt in continued_receipts:
                    checked_keys = tuple(sorted(self._checked_keys[root].union(receipt.checked)))
                    update |= {"checked": checked_keys, "links": self.links}
                    # A receipt for the persons alone is continued by a request that adds tracks or sources. What this
                    # wider request leaves unresolved may not concern that receipt, so update it only if nothing is
                    # left.
                    if receipt.request == self._request.digest or not unresolved_counts:
                        update |= {"complete": not unresolved_counts, "left": unresolved_counts, "origins": origins}
                if not is_early_receipt(receipt) and (updated_receipt := receipt.model_copy(update=update)) != receipt:
                    updated_receipt.write(root / RECEIPTS_FOLDER / receipt.name)
                    yield root, f"{RECEIPTS_FOLDER}/{receipt.name}"

    def _list_receipts(self, root: Path) -> list[Receipt]:
        """Return the receipts of the dataset ``root`` that this takedown continues.

        These are the receipts of the same request, or of a request for its persons alone, since users add tracks and
        sources to such a request. An empty request continues each receipt whose keys are all among its own.
        """
        request = self._request
        takedown_keys = TakedownKeys(self.findings.keys)
        if not request:
            return [receipt for receipt in read_receipts(root) if not takedown_keys.find_lacking(receipt.keys)]
        digests = {request.digest, (Request(persons=request.persons) or request).digest}
        return [receipt for receipt in read_receipts(root) if receipt.request in digests]

    def _drop_checked_gaps(self, dataset_findings: DatasetFindings) -> DatasetFindings:
        """Return a dataset's findings without the gaps that the user has checked, now or according to the continued
        receipts.
        """
        receipts = self._list_receipts(dataset_findings.root) if dataset_findings.gaps else []

        # An earlier check counts only if no continued receipt has the same gap unchecked.
        unchecked_keys = {key for receipt in receipts for key in set(receipt.unsearched).difference(receipt.checked)}
        checked_keys = {key for receipt in receipts for key in receipt.checked} - unchecked_keys | self._checked_keys[
            dataset_findings.root
        ]
        return dataset_findings.with_gaps([gap for gap in dataset_findings.gaps if not gap.keys <= checked_keys])

    def _names_removed_person(self, derivative: LocatedDerivative) -> bool:
        """Return whether the ``--where`` condition that chose the samples of a derivative names a person who is taken
        down.
        """
        where = read_record(derivative.path).where if derivative in self._reached_exports else None
        if derivative.is_dataset:
            where = self._load_record(derivative.path).config.get("repacked_from", {}).get("where")

        # Every second string between single quotes is an SQL string literal.
        return any(key_of("person", text) in self.findings.keys for text in (where or "").split("'")[1::2])

    def _may_hold_footage(self, derivative: LocatedDerivative) -> bool:
        """Return whether a derivative that the takedown does not reach may still hold the removed footage.

        If its dataset is not searched now, it is judged by whether that dataset still needs the takedown.
        """
        match derivative.entry.traits.content:
            case "run":
                return self._may_run_hold_footage(derivative)
            case _ if derivative.problem:
                return True
            case "dataset":
                return not self._is_clean(derivative.path)
            case "export":
                return self._may_export_hold_footage(derivative)
            case "sample files":
                return self._may_files_hold_footage(derivative)
            case "unfinished dataset":
                return True
            case content:
                assert_never(content)

    def _may_run_hold_footage(self, run: LocatedDerivative) -> bool:
        """Return whether a training run may have validation videos of the removed samples. Its weights are reported in
        ``runs``, but are not treated as footage.
        """
        if run.origin not in self._found_by_dataset:
            return not self._is_clean(run.origin)
        return run in self.runs and bool(run.problem or self._list_removed_videos(run))

    def _may_files_hold_footage(self, folder: LocatedDerivative) -> bool:
        """Return whether a folder may have files that are named after the removed samples."""
        if (dataset_findings := self._found_by_dataset.get(folder.origin)) is None:
            return not self._is_clean(folder.origin)
        return bool(list_removed_sample_files(folder.path, self._load_record(folder.origin), dataset_findings.rows))

    def _may_export_hold_footage(self, export: LocatedDerivative) -> bool:
        """Return whether an export's dataset has the footage or had it until now, or the export has missed a takedown."""
        dataset_findings = self._found_by_dataset.get(export.origin)
        if not self._is_clean(export.origin) if dataset_findings is None else dataset_findings.changes:
            return True

        # The export records the checksum that its dataset had, and the number of the dataset's receipts that it has
        # applied.
        record = read_record(export.path)
        is_current = record.dataset == self._load_record(export.origin).checksum
        return not is_current and record.takedowns < len(read_receipts(export.origin))

    def _is_clean(self, root: Path) -> bool:
        """Return whether a dataset that is not searched now needs nothing from this takedown.

        That is so if the takedown has already been applied to it, or if it is an origin that lacks the requested
        sources. In either case, its receipts for this request must list nothing as unresolved except derivatives.
        Return False if it cannot be read.
        """
        try:
            receipts = self._list_receipts(root)
            if any(receipt.left.keys() - {"derivatives"} for receipt in receipts):
                return False

            # A receipt of the same request is enough if the request finds nothing new to remove. Otherwise the dataset
            # must have all the keys.
            has_same_request = bool(self._request) and any(
                receipt.request == self._request.digest for receipt in receipts
            )
            removes_more = any(dataset_findings.changes for dataset_findings in self.findings.found)
            has_had_takedown = (has_same_request and not removes_more) or not read_takedown_keys(root).find_lacking(
                self.findings.keys
            )
            return has_had_takedown or self._is_unaffected_origin(root)
        except UserError:
            return False

    def _is_unaffected_origin(self, root: Path) -> bool:
        """Return whether the request names only sources, and ``root`` is an origin that certainly lacks them.

        A request for a person does not qualify, because only a search of the faces could show that the origin lacks
        them.
        """
        request = self._request
        is_origin = any(
            derivative.entry.traits.points_back and resolve(derivative.path) == resolve(root)
            for derivative in self._reach.derivatives
        )
        if not (is_origin and request.sources and request == Request(request.sources)):
            return False
        return surely_lacks(root, TakedownKeys(self.findings.keys))

    def _has_used_samples(self, run: LocatedDerivative) -> bool:
        """Return whether a training run has used, or may have used, samples that this request removes now or has
        removed before.
        """
        if any(run.entry.name in receipt.runs for receipt in self.findings.done):
            return True
        if run.origin not in self._found_by_dataset:
            return False
        run_samples = self._samples_by_run[run]
        earlier_receipts = self.findings.done
        if run_samples.has_any(self._found_by_dataset[run.origin].rows, run.entry.blocks):
            return True
        # An earlier receipt may not list the run, because the run was unknown at the time or has branched off later.
        return bool(
            earlier_receipts
            and (
                run_samples.had_removed(self._load_record(run.origin), earlier_receipts)
                or self._list_removed_videos(run)
            )
        )

    def _list_removed_videos(self, run: LocatedDerivative) -> list[Path]:
        """Return the run's validation videos that show a removed sample. The list is empty if the run has a ``problem``."""
        if run.problem or not self._samples_by_run[run].validates:
            return []
        return list_removed_sample_files(
            run.path / VALIDATION_FOLDER, self._load_record(run.origin), self._found_by_dataset[run.origin].rows
        )

    def _find_run_samples(self, run: LocatedDerivative) -> TrainingRunSamples:
        """Return the samples of its dataset that a run has used, or an object that marks them as unknown."""
        return (
            None if run.problem else find_run_samples(run.path, run.origin, self._load_record(run.origin))
        ) or TrainingRunSamples()


def _remove_archive_indexes() -> None:
    """Delete this machine's indexes of footage archives, except those being written. Raise :class:`UserError` if that
    fails.

    The indexes of archives that seem unrelated are deleted too. An index holds the names of an archive's members and
    the contents of some, and may describe what the archive held before, or an archive of captions.
    """
    try:
        remove_indexes()
    except OSError as error:
        raise UserError(
            f"cannot delete the archive indexes ({error}); fix that, then run the same command again"
        ) from None


def describe_unexplained_tars(root: Path) -> Iterator[str]:
    """Yield a message, with the remedy, for each tar in the dataset's ``shards/`` that may hold removed samples.

    Such a tar is larger than its record says, as when an older backup has brought it back. Or it is the user's own,
    such as a renamed copy, and has a member with the id of a sample that the dataset lacks. A takedown changes neither.
    """
    base = DatasetRecord.load(root)
    sizes = file_sizes(root / SHARD_FOLDER)
    for tar in (*base.shards, *(tar for layer in load_usable_layers(root, base) for tar in layer.shards)):
        if sizes.get(tar.file.rpartition("/")[2], 0) > tar.bytes:
            yield (
                f"{tar.file} is larger than recorded, so it may contain removed samples; see: faceloom verify "
                f"{quote_path(root)}"
            )

    layers = {BASE_LAYER, *list_stored_layers(root, sizes)}
    own_names = {name for name in sizes if (parsed := parse_shard_name(name)) and parsed[0] in layers}
    if other_names := sorted(name for name in sizes.keys() - own_names if ".tar" in name or ".tgz" in name):
        fragments = iter_ledger_fragments(root, ["clip_id"])
        clip_ids = ClipIds(clip_id for _, rows in fragments for clip_id in rows["clip_id"].to_pylist())
        for name in other_names:
            if any(key not in clip_ids for key in _iter_clip_ids(root / SHARD_FOLDER / name)):
                yield (
                    f"{SHARD_FOLDER}/{name} does not belong to the dataset, and contains samples that were "
                    "removed; delete it"
                )


def _iter_clip_ids(path: Path) -> Iterator[str]:
    """Yield the sample ids with which the names of a tar's members begin, as far as the file can be read as a tar."""
    try:
        with path.open("rb") as stream, tarfile.open(fileobj=stream) as members:
            keys = (member.name.rpartition("/")[2].partition(".")[0] for member in members)
            yield from filter(CLIP_ID.fullmatch, keys)
    except tarfile.TarError, EOFError, IsADirectoryError:
        return
