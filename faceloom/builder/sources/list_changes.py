"""Make a dataset follow the rows that were corrected, moved or removed in the user's list of videos.

Entries whose labels have changed are relabelled. The samples of a removed row are *left out*: they stay stored, but
exports and training skip them until the row is listed again.

Users also pass lists of only new rows, which must not remove the earlier ones. So each source remembers in
``sources.parquet`` which list had all its entries, and only that list *owns* them and can take them out. A file that
shares no row with its last version counts as another list.

In ``sources.parquet``, ``list`` is the hash of the owning list's path. It is 0 if no list owns the source, and null if
no owner was recorded. ``missing`` marks a file that is gone, and ``path`` is null unless the file has moved. An entry's
*labels* are its licence, the name of its person, and the user's further columns. ``--restore`` makes the samples of a
video count again after its file was overwritten.
"""

from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.flags import to_numpy_mask
from faceloom.builder.request import BuildRequest
from faceloom.builder.sources.comparison import SourceComparison
from faceloom.builder.sources.listing import is_video_list
from faceloom.builder.sources.migrations import guess_list_ownership
from faceloom.curation.manifest.survey import MISSING_SIZE, get_listing_cache, hash_version
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.revisions import hash_manifest_sources
from faceloom.host.messages.commands import format_command
from faceloom.ingest.changes.changed_files import format_source_note
from faceloom.ingest.changes.tables import hash_originals, is_in_array, look_up_sources, stamp_paths
from faceloom.ingest.corrections.amendment import amend_dataset
from faceloom.ingest.corrections.differences import CLIPS, compare_rows, find_restored
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.whole_files import resolve

_NO_LIST = 0
"""The value of the column ``list`` for a source that no list owns."""


