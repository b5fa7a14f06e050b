"""What a build does about the rows of a list that were corrected, moved or removed.

Users also pass lists of only new rows. So a source remembers the list that had all its clips, and only that list can take
them out. A file that shares no row with its last version is another list.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom.building._footage import is_clip_list
from faceloom.building._request import BuildRequest
from faceloom.building._sources.run import SourceComparison, format_source_note
from faceloom.building._sources.tables import (
    Flags,
    hash_originals,
    is_in_array,
    look_up_sources,
    stamp_paths,
    to_bool_mask,
)
from faceloom.curation._planning.revisions import hash_manifest_sources
from faceloom.curation.manifest._survey import MISSING_SIZE, get_listing_cache, hash_version
from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.preflight import CurationPlan
from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.managing._amending.comparing import CLIPS, compare_rows, find_restored
from faceloom.managing._amending.writing import amend_dataset
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import resolve

_NO_LIST = 0


class Relisting:
    """How the dataset differs from the clips of ``plan``. Only :meth:`apply` writes. Raises :class:`UserError`.

    ``seen`` is the new ``sources.parquet`` of ``sources``, with the list of each source.
    """

    def __init__(self, request: BuildRequest, plan: CurationPlan, sources: SourceComparison) -> None:
        self._request = request
        self._record = plan.record
        self.seen = sources.seen
        by_list = is_clip_list(request.footage)
        listed = _read_listed(plan, with_paths=by_list)
        absent = [pa.table(rows).select(CLIPS.names).cast(CLIPS) for rows in get_listing_cache().absent]
        retired = self.seen.filter(pc.field("missing") & (pc.field("list") == _NO_LIST))["source"]
        found = compare_rows(
            plan.out, plan.record, listed, pa.concat_tables([listed[:0], *absent]), retired, erases=by_list
        )
        self._clips = found.clips
        self._labels = found.labels
        is_listed = to_bool_mask(found.clips["listed"])
        self._was_out = is_in_array(self._clips["clip_id"], ReplacedRows(plan.out, plan.record).unlisted_ids)
        self._is_out = self._was_out & ~is_listed
        self._stays = np.zeros(len(is_listed), bool)
        is_whole = plan._original_manifest.count(request.limit) == plan._original_manifest.clips
        if by_list and is_whole and request.footage.absolute() != request.manifest.absolute():
            present = pa.array(hash_manifest_sources(plan.manifest))
            for footage, own in (sources.by_manifest or {request.footage: present}).items():
                self._follow_list(footage, own, listed, present, is_listed, found.revised)
        if request.restore:
            find_restored(plan.out, plan.record, request.restore)  # refuses a wrong key
        # This object lasts through the curation, so it keeps only the clips that differ.
        relabelled = pa.array([clip for own in self._labels.values() for clip in own], pa.string())
        differs = self._was_out | self._is_out | self._stays | is_in_array(self._clips["clip_id"], relabelled)
        self._clips = self._clips.filter(differs)
        self._was_out, self._is_out, self._stays = self._was_out[differs], self._is_out[differs], self._stays[differs]

    def count_changes(self) -> dict[str, int]:
        """The numbers of clips, for ``--plan``."""
        return {
            "relabelled": sum(map(len, self._labels.values())),
            "no longer listed": int((self._is_out & ~self._was_out).sum()),
            "listed again": int((self._was_out & ~self._is_out).sum()),
        }

    def describe_changes(self) -> Iterator[str]:
        """Name the sources of the clips that differ."""
        labels = {clip: new for own in self._labels.values() for clip, new in own.items()}
        relabelled = self._clips.filter(pc.is_in(self._clips["clip_id"], pa.array(list(labels), pa.string())))
        yield from format_source_note(relabelled, "the labels have changed, and the samples get the new ones")
        if labels and (taken_down := kept_out(self._request.dataset)):
            barred = [
                taken_down.has(labels[row["clip_id"]] | {"dataset": row["dataset"], "path": None})
                for row in relabelled.to_pylist()
            ]
            command = format_command("takedown", self._request.out)
            how = f"this person or licence was taken down; remove these clips too: {command} --person NAME, or --licence NAME"
            yield from format_source_note(relabelled.filter(barred), how)
        for rows, what in (
            (
                self._is_out & ~self._was_out,
                "a row was removed or moved; its samples are left out until it is listed again",
            ),
            (self._was_out & ~self._is_out, "a row is listed again, and its samples are back"),
            (
                self._stays,
                "has clips that this list lacks; their samples stay, unless you drop them in `faceloom review`",
            ),
        ):
            yield from format_source_note(self._clips.filter(rows), what)

    def apply(self) -> None:
        """Amend the dataset, which is complete by now."""
        root = self._request.dataset
        keys = self._request.restore
        if self._labels or self._is_out.any() or self._record.unlisted or self._record.restored or keys:
            amend_dataset(
                root,
                self._labels,
                self._clips.filter(self._is_out),
                find_restored(root, DatasetRecord.load(root), keys),
            )

    def _follow_list(
        self,
        footage: Path,
        own: pa.Array | pa.ChunkedArray,
        listed: pa.Table,
        present: pa.Array,
        is_listed: Flags,
        revised: pa.Array,
    ) -> None:
        """Leave out the rows that the list ``footage`` has lost. Of the sources that are ``present``, it has its ``own``."""
        clips = self._clips
        sources = self.seen["source"]
        name = hash_version(str(resolve(footage)))
        last = look_up_sources(self.seen, clips["source"])
        is_own = to_bool_mask(pc.equal(last["list"], name)) | self._guess_own(
            footage, to_bool_mask(last["list"].is_null())
        )
        is_same = (is_own & (is_listed | to_bool_mask(clips["moved"]))).any()
        is_same |= to_bool_mask(pc.equal(look_up_sources(self.seen, revised)["list"], name)).any()
        paths = pc.coalesce(last["path"], clips["path"])
        # The row of a missing file is not removed when other footage gets its name.
        follows = is_own & is_same & ~(to_bool_mask(last["missing"]) & is_in_array(paths, listed["path"]))
        # A duplicate was rejected for the sake of its original, whose samples it needs.
        is_needed = is_in_array(clips["source"], hash_originals(clips.filter(is_listed))) & ~is_in_array(
            clips["source"], present
        )
        goes = follows & ~is_listed & ~is_needed
        if get_listing_cache().has_unread_rows:  # one of them may name a missing file
            goes[goes.copy()] = stamp_paths(paths.filter(goes))["size"] != MISSING_SIZE
        self._is_out |= goes
        self._stays = ~is_listed & ~self._is_out
        concerned = is_in_array(sources, own) | is_in_array(sources, clips["source"].filter(is_own))
        has_others = is_in_array(sources, clips["source"].filter(~is_listed & ~follows & (~self._is_out | is_own)))
        lists = pc.if_else(concerned, np.where(has_others, _NO_LIST, name), self.seen["list"])
        self.seen = with_columns(self.seen, list=lists)

    def _guess_own(self, footage: Path, unknown: Flags) -> Flags:
        """Released versions remembered no list. But they named the corpus after it, and kept the last listing."""
        unknown &= to_bool_mask(pc.equal(self._clips["dataset"], footage.stem))
        if unknown.any():
            with suppress(UserError):
                return unknown & is_in_array(
                    self._clips["source"], pa.array(hash_manifest_sources(open_manifest(self._request.manifest)))
                )
        return np.zeros(len(unknown), bool)


def _read_listed(plan: CurationPlan, *, with_paths: bool) -> pa.Table:
    """The pieces, as far as they are compared: none for a new dataset, and paths only for a list."""
    tables = [CLIPS.empty_table()]
    is_new = plan._before is None and not plan.done
    for _, batch in () if is_new else plan.manifest._iter_row_batches(plan.limit, CLIPS.names):
        rows = pa.table(batch).select(CLIPS.names).cast(CLIPS)
        tables.append(rows if with_paths else with_columns(rows, path=pa.nulls(len(rows))))
    return pa.concat_tables(tables)
