"""Tell whether a repack is out of date, and refuse to start new work from one that is.

A repack is *out of date* if it serves samples that one of its originals has since taken down or dropped, or has given
another licence. Samples that were added there, or another choice of people, do not make it so. :func:`find_changes`
makes the one comparison, from which refusals, notes and ``shards repack --renew`` all follow.

A dataset's record lists its takedowns in ``removals``, with hashes in place of sample ids. A takedown deletes some
samples from the tars. It *withholds* the ``doubtful`` ones, which may show or voice the person: they stay in the tars,
but count as dropped until a reviewer restores them.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import count, pairwise
from pathlib import Path

import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.originals import ID_DIGITS, UNREADABLE, find_originals, list_original_states
from faceloom.lineage.stamps import read_input_stamps
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord, TakedownEntry
from faceloom.shards.decisions.left_out import DROPPED_REASON
from faceloom.storage.whole_files import file_names, resolve

_comparisons: dict[tuple[Path, Path], tuple[object, set[str], dict[str, str]]] = {}
"""For the folders of a repack and an original, the state in which this process last compared them, and the dropped ids
and corrected licences that it found.
"""


@dataclass
class OriginalChanges:
    """What has changed in the originals of the dataset ``root`` since it was copied from them.

    Attributes:
        taken_down: For each original, the number of the dataset's samples that a takedown has removed or withholds
            there. The oldest original comes first.
        dropped_ids: The dataset's samples that an original has dropped or replaced.
        licences: The corrected licence of each of the dataset's samples that has one, by id.
        changed_original: The oldest original with such a drop or correction.
        num_added: The number of samples that were added to the build.
        doubt: Why the comparison may be incomplete, or an empty string.
    """

    root: Path
    taken_down: dict[Path, int] = field(default_factory=dict)
    dropped_ids: set[str] = field(default_factory=set)
    licences: dict[str, str] = field(default_factory=dict)
    changed_original: Path | None = None
    num_added: int = 0
    doubt: str = ""

    def describe(self) -> str | None:
        """Return a note on the changes other than takedowns, or on why they are unknown. Return None if there are none."""
        if self.changed_original:
            return f"note: {self._describe_outdated()}; renew it before you start a new training run"
        if self.doubt:
            return f"note: the repack {self.root} may be out of date: {self.doubt}"
        if self.num_added:
            return f"note: {_format_samples(self.num_added)} added to the build since {self.root} was repacked from it"
        return None

    def refuse(self) -> None:
        """Raise :class:`UserError`, with the command that renews the dataset, if it is out of date."""
        if self.taken_down:
            path, num_samples = next(iter(self.taken_down.items()))
            raise UserError(
                f"{self.root} still has {_format_samples(num_samples, 'that ')} taken down from {path}; "
                f"run: {format_command('takedown', path, self.root)}"
            )
        if not self.changed_original:
            return
        record = DatasetRecord.load(self.root)
        if len(self.dropped_ids) >= SampleTable(self.root, record).count("not_dropped"):
            raise UserError(f"{self._describe_outdated()}; it has no other samples, so delete it")

        root = resolve(self.root)
        new_paths = (root.with_name(f"{root.name}-{number}") for number in count(2))
        origin = record.config["repacked_from"]
        options = ["--samples-per-shard", origin["samples_per_shard"], "--scope", origin.get("scope", "not_dropped")]
        out = next(path for path in new_paths if not path.exists() and not file_names(path))
        raise UserError(
            f"{self._describe_outdated()}; for an up-to-date copy with the same layers, run: "
            f"{format_command('shards', 'repack', self.root, '--renew', *options, '--out', out)}"
        )

    def _describe_outdated(self) -> str:
        """Say how many of the dataset's samples were dropped or given another licence, and where."""
        counts = {"dropped or replaced": len(self.dropped_ids), "given another licence": len(self.licences)}
        phrases = (f"{_format_samples(num_samples)} {change}" for change, num_samples in counts.items() if num_samples)
        return f"the repack {self.root} is out of date: in {self.changed_original}, {' and '.join(phrases)}"