class Relisting:
    """The differences between the entries in a dataset and those that are listed in a curation plan.

    Only :meth:`apply` writes anything. The constructor and the methods may raise :class:`UserError`.

    Attributes:
        new_sources: The new contents of ``sources.parquet``, with the owning list of each source filled in.
    """

    def __init__(self, request: BuildRequest, plan: CurationPlan, sources: SourceComparison) -> None:
        self._request = request
        self._record = plan.record
        self.new_sources = sources.new_sources

        is_from_list = is_video_list(request.footage)
        listed = _read_listed(plan, with_paths=is_from_list)

        # Rows whose files are missing are not in the plan, but still count as listed. The exception is a missing source
        # that no list owns ("retired"), because its name may now stand for another video.
        absent_rows = [pa.table(rows).select(CLIPS.names).cast(CLIPS) for rows in get_listing_cache().absent]
        retired_sources = self.new_sources.filter(pc.field("missing") & (pc.field("list") == _NO_LIST))["source"]

        # Only a list of videos may change or erase labels. A folder cannot say that a video has none.
        difference = compare_rows(
            plan.out,
            plan.record,
            listed,
            pa.concat_tables([listed[:0], *absent_rows]),
            retired_sources,
            may_overwrite=is_from_list,
        )

        # ``clips`` has the dataset's current entries, with the flags ``listed`` and ``moved`` (it only overlaps a
        # listed entry). ``labels`` has the new labels of those that differ, by block and entry id.
        self._clips = difference.clips
        self._labels = difference.labels

        is_listed = to_numpy_mask(difference.clips["listed"])
        self._was_out = is_in_array(self._clips["clip_id"], ReplacedRows(plan.out, plan.record).unlisted_ids)
        """For each of ``_clips``, whether it was already left out because it was not listed."""
        self._is_out = self._was_out & ~is_listed
        """For each of ``_clips``, whether it is to be left out from now on."""
        self._stays = np.zeros(len(is_listed), bool)
        """For each of ``_clips``, whether it stays in the dataset although the list lacks it."""

        # Rows can be removed only by the user's own list, and only if --limit does not truncate it.
        # `request.manifest` is the manifest that the build itself writes.
        is_unlimited = plan.original_manifest.count(request.limit) == plan.original_manifest.clips
        if is_from_list and is_unlimited and request.footage.absolute() != request.manifest.absolute():
            present_sources = pa.array(hash_manifest_sources(plan.manifest))

            # ``by_manifest`` has the sources of each list if several were passed, and is otherwise empty.
            for footage, list_sources in (sources.by_manifest or {request.footage: present_sources}).items():
                self._follow_list(footage, list_sources, listed, present_sources, is_listed, difference.revised)
        if request.restore:
            find_restored(plan.out, plan.record, request.restore)  # This raises for a wrong key.

        # This object lives throughout the curation, so it keeps only the entries that differ.
        relabelled_ids = pa.array(
            [clip for block_labels in self._labels.values() for clip in block_labels], pa.string()
        )
        is_different = self._was_out | self._is_out | self._stays | is_in_array(self._clips["clip_id"], relabelled_ids)
        self._clips = self._clips.filter(is_different)
        self._was_out = self._was_out[is_different]
        self._is_out = self._is_out[is_different]
        self._stays = self._stays[is_different]

    def count_changes(self) -> dict[str, int]:
        """Return how many entries are relabelled, no longer listed, and listed again. ``--plan`` shows these counts."""
        return {
            "relabelled": sum(map(len, self._labels.values())),
            "no longer listed": int((self._is_out & ~self._was_out).sum()),
            "listed again": int((self._was_out & ~self._is_out).sum()),
        }

    def describe_changes(self) -> Iterator[str]:
        """Yield a note for each kind of difference, which names the affected sources."""
        labels = {
            clip: clip_labels for block_labels in self._labels.values() for clip, clip_labels in block_labels.items()
        }
        relabelled = self._clips.filter(pc.is_in(self._clips["clip_id"], pa.array(list(labels), pa.string())))
        yield from format_source_note(relabelled, "the labels have changed, and the samples will be updated")

        # Warn if a new label names a person or licence that was taken down. The key ``path`` makes ``has`` treat the
        # row as an entry that is still to be processed, for which it also matches a person's name that was taken down
        # from another list.
        if labels and (taken_down := read_takedown_keys(self._request.dataset)):
            is_taken_down = [
                taken_down.has(labels[row["clip_id"]] | {"dataset": row["dataset"], "path": None})
                for row in relabelled.to_pylist()
            ]
            command = format_command("takedown", self._request.out)
            advice = (
                f"this person or licence was taken down; to remove this footage too, run: {command} --person NAME, or "
                "--licence NAME"
            )
            yield from format_source_note(relabelled.filter(is_taken_down), advice)
        for mask, message in (
            (
                self._is_out & ~self._was_out,
                "a row was removed or its times were changed; its samples are excluded until it is listed again",
            ),
            (self._was_out & ~self._is_out, "a row is listed again, so its samples are included again"),
            (
                self._stays,
                "the dataset has segments of this video that are not in this list; their samples remain, unless you "
                "drop them in `faceloom review`",
            ),
        ):
            yield from format_source_note(self._clips.filter(mask), message)

    def apply(self) -> None:
        """Write the new labels, the unlisted entries and the sources of ``--restore`` to the complete dataset."""
        root = self._request.dataset
        restore_keys = self._request.restore

        # Rows that the dataset already records as unlisted or restored may have to change, so these are set afresh too.
        if self._labels or self._is_out.any() or self._record.unlisted or self._record.restored or restore_keys:
            amend_dataset(
                root,
                self._labels,
                self._clips.filter(self._is_out),
                find_restored(root, DatasetRecord.load(root), restore_keys),
            )

    def _follow_list(
        self,
        footage: Path,
        list_sources: pa.Array | pa.ChunkedArray,
        listed: pa.Table,
        present_sources: pa.Array,
        is_listed: Flags,
        revised_sources: pa.Array,
    ) -> None:
        """Mark the entries that one list has lost as left out, and update which sources it owns.

        Args:
            footage: The path of the list.
            list_sources: The hashes of the sources in this list.
            listed: The entries of all lists of this run.
            present_sources: The hashes of the sources in all lists of this run.
            is_listed: For each of the dataset's entries, whether it is still listed.
            revised_sources: The sources of entries that were curated again, and are still listed under new ids.
        """
        clips = self._clips
        sources = self.new_sources["source"]
        list_id = hash_version(str(resolve(footage)))
        last_seen = look_up_sources(self.new_sources, clips["source"])
        is_owned = to_numpy_mask(pc.equal(last_seen["list"], list_id)) | guess_list_ownership(
            self._clips, self._request.manifest, footage, to_numpy_mask(last_seen["list"].is_null())
        )

        # The file still counts as the same list if it has any of the entries that it owned, even with shifted times
        # (``moved``) or under the new id of a revision.
        is_same_list = (is_owned & (is_listed | to_numpy_mask(clips["moved"]))).any()
        is_same_list |= to_numpy_mask(
            pc.equal(look_up_sources(self.new_sources, revised_sources)["list"], list_id)
        ).any()
        paths = pc.coalesce(last_seen["path"], clips["path"])
        # ``follows_list`` marks the entries that this list may take out. Those of a missing file are exempt if other
        # listed footage now has its path, because the list then lacks them although the user has removed no row.
        follows_list = (
            is_owned & is_same_list & ~(to_numpy_mask(last_seen["missing"]) & is_in_array(paths, listed["path"]))
        )
        # A duplicate was rejected in favour of its original, so the original's samples stay while the duplicate is
        # listed.
        is_needed_original = is_in_array(clips["source"], hash_originals(clips.filter(is_listed))) & ~is_in_array(
            clips["source"], present_sources
        )
        is_removed = follows_list & ~is_listed & ~is_needed_original
        if get_listing_cache().has_unread_rows:  # An unusable row may name a missing file, whose entries must stay.
            is_removed[is_removed.copy()] = stamp_paths(paths.filter(is_removed))["size"] != MISSING_SIZE
        self._is_out |= is_removed
        self._stays = ~is_listed & ~self._is_out

        # The list now owns the sources that it names or owned before. The exception is a source with an unlisted entry
        # that this list may not take out, unless that entry is already left out and was not this list's. Such a source
        # gets no owner.
        is_affected = is_in_array(sources, list_sources) | is_in_array(sources, clips["source"].filter(is_owned))
        has_foreign_clips = is_in_array(
            sources, clips["source"].filter(~is_listed & ~follows_list & (~self._is_out | is_owned))
        )
        owners = pc.if_else(is_affected, np.where(has_foreign_clips, _NO_LIST, list_id), self.new_sources["list"])
        self.new_sources = with_columns(self.new_sources, list=owners)


def _read_listed(plan: CurationPlan, *, with_paths: bool) -> pa.Table:
    """Read the plan's entries for comparison with the dataset. Return an empty table for a new dataset.

    Args:
        with_paths: Whether to keep the paths, which only a list of videos needs. Otherwise they are null.
    """
    tables = [CLIPS.empty_table()]

    # The dataset is new if it had no record when the run was planned, and no block is finished.
    is_new = plan.earlier_record is None and not plan.done
    for _, batch in () if is_new else plan.manifest.iter_row_batches(plan.limit, CLIPS.names):
        rows = pa.table(batch).select(CLIPS.names).cast(CLIPS)
        tables.append(rows if with_paths else with_columns(rows, path=pa.nulls(len(rows))))
    return pa.concat_tables(tables)