def refuse_outdated(
    root: Path, record: DatasetRecord | None = None, *, only_takedowns: bool = False, searches_buckets: bool = True
) -> None:
    """Raise :class:`UserError` if the dataset ``root`` is out of date. The arguments are those of
    :func:`find_changes`.

    A resumed training run or loader keeps the samples with which it began, and so passes ``only_takedowns``.
    """
    find_changes(root, record, only_takedowns=only_takedowns, searches_buckets=searches_buckets).refuse()


def find_changes(
    root: Path, record: DatasetRecord | None = None, *, only_takedowns: bool = False, searches_buckets: bool = True
) -> OriginalChanges:
    """Compare a dataset with those of its originals that can be found. A build has none, and so no changes.

    The dataset's ledger is read only if an original has dropped samples, or has had a takedown or a correction of
    labels since. Drops and licences are compared again only once one of the two datasets has changed. What
    cannot be read is skipped, and reported in ``doubt``.

    Args:
        record: The dataset's record, if it is already loaded.
        only_takedowns: Whether to ignore drops and licences.
        searches_buckets: As in :func:`find_originals`.
    """
    changes = OriginalChanges(root)
    try:
        record = record or DatasetRecord.load(root)
        originals = find_originals(root, record, searches_buckets=searches_buckets)
    except UNREADABLE as error:
        return OriginalChanges(root, doubt=str(error))

    # A copy that ``apply`` has made is a build with a review of its own. So it follows only the takedowns of its
    # originals, and only its own drops count for its repacks.
    builds = [path for path, original in originals.items() if not original.repacked]
    reviewed_paths = [*originals][: [*originals].index(builds[0]) + 1] if builds else [*originals]
    if record.repacked and not builds:
        changes.doubt = "the build that it was repacked from was not found, so takedowns may also miss this run"

    # Start with the oldest original, so that messages name the dataset in which a change was made.
    for path, original in reversed(originals.items()):
        causes_by_base = _list_causes_since(original, list_original_states(record.config))
        # A repair adds to ``removals`` too, but is no takedown.
        takedowns = [removal for removal in original.removals if causes_by_base.get(removal.base, "repair") != "repair"]
        try:
            if num_samples := _count_taken_down(root, record, path, original, takedowns):
                changes.taken_down[path] = num_samples
            if record.repacked and path in reviewed_paths and not only_takedowns:
                has_new_labels = not original.repacked and not {"labels", None}.isdisjoint(causes_by_base.values())
                _add_review_changes(changes, record, path, original, has_new_labels=has_new_labels)
                changes.num_added += _count_added(original, list_original_states(record.config))
        except UNREADABLE as error:
            changes.doubt = str(error)
    return changes


def _add_review_changes(
    changes: OriginalChanges,
    record: DatasetRecord,
    original_root: Path,
    original: DatasetRecord,
    *,
    has_new_labels: bool,
) -> None:
    """Add the drops and the corrected licences of one original to the changes of a repack.

    Args:
        record: The repack's record.
        has_new_labels: Whether the original's labels may have been corrected since the repack was made.
    """
    # Every query of a repack comes here, and the comparison reads both ledgers. An unfinished dataset grows without a
    # change to its record, so it has no stamps.
    roots = changes.root, original_root
    stamps = read_input_stamps(roots) if record.complete and original.complete else None
    state = stamps, record.checksum, original.checksum
    compared_state, dropped_ids, licences = _comparisons.get(roots, (None, set(), {}))
    if stamps is None or state != compared_state:
        original_table = SampleTable(original_root, original)
        dropped_ids, licences = _compare_samples(changes.root, record, original_table, has_new_labels=has_new_labels)
        _comparisons[roots] = state, dropped_ids, licences

    changes.dropped_ids.update(dropped_ids)
    changes.licences.update(licences)
    if changes.changed_original is None and (dropped_ids or licences):
        changes.changed_original = original_root


def _compare_samples(
    root: Path, record: DatasetRecord, original: SampleTable, *, has_new_labels: bool
) -> tuple[set[str], dict[str, str]]:
    """Return the ids of a repack's samples that its original bars, and the licences that differ there, by id."""
    barred_ids = original.read_left_out("not_dropped")["clip_id"]
    if not len(barred_ids) and not has_new_labels:
        return set(), {}
    rows = SampleTable(root, record).read(["clip_id", "licence"], "not_dropped")
    dropped_ids = set(rows["clip_id"].filter(pc.is_in(rows["clip_id"], barred_ids)).to_pylist())
    if not has_new_labels:
        return dropped_ids, {}

    # Look the samples up in the original. One that it has lost gets null, and so does not count as different.
    original_rows = original.read(["clip_id", "licence"], "not_dropped")
    original_rows = original_rows.take(pc.index_in(rows["clip_id"], original_rows["clip_id"]))
    corrected = original_rows.filter(pc.not_equal(rows["licence"], original_rows["licence"])).to_pydict()
    return dropped_ids, dict(zip(corrected["clip_id"], corrected["licence"], strict=True))


def _count_taken_down(
    root: Path, record: DatasetRecord, original_root: Path, original: DatasetRecord, takedowns: list[TakedownEntry]
) -> int:
    """Return how many of the samples that a repack has not dropped are deleted or withheld in its original, because of
    one of the given takedowns.
    """
    deleted_hashes = _collect_deleted_hashes(takedowns) - _collect_deleted_hashes(record.removals)
    doubtful_hashes = {hashed for takedown in takedowns for hashed in takedown.doubtful}.difference(
        _collect_deleted_hashes(record.removals), *(removal.doubtful for removal in record.removals)
    )
    if not (hashes := deleted_hashes | doubtful_hashes):
        return 0
    batches = SampleTable(root, record).iter_batches(["clip_id"], "not_dropped")
    ids = {
        sample_id
        for rows in batches
        for sample_id in rows["clip_id"].to_pylist()
        if TakedownEntry.hash_id(sample_id) in hashes
    }
    if not ids:
        return 0

    # Count only the samples that the original still drops or lacks. Since the takedown, a reviewer may have restored a
    # doubtful sample, and deleted footage may have been added again under another licence.
    original_table = SampleTable(original_root, original)
    dropped_rows = original_table.read_left_out("not_dropped").filter(pc.field("reason") == DROPPED_REASON)
    count = len(ids.intersection(dropped_rows["clip_id"].to_pylist()))
    if deleted_ids := {sample_id for sample_id in ids if TakedownEntry.hash_id(sample_id) in deleted_hashes}:
        count += len(deleted_ids.difference(original_table.read(["clip_id"], "stored")["clip_id"].to_pylist()))
    return count


def _list_causes_since(record: DatasetRecord, states: list[str]) -> dict[str, str | None]:
    """Return the causes of a dataset's changes since it last had one of the given states, or of all if it never had any.

    The keys are the checksums from before the changes, which a takedown stores as its ``base``. A cause that was not
    recorded is None.
    """
    causes_by_base: dict[str, str | None] = {}

    # Go back through the changes. ``continues`` has the earlier checksums and ``history`` their causes, but the latter
    # may lack the first changes.
    changes = reversed(record.history)
    for later_checksum, checksum in pairwise([record.checksum, *reversed(record.continues)]):
        if later_checksum[:ID_DIGITS] in states:
            break
        change = next(changes, None)
        causes_by_base[checksum] = None if change is None else change.cause
    return causes_by_base


def _collect_deleted_hashes(removals: Iterable[TakedownEntry]) -> set[str]:
    """Return the hashed ids of the samples that were deleted from the tars."""
    return {hashed for removal in removals for block in removal.rewritten for hashed in block.rows}


def _count_added(record: DatasetRecord, states: list[str]) -> int:
    """Return how many samples were added to a dataset since it last had one of the given states (checksum prefixes).

    Returns 0 if its recorded history does not reach back to such a state.
    """
    num_added = 0

    # Go back through the changes. ``continues`` has the checksum from before each, and ``samples`` is the net change in
    # the number of samples. ``history`` may lack the first changes.
    for previous_checksum, change in zip(reversed(record.continues), reversed(record.history), strict=False):
        num_added += max(change.samples, 0)
        if previous_checksum[:ID_DIGITS] in states:
            return num_added
    return 0


def _format_samples(num_samples: int, relative_pronoun: str = "") -> str:
    """Return a phrase such as "1 sample was" or "2 samples that were"."""
    return pluralize(num_samples, f"sample {relative_pronoun}was", f"samples {relative_pronoun}were", grouped=True)
